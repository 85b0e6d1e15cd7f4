//! Tests of the serving version and of the choice of rollback targets.

use super::*;
use crate::VersionStatus;

fn staged() -> RolloutOptions {
    RolloutOptions {
        policy: canary_of_one(),
        ..RolloutOptions::default()
    }
}

fn rollback_to(number: u64) -> RolloutOptions {
    RolloutOptions {
        rollback_to: Some(number),
        ..RolloutOptions::default()
    }
}

impl TestFleet {
    fn refuse_all(&mut self) {
        for node in self.active() {
            self.acknowledge(&node, Some("a script is missing"));
        }
    }

    fn advised_rollback(&self) -> Option<u64> {
        let serving = self.state.serving_version(&fleet());
        if self.state.newest_version(&fleet())?.number != serving {
            return Some(serving);
        }
        let fleet = fleet();
        let mut candidates = self.state.rollback_candidates(&fleet);
        candidates.next().map(|version| version.number)
    }
}

#[test]
fn a_rollback_is_never_advised_to_a_version_that_was_aborted_or_rolled_back() {
    let mut world = TestFleet::new(2, None);
    world.publish(2, staged()).expect("published");
    world.run_healthy(20);
    world.steer(RolloutAction::Abort).expect("aborted");
    world.settle();
    world
        .publish(3, RolloutOptions::default())
        .expect("published");
    world.run_healthy(130);
    assert_eq!(world.advised_rollback(), Some(1));
    assert_eq!(world.state.replaced_version(&fleet(), 3), 1);

    world
        .publish(4, RolloutOptions::default())
        .expect("published");
    world.run_healthy(130);
    assert_eq!(world.advised_rollback(), Some(3));
    world.publish(3, rollback_to(3)).expect("rolled back");
    world.run_healthy(130);
    world.fail_over();
    assert_eq!(world.advised_rollback(), None);
}

#[test]
fn a_version_that_passed_its_rollout_is_advised_however_briefly_it_served() {
    let mut world = TestFleet::new(2, None);
    world.run_healthy(600);
    world
        .publish(2, RolloutOptions::default())
        .expect("published");
    world.run_healthy(600);
    let mut brief = staged();
    brief.policy.verify_s = Some(20);
    world.publish(3, brief).expect("published");
    while world.rollout().phase != RolloutPhase::Complete {
        world.run_healthy(10);
    }
    world
        .publish(4, RolloutOptions::default())
        .expect("published");
    world.run_healthy(130);
    assert_eq!(world.advised_rollback(), Some(3));
}

#[test]
fn a_node_that_missed_a_rollback_gets_it_although_the_newest_version_is_refused() {
    let mut world = TestFleet::new(2, None);
    world
        .publish(2, RolloutOptions::default())
        .expect("published");
    world.acknowledge_all();
    world.stop(1);
    world.publish(1, rollback_to(1)).expect("rolled back");
    world.acknowledge_all();
    world
        .publish(4, RolloutOptions::default())
        .expect("published");
    world.refuse_all();
    world.join(1);
    let node = world.state.node(id(1)).expect("a node");
    assert_eq!(world.state.order(node).version, 3);
}

#[test]
fn new_nodes_and_failed_canaries_get_the_last_version_that_nodes_accepted() {
    let mut world = TestFleet::new(2, None);
    world
        .publish(2, RolloutOptions::default())
        .expect("published");
    world.refuse_all();
    assert_eq!(world.state.serving_version(&fleet()), 1);
    world.join(FIRST_POD);
    let orders = world
        .active()
        .into_iter()
        .map(|it| world.state.order(&it).version);
    assert_eq!(orders.collect::<Vec<_>>(), [2, 2, 1]);

    world.publish(3, staged()).expect("published");
    assert_eq!(world.rollout().from, 1);
    world.fail_over();
}

#[test]
fn a_refused_version_serves_after_all_once_a_node_applies_it() {
    let mut world = TestFleet::new(2, None);
    world
        .publish(2, RolloutOptions::default())
        .expect("published");
    world.join(FIRST_POD);
    let [first, second, pod] = <[NodeRecord; 3]>::try_from(world.active()).expect("three nodes");
    world.acknowledge(&pod, Some("a secret is missing"));
    world.acknowledge(&pod, None);
    let pod = world.state.node(pod.id).expect("a node").clone();
    assert!(pod.refusal_of(2).is_some() && pod.serves(1, (0, 0)));

    world.publish(3, staged()).expect("published");
    world.acknowledge(&first, None);
    assert_eq!(
        world.state.version_status(&fleet(), 2),
        VersionStatus::Served
    );
    assert_eq!(world.rollout().from, 2);
    for node in [second, pod] {
        assert_eq!(world.state.order(&node).version, 2);
    }
    world.fail_over();
}

#[test]
fn below_the_level_a_refused_version_stays_the_order_until_the_level_is_raised() {
    let mut world = TestFleet::new(2, None);
    world.state.policies.clear();
    world
        .stored
        .remove(&crate::RecordKey::Policy(fleet()).to_bytes());
    world.state.meta.feature_level = 11;
    world
        .publish(2, RolloutOptions::default())
        .expect("published");
    world.refuse_all();
    assert_eq!(world.state.serving_version(&fleet()), 2);
    assert_eq!(
        world
            .state
            .versions(&fleet())
            .filter(|version| version.history.is_some())
            .count(),
        1
    );
    let (level, by) = (FEATURE_LEVEL, "admin".into());
    world.apply_ok(Command::RaiseFeatureLevel { level, by });
    assert_eq!(world.state.serving_version(&fleet()), 1);
    world.fail_over();
}

#[test]
fn a_rollback_is_unconfirmed_until_the_canary_has_applied_it() {
    let mut world = TestFleet::new(2, None);
    world.publish(2, staged()).expect("published");
    world.run_healthy(20);
    world.steer(RolloutAction::Abort).expect("aborted");
    let canary = world.active().remove(0);
    world.acknowledge(&canary, Some("its disk is full"));
    let step = world.next_command().expect("a step");
    world.apply_ok(step);
    assert_eq!(world.rollout().phase, RolloutPhase::RolledBack);
    assert_eq!(world.state.unconfirmed_rollbacks(&world.rollout()).len(), 1);
    world.acknowledge_all();
    assert!(
        world
            .state
            .unconfirmed_rollbacks(&world.rollout())
            .is_empty()
    );
}

#[test]
fn an_unreachable_canary_is_unconfirmed_only_if_it_had_not_applied_the_rollback() {
    for has_applied in [false, true] {
        let mut world = TestFleet::new(2, None);
        world.publish(2, staged()).expect("published");
        world.run_healthy(20);
        world.steer(RolloutAction::Abort).expect("aborted");
        if has_applied {
            world.acknowledge_all();
        }
        world.set_state(0, NodeState::Unreachable);
        let unconfirmed = world.state.unconfirmed_rollbacks(&world.rollout()).len();
        assert_eq!(unconfirmed, usize::from(!has_applied));
    }
}

#[test]
fn a_refused_rollback_leaves_the_serving_version_until_a_node_accepts_it() {
    let mut world = TestFleet::new(2, None);
    for content in [2, 3] {
        world
            .publish(content, RolloutOptions::default())
            .expect("published");
        world.run_healthy(130);
    }
    world.publish(2, rollback_to(2)).expect("rolled back");
    world.refuse_all();
    assert_eq!(world.state.serving_version(&fleet()), 3);
    let fleet = fleet();
    let candidates = world.state.rollback_candidates(&fleet).map(|it| it.number);
    assert_eq!(Vec::from_iter(candidates), [1]);

    let node = world.active().remove(0);
    world.acknowledge(&node, None);
    assert_eq!(world.state.serving_version(&fleet), 4);
    assert_eq!(
        world.state.version_status(&fleet, 3),
        VersionStatus::RolledBack
    );
}

#[test]
fn a_rollback_skips_a_version_that_most_nodes_refused() {
    let mut world = TestFleet::new(3, None);
    world
        .publish(2, RolloutOptions::default())
        .expect("published");
    for (index, node) in world.active().iter().enumerate() {
        world.acknowledge(node, (index > 0).then_some("a file is missing"));
    }
    world
        .publish(3, RolloutOptions::default())
        .expect("published");
    world.acknowledge_all();
    let fleet = fleet();
    let first = world.state.rollback_candidates(&fleet).next();
    assert_eq!(first.map(|it| it.number), Some(1));
}
