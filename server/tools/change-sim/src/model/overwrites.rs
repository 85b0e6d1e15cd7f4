//! The promise that a job which runs again undoes no rollback.

use super::{Checked, Intent, Model, Promise, require};
use crate::observation::Status;
use crate::step::{Flag, Publication};

impl Model {
    /// Checks an acknowledged publication against the two entries before it: the job's own, and the
    /// rollback of the fleet that has taken that back.
    pub(super) fn check_overwrite(&self, publication: Publication) -> Checked {
        let Publication { slot, content, .. } = publication;
        let known = self.seen.statuses.len();
        let [.., own, rollback] = &self.entries[..known] else {
            return Ok(());
        };
        let is_rolled_back = own.slot == slot
            && own.intent == Intent::Publish(content)
            && own.effect.is_some()
            && !own.has_seen_move
            && matches!(rollback.intent, Intent::Restore(_))
            && self.seen.statuses[known - 2..] == [Status::Ended, Status::Served]
            && self.seen.serving.get(slot) != Some(content)
            && !self.has_lifted_bar;
        require(
            !is_rolled_back || publication.flag != Flag::None,
            Promise::RollbackHolds,
            || format!("{own:?} was rolled back, and has returned"),
        )
    }
}
