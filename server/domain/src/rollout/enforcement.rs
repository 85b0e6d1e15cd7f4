//! Enforced policies: the options that would weaken a policy, and the review of a rollout's content.

use serde::{Deserialize, Serialize};

use super::{
    FailureAction, JudgeOptions, JudgeSettings, LowTrafficAction, ResolvedRolloutPolicy,
    RolloutOptions, RolloutPolicy,
};
use crate::Identity;

/// Marks a fleet whose policy only an admin can change or override.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PolicyEnforcement {
    /// Whether another person must approve a change before any node prepares it.
    pub needs_second_person: bool,
    /// Whether a draft may be tried on a node, where it can use the node's secrets.
    pub allows_trials: bool,
}

/// A rollout's author, and the review status of its content.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RolloutReview {
    pub author: Identity,
    pub status: ReviewStatus,
}

/// Append variants at the end: the position is the stored format.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ReviewStatus {
    NotNeeded,
    Pending,
    Approved { by: String },
}

/// The reason why a fleet's policy rejects a request. Append variants at the end: the
/// position is the stored format.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum PolicyViolation {
    #[error("`{0}` would weaken it")]
    Option(String),
    #[error("`--now` would skip it")]
    Urgent,
    #[error("other thresholds or exclusions would weaken its judge")]
    JudgeSettings,
    #[error("a declared finding or removal would not stop the rollout")]
    Declaration,
    #[error("going on would accept what stopped the rollout")]
    AcceptedFinding,
    #[error("approving would pass a batch that had too few requests to be judged")]
    UnjudgedBatch,
    #[error("a rollout needs the approval of another person than its author")]
    OwnApproval,
    #[error("a fleet's first version goes to all nodes at once, so nobody can approve it")]
    FirstVersion,
    #[error("only an admin can change it")]
    PolicyChange,
}

impl PolicyViolation {
    /// Rejects options that are not at least as strict as `policy`, which resolves to `rules`.
    pub(crate) fn check_options(
        requested: &RolloutPolicy,
        policy: &RolloutPolicy,
        rules: &ResolvedRolloutPolicy,
    ) -> Result<(), Self> {
        fn differs<T: PartialEq>(requested: &Option<T>, policy: &Option<T>) -> bool {
            requested.is_some() && requested != policy
        }
        let shortens_window = requested
            .verify_s
            .is_some_and(|seconds| seconds * 1_000 < rules.verify_ms);
        let halts = requested.on_failure == Some(FailureAction::Halt);
        let proceeds = requested.when_quiet == Some(LowTrafficAction::Proceed);
        let weakening = [
            (
                "--approval=false",
                requested.approval == Some(false) && rules.approval,
            ),
            ("--verify", shortens_window),
            ("--canary", differs(&requested.canary, &policy.canary)),
            ("--batches", differs(&requested.batches, &policy.batches)),
            (
                "--max-unavailable",
                differs(&requested.max_unavailable, &policy.max_unavailable),
            ),
            (
                "--node-deadline",
                differs(&requested.node_deadline_s, &policy.node_deadline_s),
            ),
            (
                "--on-failure halt",
                halts && rules.on_failure != FailureAction::Halt,
            ),
            (
                "--when-quiet proceed",
                proceeds && rules.when_quiet != LowTrafficAction::Proceed,
            ),
        ];
        match weakening.into_iter().find(|(_, is_weaker)| *is_weaker) {
            Some((option, _)) => Err(Self::Option(option.into())),
            None => Ok(()),
        }
    }

    pub(crate) fn check_judge_settings(judge: &JudgeOptions) -> Result<(), Self> {
        if judge.settings == JudgeSettings::default() {
            return Ok(());
        }
        Err(Self::JudgeSettings)
    }

    pub(crate) fn check_declarations(
        options: &RolloutOptions,
        judge: &JudgeOptions,
    ) -> Result<(), Self> {
        if options.removals_confirmed || !judge.expected.is_empty() {
            return Err(Self::Declaration);
        }
        Ok(())
    }

    /// The remedy that the error message suggests.
    pub(crate) fn advice(&self) -> &'static str {
        match self {
            Self::PolicyChange => "",
            Self::OwnApproval => ": ask a colleague",
            _ => ": an admin can override it with `--override REASON`",
        }
    }
}
