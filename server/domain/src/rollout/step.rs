//! The steps that the planner proposes and `apply` executes.

use serde::{Deserialize, Serialize};

use super::{ComparisonDetails, RolloutReason, TrafficComparison};
use crate::NodeId;

/// A state transition of a rollout. Append new variants at the end: their index is the wire format.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum RolloutStep {
    /// Every node is prepared: the first batch may switch.
    Begin,
    Switch(Vec<NodeId>),
    Exclude(Vec<NodeId>),
    /// The batch has switched, so its verification window starts.
    Verify,
    Report(TrafficComparison),
    /// The batch has passed. The rollout continues with approval, the next batch or completion.
    Pass(Option<TrafficComparison>),
    /// Restarts the comparison, and sets or clears the reason for a pause or an alarm.
    Observe(Option<RolloutReason>, TrafficComparison),
    /// Rolls back or halts, depending on the rules.
    Fail(RolloutReason, Option<TrafficComparison>),
    /// Ends the rollback, after the nodes have returned to the pre-rollout version.
    FinishRollback,
    EndWatch,
    /// Adds nodes that joined the fleet, or returned to it, to the rollout.
    Join(Vec<NodeId>),
    /// Wraps a step that stores a traffic comparison, and adds that comparison's pre-switch metrics and notes.
    WithDetails(Box<RolloutStep>, ComparisonDetails),
    /// Sets or clears the reason for a pause, while the comparison goes on.
    Hold(Option<RolloutReason>),
}

impl RolloutStep {
    pub fn without_details(&self) -> &Self {
        match self {
            Self::WithDetails(step, _) => step.without_details(),
            step => step,
        }
    }

    pub(super) fn has_comparison(&self) -> bool {
        matches!(
            self,
            Self::Report(_) | Self::Observe(..) | Self::Pass(Some(_)) | Self::Fail(_, Some(_))
        )
    }
}
