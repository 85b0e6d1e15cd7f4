//! Property tests with generated fleets, policies and faults. proptest prints the failing case.

use proptest::prelude::*;

use super::*;

#[derive(Clone, Debug)]
enum FleetEvent {
    Step,
    Acknowledge(usize),
    Refuse(usize),
    AcknowledgeAll,
    AdvanceTime,
    Disconnect(usize),
    Stop(usize),
    Rejoin(usize),
    Publish,
    Urgent,
    Steer(RolloutAction),
    FailOver,
}

fn policies() -> impl Strategy<Value = RolloutPolicy> {
    let canary = prop::sample::select(vec!["0", "1", "2", "30%", "each:zone"]);
    let batches = prop::sample::select(vec!["rest", "each:1", "each:30%", "25%,50%"]);
    let unavailable = prop::sample::select(vec!["1", "2", "25%", "100%"]);
    (
        canary,
        batches,
        unavailable,
        0..3_u64,
        any::<(bool, bool)>(),
    )
        .prop_map(
            |(canary, batches, unavailable, windows, (halts, approval))| RolloutPolicy {
                canary: canary.parse().ok(),
                batches: batches.parse().ok(),
                max_unavailable: unavailable.parse().ok(),
                verify_s: Some(windows * 10),
                on_failure: halts.then_some(FailureAction::Halt),
                approval: Some(approval),
                node_deadline_s: Some(30),
                ..RolloutPolicy::default()
            },
        )
}

fn events() -> impl Strategy<Value = Vec<FleetEvent>> {
    let node = || 0..12_usize;
    let event = prop_oneof![
        30 => Just(FleetEvent::Step),
        8 => node().prop_map(FleetEvent::Acknowledge),
        1 => node().prop_map(FleetEvent::Refuse),
        10 => Just(FleetEvent::AcknowledgeAll),
        8 => Just(FleetEvent::AdvanceTime),
        1 => node().prop_map(FleetEvent::Disconnect),
        1 => node().prop_map(FleetEvent::Stop),
        2 => node().prop_map(FleetEvent::Rejoin),
        3 => Just(FleetEvent::Publish),
        1 => Just(FleetEvent::Urgent),
        4 => prop::sample::select(RolloutAction::ALL.to_vec()).prop_map(FleetEvent::Steer),
        1 => Just(FleetEvent::FailOver),
    ];
    prop::collection::vec(event, 0..120)
}

impl TestFleet {
    fn next_sample(&mut self) {
        self.now += SAMPLE_MS;
        for node in self.active() {
            let traffic = TestTraffic::new(&[("/orders", 200, 20)]);
            self.report(&node, traffic.sample(self.now - SAMPLE_MS));
        }
    }

    /// Executes the planner's next step and asserts that it respects the rules. Returns false if there is no step.
    fn checked_step(&mut self) -> bool {
        let Some(command) = self.next_command() else {
            return false;
        };
        let before = self.rollout();
        let Command::AdvanceRollout { step, .. } = command.clone() else {
            unreachable!("the planner's command");
        };
        self.apply_ok(command);
        let rollout = self.rollout();
        let node = |id| self.state.node(id).expect("a node");
        let epoch = self.state.meta().epoch;
        match *step {
            RolloutStep::Switch(_) => {
                let is_unavailable = |it: &&BatchMember| {
                    node(it.id).state != NodeState::Active
                        || (it.ordered.is_some() && !rollout.has_switched(it, node(it.id), epoch))
                };
                let unavailable = rollout.members().filter(is_unavailable).count();
                assert!(
                    unavailable <= rollout.rules.max_unavailable as usize,
                    "{unavailable} are away"
                );
                assert!(!before.is_paused());
            }
            // The traffic is always healthy, so the reason must name a node that really failed.
            RolloutStep::Fail(reason, _) => match &reason {
                RolloutReason::Refused { node: it, .. } => assert!(node(it.id).refusal.is_some()),
                RolloutReason::Lost { node: it } => {
                    assert_ne!(node(it.id).state, NodeState::Active)
                }
                RolloutReason::Late { node: it, .. } => {
                    let member = before.members().find(|member| member.id == it.id);
                    let member = member.expect("a member");
                    assert!(!before.has_switched(member, node(it.id), epoch));
                    assert!(self.now >= member.ordered.expect("an order").1 + 30_000);
                }
                _ => panic!("no reason: {reason}"),
            },
            _ => {}
        }
        true
    }

    fn apply_event(&mut self, event: &FleetEvent, nodes: usize, content: &mut u8) {
        let node = |world: &Self, index: &usize| world.state.node(id(index % nodes)).cloned();
        let active =
            |world: &Self, index| node(world, index).filter(|it| it.state == NodeState::Active);
        match event {
            FleetEvent::Step => drop(self.checked_step()),
            FleetEvent::Acknowledge(index) | FleetEvent::Refuse(index) => {
                if let Some(node) = active(self, index) {
                    self.acknowledge(
                        &node,
                        matches!(event, FleetEvent::Refuse(_)).then_some("no"),
                    );
                }
            }
            FleetEvent::AcknowledgeAll => self.acknowledge_all(),
            FleetEvent::AdvanceTime => self.next_sample(),
            FleetEvent::Disconnect(index) if active(self, index).is_some() => {
                self.set_state(index % nodes, NodeState::Unreachable);
            }
            FleetEvent::Disconnect(_) => {}
            FleetEvent::Stop(index) => {
                let (node_id, hold_seat) = (id(index % nodes), true);
                self.apply_ok(Command::LeaveNode { node_id, hold_seat });
            }
            FleetEvent::Rejoin(index) => self.join(index % nodes),
            FleetEvent::Publish | FleetEvent::Urgent => {
                *content += 1;
                let urgent = matches!(event, FleetEvent::Urgent).then(String::new);
                self.publish(
                    *content,
                    RolloutOptions {
                        urgent,
                        ..RolloutOptions::default()
                    },
                )
                .expect("published");
            }
            FleetEvent::Steer(action) => {
                let allowed = self.rollout().allows(*action);
                assert_eq!(self.steer(*action).is_ok(), allowed);
            }
            FleetEvent::FailOver => self.fail_over(),
        }
    }
}

proptest! {
    #[test]
    fn whatever_happens_few_are_away_two_versions_are_ordered_and_the_rollout_ends(
        nodes in 1..12_usize,
        policy in policies(),
        events in events(),
    ) {
        let mut world = TestFleet::new(nodes, Some(policy));
        let mut content = 2;
        world.publish(content, RolloutOptions::default()).expect("published");
        for event in &events {
            world.apply_event(event, nodes, &mut content);
            let ordered = world.state.nodes().map(|it| world.state.order(it).version);
            let mut versions: BTreeSet<_> = ordered.collect();
            versions.insert(world.state.serving_version(&fleet()));
            prop_assert!(versions.len() <= 2, "{versions:?}");
        }
        // From here on, nodes apply their orders, and the operator resumes and approves the rollout.
        for _ in 0..200 {
            world.acknowledge_all();
            let rollout = world.rollout();
            if rollout.is_finished() {
                break;
            }
            if world.active().is_empty() {
                world.join(0);
            } else if rollout.members().next().is_none() {
                // The rollout's only node was excluded, and a rollout never completes without members.
                world.join(nodes);
            }
            let action = [RolloutAction::Resume, RolloutAction::Approve].into_iter().find(|it| rollout.allows(*it));
            if let Some(action) = action {
                world.steer(action).expect("allowed");
            } else if !world.checked_step() {
                world.next_sample();
            }
        }
        prop_assert!(world.rollout().is_finished(), "{:?}", world.rollout());
        (0..nodes).for_each(|number| world.join(number));
        world.acknowledge_all();
        let expected = vec![world.state.serving_version(&fleet()); world.active().len().max(nodes)];
        prop_assert_eq!(world.serving(), expected);
        world.fail_over();
    }
}
