//! Checks a change against the fleet's policy: no weaker options, and an approval.

use serde::{Deserialize, Serialize};

use super::Proposal;
use crate::{
    ClusterState, CommandError, FleetName, Identity, JudgeOptions, PolicyEnforcement,
    PolicyViolation, RolloutChange, RolloutOptions, RolloutPolicy, TokenId, plan_batches,
};

/// The caller of a command, as far as the rules for changes care.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Submitter {
    pub identity: Option<Identity>,
    /// A caller who is no operator of the fleet follows even a policy that is not enforced.
    pub has_grant: bool,
    /// An admin's reason for overriding the enforced policy.
    pub override_reason: Option<String>,
}

/// Why a command must follow the fleet's policy.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum PolicyBinding {
    Enforced(PolicyEnforcement),
    Grant,
}

impl PolicyBinding {
    pub fn error(self, fleet: &FleetName, violation: PolicyViolation) -> CommandError {
        match self {
            Self::Enforced(_) => CommandError::PolicyEnforced {
                fleet: fleet.clone(),
                violation,
            },
            Self::Grant => CommandError::PolicyBindsGrant(violation),
        }
    }
}

impl ClusterState {
    /// An override counts only where a policy is enforced.
    pub fn submitter(
        &self,
        fleet: &FleetName,
        token: Option<TokenId>,
        override_reason: Option<&str>,
    ) -> Submitter {
        Submitter {
            identity: token.map(|token| self.identity(token)),
            has_grant: token.is_some_and(|token| self.grants(token).is_narrow_in(fleet)),
            override_reason: self.enforcement(fleet).and(override_reason).map(Into::into),
        }
    }

    pub(crate) fn binding(
        &self,
        fleet: &FleetName,
        submitter: &Submitter,
    ) -> Option<PolicyBinding> {
        match self.enforcement(fleet) {
            _ if submitter.override_reason.is_some() => None,
            Some(enforcement) => Some(PolicyBinding::Enforced(enforcement)),
            None => submitter.has_grant.then_some(PolicyBinding::Grant),
        }
    }

    /// Rejects options that are weaker than the fleet's policy and thresholds.
    pub(crate) fn check_options(
        &self,
        fleet: &FleetName,
        options: &RolloutOptions,
        judge: &JudgeOptions,
    ) -> Result<(), PolicyViolation> {
        if options.urgent.is_some() {
            return Err(PolicyViolation::Urgent);
        }
        if let Some(policy) = self.own_policy(fleet)
            && options.policy != RolloutPolicy::default()
        {
            let unchanged = RolloutOptions::default();
            let plan = plan_batches(self, fleet, RolloutChange::Version, &unchanged, &[]);
            PolicyViolation::check_options(&options.policy, policy, &plan.rules)?;
        }
        if self.has_default_policy(fleet) && self.enforcement(fleet).is_some() {
            options.policy.check_against_default()?;
        }
        PolicyViolation::check_judge_settings(judge)
    }
}

impl Proposal<'_> {
    pub(super) fn binding(&self) -> Option<PolicyBinding> {
        self.state.binding(self.fleet, self.submitter)
    }

    pub(super) fn check_policy(&self) -> Result<(), CommandError> {
        let Some(binding) = self.binding() else {
            return Ok(());
        };
        let checked = self.find_violation(binding);
        checked.map_err(|violation| binding.error(self.fleet, violation))
    }

    fn find_violation(&self, binding: PolicyBinding) -> Result<(), PolicyViolation> {
        let request = self.request;
        if self.needs_second_person() && self.state.serving_version(self.fleet) == 0 {
            return Err(PolicyViolation::FirstVersion);
        }
        if !request.accepted.is_empty() {
            return Err(PolicyViolation::AcceptedFinding);
        }
        self.state
            .check_options(self.fleet, &request.options, &request.judge)?;
        // A declaration excuses a finding, so an enforced policy wants somebody else to read it.
        if binding != PolicyBinding::Grant && !self.needs_approval() {
            PolicyViolation::check_declarations(&request.options, &request.judge)?;
        }
        Ok(())
    }

    fn needs_second_person(&self) -> bool {
        matches!(self.binding(), Some(PolicyBinding::Enforced(enforcement)) if enforcement.needs_second_person)
    }

    /// A policy's approval of a change that rolls out alone comes after its canary, in the rollout.
    pub(crate) fn needs_approval(&self) -> bool {
        let approval = self
            .state
            .policy(self.fleet)
            .and_then(|policy| policy.approval);
        let is_asked_by_policy = approval == Some(true)
            && self.rules.is_batched
            && self.request.options.urgent.is_none()
            && self.submitter.override_reason.is_none();
        self.rules.is_reviewed && (self.needs_second_person() || is_asked_by_policy)
    }

    pub(super) fn lacks_approval(&self) -> bool {
        match self.stored.and_then(|change| change.approval.as_ref()) {
            Some(approval) => approval.is_by_author && self.needs_second_person(),
            None => self.needs_approval(),
        }
    }
}
