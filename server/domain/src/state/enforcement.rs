//! Holds callers to a fleet's policy when they change it or steer a rollout. The gate does so for
//! changes.
//!
//! The check runs in `apply`, so that no request can slip between it and a change of the policy.

use super::{ApplyTransaction, ClusterState};
use crate::{
    ApplyRule, AuditActor, ChangeStatus, Command, CommandError, CommandOutput, EventKind,
    FleetName, PolicyEnforcement, PolicyViolation, Rollout, RolloutAction, RolloutPhase,
    RolloutReason, TokenRole,
};

impl ClusterState {
    pub fn enforcement(&self, fleet: &FleetName) -> Option<PolicyEnforcement> {
        self.enforcements.get(fleet).copied()
    }

    /// Whether the rollout waits for a second person, so that no node may prepare it yet.
    pub fn awaits_review(&self, rollout: &Rollout) -> bool {
        let mut changes = self.changes_in(rollout);
        (rollout.is_parked()
            && changes.any(|change| change.status == ChangeStatus::AwaitingApproval))
            || self.awaits_legacy_review(rollout)
    }

    /// Who has approved the content of a rollout that is not shared.
    pub fn reviewer<'s>(&'s self, rollout: &'s Rollout) -> Option<&'s str> {
        match self
            .changes_in(rollout)
            .find(|change| !change.rules().is_batched)
        {
            Some(change) => Some(&change.approval.as_ref()?.by),
            None => self.legacy_reviewer(rollout),
        }
    }
}

/// The fleet whose policy the command uses or changes.
fn governed_fleet(command: &Command) -> Option<&FleetName> {
    match command.without_judge_options() {
        Command::RetryRollout(retry) => Some(&retry.fleet),
        Command::DeclareFleet { name, .. } => Some(name),
        Command::SetPolicy { fleet, .. }
        | Command::SetJudgeSettings { fleet, .. }
        | Command::RequireDeclarations { fleet, .. }
        | Command::Promotion { fleet, .. }
        | Command::BeginRollout { fleet, .. }
        | Command::SteerRollout { fleet, .. }
        | Command::Change { fleet, .. }
        | Command::Team { fleet, .. } => Some(fleet),
        command => Some(&command.publication()?.fleet),
    }
}

impl ApplyTransaction<'_> {
    pub(super) fn apply_set_enforcement(
        &mut self,
        fleet: &FleetName,
        enforcement: Option<PolicyEnforcement>,
        by: &str,
    ) -> Result<CommandOutput, CommandError> {
        self.state.ensure_fleet(fleet)?;
        if !self.state.enforcements.set(fleet.clone(), enforcement) {
            return Ok(CommandOutput::Unchanged);
        }
        let status = describe_enforcement(enforcement);
        let text = format!("{by} set the policy of fleet {fleet} to {status}");
        self.emit(EventKind::PolicyChanged, text).fleet(fleet);
        Ok(CommandOutput::Done)
    }

    /// Decides whether the fleet's policy binds the caller's command, and rejects a command that
    /// would weaken it. An override that has no effect is dropped, so that it is not audited.
    pub(super) fn bind_to_policy(
        &mut self,
        actor: &AuditActor,
        command: &Command,
    ) -> Result<(), CommandError> {
        let override_reason = self.override_reason.take();
        let Some(fleet) = governed_fleet(command) else {
            return Ok(());
        };
        let is_admin = actor.role == Some(TokenRole::Admin);
        if is_admin && self.state.enforcement(fleet).is_some() {
            self.override_reason = override_reason;
        }
        let Some(binding) = self.state.binding(fleet, &self.submitter(fleet)) else {
            return Ok(());
        };
        self.legacy.binding = Some(binding);
        let checked = self.check_command(fleet, command, is_admin);
        checked.map_err(|violation| binding.error(fleet, violation))
    }

    fn check_command(
        &self,
        fleet: &FleetName,
        command: &Command,
        is_admin: bool,
    ) -> Result<(), PolicyViolation> {
        match command.without_judge_options() {
            Command::SetPolicy { .. }
            | Command::SetJudgeSettings { .. }
            | Command::RequireDeclarations { .. }
            | Command::Promotion { .. }
                if !is_admin =>
            {
                Err(PolicyViolation::PolicyChange)
            }
            Command::DeclareFleet { gateway, .. }
                if !is_admin && self.state.declared_gateway(fleet) != Some(*gateway) =>
            {
                Err(PolicyViolation::PolicyChange)
            }
            Command::SteerRollout { id, action, .. } => {
                match self.state.continued_rollout(fleet, *id) {
                    Ok(rollout) => self.check_action(rollout, *action),
                    Err(_) => Ok(()),
                }
            }
            Command::RetryRollout(retry) if retry.accept => Err(PolicyViolation::AcceptedFinding),
            _ if self.state.has_rule(ApplyRule::Changes) => Ok(()),
            _ => self.check_legacy_options(fleet, command),
        }
    }

    fn is_author(&self, rollout: &Rollout) -> bool {
        let Some(caller) = self.caller else {
            return false;
        };
        match self
            .state
            .changes_in(rollout)
            .find(|change| !change.authors.is_empty())
        {
            Some(change) => change.is_authored_by(&self.state.identity(caller)),
            None => self.state.is_legacy_author(rollout, caller),
        }
    }

    fn check_action(
        &self,
        rollout: &Rollout,
        action: RolloutAction,
    ) -> Result<(), PolicyViolation> {
        let is_paused_by_hand = matches!(rollout.reason, Some(RolloutReason::Paused { .. }));
        let awaits_approval =
            rollout.phase == RolloutPhase::AwaitingApproval || self.state.awaits_review(rollout);
        match action {
            RolloutAction::Resume if rollout.allows(action) && !is_paused_by_hand => {
                Err(PolicyViolation::AcceptedFinding)
            }
            RolloutAction::Approve if rollout.waits_for_traffic() => {
                Err(PolicyViolation::UnjudgedBatch)
            }
            RolloutAction::Approve if awaits_approval && self.is_author(rollout) => {
                Err(PolicyViolation::OwnApproval)
            }
            _ => Ok(()),
        }
    }
}

pub(super) fn describe_enforcement(enforcement: Option<PolicyEnforcement>) -> &'static str {
    let Some(enforcement) = enforcement else {
        return "not enforced";
    };
    match (enforcement.needs_second_person, enforcement.allows_trials) {
        (true, true) => "enforced, with a second person, and with trials of drafts",
        (true, false) => "enforced, with a second person",
        (false, true) => "enforced, with trials of drafts",
        (false, false) => "enforced",
    }
}
