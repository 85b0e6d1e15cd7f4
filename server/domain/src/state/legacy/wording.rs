//! Selects the wording of the texts that `apply` stores. Managers compare hashes of their states, so a stored text may change only
//! with the feature level.

use crate::state::ClusterState;
use crate::{ApplyRule, plural};

impl ClusterState {
    /// Returns `text`, or the first release's `legacy_text` in a log of that release.
    pub(in crate::state) fn text_for_level<T>(&self, text: T, legacy_text: T) -> T {
        if self.has_rule(ApplyRule::PlainTexts) {
            text
        } else {
            legacy_text
        }
    }

    pub(in crate::state) fn format_node_count(&self, count: u32) -> String {
        self.text_for_level(plural(count, "node"), format!("{count} node(s)"))
    }
}
