//! Compares the protections of two versions of a service or an endpoint, for the user who is about to publish one.

use serde_json::Value;

use crate::protection::{compare, filters_fields, is_set, paired_backends};
use crate::view::member;
use crate::{NamespaceEffect, RESTRICTING_OPTIONS, backends, namespace, namespaces_of};

/// Options that affect only performance and logging.
const UNRELATED_OPTIONS: [&str; 5] = ["cache", "cache_size", "debug", "max_age", "operation_debug"];
/// Options that admit fewer requests when they are lowered.
const LIMIT_OPTIONS: [&str; 5] = [
    "max_rate",
    "client_max_rate",
    "capacity",
    "client_capacity",
    "max_payload",
];

/// The options of the router that an IP filter or a rate limit may depend on.
const ROUTER_OPTIONS: [&str; 3] = [
    "forwarded_by_client_ip",
    "remote_ip_headers",
    "trusted_proxies",
];

/// The keys that decide which fields of a response a filter or a rule sees, and under which names.
const RESPONSE_KEYS: [&str; 7] = [
    "encoding",
    "flatmap_filter",
    "group",
    "is_collection",
    "mapping",
    "output_encoding",
    "target",
];
/// The keys that decide which parts of a request a rule or a script sees.
const REQUEST_KEYS: [&str; 2] = ["input_headers", "input_query_strings"];

/// Each entry names a protection and its place, such as `"roles" in "auth/validator" of endpoint GET /a`. None quotes an option's
/// value, which may be a secret.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ProtectionChanges {
    pub lost: Vec<String>,
    /// Protections that both versions have, with other options. They may have become weaker.
    pub changed: Vec<String>,
}

impl ProtectionChanges {
    /// Adds the differences between two services or two endpoints, and between their backends.
    pub fn add(&mut self, location: &str, old: &Value, new: &Value) {
        self.add_level(location, old, new);
        for (number, old, new) in paired_backends(old, new) {
            self.add_level(&format!("backend {number} of {location}"), old, new);
        }
        let kept = inspected_keys(new);
        for key in inspected_keys(old) {
            if kept.contains(&key) && values_of(old, key) != values_of(new, key) {
                self.changed.push(format!(
                    "{key:?} of {location}, on which its filters, rules or scripts depend"
                ));
            }
        }
    }

    fn add_level(&mut self, location: &str, old: &Value, new: &Value) {
        compare(location, old, new, &mut self.lost);
        let allowed = |it: &'_ Value| {
            member(it, "allow")
                .and_then(Value::as_array)
                .cloned()
                .unwrap_or_default()
        };
        let before = allowed(old);
        if !before.is_empty() && allowed(new).iter().any(|it| !before.contains(it)) {
            self.changed.push(format!("\"allow\" of {location}"));
        }
        for option in ROUTER_OPTIONS {
            let value = |owner| namespace(owner, "router")?.get(option);
            if value(old) != value(new) {
                self.changed.push(format!(
                    "{option:?} in \"router\" of {location}, which decides the client's address"
                ));
            }
        }
        let new_namespaces = namespaces_of(new);
        for (name, before) in namespaces_of(old) {
            let after = new_namespaces.get(name).copied().unwrap_or(&Value::Null);
            let effect = NamespaceEffect::of(name);
            let changed = if !effect.checks_requests() && effect != NamespaceEffect::RateLimit {
                Vec::from_iter(
                    (is_set(&before["max_payload"]) && may_weaken("max_payload", before, after))
                        .then_some("max_payload"),
                )
            } else if after.is_null() {
                continue;
            } else if let (Value::Object(old_options), Value::Object(new_options)) = (before, after)
            {
                let added = new_options
                    .keys()
                    .filter(|it| !old_options.contains_key(*it));
                let options = old_options.keys().chain(added).map(String::as_str);
                options.filter(|it| may_weaken(it, before, after)).collect()
            } else {
                self.changed
                    .extend((before != after).then(|| format!("{name:?} of {location}")));
                continue;
            };
            if !changed.is_empty() {
                let options = Vec::from_iter(changed.iter().map(|it| format!("{it:?}"))).join(", ");
                self.changed
                    .push(format!("{options} in {name:?} of {location}"));
            }
        }
    }
}

/// An endpoint or a service, followed by its backends.
fn levels(owner: &Value) -> impl Iterator<Item = &Value> {
    std::iter::once(owner).chain(backends(owner))
}

/// The keys on which the protections of an endpoint and its backends depend.
fn inspected_keys(owner: &Value) -> Vec<&'static str> {
    let mut namespaces = levels(owner).flat_map(namespaces_of);
    let has_rules = namespaces.any(|(name, _)| {
        matches!(
            NamespaceEffect::of(name),
            NamespaceEffect::Rule | NamespaceEffect::Guard
        )
    });
    let mut keys = Vec::new();
    if has_rules || levels(owner).any(filters_fields) {
        keys.extend(RESPONSE_KEYS);
    }
    if has_rules {
        keys.extend(REQUEST_KEYS);
    }
    keys
}

/// The values of `key` in an endpoint and its backends, or in their `proxy` namespaces.
fn values_of<'v>(owner: &'v Value, key: &str) -> Vec<&'v Value> {
    let value = |level| member(level, key).or_else(|| namespace(level, "proxy")?.get(key));
    levels(owner).filter_map(value).collect()
}

/// Whether an option's change needs a review. A restricting option that is added needs none, and one that is removed is listed as lost.
fn may_weaken(option: &str, old: &Value, new: &Value) -> bool {
    let (old, new) = (&old[option], &new[option]);
    // Gateways ignore a limit that is not a positive number.
    let is_lowered = LIMIT_OPTIONS.contains(&option)
        && new
            .as_f64()
            .is_some_and(|limit| limit > 0.0 && Some(limit) <= old.as_f64());
    let is_set_in = [old, new].into_iter().filter(|it| is_set(it)).count();
    let min_set = if RESTRICTING_OPTIONS.contains(&option) {
        2
    } else {
        1
    };
    old != new && is_set_in >= min_set && !is_lowered && !UNRELATED_OPTIONS.contains(&option)
}
