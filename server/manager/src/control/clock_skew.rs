//! The leader tells the group whose clock is off.

use std::collections::BTreeMap;

use krakend_domain::{ClusterState, Command, plan_clock_reports};

use super::ControlLoopContext;

/// What there is to write about the voters' clocks.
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
