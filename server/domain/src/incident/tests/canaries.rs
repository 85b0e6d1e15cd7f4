//! Tests of which failures a version is blamed for while only its canary serves it.

use super::*;
use crate::{CanarySelector, NodeCountOrPercent, RolloutOptions, RolloutStep};

impl SimulatedLeader {
    /// Rolls v2 out to node 1.
    fn start_canary(&mut self) {
        let (fleet, digest) = (FleetName::default_fleet(), Digest([2; 32]));
        let mut options = RolloutOptions::default();
        options.policy.canary = Some(CanarySelector::Size(NodeCountOrPercent::Nodes(1)));
        self.group.apply(Command::PublishWith {
            publication: self.next_publication(),
            upload: None,
            options: Box::new(options),
            files: None,
        });
        for step in [RolloutStep::Begin, RolloutStep::Switch(vec![id(1)])] {
            let rollout = self.group.state.latest_rollout(&fleet).expect("a rollout");
            self.group.apply(Command::AdvanceRollout {
                fleet: fleet.clone(),
                id: rollout.id,
                revision: rollout.revision,
                step: Box::new(step),
            });
        }
        self.acknowledge(1, 2, digest);
    }
}

const WORKS: &[(&str, u64, u64)] = &[("/a", 20, 0)];
const FAILS: &[(&str, u64, u64)] = &[("/a", 0, 20)];

#[test]
fn a_canary_is_blamed_only_if_it_fails_alone_and_from_its_start() {
    for (healthy_steps, other_node, expected) in
        [(0, WORKS, Some(2)), (1, FAILS, None), (4, WORKS, None)]
    {
        let both = |endpoints, second_node| Traffic {
            second_node,
            ..traffic(endpoints)
        };
        let mut leader = SimulatedLeader::new();
        leader.serve(3 * MINUTE_MS, both(WORKS, WORKS));
        leader.start_canary();
        leader.serve(healthy_steps * STEP_MS, both(WORKS, WORKS));
        leader.serve(3 * MINUTE_MS, both(FAILS, other_node));
        for kind in ["endpoint-failing", "requests-failing"] {
            let version = leader.only_incident(kind).version;
            assert_eq!(version, expected, "{kind} after {healthy_steps} steps");
        }
    }
}
