//! Holds callers to a fleet's policy, and stores the reviews of rollouts.
//!
//! The check runs in `apply`, so that no request can slip between it and a change of the policy.

use std::sync::Arc;

use super::{ApplyTransaction, ClusterState};
use crate::{
    AuditActor, Command, CommandError, CommandOutput, EventKind, FleetName, IDENTITY_LEVEL,
    Identity, JudgeOptions, PolicyEnforcement, PolicyViolation, RecordKey, ReviewStatus, Rollout,
    RolloutAction, RolloutChange, RolloutOptions, RolloutPhase, RolloutReason, RolloutReview,
    TokenGrant, TokenRole, VersionPublication, VersionRecord, VersionStatus, plan_batches,
};

/// Why a command must follow the fleet's policy.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum PolicyBinding {
    Enforced(PolicyEnforcement),
    /// The caller's token has the grant [`TokenGrant::Publish`].
    Grant,
}

impl ClusterState {
    pub fn enforcement(&self, fleet: &FleetName) -> Option<PolicyEnforcement> {
        self.enforcements.get(fleet).copied()
    }

    pub fn review(&self, rollout: &Rollout) -> Option<&RolloutReview> {
        self.reviews.get(&(rollout.fleet.clone(), rollout.id))
    }

    /// Whether the rollout waits for a second person, so that no node may prepare it yet.
    pub fn awaits_review(&self, rollout: &Rollout) -> bool {
        rollout.phase == RolloutPhase::Preparing
            && self
                .review(rollout)
                .is_some_and(|review| review.status == ReviewStatus::Pending)
    }

    /// The author of an earlier rollout of the same content that nobody has approved. Otherwise that
    /// person could approve it as soon as somebody else publishes it again.
    fn author_of_unapproved_content(&self, rollout: &Rollout) -> Option<Identity> {
        if rollout.change != RolloutChange::Version {
            return None;
        }
        let mut earlier = self.rollouts(&rollout.fleet);
        let earlier = earlier
            .find(|earlier| earlier.change == rollout.change && earlier.digest == rollout.digest)?;
        let review = self.review(earlier)?;
        if earlier.phase == RolloutPhase::Complete
            || matches!(review.status, ReviewStatus::Approved { .. })
        {
            return None;
        }
        Some(review.author.clone())
    }

    /// The version whose content the fleet served before its current one. Versions that repeat the
    /// current content do not count, so that publishing it again leaves the way back open.
    fn previous_content(&self, fleet: &FleetName) -> Option<&Arc<VersionRecord>> {
        let serving = self.version(fleet, self.serving_version(fleet))?;
        let mut version = serving;
        while version.digest == serving.digest {
            version = self.version(fleet, self.replaced_version(fleet, version.number))?;
        }
        Some(version)
    }
}

/// The fleet whose policy the command uses or changes.
fn governed_fleet(command: &Command) -> Option<&FleetName> {
    match command.without_judge_options() {
        Command::RetryRollout(retry) => Some(&retry.fleet),
        Command::DeclareFleet { name, .. } => Some(name),
        Command::SetPolicy { fleet, .. }
        | Command::SetJudgeSettings { fleet, .. }
        | Command::BeginRollout { fleet, .. }
        | Command::SteerRollout { fleet, .. }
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
        if self.state.enforcement(fleet) == enforcement {
            return Ok(CommandOutput::Unchanged);
        }
        match enforcement {
            Some(enforcement) => self.state.enforcements.insert(fleet.clone(), enforcement),
            None => self.state.enforcements.remove(fleet),
        };
        self.mark_changed(RecordKey::Enforcement(fleet.clone()));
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
        let binding = match self.state.enforcement(fleet) {
            Some(_) if is_admin && override_reason.is_some() => {
                self.override_reason = override_reason;
                return Ok(());
            }
            Some(enforcement) => PolicyBinding::Enforced(enforcement),
            None if self.has_publish_grant() => PolicyBinding::Grant,
            None => return Ok(()),
        };
        self.binding = Some(binding);
        let checked = self.check_command(fleet, command, is_admin);
        checked.map_err(|violation| match binding {
            PolicyBinding::Enforced(_) => CommandError::PolicyEnforced {
                fleet: fleet.clone(),
                violation,
            },
            PolicyBinding::Grant => CommandError::PolicyBindsGrant(violation),
        })
    }

    fn check_command(
        &self,
        fleet: &FleetName,
        command: &Command,
        is_admin: bool,
    ) -> Result<(), PolicyViolation> {
        let judge = match command {
            Command::WithJudgeOptions { options, .. } => JudgeOptions::clone(options),
            _ => JudgeOptions::default(),
        };
        let is_first_version = self.state.serving_version(fleet) == 0;
        if command.publication().is_some() && is_first_version && self.needs_second_person() {
            return Err(PolicyViolation::FirstVersion);
        }
        match command.without_judge_options() {
            Command::SetPolicy { .. } | Command::SetJudgeSettings { .. } if !is_admin => {
                Err(PolicyViolation::PolicyChange)
            }
            Command::DeclareFleet { gateway, .. }
                if !is_admin && self.state.declared_gateway(fleet) != Some(*gateway) =>
            {
                Err(PolicyViolation::PolicyChange)
            }
            Command::SteerRollout { id, action, .. } => match self.state.rollout(fleet, *id) {
                Some(rollout) => self.check_action(rollout, *action),
                None => Ok(()),
            },
            Command::RetryRollout(retry) if retry.accept => Err(PolicyViolation::AcceptedFinding),
            Command::RetryRollout(retry) => self.check_options(fleet, &retry.options, &judge),
            Command::PublishWith { options, .. } | Command::BeginRollout { options, .. } => {
                self.check_options(fleet, options, &judge)
            }
            _ => self.check_options(fleet, &RolloutOptions::default(), &judge),
        }
    }

    fn check_options(
        &self,
        fleet: &FleetName,
        options: &RolloutOptions,
        judge: &JudgeOptions,
    ) -> Result<(), PolicyViolation> {
        if options.urgent.is_some() {
            return Err(PolicyViolation::Urgent);
        }
        if let Some(policy) = self.state.policy(fleet) {
            let unchanged = RolloutOptions::default();
            let plan = plan_batches(self.state, fleet, RolloutChange::Version, &unchanged, &[]);
            PolicyViolation::check_options(&options.policy, policy, &plan.rules)?;
        }
        PolicyViolation::check_judge_settings(judge)?;
        // A pipeline declares what its change is meant to do, unless an admin has ruled that out.
        if self.is_enforced() {
            PolicyViolation::check_declarations(options, judge)?;
        }
        Ok(())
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

    fn is_author(&self, rollout: &Rollout) -> bool {
        let Some(caller) = self.caller else {
            return false;
        };
        match self.state.review(rollout) {
            Some(review) => review.author.is_same_person(&self.state.identity(caller)),
            // The rollout began below the level that records identities.
            None => self
                .state
                .token(caller)
                .is_some_and(|token| token.name == rollout.author),
        }
    }

    fn has_publish_grant(&self) -> bool {
        let grant = self
            .caller
            .and_then(|id| self.state.token_details(id).grant);
        grant == Some(TokenGrant::Publish)
    }

    /// Whether a rollback to this content skips a binding policy. Only the previous content does,
    /// whichever version names it, and a pipeline does not bring back what somebody has rolled back.
    pub(super) fn is_way_back(&self, publication: &VersionPublication) -> bool {
        let fleet = &publication.fleet;
        let Some(previous) = self.state.previous_content(fleet) else {
            return false;
        };
        let was_rolled_back =
            self.state.version_status(fleet, previous.number) == VersionStatus::RolledBack;
        previous.digest == publication.digest && !(was_rolled_back && self.has_publish_grant())
    }

    pub(super) fn is_enforced(&self) -> bool {
        matches!(self.binding, Some(PolicyBinding::Enforced(_)))
    }

    pub(super) fn needs_second_person(&self) -> bool {
        matches!(self.binding, Some(PolicyBinding::Enforced(enforcement)) if enforcement.needs_second_person)
    }

    /// Records the author of a new rollout: the caller, unless it repeats somebody else's content.
    pub(super) fn store_new_review(&mut self, rollout: &Rollout) {
        if self.state.meta.feature_level < IDENTITY_LEVEL {
            return;
        }
        let Some(caller) = self.caller else { return };
        // A restart changes no content.
        let status = if self.needs_second_person() && rollout.change != RolloutChange::Restart {
            ReviewStatus::Pending
        } else {
            ReviewStatus::NotNeeded
        };
        let author = self.state.author_of_unapproved_content(rollout);
        let author = author.unwrap_or_else(|| self.state.identity(caller));
        self.store_review(rollout, RolloutReview { author, status });
    }

    /// A retry has the author of the failed rollout, because it has the same content.
    pub(super) fn keep_author(&mut self, retry: &Rollout, author: Identity) {
        if let Some(review) = self.state.review(retry).cloned() {
            self.store_review(retry, RolloutReview { author, ..review });
        }
    }

    /// Approves the content of a rollout that awaits its review, so that the nodes prepare it.
    pub(super) fn approve_content(&mut self, mut rollout: Rollout, by: &str) -> CommandOutput {
        if let Some(review) = self.state.review(&rollout).cloned() {
            let status = ReviewStatus::Approved { by: by.into() };
            self.store_review(&rollout, RolloutReview { status, ..review });
        }
        let text = format!("{by} approved the content of {}", rollout.subject());
        self.emit_rollout_event(&rollout, EventKind::RolloutResumed, text);
        // The nodes' deadline begins now.
        rollout.since_ms = self.now;
        let id = rollout.id;
        self.store_rollout(rollout);
        CommandOutput::Rollout { id }
    }

    pub(super) fn store_review(&mut self, rollout: &Rollout, review: RolloutReview) {
        let fleet = rollout.fleet.clone();
        self.mark_changed(RecordKey::RolloutReview(fleet.clone(), rollout.id));
        self.state.reviews.insert((fleet, rollout.id), review);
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
