//! Applies a rollout's steps: those that the leader plans, and the actions that operators request.

use super::rollouts::RolloutTarget;
use super::{ApplyTransaction, plural};
use crate::rollout::WATCH_MS;
use crate::{
    CommandError, CommandOutput, EventKind, FleetName, Rollout, RolloutAction, RolloutChange,
    RolloutOptions, RolloutPhase, RolloutPolicy, RolloutReason, RolloutRetry, RolloutStep,
    TrafficComparison,
};

/// Maximum number of findings that operators can accept for one rollout.
const MAX_ACCEPTED_FINDINGS: usize = 100;

impl ApplyTransaction<'_> {
    fn rollout(&self, fleet: &FleetName, id: u64) -> Result<Rollout, CommandError> {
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
            self.store_details(it, details);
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
                self.observe(it, reason.as_ref());
            }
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

    pub(super) fn apply_steer_rollout(
        &mut self,
        fleet: &FleetName,
        id: u64,
        action: RolloutAction,
        by: &str,
        attended: bool,
    ) -> Result<CommandOutput, CommandError> {
        let mut rollout = self.rollout(fleet, id)?;
        if action == RolloutAction::Approve && self.state.awaits_review(&rollout) {
            return Ok(self.approve_content(rollout, by));
        }
        if !rollout.allows(action) {
            return Err(action_not_allowed(&rollout, action));
        }
        let (it, by) = (&mut rollout, by.to_owned());
        let subject = it.subject();
        match action {
            RolloutAction::Pause => {
                let text = format!("{by} paused the rollout of {subject}");
                self.emit_rollout_event(it, EventKind::RolloutPaused, text);
                it.reason = Some(RolloutReason::Paused { by });
            }
            RolloutAction::Resume => {
                let text = format!("{by} resumed the rollout of {subject}");
                self.emit_rollout_event(it, EventKind::RolloutResumed, text);
                self.resume_rollout(it);
            }
            RolloutAction::Approve => {
                if let Some(reason) = self.state.suspicion_before_approval(it) {
                    return Err(CommandError::RolloutState(format!(
                        "cannot approve the rollout of {subject} while a regression is suspected ({reason}); wait until it is confirmed or dismissed, which takes about three minutes at most, or abort"
                    )));
                }
                self.emit_rollout_event(
                    it,
                    EventKind::RolloutResumed,
                    format!("{by} approved {subject}"),
                );
                it.reason = None;
                self.next_batch(it);
            }
            RolloutAction::Abort => {
                // Only an abort by a person, or after completion, marks the configuration as faulty. A deployment pipeline also
                // aborts when it merely times out.
                let is_judgement = attended || it.phase == RolloutPhase::Complete;
                self.fail_rollout(it, RolloutReason::Aborted { by }, is_judgement);
            }
            RolloutAction::Retry => {
                let options = RolloutOptions {
                    attended,
                    ..self.inheritable_options(&rollout)
                };
                return self.retry(rollout, &options, &by);
            }
        }
        self.store_rollout(rollout);
        Ok(CommandOutput::Rollout { id })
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
            rollout.batches[0].passed = true;
            let text = format!(
                "{} is on the first nodes and awaits approval",
                rollout.subject()
            );
            return self.emit_rollout_event(rollout, EventKind::RolloutAdvanced, text);
        }
        self.next_batch(rollout);
    }

    fn next_batch(&mut self, rollout: &mut Rollout) {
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

    fn observe(&mut self, rollout: &mut Rollout, reason: Option<&RolloutReason>) {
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
        rollout.since_ms = self.now;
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

    /// Resumes a paused or halted rollout. The operator has seen why it stopped, so the same reason does not stop it again.
    fn resume_rollout(&mut self, rollout: &mut Rollout) {
        let reason = rollout.reason.take();
        if rollout.phase == RolloutPhase::Halted {
            rollout.barred = false;
            self.enter(rollout, RolloutPhase::Switching);
        } else if rollout.phase == RolloutPhase::Preparing {
            rollout.since_ms = self.now;
        }
        match reason {
            None | Some(RolloutReason::Paused { .. }) => {}
            Some(reason) if reason.is_switch_failure() => {
                let nodes: Vec<_> = reason.node().map(|it| it.id).into_iter().collect();
                self.exclude_members(rollout, &nodes);
            }
            Some(reason) if rollout.accepted.len() < MAX_ACCEPTED_FINDINGS => {
                rollout.accepted.push(reason)
            }
            Some(_) => {}
        }
    }

    pub(super) fn apply_retry_rollout(
        &mut self,
        retry: &RolloutRetry,
    ) -> Result<CommandOutput, CommandError> {
        let mut failed = self.rollout(&retry.fleet, retry.id)?;
        if !failed.allows(RolloutAction::Retry) {
            return Err(action_not_allowed(&failed, RolloutAction::Retry));
        }
        let subject = failed.subject();
        if !failed.is_latest {
            return Err(CommandError::RolloutState(format!(
                "a newer publication followed {subject}, so no retry begins and its options would have no effect: publish the content again with them"
            )));
        }
        if retry.accept {
            let reason = failed.reason.clone().filter(RolloutReason::is_judgement);
            let reason = reason.filter(|_| failed.accepted.len() < MAX_ACCEPTED_FINDINGS);
            failed.accepted.push(reason.ok_or_else(|| {
                CommandError::RolloutState(format!(
                    "no finding stopped {subject}, so there is none to accept: retry without --accept"
                ))
            })?);
        }
        let requested = &retry.options;
        let before = self.inheritable_options(&failed);
        let options = RolloutOptions {
            policy: requested.policy.clone().or(before.policy.clone()),
            urgent: requested.urgent.clone().or_else(|| {
                before
                    .urgent
                    .clone()
                    .filter(|_| requested.policy == RolloutPolicy::default())
            }),
            removals_confirmed: requested.removals_confirmed || before.removals_confirmed,
            attended: requested.attended,
            ..before.clone()
        };
        self.retry(failed, &options, &retry.by)
    }

    /// The options that a retry takes over. Under a binding policy it takes no deviations, because
    /// an admin may have allowed them only for the failed rollout.
    fn inheritable_options(&self, failed: &Rollout) -> RolloutOptions {
        if self.binding.is_none() {
            return failed.options.clone();
        }
        RolloutOptions {
            rollback_to: failed.options.rollback_to,
            needs_preparing: failed.options.needs_preparing,
            ..RolloutOptions::default()
        }
    }

    fn retry(
        &mut self,
        mut failed: Rollout,
        options: &RolloutOptions,
        by: &str,
    ) -> Result<CommandOutput, CommandError> {
        let (fleet, mut id) = (failed.fleet.clone(), failed.id);
        if failed.change == RolloutChange::Version
            && self.state.is_team_version(&fleet, failed.version)
        {
            return Err(CommandError::TeamState(format!(
                "{} is a batch of teams, which have been told its outcome: each retries with `config publish --team NAME --retry`",
                failed.subject()
            )));
        }
        let retry_target = failed.is_latest.then_some(RolloutTarget {
            change: failed.change,
            version: failed.version,
            digest: failed.digest,
        });
        match retry_target {
            Some(_) => {
                self.state.ensure_unfrozen(&fleet, options)?;
                if self.state.has_judge_options() {
                    self.state.ensure_canary(&fleet, failed.change, options)?;
                }
            }
            None => {
                let text = format!("{by} allowed the content of {} again", failed.subject());
                self.emit_rollout_event(&failed, EventKind::RolloutResumed, text);
            }
        }
        failed.barred = false;
        let mut accepted = Vec::new();
        if self.binding.is_none() {
            self.inherit_judge_options(&failed);
            accepted.clone_from(&failed.accepted);
        }
        let author = self
            .state
            .review(&failed)
            .map(|review| review.author.clone());
        accepted.retain(|it| it.is_judgement() && self.state.has_judge_options());
        self.store_rollout(failed);
        if let Some(target) = retry_target {
            id = self.begin_rollout(&fleet, target, options, by);
            let started = self.rollout(&fleet, id)?;
            if let Some(author) = author {
                self.keep_author(&started, author);
            }
            if !accepted.is_empty() {
                self.store_rollout(Rollout {
                    accepted,
                    ..started
                });
            }
        }
        Ok(CommandOutput::Rollout { id })
    }
}

fn store_comparison(rollout: &mut Rollout, comparison: Option<&TrafficComparison>) {
    if let Some(batch) = rollout.batches.get_mut(rollout.batch_index) {
        batch.comparison = comparison.cloned();
    }
}

fn action_not_allowed(rollout: &Rollout, action: RolloutAction) -> CommandError {
    let status = match rollout.phase {
        _ if rollout.is_paused() => "is paused",
        RolloutPhase::Preparing | RolloutPhase::Switching => "is under way",
        RolloutPhase::Verifying => "is being verified",
        RolloutPhase::AwaitingApproval => "awaits approval",
        RolloutPhase::Halted => "has halted",
        RolloutPhase::RollingBack => "is going back",
        RolloutPhase::RolledBack => "was rolled back",
        RolloutPhase::Complete => "is complete",
        RolloutPhase::Superseded => "gave way to a newer one",
    };
    let allowed = RolloutAction::ALL
        .into_iter()
        .filter(|it| rollout.allows(*it));
    let allowed: Vec<_> = allowed.map(RolloutAction::verb).collect();
    let advice = match (allowed.as_slice(), action, rollout.phase) {
        ([], RolloutAction::Abort, RolloutPhase::Complete) => match rollout.change {
            RolloutChange::Version => "; `config rollback` goes back".into(),
            RolloutChange::Gateway(_) => "; `fleets gateway` changes the engine again".into(),
            RolloutChange::Restart => String::new(),
        },
        ([first @ .., last], ..) if first.len() > 1 => {
            format!("; you can {} or {last} it", first.join(", "))
        }
        ([], ..) => String::new(),
        (allowed, ..) => format!("; you can {} it", allowed.join(" or ")),
    };
    let (verb, subject) = (action.verb(), rollout.subject());
    CommandError::RolloutState(format!(
        "cannot {verb} the rollout of {subject}, which {status}{advice}"
    ))
}
