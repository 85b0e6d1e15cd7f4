//! Reports members that occur more than once in an object. The last one wins, so the others can lose a protection silently.

use std::collections::{HashMap, HashSet};

use krakend_document::{ALIASES, short_namespace};
use krakend_redact::push_token;
use serde_json::Value;

use super::duplicate_parser::Duplicates;
use super::namespaces::is_protection;
use super::protections::Scope;
use super::walk::{Object, Walk, is_comment, is_inert};
use crate::layers::proxy_flatmap;

const CODE: &str = "duplicate-key";

/// Every finding copies its pointer, so members below longer ones are not visited.
const MAX_POINTER_BYTES: usize = 1024;

/// Options of protecting namespaces that do not decide which requests pass.
const TUNING_OPTIONS: [&str; 13] = [
    "cache",
    "cache_duration",
    "cache_size",
    "cleanup_period",
    "cleanup_threads",
    "description",
    "failed_jwk_key_cooldown",
    "live",
    "log_status_change",
    "num_shards",
    "operation_debug",
    "shared_cache_duration",
    "title",
];

/// The role of a value in the document, as far as protections are concerned.
#[derive(Clone, Copy, PartialEq)]
enum Role {
    Root,
    Endpoints,
    Endpoint,
    Backends,
    Backend,
    Allow,
    Deny,
    ExtraConfig,
    Proxy,
    Flatmap,
    /// `tls` or `security/http`, in which only some options keep clients out.
    ClientRules,
    /// A protecting namespace, or a restricting option at any depth in it.
    Protection,
    /// The same for a JSON schema, in which `false` and `0` restrict too.
    Schema,
    Other,
}

impl Role {
    /// The role of the member or array item `name`.
    fn child(self, name: &str) -> Role {
        let is = |key: &str| name.eq_ignore_ascii_case(key);
        match self {
            _ if is_comment(name) => Role::Other,
            Role::Root | Role::Endpoint | Role::Backend if is("extra_config") => Role::ExtraConfig,
            Role::Root if is("tls") => Role::ClientRules,
            Role::ClientRules if is("enable_mtls") || is("allowed_hosts") => Role::Protection,
            Role::Root if is("endpoints") => Role::Endpoints,
            Role::Endpoints => Role::Endpoint,
            Role::Endpoint if is("backend") => Role::Backends,
            Role::Backends => Role::Backend,
            Role::Backend if is("allow") => Role::Allow,
            Role::Backend if is("deny") => Role::Deny,
            Role::ExtraConfig => match short_namespace(name) {
                "proxy" => Role::Proxy,
                "security/http" => Role::ClientRules,
                "validation/json-schema" => Role::Schema,
                short if is_protection(short) => Role::Protection,
                _ => Role::Other,
            },
            Role::Proxy if name == proxy_flatmap::NAME => Role::Flatmap,
            Role::Protection | Role::Schema if !TUNING_OPTIONS.contains(&name) => self,
            _ => Role::Other,
        }
    }

    /// KrakenD reads a single object as a list of one.
    fn of_value(self, value: &Value) -> Role {
        match self {
            Role::Endpoints if value.is_object() => Role::Endpoint,
            Role::Backends if value.is_object() => Role::Backend,
            _ => self,
        }
    }
}

/// Reports all duplicates of a document.
pub fn check(walk: &mut Walk, document: &Value, duplicates: &Duplicates) {
    check_children(walk, Role::Root, document, duplicates, "");
}

fn check_children(
    walk: &mut Walk,
    role: Role,
    parent: &Value,
    duplicates: &Duplicates,
    pointer: &str,
) {
    for (name, member) in &duplicates.children {
        let winner = match parent {
            Value::Array(items) => name.parse().ok().and_then(|index: usize| items.get(index)),
            _ => parent.get(name),
        };
        let Some(winner) = winner.filter(|_| !is_comment(name)) else {
            continue;
        };
        let mut pointer = pointer.to_owned();
        push_token(&mut pointer, name);
        if pointer.len() > MAX_POINTER_BYTES {
            continue;
        }
        if !member.overwritten.is_empty() {
            report(
                walk,
                role,
                &pointer,
                &Duplicate {
                    name,
                    winner,
                    overwritten: &member.overwritten,
                },
            );
        }
        let role = role.child(name).of_value(winner);
        let scope = match (role, Object::new(winner, pointer.clone())) {
            (Role::Endpoint, Some(endpoint)) => Scope::endpoint(&endpoint),
            (Role::Backend, Some(backend)) => walk.scope.backend(&backend),
            _ => walk.scope.clone(),
        };
        walk.within(scope, |walk| {
            check_children(walk, role, winner, member, &pointer)
        });
    }
}

/// A member that occurs more than once.
struct Duplicate<'v> {
    name: &'v str,
    winner: &'v Value,
    overwritten: &'v [Value],
}

fn report(walk: &mut Walk, parent: Role, pointer: &str, duplicate: &Duplicate<'_>) {
    let name = duplicate.name;
    let role = parent.child(name);
    // A node applies environment overrides by appending root members: scalars, or a section with one value changed.
    let is_root = parent == Role::Root;
    let comparison = Comparison {
        allows_changed_values: is_root && matches!(role, Role::ExtraConfig | Role::ClientRules),
    };
    let mut overwritten = duplicate.overwritten.iter();
    let lost =
        overwritten.find_map(|earlier| comparison.lost(role, name, earlier, duplicate.winner));
    let problem = format!("{name:?} occurs more than once and only the last one counts");
    match lost {
        Some(lost) => {
            let message =
                format!("{problem}, so the earlier {lost:?} has no effect; merge them into one");
            walk.unprotected(CODE, pointer.to_owned(), &message);
        }
        None if is_root => {}
        None => walk.warn(
            CODE,
            pointer.to_owned(),
            format!("{problem}; merge them into one"),
        ),
    }
}

/// Compares an overwritten value with the winning one.
#[derive(Clone, Copy)]
struct Comparison {
    /// Whether an option counts as retained when the winner sets it to another value.
    allows_changed_values: bool,
}

impl Comparison {
    /// The name of a protection in the member `name` that `earlier` has and `winner` lacks. An absent winner is `null`.
    fn lost<'v>(
        self,
        role: Role,
        name: &'v str,
        earlier: &'v Value,
        winner: &Value,
    ) -> Option<&'v str> {
        let is_lost = match role {
            Role::Other => false,
            Role::Endpoints | Role::Backends => return self.lost_in_list(role, earlier, winner),
            Role::Root
            | Role::Endpoint
            | Role::Backend
            | Role::ExtraConfig
            | Role::Proxy
            | Role::ClientRules => {
                return self.lost_in_members(role, earlier, winner);
            }
            Role::Allow => {
                let (earlier, winner) = (item_set(earlier), item_set(winner));
                !earlier.is_empty() && (winner.is_empty() || !winner.is_subset(&earlier))
            }
            Role::Deny => !item_set(earlier).is_subset(&item_set(winner)),
            Role::Flatmap => item_set(earlier)
                .difference(&item_set(winner))
                .any(|operation| proxy_flatmap::is_deletion(operation)),
            Role::Protection if is_inert(earlier) => false,
            Role::Protection | Role::Schema if earlier.is_object() && winner.is_object() => {
                return self.lost_in_members(role, earlier, winner);
            }
            Role::Protection | Role::Schema if self.allows_changed_values => winner.is_null(),
            Role::Protection | Role::Schema => !is_retained(name, earlier, winner),
        };
        is_lost.then_some(name)
    }

    fn lost_in_members<'v>(
        self,
        role: Role,
        earlier: &'v Value,
        winner: &Value,
    ) -> Option<&'v str> {
        earlier.as_object()?.iter().find_map(|(name, value)| {
            let counterpart = winner.get(name).or_else(|| winner.get(alias(name)?));
            self.lost(
                role.child(name),
                name,
                value,
                counterpart.unwrap_or(&Value::Null),
            )
        })
    }

    /// An endpoint or backend that the winning list lacks is not served, so only those in both lists can lose a protection.
    fn lost_in_list<'v>(self, role: Role, earlier: &'v Value, winner: &Value) -> Option<&'v str> {
        let identity = |item: &Value| {
            let path = item.get("endpoint").or_else(|| item.get("url_pattern"));
            let path = path.and_then(Value::as_str).unwrap_or_default();
            let method = item["method"].as_str().unwrap_or("GET").to_uppercase();
            format!("{method} {}", path.trim_start_matches('/'))
        };
        let winners: HashMap<_, _> = items(winner)
            .iter()
            .map(|item| (identity(item), item))
            .collect();
        items(earlier).iter().find_map(|item| {
            self.lost_in_members(role.child("0"), item, winners.get(&identity(item))?)
        })
    }
}

/// Whether `winner` restricts at least as `earlier` does. In most lists, such as `roles`, a further item lets more through.
fn is_retained(name: &str, earlier: &Value, winner: &Value) -> bool {
    match short_namespace(name) {
        "deny" | "patterns" | "required" | "validation/cel" => {
            item_set(earlier).is_subset(&item_set(winner))
        }
        _ if earlier.is_array() => item_set(earlier) == item_set(winner),
        _ => earlier == winner,
    }
}

/// The other name of a namespace that has a short and a long one.
fn alias(name: &str) -> Option<&'static str> {
    let (short, long) = *ALIASES
        .iter()
        .find(|(short, long)| name == *short || name == *long)?;
    Some(if name == short { long } else { short })
}

/// KrakenD reads a single value as a list of one.
fn items(value: &Value) -> &[Value] {
    match value {
        Value::Array(items) => items,
        _ if is_inert(value) => &[],
        _ => std::slice::from_ref(value),
    }
}

fn item_set(value: &Value) -> HashSet<&Value> {
    items(value).iter().collect()
}
