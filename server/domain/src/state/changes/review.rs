//! Applies what people do with a change: approve, reject, cancel or retry it.

use crate::state::{ApplyTransaction, ClusterState};
use crate::{
    Approval, Change, ChangeContent, ChangeId, ChangeStatus, CommandError, EventKind, FleetName,
    JudgeOptions, PolicyViolation, Proposal, Repetition, Rollout, RolloutOptions, Submitter,
};

fn is_own_approval(change: &Change, approver: &Submitter) -> bool {
    approver.override_reason.is_none()
        && approver
            .identity
            .as_ref()
            .is_some_and(|identity| change.is_authored_by(identity))
}

impl ClusterState {
    /// Only an operator approves their own change, and not under an enforced policy.
    pub fn ensure_may_approve(
        &self,
        fleet: &FleetName,
        change: &Change,
        approver: &Submitter,
    ) -> Result<(), CommandError> {
        match self.binding(fleet, approver) {
            Some(binding) if is_own_approval(change, approver) => {
                Err(binding.error(fleet, PolicyViolation::OwnApproval))
            }
            _ => Ok(()),
        }
    }

    /// The change that a retry of this rollout would roll out again: one that has ended without
    /// serving, and that no later one has replaced.
    pub(crate) fn retryable_change<'s>(&'s self, rollout: &'s Rollout) -> Option<&'s Change> {
        let change = self.changes_in(rollout).next()?;
        let newest = self
            .changes_replaced_by(&rollout.fleet, &change.request.kind)
            .next()?;
        let has_document = change.version.is_none_or(|number| {
            self.version(&rollout.fleet, number)
                .is_some_and(|version| version.has_document())
        });
        let is_retryable = rollout.has_failed()
            && newest.id == change.id
            && change.rollout == Some(rollout.id)
            && !change.rules().is_batched
            && has_document;
        is_retryable.then_some(change)
    }
}

impl ApplyTransaction<'_> {
    fn change_in_review(
        &self,
        fleet: &FleetName,
        id: ChangeId,
        verb: &str,
    ) -> Result<Change, CommandError> {
        let change = self.state.change(fleet, id)?;
        if change.status != ChangeStatus::AwaitingApproval {
            let status = change.describe();
            return Err(change
                .owner()
                .error(format!("{status}, so there is nothing to {verb}")));
        }
        Ok(Change::clone(change))
    }

    pub(in crate::state) fn approve_change(
        &mut self,
        fleet: &FleetName,
        id: ChangeId,
        by: &str,
    ) -> Result<(), CommandError> {
        let mut change = self.change_in_review(fleet, id, "approve")?;
        let approver = self.submitter(fleet);
        self.state.ensure_may_approve(fleet, &change, &approver)?;
        change.approval = Some(Approval {
            by: by.into(),
            is_by_author: is_own_approval(&change, &approver),
        });
        if let Some(parked) = self.parked_rollout(fleet, &change) {
            let text = format!("{by} approved the content of {}", parked.subject());
            self.emit_rollout_event(&parked, EventKind::RolloutResumed, text);
        }
        self.advance_change(fleet, change);
        Ok(())
    }

    pub(super) fn reject_change(
        &mut self,
        fleet: &FleetName,
        id: ChangeId,
        by: &str,
        reason: &str,
    ) -> Result<(), CommandError> {
        let mut change = self.change_in_review(fleet, id, "reject")?;
        // Otherwise a job that runs again would ask the reviewers again.
        change.is_barred = change.rules().has_content;
        let status = ChangeStatus::Rejected {
            by: by.into(),
            reason: reason.into(),
        };
        self.set_change_status(fleet, change, status);
        Ok(())
    }

    pub(in crate::state) fn cancel_change(
        &mut self,
        fleet: &FleetName,
        id: ChangeId,
        by: &str,
    ) -> Result<(), CommandError> {
        let change = self.state.change(fleet, id)?.clone();
        if !change.status.is_pending() {
            let status = change.describe();
            return Err(change
                .owner()
                .error(format!("{status}, so it cannot be cancelled")));
        }
        self.set_change_status(
            fleet,
            Change::clone(&change),
            ChangeStatus::Cancelled { by: by.into() },
        );
        self.leave_rollout(fleet, &change, by);
        Ok(())
    }

    /// Submits the change of a failed rollout again, and returns the new rollout. If a later change
    /// has replaced it, only its bar is lifted.
    pub(in crate::state) fn retry_change(
        &mut self,
        mut failed: Rollout,
        options: RolloutOptions,
        judge: JudgeOptions,
        by: &str,
    ) -> Result<u64, CommandError> {
        let fleet = failed.fleet.clone();
        let Some(change) = self.state.retryable_change(&failed).cloned() else {
            let id = failed.id;
            let text = format!("{by} allowed the content of {} again", failed.subject());
            self.emit_rollout_event(&failed, EventKind::RolloutResumed, text);
            let changes = Vec::from_iter(self.state.changes_in(&failed).cloned());
            failed.barred = false;
            self.store_rollout(failed);
            for change in changes {
                self.lift_content_bar(&fleet, &change.request);
            }
            return Ok(id);
        };
        let content = ChangeContent::Retry(change.id);
        let mut request = change.request;
        let earlier = std::mem::replace(&mut request.judge, judge);
        request.author = by.into();
        request.commit = None;
        request.options = RolloutOptions {
            needs_preparing: true,
            ..options
        };
        request.accepted = failed.accepted;
        request.accepted.retain(|reason| reason.is_judgement());
        request.is_retry = true;
        request.repetition = Repetition::Always;
        // An admin may have allowed the earlier options only for that rollout.
        let submitter = self.submitter(&fleet);
        if self.state.binding(&fleet, &submitter).is_none() {
            request.judge = request.judge.or(earlier);
        } else {
            request.accepted.clear();
            if Proposal::new(self.state, &fleet, &request, &submitter, &content).needs_approval() {
                request.judge = request.judge.or(JudgeOptions {
                    expected: earlier.expected,
                    ..JudgeOptions::default()
                });
            }
        }
        let receipt = self.submit_change(&fleet, &request, &content)?;
        Ok(receipt.rollout.unwrap_or(failed.id))
    }
}
