//! The final convergence check. After all faults are healed, some nodes are killed or stopped, and the managers must eventually
//! report the actual states.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::{Duration, Instant};

use anyhow::Result;
use rand::seq::SliceRandom;

use super::{NODE_COUNT, TestFleet, node_rng};
use crate::http::HttpRequest;
use crate::robustness::checker::CheckResult;
use crate::wait::{self, PollResult};

const CHECK: &str = "converged";
/// Allows for the grace period, a new leader's initial wait, the longest delay applied to a flapping node, and debug builds on a
/// busy machine.
const CONVERGENCE_TIMEOUT: Duration = Duration::from_secs(120);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(3);

/// The actual state of a node's process.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ActualNodeState {
    Runs,
    Killed,
    Stopped,
}

impl TestFleet {
    /// Kills or stops some nodes, and waits until every manager reports the actual states.
    ///
    /// # Errors
    /// A process cannot be ended.
    pub async fn check_convergence(&self) -> Result<CheckResult> {
        let mut order: Vec<_> = (0..NODE_COUNT).collect();
        // Vary the seed, so that the choice is independent of the fault plan.
        let mut rng = node_rng(self.seed ^ 0x5eed);
        order.shuffle(&mut rng);
        let mut actual = vec![ActualNodeState::Runs; NODE_COUNT];
        // All nodes must recover first, so that the effects of earlier faults do not distort the check.
        if let Err(error) = self.wait_for_convergence(&actual).await {
            return Ok(CheckResult::fail(
                CHECK,
                format!("after the last fault: {error:#}"),
                Vec::new(),
            ));
        }
        let (killed, stopped) = (&order[..2], &order[2..4]);
        self.kill(killed).await?;
        killed
            .iter()
            .for_each(|it| actual[*it] = ActualNodeState::Killed);
        if self.may_stop {
            let mut nodes = self.nodes.lock().await;
            for number in stopped {
                wait_until_joined(nodes[*number].api).await?;
                nodes[*number].terminate()?;
                nodes[*number].wait_for_exit().await?;
                actual[*number] = ActualNodeState::Stopped;
            }
        }
        let started = Instant::now();
        Ok(match self.wait_for_convergence(&actual).await {
            Ok(()) => CheckResult::pass(
                CHECK,
                format!("{} ms after the last deaths", started.elapsed().as_millis()),
            ),
            Err(error) => CheckResult::fail(
                CHECK,
                format!("after the last deaths: {error:#}"),
                Vec::new(),
            ),
        })
    }

    async fn wait_for_convergence(&self, actual: &[ActualNodeState]) -> Result<()> {
        wait::until(
            "states are true on every manager",
            CONVERGENCE_TIMEOUT,
            async || {
                for manager in self.clients.members() {
                    let request = HttpRequest::get("/v1/nodes?consistency=stale");
                    let reply = self.clients.send(manager, request, REQUEST_TIMEOUT).await;
                    let Some(list) = reply.json() else {
                        return Ok(PollResult::Pending(format!(
                            "manager-{} is silent",
                            manager + 1
                        )));
                    };
                    let nodes = list["nodes"].as_array().cloned().unwrap_or_default();
                    let states: BTreeMap<_, _> = nodes
                        .iter()
                        .map(|it| {
                            (
                                it["name"].as_str().unwrap_or_default(),
                                it["state"].as_str().unwrap_or_default(),
                            )
                        })
                        .collect();
                    // A node that left gracefully and was killed before it rejoined keeps its seat for five minutes.
                    let held = nodes.iter().filter(|it| it["state"] == "removed");
                    let held = held.filter(|it| it["holds_seat"] == true).count() as u64;
                    let free = self.seat_limit.saturating_sub(held);
                    if let Some(mismatch) = find_mismatch(&states, actual, free) {
                        return Ok(PollResult::Pending(format!(
                            "manager-{}: {mismatch}: {states:?}",
                            manager + 1
                        )));
                    }
                }
                Ok(PollResult::Ready(()))
            },
        )
        .await
    }
}

/// A node can report its stop only to a leader or a member. After an outage of all managers it is
/// still listed as active, although it may have neither.
async fn wait_until_joined(api: SocketAddr) -> Result<()> {
    wait::until("the node has joined", CONVERGENCE_TIMEOUT, async || {
        let request = HttpRequest::get("/v1/status");
        let status = request.send(api, REQUEST_TIMEOUT).await?.ok()?.json()?;
        Ok(PollResult::ready_if(status["state"] == "joined", status))
    })
    .await
}

/// Describes the first difference between the reported and the actual states. A running node without a seat is either unlisted,
/// or still in the state in which it lost its seat.
fn find_mismatch(
    states: &BTreeMap<&str, &str>,
    actual: &[ActualNodeState],
    limit: u64,
) -> Option<String> {
    let running = actual
        .iter()
        .filter(|it| **it == ActualNodeState::Runs)
        .count() as u64;
    let active = states.values().filter(|it| **it == "active").count() as u64;
    for (number, actual) in actual.iter().enumerate() {
        let name = format!("node-{}", number + 1);
        let state = states.get(name.as_str()).copied().unwrap_or("");
        let is_consistent = match actual {
            ActualNodeState::Runs => state != "unreachable",
            ActualNodeState::Killed => matches!(state, "" | "down" | "removed"),
            ActualNodeState::Stopped => matches!(state, "" | "removed"),
        };
        if !is_consistent {
            return Some(format!("{name} is {state:?} and {actual:?}"));
        }
    }
    let expected = running.min(limit);
    (active != expected).then(|| format!("{active} are active of {expected}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_state_that_differs_from_the_actual_one_is_found() {
        let actual = [
            ActualNodeState::Runs,
            ActualNodeState::Killed,
            ActualNodeState::Stopped,
        ];
        let check = |states: [&'static str; 3]| {
            let names = ["node-1", "node-2", "node-3"];
            let states = names.into_iter().zip(states).collect();
            find_mismatch(&states, &actual, 3)
        };
        assert_eq!(check(["active", "down", "removed"]), None);
        for bad in [
            ["unreachable", "down", "removed"],
            ["down", "down", "removed"],
            ["active", "unreachable", "removed"],
            ["active", "active", "removed"],
            ["active", "down", "down"],
        ] {
            assert!(check(bad).is_some(), "{bad:?}");
        }
        let two = [("node-1", "active"), ("node-2", "active")].into();
        assert!(
            find_mismatch(&two, &[ActualNodeState::Runs; 3], 1).is_some(),
            "one too many"
        );
        assert!(
            find_mismatch(&two, &[ActualNodeState::Runs; 3], 3).is_some(),
            "one is lost"
        );
        assert_eq!(find_mismatch(&two, &[ActualNodeState::Runs; 3], 2), None);
    }
}
