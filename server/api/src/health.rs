//! The rule for a group's overall health.

use serde::{Deserialize, Serialize};

use crate::{GroupStatus, License, LicenseState};

/// Whether the group needs an operator.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct GroupHealth {
    pub healthy: bool,
    /// The reasons why it is not healthy, for people.
    pub problems: Vec<String>,
    /// Those of the problems that are about requests and backends, and not about managers or nodes.
    #[serde(default)]
    pub traffic_problems: Vec<String>,
}

/// How many of a fleet's nodes refuse their desired version.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct VersionRefusals {
    pub fleet: String,
    pub version: u64,
    pub nodes: u32,
}

impl GroupHealth {
    pub fn evaluate(status: &GroupStatus, license: &License, refusals: &[VersionRefusals]) -> Self {
        let mut problems = Vec::new();
        let unreachable = status.voters.saturating_sub(status.reachable_voters);
        if status.leader_id.is_none() {
            problems
                .push("there is no leader, so nothing can be written; nodes keep serving".into());
        } else if unreachable > 0 {
            let (noun, verb) = if unreachable == 1 {
                ("manager", "does")
            } else {
                ("managers", "do")
            };
            problems.push(format!(
                "{unreachable} {noun} of {} {verb} not answer",
                status.voters
            ));
        }
        problems.extend(node_problem(status.nodes_unreachable, "unreachable"));
        problems.extend(node_problem(status.nodes_down, "down"));
        for VersionRefusals {
            fleet,
            version,
            nodes,
        } in refusals
        {
            let verb = if *nodes == 1 { "refuses" } else { "refuse" };
            problems.extend(node_problem(
                *nodes,
                &format!("of {fleet} {verb} v{version}"),
            ));
        }
        match license.state {
            LicenseState::Free if license.subscriber.is_some() => {
                problems.push("the licence has expired".into())
            }
            LicenseState::Grace => {
                problems.push("the licence has expired and is in its grace period".into())
            }
            _ => {}
        }
        problems.extend(node_problem(license.over_by, "over the licence's limit"));
        let mut traffic_problems = Vec::new();
        for alarm in &status.alarms {
            let problem = format!("alarm {} (below)", alarm.kind);
            if problems.contains(&problem) {
                continue;
            }
            if status.is_traffic_alarm(alarm) {
                traffic_problems.push(problem.clone());
            }
            problems.push(problem);
        }
        Self {
            healthy: problems.is_empty(),
            problems,
            traffic_problems,
        }
    }
}

impl GroupStatus {
    pub fn is_traffic_alarm(&self, alarm: &crate::Alarm) -> bool {
        let mut incidents = self.incidents.iter();
        incidents.any(|incident| incident.kind == alarm.kind && incident.area == "traffic")
    }
}

fn node_problem(count: u32, problem: &str) -> Option<String> {
    let noun = if count == 1 { "node" } else { "nodes" };
    (count > 0).then(|| format!("{count} {noun} {problem}"))
}
