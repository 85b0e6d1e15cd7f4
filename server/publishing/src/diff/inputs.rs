//! Compares the names that two versions pass on to backends, or allow browsers to use.

use krakend_document::{member, namespace, paired_backends};
use krakend_usage::{InputKind, InputName, NameList, NameMatch};
use serde_json::Value;

pub(super) const CORS_KINDS: [InputKind; 3] = [
    InputKind::CorsOrigin,
    InputKind::CorsMethod,
    InputKind::CorsHeader,
];
pub(super) const ENDPOINT_KINDS: [InputKind; 2] = [InputKind::Query, InputKind::Header];

/// The lists of one kind, before and after a change.
pub(super) struct InputChange {
    old: NameList,
    /// `None` if CORS is removed.
    new: Option<NameList>,
    /// The old and the new list of each backend. One without a list gets all that its endpoint forwards.
    backends: Vec<[Option<NameList>; 2]>,
}

fn entries(level: &Value, kind: InputKind) -> Vec<&str> {
    let key = match kind {
        InputKind::Header => "input_headers",
        InputKind::Query => "input_query_strings",
        InputKind::CorsOrigin => "allow_origins",
        InputKind::CorsMethod => "allow_methods",
        InputKind::CorsHeader => "allow_headers",
    };
    let listed = member(level, key).and_then(Value::as_array);
    listed
        .into_iter()
        .flatten()
        .filter_map(Value::as_str)
        .collect()
}

fn list(level: &Value, kind: InputKind) -> NameList {
    NameList::new(kind, entries(level, kind))
}

impl InputChange {
    pub fn of_endpoint(old: &Value, new: &Value, kind: InputKind) -> Self {
        let own_list = |backend| NameList::of_backend(kind, entries(backend, kind));
        let backends = paired_backends(old, new).into_iter();
        Self {
            old: list(old, kind),
            new: Some(list(new, kind)),
            backends: backends
                .map(|(_, old, new)| [old, new].map(own_list))
                .collect(),
        }
    }

    /// `None` if the old service has no CORS.
    pub fn of_cors(old: &Value, new: &Value, kind: InputKind) -> Option<Self> {
        let cors = |service| Some(list(namespace(service, "security/cors")?, kind));
        Some(Self {
            old: cors(old)?,
            new: cors(new),
            backends: Vec::new(),
        })
    }

    pub fn listed_before(&self) -> impl Iterator<Item = InputName> {
        self.old.listed()
    }

    /// How the old version accepted the name, if the new one does not, or withholds it from a backend that got it.
    pub fn loses(&self, name: &InputName) -> Option<NameMatch> {
        if name.kind != self.old.kind() {
            return None;
        }
        let matched = self.old.find(&name.text)?;
        let accepts = |list: &NameList| list.find(&name.text).is_some();
        let is_accepted = self.new.as_ref().is_some_and(accepts);
        if self.backends.is_empty() {
            return (!is_accepted).then_some(matched);
        }
        let is_withheld = self.backends.iter().any(|[old, new]| {
            old.as_ref().is_none_or(accepts) && !(is_accepted && new.as_ref().is_none_or(accepts))
        });
        is_withheld.then_some(matched)
    }
}

/// The headers that the endpoint fills from a token's claims, and forwards.
pub(super) fn forwarded_claim_headers(endpoint: &Value) -> Vec<InputName> {
    let validator = namespace(endpoint, "auth/validator").unwrap_or(&Value::Null);
    let pairs = validator["propagate_claims"]
        .as_array()
        .into_iter()
        .flatten();
    let names = pairs.filter_map(|pair| Some(InputName::new(InputKind::Header, pair[1].as_str()?)));
    let forwarded = list(endpoint, InputKind::Header);
    names
        .filter(|name| forwarded.find(&name.text).is_some())
        .collect()
}
