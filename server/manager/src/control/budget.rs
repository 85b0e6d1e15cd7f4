//! Keeps the state within its budget: proposes the budget, and the ticks that shrink the statistics.

use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use krakend_domain::{BudgetObservation, ClusterState, Command, NodeState, plan_budget};

use super::ControlLoopContext;

const MIN_PLAN_INTERVAL: Duration = Duration::from_secs(1);
/// Estimating the state's size visits every version, so the interval is at least this multiple of the time that it took.
const PLAN_INTERVAL_FACTOR: u32 = 200;
/// The leader's memory for one node's session, most of which is the buffers of TLS, HTTP/2 and gRPC.
const SESSION_BYTES: u64 = 100_000;

/// Plans the budget periodically.
#[derive(Debug, Default)]
pub struct BudgetPlanner {
    next_plan: Option<Instant>,
}

impl BudgetPlanner {
    /// Returns the commands to propose now.
    pub fn due_commands(
        &mut self,
        control: &ControlLoopContext,
        state: &ClusterState,
    ) -> Vec<Command> {
        let mut commands = Vec::new();
        // A tick does a bounded amount of work, so a minute of many fleets, a migration or a lower limit takes many.
        if state.is_folding() || state.has_windows_to_close() || state.has_windows_to_evict() {
            commands.push(Command::Tick);
        }
        let started = Instant::now();
        if self.next_plan.is_some_and(|next| started < next) {
            return commands;
        }
        let active_nodes = state.nodes().filter(|node| node.state == NodeState::Active);
        let leader_bytes = control.alarm_cache_bytes.load(Ordering::Relaxed)
            + control.sessions.live_statistics.bytes()
            + active_nodes.count() as u64 * SESSION_BYTES;
        let observed = BudgetObservation {
            leader: control.settings.name.clone(),
            voters: control.group.voter_capacities(),
            configured_bytes: control.settings.statistics_max_bytes,
            other_bytes: state.estimate_other_bytes(),
            // The budget reserves memory for two states, but caches and sessions exist once. With the allocator's overhead, they
            // take one and a half times their size.
            leader_bytes: leader_bytes * 3 / 4,
        };
        commands.extend(plan_budget(state, &observed));
        let interval = MIN_PLAN_INTERVAL.max(started.elapsed() * PLAN_INTERVAL_FACTOR);
        self.next_plan = Some(started + interval);
        commands
    }
}
