//! Ends the sessions after a restore, and tracks the review of what else it has brought back.

use super::{ApplyTransaction, ClusterState};
use crate::{
    CommandOutput, FormerGroup, HOUR_MS, NewEpochReason, NodeRecord, RIGHTS_LEVEL, RecordKey,
    RestoreReview, RevertedNode,
};

/// An upgrade asks for no review of a restore that is older than this.
const MAX_AGE_AT_UPGRADE_MS: u64 = 24 * HOUR_MS;

impl ClusterState {
    /// The group from which the newest restore took its state.
    pub fn last_restore(&self) -> Option<&FormerGroup> {
        self.lineage
            .iter()
            .rfind(|former| former.cause == NewEpochReason::Restored)
    }

    pub fn unreviewed_restore(&self) -> Option<&FormerGroup> {
        if self.meta.feature_level < RIGHTS_LEVEL {
            return None;
        }
        self.last_restore()
            .filter(|former| former.epoch >= self.restore_review.reviewed_epoch)
    }

    pub fn reverted_nodes(&self) -> impl Iterator<Item = &RevertedNode> {
        self.restore_review.reverted_nodes.values()
    }
}

impl ApplyTransaction<'_> {
    /// A session may have been ended after the backup, and signing in again costs little.
    pub(super) fn end_sessions_after_restore(&mut self) {
        if self.state.meta.feature_level >= RIGHTS_LEVEL {
            self.remove_exchanged_tokens(|_, _| true);
        }
    }

    /// Notes a node that reports a version from an earlier epoch, if that is newer than its order.
    pub(super) fn note_reverted_node(&mut self, node: &NodeRecord, epoch: u64, version: u64) {
        let listed = &self.state.restore_review.reverted_nodes;
        if epoch >= self.state.meta.epoch
            || self.state.unreviewed_restore().is_none()
            || version <= self.state.order(node).version
            || listed.len() >= RestoreReview::MAX_REVERTED_NODES
        {
            return;
        }
        let reverted = RevertedNode {
            name: node.name.clone(),
            fleet: node.fleet.clone(),
            version,
        };
        self.state
            .restore_review
            .reverted_nodes
            .insert(node.id, reverted);
        self.mark_changed(RecordKey::RestoreReview);
    }

    pub(super) fn apply_confirm_restore(&mut self) -> CommandOutput {
        if self.state.unreviewed_restore().is_none() {
            return CommandOutput::Unchanged;
        }
        self.state.restore_review = RestoreReview {
            reviewed_epoch: self.state.meta.epoch,
            ..RestoreReview::default()
        };
        self.mark_changed(RecordKey::RestoreReview);
        CommandOutput::Done
    }

    pub(super) fn excuse_old_restore(&mut self) {
        let restore = self.state.unreviewed_restore();
        if restore.is_some_and(|former| former.ended_ms + MAX_AGE_AT_UPGRADE_MS < self.now) {
            self.apply_confirm_restore();
        }
    }
}
