//! Staged rollouts under faults: no node obeys an older order, and nothing is continued twice.

use std::collections::{BTreeMap, BTreeSet};

use super::Finding;

const CHECK: &str = "rollouts";

/// What a node said that it serves. The looks at one node are in the order in which they were taken.
#[derive(Clone, Debug, PartialEq, Eq, serde::Serialize)]
pub struct Obeyed {
    pub node: usize,
    pub generation: u64,
    pub version: u64,
}

/// `events` are kind and message of all that happened. Each rollout is of a version of its own, which its messages name, so a
/// step that was taken twice is a message that comes twice.
pub fn rollouts(looks: &[Obeyed], events: &[(&str, &str)]) -> Finding {
    let mut newest = BTreeMap::new();
    let mut versions = BTreeMap::new();
    for look in looks {
        let Obeyed {
            node,
            generation,
            version,
        } = *look;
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
    let mut said = BTreeSet::new();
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
        if !said.insert(step) {
            return fail(format!("done twice: {message}"));
        }
    }
    let count = |kind| said.iter().filter(|it| it.0 == kind).count();
    let (started, completed) = (count("rollout_started"), count("rollout_completed"));
    if started == 0 || versions.len() < 2 {
        return fail("no rollout reached a node, so nothing is shown".into());
    }
    let (back, orders) = (count("rollout_rolled_back"), versions.len());
    let text = format!(
        "{started} begun, {completed} completed, {back} rolled back; {orders} orders seen on nodes"
    );
    Finding::pass(CHECK, text)
}

fn fail(text: String) -> Finding {
    Finding::fail(CHECK, text, Vec::new())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_older_order_two_versions_under_one_generation_and_a_repeated_step_are_found() {
        let looks = |all: &[(usize, u64, u64)]| -> Vec<_> {
            let look = |(node, generation, version): &_| Obeyed {
                node: *node,
                generation: *generation,
                version: *version,
            };
            all.iter().map(look).collect()
        };
        let begun = ("rollout_started", "admin started rolling out v2 to 3 nodes");
        let step = (
            "rollout_advanced",
            "v2 is on 1 of 3 nodes; the next batch follows",
        );
        let went_back = looks(&[(0, 1, 1), (0, 2, 2), (1, 1, 1), (0, 3, 1)]);
        assert!(rollouts(&went_back, &[begun, step]).ok);
        assert!(!rollouts(&went_back, &[begun, step, step]).ok);
        assert!(!rollouts(&went_back, &[]).ok);
        assert!(!rollouts(&looks(&[(0, 2, 2), (0, 1, 1)]), &[begun]).ok);
        assert!(!rollouts(&looks(&[(0, 1, 1), (0, 2, 2), (1, 2, 3)]), &[begun]).ok);
    }
}
