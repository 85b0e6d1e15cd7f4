//! Selects the wording of the texts that `apply` stores. Managers compare hashes of their states, so a stored text may change only
//! with the feature level.

use super::ClusterState;

const REWORDED_LEVEL: u32 = 11;

impl ClusterState {
    /// Returns `text`, or the first release's `legacy_text` while the feature level still allows managers of that release in the
    /// group.
    pub(super) fn text_for_level<T>(&self, text: T, legacy_text: T) -> T {
        if self.meta.feature_level >= REWORDED_LEVEL {
            text
        } else {
            legacy_text
        }
    }

    pub(super) fn format_node_count(&self, count: u32) -> String {
        self.text_for_level(plural(count, "node"), format!("{count} node(s)"))
    }
}

/// Formats a count with its noun, such as `1 node` or `2 nodes`.
pub fn plural(count: impl std::fmt::Display, noun: &str) -> String {
    match count.to_string().as_str() {
        "1" => format!("1 {noun}"),
        count => format!("{count} {noun}s"),
    }
}
