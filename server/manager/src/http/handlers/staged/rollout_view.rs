//! Converts staged rollouts to their API representation.

use krakend_api as api;
use krakend_domain::{
    BatchMember, ClusterState, ComparisonDetails, JudgeNote, NodeRecord, NodeState,
    ResponseMetrics, Rollout, RolloutAction, RolloutChange, RolloutFreeze, RolloutPhase,
    TrafficComparison, plural,
};

use super::{judge::to_api_settings, options::to_api_rules};
use crate::{
    clock::rfc3339,
    http::to_api,
    rollout_progress::{format_node_names, member_step, refusal, switched_counts},
};

pub fn freeze(freeze: &RolloutFreeze) -> api::Freeze {
    api::Freeze {
        by: freeze.by.clone(),
        reason: freeze.reason.clone(),
        since: rfc3339(freeze.since_ms),
    }
}

pub fn phase(state: &ClusterState, rollout: &Rollout) -> api::RolloutPhase {
    use api::RolloutPhase as ApiPhase;
    match rollout.phase {
        _ if rollout.is_paused() => ApiPhase::Paused,
        RolloutPhase::Preparing if state.awaits_review(rollout) => ApiPhase::AwaitingApproval,
        RolloutPhase::Preparing => ApiPhase::Pending,
        RolloutPhase::Switching if rollout.batch_index == 0 && rollout.rules.has_canary => {
            ApiPhase::Canary
        }
        RolloutPhase::Switching => ApiPhase::Rolling,
        RolloutPhase::Verifying => ApiPhase::Verifying,
        RolloutPhase::AwaitingApproval => ApiPhase::AwaitingApproval,
        RolloutPhase::Halted => ApiPhase::Halted,
        RolloutPhase::RollingBack => ApiPhase::RollingBack,
        RolloutPhase::RolledBack => ApiPhase::RolledBack,
        RolloutPhase::Complete => ApiPhase::Complete,
        RolloutPhase::Superseded => ApiPhase::Superseded,
    }
}

pub fn summary(state: &ClusterState, rollout: &Rollout) -> api::RolloutSummary {
    let (switched, nodes) = switched_counts(state, rollout);
    let (change, gateway) = match rollout.change {
        RolloutChange::Version => (api::RolloutChange::Version, None),
        RolloutChange::Restart => (api::RolloutChange::Restart, None),
        RolloutChange::Gateway(kind) => (api::RolloutChange::Gateway, Some(to_api::gateway(kind))),
    };
    let awaits_review = state.awaits_review(rollout);
    let actions = RolloutAction::ALL
        .into_iter()
        .filter(|action| state.allows(rollout, *action));
    let actions = actions.map(|action| match action {
        RolloutAction::Pause => api::RolloutAction::Pause,
        RolloutAction::Resume => api::RolloutAction::Resume,
        RolloutAction::Approve => api::RolloutAction::Approve,
        RolloutAction::Abort => api::RolloutAction::Abort,
        RolloutAction::Retry => api::RolloutAction::Retry,
    });
    let unconfirmed = state.unconfirmed_rollbacks(rollout);
    let notes = notes(state, rollout).map(|it| api::RolloutNote {
        kind: it.kind().into(),
        message: it.to_string(),
    });
    let blocking = blocking_nodes(state, rollout);
    api::RolloutSummary {
        blocking_nodes: blocking.iter().map(|it| it.name.clone()).collect(),
        not_judged: rollout.phase == RolloutPhase::Complete && rollout.is_unjudged(),
        notes: notes.collect(),
        unconfirmed_nodes: unconfirmed.iter().map(|it| it.name.clone()).collect(),
        id: rollout.id,
        fleet: rollout.fleet.to_string(),
        change,
        version: rollout.version,
        from_version: rollout.from,
        gateway,
        author: rollout.author.clone(),
        phase: phase(state, rollout),
        awaits_review,
        reviewed_by: state.reviewer(rollout).map(Into::into),
        changes: rollout.changes.iter().map(ToString::to_string).collect(),
        message: status_message(state, rollout, &unconfirmed),
        reason: rollout.reason.as_ref().map(|reason| api::RolloutReason {
            kind: reason.kind().into(),
            message: reason_text(state, rollout, reason),
            node: reason.node().map(|it| it.name.clone()),
            expect: reason.expectation().map(|it| it.to_string()),
        }),
        started_at: rfc3339(rollout.started_ms),
        ended_at: rollout.ended_ms.map(rfc3339),
        watched_until: rollout.watched_until_ms.map(rfc3339),
        nodes,
        nodes_switched: switched,
        actions: actions.collect(),
    }
}

/// The rollout of a rejected change stores only who has ended it.
fn reason_text(
    state: &ClusterState,
    rollout: &Rollout,
    reason: &krakend_domain::RolloutReason,
) -> String {
    let changes = rollout
        .changes
        .iter()
        .filter_map(|id| state.change(&rollout.fleet, *id).ok());
    for change in changes.filter(|change| change.rollout == Some(rollout.id)) {
        if let krakend_domain::ChangeStatus::Rejected { by, reason } = &change.status {
            return format!("{by} rejected it: {reason}");
        }
    }
    reason.to_string()
}

/// The judge's notes to display. A suspected regression is shown only while it extends the window or blocks approval.
fn notes<'s>(state: &'s ClusterState, rollout: &'s Rollout) -> impl Iterator<Item = &'s JudgeNote> {
    let is_undecided = matches!(
        rollout.phase,
        RolloutPhase::Verifying | RolloutPhase::AwaitingApproval
    );
    let notes = state.comparison_details(rollout).into_iter();
    let notes = notes.flat_map(|it| &it.1.notes);
    notes.filter(move |it| is_undecided || !matches!(it, JudgeNote::Suspected(_)))
}

/// The inactive nodes that block the rollout, because they exhaust `max_unavailable` or the current batch is still waiting for
/// one of them.
fn blocking_nodes<'s>(state: &'s ClusterState, rollout: &Rollout) -> Vec<&'s NodeRecord> {
    let nodes = rollout.members().filter_map(|it| state.node(it.id));
    let inactive: Vec<_> = nodes.filter(|it| it.state != NodeState::Active).collect();
    let batch = rollout.batches.get(rollout.batch_index).into_iter();
    let mut waiting = batch
        .flat_map(|it| it.members())
        .filter(|it| it.ordered.is_none());
    let is_blocked = inactive.len() >= rollout.rules.max_unavailable as usize
        || waiting.any(|member| inactive.iter().any(|it| it.id == member.id));
    if rollout.phase == RolloutPhase::Switching && is_blocked {
        inactive
    } else {
        Vec::new()
    }
}

fn status_message(state: &ClusterState, rollout: &Rollout, unconfirmed: &[&NodeRecord]) -> String {
    let (switched, nodes) = switched_counts(state, rollout);
    let blocking = blocking_nodes(state, rollout);
    let min_requests = state.judge_options(rollout).settings.min_requests();
    let comparison = rollout.comparison();
    let lacks_baseline = comparison.is_some_and(|it| it.lacks_baseline(min_requests));
    let is_extended =
        comparison.is_some_and(|it| it.until_ms >= it.since_ms + rollout.rules.verify_ms);
    let suspicion = notes(state, rollout).find(|it| matches!(it, JudgeNote::Suspected(_)));
    let subject = rollout.subject();
    let progress = format!("{switched} of {}", plural(nodes, "node"));
    let reason_suffix = rollout.reason.as_ref().map_or(String::new(), |reason| {
        format!(": {}", reason_text(state, rollout, reason))
    });
    let was_tried = rollout.members().any(|it| it.ordered.is_some()) || !unconfirmed.is_empty();
    let can_roll_back = rollout.change != RolloutChange::Restart;
    let target_suffix = match rollout.change {
        RolloutChange::Version => format!(" to v{}", rollout.from),
        _ => String::new(),
    };
    match rollout.phase {
        _ if rollout.is_paused() => format!("Paused {subject} on {progress}{reason_suffix}"),
        RolloutPhase::Preparing if state.awaits_review(rollout) => {
            format!("Waiting for a second person to approve {subject}, which no node has yet")
        }
        RolloutPhase::Preparing if rollout.is_parked() => {
            let mut changes = state.changes_in(rollout);
            match changes.find_map(|change| state.blocker(&rollout.fleet, change)) {
                Some(blocker) => format!("Queued {subject}, because {blocker}"),
                None => format!("Queued {subject}"),
            }
        }
        RolloutPhase::Preparing | RolloutPhase::Switching
            if nodes == 0 && rollout.change == RolloutChange::Version =>
        {
            format!("Waiting for a node with a seat to try {subject} on")
        }
        RolloutPhase::Preparing => format!("Preparing {subject} on {}", plural(nodes, "node")),
        RolloutPhase::Switching if !blocking.is_empty() => format!(
            "Holding {subject} on {progress} for unreachable {}, at most for the node deadline of {} s",
            format_node_names(&blocking),
            rollout.rules.node_deadline_ms / 1_000
        ),
        RolloutPhase::Switching if rollout.batch_index == 0 && rollout.rules.has_canary => {
            format!("Rolling out {subject} to the canary")
        }
        RolloutPhase::Switching => format!("Rolling out {subject}: on {progress}"),
        RolloutPhase::Verifying if rollout.waits_for_traffic() && lacks_baseline => format!(
            "Not judged: {subject} is on {progress}, and there are no other or earlier requests to compare with"
        ),
        RolloutPhase::Verifying if rollout.waits_for_traffic() => {
            format!("Waiting for traffic: too few requests to judge {subject} on {progress}")
        }
        RolloutPhase::Verifying if is_extended && suspicion.is_some() => {
            format!(
                "Verifying {subject} on {progress} for longer, because a difference may be chance"
            )
        }
        RolloutPhase::Verifying => match state.fleet_judge(&rollout.fleet).checks.len() {
            0 => format!("Verifying {subject} on {progress}"),
            checks => format!(
                "Verifying {subject} on {progress}, with {}",
                plural(checks, "external check")
            ),
        },
        RolloutPhase::AwaitingApproval if comparison.is_some_and(|it| it.quiet) => {
            format!("Waiting for approval of {subject}, which is on {progress} and not judged")
        }
        RolloutPhase::AwaitingApproval => {
            format!("Waiting for approval of {subject}, which is on {progress}")
        }
        RolloutPhase::Halted => format!("Halted {subject} on {progress}{reason_suffix}"),
        RolloutPhase::RollingBack | RolloutPhase::RolledBack if !was_tried => {
            format!("Stopped {subject} before any node switched{reason_suffix}")
        }
        RolloutPhase::RollingBack | RolloutPhase::RolledBack if !can_roll_back => {
            format!("Stopped {subject}{reason_suffix}")
        }
        RolloutPhase::RollingBack => {
            format!("Rolling {subject} back{target_suffix}{reason_suffix}")
        }
        RolloutPhase::RolledBack if !unconfirmed.is_empty() => {
            format!(
                "Could not roll {subject} back{target_suffix} on {}{reason_suffix}",
                format_node_names(unconfirmed)
            )
        }
        RolloutPhase::RolledBack => format!("Rolled {subject} back{target_suffix}{reason_suffix}"),
        RolloutPhase::Complete if rollout.is_watched() && rollout.reason.is_some() => {
            format!("Completed {subject}, but the fleet serves worse since{reason_suffix}")
        }
        RolloutPhase::Complete if rollout.is_unjudged() => {
            format!(
                "Completed {subject} on {}{}, not judged",
                plural(nodes, "node"),
                left_out_suffix(state, rollout)
            )
        }
        RolloutPhase::Complete => format!(
            "Completed {subject} on {}{}",
            plural(nodes, "node"),
            left_out_suffix(state, rollout)
        ),
        RolloutPhase::Superseded => format!("A newer publication replaced {subject}"),
    }
}

/// Names the nodes that lack the fleet's latest version because they are away.
fn left_out_suffix(state: &ClusterState, rollout: &Rollout) -> String {
    if !rollout.is_latest || rollout.change != RolloutChange::Version {
        return String::new();
    }
    let away = state.nodes_of(&rollout.fleet).filter(|it| {
        matches!(it.state, NodeState::Unreachable | NodeState::Down)
            && !it.serves(rollout.version, (0, 0))
    });
    match away.collect::<Vec<_>>().as_slice() {
        [] => String::new(),
        nodes => format!(", without unreachable {}", format_node_names(nodes)),
    }
}

pub fn full_view(state: &ClusterState, rollout: &Rollout) -> api::StagedRollout {
    let node = |member: &BatchMember| {
        let (node, step) = (state.node(member.id), member_step(state, rollout, member));
        let applied = node.and_then(|it| it.applied.as_ref());
        let applied = applied.filter(|_| step == api::RolloutStep::Applied);
        let applied_ms = member.applied_ms.or(applied.map(|it| it.at_ms));
        let ordered_ms = member.ordered.map(|(_, at_ms)| at_ms);
        api::RolloutNode {
            id: member.id.to_string(),
            name: member.name.clone(),
            node_state: to_api::node_state(node.map_or(NodeState::Removed, |it| it.state)),
            step,
            ordered_at: ordered_ms.map(rfc3339),
            took_ms: applied_ms
                .zip(ordered_ms)
                .map(|(to, from)| to.saturating_sub(from)),
            refusal: refusal(rollout, member).cloned(),
        }
    };
    let details = state.comparison_details(rollout);
    let details_of = |index| details.filter(|it| it.0 == index).map(|it| &it.1);
    let options = state.judge_options(rollout);
    let batches = rollout.batches.iter().enumerate();
    let batches = batches.map(|(index, batch)| api::RolloutBatch {
        nodes: batch.members.iter().map(node).collect(),
        passed: batch.passed,
        comparison: (batch.comparison.as_ref()).map(|it| comparison(it, details_of(index))),
    });
    // A new leader restarts the verification window.
    let since_ms = rollout.comparison().map_or(0, |it| it.since_ms);
    let until_ms = since_ms.max(rollout.since_ms) + rollout.rules.verify_ms;
    let until_ms = until_ms.max(rollout.warm_from_ms(state));
    api::StagedRollout {
        summary: summary(state, rollout),
        rules: to_api_rules(&rollout.rules),
        expected: options.expected.iter().map(ToString::to_string).collect(),
        judge: to_api_settings(&options.settings),
        urgent: rollout.options.urgent.clone(),
        batch: rollout.batch_index as u32,
        verifying_until: (rollout.phase == RolloutPhase::Verifying).then(|| rfc3339(until_ms)),
        batches: batches.collect(),
    }
}

fn comparison(it: &TrafficComparison, details: Option<&ComparisonDetails>) -> api::Comparison {
    let endpoints = it.endpoints.iter().enumerate();
    let endpoints = endpoints.map(|(index, it)| api::ComparedEndpoint {
        before: details
            .and_then(|it| it.endpoints_before.get(index))
            .map(compared_side),
        method: it.method.clone(),
        endpoint: it.path.clone(),
        new: compared_side(&it.new),
        old: compared_side(&it.old),
    });
    api::Comparison {
        since: rfc3339(it.since_ms),
        until: rfc3339(it.until_ms),
        before: details.map(|it| compared_side(&it.before)),
        against_before: it.against_history,
        quiet: it.quiet,
        new: compared_side(&it.new),
        old: compared_side(&it.old),
        endpoints: endpoints.collect(),
    }
}

fn compared_side(it: &ResponseMetrics) -> api::ComparedSide {
    api::ComparedSide {
        requests: it.requests,
        errors: it.errors,
        client_errors: it.client_errors,
        rejections: it.rejections,
        p99_ms: it.p99_us.map(|us| us as f64 / 1_000.0),
    }
}
