//! Holds a command's options to the fleet's policy, and stores the reviews of rollouts.

use super::rollouts::RolloutTarget;
use crate::change::PolicyBinding;
use crate::state::{ApplyTransaction, ClusterState};
use crate::{
    ApplyRule, Command, CommandOutput, EventKind, FleetName, Identity, JudgeOptions,
    PolicyViolation, ReviewStatus, Rollout, RolloutChange, RolloutOptions, RolloutPhase,
    RolloutReview, TokenGrant, TokenId, VersionPublication,
};

impl ClusterState {
    pub(super) fn review(&self, rollout: &Rollout) -> Option<&RolloutReview> {
        self.legacy_reviews
            .get(&(rollout.fleet.clone(), rollout.id))
    }

    /// Whether the rollout waits for a second person, so that no node may prepare it yet.
    pub(in crate::state) fn awaits_legacy_review(&self, rollout: &Rollout) -> bool {
        rollout.phase == RolloutPhase::Preparing
            && self
                .review(rollout)
                .is_some_and(|review| review.status == ReviewStatus::Pending)
    }

    pub(in crate::state) fn legacy_reviewer(&self, rollout: &Rollout) -> Option<&str> {
        match &self.review(rollout)?.status {
            ReviewStatus::Approved { by } => Some(by),
            _ => None,
        }
    }

    pub(in crate::state) fn is_legacy_author(&self, rollout: &Rollout, caller: TokenId) -> bool {
        match self.review(rollout) {
            Some(review) => review.author.is_same_person(&self.identity(caller)),
            // The rollout began below the level that records identities.
            None => self
                .token(caller)
                .is_some_and(|token| token.name == rollout.author),
        }
    }

    /// The author of an earlier rollout of the same content that nobody has approved. Otherwise that
    /// person could approve it as soon as somebody else publishes it again.
    fn author_of_unapproved_content(
        &self,
        fleet: &FleetName,
        rollout: RolloutTarget,
    ) -> Option<Identity> {
        if rollout.change != RolloutChange::Version {
            return None;
        }
        let digest = self.version(fleet, rollout.version)?.digest;
        let mut earlier = self.rollouts(fleet);
        let earlier =
            earlier.find(|earlier| earlier.change == rollout.change && earlier.digest == digest)?;
        let review = self.review(earlier)?;
        if earlier.phase == RolloutPhase::Complete
            || matches!(review.status, ReviewStatus::Approved { .. })
        {
            return None;
        }
        Some(review.author.clone())
    }
}

impl ApplyTransaction<'_> {
    pub(in crate::state) fn check_legacy_options(
        &self,
        fleet: &FleetName,
        command: &Command,
    ) -> Result<(), PolicyViolation> {
        let judge = match command {
            Command::WithJudgeOptions { options, .. } => JudgeOptions::clone(options),
            _ => JudgeOptions::default(),
        };
        let is_first_version = self.state.serving_version(fleet) == 0;
        if command.publication().is_some() && is_first_version && self.needs_second_person() {
            return Err(PolicyViolation::FirstVersion);
        }
        let options = match command.without_judge_options() {
            Command::RetryRollout(retry) => &retry.options,
            Command::PublishWith { options, .. } | Command::BeginRollout { options, .. } => options,
            _ => &RolloutOptions::default(),
        };
        self.state.check_options(fleet, options, &judge)?;
        // A pipeline declares what its change is meant to do, unless an admin has ruled that out.
        if self.is_enforced() {
            PolicyViolation::check_declarations(options, &judge)?;
        }
        Ok(())
    }

    fn has_publish_grant(&self) -> bool {
        let grant = self
            .caller
            .and_then(|id| self.state.token_details(id).grant);
        grant == Some(TokenGrant::Publish)
    }

    /// Whether a rollback to this content skips a binding policy.
    pub(super) fn is_way_back(&self, publication: &VersionPublication) -> bool {
        self.state.is_previous_content(
            &publication.fleet,
            publication.digest,
            self.has_publish_grant(),
        )
    }

    pub(super) fn is_enforced(&self) -> bool {
        matches!(self.legacy.binding, Some(PolicyBinding::Enforced(_)))
    }

    pub(super) fn needs_second_person(&self) -> bool {
        matches!(self.legacy.binding, Some(PolicyBinding::Enforced(enforcement)) if enforcement.needs_second_person)
    }

    /// The author of a new rollout is the caller, unless it repeats somebody else's content.
    pub(super) fn new_review(
        &self,
        fleet: &FleetName,
        target: RolloutTarget,
    ) -> Option<RolloutReview> {
        if !self.state.has_rule(ApplyRule::TokenDetails) {
            return None;
        }
        let caller = self.caller?;
        // A restart changes no content.
        let status = if self.needs_second_person() && target.change != RolloutChange::Restart {
            ReviewStatus::Pending
        } else {
            ReviewStatus::NotNeeded
        };
        let author = self.state.author_of_unapproved_content(fleet, target);
        let author = author.unwrap_or_else(|| self.state.identity(caller));
        Some(RolloutReview { author, status })
    }

    /// A retry has the author of the failed rollout, because it has the same content.
    pub(super) fn keep_author(&mut self, retry: &Rollout, author: Identity) {
        if let Some(review) = self.state.review(retry).cloned() {
            self.store_review(&retry.fleet, retry.id, RolloutReview { author, ..review });
        }
    }

    /// Approves the content of a rollout that awaits its review, so that the nodes prepare it.
    pub(super) fn approve_content(&mut self, mut rollout: Rollout, by: &str) -> CommandOutput {
        if let Some(review) = self.state.review(&rollout).cloned() {
            let status = ReviewStatus::Approved { by: by.into() };
            self.store_review(
                &rollout.fleet,
                rollout.id,
                RolloutReview { status, ..review },
            );
        }
        let text = format!("{by} approved the content of {}", rollout.subject());
        self.emit_rollout_event(&rollout, EventKind::RolloutResumed, text);
        // The nodes' deadline begins now.
        rollout.since_ms = self.now;
        let id = rollout.id;
        self.store_rollout(rollout);
        CommandOutput::Rollout { id }
    }

    pub(super) fn store_review(&mut self, fleet: &FleetName, id: u64, review: RolloutReview) {
        self.state
            .legacy_reviews
            .insert((fleet.clone(), id), review);
    }
}
