//! Reports members that occur more than once in an object. The last one wins, so the others can lose a protection silently.

use std::collections::{HashMap, HashSet};

use krakend_document::{aliases, short_namespace};
use krakend_redact::push_token;
use serde_json::Value;

use super::duplicate_parser::DuplicateKeyTree;
use super::linter::{ConfigLinter, ConfigObject, is_comment};
use super::namespaces::is_protection;
use super::protections::FindingScope;
use crate::config::is_zero_value;
use crate::features::proxy::flatmap;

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
enum ConfigValueRole {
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
    /// Like `Protection`, for a JSON schema, in which `false` and `0` are restrictions too.
    Schema,
    Other,
}

impl ConfigValueRole {
    /// The role of the member or array item `name`.
    fn child(self, name: &str) -> ConfigValueRole {
        let is = |key: &str| name.eq_ignore_ascii_case(key);
        match self {
            _ if is_comment(name) => ConfigValueRole::Other,
            ConfigValueRole::Root | ConfigValueRole::Endpoint | ConfigValueRole::Backend
                if is("extra_config") =>
            {
                ConfigValueRole::ExtraConfig
            }
            ConfigValueRole::Root if is("tls") => ConfigValueRole::ClientRules,
            ConfigValueRole::ClientRules if is("enable_mtls") || is("allowed_hosts") => {
                ConfigValueRole::Protection
            }
            ConfigValueRole::Root if is("endpoints") => ConfigValueRole::Endpoints,
            ConfigValueRole::Endpoints => ConfigValueRole::Endpoint,
            ConfigValueRole::Endpoint if is("backend") => ConfigValueRole::Backends,
            ConfigValueRole::Backends => ConfigValueRole::Backend,
            ConfigValueRole::Backend if is("allow") => ConfigValueRole::Allow,
            ConfigValueRole::Backend if is("deny") => ConfigValueRole::Deny,
            ConfigValueRole::ExtraConfig => match short_namespace(name) {
                "proxy" => ConfigValueRole::Proxy,
                "security/http" => ConfigValueRole::ClientRules,
                "validation/json-schema" => ConfigValueRole::Schema,
                short if is_protection(short) => ConfigValueRole::Protection,
                _ => ConfigValueRole::Other,
            },
            ConfigValueRole::Proxy if name == flatmap::NAME => ConfigValueRole::Flatmap,
            ConfigValueRole::Protection | ConfigValueRole::Schema
                if !TUNING_OPTIONS.contains(&name) =>
            {
                self
            }
            _ => ConfigValueRole::Other,
        }
    }

    /// KrakenD reads a single object as a list of one.
    fn of_value(self, value: &Value) -> ConfigValueRole {
        match self {
            ConfigValueRole::Endpoints if value.is_object() => ConfigValueRole::Endpoint,
            ConfigValueRole::Backends if value.is_object() => ConfigValueRole::Backend,
            _ => self,
        }
    }
}

/// Reports all duplicates of a document.
pub fn check(linter: &mut ConfigLinter, document: &Value, duplicates: &DuplicateKeyTree) {
    check_children(linter, ConfigValueRole::Root, document, duplicates, "");
}

fn check_children(
    linter: &mut ConfigLinter,
    role: ConfigValueRole,
    parent: &Value,
    duplicates: &DuplicateKeyTree,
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
                linter,
                role,
                &pointer,
                &DuplicateMember {
                    name,
                    winner,
                    overwritten: &member.overwritten,
                },
            );
        }
        let role = role.child(name).of_value(winner);
        let scope = match (role, ConfigObject::new(winner, pointer.clone())) {
            (ConfigValueRole::Endpoint, Some(endpoint)) => FindingScope::endpoint(&endpoint),
            (ConfigValueRole::Backend, Some(backend)) => linter.scope.backend(&backend),
            _ => linter.scope.clone(),
        };
        linter.with_scope(scope, |linter| {
            check_children(linter, role, winner, member, &pointer)
        });
    }
}

/// A member that occurs more than once.
struct DuplicateMember<'v> {
    name: &'v str,
    winner: &'v Value,
    overwritten: &'v [Value],
}

fn report(
    linter: &mut ConfigLinter,
    parent: ConfigValueRole,
    pointer: &str,
    duplicate: &DuplicateMember<'_>,
) {
    let name = duplicate.name;
    let role = parent.child(name);
    // A node applies environment overrides by appending root members: scalars, or a section with one value changed.
    let is_root = parent == ConfigValueRole::Root;
    let comparison = ProtectionComparison {
        allows_changed_values: is_root
            && matches!(
                role,
                ConfigValueRole::ExtraConfig | ConfigValueRole::ClientRules
            ),
    };
    let mut overwritten = duplicate.overwritten.iter();
    let lost =
        overwritten.find_map(|earlier| comparison.lost(role, name, earlier, duplicate.winner));
    let problem = format!("{name:?} occurs more than once and only the last one counts");
    match lost {
        Some(lost) => {
            let message =
                format!("{problem}, so the earlier {lost:?} has no effect; merge them into one");
            linter.warn_dropped_protection(CODE, pointer.to_owned(), &message);
        }
        None if is_root => {}
        None => linter.warn(
            CODE,
            pointer.to_owned(),
            format!("{problem}; merge them into one"),
        ),
    }
}

/// Compares an overwritten value with the winning one.
#[derive(Clone, Copy)]
struct ProtectionComparison {
    /// Whether an option counts as retained when the winner sets it to another value.
    allows_changed_values: bool,
}

impl ProtectionComparison {
    /// Compares the overwritten value (`earlier`) of the JSON member `name` with the value that replaces it (`winner`, `null` if
    /// absent). Returns the key of a security setting that is lost or weakened, if any.
    fn lost<'v>(
        self,
        role: ConfigValueRole,
        name: &'v str,
        earlier: &'v Value,
        winner: &Value,
    ) -> Option<&'v str> {
        let is_lost = match role {
            ConfigValueRole::Other => false,
            ConfigValueRole::Endpoints | ConfigValueRole::Backends => {
                return self.lost_in_list(role, earlier, winner);
            }
            ConfigValueRole::Root
            | ConfigValueRole::Endpoint
            | ConfigValueRole::Backend
            | ConfigValueRole::ExtraConfig
            | ConfigValueRole::Proxy
            | ConfigValueRole::ClientRules => {
                return self.lost_in_members(role, earlier, winner);
            }
            ConfigValueRole::Allow => {
                let (earlier, winner) = (item_set(earlier), item_set(winner));
                !earlier.is_empty() && (winner.is_empty() || !winner.is_subset(&earlier))
            }
            ConfigValueRole::Deny => !item_set(earlier).is_subset(&item_set(winner)),
            ConfigValueRole::Flatmap => item_set(earlier)
                .difference(&item_set(winner))
                .any(|operation| flatmap::is_deletion(operation)),
            ConfigValueRole::Protection if is_zero_value(earlier) => false,
            ConfigValueRole::Protection | ConfigValueRole::Schema
                if earlier.is_object() && winner.is_object() =>
            {
                return self.lost_in_members(role, earlier, winner);
            }
            ConfigValueRole::Protection | ConfigValueRole::Schema if self.allows_changed_values => {
                winner.is_null()
            }
            ConfigValueRole::Protection | ConfigValueRole::Schema => {
                !is_retained(name, earlier, winner)
            }
        };
        is_lost.then_some(name)
    }

    fn lost_in_members<'v>(
        self,
        role: ConfigValueRole,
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
    fn lost_in_list<'v>(
        self,
        role: ConfigValueRole,
        earlier: &'v Value,
        winner: &Value,
    ) -> Option<&'v str> {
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

/// Whether `winner` is at least as restrictive as `earlier`. In most lists, such as `roles`, an additional item admits more
/// requests.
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
    let (short, long) = aliases().find(|(short, long)| name == *short || name == *long)?;
    Some(if name == short { long } else { short })
}

/// KrakenD reads a single value as a list of one.
fn items(value: &Value) -> &[Value] {
    match value {
        Value::Array(items) => items,
        _ if is_zero_value(value) => &[],
        _ => std::slice::from_ref(value),
    }
}

fn item_set(value: &Value) -> HashSet<&Value> {
    items(value).iter().collect()
}
