//! Begins, approves and retries rollouts.

use crate::state::ApplyTransaction;
use crate::state::rollouts::NewRollout;
use crate::state::steering::{action_not_allowed, inheritable_options};
use crate::{
    CommandError, CommandOutput, EventKind, FleetName, GatewayKind, Rollout, RolloutAction,
    RolloutChange, RolloutOptions, RolloutRetry,
};

#[derive(Clone, Copy)]
pub(super) struct RolloutTarget {
    pub change: RolloutChange,
    pub version: u64,
}

impl ApplyTransaction<'_> {
    pub(super) fn apply_begin_rollout(
        &mut self,
        fleet: &FleetName,
        gateway: Option<GatewayKind>,
        options: &RolloutOptions,
        by: &str,
    ) -> Result<CommandOutput, CommandError> {
        self.state.ensure_fleet(fleet)?;
        self.state.ensure_unfrozen(fleet, options)?;
        let change = gateway.map_or(RolloutChange::Restart, RolloutChange::Gateway);
        self.state.ensure_canary(fleet, change, options)?;
        if let Some(other) = self
            .state
            .latest_rollout(fleet)
            .filter(|it| !it.is_finished())
        {
            return Err(self.state.busy_error(other));
        }
        let number = self.state.serving_version(fleet);
        if self.state.version(fleet, number).is_none() {
            let text = format!("fleet {fleet} has no version yet: publish one first");
            return Err(CommandError::RolloutState(text));
        }
        let target = RolloutTarget {
            change,
            version: number,
        };
        let id = self.begin_legacy_rollout(fleet, target, options, by);
        Ok(CommandOutput::Rollout { id })
    }

    pub(super) fn begin_legacy_rollout(
        &mut self,
        fleet: &FleetName,
        target: RolloutTarget,
        options: &RolloutOptions,
        author: &str,
    ) -> u64 {
        let review = self.new_review(fleet, target);
        let new = NewRollout {
            change: target.change,
            version: target.version,
            author: author.into(),
            options: options.clone(),
            judge: std::mem::take(&mut self.legacy.judge),
            accepted: Vec::new(),
            changes: Vec::new(),
            // Canaries must not stay on an unjudged version for as long as a review takes.
            keeps_canaries: !self.needs_second_person(),
        };
        let id = self.begin_rollout(fleet, new);
        if let Some(review) = review {
            self.store_review(fleet, id, review);
        }
        id
    }

    /// Merges the judge options requested for the `earlier` rollout into those of the rollout that this entry starts.
    pub(super) fn inherit_judge_options(&mut self, earlier: &Rollout) {
        self.legacy.judge =
            std::mem::take(&mut self.legacy.judge).or(earlier.judge.requested.clone());
    }

    pub(super) fn apply_legacy_steering(
        &mut self,
        fleet: &FleetName,
        id: u64,
        action: RolloutAction,
        by: &str,
        attended: bool,
    ) -> Result<CommandOutput, CommandError> {
        let rollout = self.rollout(fleet, id)?;
        if action == RolloutAction::Approve && self.state.awaits_review(&rollout) {
            return Ok(self.approve_content(rollout, by));
        }
        if action != RolloutAction::Retry {
            return self.steer_rollout(rollout, action, by, attended);
        }
        if !rollout.allows(action) {
            return Err(action_not_allowed(&rollout, action));
        }
        self.ensure_own_rollout(&rollout)?;
        let options = RolloutOptions {
            attended,
            ..inheritable_options(&rollout, self.legacy.binding)
        };
        self.retry(rollout, &options, by)
    }

    pub(super) fn apply_legacy_retry(
        &mut self,
        retry: &RolloutRetry,
    ) -> Result<CommandOutput, CommandError> {
        let (failed, options) = self.prepare_retry(retry, self.legacy.binding)?;
        self.retry(failed, &options, &retry.by)
    }

    fn retry(
        &mut self,
        mut failed: Rollout,
        options: &RolloutOptions,
        by: &str,
    ) -> Result<CommandOutput, CommandError> {
        let (fleet, mut id) = (failed.fleet.clone(), failed.id);
        let retry_target = failed.is_latest.then_some(RolloutTarget {
            change: failed.change,
            version: failed.version,
        });
        match retry_target {
            Some(_) => {
                self.state.ensure_unfrozen(&fleet, options)?;
                if self.state.has_judge_options() {
                    self.state.ensure_canary(&fleet, failed.change, options)?;
                }
            }
            None => {
                let text = format!("{by} allowed the content of {} again", failed.subject());
                self.emit_rollout_event(&failed, EventKind::RolloutResumed, text);
            }
        }
        failed.barred = false;
        let mut accepted = Vec::new();
        if self.legacy.binding.is_none() {
            self.inherit_judge_options(&failed);
            accepted.clone_from(&failed.accepted);
        }
        let author = self
            .state
            .review(&failed)
            .map(|review| review.author.clone());
        accepted.retain(|it| it.is_judgement() && self.state.has_judge_options());
        self.store_rollout(failed);
        if let Some(target) = retry_target {
            id = self.begin_legacy_rollout(&fleet, target, options, by);
            let started = self.rollout(&fleet, id)?;
            if let Some(author) = author {
                self.keep_author(&started, author);
            }
            if !accepted.is_empty() {
                self.store_rollout(Rollout {
                    accepted,
                    ..started
                });
            }
        }
        Ok(CommandOutput::Rollout { id })
    }
}
