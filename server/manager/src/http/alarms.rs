//! What is wrong with managers, as they say it themselves, and with nodes.

use std::collections::BTreeMap;

use krakend_api as api;
use krakend_domain::{ClusterState, NodeId, NodeState, plural};
use krakend_raft::AlarmKind;
use uuid::Uuid;

use super::Api;
use crate::{clock, measure};

/// One of those whose alarms are told.
struct Manager {
    name: String,
    id: Uuid,
    voter: bool,
}

/// What each manager says is wrong with it, whoever of them is asked.
pub fn of_managers(api: &Api) -> Vec<api::Alarm> {
    let members = api.group.status().members.into_iter();
    let mut managers: Vec<_> = members
        .map(|it| Manager {
            name: it.node.name,
            id: it.id,
            voter: it.voter,
        })
        .collect();
    let me = api.group.identity().manager_id;
    // One that waits for its place is no member yet, and says so here.
    if !managers.iter().any(|it| it.id == me) {
        managers.push(Manager {
            name: api.settings.name.clone(),
            id: me,
            voter: false,
        });
    }
    managers.sort_by(|a, b| a.name.cmp(&b.name));
    named(&managers, &measure::alarms(&api.measure))
}

/// Managers whose `advertise` does not lead to them.
pub fn of_addresses(api: &Api) -> impl Iterator<Item = api::Alarm> {
    let members = api.group.status().members.into_iter();
    members.filter_map(|member| {
        let wrong = member.wrong_address?;
        let since_ms = clock::now_ms().saturating_sub(wrong.duration.as_millis() as u64);
        let error = krakend_raft::MembershipError::WrongAddress {
            name: member.node.name,
            address: wrong.address,
            error: wrong.error,
        };
        Some(api::Alarm {
            kind: "wrong-address".into(),
            message: error.to_string(),
            since: clock::rfc3339(since_ms),
            fleet: None,
        })
    })
}

/// By the managers' names, unless it is about nodes. Who is none of them is not told of.
fn named(managers: &[Manager], said: &measure::alarm::Alarms) -> Vec<api::Alarm> {
    let mut alarms = Vec::new();
    let mut low = Vec::new();
    for manager in managers {
        for alarm in said.get(&manager.id).into_iter().flatten() {
            if manager.voter && alarm.kind == AlarmKind::DiskLow.as_str() {
                low.push((alarm.since_ms, manager.name.as_str()));
            }
            let message = match alarm.kind == measure::alarm::NO_SEAT {
                true => alarm.message.clone(),
                false => format!("{}: {}", manager.name, alarm.message),
            };
            alarms.push(api::Alarm {
                kind: alarm.kind.clone(),
                message,
                since: clock::rfc3339(alarm.since_ms),
                fleet: None,
            });
        }
    }
    let voters = managers.iter().filter(|it| it.voter).count();
    alarms.extend(no_majority_has_room(voters, low));
    alarms
}

/// Then any leader refuses ordinary writes, also one whose own disk has room. `low`: since when, and who.
fn no_majority_has_room(voters: usize, mut low: Vec<(u64, &str)>) -> Option<api::Alarm> {
    let too_many = voters - voters / 2;
    // Of a single manager its own alarm says it.
    if voters < 2 || low.len() < too_many {
        return None;
    }
    let names: Vec<_> = low.iter().map(|(_, name)| *name).collect();
    let message = format!(
        "the group refuses ordinary writes: the disks of {} are nearly full, and the others are not a majority; free some space",
        names.join(", ")
    );
    low.sort_unstable();
    Some(api::Alarm {
        kind: "disk-low-majority".into(),
        message,
        since: clock::rfc3339(low[too_many - 1].0),
        fleet: None,
    })
}

/// Nodes that have a session and no gossip, in one alarm.
pub fn of_gossip(state: &ClusterState) -> Option<api::Alarm> {
    let noted = state.nodes().filter_map(|node| {
        let note = state.gossip_blockage(node.id)?;
        Some((note.gossip_blocked_since_ms, node.name.as_str()))
    });
    let noted: Vec<_> = noted.collect();
    let since_ms = noted.iter().map(|(since_ms, _)| *since_ms).min()?;
    let names: Vec<_> = noted.iter().take(5).map(|(_, name)| *name).collect();
    let more = if noted.len() > 5 { " and others" } else { "" };
    Some(api::Alarm {
        kind: "gossip-blocked".into(),
        message: format!(
            "gossip does not reach {} with a working session ({}{more}): open UDP port 7000 between managers and nodes, in both directions",
            plural(noted.len(), "node"),
            names.join(", ")
        ),
        since: clock::rfc3339(since_ms),
        fleet: None,
    })
}

/// Running nodes whose gateway's file somebody else has changed, in one alarm.
pub fn of_drift(state: &ClusterState) -> Option<api::Alarm> {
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
    // Of several fleets it is about none alone.
    let fleet = &drifted[0].1.fleet;
    let alone = drifted.iter().all(|(_, node)| node.fleet == *fleet);
    let more = if drifted.len() > 5 { " and others" } else { "" };
    Some(api::Alarm {
        kind: "drift".into(),
        message: format!(
            "the gateway's file was changed on {} ({}{more}): `nodes show NODE` names the file; `nodes restart NODE` restores it",
            plural(drifted.len(), "node"),
            names.join(", ")
        ),
        since: clock::rfc3339(since_ms),
        fleet: alone.then(|| fleet.to_string()),
    })
}

/// Active nodes that refuse their version and have no other to serve, one alarm for each fleet.
pub fn of_nodes_not_serving(
    state: &ClusterState,
    is_not_ready: impl Fn(NodeId) -> bool,
) -> Vec<api::Alarm> {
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
        Some(api::Alarm {
            kind: "node-not-serving".into(),
            message: format!(
                "fleet {fleet}: nothing is served by {}; {name} refuses v{}: {}",
                plural(nodes.len(), "node"),
                refusal.number,
                refusal.text
            ),
            since: clock::rfc3339(refusal.at_ms),
            fleet: Some(fleet.to_string()),
        })
    });
    alarms.collect()
}

/// Why this manager must not be asked at the moment, if so.
pub fn not_ready(api: &Api) -> Option<String> {
    let mut alarms = api.group.alarms().into_iter();
    alarms
        .find(|alarm| {
            matches!(
                alarm.kind,
                AlarmKind::ReplacingOldId | AlarmKind::StateDiverged
            )
        })
        .map(|alarm| alarm.message)
}

#[cfg(test)]
mod tests {
    use krakend_domain::{Command, Digest, FileDrift, GatewayKind, VersionPublication};

    use super::*;
    use crate::{
        measure::alarm::OwnAlarm,
        tested::{Group, NODE},
    };

    /// Managers of whom some say that their disks are nearly full; the last one has no vote.
    fn told(low: &[u128]) -> Vec<(String, String)> {
        let managers = [1, 2, 3, 4].map(|n| Manager {
            name: format!("m{n}"),
            id: Uuid::from_u128(n),
            voter: n < 4,
        });
        let disk_low = |n: u128| OwnAlarm {
            kind: "disk-low".into(),
            message: "make room".into(),
            since_ms: n as u64 * 1_000,
        };
        let said = low
            .iter()
            .map(|n| (Uuid::from_u128(*n), vec![disk_low(*n)]));
        let alarms = named(&managers, &said.collect()).into_iter();
        alarms.map(|it| (it.kind, it.message)).collect()
    }

    #[test]
    fn each_manager_s_alarms_are_told_once_with_its_name_and_none_of_who_has_left() {
        let alarm = |name: &str| ("disk-low".to_owned(), format!("{name}: make room"));
        assert_eq!(told(&[]), []);
        assert_eq!(told(&[9, 3]), [alarm("m3")]);
        assert_eq!(told(&[4, 1]), [alarm("m1"), alarm("m4")], "one has no vote");
    }

    #[test]
    fn that_no_majority_has_room_is_an_alarm_of_its_own() {
        let all = told(&[3, 2]);
        assert_eq!(all.len(), 3, "{all:?}");
        let (kind, message) = &all[2];
        assert_eq!(kind, "disk-low-majority");
        assert!(message.contains("the disks of m2, m3 are"), "{message}");
        let since = no_majority_has_room(3, vec![(9, "a"), (1, "b"), (5, "c")]);
        assert_eq!(since.map(|it| it.since), Some(clock::rfc3339(5)));
        assert_eq!(no_majority_has_room(1, vec![(1, "a")]), None, "it says so");
        assert!(no_majority_has_room(2, vec![(1, "a")]).is_some());
    }

    #[test]
    fn a_node_that_was_stopped_has_no_drift_to_mend() {
        let mut group = Group::begun(GatewayKind::Embedded);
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
        let alarm = of_drift(&group.state).expect("it is told");
        assert_eq!(alarm.fleet.as_deref(), Some("default"));
        group.apply(Command::LeaveNode {
            node_id: NODE,
            hold_seat: true,
        });
        assert_eq!(of_drift(&group.state), None);
    }

    #[test]
    fn a_node_that_refuses_its_version_is_an_alarm_only_while_it_serves_no_other() {
        let mut group = Group::begun(GatewayKind::Embedded);
        let digest = Digest([1; 32]);
        group.apply(Command::Publish(VersionPublication {
            fleet: "default".parse().expect("a name"),
            parent: None,
            digest,
            body: "{}".into(),
            size_bytes: 2,
            author: "admin".into(),
            message: String::new(),
        }));
        assert_eq!(of_nodes_not_serving(&group.state, |_| true), []);
        let meta = group.state.meta();
        group.apply(Command::AcknowledgeVersion {
            node_id: NODE,
            epoch: meta.epoch,
            generation: meta.generation,
            number: 1,
            digest,
            rendered: digest,
            refusal: Some("a secret is missing".into()),
        });
        assert_eq!(of_nodes_not_serving(&group.state, |_| false), []);
        let alarms = of_nodes_not_serving(&group.state, |_| true);
        let messages: Vec<_> = alarms.iter().map(|it| &it.message).collect();
        assert_eq!(
            messages,
            [
                "fleet default: nothing is served by 1 node; node, one refuses v1: a secret is missing"
            ]
        );
    }
}
