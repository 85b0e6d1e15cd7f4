//! Plans the next step of a rollout.

use std::collections::BTreeMap;

use super::batches::policy;
use super::external_check::{CheckStatus, check_status};
use super::incident_hold::hold;
use super::{
    BatchMember, CheckOutcome, CheckResult, JudgeNote, JudgeVerdict, LowTrafficAction, Rollout,
    RolloutJudgement, RolloutPhase, RolloutReason, RolloutStep, TrafficComparison,
};
use crate::{ClusterState, Millis, NodeId, NodeRecord, NodeState};

/// How often the traffic comparison is stored in the replicated state: during a verification window, and less often while the
/// rollout waits for an operator or for traffic.
const REPORT_INTERVAL_MS: u64 = 5_000;
const SLOW_REPORT_INTERVAL_MS: u64 = 60_000;
/// During a backend outage, the comparison restarts after this time, or after one verification window if that is shorter, to detect
/// that the backend has recovered.
const RECHECK_INTERVAL_MS: u64 = 60_000;
/// While a rollout awaits approval, a suspected regression restarts a comparison that is at least this long.
const MIN_RESTARTED_WAIT_MS: u64 = 180_000;
/// How long to wait for statistics after a window's end. The first complete sample can end two minutes after a switch.
pub(crate) const STATISTICS_TIMEOUT_MS: u64 = 150_000;
/// A completed rollout is judged in windows of this length, so that a long healthy period cannot dilute a few minutes of failures.
const WATCH_WINDOW_MS: u64 = 600_000;
/// How long a switched node may be unreachable, as during a live migration or a route change, before it counts as lost.
pub(super) const MAX_STALL_MS: u64 = 20_000;

/// The planner's inputs that only the leader has, because they are not in the replicated state.
#[derive(Clone, Copy, Debug)]
pub struct Observations<'a> {
    /// Each node's response to the prepare request: its refusal, or `None` for success.
    pub prepared: &'a BTreeMap<NodeId, Option<String>>,
    pub judgement: Option<&'a RolloutJudgement>,
    /// The latest results of the fleet's external checks for the current batch, by name.
    pub checks: &'a BTreeMap<String, CheckResult>,
    /// When this leader was elected. Deadlines start no earlier, so that time without a leader does not count.
    pub leading_since_ms: Millis,
    /// The time after which an unreachable ephemeral node is removed. It can then no longer be distinguished from a node that
    /// stopped cleanly.
    pub grace_ms: u64,
}

/// Returns the rollout's next step, or `None` if it must wait.
pub fn next_step(
    rollout: &Rollout,
    state: &ClusterState,
    observed: &Observations<'_>,
    now: Millis,
) -> Option<RolloutStep> {
    let planner = StepPlanner {
        rollout,
        state,
        observed,
        now,
    };
    let step = match rollout.phase {
        RolloutPhase::Preparing => planner.membership().or_else(|| planner.preparing()),
        RolloutPhase::Switching => planner.in_batch(StepPlanner::switching),
        RolloutPhase::Verifying | RolloutPhase::AwaitingApproval => {
            planner.in_batch(StepPlanner::verifying)
        }
        RolloutPhase::RollingBack => {
            (!planner.is_rollback_pending()).then_some(RolloutStep::FinishRollback)
        }
        RolloutPhase::Complete => planner.watching(rollout.watched_until_ms?),
        RolloutPhase::Halted | RolloutPhase::RolledBack | RolloutPhase::Superseded => None,
    };
    step.map(|it| planner.with_details(it))
}

enum PreparationStatus {
    Done,
    Pending,
    Refused(RolloutReason),
}

struct StepPlanner<'a> {
    rollout: &'a Rollout,
    state: &'a ClusterState,
    observed: &'a Observations<'a>,
    now: Millis,
}

impl<'a> StepPlanner<'a> {
    fn with_details(&self, step: RolloutStep) -> RolloutStep {
        let Some(judgement) = self.observed.judgement.filter(|_| step.has_comparison()) else {
            return step;
        };
        let mut details = judgement.details.clone();
        let checks = self.observed.checks.iter();
        let passed = checks.filter(|it| it.1.outcome == CheckOutcome::Passed);
        details
            .notes
            .extend(passed.map(|(name, result)| JudgeNote::CheckPassed {
                name: name.clone(),
                text: result.text.clone(),
            }));
        RolloutStep::WithDetails(Box::new(step), details)
    }

    fn is_late(&self, since_ms: Millis) -> bool {
        self.now
            >= since_ms.max(self.observed.leading_since_ms) + self.rollout.rules.node_deadline_ms
    }

    fn fail_as_late(&self, member: &BatchMember) -> RolloutStep {
        let reason = RolloutReason::Late {
            node: member.node_ref(),
            deadline_s: self.rollout.rules.node_deadline_ms / 1_000,
        };
        RolloutStep::Fail(reason, None)
    }

    /// The member's node record. A node that has moved to another fleet is treated as removed.
    fn node(&self, member: &BatchMember) -> Option<&'a NodeRecord> {
        let node = self.state.node(member.id)?;
        (node.fleet == self.rollout.fleet && node.state != NodeState::Removed).then_some(node)
    }

    fn is_active(&self, member: &BatchMember) -> bool {
        (self.node(member)).is_some_and(|node| node.state == NodeState::Active)
    }

    fn has_switched(&self, member: &BatchMember) -> bool {
        let epoch = self.state.meta().epoch;
        (self.node(member)).is_some_and(|node| self.rollout.has_switched(member, node, epoch))
    }

    /// Plans membership changes. Joins come first, so that new nodes can replace those that left.
    fn membership(&self) -> Option<RolloutStep> {
        if !self.tracks_membership() {
            return self.departures();
        }
        let newcomers = self.rollout.newcomers(self.state);
        let drained = || {
            Some(RolloutStep::Exclude(vec![
                self.rollout.drained_canary(self.state)?,
            ]))
        };
        let join = (!newcomers.is_empty()).then_some(RolloutStep::Join(newcomers));
        join.or_else(|| self.departures()).or_else(drained)
    }

    fn tracks_membership(&self) -> bool {
        self.rollout.tracks_membership(self.state)
    }

    /// Whether the rollout has no members and must wait for some, because it has steps to verify or a node may return to prepare
    /// it. Otherwise waiting would only make the first new node start with the previous version.
    fn waits_for_nodes(&self) -> bool {
        if !self.tracks_membership() || self.rollout.members().next().is_some() {
            return false;
        }
        let rollout = self.rollout;
        let policy = policy(self.state, &rollout.fleet, rollout.change, &rollout.options);
        let mut nodes = self.state.nodes_of(&rollout.fleet);
        policy.verifies() || nodes.any(|node| node.state == NodeState::Unreachable)
    }

    /// Excludes stopped nodes from the rollout immediately, and unreachable ones after their deadline. A canary taken over from a
    /// superseded rollout is not waited for, because that would keep three versions assigned at once.
    fn departures(&self) -> Option<RolloutStep> {
        let has_departed = |member: &&BatchMember| match self.node(member) {
            None => true,
            Some(node) if node.state == NodeState::Active => false,
            Some(node) => {
                (member.carried && member.ordered.is_none())
                    || (self.state.is_ephemeral(node.id) && !self.has_switched(member))
                    || self.is_late(node.state_since_ms)
                    // Exclude a down node immediately. It has already had the grace period, and the transition to `down` has reset
                    // `state_since_ms`, which would restart the deadline.
                    || node.state == NodeState::Down
            }
        };
        let departures = self.rollout.members().filter(has_departed);
        let departures: Vec<_> = departures.map(|it| it.id).collect();
        (!departures.is_empty()).then_some(RolloutStep::Exclude(departures))
    }

    /// Whether an active node has yet to apply its order to roll back, and the deadline has not passed.
    fn is_rollback_pending(&self) -> bool {
        let epoch = self.state.meta().epoch;
        let is_rolling_back = |node: &NodeRecord| {
            let order = self.state.own_order(node);
            order.is_some_and(|order| {
                order.version == self.rollout.from
                    && !node.serves(order.version, (epoch, order.generation))
                    && node.refusal_of(order.version).is_none()
            })
        };
        let nodes = self.state.nodes_of(&self.rollout.fleet);
        let mut active = nodes.filter(|node| node.state == NodeState::Active);
        !self.is_late(self.rollout.since_ms) && active.any(is_rolling_back)
    }

    fn preparing(&self) -> Option<RolloutStep> {
        let mut pending = None;
        for member in self.rollout.members().filter(|it| self.is_active(it)) {
            match self.observed.prepared.get(&member.id) {
                None => pending = pending.or(Some(member)),
                Some(None) => {}
                Some(Some(text)) => {
                    let (node, text) = (member.node_ref(), text.clone());
                    return Some(RolloutStep::Fail(
                        RolloutReason::NotPrepared { node, text },
                        None,
                    ));
                }
            }
        }
        match pending {
            _ if self.rollout.is_paused() || self.waits_for_nodes() => None,
            _ if self.state.awaits_review(self.rollout) => None,
            // A node that has just become active again gets a full deadline from that time.
            Some(member) => {
                let active_since_ms = self.node(member)?.state_since_ms;
                (self.is_late(self.rollout.since_ms.max(active_since_ms)))
                    .then(|| self.fail_as_late(member))
            }
            None => (!self.is_rollback_pending()).then_some(RolloutStep::Begin),
        }
    }

    /// Plans a step for the current batch: failures first, then membership changes, then `phase_step`. While switched nodes are
    /// unreachable, the rollout may fail, but neither replaces them nor switches more nodes.
    fn in_batch(&self, phase_step: fn(&Self) -> Option<RolloutStep>) -> Option<RolloutStep> {
        if let Some(failure) = self.failed_switch() {
            return Some(failure);
        }
        let max_stall_ms = MAX_STALL_MS
            .min(self.observed.grace_ms / 2)
            .min(self.rollout.rules.node_deadline_ms);
        if let Some(member) = self.unreachable_member(max_stall_ms) {
            let node = member.node_ref();
            return Some(RolloutStep::Fail(RolloutReason::Lost { node }, None));
        }
        if self.unreachable_member(0).is_some() {
            return phase_step(self).filter(|it| matches!(it, RolloutStep::Fail(..)));
        }
        let step = || hold(self.rollout, self.state, phase_step(self));
        self.membership().or_else(step)
    }

    /// Fails the rollout if an active node refuses its order to switch, or misses its deadline.
    fn failed_switch(&self) -> Option<RolloutStep> {
        let mut active = self.rollout.members().filter(|it| self.is_active(it));
        active.find_map(|member| {
            let (_, ordered_ms) = member.ordered?;
            if let Some(refusal) = self.node(member)?.refusal_of(self.rollout.version) {
                let (node, text) = (member.node_ref(), refusal.text.clone());
                return Some(RolloutStep::Fail(
                    RolloutReason::Refused { node, text },
                    None,
                ));
            }
            (!self.has_switched(member) && self.is_late(ordered_ms))
                .then(|| self.fail_as_late(member))
        })
    }

    /// Returns a switched node that has been unreachable for `min_ms`. In a large fleet machines fail for unrelated reasons, so a
    /// tenth of the switched nodes must be unreachable. A single unreachable canary is enough, because a faulty version could
    /// otherwise crash one replacement canary after another.
    fn unreachable_member(&self, min_ms: u64) -> Option<&'a BatchMember> {
        let ordered = self.rollout.members().filter(|it| it.ordered.is_some());
        let ordered: Vec<_> = ordered
            .filter_map(|it| Some((it, self.node(it)?)))
            .collect();
        let mut unreachable = ordered.iter().filter(|(_, node)| match node.state {
            NodeState::Active => false,
            NodeState::Unreachable => self.now.saturating_sub(node.state_since_ms) >= min_ms,
            _ => true,
        });
        let is_canary = self.tracks_membership()
            && self.rollout.batch_index == 0
            && self.rollout.rules.has_canary;
        let counts = is_canary || unreachable.clone().count() * 10 >= ordered.len();
        unreachable
            .next()
            .filter(|_| counts)
            .map(|(member, _)| *member)
    }

    fn switching(&self) -> Option<RolloutStep> {
        let rollout = self.rollout;
        if self.waits_for_nodes() {
            return None;
        }
        let batch = rollout.batches.get(rollout.batch_index);
        let batch = || batch.into_iter().flat_map(|it| it.members());
        if batch().all(|it| self.has_switched(it)) {
            // Skip the verification window of the last batch if an earlier batch was judged. No old node remains as a baseline, so
            // the fleet is monitored after completion instead.
            let expects_more =
                self.tracks_membership() && rollout.batch_index + 1 < rollout.batches.len();
            let is_last = rollout.members().all(|it| it.ordered.is_some()) && !expects_more;
            let was_judged = rollout
                .batches
                .iter()
                .any(|it| it.passed && it.comparison.is_some());
            let is_empty = batch().next().is_none();
            return if rollout.rules.verify_ms == 0 || is_empty || (is_last && was_judged) {
                (!rollout.is_paused()).then_some(RolloutStep::Pass(None))
            } else {
                Some(RolloutStep::Verify)
            };
        }
        if rollout.is_paused() {
            return None;
        }
        let is_unavailable = |it: &&BatchMember| {
            !self.is_active(it) || (it.ordered.is_some() && !self.has_switched(it))
        };
        let unavailable = rollout.members().filter(is_unavailable).count();
        let budget = (rollout.rules.max_unavailable as usize).saturating_sub(unavailable);
        let waiting = batch().filter(|it| it.ordered.is_none() && self.is_active(it));
        let carried = batch().filter(|it| it.carried && it.ordered.is_none());
        let mut next = Vec::new();
        for member in waiting.take(budget) {
            match self.late_preparation(member) {
                PreparationStatus::Done => next.push(member.id),
                PreparationStatus::Pending => {}
                PreparationStatus::Refused(reason) => return Some(RolloutStep::Fail(reason, None)),
            }
        }
        (!next.is_empty() && carried.count() <= budget).then_some(RolloutStep::Switch(next))
    }

    /// Returns the preparation status of a node that joined after the rollout began. A node that does not respond to the prepare
    /// request in time is instructed to switch anyway, and the deadline for switching then applies.
    fn late_preparation(&self, member: &BatchMember) -> PreparationStatus {
        if !self.rollout.needs_late_preparation(self.state, member) {
            return PreparationStatus::Done;
        }
        let is_accepted = || {
            let mut accepted = self.rollout.accepted.iter();
            accepted.any(
                |it| matches!(it, RolloutReason::NotPrepared { node, .. } if node.id == member.id),
            )
        };
        let joined_ms = self.node(member).map_or(0, |it| it.state_since_ms);
        match self.observed.prepared.get(&member.id) {
            Some(Some(text)) if !is_accepted() => {
                PreparationStatus::Refused(RolloutReason::NotPrepared {
                    node: member.node_ref(),
                    text: text.clone(),
                })
            }
            None if !self.is_late(joined_ms) => PreparationStatus::Pending,
            _ => PreparationStatus::Done,
        }
    }

    fn verifying(&self) -> Option<RolloutStep> {
        let (rollout, rules) = (self.rollout, &self.rollout.rules);
        let awaits_operator = rollout.phase == RolloutPhase::AwaitingApproval
            || matches!(rollout.reason, Some(RolloutReason::Paused { .. }));
        if rollout.members().all(|it| it.ordered.is_none()) {
            return (!awaits_operator).then_some(RolloutStep::Pass(None));
        }
        let judgement =
            (self.observed.judgement).filter(|it| it.verdict != JudgeVerdict::NoSamples);
        let Some(RolloutJudgement {
            comparison,
            verdict,
            ..
        }) = judgement
        else {
            let since_ms = rollout.since_ms.max(self.observed.leading_since_ms);
            let is_due = self.now >= since_ms + rules.verify_ms + STATISTICS_TIMEOUT_MS;
            let step = if rollout.accepted.contains(&RolloutReason::NoStatistics) {
                RolloutStep::Pass(None)
            } else {
                RolloutStep::Fail(RolloutReason::NoStatistics, None)
            };
            return (is_due && !awaits_operator).then_some(step);
        };
        let snapshot = || comparison.clone();
        let length_ms = comparison.until_ms - comparison.since_ms;
        let is_over = length_ms >= rules.verify_ms;
        let blames_backend = matches!(rollout.reason, Some(RolloutReason::Backend { .. }));
        let is_recheck_due =
            blames_backend && length_ms >= rules.verify_ms.min(RECHECK_INTERVAL_MS);
        let checks = check_status(rollout, self.state, self.observed.checks);
        let is_check_paused =
            matches!(rollout.reason, Some(RolloutReason::CheckUnreachable { .. }));
        match (verdict, &checks) {
            (JudgeVerdict::Worse(reason), _) | (_, CheckStatus::Failed(reason)) => {
                return Some(RolloutStep::Fail(reason.clone(), Some(snapshot())));
            }
            _ if awaits_operator => return self.awaiting_operator(judgement?),
            (_, CheckStatus::Unreachable(reason)) if !is_check_paused => {
                return Some(RolloutStep::Observe(Some(reason.clone()), snapshot()));
            }
            (_, CheckStatus::Unreachable(_) | CheckStatus::Pending) if is_check_paused => {
                return self.report(comparison, SLOW_REPORT_INTERVAL_MS);
            }
            _ if is_check_paused => return Some(RolloutStep::Observe(None, snapshot())),
            _ => {}
        }
        Some(match verdict {
            JudgeVerdict::Outage(reason) if is_over || is_recheck_due => {
                RolloutStep::Observe(Some(reason.clone()), snapshot())
            }
            _ if is_recheck_due => RolloutStep::Observe(None, snapshot()),
            _ if !is_over => return self.report(comparison, REPORT_INTERVAL_MS),
            // Do not report a lack of traffic until the external checks have passed, because that report lets an operator approve
            // the batch.
            _ if comparison.quiet && checks != CheckStatus::Passed => return None,
            JudgeVerdict::Undecided => return self.report(comparison, REPORT_INTERVAL_MS),
            JudgeVerdict::Idle(reason) => RolloutStep::Fail(reason.clone(), Some(snapshot())),
            JudgeVerdict::Quiet if rules.when_quiet == LowTrafficAction::Wait => {
                let is_reported = rollout.waits_for_traffic();
                return self.report(
                    comparison,
                    if is_reported {
                        SLOW_REPORT_INTERVAL_MS
                    } else {
                        0
                    },
                );
            }
            _ if checks != CheckStatus::Passed => {
                return self.report(comparison, REPORT_INTERVAL_MS);
            }
            _ => RolloutStep::Pass(Some(snapshot())),
        })
    }

    /// A stored suspicion blocks approval, so it is reported as soon as it begins or ends. It also restarts a long comparison,
    /// whose healthy traffic would dilute the new failures, and whose old failures would block approval indefinitely.
    fn awaiting_operator(&self, judgement: &RolloutJudgement) -> Option<RolloutStep> {
        let comparison = &judgement.comparison;
        let is_guarded = self.rollout.phase == RolloutPhase::AwaitingApproval;
        let is_suspected = judgement.details.suspicion().is_some();
        let is_long = comparison.until_ms - comparison.since_ms >= MIN_RESTARTED_WAIT_MS;
        if is_guarded && is_suspected && is_long {
            return Some(RolloutStep::Observe(
                self.rollout.reason.clone(),
                comparison.clone(),
            ));
        }
        let was_suspected = self.state.suspicion_before_approval(self.rollout).is_some();
        let interval_ms = if is_guarded && (is_suspected || was_suspected) {
            REPORT_INTERVAL_MS
        } else {
            SLOW_REPORT_INTERVAL_MS
        };
        self.report(comparison, interval_ms)
    }

    fn report(&self, comparison: &TrafficComparison, interval_ms: u64) -> Option<RolloutStep> {
        let last = self.rollout.comparison();
        let is_due = last.is_none_or(|last| {
            // A new leader reports at once, because approval waits for that.
            comparison.until_ms >= last.until_ms + interval_ms
                || last.until_ms < self.observed.leading_since_ms
        });
        is_due.then(|| RolloutStep::Report(comparison.clone()))
    }

    /// Monitors a completed rollout. With no old node left as a baseline, a failing backend is indistinguishable from a faulty
    /// version. So findings about responses only raise an alarm, and only findings that no backend can cause, such as crashes,
    /// trigger an automatic rollback.
    fn watching(&self, until_ms: Millis) -> Option<RolloutStep> {
        if self.now >= until_ms {
            return Some(RolloutStep::EndWatch);
        }
        let judgement =
            (self.observed.judgement).filter(|it| it.verdict != JudgeVerdict::NoSamples)?;
        let comparison = &judgement.comparison;
        let finding = match &judgement.verdict {
            JudgeVerdict::Worse(reason) => Some(reason.clone()),
            _ => None,
        };
        let has_alarm = self.rollout.reason.is_some();
        let window_ms = if has_alarm {
            RECHECK_INTERVAL_MS
        } else {
            WATCH_WINDOW_MS
        };
        let is_over = comparison.until_ms - comparison.since_ms >= window_ms;
        match finding {
            Some(reason) if reason.subject().is_none() && self.rollout.rolls_back() => {
                Some(RolloutStep::Fail(reason, Some(comparison.clone())))
            }
            finding if is_over || (finding.is_some() && !has_alarm) => {
                Some(RolloutStep::Observe(finding, comparison.clone()))
            }
            _ => self.report(comparison, SLOW_REPORT_INTERVAL_MS),
        }
    }
}
