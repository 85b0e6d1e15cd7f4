//! The prefixes that an owner has gained or lost since one of its changes was composed.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use crate::team::is_under;

/// Beyond this many prefixes, every path counts as moved.
const MAX_PREFIXES: usize = 1_000;

/// A change must not alter the endpoints under these prefixes when it starts or is undone. The
/// manager that composes the version checks that, because `apply` reads no document.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct MovedPrefixes {
    pub gained: PrefixSet,
    pub lost: PrefixSet,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PrefixSet(BTreeSet<String>);

impl MovedPrefixes {
    pub fn is_empty(&self) -> bool {
        self.gained.is_empty() && self.lost.is_empty()
    }
}

impl PrefixSet {
    pub(crate) fn all_paths() -> Self {
        Self([String::new()].into())
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub fn covers(&self, path: &str) -> bool {
        self.0.iter().any(|prefix| is_under(path, prefix))
    }

    pub(crate) fn extend<'p>(&mut self, prefixes: impl IntoIterator<Item = &'p String>) {
        self.0.extend(prefixes.into_iter().cloned());
        if self.0.len() > MAX_PREFIXES {
            *self = Self::all_paths();
        }
    }
}
