//! Rewrites a document for the KrakenD release that will run it, keeping its meaning.
//!
//! Changing only `version` is unsafe: KrakenD 3 silently ignores long namespace names and plugins, so a token check could vanish.

use std::fmt;

use serde_json::{Map, Value};

use crate::view::{for_each_extra_config, key_of, member};
use crate::{SyntaxVersion, short_namespace};

/// Telemetry that KrakenD 3 ignores.
const REMOVED_TELEMETRY: [&str; 2] = ["telemetry/opencensus", "telemetry/influx"];
/// The maximum number of incompatibilities listed in an error message.
const MAX_LISTED_INCOMPATIBILITIES: usize = 10;

/// The KrakenD that a document is translated for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TranslationTarget {
    pub syntax: SyntaxVersion,
    /// KrakenD CE 3 loads no Go plugins; KrakenD 2 and the Enterprise edition do.
    pub loads_plugins: bool,
}

impl TranslationTarget {
    /// The target for a release as `krakend version` prints it, such as `3.0.8` or `3.0.2-ee`.
    pub fn from_release(release: &str) -> Self {
        let syntax = SyntaxVersion::from_release(release);
        let mut words = release.split(|c: char| !c.is_ascii_alphanumeric());
        let is_enterprise = words
            .any(|word| word.eq_ignore_ascii_case("ee") || word.eq_ignore_ascii_case("enterprise"));
        Self {
            syntax,
            loads_plugins: syntax == SyntaxVersion::V3 || is_enterprise,
        }
    }
}

/// One edit, warning or incompatibility, with the part of the document that it concerns.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TranslationNote {
    /// The part of the document, such as `endpoint GET /a`.
    pub location: String,
    pub message: String,
}

impl fmt::Display for TranslationNote {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.location, self.message)
    }
}

/// The outcome of [`translate`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TranslationReport {
    /// Empty when the document was left as it is.
    pub changes: Vec<TranslationNote>,
    /// Behaviour that differs on the target and that no edit can preserve.
    pub warnings: Vec<TranslationNote>,
}

/// The document uses features that the target lacks.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub struct TranslateError {
    pub incompatibilities: Vec<TranslationNote>,
}

impl fmt::Display for TranslateError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let listed = self
            .incompatibilities
            .iter()
            .take(MAX_LISTED_INCOMPATIBILITIES);
        let mut lines: Vec<String> = listed.map(ToString::to_string).collect();
        if self.incompatibilities.len() > MAX_LISTED_INCOMPATIBILITIES {
            lines.push(format!(
                "and {} more",
                self.incompatibilities.len() - MAX_LISTED_INCOMPATIBILITIES
            ));
        }
        f.write_str(&lines.join("\n"))
    }
}

/// Rewrites `document` for `target`. A document without a known `version` is left for KrakenD to reject.
///
/// # Errors
/// The document needs something that the target lacks; it is then partly rewritten and must be discarded.
pub fn translate(
    document: &mut Value,
    target: TranslationTarget,
) -> Result<TranslationReport, TranslateError> {
    let Some(source) = SyntaxVersion::from_document(document) else {
        return Ok(TranslationReport::default());
    };
    if source == SyntaxVersion::V3 && target.syntax == SyntaxVersion::V3 {
        return Ok(TranslationReport::default());
    }
    let mut translator = SyntaxTranslator {
        source,
        target,
        location: "the service".to_owned(),
        translation: TranslationReport::default(),
        incompatibilities: Vec::new(),
    };
    translator.translate_root(document);
    for_each_extra_config(document, &mut |location, extra| {
        location.clone_into(&mut translator.location);
        translator.translate_extra_config(extra);
    });
    if translator.incompatibilities.is_empty() {
        Ok(translator.translation)
    } else {
        Err(TranslateError {
            incompatibilities: translator.incompatibilities,
        })
    }
}

/// Replaces long namespace names with short ones, which every KrakenD accepts.
pub fn shorten_namespaces(document: &mut Value) {
    for_each_extra_config(document, &mut |_, extra| drop(shorten(extra)));
}

/// Renames in place, keeping the order. Returns a description of each edit.
fn shorten(extra: &mut Map<String, Value>) -> Vec<String> {
    let mut edits = Vec::new();
    if extra.keys().all(|name| short_namespace(name) == name) {
        return edits;
    }
    let names: Vec<String> = extra.keys().cloned().collect();
    for (name, options) in std::mem::take(extra) {
        let short = short_namespace(&name);
        if short != name && names.iter().any(|other| other == short) {
            // KrakenD 2 prefers the short name, too.
            edits.push(format!("removed {name:?}, which {short:?} overrides"));
            continue;
        }
        if short != name {
            edits.push(format!("renamed {name:?} to {short:?}"));
        }
        extra.insert(short.to_owned(), options);
    }
    edits
}

struct SyntaxTranslator {
    source: SyntaxVersion,
    target: TranslationTarget,
    location: String,
    translation: TranslationReport,
    incompatibilities: Vec<TranslationNote>,
}

impl SyntaxTranslator {
    fn note(&self, message: impl Into<String>) -> TranslationNote {
        TranslationNote {
            location: self.location.clone(),
            message: message.into(),
        }
    }

    fn record_change(&mut self, message: impl Into<String>) {
        self.translation.changes.push(self.note(message));
    }

    fn warn(&mut self, message: impl Into<String>) {
        self.translation.warnings.push(self.note(message));
    }

    fn reject(&mut self, message: impl Into<String>) {
        self.incompatibilities.push(self.note(message));
    }

    fn translate_root(&mut self, document: &mut Value) {
        let (from, to) = (self.source.number(), self.target.syntax.number());
        if let Some(key) = key_of(document, "version").cloned().filter(|_| from != to) {
            document[key] = to.into();
            self.record_change(format!("changed \"version\" from {from} to {to}"));
        }
        let has_plugin_folder = member(document, "plugin").is_some_and(Value::is_object);
        if has_plugin_folder && !self.target.loads_plugins {
            self.warn("KrakenD CE 3 ignores \"plugin\"");
        }
    }

    fn translate_extra_config(&mut self, extra: &mut Map<String, Value>) {
        for edit in shorten(extra) {
            self.record_change(edit);
        }
        for (name, options) in extra {
            match name.as_str() {
                "proxy" => self.translate_proxy(options),
                "auth/validator" => self.check_validator(options),
                name if name.starts_with("plugin/") && !self.target.loads_plugins => {
                    self.reject(format!(
                        "{name:?} needs a Go plugin, and KrakenD CE 3 would serve without it; keep KrakenD 2, use the Enterprise edition, or replace the plugin"
                    ));
                }
                name if REMOVED_TELEMETRY.contains(&name)
                    && self.target.syntax == SyntaxVersion::V4 =>
                {
                    self.warn(format!(
                        "KrakenD 3 ignores {name:?}; use \"telemetry/opentelemetry\""
                    ));
                }
                _ => {}
            }
        }
    }

    fn translate_proxy(&mut self, options: &mut Value) {
        let Some(options) = options.as_object_mut() else {
            return;
        };
        match (self.source, self.target.syntax) {
            (SyntaxVersion::V3, SyntaxVersion::V4) => {
                for key in ["strategy", "force_sandboxed_request"] {
                    if options.shift_remove(key).is_some() {
                        self.record_change(format!(
                            "removed {key:?} from \"proxy\": it has no effect in version 3, and would have one in version 4"
                        ));
                    }
                }
            }
            (SyntaxVersion::V4, SyntaxVersion::V3) => {
                if let Some(strategy) = options.shift_remove("strategy") {
                    let is_sequential = strategy == "sequential";
                    options.insert("sequential".into(), is_sequential.into());
                    self.record_change(format!(
                        "replaced \"strategy\": {strategy} with \"sequential\": {is_sequential}"
                    ));
                }
                if options.get("force_sandboxed_request") == Some(&Value::Bool(true)) {
                    self.warn("KrakenD 2 ignores \"force_sandboxed_request\", so backends that are called with GET share one request body");
                }
            }
            _ => {}
        }
    }

    fn check_validator(&mut self, options: &Value) {
        if self.target.syntax == SyntaxVersion::V4 {
            return;
        }
        if !options["www_authenticate"].is_null() {
            self.warn("KrakenD 2 ignores \"www_authenticate\", and sends no challenge");
        }
        let pairs = options["propagate_claims"].as_array().into_iter().flatten();
        let propagated = pairs.filter_map(|pair| pair[0].as_str());
        let is_url = |claim: &str| claim.starts_with("http") && claim.contains('.');
        let is_nested = options["roles_key_is_nested"] == true;
        let roles = options["roles_key"].as_str().filter(|_| is_nested);
        let paths = propagated.filter(|claim| !is_url(claim));
        for path in paths.chain(roles).chain(options["scopes_key"].as_str()) {
            let selects_item = |step: &str| step == "*" || step.parse::<usize>().is_ok();
            if path.contains('.') && path.split('.').skip(1).any(selects_item) {
                self.reject(format!(
                    "the claim path {path:?} has a list index or \"*\", which KrakenD 2 cannot follow; upgrade to KrakenD 3, or use the embedded gateway"
                ));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::aliases;

    const LONG_VALIDATOR: &str = "github.com/devopsfaith/krakend-jose/validator";

    fn document(version: u8, extra: Value) -> Value {
        json!({"version": version, "endpoints": [{"endpoint": "/a", "extra_config": extra}]})
    }

    fn translated(mut document: Value, release: &str) -> Result<Value, TranslateError> {
        translate(&mut document, TranslationTarget::from_release(release)).map(|_| document)
    }

    #[test]
    fn krakend_3_gets_short_names_at_every_level_whatever_the_version() {
        for (short, long) in aliases() {
            let with = |version: Value, name: &str| {
                let owner =
                    json!({"Extra_Config": {name: {}}, "backend": {"extra_config": {name: {}}}});
                json!({"Version": version, "extra_config": {name: {}}, "endpoints": [owner], "async_agent": owner})
            };
            for version in [json!(3), json!("3"), json!(4)] {
                let result = translated(with(version, long), "3.0.8-ee");
                assert_eq!(result, Ok(with(json!(4), short)));
            }
        }
    }

    #[test]
    fn the_short_name_wins_a_collision() {
        let both = json!({LONG_VALIDATOR: {"alg": "long"}, "auth/validator": {"alg": "short"}});
        let expected = document(4, json!({"auth/validator": {"alg": "short"}}));
        assert_eq!(translated(document(3, both), "3.0.8"), Ok(expected));
    }

    #[test]
    fn a_version_3_document_reaches_krakend_2_untouched() {
        let original = document(3, json!({LONG_VALIDATOR: {}, "proxy": {"strategy": "x"}}));
        assert_eq!(translated(original.clone(), "2.13.8"), Ok(original));
    }

    #[test]
    fn the_order_of_backend_calls_survives_in_both_directions() {
        for (strategy, sequential) in [("sequential", true), ("parallel", false), ("x", false)] {
            let options = json!({"proxy": {"strategy": strategy, "sequential": !sequential}});
            let expected = document(3, json!({"proxy": {"sequential": sequential}}));
            assert_eq!(translated(document(4, options), "2.13.8"), Ok(expected));
        }
        let ignored = json!({"proxy": {"strategy": "parallel", "sequential": true}});
        let expected = document(4, json!({"proxy": {"sequential": true}}));
        assert_eq!(translated(document(3, ignored), "3.0.8"), Ok(expected));
    }

    #[test]
    fn features_that_the_target_lacks_are_refused_with_their_location() {
        let plugin = json!({"github.com/devopsfaith/krakend/proxy/plugin": {"name": ["auth"]}});
        for version in [3, 4] {
            let error = translated(document(version, plugin.clone()), "3.0.8").expect_err("CE");
            let expected = "endpoint GET /a: \"plugin/req-resp-modifier\" needs a Go plugin";
            assert!(error.to_string().starts_with(expected), "{error}");
        }
        for options in [
            json!({"roles_key": "groups.0.roles", "roles_key_is_nested": true}),
            json!({"scopes_key": "access.*.scopes"}),
            json!({"propagate_claims": [["emails.0", "X-Email"]]}),
        ] {
            let document = document(4, json!({"auth/validator": options}));
            assert!(translated(document.clone(), "2.13.8").is_err());
            assert!(translated(document, "3.0.8").is_ok());
        }
    }

    #[test]
    fn losses_that_leave_nothing_open_are_warnings() {
        let mut document = document(3, json!({}));
        document["plugin"] = json!({"folder": "plugins"});
        document["extra_config"] = json!({"telemetry/opencensus": {}});
        let translation = translate(&mut document, TranslationTarget::from_release("3.0.0"));
        assert_eq!(translation.expect("translated").warnings.len(), 2);
    }
}
