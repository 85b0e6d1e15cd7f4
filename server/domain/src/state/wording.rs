//! Texts that `apply` stores. Managers compare hashes of their states, so a stored text changes only with the feature level.

use super::ClusterState;

const PLAIN_LEVEL: u32 = 11;

impl ClusterState {
    /// `text`, or what the first release stores while one of its managers may be in the group.
    pub(super) fn worded<T>(&self, text: T, released: T) -> T {
        match self.meta.feature_level >= PLAIN_LEVEL {
            true => text,
            false => released,
        }
    }

    pub(super) fn nodes_worded(&self, count: u32) -> String {
        self.worded(plural(count, "node"), format!("{count} node(s)"))
    }
}

/// `1 node`, `2 nodes`.
pub fn plural(count: impl std::fmt::Display, noun: &str) -> String {
    match count.to_string().as_str() {
        "1" => format!("1 {noun}"),
        count => format!("{count} {noun}s"),
    }
}
