//! The leader records in the replicated state which managers' clocks are skewed.

use std::collections::BTreeMap;

use krakend_domain::{ClusterState, Command, plan_clock_reports};

use super::ControlLoopContext;

/// Returns the commands that update the recorded clock skew of the voters.
pub fn reports(control: &ControlLoopContext, state: &ClusterState) -> Vec<Command> {
    let voters: Vec<_> = control
        .group
        .status()
        .members
        .into_iter()
        .filter(|member| member.voter)
        .map(|member| member.id)
        .collect();
    let all_readings = control.group.clocks().readings;
    let mut readings: BTreeMap<_, _> = all_readings
        .into_iter()
        .filter(|reading| voters.contains(&reading.id))
        .map(|reading| (reading.id, reading.ahead_ms))
        .collect();
    readings.insert(control.group.identity().manager_id, 0);
    plan_clock_reports(&readings, &voters, state.skewed_clocks())
}
