//! Protects rollbacks and urgent fixes from jobs that run again.
//!
//! A manager checks this before it proposes a publication, and `apply` does not. So the rules need
//! no feature level.

use super::Proposal;
use crate::{Change, ChangeKind, ChangeStatus, CommandError, RolloutReason};

impl<'a> Proposal<'a> {
    /// Rejects a publication that would bring back rolled-back content, or end another author's fix.
    pub fn ensure_nothing_overwritten(&self) -> Result<(), CommandError> {
        let Self { state, fleet, .. } = *self;
        let ChangeKind::Publish(owner) = &self.request.kind else {
            return Ok(());
        };
        if self.is_deliberate() {
            return Ok(());
        }
        if let Some(reverted) = self.reverted_predecessor() {
            return Err(CommandError::BarredContent(reverted.describe()));
        }
        if self.request.options.attended {
            return Ok(());
        }
        let pending = state.changes_of(fleet, owner);
        let pending = pending.filter(|change| change.status.is_pending());
        let mut current = pending.chain(state.serving_change(fleet, owner));
        match current.find(|change| self.would_end_fix(change)) {
            Some(fix) => Err(owner.error(format!(
                "this job would take back what {} has published: {}. Merge that change into the job's files, or pass `--retry` to replace it",
                fix.request.author,
                fix.describe()
            ))),
            None => Ok(()),
        }
    }

    /// `--now` is a decision only the first time: a job that runs again has it too.
    fn is_deliberate(&self) -> bool {
        let Self {
            state,
            fleet,
            request,
            ..
        } = *self;
        let last = state.last_input(fleet, request.kind.owner(), &request.author);
        let is_rerun = !request.options.attended
            && last.is_some_and(|last| {
                last.digest == request.digests.input
                    && last.options == Some(request.options_digest())
            });
        request.is_retry || (request.options.urgent.is_some() && !is_rerun)
    }

    /// The owner's last served change with this content, if a rollback has taken it back.
    fn reverted_predecessor(&self) -> Option<&'a Change> {
        let Self { state, fleet, .. } = *self;
        let owner = self.request.kind.owner();
        if self.is_served {
            return None;
        }
        let last = state.changes_of(fleet, owner).find(|change| {
            let has_served = matches!(
                change.status,
                ChangeStatus::Served | ChangeStatus::Reverted { .. }
            );
            (has_served || change.status.is_pending()) && self.has_content_of(change)
        })?;
        let ChangeStatus::Reverted { version } = last.status else {
            return None;
        };
        let restored = state.change_in_version(fleet, owner, version);
        if !state.is_rollback(fleet, version)
            || restored.is_some_and(|restored| self.has_content_of(restored))
        {
            return None;
        }
        // A rollback during the watch bars the rollout, and `rollout retry` may have lifted that.
        let rollout = last.rollout.and_then(|id| state.rollout(fleet, id));
        let is_lifted = rollout.is_some_and(|rollout| {
            matches!(rollout.reason, Some(RolloutReason::Aborted { .. })) && !rollout.barred
        });
        if is_lifted {
            return None;
        }
        Some(last)
    }

    fn would_end_fix(&self, other: &Change) -> bool {
        let Self {
            state,
            fleet,
            request,
            ..
        } = *self;
        let is_pending = other.status.is_pending();
        // The serving content is what ends a pending change.
        let has_same_content = self.has_content_of(other) || (self.is_served && !is_pending);
        if other.request.author == request.author || has_same_content {
            return false;
        }
        let options = &other.request.options;
        if is_pending
            && options.attended
            && request.options.urgent.is_none()
            && state.freeze(fleet).is_some()
        {
            return true;
        }
        match state.last_input(fleet, request.kind.owner(), &request.author) {
            Some(last) => {
                (is_pending || options.urgent.is_some())
                    && last.digest == request.digests.input
                    && last.change.is_none_or(|own| own < other.id)
            }
            // A job that has only ever published what served has left no record.
            None => options.urgent.is_some() && self.has_content_from_before(other),
        }
    }

    fn has_content_of(&self, change: &Change) -> bool {
        self.request.digests.repeats(&change.request.digests)
    }

    fn has_content_from_before(&self, change: &Change) -> bool {
        if change.status.is_pending() {
            return self.is_served;
        }
        let earlier = change.previous.and_then(|number| {
            self.state
                .change_in_version(self.fleet, change.owner(), number)
        });
        earlier.is_some_and(|earlier| self.has_content_of(earlier))
    }
}
