//! Ends the sessions after a restore, suspends the backup's credentials, and tracks the review of what else it has brought back.

use super::{ApplyTransaction, ClusterState};
use crate::{
    ApplyRule, CommandOutput, FormerGroup, HOUR_MS, JoinTokenRecord, NewEpochReason, NodeRecord,
    RestoreReview, RevertedNode, TokenId, TokenRecord,
};

/// An upgrade asks for no review of a restore that is older than this.
const MAX_AGE_AT_UPGRADE_MS: u64 = 24 * HOUR_MS;

impl TokenRecord {
    /// The admin token of the restore that created this group. No token of a backup can have its name.
    pub fn for_restore(group_id: uuid::Uuid, sha256: crate::Digest) -> Self {
        Self {
            id: group_id,
            name: format!("restore-{:08x}", group_id.as_fields().0),
            role: crate::TokenRole::Admin,
            sha256,
            created_by: "snapshot restore".into(),
            expires_ms: None,
        }
    }
}

impl ClusterState {
    /// The group from which the newest restore took its state.
    pub fn last_restore(&self) -> Option<&FormerGroup> {
        self.lineage
            .iter()
            .rfind(|former| former.cause == NewEpochReason::Restored)
    }

    pub fn unreviewed_restore(&self) -> Option<&FormerGroup> {
        if !self.has_rule(ApplyRule::Grants) {
            return None;
        }
        self.last_restore()
            .filter(|former| former.epoch >= self.restore_review.reviewed_epoch)
    }

    /// The admin token that the unreviewed restore has written. While there is one, the backup's
    /// credentials are suspended. Its id is that of the group that the restore created.
    pub fn restore_token(&self) -> Option<&TokenRecord> {
        let restore = self.unreviewed_restore()?;
        let successor = self
            .lineage
            .iter()
            .find(|former| former.epoch > restore.epoch);
        self.token(
            successor
                .map(|former| former.group_id)
                .or(self.meta.group_id)?,
        )
    }

    /// Whether the token came with the backup, and may thus have been revoked since.
    pub fn is_token_suspended(&self, id: TokenId) -> bool {
        let (Some(restore), Some(restore_token)) =
            (self.unreviewed_restore(), self.restore_token())
        else {
            return false;
        };
        id != restore_token.id && self.token_details(id).created_ms.unwrap_or(0) <= restore.ended_ms
    }

    /// A join token has no time of creation, so only its creator shows that it is newer than the backup.
    pub fn is_join_token_suspended(&self, token: &JoinTokenRecord) -> bool {
        self.restore_token()
            .is_some_and(|restore_token| token.created_by != restore_token.name)
    }

    /// Whether this may be the copy of a drill, while the real group runs on: no node follows it yet,
    /// and nobody has confirmed its restore.
    pub fn may_be_copy(&self) -> bool {
        self.unreviewed_restore().is_some_and(|restore| {
            let mut applied = self.nodes().filter_map(|node| node.applied.as_ref());
            applied.all(|applied| applied.epoch <= restore.epoch)
        })
    }

    pub fn reverted_nodes(&self) -> impl Iterator<Item = &RevertedNode> {
        self.restore_review.reverted_nodes.values()
    }
}

impl ApplyTransaction<'_> {
    /// A session may have been ended after the backup, and signing in again costs little.
    pub(super) fn end_sessions_after_restore(&mut self) {
        if self.state.has_rule(ApplyRule::Grants) {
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
    }

    pub(super) fn apply_confirm_restore(&mut self) -> CommandOutput {
        if self.state.unreviewed_restore().is_none() {
            return CommandOutput::Unchanged;
        }
        *self.state.restore_review = RestoreReview {
            reviewed_epoch: self.state.meta.epoch,
            ..RestoreReview::default()
        };
        CommandOutput::Done
    }

    pub(super) fn excuse_old_restore(&mut self) {
        let restore = self.state.unreviewed_restore();
        if restore.is_some_and(|former| former.ended_ms + MAX_AGE_AT_UPGRADE_MS < self.now) {
            self.apply_confirm_restore();
        }
    }
}

#[cfg(test)]
mod tests {
    use uuid::Uuid;

    use super::*;
    use crate::{Command, Digest, FEATURE_LEVEL, IdentityCommand, LogEntry, NewEpoch};

    #[derive(Default)]
    struct Group {
        state: ClusterState,
        index: u64,
    }

    impl Group {
        fn with_token(number: u128) -> Self {
            let mut group = Self::default();
            group.apply(Command::test_bootstrap());
            group.apply(Command::RaiseFeatureLevel {
                level: FEATURE_LEVEL,
                by: "admin".into(),
            });
            group.create_token(number);
            group
        }

        fn apply(&mut self, command: Command) {
            self.index += 1;
            let time_ms = 1_800_000_000_000 + self.index;
            let entry = LogEntry { time_ms, command };
            self.state.apply(self.index, &entry).result.unwrap();
        }

        fn create_token(&mut self, number: u128) {
            let sha256 = Digest([number as u8; 32]);
            let token = TokenRecord::for_restore(Uuid::from_u128(number), sha256);
            self.apply(Command::CreateToken(token));
        }

        fn begin_epoch(&mut self, group: u128, cause: NewEpochReason) {
            self.apply(Command::BeginEpoch(NewEpoch {
                group_id: Uuid::from_u128(group),
                epoch: self.state.meta.epoch + 1,
                cause,
                manager_id: Uuid::nil(),
                message: String::new(),
            }));
        }

        fn suspended<const N: usize>(&self, tokens: [u128; N]) -> [bool; N] {
            tokens.map(|number| self.state.is_token_suspended(Uuid::from_u128(number)))
        }
    }

    #[test]
    fn a_backups_tokens_are_suspended_until_the_review_is_confirmed() {
        let mut group = Group::with_token(50);
        group.begin_epoch(60, NewEpochReason::Restored);
        group.create_token(60);
        group.create_token(70);
        assert_eq!(group.suspended([50, 60, 70]), [true, false, false]);
        group.begin_epoch(80, NewEpochReason::Recovered);
        assert_eq!(group.suspended([50, 60, 70]), [true, false, false]);
        assert!(group.state.may_be_copy());
        group.apply(Command::Identity(Box::new(IdentityCommand::ConfirmRestore)));
        assert_eq!(group.suspended([50, 60, 70]), [false; 3]);
        assert!(!group.state.may_be_copy());

        group.begin_epoch(90, NewEpochReason::Restored);
        group.create_token(90);
        assert_eq!(group.suspended([50, 60, 90]), [true, true, false]);
    }

    #[test]
    fn neither_a_recovery_nor_a_restore_without_its_token_suspends_anything() {
        for cause in [NewEpochReason::Recovered, NewEpochReason::Restored] {
            let mut group = Group::with_token(50);
            group.begin_epoch(60, cause);
            assert_eq!(group.suspended([50]), [false]);
        }
    }
}
