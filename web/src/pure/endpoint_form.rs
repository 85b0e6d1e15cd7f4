//! Converts between a configuration's values and what the endpoint list and the form show.

use krakend_api::{Finding, FormatNamespace, FormatSection};
use serde_json::{Value, json};

use super::json_edit::{JsonPath, member};

/// One line of the endpoint list.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EndpointRow {
    /// The position in the document's `endpoints`.
    pub index: usize,
    pub method: String,
    pub path: String,
}

#[must_use]
pub fn endpoints_path() -> JsonPath {
    JsonPath::default().key("endpoints")
}

#[must_use]
pub fn new_endpoint() -> Value {
    json!({"endpoint": "/", "method": "GET", "backend": [new_backend()]})
}

#[must_use]
pub fn new_backend() -> Value {
    json!({"host": [], "url_pattern": "/"})
}

/// Lists the endpoints whose method, path or backends contain `filter`.
#[must_use]
pub fn rows(document: &Value, filter: &str) -> Vec<EndpointRow> {
    let filter = filter.trim().to_lowercase();
    let endpoints = member(document, "endpoints")
        .as_array()
        .into_iter()
        .flatten();
    let row = |(index, endpoint): (usize, &Value)| {
        let text = |name| member(endpoint, name).as_str().filter(|it| !it.is_empty());
        let method = text("method").unwrap_or("GET").to_uppercase();
        let path = text("endpoint").unwrap_or_default().to_owned();
        let searched = || format!("{method} {path} {}", backend_addresses(endpoint));
        let is_match = filter.is_empty() || searched().to_lowercase().contains(&filter);
        is_match.then_some(EndpointRow {
            index,
            method,
            path,
        })
    };
    endpoints.enumerate().filter_map(row).collect()
}

fn backend_addresses(endpoint: &Value) -> String {
    let backends = member(endpoint, "backend").as_array().into_iter().flatten();
    let address = |it| format!("{} {} ", member(it, "host"), member(it, "url_pattern"));
    backends.map(address).collect()
}

/// The text of an input for `value`, or `None` if typing into that text would change the value's structure.
#[must_use]
pub fn to_input(value: &Value) -> Option<String> {
    match value {
        Value::Null => Some(String::new()),
        Value::String(text) => Some(text.clone()).filter(|it| !it.contains(['\r', '\n'])),
        Value::Bool(_) | Value::Number(_) => Some(value.to_string()),
        Value::Array(items) => {
            let item = |it: &Value| {
                let text = it.as_str()?;
                (!text.contains([',', '\r', '\n'])).then(|| text.to_owned())
            };
            let items: Option<Vec<_>> = items.iter().map(item).collect();
            Some(items?.join(", "))
        }
        Value::Object(_) => None,
    }
}

/// The value of a key of this `kind` for the typed text, or `None` if the text is empty. Text that is no number stays text, so that
/// the check reports it, or a node fills in its reference.
#[must_use]
pub fn from_input(kind: &str, text: &str) -> Option<Value> {
    let text = Some(text.trim()).filter(|it| !it.is_empty())?;
    match kind {
        "texts" => {
            let items = text.split(',').map(str::trim).filter(|it| !it.is_empty());
            Some(items.collect())
        }
        "number" => Some(text.parse().map_or_else(|_| text.into(), Value::Number)),
        _ => Some(text.into()),
    }
}

/// The value of a key of this `kind` that means "not set", if there is one.
#[must_use]
pub fn empty_value(kind: &str) -> Option<Value> {
    match kind {
        "texts" => Some(json!([])),
        "text" | "duration" => Some(json!("")),
        _ => None,
    }
}

/// The key under which `extra_config` has this namespace. The short name wins over a long one, as in KrakenD.
#[must_use]
pub fn namespace_key(extra_config: &Value, namespace: &FormatNamespace) -> Option<String> {
    let mut names = [&namespace.name].into_iter().chain(&namespace.aliases);
    names.find(|it| extra_config.get(it).is_some()).cloned()
}

/// The keys and namespaces of `object` for which the form has neither a field nor a section.
#[must_use]
pub fn keys_without_fields(object: &Value, section: &FormatSection) -> Vec<String> {
    let has_field = |name: &str| {
        let key = section
            .keys
            .iter()
            .find(|it| it.name.eq_ignore_ascii_case(name));
        key.is_some_and(|it| {
            it.field.is_some()
                || ["endpoints", "backend", "extra_config"].contains(&it.name.as_str())
        })
    };
    let extra = member(object, "extra_config");
    let features = section.namespaces.iter().filter(|it| it.feature.is_some());
    let shown: Vec<_> = features.filter_map(|it| namespace_key(extra, it)).collect();
    let names = |value: &Value| {
        Vec::from_iter(
            value
                .as_object()
                .into_iter()
                .flat_map(|it| it.keys())
                .cloned(),
        )
    };
    let keys = names(object).into_iter().filter(|it| !has_field(it));
    let namespaces = names(extra).into_iter().filter(|it| !shown.contains(it));
    keys.chain(namespaces).collect()
}

/// The findings whose values have not changed since the document was checked.
#[must_use]
pub fn current_findings(findings: &[Finding], checked: &Value, current: &Value) -> Vec<Finding> {
    let is_current = |it: &&Finding| checked.pointer(&it.pointer) == current.pointer(&it.pointer);
    findings.iter().filter(is_current).cloned().collect()
}

/// Whether `pointer` is `parent` or lies below it.
#[must_use]
pub fn is_within(pointer: &str, parent: &str) -> bool {
    let rest = pointer.strip_prefix(parent);
    rest.is_some_and(|it| it.is_empty() || it.starts_with('/'))
}

/// The index of the endpoint that a JSON pointer leads into.
#[must_use]
pub fn endpoint_index(pointer: &str) -> Option<usize> {
    let rest = pointer.strip_prefix("/endpoints/")?;
    rest.split('/').next()?.parse().ok()
}

#[cfg(test)]
mod tests {
    use krakend_api::{FormFeature, FormField, FormatKey};

    use super::*;

    #[test]
    fn the_list_is_filtered_by_method_path_and_backend() {
        let document = json!({"Endpoints": [
            {"endpoint": "/a", "backend": [{"host": ["http://Orders:80"]}]},
            {"Endpoint": "/b", "method": "post"},
            7,
        ]});
        let indices = |filter| Vec::from_iter(rows(&document, filter).iter().map(|it| it.index));
        assert_eq!(indices(""), [0, 1, 2]);
        assert_eq!(indices(" orders"), [0]);
        assert_eq!(indices("POST /b"), [1]);
    }

    #[test]
    fn typed_text_becomes_a_value_of_the_keys_kind() {
        assert_eq!(from_input("texts", " a,b , ,"), Some(json!(["a", "b"])));
        assert_eq!(from_input("number", " 0.5"), Some(json!(0.5)));
        assert_eq!(from_input("number", "${RATE}"), Some(json!("${RATE}")));
        assert_eq!(from_input("text", "12"), Some(json!("12")));
        assert_eq!(from_input("duration", " "), None);
    }

    #[test]
    fn a_value_that_an_input_would_damage_has_no_text() {
        assert_eq!(to_input(&json!(["a", "b"])).as_deref(), Some("a, b"));
        for value in [
            json!(["CN=a,O=b"]),
            json!([["a"]]),
            json!({}),
            json!("a\nb"),
        ] {
            assert_eq!(to_input(&value), None, "{value}");
        }
    }

    #[test]
    fn unknown_keys_comments_and_overridden_long_names_are_listed() {
        let section = FormatSection {
            keys: vec![FormatKey {
                name: "timeout".into(),
                field: Some(FormField::default()),
                ..FormatKey::default()
            }],
            namespaces: vec![FormatNamespace {
                name: "short".into(),
                aliases: vec!["long".into()],
                feature: Some(FormFeature::default()),
                section: None,
            }],
            ..FormatSection::default()
        };
        let mut object = json!({"Timeout": "1s", "@comment": "", "extra_config": {"long": {}}});
        assert_eq!(
            keys_without_fields(&object, &section),
            ["@comment", "extra_config"]
        );
        object["extra_config"]["short"] = json!({});
        assert!(keys_without_fields(&object, &section).contains(&"long".to_owned()));
    }

    #[test]
    fn a_finding_ends_when_its_value_changes() {
        let finding = |pointer: &str| Finding {
            severity: "error".into(),
            code: String::new(),
            pointer: pointer.into(),
            line: 1,
            column: 1,
            message: String::new(),
        };
        let (checked, current) = (json!({"a": 1, "b": 1}), json!({"a": 1, "b": 2}));
        let findings = current_findings(&[finding("/a"), finding("/b")], &checked, &current);
        assert_eq!(findings, [finding("/a")]);
        assert!(is_within("/endpoints/1/timeout", "/endpoints/1"));
        assert!(!is_within("/endpoints/10", "/endpoints/1"));
        assert_eq!(endpoint_index("/endpoints/10/timeout"), Some(10));
    }
}
