//! The normalised view of a document, as KrakenD's parser reads it: keys are case-insensitive, a single
//! object counts as a one-item list, and a namespace has its short name. Reading copies nothing.

use indexmap::IndexMap;
use serde_json::{Map, Value};

use crate::NamespaceSpec;

pub use krakend_routing::{CATCH_ALL, EndpointKey};

/// The key under which `object` holds `name`. An exact match wins over one in another case.
pub fn key_of<'v>(object: &'v Value, name: &str) -> Option<&'v String> {
    let members = object.as_object()?;
    let exact = members.get_key_value(name).map(|(key, _)| key);
    exact.or_else(|| members.keys().find(|key| key.eq_ignore_ascii_case(name)))
}

pub fn member<'v>(object: &'v Value, name: &str) -> Option<&'v Value> {
    object.get(key_of(object, name)?)
}

fn member_mut<'v>(object: &'v mut Value, name: &str) -> Option<&'v mut Value> {
    let key = key_of(object, name)?.clone();
    object.get_mut(key)
}

/// The objects in the list `name`.
pub(crate) fn objects<'v>(object: &'v Value, name: &str) -> &'v [Value] {
    match member(object, name) {
        Some(Value::Array(items)) => items,
        Some(single @ Value::Object(_)) => std::slice::from_ref(single),
        _ => &[],
    }
}

fn objects_mut<'v>(object: &'v mut Value, name: &str) -> &'v mut [Value] {
    match member_mut(object, name) {
        Some(Value::Array(items)) => items,
        Some(single @ Value::Object(_)) => std::slice::from_mut(single),
        _ => &mut [],
    }
}

pub(crate) fn text<'v>(object: &'v Value, name: &str) -> &'v str {
    let value = member(object, name).and_then(Value::as_str);
    value.unwrap_or_default()
}

/// An endpoint's path and method, as the router registers them.
pub fn endpoint_key(endpoint: &Value) -> EndpointKey {
    let method = match text(endpoint, "method") {
        "" => "GET".to_owned(),
        method => method.to_uppercase(),
    };
    let path = text(endpoint, "endpoint");
    // A variable may bring the leading slash.
    if path.starts_with('/') || path.starts_with("${") {
        return (path.to_owned(), method);
    }
    (format!("/{path}"), method)
}

/// An endpoint's method and path, such as `GET /users/{id}`.
pub fn route(endpoint: &Value) -> String {
    let (path, method) = endpoint_key(endpoint);
    format!("{method} {path}")
}

/// The backends of an endpoint or an async agent.
pub fn backends(owner: &Value) -> impl Iterator<Item = &Value> {
    objects(owner, "backend").iter()
}

/// Compares values as Go does: `3` equals `3.0`, and the order of keys is ignored.
pub fn is_same_value(a: &Value, b: &Value) -> bool {
    match (a, b) {
        (Value::Number(a), Value::Number(b)) => a.as_f64() == b.as_f64(),
        (Value::Array(a), Value::Array(b)) => {
            a.len() == b.len() && a.iter().zip(b).all(|(a, b)| is_same_value(a, b))
        }
        (Value::Object(a), Value::Object(b)) => {
            let is_in_b = |(key, a)| b.get(key).is_some_and(|b| is_same_value(a, b));
            a.len() == b.len() && a.iter().all(is_in_b)
        }
        _ => a == b,
    }
}

/// Merges a list of objects into one object, as KrakenD does; later keys win. `None` for any other value.
pub fn merged_objects(list: &Value) -> Option<Value> {
    let objects = list.as_array()?.iter().map(Value::as_object);
    let objects: Vec<_> = objects.collect::<Option<_>>()?;
    let members = objects.into_iter().flat_map(Map::clone);
    Some(Value::Object(members.collect()))
}

/// Calls `visit` with each `extra_config` and a description of its owner, such as `endpoint GET /a`. An `extra_config` that is a
/// list is first merged into one object.
pub fn for_each_extra_config(
    document: &mut Value,
    visit: &mut dyn FnMut(&str, &mut Map<String, Value>),
) {
    let mut visit_owner = |location: &str, owner: &mut Value| {
        let Some(extra) = member_mut(owner, "extra_config") else {
            return;
        };
        if let Some(merged) = merged_objects(extra) {
            *extra = merged;
        }
        if let Value::Object(extra) = extra {
            visit(location, extra);
        }
    };
    visit_owner("the service", document);
    for list in ["endpoints", "async_agent"] {
        for parent in objects_mut(document, list) {
            let location = if list == "endpoints" {
                format!("endpoint {}", route(parent))
            } else {
                format!("agent {}", text(parent, "name"))
            };
            visit_owner(&location, parent);
            for (index, backend) in objects_mut(parent, "backend").iter_mut().enumerate() {
                visit_owner(&format!("backend {} of {location}", index + 1), backend);
            }
        }
    }
}

/// Calls `visit` with the short name and the options of every namespace in the document.
pub fn for_each_namespace(document: &Value, visit: &mut dyn FnMut(&str, &Value)) {
    let parents = objects(document, "endpoints").iter();
    let parents = parents.chain(objects(document, "async_agent"));
    let inner = parents.flat_map(|parent| [parent].into_iter().chain(backends(parent)));
    for owner in [document].into_iter().chain(inner) {
        for (name, options) in namespaces_of(owner) {
            visit(name, options);
        }
    }
}

/// The namespaces that take effect in a service, an endpoint or a backend, by their short names. A short name overrides its long
/// one, and in a list of objects the last occurrence wins.
pub fn namespaces_of(owner: &Value) -> IndexMap<&str, &Value> {
    let members = objects(owner, "extra_config")
        .iter()
        .filter_map(Value::as_object)
        .flatten();
    let written: IndexMap<_, _> = members
        .map(|(name, options)| (name.as_str(), options))
        .collect();
    let shortened = written.iter().map(|(&name, options)| {
        let short = crate::short_namespace(name);
        (short, *written.get(short).unwrap_or(options))
    });
    shortened.collect()
}

/// The options that take effect for the namespace with this short name.
pub fn namespace<'v>(owner: &'v Value, name: &str) -> Option<&'v Value> {
    let parts = objects(owner, "extra_config");
    let find = |key: &str| parts.iter().rev().find_map(|part| part.get(key));
    find(name).or_else(|| find(NamespaceSpec::find(name)?.long_name?))
}

/// Like [`namespace`], for editing an `extra_config`. `None` unless the options are an object.
pub fn namespace_mut<'v>(
    extra: &'v mut Map<String, Value>,
    name: &str,
) -> Option<&'v mut Map<String, Value>> {
    let key = if extra.contains_key(name) {
        name
    } else {
        NamespaceSpec::find(name)?.long_name?
    };
    extra.get_mut(key)?.as_object_mut()
}
