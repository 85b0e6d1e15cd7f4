//! What a rollout does next.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::external_check::{CheckStatus, check_status};
use super::{
    CheckOutcome, CheckResult, Comparison, ComparisonDetails, JUDGE_LEVEL, Judgement,
    MEMBERSHIP_LEVEL, Member, Note, Phase, ROLLOUT_LEVEL, Reason, Rollout, Verdict, WhenQuiet,
};
use crate::{ClusterState, Millis, NodeId, NodeRecord, NodeState};

/// How often a comparison is written down while a window runs, and while people or traffic are waited for.
const REPORT_MS: u64 = 5_000;
const REPORT_SELDOM_MS: u64 = 60_000;
/// A failing backend is looked at again after so long, or after a window if that is shorter.
const LOOK_AGAIN_MS: u64 = 60_000;
/// Statistics may come so late after a window's end: the first whole sample can end two minutes after a switch.
const STATISTICS_WITHIN_MS: u64 = 150_000;
/// A completed rollout is judged in windows of this length, so that a good half hour hides no bad minutes.
const WATCH_WINDOW_MS: u64 = 600_000;
/// A switched node may be unreachable for so long, as during a live migration or a route change, before it counts as lost.
pub(super) const MAX_STALL_MS: u64 = 20_000;

/// What the leader knows besides the state.
#[derive(Clone, Copy, Debug)]
pub struct Seen<'a> {
    /// The answers to the preparation: a refusal, or none.
    pub prepared: &'a BTreeMap<NodeId, Option<String>>,
    pub judgement: Option<&'a Judgement>,
    /// The latest results of the fleet's external checks for the batch at work, by name.
    pub checks: &'a BTreeMap<String, CheckResult>,
    /// No deadline runs while nobody leads.
    pub leading_since_ms: Millis,
    /// An ephemeral node that has been unreachable for so long is removed, and then looks like one that stopped cleanly.
    pub grace_ms: u64,
}

/// One step. Append at the end: the position is the wire format.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Step {
    /// Every node is prepared: the first batch may switch.
    Begin,
    Switch(Vec<NodeId>),
    LeaveOut(Vec<NodeId>),
    /// The batch serves: compare it.
    Verify,
    Report(Comparison),
    /// The batch is good: on to approval, the next batch or the end.
    Pass(Option<Comparison>),
    /// Compare anew from here on, with this reason for standing still or for an alarm, or without one.
    Observe(Option<Reason>, Comparison),
    /// Go back or halt, as the rules say.
    Fail(Reason, Option<Comparison>),
    /// The nodes are back at the serving version.
    Returned,
    EndWatch,
    /// Nodes that joined the fleet, or came back, become members.
    Join(Vec<NodeId>),
    /// A step with a comparison, and that comparison's details.
    WithDetails(Box<Step>, ComparisonDetails),
}

impl Step {
    pub fn without_details(&self) -> &Self {
        match self {
            Self::WithDetails(step, _) => step.without_details(),
            step => step,
        }
    }

    pub(crate) fn needs_level(&self) -> u32 {
        match self {
            Self::Join(_) => MEMBERSHIP_LEVEL,
            Self::WithDetails(..) => JUDGE_LEVEL,
            Self::Fail(reason, _) | Self::Observe(Some(reason), _) => reason.needs_level(),
            _ => ROLLOUT_LEVEL,
        }
    }

    fn has_comparison(&self) -> bool {
        matches!(
            self,
            Self::Report(_) | Self::Observe(..) | Self::Pass(Some(_)) | Self::Fail(_, Some(_))
        )
    }
}

/// `None`: wait.
pub fn next_step(
    rollout: &Rollout,
    state: &ClusterState,
    seen: &Seen<'_>,
    now: Millis,
) -> Option<Step> {
    let look = Look {
        rollout,
        state,
        seen,
        now,
    };
    let step = match rollout.phase {
        Phase::Preparing => look.membership().or_else(|| look.preparing()),
        Phase::Switching => look.in_batch(Look::switching),
        Phase::Verifying | Phase::AwaitingApproval => look.in_batch(Look::verifying),
        Phase::RollingBack => (!look.is_anybody_returning()).then_some(Step::Returned),
        Phase::Complete => look.watching(rollout.watched_until_ms?),
        Phase::Halted | Phase::RolledBack | Phase::Superseded => None,
    };
    step.map(|it| look.with_details(it))
}

enum Preparation {
    Done,
    Pending,
    Refused(Reason),
}

struct Look<'a> {
    rollout: &'a Rollout,
    state: &'a ClusterState,
    seen: &'a Seen<'a>,
    now: Millis,
}

impl<'a> Look<'a> {
    fn with_details(&self, step: Step) -> Step {
        let can_store = self.state.meta().feature_level >= JUDGE_LEVEL && step.has_comparison();
        let Some(judgement) = self.seen.judgement.filter(|_| can_store) else {
            return step;
        };
        let mut details = judgement.details.clone();
        let checks = self.seen.checks.iter();
        let passed = checks.filter(|it| it.1.outcome == CheckOutcome::Passed);
        details
            .notes
            .extend(passed.map(|(name, result)| Note::CheckPassed {
                name: name.clone(),
                text: result.text.clone(),
            }));
        Step::WithDetails(Box::new(step), details)
    }

    fn is_late(&self, since_ms: Millis) -> bool {
        self.now >= since_ms.max(self.seen.leading_since_ms) + self.rollout.rules.node_deadline_ms
    }

    fn late(&self, member: &Member) -> Step {
        let reason = Reason::Late {
            node: member.culprit(),
            deadline_s: self.rollout.rules.node_deadline_ms / 1_000,
        };
        Step::Fail(reason, None)
    }

    /// A node that moved to another fleet is as good as removed.
    fn node(&self, member: &Member) -> Option<&'a NodeRecord> {
        let node = self.state.node(member.id)?;
        (node.fleet == self.rollout.fleet && node.state != NodeState::Removed).then_some(node)
    }

    fn is_active(&self, member: &Member) -> bool {
        (self.node(member)).is_some_and(|node| node.state == NodeState::Active)
    }

    fn has_switched(&self, member: &Member) -> bool {
        let epoch = self.state.meta().epoch;
        (self.node(member)).is_some_and(|node| self.rollout.has_switched(member, node, epoch))
    }

    /// Nodes join first, so that they can take the place of those that left.
    fn membership(&self) -> Option<Step> {
        if !self.follows_fleet() {
            return self.gone();
        }
        let newcomers = self.rollout.newcomers(self.state);
        let drained = || {
            Some(Step::LeaveOut(vec![
                self.rollout.drained_canary(self.state)?,
            ]))
        };
        let join = (!newcomers.is_empty()).then_some(Step::Join(newcomers));
        join.or_else(|| self.gone()).or_else(drained)
    }

    fn follows_fleet(&self) -> bool {
        self.rollout.follows_fleet(self.state)
    }

    /// A version that no node has tried must not become the one that every new node gets.
    fn waits_for_nodes(&self) -> bool {
        self.follows_fleet() && self.rollout.members().next().is_none()
    }

    /// Stopped nodes are left out at once, silent ones after their deadline. A carried canary must not keep a third version waiting.
    fn gone(&self) -> Option<Step> {
        let is_gone = |member: &&Member| match self.node(member) {
            None => true,
            Some(node) if node.state == NodeState::Active => false,
            Some(node) => {
                (member.carried && member.ordered.is_none())
                    || (self.state.is_ephemeral(node.id) && !self.has_switched(member))
                    || self.is_late(node.state_since_ms)
                    // It has had the grace period already. The deadline would begin anew.
                    || node.state == NodeState::Down
            }
        };
        let gone = self.rollout.members().filter(is_gone);
        let gone: Vec<_> = gone.map(|it| it.id).collect();
        (!gone.is_empty()).then_some(Step::LeaveOut(gone))
    }

    /// Whether a living node has yet to follow its order back to the serving version, and still has time.
    fn is_anybody_returning(&self) -> bool {
        let epoch = self.state.meta().epoch;
        let is_returning = |node: &NodeRecord| {
            let order = self.state.own_order(node);
            order.is_some_and(|order| {
                order.version == self.rollout.from
                    && !node.serves(order.version, (epoch, order.generation))
                    && node.refusal_of(order.version).is_none()
            })
        };
        let nodes = self.state.nodes_of(&self.rollout.fleet);
        let mut active = nodes.filter(|node| node.state == NodeState::Active);
        !self.is_late(self.rollout.since_ms) && active.any(is_returning)
    }

    fn preparing(&self) -> Option<Step> {
        let mut silent = None;
        for member in self.rollout.members().filter(|it| self.is_active(it)) {
            match self.seen.prepared.get(&member.id) {
                None => silent = silent.or(Some(member)),
                Some(None) => {}
                Some(Some(text)) => {
                    let (node, text) = (member.culprit(), text.clone());
                    return Some(Step::Fail(Reason::NotPrepared { node, text }, None));
                }
            }
        }
        match silent {
            _ if self.rollout.is_paused() || self.waits_for_nodes() => None,
            // One that has just come back has its own time.
            Some(member) => {
                let back_ms = self.node(member)?.state_since_ms;
                (self.is_late(self.rollout.since_ms.max(back_ms))).then(|| self.late(member))
            }
            None => (!self.is_anybody_returning()).then_some(Step::Begin),
        }
    }

    /// While switched nodes are silent the rollout may fail, but it neither replaces them nor spreads the change.
    fn in_batch(&self, phase_step: fn(&Self) -> Option<Step>) -> Option<Step> {
        if let Some(failure) = self.failed_switch() {
            return Some(failure);
        }
        let max_stall_ms = MAX_STALL_MS
            .min(self.seen.grace_ms / 2)
            .min(self.rollout.rules.node_deadline_ms);
        if let Some(member) = self.silent_member(max_stall_ms) {
            let node = member.culprit();
            return Some(Step::Fail(Reason::Lost { node }, None));
        }
        if self.silent_member(0).is_some() {
            return phase_step(self).filter(|it| matches!(it, Step::Fail(..)));
        }
        self.membership().or_else(|| phase_step(self))
    }

    /// An active node that has an order to switch refuses it, or takes too long.
    fn failed_switch(&self) -> Option<Step> {
        let mut active = self.rollout.members().filter(|it| self.is_active(it));
        active.find_map(|member| {
            let (_, ordered_ms) = member.ordered?;
            if let Some(refusal) = self.node(member)?.refusal_of(self.rollout.version) {
                let (node, text) = (member.culprit(), refusal.text.clone());
                return Some(Step::Fail(Reason::Refused { node, text }, None));
            }
            (!self.has_switched(member) && self.is_late(ordered_ms)).then(|| self.late(member))
        })
    }

    /// A switched node that has been unreachable for `min_ms`. Of many machines one dies now and then for reasons of its own, so a
    /// tenth of the switched ones must be. A canary always counts, or a version could take down one after another.
    fn silent_member(&self, min_ms: u64) -> Option<&'a Member> {
        let ordered = self.rollout.members().filter(|it| it.ordered.is_some());
        let ordered: Vec<_> = ordered
            .filter_map(|it| Some((it, self.node(it)?)))
            .collect();
        let mut silent = ordered.iter().filter(|(_, node)| match node.state {
            NodeState::Active => false,
            NodeState::Unreachable => self.now.saturating_sub(node.state_since_ms) >= min_ms,
            _ => true,
        });
        let is_canary =
            self.follows_fleet() && self.rollout.at == 0 && self.rollout.rules.has_canary;
        let counts = is_canary || silent.clone().count() * 10 >= ordered.len();
        silent.next().filter(|_| counts).map(|(member, _)| *member)
    }

    fn switching(&self) -> Option<Step> {
        let rollout = self.rollout;
        if self.waits_for_nodes() {
            return None;
        }
        let batch = rollout.batches.get(rollout.at);
        let batch = || batch.into_iter().flat_map(|it| it.members());
        if batch().all(|it| self.has_switched(it)) {
            // Nobody would be left to compare the last batch with: it is watched instead.
            let expects_more = self.follows_fleet() && rollout.at + 1 < rollout.batches.len();
            let is_last = rollout.members().all(|it| it.ordered.is_some()) && !expects_more;
            let was_judged = rollout
                .batches
                .iter()
                .any(|it| it.passed && it.comparison.is_some());
            let is_empty = batch().next().is_none();
            return match rollout.rules.verify_ms == 0 || is_empty || (is_last && was_judged) {
                true => (!rollout.is_paused()).then_some(Step::Pass(None)),
                false => Some(Step::Verify),
            };
        }
        if rollout.is_paused() {
            return None;
        }
        let is_away =
            |it: &&Member| !self.is_active(it) || (it.ordered.is_some() && !self.has_switched(it));
        let away = rollout.members().filter(is_away).count();
        let room = (rollout.rules.max_unavailable as usize).saturating_sub(away);
        let waiting = batch().filter(|it| it.ordered.is_none() && self.is_active(it));
        let carried = batch().filter(|it| it.carried && it.ordered.is_none());
        let mut next = Vec::new();
        for member in waiting.take(room) {
            match self.late_preparation(member) {
                Preparation::Done => next.push(member.id),
                Preparation::Pending => {}
                Preparation::Refused(reason) => return Some(Step::Fail(reason, None)),
            }
        }
        (!next.is_empty() && carried.count() <= room).then_some(Step::Switch(next))
    }

    /// A node that does not answer in time gets its order all the same, and then has the deadline for that.
    fn late_preparation(&self, member: &Member) -> Preparation {
        if !self.rollout.needs_late_preparation(self.state, member) {
            return Preparation::Done;
        }
        let is_accepted = || {
            let mut accepted = self.rollout.accepted.iter();
            accepted
                .any(|it| matches!(it, Reason::NotPrepared { node, .. } if node.id == member.id))
        };
        let joined_ms = self.node(member).map_or(0, |it| it.state_since_ms);
        match self.seen.prepared.get(&member.id) {
            Some(Some(text)) if !is_accepted() => Preparation::Refused(Reason::NotPrepared {
                node: member.culprit(),
                text: text.clone(),
            }),
            None if !self.is_late(joined_ms) => Preparation::Pending,
            _ => Preparation::Done,
        }
    }

    fn verifying(&self) -> Option<Step> {
        let (rollout, rules) = (self.rollout, &self.rollout.rules);
        let is_decided = rollout.phase == Phase::AwaitingApproval
            || matches!(rollout.reason, Some(Reason::Paused { .. }));
        if rollout.members().all(|it| it.ordered.is_none()) {
            return (!is_decided).then_some(Step::Pass(None));
        }
        let heard = (self.seen.judgement).filter(|it| it.verdict != Verdict::Unheard);
        let Some(Judgement {
            comparison,
            verdict,
            ..
        }) = heard
        else {
            let since_ms = rollout.since_ms.max(self.seen.leading_since_ms);
            let is_due = self.now >= since_ms + rules.verify_ms + STATISTICS_WITHIN_MS;
            let step = match rollout.accepted.contains(&Reason::NoStatistics) {
                true => Step::Pass(None),
                false => Step::Fail(Reason::NoStatistics, None),
            };
            return (is_due && !is_decided).then_some(step);
        };
        let kept = || comparison.clone();
        let length_ms = comparison.until_ms - comparison.since_ms;
        let is_over = length_ms >= rules.verify_ms;
        let blames_backend = matches!(rollout.reason, Some(Reason::Backend { .. }));
        let looks_again = blames_backend && length_ms >= rules.verify_ms.min(LOOK_AGAIN_MS);
        let checks = check_status(rollout, self.state, self.seen.checks);
        let is_check_paused = matches!(rollout.reason, Some(Reason::CheckUnreachable { .. }));
        match (verdict, &checks) {
            (Verdict::Worse(reason), _) | (_, CheckStatus::Failed(reason)) => {
                return Some(Step::Fail(reason.clone(), Some(kept())));
            }
            _ if is_decided => return self.report(comparison, REPORT_SELDOM_MS),
            (_, CheckStatus::Unreachable(reason)) if !is_check_paused => {
                return Some(Step::Observe(Some(reason.clone()), kept()));
            }
            (_, CheckStatus::Unreachable(_) | CheckStatus::Pending) if is_check_paused => {
                return self.report(comparison, REPORT_SELDOM_MS);
            }
            _ if is_check_paused => return Some(Step::Observe(None, kept())),
            _ => {}
        }
        Some(match verdict {
            Verdict::Outage(reason) if is_over || looks_again => {
                Step::Observe(Some(reason.clone()), kept())
            }
            _ if looks_again => Step::Observe(None, kept()),
            _ if !is_over => return self.report(comparison, REPORT_MS),
            // Reported as quiet, the window could be approved before its checks have run.
            _ if comparison.quiet && checks != CheckStatus::Passed => return None,
            Verdict::Undecided => return self.report(comparison, REPORT_MS),
            Verdict::Idle(reason) => Step::Fail(reason.clone(), Some(kept())),
            Verdict::Quiet if rules.when_quiet == WhenQuiet::Wait => {
                let is_said = rollout.waits_for_traffic();
                return self.report(comparison, if is_said { REPORT_SELDOM_MS } else { 0 });
            }
            _ if checks != CheckStatus::Passed => return self.report(comparison, REPORT_MS),
            _ => Step::Pass(Some(kept())),
        })
    }

    fn report(&self, comparison: &Comparison, every_ms: u64) -> Option<Step> {
        let last = self.rollout.comparison();
        let is_due = last.is_none_or(|last| comparison.until_ms >= last.until_ms + every_ms);
        is_due.then(|| Step::Report(comparison.clone()))
    }

    /// With no old node left, a failing backend looks like a bad version. So what clients see raises an alarm, and only what no
    /// backend can cause goes back by itself.
    fn watching(&self, until_ms: Millis) -> Option<Step> {
        if self.now >= until_ms {
            return Some(Step::EndWatch);
        }
        let judgement = (self.seen.judgement).filter(|it| it.verdict != Verdict::Unheard)?;
        let comparison = &judgement.comparison;
        let found = match &judgement.verdict {
            Verdict::Worse(reason) => Some(reason.clone()),
            _ => None,
        };
        let known = self.rollout.reason.is_some();
        let window_ms = if known {
            LOOK_AGAIN_MS
        } else {
            WATCH_WINDOW_MS
        };
        let is_over = comparison.until_ms - comparison.since_ms >= window_ms;
        match found {
            Some(reason) if reason.subject().is_none() && self.rollout.goes_back() => {
                Some(Step::Fail(reason, Some(comparison.clone())))
            }
            found if is_over || (found.is_some() && !known) => {
                Some(Step::Observe(found, comparison.clone()))
            }
            _ => self.report(comparison, REPORT_SELDOM_MS),
        }
    }
}
