//! Tests of rollouts during which nodes join and leave the fleet.

use proptest::prelude::*;

use super::*;
use crate::{NodeLifeCycleTimeouts, NodeLiveness, plan_life_cycle};

fn with_approval() -> RolloutPolicy {
    RolloutPolicy {
        approval: Some(true),
        ..canary_of_one()
    }
}

impl TestFleet {
    /// Creates a fleet of ephemeral nodes that serve v1, with a rollout of v2 in its first verification window.
    fn with_pods(pods: usize, policy: RolloutPolicy) -> Self {
        let mut world = Self::new(0, Some(policy));
        (0..pods).for_each(|number| world.join(FIRST_POD + number));
        world.run_healthy(20);
        world
            .publish(2, RolloutOptions::default())
            .expect("published");
        world.run_healthy(20);
        world
    }

    fn switched_count(&self) -> usize {
        self.serving().iter().filter(|it| **it == 2).count()
    }

    fn canary(&self) -> usize {
        let rollout = self.rollout();
        let canary = rollout.members().next().expect("a canary");
        (0..).find(|it| id(*it) == canary.id).expect("a number")
    }
}

#[test]
fn a_rolling_restart_skips_neither_window_nor_approval() {
    for surges in [true, false] {
        let mut world = TestFleet::with_pods(3, with_approval());
        for number in FIRST_POD..FIRST_POD + 3 {
            if surges {
                world.join(number + 10);
                world.run_healthy(10);
                world.stop(number);
            } else {
                world.stop(number);
                world.run_healthy(10);
                world.join(number + 10);
            }
            world.settle();
            assert_eq!(
                (world.rollout().phase, world.switched_count()),
                (RolloutPhase::Verifying, 1)
            );
        }
        world.run_healthy(600);
        assert_eq!(world.rollout().phase, RolloutPhase::AwaitingApproval);
        world.stop(world.canary());
        world.run_healthy(30);
        assert_eq!(
            (world.rollout().phase, world.switched_count()),
            (RolloutPhase::Verifying, 1)
        );
        world.run_healthy(40);
        world.steer(RolloutAction::Approve).expect("approved");
        world.settle();
        assert_eq!(
            (world.rollout().phase, world.serving()),
            (RolloutPhase::Complete, vec![2, 2])
        );
        world.fail_over();
    }
}

#[test]
fn a_rollout_waits_while_the_fleet_has_no_node_and_plans_for_those_that_come() {
    for pods in [0, 3] {
        let mut world = TestFleet::with_pods(pods, with_approval());
        (0..pods).for_each(|number| world.stop(FIRST_POD + number));
        world.run_healthy(1_800);
        assert!(world.rollout().is_in_progress());
        (10..13).for_each(|number| world.join(FIRST_POD + number));
        world.run_healthy(120);
        assert_eq!(
            (world.rollout().phase, world.switched_count()),
            (RolloutPhase::AwaitingApproval, 1)
        );
    }
}

#[test]
fn a_rollout_that_verifies_nothing_completes_without_nodes() {
    let bundle = RolloutOptions {
        needs_preparing: true,
        ..RolloutOptions::default()
    };
    let urgent = RolloutOptions {
        urgent: Some("a leak".into()),
        ..RolloutOptions::default()
    };
    for (policy, options) in [(None, bundle), (Some(with_approval()), urgent)] {
        let mut world = TestFleet::new(0, policy);
        world.publish(2, options).expect("published");
        world.run_healthy(10);
        assert_eq!(world.rollout().phase, RolloutPhase::Complete);
        assert_eq!(world.state.serving_version(&fleet()), 2);
    }
}

#[test]
fn a_bundle_waits_for_an_unreachable_node_to_prepare_it() {
    let mut world = TestFleet::new(1, None);
    world.set_state(0, NodeState::Unreachable);
    let bundle = RolloutOptions {
        needs_preparing: true,
        ..RolloutOptions::default()
    };
    world.publish(2, bundle).expect("published");
    world.run_healthy(10);
    assert_eq!(world.rollout().phase, RolloutPhase::Preparing);
}

#[test]
fn nodes_that_join_during_the_window_are_the_canarys_baseline() {
    let mut world = TestFleet::with_pods(0, canary_of_one());
    world.join(FIRST_POD);
    world.run_healthy(10);
    world.join(FIRST_POD + 1);
    world.run(40, |version| {
        let errors = if version == 2 { 200 } else { 0 };
        TestTraffic::new(&[("/orders", 200, 1_000), ("/orders", 500, errors)])
    });
    assert_eq!(world.rollout().phase, RolloutPhase::RolledBack);
}

#[test]
fn a_killed_canary_fails_the_version_and_a_drained_one_is_replaced() {
    let twelve = RolloutPolicy {
        canary: Some(CanarySelector::Size(NodeCountOrPercent::Nodes(12))),
        ..canary_of_one()
    };
    let mut world = TestFleet::with_pods(20, twelve);
    world.set_state(world.canary(), NodeState::Unreachable);
    world.run_healthy(20);
    assert!(matches!(
        world.rollout().reason,
        Some(RolloutReason::Lost { .. })
    ));

    let mut world = TestFleet::with_pods(3, canary_of_one());
    let drained = world.canary();
    world.apply_ok(Command::DrainNode {
        node_id: id(drained),
        draining: true,
        by: "maria".into(),
    });
    world.settle();
    assert!(world.canary() != drained && world.switched_count() == 1);
    world.run_healthy(80);
    assert_eq!(
        (world.rollout().phase, world.switched_count()),
        (RolloutPhase::Complete, 3)
    );
}

#[test]
fn a_node_that_joins_prepares_before_it_switches() {
    let mut world = TestFleet::with_pods(2, canary_of_one());
    let late = FIRST_POD + 10;
    world.join(late);
    world
        .prepare_errors
        .insert(id(late), "a secret is missing".into());
    world.run_healthy(80);
    assert!(
        world.reason().contains("a secret is missing"),
        "{}",
        world.reason()
    );
    assert_eq!(world.serving(), [1, 1, 1]);
}

#[test]
fn a_killed_pod_is_removed_after_the_grace_period() {
    let mut world = TestFleet::new(1, None);
    world.join(FIRST_POD);
    for number in [0, FIRST_POD] {
        world.set_state(number, NodeState::Unreachable);
    }
    let silent = NodeLiveness {
        silent_ms: 60_000,
        ..NodeLiveness::default()
    };
    let observed = [(id(0), silent), (id(FIRST_POD), silent)].into();
    world.now += 60_000;
    for step in plan_life_cycle(
        &world.state,
        &observed,
        world.now,
        &NodeLifeCycleTimeouts::default(),
    ) {
        world.apply_ok(step);
    }
    let states: Vec<_> = world.state.nodes().map(|it| it.state).collect();
    assert_eq!(states, [NodeState::Down, NodeState::Removed]);
}

#[test]
fn five_thousand_replacements_leave_the_nodes_and_the_audit_trail_flat() {
    let mut world = TestFleet::with_pods(3, with_approval());
    let audited = world.state.audit().count();
    let mut sizes = Vec::new();
    for number in FIRST_POD..FIRST_POD + 5_000 {
        world.join(number + 3);
        world.stop(number);
        assert_eq!(world.state.seats_used(world.now), 3);
        world.now += 1_000;
        world.settle();
        if number % 60 == 0 {
            world.apply_ok(Command::Tick);
            let rollout = world.rollout();
            let slots: usize = rollout.batches.iter().map(|it| it.members.len()).sum();
            let orders = world.state.orders[&fleet()].nodes.len();
            sizes.push(
                slots
                    + orders
                    + world.state.nodes().count()
                    + world.state.labels.len()
                    + world.state.node_profiles.len(),
            );
        }
    }
    assert!(sizes.iter().all(|it| *it <= sizes[3] + 3), "{sizes:?}");
    assert_eq!(world.state.audit().count(), audited);
    world.fail_over();
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(24))]

    #[test]
    fn without_approval_no_more_than_the_canary_ever_switches(changes in prop::collection::vec((0..4_u8, 0..8_usize), 0..40)) {
        let policy = RolloutPolicy {
            batches: Some(BatchSizes::Each(NodeCountOrPercent::Nodes(2))),
            ..with_approval()
        };
        let mut world = TestFleet::with_pods(5, policy);
        for (change, number) in changes {
            let number = FIRST_POD + number;
            let is_active = world.active().iter().any(|it| it.id == id(number));
            match change {
                0 if !is_active => world.join(number),
                1 if is_active => world.stop(number),
                2 if is_active => drop(world.apply_ok(Command::DrainNode { node_id: id(number), draining: true, by: "maria".into() })),
                _ => world.run_healthy(40),
            }
            world.settle();
            let rollout = world.rollout();
            prop_assert!(rollout.is_in_progress() && rollout.batch_index == 0, "{rollout:?}");
            prop_assert_eq!(world.switched_count(), world.active().len().min(1));
            let members: BTreeSet<_> = rollout.members().map(|it| it.id).collect();
            prop_assert_eq!((members.len(), rollout.members().count()), (world.active().len(), world.active().len()));
        }
    }
}

#[test]
fn the_same_content_published_again_keeps_the_approval_of_its_rollout() {
    let mut world = TestFleet::new(3, None);
    let options = RolloutOptions {
        policy: with_approval(),
        ..RolloutOptions::default()
    };
    world.publish(2, options).expect("published");
    world.run_healthy(120);
    world
        .publish(2, RolloutOptions::default())
        .expect("published");
    world.run_healthy(120);
    assert_eq!(world.rollout().phase, RolloutPhase::AwaitingApproval);
    assert_eq!(world.serving(), [3, 1, 1]);
}

#[test]
fn a_node_that_missed_a_restart_gets_it_until_another_version_serves() {
    let mut world = TestFleet::new(3, Some(canary_of_one()));
    world.run_healthy(60);
    world
        .publish(2, RolloutOptions::default())
        .expect("published");
    world.run_healthy(120);
    world.set_state(0, NodeState::Unreachable);
    let order = |world: &TestFleet| world.state.order(world.state.node(id(0)).expect("a node"));
    let before = order(&world);
    world.apply_ok(Command::BeginRollout {
        fleet: fleet(),
        gateway: None,
        options: Box::default(),
        by: "maria".into(),
    });
    world.run_healthy(300);
    assert_eq!(world.rollout().phase, RolloutPhase::Complete);
    assert!(order(&world).restart && order(&world).generation > before.generation);
    world
        .publish(3, RolloutOptions::default())
        .expect("published");
    world.run_healthy(300);
    assert_eq!((order(&world).version, order(&world).restart), (3, false));
}

#[test]
fn a_drained_node_that_is_named_as_the_canary_is_replaced() {
    let policy = RolloutPolicy {
        canary: Some("name:gw-0000".parse().expect("a canary")),
        ..canary_of_one()
    };
    let mut world = TestFleet::new(4, Some(policy));
    world.run_healthy(60);
    world.apply_ok(Command::DrainNode {
        node_id: id(0),
        draining: true,
        by: "maria".into(),
    });
    world
        .publish(2, RolloutOptions::default())
        .expect("published");
    world.run_healthy(200);
    assert_eq!(
        (world.rollout().phase, world.switched_count()),
        (RolloutPhase::Complete, 4)
    );
}

#[test]
fn a_canary_that_stalls_holds_the_rollout_and_fails_it_only_if_it_has_crashed() {
    for (has_crashed, end) in [
        (false, RolloutPhase::Complete),
        (true, RolloutPhase::RolledBack),
    ] {
        let mut world = TestFleet::new(3, Some(canary_of_one()));
        world
            .publish(2, RolloutOptions::default())
            .expect("published");
        world.run_healthy(50);
        world.set_state(0, NodeState::Unreachable);
        world.run_healthy(10);
        assert_eq!(world.rollout().phase, RolloutPhase::Verifying);
        world.runs.insert(id(0), has_crashed.into());
        world.set_state(0, NodeState::Active);
        world.run_healthy(20);
        assert_eq!(world.rollout().phase, end, "{}", world.reason());
    }
}

#[test]
fn a_killed_pod_fails_the_version_before_a_short_grace_period_removes_it() {
    let mut world = TestFleet::with_pods(3, canary_of_one());
    world.grace_ms = 15_000;
    world.set_state(world.canary(), NodeState::Unreachable);
    world.run_healthy(10);
    assert!(matches!(
        world.rollout().reason,
        Some(RolloutReason::Lost { .. })
    ));
}
