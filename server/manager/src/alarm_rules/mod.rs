//! Alarm rules. This module collects all alarms, and has the rules about managers and nodes.

mod access;
mod changes;
pub mod clock_problems;
mod conditions;
pub mod duplicate_ids;
pub mod ejected_hosts;
mod empty_fleets;
mod evidence;
mod expiring_keys;
mod fleet_health;
pub mod health;
mod ignored_features;
mod node_certificates;
pub mod node_conditions;
mod outdated_variables;
mod rollouts;
mod stale_names;

use krakend_alerting::gateway_cause;
use krakend_domain::IncidentCause;
use krakend_gateway::samples::RejectionReason;
use std::{collections::BTreeMap, sync::Arc};

use krakend_alerting::{ActiveAlarm, AlarmKind};
use krakend_domain::{ClusterState, IncidentValue, NodeId, NodeState, plural};
use krakend_gossip::GossipHandle;
use krakend_raft::{AlarmKind as RaftAlarmKind, GroupHandle, StateView};
use uuid::Uuid;

use crate::{
    alarm::AlarmReport,
    backups, budget, clock, control, epoch,
    group_metrics::{
        self, MetricsCollector,
        alarm::{FLEET_MISSING, NO_SEAT},
    },
    incidents::IncidentView,
    licensing::LicenseService,
    nodes::NodeServiceContext,
    plain_callers, restore_review,
    settings::ManagerConfig,
    trust::CredentialStore,
};

pub use evidence::collect_evidence;

/// The manager's components that alarm rules read, besides the replicated state.
pub struct AlarmContext {
    pub settings: Arc<ManagerConfig>,
    pub group: GroupHandle,
    pub gossip: GossipHandle,
    pub trust: Arc<CredentialStore>,
    pub nodes: Arc<NodeServiceContext>,
    pub licensing: Arc<LicenseService>,
    pub metrics: Arc<MetricsCollector>,
    pub health: health::HealthCache,
}

/// A manager whose alarms are listed.
struct AlarmManagerInfo {
    name: String,
    id: Uuid,
    voter: bool,
}

/// Evaluates every rule.
pub fn evaluate_rules(context: &AlarmContext, view: &StateView) -> AlarmReport {
    AlarmReport {
        alarms: all_alarms(context, view),
        conditions: conditions::evaluate(context, view),
    }
}

/// The stored incidents, with this manager's current observations.
pub fn incident_view<'a>(context: &AlarmContext, view: &'a StateView) -> IncidentView<'a> {
    incident_view_of(view, evaluate_rules(context, view))
}

pub fn incident_view_of(view: &StateView, report: AlarmReport) -> IncidentView<'_> {
    IncidentView::new(
        &view.state,
        clock::group_time_ms(&view.state),
        report.into_problems(),
    )
}

/// Evaluates the rules whose results are listed as alarms.
pub fn all_alarms(context: &AlarmContext, view: &StateView) -> Vec<ActiveAlarm> {
    let state: &ClusterState = &view.state;
    let alarms = [
        backups::alarm(&context.settings, state),
        restore_review::alarm(state),
        plain_callers::alarm(state, clock::group_time_ms(state)),
        epoch::alarm(
            &context.group,
            &context.gossip,
            &context.nodes.newest_applied,
            state,
        ),
        node_certificates::alarm(context, state),
    ];
    let mut alarms: Vec<_> = alarms.into_iter().flatten().collect();
    alarms.extend(rollouts::alarms(state, clock::group_time_ms(state)));
    // Without a leader, no node can deliver statistics.
    let health = health::alarms(context, state).into_iter();
    alarms.extend(
        health
            .filter(|it| view.leader.is_some() || it.kind() != AlarmKind::StatisticsSilent.name()),
    );
    alarms.extend(budget::alarms(state, clock::group_time_ms(state)));
    alarms.extend(clock_problems::alarms(context, view));
    alarms.extend(crate::licensing::alarms(&context.licensing, view));
    alarms.extend(gossip_blocked_alarm(&view.state));
    alarms.extend(drift_alarm(&view.state));
    alarms.extend(node_conditions::alarms(
        state,
        context.settings.contact_loss(),
        clock::group_time_ms(state),
    ));
    let outdated = &context.nodes.sessions.outdated_nodes;
    alarms.extend(outdated.too_old_alarms(std::time::Instant::now(), clock::group_time_ms(state)));
    alarms.extend(ejected_hosts::alarms(&view.state));
    alarms.extend(stale_names::alarms(
        state,
        &context.nodes.sessions.stale_names(),
        clock::group_time_ms(state),
    ));
    alarms.extend(access::alarms(state, clock::group_time_ms(state)));
    alarms.extend(expiring_keys::alarms(state, clock::group_time_ms(state)));
    alarms.extend(changes::failures(state, clock::group_time_ms(state)));
    alarms.extend(changes::rolled_back_sources(state));
    alarms.extend(not_serving_alarms(&view.state, |id| {
        context.nodes.sessions.info(id).is_some_and(|it| !it.ready)
    }));
    alarms.extend(duplicate_ids::alarms(context, view));
    alarms.extend(manager_alarms(context));
    alarms.extend(wrong_address_alarms(context));
    alarms.extend(control::left_out_alarm(
        &context.group,
        &context.gossip,
        view,
    ));
    alarms
}

/// The alarms that each manager reports about itself. Any manager can list all of them.
pub fn manager_alarms(context: &AlarmContext) -> Vec<ActiveAlarm> {
    let members = context.group.status().members.into_iter();
    let mut managers: Vec<_> = members
        .map(|it| AlarmManagerInfo {
            name: it.node.name,
            id: it.id,
            voter: it.voter,
        })
        .collect();
    let me = context.group.identity().manager_id;
    // A manager that is waiting to join is not a member yet, but must still show its own alarms.
    if !managers.iter().any(|it| it.id == me) {
        managers.push(AlarmManagerInfo {
            name: context.settings.name.clone(),
            id: me,
            voter: false,
        });
    }
    managers.sort_by(|a, b| a.name.cmp(&b.name));
    with_manager_names(&managers, &group_metrics::alarms(&context.metrics))
}

/// Alarms for managers that cannot be reached at their `advertise` address.
pub fn wrong_address_alarms(context: &AlarmContext) -> impl Iterator<Item = ActiveAlarm> {
    let members = context.group.status().members.into_iter();
    members.filter_map(|member| {
        let wrong = member.wrong_address?;
        let since_ms = clock::now_ms().saturating_sub(wrong.duration.as_millis() as u64);
        let error = krakend_raft::MembershipError::WrongAddress {
            name: member.node.name.clone(),
            address: wrong.address,
            error: wrong.error,
        };
        Some(
            ActiveAlarm::new(AlarmKind::WrongAddress, since_ms, error.to_string())
                .manager(&member.node.name),
        )
    })
}

/// Prefixes each reported alarm with its manager's name, unless the alarm is about nodes. Ignores reports from managers that are
/// not in `managers`.
fn with_manager_names(
    managers: &[AlarmManagerInfo],
    reported: &group_metrics::alarm::AlarmsByManager,
) -> Vec<ActiveAlarm> {
    let mut alarms = Vec::new();
    let mut low_disks = Vec::new();
    for manager in managers {
        for alarm in reported.get(&manager.id).into_iter().flatten() {
            if manager.voter && alarm.kind == RaftAlarmKind::DiskLow.as_str() {
                low_disks.push((alarm.since_ms, manager.name.as_str()));
            }
            let is_about_nodes = [NO_SEAT, FLEET_MISSING].contains(&alarm.kind.as_str());
            alarms.push(if is_about_nodes {
                ActiveAlarm::reported(&alarm.kind, alarm.since_ms, &alarm.message)
            } else {
                let description = format!("{}: {}", manager.name, alarm.message);
                ActiveAlarm::reported(&alarm.kind, alarm.since_ms, description)
                    .manager(&manager.name)
            });
        }
    }
    let voters = managers.iter().filter(|it| it.voter).count();
    alarms.extend(disk_low_majority_alarm(voters, low_disks));
    alarms
}

/// Raises an alarm if the voters with enough disk space are not a majority. Any leader then rejects ordinary writes, even if its
/// own disk has space. `low_disks` holds the alarm's start time and the name of each voter that is low on space.
fn disk_low_majority_alarm(voters: usize, mut low_disks: Vec<(u64, &str)>) -> Option<ActiveAlarm> {
    let threshold = voters - voters / 2;
    // With a single voter, that manager's own disk alarm is enough.
    if voters < 2 || low_disks.len() < threshold {
        return None;
    }
    let names: Vec<_> = low_disks.iter().map(|(_, name)| *name).collect();
    let message = format!(
        "the group refuses ordinary writes: the disks of {} are nearly full, and the others are not a majority; free some space",
        names.join(", ")
    );
    low_disks.sort_unstable();
    Some(ActiveAlarm::new(
        AlarmKind::DiskLowMajority,
        low_disks[threshold - 1].0,
        message,
    ))
}

/// One alarm for all nodes that have a session but cannot be reached by gossip.
pub fn gossip_blocked_alarm(state: &ClusterState) -> Option<ActiveAlarm> {
    let blocked = state.nodes().filter_map(|node| {
        let note = state.gossip_blockage(node.id)?;
        Some((note.gossip_blocked_since_ms, node.name.as_str()))
    });
    let blocked: Vec<_> = blocked.collect();
    let since_ms = blocked.iter().map(|(since_ms, _)| *since_ms).min()?;
    let names: Vec<_> = blocked.iter().take(5).map(|(_, name)| *name).collect();
    let more = if blocked.len() > 5 { " and others" } else { "" };
    Some(ActiveAlarm::new(
        AlarmKind::GossipBlocked,
        since_ms,
        format!(
            "gossip does not reach {} with a working session ({}{more}): open UDP port 7000 between managers and nodes, in both directions, or set `gossip: false` on these nodes",
            plural(blocked.len(), "node"),
            names.join(", ")
        ),
    ))
}

/// One alarm for all running nodes whose gateway configuration file was modified externally.
pub fn drift_alarm(state: &ClusterState) -> Option<ActiveAlarm> {
    let running = state
        .nodes()
        .filter(|node| matches!(node.state, NodeState::Active | NodeState::Unreachable));
    let drifted = running.filter_map(|node| {
        let drift = state.drift(node.id)?;
        Some((drift.found_ms, node))
    });
    let drifted: Vec<_> = drifted.collect();
    let since_ms = drifted.iter().map(|(since_ms, _)| *since_ms).min()?;
    let names = drifted.iter().take(5).map(|(_, node)| node.name.as_str());
    let names: Vec<_> = names.collect();
    // The alarm names a fleet only if all drifted nodes belong to it.
    let fleet = &drifted[0].1.fleet;
    let is_single_fleet = drifted.iter().all(|(_, node)| node.fleet == *fleet);
    let more = if drifted.len() > 5 { " and others" } else { "" };
    let description = format!(
        "the gateway's file was changed on {} ({}{more})",
        plural(drifted.len(), "node"),
        names.join(", ")
    );
    let alarm = ActiveAlarm::new(AlarmKind::Drift, since_ms, description)
        .value(IncidentValue::count(drifted.len() as u64));
    let alarm =
        alarm.advice(": `nodes show NODE` names the file; `nodes restart NODE` restores it");
    Some(if is_single_fleet {
        alarm.fleet(fleet)
    } else {
        alarm
    })
}

/// Active nodes that refuse their version and have no other to serve, one alarm for each fleet.
pub fn not_serving_alarms(
    state: &ClusterState,
    is_not_ready: impl Fn(NodeId) -> bool,
) -> Vec<ActiveAlarm> {
    let mut fleets = BTreeMap::<_, Vec<_>>::new();
    for node in state.nodes().filter(|it| it.state == NodeState::Active) {
        if node.refusal.is_some()
            && let Some(refusal) = node.refusal_of(state.order(node).version)
            && state.draining(node.id).is_none()
            && is_not_ready(node.id)
        {
            let nodes = fleets.entry(&node.fleet).or_default();
            nodes.push((node.name.as_str(), refusal));
        }
    }
    let alarms = fleets.into_iter().filter_map(|(fleet, nodes)| {
        let (name, refusal) = nodes.iter().min_by_key(|(_, refusal)| refusal.at_ms)?;
        Some(
            ActiveAlarm::new(
                AlarmKind::NodeNotServing,
                refusal.at_ms,
                format!(
                    "fleet {fleet}: nothing is served by {}; {name} refuses v{}: {}",
                    plural(nodes.len(), "node"),
                    refusal.number,
                    refusal.text
                ),
            )
            .fleet(fleet)
            .value(IncidentValue::count(nodes.len() as u64))
            .cause(Some(rejection_cause(RejectionReason::NoConfiguration)))
            .critical_if(state.undrained_nodes(fleet).all(|it| is_not_ready(it.id))),
        )
    });
    alarms.collect()
}

/// The cause that the failing requests of these nodes get too.
fn rejection_cause(reason: RejectionReason) -> IncidentCause {
    gateway_cause(&reason.name(), reason.title())
}

/// The message of an alarm that makes this manager unfit to serve requests, if there is one.
pub fn not_ready_reason(context: &AlarmContext) -> Option<String> {
    let mut alarms = context.group.alarms().into_iter();
    alarms
        .find(|alarm| {
            matches!(
                alarm.kind,
                RaftAlarmKind::ReplacingOldId | RaftAlarmKind::StateDiverged
            )
        })
        .map(|alarm| alarm.message)
}

#[cfg(test)]
mod tests {
    use krakend_domain::{
        Command, Digest, FileDrift, GatewayKind, IncidentSeverity, NodeRegistration, RolloutOptions,
    };

    use super::*;
    use crate::{
        group_metrics::alarm::ManagerAlarm,
        test_support::{NODE, TestGroup, registration},
    };

    /// Returns each alarm's kind and message when the given managers, out of four, report low disk space. The fourth is a
    /// learner.
    fn alarms_for(low_disks: &[u128]) -> Vec<(String, String)> {
        let managers = [1, 2, 3, 4].map(|n| AlarmManagerInfo {
            name: format!("m{n}"),
            id: Uuid::from_u128(n),
            voter: n < 4,
        });
        let disk_low = |n: u128| ManagerAlarm {
            kind: "disk-low".into(),
            message: "make room".into(),
            since_ms: n as u64 * 1_000,
        };
        let reported = low_disks
            .iter()
            .map(|n| (Uuid::from_u128(*n), vec![disk_low(*n)]));
        let alarms = with_manager_names(&managers, &reported.collect()).into_iter();
        alarms.map(|it| (it.kind().into(), it.message())).collect()
    }

    #[test]
    fn alarms_are_listed_once_with_the_manager_name_and_only_for_current_members() {
        let alarm = |name: &str| ("disk-low".to_owned(), format!("{name}: make room"));
        assert_eq!(alarms_for(&[]), []);
        assert_eq!(alarms_for(&[9, 3]), [alarm("m3")]);
        assert_eq!(
            alarms_for(&[4, 1]),
            [alarm("m1"), alarm("m4")],
            "one has no vote"
        );
    }

    #[test]
    fn lacking_a_majority_with_disk_space_raises_a_separate_alarm() {
        let all = alarms_for(&[3, 2]);
        assert_eq!(all.len(), 3, "{all:?}");
        let (kind, message) = &all[2];
        assert_eq!(kind, "disk-low-majority");
        assert!(message.contains("the disks of m2, m3 are"), "{message}");
        let since = disk_low_majority_alarm(3, vec![(9, "a"), (1, "b"), (5, "c")]);
        assert_eq!(since.map(|it| it.observation.since_ms), Some(5));
        assert_eq!(
            disk_low_majority_alarm(1, vec![(1, "a")]),
            None,
            "it says so"
        );
        assert!(disk_low_majority_alarm(2, vec![(1, "a")]).is_some());
    }

    #[test]
    fn a_node_that_was_stopped_has_no_drift_to_mend() {
        let mut group = TestGroup::bootstrapped(GatewayKind::Embedded);
        group.apply(Command::ReportDrift {
            node_id: NODE,
            drift: Some(FileDrift {
                found_ms: 0,
                file: "/x/gateway-1.json".into(),
                expected: Digest([1; 32]),
                found: None,
                reason: "deleted by hand".into(),
            }),
        });
        let alarm = drift_alarm(&group.state).expect("it is told");
        assert_eq!(
            crate::alarm::to_api_alarm(&alarm).fleet.as_deref(),
            Some("default")
        );
        group.apply(Command::LeaveNode {
            node_id: NODE,
            hold_seat: true,
        });
        assert_eq!(drift_alarm(&group.state), None);
    }

    #[test]
    fn a_node_that_refuses_its_version_is_an_alarm_only_while_it_serves_no_other() {
        let mut group = TestGroup::bootstrapped(GatewayKind::Embedded);
        group.publish(RolloutOptions::default());
        assert_eq!(not_serving_alarms(&group.state, |_| true), []);
        group.acknowledge(1, Some("a secret is missing"));
        assert_eq!(not_serving_alarms(&group.state, |_| false), []);
        let alarms = not_serving_alarms(&group.state, |_| true);
        let messages: Vec<_> = alarms.iter().map(|it| it.message()).collect();
        assert_eq!(
            messages,
            [
                "fleet default: nothing is served by 1 node; node, one refuses v1: a secret is missing"
            ]
        );
        assert_eq!(alarms[0].observation.severity, IncidentSeverity::Critical);
        group.apply(Command::RegisterNode(NodeRegistration {
            node_id: NodeId(Uuid::from_u128(9)),
            ..registration(GatewayKind::Embedded)
        }));
        let alarms = not_serving_alarms(&group.state, |id| id == NODE);
        assert_eq!(alarms[0].observation.severity, IncidentSeverity::Warning);
    }
}
