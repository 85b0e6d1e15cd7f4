//! Decides whether a change may happen, and how.

mod overwrites;
mod policy;
mod promotion;
mod repeats;

use std::sync::Arc;

use super::rules::WhenBusy;
use super::{
    Change, ChangeContent, ChangeKind, ChangeReceipt, ChangeRequest, QueueBlocker, Repetition,
    Rules, UndoTarget,
};
use crate::{
    ClusterState, CommandError, FleetName, Millis, NodeState, Rollout, RolloutPhase, VersionStatus,
};

pub(crate) use policy::PolicyBinding;
pub use policy::Submitter;

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Decision {
    /// The fleet has this content already, or its author has submitted it last.
    Unchanged(ChangeReceipt),
    /// The owner's pending changes end, and nothing else is needed.
    Withdraw,
    AtOnce,
    AwaitApproval,
    Wait(QueueBlocker),
    RollOut,
}

/// A change in the state that it would meet.
pub struct Proposal<'a> {
    state: &'a ClusterState,
    fleet: &'a FleetName,
    request: &'a ChangeRequest,
    submitter: &'a Submitter,
    rules: Rules,
    /// Whether the fleet serves this content already.
    pub(crate) is_served: bool,
    /// Set once the change has been acknowledged.
    stored: Option<&'a Change>,
    now: Millis,
}

impl<'a> Proposal<'a> {
    pub fn new(
        state: &'a ClusterState,
        fleet: &'a FleetName,
        request: &'a ChangeRequest,
        submitter: &'a Submitter,
        content: &ChangeContent,
    ) -> Self {
        Self {
            state,
            fleet,
            request,
            submitter,
            rules: Rules::of(&request.kind),
            is_served: content.is_served(state, fleet),
            stored: None,
            now: state.meta.time_ms,
        }
    }

    /// Decides for a moment after the state's last entry, as a prediction must.
    #[must_use]
    pub fn at(self, now: Millis) -> Self {
        Self { now, ..self }
    }

    pub(crate) fn of_stored(
        state: &'a ClusterState,
        fleet: &'a FleetName,
        change: &'a Change,
    ) -> Self {
        Self {
            stored: Some(change),
            ..Self::new(
                state,
                fleet,
                &change.request,
                &change.submitter,
                &ChangeContent::None,
            )
        }
    }

    pub fn decide(&self) -> Result<Decision, CommandError> {
        let is_new = self.stored.is_none();
        self.ensure_current()?;
        // Its content may serve already, but the fleets after this one depend on its source.
        if self.request.promoted_from.is_some()
            && self.is_served
            && self.state.renames_serving_source(self.fleet, self.request)
        {
            self.ensure_proven()?;
        }
        if is_new && let Some(receipt) = self.repeated() {
            return Ok(Decision::Unchanged(receipt));
        }
        self.check_policy()?;
        if let Some(decision) = self.way_back()? {
            return Ok(decision);
        }
        self.ensure_proven()?;
        let blocker = self.blocker();
        if is_new {
            self.ensure_not_barred()?;
            self.ensure_may_wait(blocker.as_ref())?;
        }
        Ok(match blocker {
            _ if self.lacks_approval() => Decision::AwaitApproval,
            Some(blocker) => Decision::Wait(blocker),
            None if self.is_staged() => Decision::RollOut,
            None => Decision::AtOnce,
        })
    }

    /// Rejects a change that rests on an owner or a commit that is out of date.
    fn ensure_current(&self) -> Result<(), CommandError> {
        let Self { state, fleet, .. } = *self;
        let owner = self.request.kind.owner();
        state.ensure_owner(fleet, owner)?;
        if !self.rules.has_content && state.serving_version(fleet) == 0 {
            return Err(owner.error(format!(
                "fleet {fleet} has no version yet: publish one first"
            )));
        }
        if self.stored.is_some() {
            return Ok(());
        }
        let last = state.last_commit(fleet, owner).unwrap_or_default();
        match &self.request.commit {
            Some(commit)
                if commit.id != last
                    && commit.after.as_ref().is_some_and(|after| after != last) =>
            {
                Err(CommandError::StaleCommit { last: last.into() })
            }
            _ => Ok(()),
        }
    }

    /// A change that only takes something back passes every freeze, bar and review.
    fn way_back(&self) -> Result<Option<Decision>, CommandError> {
        Ok(match &self.request.kind {
            ChangeKind::Undo(owner, named) => {
                match self.state.undo_target(self.fleet, owner, *named)? {
                    UndoTarget::Pending => Some(Decision::Withdraw),
                    UndoTarget::Version { .. } => Some(Decision::AtOnce),
                }
            }
            ChangeKind::Publish(_) if self.is_served && !self.needs_new_version() => {
                Some(Decision::Withdraw)
            }
            _ if self.is_served => Some(Decision::AtOnce),
            // The retry of a rollout is a rollout.
            ChangeKind::Restore(number)
                if !self.request.is_retry && self.may_return_to(*number) =>
            {
                Some(Decision::AtOnce)
            }
            _ => None,
        })
    }

    /// Whether content that serves is sent out again: a gateway retries only a new version, and the
    /// platform's next edit starts from its newest.
    fn needs_new_version(&self) -> bool {
        let Self { state, fleet, .. } = *self;
        let newest = state.fleet(fleet).map_or(0, |record| record.newest);
        let mut nodes = state.nodes_of(fleet);
        let is_due = newest != state.serving_version(fleet)
            || nodes
                .any(|node| node.state != NodeState::Removed && node.refusal_of(newest).is_some());
        let concerns_teams = state.is_team_version(fleet, newest)
            || self
                .running()
                .is_some_and(|running| state.is_team_version(fleet, running.version));
        match self.request.kind {
            _ if self.request.repetition == Repetition::Always => true,
            ChangeKind::Restore(_) => is_due,
            _ => is_due && !self.rules.is_batched && !concerns_teams,
        }
    }

    /// Any version that has served comes back at once. Under a binding policy only the previous
    /// content does, and a pipeline does not bring back what somebody has rolled back.
    fn may_return_to(&self, number: u64) -> bool {
        let Self { state, fleet, .. } = *self;
        if self.binding().is_none() {
            return state.has_served(fleet, number);
        }
        state.is_previous_content(fleet, self.request.digests.part, self.submitter.has_grant)
    }

    fn running(&self) -> Option<&'a Arc<Rollout>> {
        self.state
            .latest_rollout(self.fleet)
            .filter(|rollout| !rollout.is_finished())
    }

    fn blocker(&self) -> Option<QueueBlocker> {
        let Self { state, fleet, .. } = *self;
        let options = &self.request.options;
        if let Some(freeze) = state.freeze(fleet)
            && !options.attended
            && options.urgent.is_none()
        {
            let by = freeze.by.clone();
            return Some(QueueBlocker::Frozen { by });
        }
        let own = self
            .stored
            .and_then(|change| state.rollout(fleet, change.rollout?));
        let paused = own.filter(|own| own.is_parked() && own.is_paused());
        if let Some(rollout) = paused.or(self
            .running()
            .filter(|running| !self.may_interrupt(running)))
        {
            return Some(QueueBlocker::of(rollout));
        }
        // The nodes may yet refuse the version from which the leader would compose this one.
        let serving = state.serving_version(fleet);
        if self.stored.is_some()
            && options.urgent.is_none()
            && state.version_status(fleet, serving) == VersionStatus::Ordered
            && state
                .nodes_of(fleet)
                .any(|node| node.state == NodeState::Active)
        {
            return Some(QueueBlocker::Unconfirmed(serving));
        }
        let canary = state.ensure_canary(fleet, self.request.kind.rollout_change(), options);
        canary.err().map(QueueBlocker::Canary)
    }

    /// Only an undo interrupts another owner's urgent change.
    fn may_interrupt(&self, running: &Rollout) -> bool {
        let mut members = self.state.changes_in(running);
        let is_foreign_and_urgent = running.options.urgent.is_some()
            && running.is_in_progress()
            && !running.is_paused()
            && members.any(|member| member.owner() != self.request.kind.owner());
        match self.rules.when_busy {
            WhenBusy::Interrupt => !is_foreign_and_urgent,
            WhenBusy::Wait => !is_foreign_and_urgent && self.request.options.urgent.is_some(),
            WhenBusy::Refuse => false,
        }
    }

    /// A caller who can do something about a blocker learns of it at once.
    fn ensure_may_wait(&self, blocker: Option<&QueueBlocker>) -> Result<(), CommandError> {
        let Self { state, fleet, .. } = *self;
        let offers_now =
            !(self.submitter.has_grant || self.rules.is_batched || self.request.kind.is_rollback());
        match (blocker, self.running()) {
            (Some(QueueBlocker::Frozen { .. }), _) if !offers_now => {
                let frozen = state.ensure_unfrozen(fleet, &self.request.options);
                frozen.map_err(CommandError::without_advice_to_skip)
            }
            (Some(QueueBlocker::Frozen { .. }), _) => {
                state.ensure_unfrozen(fleet, &self.request.options)
            }
            (Some(QueueBlocker::Canary(error)), _) if !self.rules.is_batched => Err(error.clone()),
            (_, Some(running)) if self.rules.when_busy == WhenBusy::Refuse => {
                Err(state.busy_error(running))
            }
            _ => Ok(()),
        }
    }

    fn is_staged(&self) -> bool {
        let Self { state, fleet, .. } = *self;
        // A first version has nothing to be compared with, or to roll back to.
        if state.serving_version(fleet) == 0 {
            return false;
        }
        self.stored.is_some()
            || self.rules.is_batched
            || !self.rules.has_content
            || self.request.options.wants_stages()
            || state.current_policy(fleet).is_some()
            || matches!(self.binding(), Some(PolicyBinding::Enforced(_)))
            || self.running().is_some()
    }
}

impl ClusterState {
    pub fn has_served(&self, fleet: &FleetName, number: u64) -> bool {
        let status = self.version_status(fleet, number);
        let is_untried = matches!(status, VersionStatus::Staged | VersionStatus::Refused);
        let rollout = self.rollout_of(fleet, number);
        rollout.is_none_or(|rollout| rollout.phase == RolloutPhase::Complete)
            && !(self.tracks_serving() && is_untried)
    }
}
