//! Checks staged rollouts under faults: no node applies an older order, and no step is taken twice.

use std::collections::{BTreeMap, BTreeSet};

use super::CheckResult;

const CHECK: &str = "rollouts";

/// The order that a node reported serving. The samples of one node are recorded chronologically.
#[derive(Clone, Debug, PartialEq, Eq, serde::Serialize)]
pub struct AppliedOrder {
    pub node: usize,
    pub generation: u64,
    pub version: u64,
}

/// Checks the nodes' samples and the rollout events. `events` has the kind and message of every event. Each rollout has its own
/// version, which its messages name, so a repeated step appears as a duplicate message.
pub fn check_rollouts(samples: &[AppliedOrder], events: &[(&str, &str)]) -> CheckResult {
    let mut newest = BTreeMap::new();
    let mut versions = BTreeMap::new();
    for sample in samples {
        let AppliedOrder {
            node,
            generation,
            version,
        } = *sample;
        let node = node + 1;
        if let Some(before) = newest
            .insert(node, generation)
            .filter(|it| *it > generation)
        {
            return fail(format!(
                "node-{node} obeyed generation {generation} after {before}"
            ));
        }
        if let Some(other) = versions
            .insert(generation, version)
            .filter(|it| *it != version)
        {
            return fail(format!(
                "generation {generation} ordered both v{other} and v{version}"
            ));
        }
    }
    let mut unique_steps = BTreeSet::new();
    let steps = events.iter().filter(|(kind, message)| match *kind {
        "rollout_started" | "rollout_completed" | "rollout_rolled_back" => true,
        "rollout_advanced" => message.ends_with("the next batch follows"),
        _ => false,
    });
    for (kind, message) in steps {
        let version = message.split(' ').find(|it| it.starts_with('v'));
        let step = (
            *kind,
            version,
            (*kind == "rollout_advanced").then_some(*message),
        );
        if !unique_steps.insert(step) {
            return fail(format!("done twice: {message}"));
        }
    }
    let count = |kind| unique_steps.iter().filter(|it| it.0 == kind).count();
    let (started, completed) = (count("rollout_started"), count("rollout_completed"));
    if started == 0 || versions.len() < 2 {
        return fail("no rollout reached a node, so nothing is shown".into());
    }
    let (rolled_back, orders) = (count("rollout_rolled_back"), versions.len());
    let text = format!(
        "{started} begun, {completed} completed, {rolled_back} rolled back; {orders} orders seen on nodes"
    );
    CheckResult::pass(CHECK, text)
}

fn fail(text: String) -> CheckResult {
    CheckResult::fail(CHECK, text, Vec::new())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_older_order_two_versions_under_one_generation_and_a_repeated_step_are_found() {
        let samples = |all: &[(usize, u64, u64)]| -> Vec<_> {
            let sample = |(node, generation, version): &_| AppliedOrder {
                node: *node,
                generation: *generation,
                version: *version,
            };
            all.iter().map(sample).collect()
        };
        let started = ("rollout_started", "admin started rolling out v2 to 3 nodes");
        let step = (
            "rollout_advanced",
            "v2 is on 1 of 3 nodes; the next batch follows",
        );
        let went_back = samples(&[(0, 1, 1), (0, 2, 2), (1, 1, 1), (0, 3, 1)]);
        assert!(check_rollouts(&went_back, &[started, step]).ok);
        assert!(!check_rollouts(&went_back, &[started, step, step]).ok);
        assert!(!check_rollouts(&went_back, &[]).ok);
        assert!(!check_rollouts(&samples(&[(0, 2, 2), (0, 1, 1)]), &[started]).ok);
        assert!(!check_rollouts(&samples(&[(0, 1, 1), (0, 2, 2), (1, 2, 3)]), &[started]).ok);
    }
}
