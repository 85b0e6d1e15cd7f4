//! Finds the features of KrakenD Enterprise that a document's gateways would ignore or misread.
//!
//! This is no part of the ordinary check, because a stored version with such a feature must still
//! start. New documents are refused, and a version that serves raises an incident.

use std::sync::LazyLock;

use krakend_document::{
    ConfigLevel, ENTERPRISE_FEATURES, Edition, EnterpriseFeature, FeatureSyntax, NamespaceSpec,
    OptionPlace,
};
use regex::Regex;
use serde_json::Value;

use super::accepted_findings::{AcceptedFindings, acceptance_advice};
use super::coerce::coerce_like_krakend;
use super::linter::{ConfigLinter, ConfigObject, is_comment};
use super::protections::FindingScope;
use super::report::{CheckStrictness, ConfigReport, Finding, FindingSeverity};
use super::source;
use crate::config::is_zero_value;

/// A report lists at most this many features.
const MAX_LISTED_FEATURES: usize = 200;

/// The gateways that will serve a document.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ServingEdition {
    /// All of them are KrakenD Enterprise.
    Enterprise,
    /// At least one is KrakenD CE.
    Community,
    /// Embedded gateways, which refuse the namespaces that they lack, or none yet.
    Other,
}

/// One use of a feature that has no effect, or another than intended.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct IgnoredFeature {
    /// Identifies it across versions, like [`Finding::subject`].
    pub subject: String,
    /// The path of its endpoint. `None` in the service.
    pub endpoint_path: Option<String>,
    /// Names the place, the feature and the consequence.
    pub description: String,
    alternative: &'static str,
    pointer: String,
}

/// The service, an endpoint or a backend.
struct Owner<'v> {
    object: ConfigObject<'v>,
    level: ConfigLevel,
    scope: FindingScope,
    endpoint_path: Option<String>,
}

/// A feature as it is written at one place.
struct FeatureUse {
    pointer: String,
    written: String,
}

/// Lists the features that the author has not accepted. An unreadable document has none.
pub fn ignored_features(document: &[u8], edition: ServingEdition) -> Vec<IgnoredFeature> {
    let Ok(source) = source::read(document) else {
        return Vec::new();
    };
    let value = coerce_like_krakend(&source.value);
    let Some(root) = ConfigObject::new(&value, String::new()) else {
        return Vec::new();
    };
    let mut found = Vec::new();
    for owner in owners(&root) {
        for feature in ENTERPRISE_FEATURES {
            // No node has the file, and no check could see what it holds.
            let is_reference = matches!(feature.syntax, FeatureSyntax::FileReference);
            if is_reference || edition != ServingEdition::Enterprise {
                found.extend(owner.uses_of(feature));
            }
        }
        if edition == ServingEdition::Community {
            found.extend(owner.enterprise_checks());
        }
    }
    let accepted = AcceptedFindings::read(&mut ConfigLinter::new(CheckStrictness::Lenient), &value);
    found.retain(|feature| !accepted.contains(&feature.subject));
    found
}

impl ConfigReport {
    /// A report with an error for each of these features of `document`.
    pub fn from_ignored_features(features: Vec<IgnoredFeature>, document: &[u8]) -> Self {
        let listed = features.into_iter().take(MAX_LISTED_FEATURES);
        let findings = listed.map(|feature| {
            let message = format!(
                "{}; {} ({})",
                feature.description,
                feature.alternative,
                acceptance_advice(&feature.subject)
            );
            Finding {
                subject: feature.subject,
                ..Finding::new(
                    FindingSeverity::Error,
                    "enterprise-feature",
                    feature.pointer,
                    message,
                )
            }
        });
        Self::from_findings(findings.collect()).located_in(document)
    }
}

fn owners<'v>(root: &ConfigObject<'v>) -> Vec<Owner<'v>> {
    let mut owners = vec![Owner {
        object: root.clone(),
        level: ConfigLevel::Service,
        scope: FindingScope::service(),
        endpoint_path: None,
    }];
    for endpoint in root.objects("endpoints") {
        let scope = FindingScope::endpoint(&endpoint);
        let endpoint_path = Some(endpoint.string("endpoint").unwrap_or_default());
        owners.push(Owner {
            object: endpoint.clone(),
            level: ConfigLevel::Endpoint,
            scope: scope.clone(),
            endpoint_path: endpoint_path.clone(),
        });
        owners.extend(endpoint.objects("backend").map(|backend| Owner {
            scope: scope.backend(&backend),
            object: backend,
            level: ConfigLevel::Backend,
            endpoint_path: endpoint_path.clone(),
        }));
    }
    owners
}

impl Owner<'_> {
    fn uses_of(&self, feature: &EnterpriseFeature) -> Vec<IgnoredFeature> {
        let uses = match &feature.syntax {
            FeatureSyntax::FileReference => self.file_references(),
            FeatureSyntax::Option(place) => Vec::from_iter(self.find_set_option(place)),
            FeatureSyntax::Value(place, values) => self.find_option(place, |text| {
                let value = values
                    .iter()
                    .find(|value| value.eq_ignore_ascii_case(text))?;
                Some(format!("the {} {value:?}", place.key))
            }),
            FeatureSyntax::Placeholder(place, prefixes) => self.find_option(place, |text| {
                let prefix = prefixes.iter().find(|prefix| text.contains(**prefix))?;
                Some(format!("{prefix}…}} in {}", place.key))
            }),
        };
        let to_feature = |found| self.describe(found, feature.consequence, feature.alternative);
        uses.into_iter().map(to_feature).collect()
    }

    /// The checks that KrakenD CE ignores. Nodes refuse those that the embedded gateway has instead.
    fn enterprise_checks(&self) -> Vec<IgnoredFeature> {
        let Some(extra) = self.object.object("extra_config") else {
            return Vec::new();
        };
        let is_ignored_check = |spec: &NamespaceSpec| {
            spec.edition == Edition::Enterprise
                && spec.effect.checks_requests()
                && !spec.is_unsafe_on_community_edition()
        };
        let names = extra.map.keys();
        let ignored = names.filter(|name| NamespaceSpec::find(name).is_some_and(is_ignored_check));
        let features = ignored.map(|name| {
            let found = FeatureUse {
                pointer: extra.pointer_to(name),
                written: format!("the namespace {name:?}"),
            };
            self.describe(
                found,
                "nothing is checked",
                "run this fleet on KrakenD Enterprise",
            )
        });
        features.collect()
    }

    fn describe(
        &self,
        found: FeatureUse,
        consequence: &str,
        alternative: &'static str,
    ) -> IgnoredFeature {
        let scope = self.scope.name();
        let written = found.written;
        IgnoredFeature {
            subject: self.scope.subject(&found.pointer),
            endpoint_path: self.endpoint_path.clone(),
            description: format!(
                "{scope} uses {written}, a feature of KrakenD Enterprise: here {consequence}"
            ),
            alternative,
            pointer: found.pointer,
        }
    }

    /// `recognize` returns the feature's name if a text of the option uses it.
    fn find_option(
        &self,
        place: &OptionPlace,
        recognize: impl Fn(&str) -> Option<String>,
    ) -> Vec<FeatureUse> {
        let Some(holder) = self.holder_of(place) else {
            return Vec::new();
        };
        let mut texts = holder.strings(place.key);
        texts.extend(holder.string(place.key));
        let written = texts.iter().find_map(|text| recognize(text.trim()));
        let pointer = holder.pointer_to(place.key);
        Vec::from_iter(written.map(|written| FeatureUse { pointer, written }))
    }

    fn find_set_option(&self, place: &OptionPlace) -> Option<FeatureUse> {
        let holder = self.holder_of(place)?;
        if is_zero_value(holder.map.get(place.key)?) {
            return None;
        }
        Some(FeatureUse {
            pointer: holder.pointer_to(place.key),
            written: format!("the option {:?}", place.key),
        })
    }

    fn holder_of(&self, place: &OptionPlace) -> Option<ConfigObject<'_>> {
        if !place.levels.contains(&self.level) {
            return None;
        }
        let Some(namespace) = place.namespace else {
            return Some(self.object.clone());
        };
        let extra = self.object.object("extra_config")?;
        let long_name = NamespaceSpec::find(namespace)?.long_name;
        extra.object(namespace).or_else(|| extra.object(long_name?))
    }

    fn file_references(&self) -> Vec<FeatureUse> {
        // The objects in these lists are owners themselves.
        let skipped: &[&str] = match self.level {
            ConfigLevel::Service => &["endpoints"],
            ConfigLevel::Endpoint => &["backend"],
            ConfigLevel::Backend | ConfigLevel::Agent => &[],
        };
        let mut found = Vec::new();
        collect_references(&self.object, skipped, &mut found);
        found
    }
}

/// Searches `object` and everything below it, except comments, data and the `skipped` members.
fn collect_references(object: &ConfigObject<'_>, skipped: &[&str], found: &mut Vec<FeatureUse>) {
    let has_namespaces = object.pointer.ends_with("/extra_config");
    for (name, value) in object.map {
        if is_file_reference(object, name, value) {
            found.push(FeatureUse {
                pointer: object.pointer_to(name),
                written: format!("{name:?}"),
            });
        }
        let has_children = value.is_object() || value.is_array();
        if !has_children || is_comment(name) || skipped.contains(&name.as_str()) {
            continue;
        }
        let data_options = match NamespaceSpec::find(name) {
            Some(spec) if has_namespaces => spec.data_options,
            // A custom build may keep a schema in its own namespace.
            None if has_namespaces => continue,
            _ => &[],
        };
        if data_options.contains(&"*") {
            continue;
        }
        for child in object.object(name).into_iter().chain(object.objects(name)) {
            collect_references(&child, data_options, found);
        }
    }
}

/// Enterprise's `ref_key` can rename `$ref`. So a comment counts too, if it names a file and is all
/// that its object holds.
fn is_file_reference(object: &ConfigObject<'_>, name: &str, value: &Value) -> bool {
    static FILE: LazyLock<Regex> = LazyLock::new(|| {
        Regex::new(r"^\S+\.(json|ya?ml|toml)(#\S*)?$").expect("the pattern is valid")
    });
    let Some(text) = value.as_str() else {
        return false;
    };
    let is_sole_comment = object.map.len() == 1 && is_comment(name) && name != "$schema";
    name == "$ref" || (is_sole_comment && FILE.is_match(text))
}
