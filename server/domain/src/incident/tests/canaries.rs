//! Tests of which failures a version is blamed for while only its canary serves it.

use super::*;
use crate::{
    CanarySelector, ExpectedFinding, FindingKind, JudgeOptions, NodeCountOrPercent, RolloutOptions,
    RolloutStep,
};

impl SimulatedLeader {
    /// Rolls v2 out to node 1.
    fn start_canary(&mut self) {
        self.start_canary_with(JudgeOptions::default());
    }

    fn start_canary_with(&mut self, judge_options: JudgeOptions) {
        let (fleet, digest) = (FleetName::default_fleet(), Digest([2; 32]));
        let mut options = RolloutOptions::default();
        options.policy.canary = Some(CanarySelector::Size(NodeCountOrPercent::Nodes(1)));
        let publish = Command::PublishWith {
            publication: self.next_publication(),
            upload: None,
            options: Box::new(options),
            files: None,
        };
        self.group.apply(publish.with_judge_options(judge_options));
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

#[test]
fn redirects_that_a_rollout_expects_open_no_incident() {
    for (kind, incidents) in [(FindingKind::Redirects, 0), (FindingKind::Slow, 1)] {
        let mut leader = SimulatedLeader::new();
        leader.serve(3 * MINUTE_MS, traffic(WORKS));
        leader.start_canary_with(JudgeOptions {
            expected: vec![ExpectedFinding {
                kind,
                endpoint: None,
            }],
            ..JudgeOptions::default()
        });
        leader.serve(
            15 * MINUTE_MS,
            Traffic {
                status: Some(301),
                ..traffic(FAILS)
            },
        );
        assert_eq!(leader.incidents("endpoint-redirecting").len(), incidents);
    }
}
