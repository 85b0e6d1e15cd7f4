//! Decides about content that has been submitted before: nothing happens, it is barred, or its first
//! author stays its author.

use std::sync::Arc;

use super::Proposal;
use crate::{
    Change, ChangeEffect, ChangeKind, ChangeReceipt, ChangeStatus, CommandError, FailureAction,
    Identity, Repetition, RolloutOptions,
};

fn halts(options: &RolloutOptions) -> bool {
    options.policy.on_failure == Some(FailureAction::Halt)
}

impl<'a> Proposal<'a> {
    /// The receipt for a request that changes nothing.
    pub(super) fn repeated(&self) -> Option<ChangeReceipt> {
        let Self {
            state,
            fleet,
            request,
            ..
        } = *self;
        let owner = request.kind.owner();
        let may_repeat = matches!(
            request.kind,
            ChangeKind::Publish(_) | ChangeKind::Restore(_)
        );
        if !may_repeat || request.repetition == Repetition::Always {
            return None;
        }
        if let Some(receipt) = self.repeated_job() {
            return Some(receipt);
        }
        let Some(pending) = state.pending_change(fleet, owner) else {
            let is_unchanged = self.is_served && !self.needs_new_version();
            return is_unchanged
                .then(|| state.serving_receipt(fleet, owner, ChangeEffect::Unchanged));
        };
        let is_hastened = pending.status.is_waiting()
            && (self.submitter.override_reason.is_some()
                || (request.options.attended
                    && !pending.request.options.attended
                    && state.freeze(fleet).is_some()));
        let pending_source = pending.request.digests.source;
        let is_unchanged = request.kind == pending.request.kind
            && (pending_source.is_none() || pending_source == request.digests.source)
            && request.digests.repeats(&pending.request.digests)
            && !(self.is_served || is_hastened || self.adds_options(pending))
            && pending.moved.gained.is_empty()
            && !state.is_barred(fleet, pending);
        is_unchanged.then(|| state.receipt(fleet, pending, ChangeEffect::Unchanged))
    }

    /// A job's last input counts as unchanged whatever became of it. Only new options for content
    /// that has not served make another attempt.
    pub fn repeated_job(&self) -> Option<ChangeReceipt> {
        let Self {
            state,
            fleet,
            request,
            ..
        } = *self;
        let input = state.last_input(fleet, request.kind.owner(), &request.author)?;
        let is_same =
            [Some(request.digests.input), request.digests.legacy].contains(&Some(input.digest));
        if request.repetition != Repetition::IfChanged || request.is_retry || !is_same {
            return None;
        }
        let Some(earlier) = input.change.and_then(|id| state.changes.get(fleet, &id)) else {
            return Some(ChangeReceipt {
                effect: ChangeEffect::Unchanged,
                change: None,
                version: input.version,
                rollout: None,
            });
        };
        let is_open =
            earlier.status.is_pending() || matches!(earlier.status, ChangeStatus::Failed { .. });
        let has_same_options = input.options == Some(request.options_digest());
        if is_open && !has_same_options && self.adds_options(earlier) {
            return None;
        }
        Some(state.receipt(fleet, earlier, ChangeEffect::Unchanged))
    }

    /// Whether the request could get further than the earlier one.
    fn adds_options(&self, earlier: &Change) -> bool {
        let new = &self.request.options;
        let old = &earlier.request.options;
        self.request.judge.changes(&earlier.request.judge)
            || (new.urgent.is_some() && old.urgent.is_none())
            || (new.removals_confirmed && !old.removals_confirmed)
            || (halts(new) && !halts(old))
    }

    /// The earlier changes whose content this one would bring: the owner's last attempt with it, the
    /// barred ones, and those in a restored version that never served.
    pub(crate) fn predecessors(&self) -> Vec<&'a Arc<Change>> {
        let Self {
            state,
            fleet,
            request,
            ..
        } = *self;
        if !self.rules.has_content && !request.is_retry {
            return Vec::new();
        }
        let own = state.changes_replaced_by(fleet, &request.kind);
        let mut same = own.filter(|earlier| request.digests.repeats(&earlier.request.digests));
        let mut found = Vec::from_iter(same.next());
        found.extend(same.filter(|earlier| state.is_barred(fleet, earlier)));
        if let ChangeKind::Restore(number) = request.kind
            && let Some(version) = state.version(fleet, number)
            && !state.has_served(fleet, number)
        {
            let held = version
                .parts
                .values()
                .filter_map(|id| state.changes.get(fleet, id));
            found.extend(held.filter(|held| held.status != ChangeStatus::Served));
        }
        found
    }

    pub(super) fn ensure_not_barred(&self) -> Result<(), CommandError> {
        let Self {
            state,
            fleet,
            request,
            ..
        } = *self;
        if request.is_retry || request.options.urgent.is_some() {
            return Ok(());
        }
        let mut predecessors = self.predecessors().into_iter();
        let Some(barred) =
            predecessors.find(|earlier| state.is_barred(fleet, earlier) && !self.answers(earlier))
        else {
            return Ok(());
        };
        // Each error names a way to retry that this caller has.
        Err(match state.barred_rollout(fleet, barred) {
            Some(rollout) if !self.submitter.has_grant => state.failed_content_error(rollout),
            _ if request.kind.is_rollback() => CommandError::BarredVersion(barred.describe()),
            _ => CommandError::BarredContent(barred.describe()),
        })
    }

    /// Whether the request, or a change of the fleet's thresholds, answers what stopped this content.
    fn answers(&self, barred: &Change) -> bool {
        let Self {
            state,
            fleet,
            request,
            ..
        } = *self;
        let rollout = barred.rollout.and_then(|id| state.rollout(fleet, id));
        let thresholds = state
            .effective_judge_options(fleet, &request.judge)
            .settings;
        let has_other_thresholds =
            rollout.is_some_and(|rollout| rollout.judge.options.settings != thresholds);
        let was_judged = matches!(barred.status, ChangeStatus::Failed { .. })
            || rollout
                .and_then(|rollout| rollout.reason.as_ref())
                .is_some_and(|reason| reason.is_judgement());
        (was_judged && (has_other_thresholds || self.adds_options(barred)))
            || (halts(&request.options) && !halts(&barred.request.options))
    }

    /// The owner's pending change, if this may be an edit of it. Exports and drafts start from that one, and a commit does not.
    fn edited_change(&self) -> Option<&Arc<Change>> {
        let request = self.request;
        let is_edit = matches!(request.kind, ChangeKind::Publish(_)) && request.commit.is_none();
        if !is_edit || self.state.meta().feature_level < crate::SAFE_DEFAULTS_LEVEL {
            return None;
        }
        self.state.pending_change(self.fleet, request.kind.owner())
    }

    /// The identities that cannot approve it. Content that nobody has approved keeps its authors, who could
    /// otherwise approve it as soon as a colleague submits it again.
    pub(crate) fn authors(&self) -> Vec<Identity> {
        let mut authors = Vec::from_iter(self.submitter.identity.clone());
        for earlier in self.predecessors().into_iter().chain(self.edited_change()) {
            let is_approved = earlier
                .approval
                .as_ref()
                .is_some_and(|approval| !approval.is_by_author);
            let has_served = matches!(
                earlier.status,
                ChangeStatus::Served | ChangeStatus::Reverted { .. }
            );
            if is_approved || has_served {
                continue;
            }
            for author in &earlier.authors {
                if !authors.contains(author) {
                    authors.push(author.clone());
                }
            }
        }
        authors
    }
}
