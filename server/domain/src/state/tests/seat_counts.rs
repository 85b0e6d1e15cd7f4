//! Tests that the incremental seat count always equals a scan of all nodes.

use super::*;
use crate::SeatStatus;

const NODES: u128 = 8;
const DAY: u64 = 86_400_000;

/// One randomly generated action that may affect the seat count.
#[derive(Clone, Debug)]
enum SeatTestStep {
    Join(u128),
    Leave(u128, bool),
    SetState(u128, NodeState),
    Tick,
    /// Advances the time far enough for the records of removed nodes to be pruned.
    LongIdle,
    /// The clock jumps ahead, and an operator confirms (`true`) or resets it, which shifts stored timestamps.
    ClockJump(bool),
    /// The state is rebuilt from its records, as when a manager restarts.
    Reload,
}

fn any_step() -> impl Strategy<Value = SeatTestStep> {
    let node = || 1..=NODES;
    let state = prop_oneof![
        Just(NodeState::Active),
        Just(NodeState::Unreachable),
        Just(NodeState::Down),
        Just(NodeState::Removed),
    ];
    prop_oneof![
        4 => node().prop_map(SeatTestStep::Join),
        3 => (node(), any::<bool>()).prop_map(|(node, hold)| SeatTestStep::Leave(node, hold)),
        4 => (node(), state).prop_map(|(node, to)| SeatTestStep::SetState(node, to)),
        1 => Just(SeatTestStep::Tick),
        1 => Just(SeatTestStep::LongIdle),
        1 => any::<bool>().prop_map(SeatTestStep::ClockJump),
        1 => Just(SeatTestStep::Reload),
    ]
}

fn apply_step(group: &mut TestCluster, step: SeatTestStep) {
    match step {
        SeatTestStep::Join(node) => drop(group.join(node)),
        SeatTestStep::Leave(node, hold_seat) => drop(group.apply(Command::LeaveNode {
            node_id: id(node),
            hold_seat,
        })),
        SeatTestStep::SetState(node, to) => {
            let Some(record) = group.state.node(id(node)).cloned() else {
                return;
            };
            drop(group.apply(Command::SetNodeState {
                node_id: id(node),
                from: record.state,
                from_since_ms: record.state_since_ms,
                to,
                reason: "test".into(),
            }));
        }
        SeatTestStep::Tick => drop(group.apply(Command::Tick)),
        SeatTestStep::LongIdle => group.advance(2 * DAY),
        SeatTestStep::ClockJump(is_confirmed) => {
            group.now += 400 * DAY;
            drop(group.apply(Command::Tick));
            drop(group.apply(if is_confirmed {
                Command::ConfirmClock { by: "test".into() }
            } else {
                Command::Tick
            }));
            if !is_confirmed {
                group.now -= 400 * DAY;
                drop(group.apply(Command::ResetClock { by: "test".into() }));
            }
        }
        SeatTestStep::Reload => {
            let loaded = ClusterState::from_records(snapshot(&group.state));
            group.state = loaded.expect("its own records");
        }
    }
}

fn count_by_scan(state: &ClusterState, now: u64) -> u32 {
    let now = state.decision_time(now);
    state.nodes().filter(|node| node.seat.is_taken(now)).count() as u32
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(256))]

    #[test]
    fn the_incremental_seat_count_equals_a_scan_of_all_nodes(
        steps in proptest::collection::vec((0..200_000u64, any_step()), 1..60),
    ) {
        let mut group = TestCluster::bootstrapped();
        group.apply_ok(install_license(6, START + 4_000 * DAY));
        for (pause_ms, step) in steps {
            group.now += pause_ms;
            apply_step(&mut group, step);
            // Seat reservations expire without a command, so also check around each expiry time.
            let reservations = group.state.nodes().filter_map(|node| match node.seat {
                SeatStatus::HeldUntil(until) => Some(until),
                _ => None,
            });
            let boundaries: Vec<u64> = reservations.flat_map(|until| [until - 1, until]).collect();
            for now in [group.now, group.now + 300_000].into_iter().chain(boundaries) {
                prop_assert_eq!(group.state.seats_used(now), count_by_scan(&group.state, now), "at {}", now);
            }
        }
    }
}
