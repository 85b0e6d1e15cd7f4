//! Counts the names in a sample of requests. Values are never counted.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// The method and the path under which the cross-origin requests of all endpoints are counted.
pub const CORS_METHOD: &str = "OPTIONS";
pub const CORS_PATH: &str = "(cors)";
/// Limits for one endpoint. Further names are not counted, and neither are longer ones.
pub const MAX_LISTED_NAMES: usize = 256;
pub const MAX_WILDCARD_NAMES: usize = 32;
pub const MAX_NAME_BYTES: usize = 128;

/// Append variants at the end: the position is the stored format.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum InputKind {
    Header,
    Query,
    CorsOrigin,
    CorsMethod,
    CorsHeader,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct InputName {
    pub kind: InputKind,
    /// In lower case, unless its kind is case-sensitive.
    pub text: String,
}

/// How a configuration accepts a name. Append variants at the end: the position is the stored format.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum NameMatch {
    Listed,
    /// A client chose the name, so it may be data.
    Wildcard,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NameCount {
    pub matched: NameMatch,
    pub requests: u64,
}

/// The sampled requests of one endpoint, and how many of them had each name.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct InputCounts {
    pub requests: u64,
    pub names: BTreeMap<InputName, NameCount>,
}

impl InputName {
    pub fn new(kind: InputKind, text: &str) -> Self {
        let text = match kind {
            InputKind::Query | InputKind::CorsMethod => text.to_owned(),
            _ => text.to_ascii_lowercase(),
        };
        Self { kind, text }
    }
}

impl NameMatch {
    pub fn max_names(self) -> usize {
        match self {
            Self::Listed => MAX_LISTED_NAMES,
            Self::Wildcard => MAX_WILDCARD_NAMES,
        }
    }
}

impl InputCounts {
    pub fn merge(&mut self, other: Self) {
        self.requests += other.requests;
        for (name, count) in other.names {
            self.add(name, count);
        }
    }

    pub fn add(&mut self, name: InputName, count: NameCount) {
        if let Some(sum) = self.names.get_mut(&name) {
            sum.requests += count.requests;
            sum.matched = count.matched;
            return;
        }
        let alike = self.names.values();
        let alike = alike.filter(|other| other.matched == count.matched);
        if name.text.len() <= MAX_NAME_BYTES && alike.count() < count.matched.max_names() {
            self.names.insert(name, count);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_that_clients_choose_leave_room_for_listed_ones() {
        let mut counts = InputCounts::default();
        let mut add = |text: &str, matched| {
            let count = NameCount {
                matched,
                requests: 1,
            };
            counts.add(InputName::new(InputKind::Query, text), count);
        };
        for index in 0..1_000 {
            add(&format!("q{index}"), NameMatch::Wildcard);
        }
        add("page", NameMatch::Listed);
        add(&"x".repeat(MAX_NAME_BYTES + 1), NameMatch::Listed);
        assert_eq!(counts.names.len(), MAX_WILDCARD_NAMES + 1);
        let page = InputName::new(InputKind::Query, "page");
        assert!(counts.names.contains_key(&page));
    }
}
