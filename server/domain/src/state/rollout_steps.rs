//! A rollout's steps: those that the leader plans, and those that people ask for.

use super::{Transaction, plural};
use crate::rollout::WATCH_MS;
use crate::{
    Action, Applied, Change, Comparison, EventKind, FleetName, How, Phase, Policy, Reason,
    Rejected, Retry, Rollout, Step,
};

/// Findings that one rollout can be told to live with.
const MAX_ACCEPTED: usize = 100;

impl Transaction<'_> {
    fn rollout(&self, fleet: &FleetName, id: u64) -> Result<Rollout, Rejected> {
        self.state.expect_fleet(fleet)?;
        let found = self.state.rollout(fleet, id);
        let mut rollout = Rollout::clone(found.ok_or(Rejected::NoSuchRollout(id))?);
        // Nodes forget it with their next order.
        let (known, epoch) = (rollout.clone(), self.state.meta.epoch);
        for member in rollout.batches.iter_mut().flat_map(|it| &mut it.members) {
            let node = self.state.node(member.id).filter(|_| known.is_under_way());
            let node = node.filter(|node| known.has_switched(member, node, epoch));
            let applied_ms = node.and_then(|node| Some(node.applied.as_ref()?.at_ms));
            member.applied_ms = member.applied_ms.or(applied_ms);
        }
        Ok(rollout)
    }

    pub(super) fn apply_advance_rollout(
        &mut self,
        (fleet, id, revision): (&FleetName, u64, u64),
        step: &Step,
    ) -> Result<Applied, Rejected> {
        let mut rollout = self.rollout(fleet, id)?;
        if rollout.revision != revision {
            let text = "the rollout has moved on since this step was planned";
            return Err(Rejected::RolloutState(text.into()));
        }
        let it = &mut rollout;
        if let Step::WithDetails(_, details) = step {
            self.store_details(it, details);
        }
        match step.without_details() {
            Step::WithDetails(..) => {}
            Step::Begin => self.enter(it, Phase::Switching),
            Step::Switch(nodes) => {
                let ordered = (self.order_switch(it, nodes), self.now);
                let members = it.batches.iter_mut().flat_map(|it| &mut it.members);
                for member in members.filter(|it| nodes.contains(&it.id)) {
                    member.ordered = Some(ordered);
                }
            }
            Step::LeaveOut(nodes) => self.release_members(it, nodes),
            Step::Join(nodes) => self.join_rollout(it, nodes),
            Step::Verify => {
                keep(it, None);
                self.enter(it, Phase::Verifying);
            }
            Step::Report(comparison) => keep(it, Some(comparison)),
            Step::Pass(comparison) => {
                if comparison.is_some() {
                    keep(it, comparison.as_ref());
                }
                self.pass(it);
            }
            Step::Observe(reason, comparison) => {
                keep(it, Some(comparison));
                self.observe(it, reason.as_ref());
            }
            Step::Fail(reason, comparison) => {
                if comparison.is_some() {
                    keep(it, comparison.as_ref());
                }
                self.fail(it, reason.clone(), reason.is_judgement());
            }
            Step::Returned => {
                self.enter(it, Phase::RolledBack);
                it.ended_ms = Some(self.now);
            }
            Step::EndWatch => {
                it.watched_until_ms = None;
                it.reason = None;
            }
        }
        self.keep_rollout(rollout);
        Ok(Applied::Done)
    }

    pub(super) fn apply_steer_rollout(
        &mut self,
        (fleet, id): (&FleetName, u64),
        action: Action,
        (by, attended): (&str, bool),
    ) -> Result<Applied, Rejected> {
        let mut rollout = self.rollout(fleet, id)?;
        if !rollout.allows(action) {
            return Err(not_now(&rollout, action));
        }
        let (it, by) = (&mut rollout, by.to_owned());
        let subject = it.subject();
        match action {
            Action::Pause => {
                let text = format!("{by} paused the rollout of {subject}");
                self.tell(it, EventKind::RolloutPaused, text);
                it.reason = Some(Reason::Paused { by });
            }
            Action::Resume => {
                let text = format!("{by} resumed the rollout of {subject}");
                self.tell(it, EventKind::RolloutResumed, text);
                self.resume(it);
            }
            Action::Approve => {
                self.tell(
                    it,
                    EventKind::RolloutResumed,
                    format!("{by} approved {subject}"),
                );
                it.reason = None;
                self.next_batch(it);
            }
            Action::Abort => {
                // A pipeline aborts when its time is over, which says nothing about the content.
                let is_judgement = attended || it.phase == Phase::Complete;
                self.fail(it, Reason::Aborted { by }, is_judgement);
            }
            Action::Retry => {
                let how = How {
                    attended,
                    ..rollout.how.clone()
                };
                return self.retry(rollout, &how, &by);
            }
        }
        self.keep_rollout(rollout);
        Ok(Applied::Rollout { id })
    }

    pub(super) fn enter(&self, rollout: &mut Rollout, phase: Phase) {
        rollout.phase = phase;
        rollout.since_ms = self.now;
    }

    fn pass(&mut self, rollout: &mut Rollout) {
        let is_last = rollout.members().all(|it| it.ordered.is_some());
        // Nodes that join later would take the version without anybody's approval.
        let has_more = !is_last || rollout.follows_fleet(self.state);
        if rollout.at == 0 && rollout.rules.approval && has_more {
            // The comparison goes on while people think.
            rollout.phase = Phase::AwaitingApproval;
            rollout.batches[0].passed = true;
            let text = format!(
                "{} is on the first nodes and awaits approval",
                rollout.subject()
            );
            return self.tell(rollout, EventKind::RolloutAdvanced, text);
        }
        self.next_batch(rollout);
    }

    fn next_batch(&mut self, rollout: &mut Rollout) {
        let is_quiet = rollout.comparison().is_some_and(|it| it.quiet);
        if let Some(batch) = rollout.batches.get_mut(rollout.at) {
            batch.passed = true;
        }
        let subject = rollout.subject();
        let total = rollout.members().count();
        let mut later = rollout.batches.iter().enumerate().skip(rollout.at + 1);
        if let Some((at, _)) = later.find(|(_, it)| it.members().next().is_some()) {
            let done = rollout.members().filter(|it| it.ordered.is_some()).count();
            let quiet = if is_quiet {
                " with too few requests to judge by"
            } else {
                ""
            };
            let text =
                format!("{subject} is on {done} of {total} nodes{quiet}; the next batch follows");
            self.tell(rollout, EventKind::RolloutAdvanced, text);
            rollout.at = at;
            return self.enter(rollout, Phase::Switching);
        }
        self.order_fleet(rollout, false);
        self.enter(rollout, Phase::Complete);
        rollout.ended_ms = Some(self.now);
        let is_watched = rollout.rules.verify_ms > 0 && total > 0;
        rollout.watched_until_ms = is_watched.then_some(self.now + WATCH_MS);
        let is_unjudged = self.state.has_judge_options() && rollout.is_unjudged();
        let caveat = if is_unjudged { ", not judged" } else { "" };
        let text = format!(
            "the rollout of {subject} is complete on {}{caveat}",
            plural(total, "node")
        );
        self.tell(rollout, EventKind::RolloutCompleted, text);
    }

    fn observe(&mut self, rollout: &mut Rollout, reason: Option<&Reason>) {
        let subject = rollout.subject();
        let told = match (&rollout.reason, reason, rollout.is_watched()) {
            (None, Some(reason), false) => Some((
                EventKind::RolloutPaused,
                format!("the rollout of {subject} is paused: {reason}"),
            )),
            (Some(Reason::CheckUnreachable { name, .. }), None, false) => Some((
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
        if let Some((kind, text)) = told {
            self.tell(rollout, kind, text);
        }
        rollout.reason = reason.cloned();
        rollout.since_ms = self.now;
    }

    fn fail(&mut self, rollout: &mut Rollout, reason: Reason, is_judgement: bool) {
        let subject = rollout.subject();
        let has_begun = rollout.phase != Phase::Preparing;
        let is_aborted = matches!(reason, Reason::Aborted { .. });
        let bars = if self.state.has_judge_options() {
            is_judgement
        } else {
            reason.bars_content()
        };
        rollout.barred |= rollout.change == Change::Version && bars;
        if has_begun && !is_aborted && !rollout.goes_back() {
            let text = format!("the rollout of {subject} halted: {reason}");
            self.tell(rollout, EventKind::RolloutHalted, text);
            rollout.reason = Some(reason);
            return self.enter(rollout, Phase::Halted);
        }
        if rollout.watched_until_ms.take().is_some() {
            self.order_fleet(rollout, true);
        }
        self.order_back(rollout, |_| true);
        let text = match (has_begun, rollout.change) {
            (true, Change::Version | Change::Gateway(_)) => format!("{subject} is rolled back"),
            _ => format!("the rollout of {subject} was stopped"),
        };
        self.tell(
            rollout,
            EventKind::RolloutRolledBack,
            format!("{text}: {reason}"),
        );
        // Whoever aborts a halted rollout does so for the reason of the halt.
        if rollout.phase != Phase::Halted {
            rollout.reason = Some(reason);
        }
        rollout.ended_ms = None;
        self.enter(rollout, Phase::RollingBack);
    }

    /// Whoever resumes has seen the reason: it does not stop the rollout again.
    fn resume(&mut self, rollout: &mut Rollout) {
        let reason = rollout.reason.take();
        if rollout.phase == Phase::Halted {
            rollout.barred = false;
            self.enter(rollout, Phase::Switching);
        } else if rollout.phase == Phase::Preparing {
            rollout.since_ms = self.now;
        }
        match reason {
            None | Some(Reason::Paused { .. }) => {}
            Some(reason) if reason.is_of_switching() => {
                let nodes: Vec<_> = reason.node().map(|it| it.id).into_iter().collect();
                self.leave_out(rollout, &nodes);
            }
            Some(reason) if rollout.accepted.len() < MAX_ACCEPTED => rollout.accepted.push(reason),
            Some(_) => {}
        }
    }

    pub(super) fn apply_retry_rollout(&mut self, retry: &Retry) -> Result<Applied, Rejected> {
        let mut failed = self.rollout(&retry.fleet, retry.id)?;
        if !failed.allows(Action::Retry) {
            return Err(not_now(&failed, Action::Retry));
        }
        let subject = failed.subject();
        if !failed.is_latest {
            return Err(Rejected::RolloutState(format!(
                "a newer publication followed {subject}, so no retry begins and its options would have no effect: publish the content again with them"
            )));
        }
        if retry.accept {
            let reason = failed.reason.clone().filter(Reason::is_judgement);
            let reason = reason.filter(|_| failed.accepted.len() < MAX_ACCEPTED);
            failed.accepted.push(reason.ok_or_else(|| {
                Rejected::RolloutState(format!(
                    "no finding stopped {subject}, so there is none to accept: retry without --accept"
                ))
            })?);
        }
        let (asked, before) = (&retry.how, &failed.how);
        let how = How {
            policy: asked.policy.clone().or(before.policy.clone()),
            urgent: asked.urgent.clone().or_else(|| {
                before
                    .urgent
                    .clone()
                    .filter(|_| asked.policy == Policy::default())
            }),
            removals_confirmed: asked.removals_confirmed || before.removals_confirmed,
            attended: asked.attended,
            ..before.clone()
        };
        self.retry(failed, &how, &retry.by)
    }

    fn retry(&mut self, mut failed: Rollout, how: &How, by: &str) -> Result<Applied, Rejected> {
        let (fleet, mut id) = (failed.fleet.clone(), failed.id);
        let again = (failed.is_latest).then_some((failed.change, failed.version, failed.digest));
        match again {
            Some(_) => {
                self.state.expect_unfrozen(&fleet, how)?;
                if self.state.has_judge_options() {
                    self.state.expect_canary(&fleet, failed.change, how)?;
                }
            }
            None => {
                let text = format!("{by} allowed the content of {} again", failed.subject());
                self.tell(&failed, EventKind::RolloutResumed, text);
            }
        }
        failed.barred = false;
        self.inherit_judge_options(&failed);
        let mut accepted = failed.accepted.clone();
        accepted.retain(|it| it.is_judgement() && self.state.has_judge_options());
        self.keep_rollout(failed);
        if let Some(what) = again {
            id = self.begin_rollout(&fleet, what, how, by);
            if !accepted.is_empty() {
                let begun = self.rollout(&fleet, id)?;
                self.keep_rollout(Rollout { accepted, ..begun });
            }
        }
        Ok(Applied::Rollout { id })
    }
}

fn keep(rollout: &mut Rollout, comparison: Option<&Comparison>) {
    if let Some(batch) = rollout.batches.get_mut(rollout.at) {
        batch.comparison = comparison.cloned();
    }
}

fn not_now(rollout: &Rollout, action: Action) -> Rejected {
    let is = match rollout.phase {
        _ if rollout.is_paused() => "is paused",
        Phase::Preparing | Phase::Switching => "is under way",
        Phase::Verifying => "is being verified",
        Phase::AwaitingApproval => "awaits approval",
        Phase::Halted => "has halted",
        Phase::RollingBack => "is going back",
        Phase::RolledBack => "was rolled back",
        Phase::Complete => "is complete",
        Phase::Superseded => "gave way to a newer one",
    };
    let possible = Action::ALL.into_iter().filter(|it| rollout.allows(*it));
    let possible: Vec<_> = possible.map(Action::verb).collect();
    let advice = match (possible.as_slice(), action, rollout.phase) {
        ([], Action::Abort, Phase::Complete) => match rollout.change {
            Change::Version => "; `config rollback` goes back".into(),
            Change::Gateway(_) => "; `fleets gateway` changes the engine again".into(),
            Change::Restart => String::new(),
        },
        ([first @ .., last], ..) if first.len() > 1 => {
            format!("; you can {} or {last} it", first.join(", "))
        }
        ([], ..) => String::new(),
        (possible, ..) => format!("; you can {} it", possible.join(" or ")),
    };
    let (verb, subject) = (action.verb(), rollout.subject());
    Rejected::RolloutState(format!(
        "cannot {verb} the rollout of {subject}, which {is}{advice}"
    ))
}
