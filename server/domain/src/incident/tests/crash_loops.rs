//! Tests of ephemeral nodes that die and are replaced.

use super::*;
use crate::{GatewayKind, HealthSymptom, NodeProfile, NodeRegistration, NodeState};

const DETECTION_MS: u64 = 18_000;

impl SimulatedLeader {
    fn start_container(&mut self, number: u128) {
        self.group.apply(Command::RegisterNodeWith {
            registration: NodeRegistration {
                node_id: id(number),
                store_id: uuid::Uuid::from_u128(number),
                fleet: FleetName::default_fleet(),
                name: format!("container-{number}"),
                gateway_address: String::new(),
                gossip_address: String::new(),
                gateway: GatewayKind::Embedded,
                gateway_version: String::new(),
                version: String::new(),
                lease_until_ms: u64::MAX,
            },
            profile: NodeProfile {
                ephemeral: true,
                ..NodeProfile::default()
            },
        });
    }

    pub(super) fn set_states(&mut self, number: u128, states: &[NodeState]) {
        for to in states {
            let node = self.group.state.node(id(number)).expect("a node");
            self.group.apply(Command::SetNodeState {
                node_id: node.id,
                from: node.state,
                from_since_ms: node.state_since_ms,
                to: *to,
                reason: String::new(),
            });
        }
    }

    /// Replaces the first node, and then each replacement, before the manager has noticed its end.
    fn replace_containers(&mut self, lifetime_ms: u64, count: u128, end: &[NodeState]) {
        self.set_states(1, &[NodeState::Removed]);
        self.start_container(10);
        self.group.advance(DETECTION_MS);
        for number in 10..10 + count {
            self.group.advance(lifetime_ms - DETECTION_MS);
            self.start_container(number + 1);
            self.group.advance(DETECTION_MS);
            self.set_states(number, end);
        }
    }

    /// Returns the number of crashes, and whether they left the fleet empty.
    fn crash_loop(&self) -> Option<(u64, bool)> {
        let mut findings = self.health().findings.into_iter();
        findings.find_map(|it| match it.symptom {
            HealthSymptom::CrashLoop {
                crashes,
                is_fleet_wide,
            } => Some((crashes, is_fleet_wide)),
            _ => None,
        })
    }
}

const CRASH: &[NodeState] = &[NodeState::Unreachable, NodeState::Removed];

#[test]
fn containers_that_die_in_turn_are_a_crash_loop_and_an_outage_without_another_node() {
    for lifetime_ms in [20_000, 3 * MINUTE_MS] {
        for is_alone in [false, true] {
            let mut leader = SimulatedLeader::new();
            if is_alone {
                leader.set_states(2, &[NodeState::Removed]);
            }
            leader.replace_containers(lifetime_ms, 3, CRASH);
            assert_eq!(leader.crash_loop(), Some((3, is_alone)));
            leader.serve(7 * MINUTE_MS, traffic(HEALTHY));
            assert!(!leader.only_incident("nodes-crashing").is_open());
            leader.set_states(13, CRASH);
            assert_eq!(leader.crash_loop(), None);
        }
    }
}

#[test]
fn two_crashes_clean_stops_and_nodes_that_return_are_no_crash_loop() {
    let returning = [
        NodeState::Unreachable,
        NodeState::Active,
        NodeState::Removed,
    ];
    for (count, end) in [(2, CRASH), (5, &[NodeState::Removed]), (5, &returning)] {
        let mut leader = SimulatedLeader::new();
        leader.replace_containers(MINUTE_MS, count, end);
        assert_eq!(leader.crash_loop(), None, "{end:?}");
    }
}

#[test]
fn containers_of_one_generation_are_no_crash_loop() {
    let mut leader = SimulatedLeader::new();
    for number in 1..=2 {
        leader.set_states(number, &[NodeState::Removed]);
    }
    for number in 10..13 {
        leader.start_container(number);
        leader.group.advance(10_000);
    }
    for number in 10..13 {
        leader.group.advance(MINUTE_MS);
        leader.set_states(number, CRASH);
    }
    assert_eq!(leader.crash_loop(), None);
}
