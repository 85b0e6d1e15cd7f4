//! Applies the steps of a rollout that the leader plans.

use std::sync::Arc;

use super::ApplyTransaction;
use crate::rollout::WATCH_MS;
use crate::{
    CommandError, CommandOutput, EventKind, FleetName, Rollout, RolloutChange, RolloutPhase,
    RolloutReason, RolloutStep, TrafficComparison, plural,
};

impl ApplyTransaction<'_> {
    pub(super) fn rollout(&self, fleet: &FleetName, id: u64) -> Result<Rollout, CommandError> {
        self.state.ensure_fleet(fleet)?;
        let found = self.state.rollout(fleet, id);
        let mut rollout = Rollout::clone(found.ok_or(CommandError::NoSuchRollout(id))?);
        // Record in the rollout when each member switched, because the node's own record loses that time when the node next
        // applies a version.
        let (stored, epoch) = (rollout.clone(), self.state.meta.epoch);
        for member in rollout.batches.iter_mut().flat_map(|it| &mut it.members) {
            let node = self
                .state
                .node(member.id)
                .filter(|_| stored.is_in_progress());
            let node = node.filter(|node| stored.has_switched(member, node, epoch));
            let applied_ms = node.and_then(|node| Some(node.applied.as_ref()?.at_ms));
            member.applied_ms = member.applied_ms.or(applied_ms);
        }
        Ok(rollout)
    }

    pub(super) fn apply_advance_rollout(
        &mut self,
        fleet: &FleetName,
        id: u64,
        revision: u64,
        step: &RolloutStep,
    ) -> Result<CommandOutput, CommandError> {
        let mut rollout = self.rollout(fleet, id)?;
        if rollout.revision != revision {
            let text = "the rollout has moved on since this step was planned";
            return Err(CommandError::RolloutState(text.into()));
        }
        let it = &mut rollout;
        if let RolloutStep::WithDetails(_, details) = step {
            Arc::make_mut(&mut it.judge).details = Some((it.batch_index, details.clone()));
        }
        match step.without_details() {
            RolloutStep::WithDetails(..) => {}
            RolloutStep::Begin => self.enter(it, RolloutPhase::Switching),
            RolloutStep::Switch(nodes) => {
                let ordered = (self.order_switch(it, nodes), self.now);
                let members = it.batches.iter_mut().flat_map(|it| &mut it.members);
                for member in members.filter(|it| nodes.contains(&it.id)) {
                    member.ordered = Some(ordered);
                }
            }
            RolloutStep::Exclude(nodes) => self.release_members(it, nodes),
            RolloutStep::Join(nodes) => self.join_rollout(it, nodes),
            RolloutStep::Verify => {
                store_comparison(it, None);
                self.enter(it, RolloutPhase::Verifying);
            }
            RolloutStep::Report(comparison) => store_comparison(it, Some(comparison)),
            RolloutStep::Pass(comparison) => {
                if comparison.is_some() {
                    store_comparison(it, comparison.as_ref());
                }
                self.pass_batch(it);
            }
            RolloutStep::Observe(reason, comparison) => {
                store_comparison(it, Some(comparison));
                self.set_reason(it, reason.as_ref());
                it.since_ms = self.now;
            }
            RolloutStep::Hold(reason) => self.set_reason(it, reason.as_ref()),
            RolloutStep::Fail(reason, comparison) => {
                if comparison.is_some() {
                    store_comparison(it, comparison.as_ref());
                }
                self.fail_rollout(it, reason.clone(), reason.is_judgement());
            }
            RolloutStep::FinishRollback => {
                self.enter(it, RolloutPhase::RolledBack);
                it.ended_ms = Some(self.now);
            }
            RolloutStep::EndWatch => {
                it.watched_until_ms = None;
                it.reason = None;
            }
        }
        self.store_rollout(rollout);
        Ok(CommandOutput::Done)
    }

    pub(super) fn enter(&self, rollout: &mut Rollout, phase: RolloutPhase) {
        rollout.phase = phase;
        rollout.since_ms = self.now;
    }

    fn pass_batch(&mut self, rollout: &mut Rollout) {
        let is_last = rollout.members().all(|it| it.ordered.is_some());
        // Require approval even for the last batch if nodes can join later, or they would get an unapproved version.
        let has_more = !is_last || rollout.tracks_membership(self.state);
        if rollout.batch_index == 0 && rollout.rules.approval && has_more {
            // Leave `since_ms` unchanged, so that the comparison continues while approval is pending.
            rollout.phase = RolloutPhase::AwaitingApproval;
            if let Some(canary) = rollout.batches.first_mut() {
                canary.passed = true;
            }
            let text = format!(
                "{} is on the first nodes and awaits approval",
                rollout.subject()
            );
            return self.emit_rollout_event(rollout, EventKind::RolloutAdvanced, text);
        }
        self.next_batch(rollout);
    }

    pub(super) fn next_batch(&mut self, rollout: &mut Rollout) {
        let is_quiet = rollout.comparison().is_some_and(|it| it.quiet);
        if let Some(batch) = rollout.batches.get_mut(rollout.batch_index) {
            batch.passed = true;
        }
        let subject = rollout.subject();
        let total = rollout.members().count();
        let mut later = rollout
            .batches
            .iter()
            .enumerate()
            .skip(rollout.batch_index + 1);
        if let Some((index, _)) = later.find(|(_, it)| it.members().next().is_some()) {
            let switched = rollout.members().filter(|it| it.ordered.is_some()).count();
            let quiet = if is_quiet {
                " with too few requests to judge by"
            } else {
                ""
            };
            let text = format!(
                "{subject} is on {switched} of {total} nodes{quiet}; the next batch follows"
            );
            self.emit_rollout_event(rollout, EventKind::RolloutAdvanced, text);
            rollout.batch_index = index;
            return self.enter(rollout, RolloutPhase::Switching);
        }
        self.order_fleet(rollout, false);
        self.enter(rollout, RolloutPhase::Complete);
        rollout.ended_ms = Some(self.now);
        let is_watched = rollout.rules.verify_ms > 0 && total > 0;
        rollout.watched_until_ms = is_watched.then_some(self.now + WATCH_MS);
        let is_unjudged = self.state.has_judge_options() && rollout.is_unjudged();
        let caveat = if is_unjudged { ", not judged" } else { "" };
        let text = format!(
            "the rollout of {subject} is complete on {}{caveat}",
            plural(total, "node")
        );
        self.emit_rollout_event(rollout, EventKind::RolloutCompleted, text);
    }

    fn set_reason(&mut self, rollout: &mut Rollout, reason: Option<&RolloutReason>) {
        let subject = rollout.subject();
        let event = match (&rollout.reason, reason, rollout.is_watched()) {
            (None, Some(reason), false) => Some((
                EventKind::RolloutPaused,
                format!("the rollout of {subject} is paused: {reason}"),
            )),
            (Some(RolloutReason::CheckUnreachable { name, .. }), None, false) => Some((
                EventKind::RolloutResumed,
                format!("check {name} responds again, and the rollout of {subject} goes on"),
            )),
            (Some(RolloutReason::Incident { id }), None, false) => Some((
                EventKind::RolloutResumed,
                format!("incident {id} is over, and the rollout of {subject} goes on"),
            )),
            (Some(_), None, false) => Some((
                EventKind::RolloutResumed,
                format!("the backends have recovered, and the rollout of {subject} goes on"),
            )),
            (None, Some(reason), true) => Some((
                EventKind::RolloutAdvanced,
                format!("the fleet serves worse since {subject}: {reason}"),
            )),
            _ => None,
        };
        if let Some((kind, text)) = event {
            self.emit_rollout_event(rollout, kind, text);
        }
        rollout.reason = reason.cloned();
    }

    pub(super) fn fail_rollout(
        &mut self,
        rollout: &mut Rollout,
        reason: RolloutReason,
        is_judgement: bool,
    ) {
        let subject = rollout.subject();
        let has_started = rollout.phase != RolloutPhase::Preparing;
        let is_aborted = matches!(reason, RolloutReason::Aborted { .. });
        let bars_content = if self.state.has_judge_options() {
            is_judgement
        } else {
            reason.bars_content()
        };
        rollout.barred |= rollout.change == RolloutChange::Version && bars_content;
        if has_started && !is_aborted && !rollout.rolls_back() {
            let text = format!("the rollout of {subject} halted: {reason}");
            self.emit_rollout_event(rollout, EventKind::RolloutHalted, text);
            rollout.reason = Some(reason);
            return self.enter(rollout, RolloutPhase::Halted);
        }
        if rollout.watched_until_ms.take().is_some() {
            self.order_fleet(rollout, true);
        }
        self.order_rollback(rollout, |_| true);
        let text = match (has_started, rollout.change) {
            (true, RolloutChange::Version | RolloutChange::Gateway(_)) => {
                format!("{subject} is rolled back")
            }
            _ => format!("the rollout of {subject} was stopped"),
        };
        self.emit_rollout_event(
            rollout,
            EventKind::RolloutRolledBack,
            format!("{text}: {reason}"),
        );
        // When a halted rollout is aborted, keep the reason for the halt, which is the real cause.
        if rollout.phase != RolloutPhase::Halted {
            rollout.reason = Some(reason);
        }
        rollout.ended_ms = None;
        self.enter(rollout, RolloutPhase::RollingBack);
    }
}

fn store_comparison(rollout: &mut Rollout, comparison: Option<&TrafficComparison>) {
    if let Some(batch) = rollout.batches.get_mut(rollout.batch_index) {
        batch.comparison = comparison.cloned();
    }
}
