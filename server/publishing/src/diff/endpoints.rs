//! Compares endpoints and their backends. Endpoints are matched by method and path. Backends are matched by method, path and
//! hosts first, then by method and path alone.

use std::collections::BTreeMap;

use krakend_api::{ChangeKind, ConfigurationChange};
use krakend_document::{endpoint_key, is_same_value};
use serde_json::Value;

use super::protections::protection_of;
use super::values::{compare_fields, format_short};

/// An endpoint's path and method, and an index that distinguishes duplicates within a document.
type EndpointIdentity = (String, String, usize);

pub fn compare(old: &Value, new: &Value) -> Vec<ConfigurationChange> {
    let (old, new) = (by_key(old), by_key(new));
    let mut keys: Vec<&EndpointIdentity> = old.keys().chain(new.keys()).collect();
    keys.sort();
    keys.dedup();
    let mut changes = Vec::new();
    for key in keys {
        let (kind, details) = match (old.get(key), new.get(key)) {
            (Some(old), Some(new)) if is_same_value(old, new) => continue,
            (Some(old), Some(new)) => (ChangeKind::Changed, details(old, new)),
            (None, Some(new)) => (ChangeKind::Added, summary(new, "added")),
            (Some(old), None) => (ChangeKind::Removed, summary(old, "removed")),
            (None, None) => continue,
        };
        // Only insignificant details differ, such as key order in `extra_config` or an explicit default method.
        if details.is_empty() && kind == ChangeKind::Changed {
            continue;
        }
        changes.push(ConfigurationChange {
            kind,
            subject: format!("endpoint {} {}", key.1, key.0),
            method: Some(key.1.clone()),
            endpoint: Some(key.0.clone()),
            details,
            protection: new.get(key).or(old.get(key)).copied().map(protection_of),
            requests: None,
            callers: None,
        });
    }
    changes
}

fn by_key(document: &Value) -> BTreeMap<EndpointIdentity, &Value> {
    let mut map = BTreeMap::new();
    for endpoint in array_field(document, "endpoints") {
        let (path, method) = endpoint_key(endpoint);
        let mut key = (path, method, 0);
        while map.contains_key(&key) {
            key.2 += 1;
        }
        map.insert(key, endpoint);
    }
    map
}

fn array_field<'a>(value: &'a Value, key: &str) -> &'a [Value] {
    let items = value.get(key).and_then(Value::as_array);
    items.map_or(&[], Vec::as_slice)
}

fn string_field<'a>(value: &'a Value, key: &str) -> Option<&'a str> {
    value.get(key).and_then(Value::as_str)
}

fn method(value: &Value, default: &str) -> String {
    let method = string_field(value, "method").filter(|method| !method.is_empty());
    method.unwrap_or(default).to_ascii_uppercase()
}

/// Lists the backends of an added or removed endpoint.
fn summary(endpoint: &Value, verb: &str) -> Vec<String> {
    let default = method(endpoint, "GET");
    let backends = array_field(endpoint, "backend").iter();
    backends
        .map(|it| format!("{} {verb}", BackendDefinition::new(it, &default).name()))
        .collect()
}

fn details(old: &Value, new: &Value) -> Vec<String> {
    let fields = compare_fields(old, new, &["endpoint", "method", "backend"]);
    let mut lines: Vec<String> = fields.iter().map(|leaf| leaf.format_line()).collect();
    let default = method(old, "GET");
    let read = |endpoint| -> Vec<BackendDefinition<'_>> {
        let backends = array_field(endpoint, "backend").iter();
        backends
            .map(|it| BackendDefinition::new(it, &default))
            .collect()
    };
    compare_backends(&read(old), &read(new), &mut lines);
    lines
}

struct BackendDefinition<'a> {
    method: String,
    path: &'a str,
    hosts: Vec<&'a str>,
    value: &'a Value,
}

impl<'a> BackendDefinition<'a> {
    fn new(value: &'a Value, default: &str) -> Self {
        Self {
            method: method(value, default),
            path: string_field(value, "url_pattern").unwrap_or("(no url_pattern)"),
            hosts: array_field(value, "host")
                .iter()
                .filter_map(Value::as_str)
                .collect(),
            value,
        }
    }

    fn name(&self) -> String {
        let hosts_suffix = if self.hosts.is_empty() {
            String::new()
        } else {
            format!(" of {}", self.hosts.join(", "))
        };
        format!("{}{hosts_suffix}", self.short_name())
    }

    fn short_name(&self) -> String {
        format!("backend {} {}", self.method, self.path)
    }

    fn matches(&self, other: &Self, compare_hosts: bool) -> bool {
        self.method == other.method
            && self.path == other.path
            && (!compare_hosts || self.hosts == other.hosts)
    }
}

fn compare_backends(
    old: &[BackendDefinition<'_>],
    new: &[BackendDefinition<'_>],
    lines: &mut Vec<String>,
) {
    // For each new backend, the index of the old backend that it matches.
    let mut old_index: Vec<Option<usize>> = vec![None; new.len()];
    for compare_hosts in [true, false] {
        for (new_index, backend) in new.iter().enumerate() {
            if old_index[new_index].is_none() {
                old_index[new_index] = (0..old.len()).find(|index| {
                    !old_index.contains(&Some(*index))
                        && old[*index].matches(backend, compare_hosts)
                });
            }
        }
    }
    for (index, backend) in old.iter().enumerate() {
        if !old_index.contains(&Some(index)) {
            lines.push(format!("{} removed", backend.name()));
        }
    }
    for (backend, old_index) in new.iter().zip(&old_index) {
        match old_index {
            None => lines.push(format!("{} added", backend.name())),
            Some(index) => {
                let fields = ["url_pattern", "method"];
                let leaves = compare_fields(old[*index].value, backend.value, &fields);
                let name = backend.short_name();
                lines.extend(
                    leaves
                        .iter()
                        .map(|leaf| format!("{name}: {}", leaf.format_line())),
                );
            }
        }
    }
    let matched: Vec<usize> = old_index.into_iter().flatten().collect();
    if !matched.is_sorted() {
        let order = new.iter().map(|it| it.path.into()).collect();
        let order = format_short(&serde_json::Value::Array(order));
        lines.push(format!("backends reordered: {order}"));
    }
}
