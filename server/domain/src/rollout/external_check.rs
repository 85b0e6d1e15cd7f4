//! Checks that an external system performs for the judge. The leader runs them, and the planner sees only their results.

use std::{collections::BTreeMap, fmt};

use serde::{Deserialize, Serialize};

use super::{JudgeSettings, Rollout, RolloutReason, stored_check::StoredCheck};
use crate::{ClusterState, Millis};

/// Maximum number of external checks per fleet.
pub const MAX_EXTERNAL_CHECKS: usize = 20;
/// The number of times that an external check must fail or be unreachable before it affects the rollout, so that a single failed or
/// lost request has no effect.
const FAILURE_THRESHOLD: u32 = 2;

/// The part of a fleet's policy that configures the judge.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct FleetJudgeConfig {
    pub settings: JudgeSettings,
    /// The external checks, by name.
    pub checks: BTreeMap<String, ExternalCheck>,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(from = "StoredCheck", into = "StoredCheck")]
pub struct ExternalCheck {
    pub url: String,
    pub kind: CheckKind,
    pub authorization: Option<CheckCredential>,
    /// The CA certificates to trust instead of the system's.
    pub ca_pem: Option<String>,
    /// Further request headers, by their names in lower case. They need level 13.
    pub headers: BTreeMap<String, CheckCredential>,
    /// Whether a response of Prometheus with warnings gives no result. Needs level 14.
    pub rejects_warnings: bool,
}

/// The type of an external check. Append new variants at the end: their index is the stored format.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum CheckKind {
    /// Every value of the query's result must lie within the bounds.
    Prometheus {
        query: String,
        min: Option<f64>,
        max: Option<f64>,
    },
    Webhook,
}

/// The value of a request header, which is redacted in logs.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct CheckCredential(pub String);

impl fmt::Debug for CheckCredential {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("(hidden)")
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CheckOutcome {
    Passed,
    Failed,
    /// The check gave no usable response, which is no evidence for or against the version.
    Unreachable,
}

/// A check's latest result.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CheckResult {
    pub outcome: CheckOutcome,
    /// The value or the error, in human-readable form.
    pub text: String,
    pub requested_ms: Millis,
    /// The numbers of failures and of missing results since the check last passed.
    failures: u32,
    missing: u32,
}

impl CheckResult {
    pub fn after(
        previous: Option<&Self>,
        outcome: CheckOutcome,
        text: String,
        requested_ms: Millis,
    ) -> Self {
        let (failures, missing) = previous.map_or((0, 0), |it| (it.failures, it.missing));
        let (failures, missing) = match outcome {
            CheckOutcome::Passed => (0, 0),
            CheckOutcome::Failed => (failures.saturating_add(1), missing),
            CheckOutcome::Unreachable => (failures, missing.saturating_add(1)),
        };
        Self {
            outcome,
            text,
            requested_ms,
            failures,
            missing,
        }
    }
}

/// The combined status of all external checks of a fleet.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum CheckStatus {
    /// Every check has passed in a run that began after the planned end of the verification window.
    Passed,
    /// Every check has passed, but some have not run again since the planned end of the verification window.
    Passing,
    Pending,
    Unreachable(RolloutReason),
    Failed(RolloutReason),
}

/// Returns the worst status among the fleet's checks. A finding that an operator has accepted counts as passed.
pub(super) fn check_status(
    rollout: &Rollout,
    state: &ClusterState,
    results: &BTreeMap<String, CheckResult>,
) -> CheckStatus {
    let window_end_ms = rollout.since_ms + rollout.rules.verify_ms;
    let status = |name: &String| {
        let Some(result) = results.get(name) else {
            return CheckStatus::Pending;
        };
        let (name, text) = (name.clone(), result.text.clone());
        let (reason, repeats) = match result.outcome {
            CheckOutcome::Passed if result.requested_ms >= window_end_ms => {
                return CheckStatus::Passed;
            }
            CheckOutcome::Passed => return CheckStatus::Passing,
            CheckOutcome::Failed => (RolloutReason::CheckFailed { name, text }, result.failures),
            CheckOutcome::Unreachable => (
                RolloutReason::CheckUnreachable { name, text },
                result.missing,
            ),
        };
        if rollout
            .accepted
            .iter()
            .any(|it| it.is_same_finding(&reason))
        {
            CheckStatus::Passed
        } else if repeats < FAILURE_THRESHOLD {
            CheckStatus::Pending
        } else if result.outcome == CheckOutcome::Failed {
            CheckStatus::Failed(reason)
        } else {
            CheckStatus::Unreachable(reason)
        }
    };
    let severity = |it: &CheckStatus| match it {
        CheckStatus::Passed => 0,
        CheckStatus::Passing => 1,
        CheckStatus::Pending => 2,
        CheckStatus::Unreachable(_) => 3,
        CheckStatus::Failed(_) => 4,
    };
    let statuses = state.fleet_judge(&rollout.fleet).checks.keys().map(status);
    statuses.max_by_key(severity).unwrap_or(CheckStatus::Passed)
}
