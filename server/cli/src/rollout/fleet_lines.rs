//! The lines of `status` that say how far each fleet is with its version.

use krakend_api as api;
use serde::Serialize;

use super::describe;
use super::progress::{VersionProgress, progress_line};
use crate::tables::plural;

/// With more fleets than this, those that need no attention share one line.
const MAX_LISTED_FLEETS: usize = 10;

/// A fleet's version progress, together with its staged rollout.
#[derive(Serialize)]
pub struct FleetRolloutStatus {
    #[serde(flatten)]
    pub rollout: VersionProgress,
    pub staged: Option<api::RolloutSummary>,
}

impl FleetRolloutStatus {
    /// A staged rollout that is running, waiting or has failed.
    fn noteworthy_rollout(&self) -> Option<&api::RolloutSummary> {
        self.staged
            .as_ref()
            .filter(|staged| staged.phase != api::RolloutPhase::Complete || staged.reason.is_some())
    }

    fn is_settled(&self) -> bool {
        self.noteworthy_rollout().is_none() && self.rollout.applied == self.rollout.nodes
    }

    /// A noteworthy rollout shows its own status message, because nodes without the newest version are then not pending.
    fn line(&self) -> String {
        let Some(staged) = self.noteworthy_rollout() else {
            return progress_line(&self.rollout);
        };
        let line = describe::status_line(staged).replace(['\n', '\r'], " ");
        format!("{}: {line}", staged.fleet)
    }
}

pub fn fleet_lines(fleets: &[FleetRolloutStatus]) -> Vec<String> {
    let is_long = fleets.len() > MAX_LISTED_FLEETS;
    let listed = fleets
        .iter()
        .filter(|fleet| !is_long || !fleet.is_settled());
    let mut lines: Vec<_> = listed.map(FleetRolloutStatus::line).collect();
    let settled = fleets.len() - lines.len();
    if settled > 0 {
        let fleets = plural(settled as u64, "fleet");
        lines.push(format!(
            "nothing is pending in {fleets}; `fleets` lists all"
        ));
    }
    lines
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::test_support;

    fn fleet(applied: u32, phase: api::RolloutPhase) -> FleetRolloutStatus {
        FleetRolloutStatus {
            rollout: VersionProgress {
                fleet: "edge".into(),
                version: Some(2),
                nodes: 3,
                applied,
                refused: 0,
            },
            staged: Some(test_support::summary(phase, &[])),
        }
    }

    #[test]
    fn a_staged_rollout_is_reported_until_it_has_succeeded() {
        let fleets = [
            fleet(3, api::RolloutPhase::RolledBack),
            fleet(3, api::RolloutPhase::Complete),
        ];
        assert_eq!(
            fleet_lines(&fleets),
            ["edge: rollout 7: its sentence", "edge: v2 on 3 of 3 nodes"]
        );
    }

    #[test]
    fn of_many_fleets_only_those_that_need_attention_have_a_line() {
        let mut fleets = Vec::from_iter((0..9).map(|_| fleet(3, api::RolloutPhase::Complete)));
        fleets.push(fleet(3, api::RolloutPhase::RolledBack));
        fleets.push(fleet(2, api::RolloutPhase::Complete));
        assert_eq!(
            fleet_lines(&fleets),
            [
                "edge: rollout 7: its sentence",
                "edge: v2 on 2 of 3 nodes, 1 pending",
                "nothing is pending in 9 fleets; `fleets` lists all"
            ]
        );
    }
}
