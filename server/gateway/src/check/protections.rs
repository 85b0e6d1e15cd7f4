//! Reports protections (security settings) that have no effect, and gives each finding a stable identity.
//!
//! The gateway serves such a document as KrakenD does, but a manager rejects a publication that drops a further protection. To
//! distinguish new findings from those that a fleet already has, an identity must survive reordering, reformatting and `config
//! migrate`.

use krakend_document::short_namespace;
use md5::{Digest as _, Md5};
use serde_json::Value;

use super::findings::FindingLocation;
use super::linter::{ConfigLinter, ConfigObject};
use super::namespaces::{is_known, is_protection};
use super::old_names;
use super::response_filters::namespace;
use crate::config::{AffectedGateways, did_you_mean, is_zero_value};

pub const NO_EFFECT: &str = "no-effect";

/// Every finding repeats the name of its scope, so longer names are cut and get a digest.
const MAX_SCOPE_CHARS: usize = 200;

/// The service, endpoint or backend that a finding belongs to.
#[derive(Clone)]
pub struct FindingScope {
    /// The scope's name in messages, such as `GET /users` or `GET /users -> /v1/users`.
    name: String,
    /// The length of the scope's JSON pointer.
    pointer_length: usize,
    /// A digest of each CEL rule, so that accepting one accepts no other.
    rule_digests: Vec<String>,
}

impl FindingScope {
    pub fn service() -> Self {
        FindingScope {
            name: "the service".to_owned(),
            pointer_length: 0,
            rule_digests: Vec::new(),
        }
    }

    pub fn name(&self) -> &str {
        &self.name
    }

    pub fn is_service(&self) -> bool {
        self.pointer_length == 0
    }

    pub fn endpoint(endpoint: &ConfigObject<'_>) -> Self {
        let method = endpoint
            .non_empty_string("method")
            .unwrap_or_else(|| "GET".to_owned());
        let name = format!("{} {}", method.to_uppercase(), path(endpoint, "endpoint"));
        Self::new(name, endpoint)
    }

    /// The scope of one of this endpoint's backends.
    pub fn backend(&self, backend: &ConfigObject<'_>) -> Self {
        Self::new(
            format!("{} -> {}", self.name, path(backend, "url_pattern")),
            backend,
        )
    }

    fn new(mut name: String, object: &ConfigObject<'_>) -> Self {
        if let Some((end, _)) = name.char_indices().nth(MAX_SCOPE_CHARS) {
            let digest = Md5::digest(&name);
            name.truncate(end);
            name.push('…');
            name.push_str(&hex::encode(digest));
        }
        let rules = namespace(object, "validation/cel").and_then(|(_, rules)| rules.as_array());
        let rule_digests = rules.into_iter().flatten().map(|rule| {
            let source = rule["check_expr"].as_str().unwrap_or_default();
            hex::encode(&Md5::digest(source)[..4])
        });
        FindingScope {
            name,
            rule_digests: rule_digests.collect(),
            pointer_length: object.pointer.len(),
        }
    }

    /// The identity of the member at `pointer`: no array indexes, and short namespace names.
    pub fn subject(&self, pointer: &str) -> String {
        let relative = pointer.get(self.pointer_length..).unwrap_or(pointer);
        let tokens = relative.split('/').skip(1);
        let names = tokens.filter(|token| token.parse::<usize>().is_err());
        let names = names.map(|token| token.replace("~1", "/").replace("~0", "~"));
        let names: Vec<_> = names
            .map(|name| short_namespace(&name).to_owned())
            .collect();
        let subject = format!("{}: {}", self.name, names.join("."));
        match self.rule_digest(relative) {
            Some(digest) => format!("{subject} #{digest}"),
            None => subject,
        }
    }

    fn rule_digest(&self, pointer: &str) -> Option<&String> {
        let (_, index) = pointer.strip_suffix("/check_expr")?.rsplit_once('/')?;
        self.rule_digests.get(index.parse::<usize>().ok()?)
    }
}

/// A path without its query, which may hold a secret.
fn path(object: &ConfigObject<'_>, key: &str) -> String {
    let raw = object.string(key).unwrap_or_default();
    let path = raw.split('?').next().unwrap_or_default();
    format!("/{}", path.strip_prefix('/').unwrap_or(path))
}

impl ConfigLinter {
    /// Warns, at every strictness, that the protection at `pointer` has no effect, unless the author
    /// has accepted that.
    pub fn warn_dropped_protection(&mut self, code: &'static str, pointer: String, message: &str) {
        let subject = self.scope.subject(&pointer);
        if self.accepted.contains(&subject) {
            return;
        }
        let message = format!("{} lacks a protection: {message}", self.scope.name);
        let location = FindingLocation {
            pointer,
            at_key: true,
        };
        self.findings
            .add_dropped_protection(code, location, subject, &message);
    }

    /// Like [`Self::warn_dropped_protection`], for a finding that no value of a node can change.
    pub fn warn_no_effect(&mut self, pointer: String, message: &str) {
        self.warn_dropped_protection(NO_EFFECT, pointer, message);
    }

    /// Reports a protection that has no effect on the `affected` gateways. Where none of them is known
    /// to serve the document, it is at most a warning with `code`.
    pub fn report_no_effect(
        &mut self,
        affected: AffectedGateways,
        code: &'static str,
        pointer: String,
        behavior: String,
    ) {
        let remedy = match affected {
            AffectedGateways::All => return self.warn_no_effect(pointer, &behavior),
            AffectedGateways::OldKrakend if !self.gateways.include(affected) => return,
            _ if !self.gateways.include(affected) => {
                return self.needs_embedded(code, pointer, behavior.into());
            }
            AffectedGateways::Krakend => "",
            AffectedGateways::CommunityEdition => ", and on KrakenD Enterprise",
            AffectedGateways::OldKrakend => ", and from KrakenD 3.0.8",
        };
        let message = format!("{behavior}; it holds on the embedded gateway{remedy}");
        self.warn_no_effect(pointer, &message);
    }

    /// Runs `read` with findings attributed to `scope`.
    pub fn with_scope<T>(&mut self, scope: FindingScope, read: impl FnOnce(&mut Self) -> T) -> T {
        let outer = std::mem::replace(&mut self.scope, scope);
        let result = read(self);
        self.scope = outer;
        result
    }
}

/// Reports security namespaces that are misplaced under the member `name` instead of `extra_config`, and so have no effect. Returns
/// whether there were any.
pub fn check_nested(
    linter: &mut ConfigLinter,
    code: &'static str,
    parent: &ConfigObject<'_>,
    name: &str,
) -> bool {
    let Some(container) = parent
        .object(name)
        .filter(|_| name.len() <= MAX_SCOPE_CHARS)
    else {
        return false;
    };
    let mut found = false;
    for nested in container.map.keys() {
        let short = short_namespace(nested);
        if is_protection(short) && is_known(short) {
            let message = format!(
                "KrakenD ignores {nested:?} inside {name:?}; did you mean to put it directly in \"extra_config\"?"
            );
            linter.warn_dropped_protection(code, container.pointer_to(nested), &message);
            found = true;
        }
    }
    found
}

/// Whether the unknown root key `name` seems to hold a YAML anchor: it is named like one, or all its namespaces are in use.
pub fn holds_anchor(root: &ConfigObject<'_>, name: &str) -> bool {
    let Some(endpoints) = root.map.get("endpoints").and_then(Value::as_array) else {
        return false;
    };
    let backends = endpoints.iter().filter_map(|it| it["backend"].as_array());
    let owners = endpoints.iter().chain(backends.flatten());
    let is_used = |namespace: &String| {
        let mut sections = owners
            .clone()
            .map(|it| &it["extra_config"])
            .chain(root.map.get("extra_config"));
        sections.any(|it| it.get(namespace).is_some())
    };
    let container = root.map.get(name).and_then(Value::as_object);
    name.starts_with("x-") || container.is_some_and(|it| it.keys().all(is_used))
}

/// `allow` or `deny`, if the unknown key `name` was meant as that filter and its fields are not filtered anyway.
pub fn ignored_field_filter(object: &ConfigObject<'_>, name: &str) -> Option<&'static str> {
    const FILTERS: [&str; 2] = ["allow", "deny"];
    // KrakenD reads a single string as a list of one.
    let is_list = |value: &Value| value.is_array() || value.is_string();
    let list = name.to_lowercase().replace(['_', '-'], "");
    let intended =
        old_names::current_key(&list).filter(|current_name| FILTERS.contains(current_name));
    let intended =
        intended.or_else(|| did_you_mean(list.trim_end_matches("list"), FILTERS.into_iter()))?;
    let fields = object
        .map
        .get(name)
        .filter(|fields| is_list(fields) && !is_zero_value(fields))?;
    (name == intended || object.map.get(intended) != Some(fields)).then_some(intended)
}
