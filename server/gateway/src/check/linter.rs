//! Reads members from a JSON tree while collecting all findings instead of stopping at the first.

use std::{collections::HashMap, time::Duration};

use krakend_document::SyntaxVersion;
use krakend_redact::push_token;
use serde_json::{Map, Value};

use super::accepted_findings::AcceptedFindings;
use super::findings::FindingCollector;
use super::protections::{self, FindingScope};
use super::report::{CheckStrictness, CheckTarget, ConfigReport};
use super::{namespaces, old_names, tls_keys};
use crate::config::schema::{KeySupportLevel, SectionSchema};
use crate::config::{
    ServingGateways, did_you_mean, is_zero_value, parse_duration, parse_nanoseconds,
};
use crate::features::enterprise_only;

/// Limit on the number of names for which a spelling suggestion is computed, because that is the slowest part of a check.
const MAX_SUGGESTION_LOOKUPS: usize = 500;

/// The state of one pass over a document, including the findings so far.
pub struct ConfigLinter {
    pub(super) strictness: CheckStrictness,
    pub(super) gateways: ServingGateways,
    pub(super) findings: FindingCollector,
    pub(super) accepted: AcceptedFindings,
    pub(super) syntax: SyntaxVersion,
    /// The service, endpoint or backend that is being read.
    pub(super) scope: FindingScope,
    /// Whether the service demands client certificates.
    pub(super) has_mtls: bool,
    /// The features that a lenient check accepted although the embedded engine does not support them.
    pub unsupported: Vec<String>,
    /// Describes the features that KrakenD CE lacks.
    pub embedded_only: std::collections::BTreeSet<String>,
    suggestions: HashMap<(&'static str, String), Option<&'static str>>,
}

/// One object of the document with its pointer.
#[derive(Clone)]
pub struct ConfigObject<'v> {
    pub map: &'v Map<String, Value>,
    pub pointer: String,
}

impl ConfigObject<'_> {
    /// The pointer of a member.
    pub fn pointer_to(&self, key: &str) -> String {
        let mut pointer = self.pointer.clone();
        push_token(&mut pointer, key);
        pointer
    }

    /// The member's pointer, or the object's own where the member is missing.
    pub fn nearest_pointer(&self, key: &str) -> String {
        if self.map.contains_key(key) {
            self.pointer_to(key)
        } else {
            self.pointer.clone()
        }
    }
}

/// These accessors treat a member of the wrong type as absent, because `coerce` has already reported it.
impl<'v> ConfigObject<'v> {
    pub fn new(value: &'v Value, pointer: String) -> Option<Self> {
        let map = value.as_object()?;
        Some(ConfigObject { map, pointer })
    }

    pub fn object(&self, key: &str) -> Option<Self> {
        ConfigObject::new(self.map.get(key)?, self.pointer_to(key))
    }

    /// The objects in the array member `key`.
    pub fn objects(&self, key: &str) -> impl Iterator<Item = Self> {
        let pointer = self.pointer_to(key);
        let items = self.array(key).iter().enumerate();
        items.filter_map(move |(index, item)| ConfigObject::new(item, format!("{pointer}/{index}")))
    }

    pub fn array(&self, key: &str) -> &'v [Value] {
        let items = self.map.get(key).and_then(Value::as_array);
        items.map(Vec::as_slice).unwrap_or_default()
    }

    pub fn string(&self, key: &str) -> Option<String> {
        self.map.get(key)?.as_str().map(str::to_owned)
    }

    /// The string member `key`, unless it is empty.
    pub fn non_empty_string(&self, key: &str) -> Option<String> {
        self.string(key).filter(|text| !text.is_empty())
    }

    pub fn boolean(&self, key: &str) -> bool {
        let value = self.map.get(key).and_then(Value::as_bool);
        value.unwrap_or_default()
    }

    pub fn integer(&self, key: &str) -> Option<i64> {
        self.map.get(key)?.as_i64()
    }

    pub fn strings(&self, key: &str) -> Vec<String> {
        let items = self.array(key).iter();
        items
            .filter_map(|item| item.as_str().map(str::to_owned))
            .collect()
    }
}

impl ConfigLinter {
    pub fn new(target: impl Into<CheckTarget>) -> Self {
        let CheckTarget {
            strictness,
            gateways,
        } = target.into();
        ConfigLinter {
            strictness,
            gateways,
            findings: FindingCollector::default(),
            accepted: AcceptedFindings::default(),
            syntax: SyntaxVersion::default(),
            scope: FindingScope::service(),
            has_mtls: false,
            unsupported: Vec::new(),
            embedded_only: Default::default(),
            suggestions: HashMap::new(),
        }
    }

    /// Suggests the known name that `input` was probably meant to be. Results are cached per `category` of names.
    pub fn did_you_mean(
        &mut self,
        category: &'static str,
        input: &str,
        known: impl Iterator<Item = &'static str>,
    ) -> Option<&'static str> {
        let cache_key = (category, input.to_owned());
        if let Some(suggestion) = self.suggestions.get(&cache_key) {
            return *suggestion;
        }
        if self.is_suggestion_limit_reached() {
            return None;
        }
        let suggestion = did_you_mean(input, known);
        self.suggestions.insert(cache_key, suggestion);
        suggestion
    }

    /// Whether [`ConfigLinter::did_you_mean`] has stopped computing suggestions for new names.
    pub fn is_suggestion_limit_reached(&self) -> bool {
        self.suggestions.len() >= MAX_SUGGESTION_LOOKUPS
    }

    /// Reports every key of an object that is unknown or not fully supported.
    pub fn check_keys(&mut self, object: &ConfigObject<'_>, schema: &'static SectionSchema) {
        for (name, value) in object.map {
            let known = schema.key(name);
            let support = known.map(|key| key.support);
            if support == Some(KeySupportLevel::Full) || is_comment(name) {
                continue;
            }
            let pointer = object.pointer_to(name);
            let Some(support) = support else {
                self.unknown_key(schema, object, name);
                continue;
            };
            if is_zero_value(value) {
                continue;
            }
            let advice = match support {
                KeySupportLevel::Full => continue,
                KeySupportLevel::TuningOnly => {
                    let message = format!(
                        "{name:?} tunes a KrakenD process and has no effect on the embedded gateway"
                    );
                    self.warn_if_embedded("ignored-key", pointer, message);
                    continue;
                }
                KeySupportLevel::Overridden => {
                    let message = format!(
                        "KrakenD uses the endpoint's {name} for its backends; set it there instead"
                    );
                    self.warn("ignored-key", pointer, message);
                    continue;
                }
                KeySupportLevel::Enterprise => {
                    self.warn("doubtful-option", pointer, enterprise_only(name));
                    continue;
                }
                KeySupportLevel::Unsupported => {
                    "remove it, or run this fleet on KrakenD (nodes use it once it is installed)"
                }
            };
            let message = format!(
                "{name:?} in {} is not supported by the embedded gateway; {advice}",
                schema.name
            );
            self.unsupported("unsupported-key", pointer, message);
        }
    }

    /// Warns about an unknown key. KrakenD ignores such a key, and so does the engine.
    fn unknown_key(
        &mut self,
        schema: &'static SectionSchema,
        object: &ConfigObject<'_>,
        name: &str,
    ) {
        let (code, pointer) = ("unknown-key", object.pointer_to(name));
        if namespaces::check_outside_extra_config(self, object, name, schema.name)
            || (!name.starts_with("x-") && tls_keys::check_ignored(self, code, object, name))
        {
            return;
        }
        let renamed = old_names::current_key(name);
        let intended = renamed.or_else(|| self.did_you_mean(schema.name, name, schema.names()));
        let unknown = format!("{name:?} is not a key of {}", schema.name);
        let message = match (renamed, intended) {
            (Some(current_name), _) => format!(
                "{name:?} was renamed to {current_name:?} in version 3; KrakenD ignores the old name"
            ),
            (None, Some(suggestion)) => format!("{unknown}; did you mean {suggestion:?}?"),
            (None, None) => {
                format!("{unknown}; remove it, or begin its name with \"@\" if it is a comment")
            }
        };
        let is_anchor = intended.is_none() && protections::holds_anchor(object, name);
        if !is_anchor && protections::check_nested(self, code, object, name) {
            return;
        }
        match protections::ignored_field_filter(object, name).filter(|_| !is_anchor) {
            Some(filter) => {
                let message = if intended == Some(filter) {
                    format!("response fields are not filtered, because {message}")
                } else {
                    format!(
                        "response fields are not filtered, because {unknown}; write {filter:?} in a backend"
                    )
                };
                self.warn_dropped_protection(code, pointer, &message);
            }
            None => self.warn(code, pointer, message),
        }
    }

    pub fn wrong_type(&mut self, pointer: String, expected: &str, found: &Value) {
        let variable = found.as_str().and_then(super::unfilled::variable_in);
        let mut tokens = pointer.rsplit('/');
        let subject = match tokens.next().unwrap_or_default() {
            "" => "the document".to_owned(),
            item if item.parse::<usize>().is_ok() => {
                format!("{}[{item}]", tokens.next().unwrap_or_default())
            }
            name => name.to_owned(),
        };
        let reason = match variable {
            Some(variable) => format!("not {}", variable.message()),
            None => format!("not {}", type_name(found)),
        };
        let message = format!("{subject} must be {expected}, {reason}");
        self.error("wrong-type", pointer, message);
    }

    /// Reads a positive duration. Zero means unset, as in KrakenD.
    pub fn duration(&mut self, object: &ConfigObject<'_>, key: &str) -> Option<Duration> {
        let text = object.string(key)?;
        match parse_duration(&text) {
            Ok(duration) => Some(duration).filter(|it| !it.is_zero()),
            Err(reason) => {
                // Malformed durations were already reported during coercion. That leaves negative ones, which KrakenD accepts.
                if parse_nanoseconds(&text).is_ok() {
                    let message =
                        format!("{key:?}: {reason}; the embedded gateway treats it as unset");
                    self.warn_at_value("bad-duration", object.pointer_to(key), message);
                }
                None
            }
        }
    }

    /// Builds the report: resolves each finding's line and column, and sorts by position.
    pub fn into_report(self, text: &str) -> ConfigReport {
        self.findings.into_report(text)
    }
}

/// Keys that KrakenD's documentation uses for comments and editors.
pub fn is_comment(key: &str) -> bool {
    key.starts_with(['@', '$', '_', '#'])
}

pub fn type_name(value: &Value) -> &'static str {
    match value {
        Value::Null => "null",
        Value::Bool(_) => "a boolean",
        Value::Number(_) => "a number",
        Value::String(_) => "a string",
        Value::Array(_) => "an array",
        Value::Object(_) => "an object",
    }
}
