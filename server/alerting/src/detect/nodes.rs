//! The rules for each node: failures that its peers do not have, restarts, and missing statistics.

use krakend_domain::{
    EventKind, IncidentSubject, IncidentValue, MINUTE_MS, NodeRecord, NodeState, RolloutPhase,
};

use super::Detection;
use super::endpoints::{FailureClass, Strictness, Subject};
use super::signals;
use crate::classify::{HISTORY_MINUTES, NodeTraffic, Outcome, Outcomes, Period, node_endpoints};
use crate::diagnose::node_cause;
use crate::{AlarmKind, FleetContext};

/// An active node that reports no statistics for this long counts as silent.
pub const SILENCE_TIMEOUT_MS: u64 = 3 * MINUTE_MS;
pub(super) const RESTART_MINUTES: usize = 10;
const MAX_LISTED_NODES: usize = 5;

#[rustfmt::skip]
const NODE_CLASSES: [FailureClass; 3] = {
    use {AlarmKind::*, Outcome::*, Strictness::*};
    [
        FailureClass::new(NodeFailing, Outcomes::SERVER_ERRORS, Share, "requests fail, unlike on other nodes"),
        FailureClass::new(NodeHanging, Outcomes::ABANDONED, Dead, "clients give up before the response, unlike on other nodes"),
        FailureClass::new(NodeRefusing, Outcomes::of(&[Unauthorized, ClientError, Redirected]), DeadIfBusy, "requests get 4xx or a redirect, or fail in their TLS handshake, unlike on other nodes"),
    ]
};

pub(super) fn check(detection: &mut Detection<'_>) {
    let FleetContext {
        state, fleet, now, ..
    } = detection.context;
    // A node in a crash loop is unreachable for much of the time.
    let running = state
        .nodes_of(fleet)
        .filter(|node| matches!(node.state, NodeState::Active | NodeState::Unreachable));
    let nodes: Vec<_> = running
        .map(|node| {
            (
                node,
                NodeTraffic::read(state, fleet, node.id, RESTART_MINUTES, now),
            )
        })
        .collect();
    if let Some(limit) = detection.context.limits.individual_error_rate {
        for class in &NODE_CLASSES {
            check_outliers(detection, &nodes, class, limit);
        }
    }
    check_restarts(detection, &nodes);
    check_silence(detection);
}

fn check_outliers(
    detection: &mut Detection<'_>,
    nodes: &[(&NodeRecord, NodeTraffic)],
    class: &FailureClass,
    limit: f64,
) {
    let FleetContext {
        state, fleet, now, ..
    } = detection.context;
    let in_traffic = nodes
        .iter()
        .filter(|(node, _)| state.draining(node.id).is_none());
    let recent: Vec<_> = in_traffic
        .map(|(node, traffic)| {
            (
                node,
                Period::sum(
                    &traffic
                        .span
                        .periods(&traffic.totals[..signals::LASTING_PERIODS], class.outcomes),
                ),
            )
        })
        .collect();
    let all = recent
        .iter()
        .fold(Period::default(), |sum, (_, own)| sum + *own);
    for (node, own) in &recent {
        if !signals::is_outlier(*own, all) || is_failed_canary(detection.context, node) {
            continue;
        }
        let traffic = NodeTraffic::read(state, fleet, node.id, HISTORY_MINUTES, now);
        // A probe is all that a node gets before its balancer knows it.
        let is_busy = 2 * own.total * recent.len() as u64 >= all.total;
        let class = FailureClass {
            strictness: match class.strictness {
                Strictness::DeadIfBusy if is_busy && own.served < all.served / 10 => {
                    Strictness::Dead
                }
                Strictness::DeadIfBusy => Strictness::CollapseOnly,
                strictness => strictness,
            },
            ..*class
        };
        let subject = Subject {
            id: &IncidentSubject::Node(node.id),
            span: &traffic.span,
            history: &traffic.totals,
            limit,
            judges_share: true,
            find_endpoint: &|_| {
                let endpoints =
                    node_endpoints(state, fleet, node.id, now - MINUTE_MS, now).into_iter();
                endpoints
                    .max_by_key(|(_, counts)| counts.sum(class.outcomes))
                    .map(|(name, _)| name)
            },
        };
        class.check(detection, &subject);
    }
}

/// The rollout's own incident reports a canary that failed.
fn is_failed_canary(context: FleetContext<'_>, node: &NodeRecord) -> bool {
    let rollout = context.state.latest_rollout(context.fleet);
    rollout.is_some_and(|rollout| {
        rollout.phase == RolloutPhase::Halted
            && context.state.order(node).version != context.state.serving_version(context.fleet)
    })
}

fn check_restarts(detection: &mut Detection<'_>, nodes: &[(&NodeRecord, NodeTraffic)]) {
    let FleetContext { state, limits, .. } = detection.context;
    let is_restarting = |traffic: &NodeTraffic| {
        limits.restarts > 0 && traffic.restarts.iter().sum::<u64>() >= limits.restarts
    };
    let is_in_traffic = |node: &NodeRecord| state.draining(node.id).is_none();
    let has_stable_node = nodes
        .iter()
        .any(|(node, traffic)| is_in_traffic(node) && !is_restarting(traffic));
    let restarting: Vec<_> = nodes
        .iter()
        .filter(|(_, traffic)| is_restarting(traffic))
        .collect();
    let names: Vec<_> = restarting
        .iter()
        .map(|(node, _)| node.name.as_str())
        .collect();
    for (node, traffic) in &restarting {
        let restarts: u64 = traffic.restarts.iter().sum();
        let first = traffic
            .restarts
            .iter()
            .rposition(|count| *count > 0)
            .unwrap_or(0);
        let description = format!(
            "{}: its gateway restarted {restarts} times in ten minutes without being asked to",
            node.name
        );
        let alarm = detection
            .alarm(
                AlarmKind::GatewayRestarting,
                traffic.span.start_ms(first),
                description,
            )
            .subject(IncidentSubject::Node(node.id))
            .value(IncidentValue::count(restarts))
            .critical_if(!has_stable_node && is_in_traffic(node))
            .cause(node_cause(&names, "restarting"))
            .advice("; `nodes log` shows why");
        detection.add_alarm(alarm);
    }
}

fn check_silence(detection: &mut Detection<'_>) {
    let FleetContext {
        state, fleet, now, ..
    } = detection.context;
    let silent_since = |node: &NodeRecord| {
        node.reported_until_ms
            .unwrap_or(0)
            .max(node.state_since_ms)
            .max(node.joined_ms)
    };
    let active = state
        .nodes_of(fleet)
        .filter(|node| node.state == NodeState::Active);
    let silent: Vec<_> = active
        .filter(|node| now >= silent_since(node) + SILENCE_TIMEOUT_MS)
        .collect();
    let Some(since_ms) = silent.iter().map(|node| silent_since(node)).min() else {
        return;
    };
    let count = silent.len() as u64;
    let level = Period {
        bad: count,
        total: count,
        ..Period::default()
    };
    detection.record_level(AlarmKind::StatisticsSilent, &IncidentSubject::Fleet, level);
    // Nodes cannot report while there is no leader.
    let mut recent = state
        .events()
        .take_while(|event| event.time_ms + SILENCE_TIMEOUT_MS > now);
    if recent.any(|event| event.kind == EventKind::LeaderElected) {
        return;
    }
    let names: Vec<_> = silent
        .iter()
        .take(MAX_LISTED_NODES)
        .map(|node| node.name.as_str())
        .collect();
    let more = if silent.len() > names.len() {
        " and others"
    } else {
        ""
    };
    let description = format!(
        "{}{more}: active in fleet {fleet}, but sending no statistics, so this traffic is not counted",
        names.join(", ")
    );
    let alarm = detection.alarm(AlarmKind::StatisticsSilent, since_ms, description);
    detection.add_alarm(
        alarm
            .value(IncidentValue::count(count))
            .advice("; `nodes log` shows why"),
    );
}
