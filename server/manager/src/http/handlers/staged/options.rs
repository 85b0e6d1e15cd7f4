//! Converts rollout policies to and from their API form, and parses a request's rollout options.

use std::str::FromStr;

use axum::http::StatusCode;
use krakend_api as api;
use krakend_domain::{
    FailureAction, JudgeOptions, LowTrafficAction, PolicyError, ResolvedRolloutPolicy,
    RolloutOptions, RolloutPolicy,
};
use serde::Deserialize;
use utoipa::IntoParams;

use crate::http::{
    auth::caller::ApiCaller, handlers::configuration::MAX_MESSAGE_CHARS, problem::ApiError,
};

/// Query parameters that override the fleet's policy for one rollout.
#[derive(Debug, Default, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
pub struct RolloutOptionsQuery {
    /// Overrides the `RolloutPolicy` field of the same name for this rollout
    canary: Option<String>,
    /// Overrides the `RolloutPolicy` field of the same name for this rollout
    batches: Option<String>,
    /// Overrides the `RolloutPolicy` field of the same name for this rollout
    max_unavailable: Option<String>,
    /// Overrides the `RolloutPolicy` field of the same name for this rollout
    #[param(maximum = 86400)]
    verify_s: Option<u64>,
    /// Overrides the `RolloutPolicy` field of the same name for this rollout
    #[param(inline)]
    on_failure: Option<api::OnFailure>,
    /// Overrides the `RolloutPolicy` field of the same name for this rollout
    approval: Option<bool>,
    /// Overrides the `RolloutPolicy` field of the same name for this rollout
    #[param(minimum = 1, maximum = 86400)]
    node_deadline_s: Option<u64>,
    /// Overrides the `RolloutPolicy` field of the same name for this rollout
    #[param(inline)]
    when_quiet: Option<api::WhenQuiet>,
    /// Reason for an emergency rollout, which skips the canary and overrides a freeze. Nodes still run the preparation step
    #[param(min_length = 1, max_length = 500)]
    now: Option<String>,
    /// Confirms that endpoints are removed on purpose, so that requests for them do not fail the rollout. An enforced
    /// policy ignores it
    confirm_removals: Option<bool>,
    /// Marks the request as made interactively by a user, so that a freeze does not block it. Always true for a browser session
    attended: Option<bool>,
    /// An admin's reason for overriding the fleet's enforced policy
    #[param(min_length = 1, max_length = 120)]
    #[serde(rename = "override")]
    pub override_reason: Option<String>,
}

impl RolloutOptionsQuery {
    pub fn into_options(self, caller: &ApiCaller) -> Result<RolloutOptions, ApiError> {
        let reason = self.now.as_deref().map(str::trim);
        if reason.is_some_and(|it| it.is_empty() || it.chars().count() > MAX_MESSAGE_CHARS) {
            let text = format!("`now` must say why, in at most {MAX_MESSAGE_CHARS} characters");
            return Err(bad_policy(text));
        }
        let policy = parse_policy(api::RolloutPolicy {
            recommended: false,
            canary: self.canary,
            batches: self.batches,
            max_unavailable: self.max_unavailable,
            verify_s: self.verify_s,
            on_failure: self.on_failure,
            approval: self.approval,
            node_deadline_s: self.node_deadline_s,
            when_quiet: self.when_quiet,
        })?;
        let has_steps = policy.canary.is_some() || policy.batches.is_some();
        if reason.is_some() && (has_steps || policy.verify_s.is_some() || policy.approval.is_some())
        {
            let text = "`now` skips canary, batches, verification and approval: leave out either `now` or those";
            return Err(bad_policy(text));
        }
        Ok(RolloutOptions {
            policy,
            urgent: reason.map(Into::into),
            removals_confirmed: self.confirm_removals.unwrap_or(false),
            attended: caller.is_attended(self.attended),
            ..RolloutOptions::default()
        })
    }
}

pub(super) fn bad_policy(text: impl Into<String>) -> ApiError {
    ApiError::new(StatusCode::UNPROCESSABLE_ENTITY, "bad-policy", text.into())
}

/// Encodes the options for the request fingerprint, which detects an Idempotency-Key reused for a different request. Empty if the
/// request has no special options.
pub fn fingerprint(rollout_options: &RolloutOptions, judge_options: &JudgeOptions) -> Vec<u8> {
    let mut bytes = Vec::new();
    if rollout_options.wants_stages() {
        bytes.extend(
            postcard::to_vec(&(&rollout_options.policy, &rollout_options.urgent))
                .unwrap_or_default(),
        );
    }
    if *judge_options != JudgeOptions::default() {
        bytes.extend(postcard::to_vec(judge_options).unwrap_or_default());
    }
    bytes
}

fn parse_field<T: FromStr<Err = PolicyError>>(
    name: &str,
    text: Option<String>,
) -> Result<Option<T>, ApiError> {
    let parsed = text.map(|it| it.parse()).transpose();
    parsed.map_err(|error| bad_policy(format!("{name}: {error}")))
}

pub fn parse_policy(params: api::RolloutPolicy) -> Result<RolloutPolicy, ApiError> {
    let policy = RolloutPolicy {
        recommended: params.recommended,
        canary: parse_field("canary", params.canary)?,
        batches: parse_field("batches", params.batches)?,
        max_unavailable: parse_field("max_unavailable", params.max_unavailable)?,
        verify_s: params.verify_s,
        on_failure: params.on_failure.map(|it| match it {
            api::OnFailure::RollBack => FailureAction::RollBack,
            api::OnFailure::Halt => FailureAction::Halt,
        }),
        approval: params.approval,
        node_deadline_s: params.node_deadline_s,
        when_quiet: params.when_quiet.map(|it| match it {
            api::WhenQuiet::Wait => LowTrafficAction::Wait,
            api::WhenQuiet::Proceed => LowTrafficAction::Proceed,
        }),
    };
    let checked = policy.validate();
    checked.map_err(|error| bad_policy(error.to_string()))?;
    Ok(policy)
}

pub fn to_api_policy(policy: &RolloutPolicy) -> api::RolloutPolicy {
    api::RolloutPolicy {
        recommended: policy.recommended,
        canary: policy.canary.as_ref().map(ToString::to_string),
        batches: policy.batches.as_ref().map(ToString::to_string),
        max_unavailable: policy.max_unavailable.map(|it| it.to_string()),
        verify_s: policy.verify_s,
        on_failure: policy.on_failure.map(to_api_on_failure),
        approval: policy.approval,
        node_deadline_s: policy.node_deadline_s,
        when_quiet: policy.when_quiet.map(to_api_when_quiet),
    }
}

pub fn to_api_rules(rules: &ResolvedRolloutPolicy) -> api::RolloutRules {
    api::RolloutRules {
        has_canary: rules.has_canary,
        max_unavailable: rules.max_unavailable,
        verify_s: rules.verify_ms / 1_000,
        on_failure: to_api_on_failure(rules.on_failure),
        approval: rules.approval,
        node_deadline_s: rules.node_deadline_ms / 1_000,
        when_quiet: to_api_when_quiet(rules.when_quiet),
    }
}

fn to_api_on_failure(it: FailureAction) -> api::OnFailure {
    match it {
        FailureAction::RollBack => api::OnFailure::RollBack,
        FailureAction::Halt => api::OnFailure::Halt,
    }
}

fn to_api_when_quiet(it: LowTrafficAction) -> api::WhenQuiet {
    match it {
        LowTrafficAction::Wait => api::WhenQuiet::Wait,
        LowTrafficAction::Proceed => api::WhenQuiet::Proceed,
    }
}
