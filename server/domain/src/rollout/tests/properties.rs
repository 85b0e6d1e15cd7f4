//! Made fleets, policies and mishaps. proptest prints the case that fails.

use proptest::prelude::*;

use super::*;

#[derive(Clone, Debug)]
enum Happens {
    Step,
    Answer(usize),
    Refuse(usize),
    AllAnswer,
    Time,
    Silence(usize),
    Stop(usize),
    Return(usize),
    Publish,
    Urgent,
    Steer(Action),
    FailOver,
}

fn policies() -> impl Strategy<Value = Policy> {
    let canary = prop::sample::select(vec!["0", "1", "2", "30%", "each:zone"]);
    let batches = prop::sample::select(vec!["rest", "each:1", "each:30%", "25%,50%"]);
    let away = prop::sample::select(vec!["1", "2", "25%", "100%"]);
    (canary, batches, away, 0..3_u64, any::<(bool, bool)>()).prop_map(
        |(canary, batches, away, windows, (halts, approval))| Policy {
            canary: canary.parse().ok(),
            batches: batches.parse().ok(),
            max_unavailable: away.parse().ok(),
            verify_s: Some(windows * 10),
            on_failure: halts.then_some(OnFailure::Halt),
            approval: Some(approval),
            node_deadline_s: Some(30),
            ..Policy::default()
        },
    )
}

fn happenings() -> impl Strategy<Value = Vec<Happens>> {
    let node = || 0..12_usize;
    let one = prop_oneof![
        30 => Just(Happens::Step),
        8 => node().prop_map(Happens::Answer),
        1 => node().prop_map(Happens::Refuse),
        10 => Just(Happens::AllAnswer),
        8 => Just(Happens::Time),
        1 => node().prop_map(Happens::Silence),
        1 => node().prop_map(Happens::Stop),
        2 => node().prop_map(Happens::Return),
        3 => Just(Happens::Publish),
        1 => Just(Happens::Urgent),
        4 => prop::sample::select(Action::ALL.to_vec()).prop_map(Happens::Steer),
        1 => Just(Happens::FailOver),
    ];
    prop::collection::vec(one, 0..120)
}

impl World {
    fn next_sample(&mut self) {
        self.now += SAMPLE_MS;
        for node in self.active() {
            let traffic = Traffic::of(&[("/orders", 200, 20)]);
            self.report(&node, traffic.sample(self.now - SAMPLE_MS));
        }
    }

    /// Takes the planner's step, and holds it against the rules.
    fn checked_step(&mut self) -> bool {
        let Some(command) = self.planned() else {
            return false;
        };
        let before = self.rollout();
        let Command::AdvanceRollout { step, .. } = command.clone() else {
            unreachable!("the planner's command");
        };
        self.done(command);
        let rollout = self.rollout();
        let node = |id| self.state.node(id).expect("a node");
        let epoch = self.state.meta().epoch;
        match *step {
            Step::Switch(_) => {
                let is_away = |it: &&Member| {
                    node(it.id).state != NodeState::Active
                        || (it.ordered.is_some() && !rollout.has_switched(it, node(it.id), epoch))
                };
                let away = rollout.members().filter(is_away).count();
                assert!(
                    away <= rollout.rules.max_unavailable as usize,
                    "{away} are away"
                );
                assert!(!before.is_paused());
            }
            // The traffic is always good, so a node must be to blame, and truly.
            Step::Fail(reason, _) => match &reason {
                Reason::Refused { node: it, .. } => assert!(node(it.id).refusal.is_some()),
                Reason::Lost { node: it } => assert_ne!(node(it.id).state, NodeState::Active),
                Reason::Late { node: it, .. } => {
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

    fn happen(&mut self, what: &Happens, nodes: usize, content: &mut u8) {
        let node = |world: &Self, at: &usize| world.state.node(id(at % nodes)).cloned();
        let active = |world: &Self, at| node(world, at).filter(|it| it.state == NodeState::Active);
        match what {
            Happens::Step => drop(self.checked_step()),
            Happens::Answer(at) | Happens::Refuse(at) => {
                if let Some(node) = active(self, at) {
                    self.answer(&node, matches!(what, Happens::Refuse(_)).then_some("no"));
                }
            }
            Happens::AllAnswer => self.obey(),
            Happens::Time => self.next_sample(),
            Happens::Silence(at) if active(self, at).is_some() => {
                self.set_state(at % nodes, NodeState::Unreachable);
            }
            Happens::Silence(_) => {}
            Happens::Stop(at) => {
                let (node_id, hold_seat) = (id(at % nodes), true);
                self.done(Command::LeaveNode { node_id, hold_seat });
            }
            Happens::Return(at) => self.join(at % nodes),
            Happens::Publish | Happens::Urgent => {
                *content += 1;
                let urgent = matches!(what, Happens::Urgent).then(String::new);
                self.publish(
                    *content,
                    How {
                        urgent,
                        ..How::default()
                    },
                )
                .expect("published");
            }
            Happens::Steer(action) => {
                let allowed = self.rollout().allows(*action);
                assert_eq!(self.steer(*action).is_ok(), allowed);
            }
            Happens::FailOver => self.fail_over(),
        }
    }
}

proptest! {
    #[test]
    fn whatever_happens_few_are_away_two_versions_are_ordered_and_the_rollout_ends(
        nodes in 1..12_usize,
        policy in policies(),
        happenings in happenings(),
    ) {
        let mut world = World::new(nodes, Some(policy));
        let mut content = 2;
        world.publish(content, How::default()).expect("published");
        for what in &happenings {
            world.happen(what, nodes, &mut content);
            let ordered = world.state.nodes().map(|it| world.state.order(it).version);
            let mut versions: BTreeSet<_> = ordered.collect();
            versions.insert(world.state.serving_version(&fleet()));
            prop_assert!(versions.len() <= 2, "{versions:?}");
        }
        // From here on nodes obey, and people let it go on.
        for _ in 0..200 {
            world.obey();
            let rollout = world.rollout();
            if rollout.is_over() {
                break;
            }
            if world.active().is_empty() {
                world.join(0);
            } else if rollout.members().next().is_none() {
                // Its only node was left out, and it never completes on none.
                world.join(nodes);
            }
            let action = [Action::Resume, Action::Approve].into_iter().find(|it| rollout.allows(*it));
            if let Some(action) = action {
                world.steer(action).expect("allowed");
            } else if !world.checked_step() {
                world.next_sample();
            }
        }
        prop_assert!(world.rollout().is_over(), "{:?}", world.rollout());
        (0..nodes).for_each(|number| world.join(number));
        world.obey();
        let expected = vec![world.state.serving_version(&fleet()); world.active().len().max(nodes)];
        prop_assert_eq!(world.serving(), expected);
        world.fail_over();
    }
}
