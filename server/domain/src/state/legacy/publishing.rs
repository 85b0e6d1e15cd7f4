//! Publishes a version, at once or in a rollout, and bars content that has failed one.

use uuid::Uuid;

use super::rollouts::RolloutTarget;
use crate::state::{ApplyTransaction, ClusterState};
use crate::{
    CommandError, CommandOutput, Digest, ExpectedFinding, FailureAction, FleetName, JudgeOptions,
    Rollout, RolloutChange, RolloutOptions, RolloutPhase, RolloutReason, VersionHistory,
    VersionPublication, VersionStatus,
};

impl ClusterState {
    fn barring_rollout(&self, fleet: &FleetName, digest: Digest) -> Option<&Rollout> {
        let mut rollouts = self.rollouts(fleet);
        rollouts
            .find(|it| it.barred && it.digest == digest)
            .map(|it| &**it)
    }

    /// Returns an error if the configuration with this digest failed a rollout and may not be published again, even with the
    /// findings in `expected` declared as intended.
    pub fn rejection_of_failed_content(
        &self,
        fleet: &FleetName,
        digest: Digest,
        expected: &[ExpectedFinding],
    ) -> Option<CommandError> {
        let serving = self.version(fleet, self.serving_version(fleet));
        let is_served = serving.is_some_and(|it| it.digest == digest);
        let failed = self.barring_rollout(fleet, digest).filter(|_| !is_served);
        let is_barred = |failed: &&Rollout| {
            let mut options = self.judge_options(failed).clone();
            options.expected.extend_from_slice(expected);
            !self.overrides_bar(failed, &failed.options, &options)
        };
        Some(self.failed_content_error(failed.filter(is_barred)?))
    }

    /// Whether a configuration that failed its rollout may be published again, because the publisher has changed the rollout or
    /// judge options in response. A deployment pipeline that merely reruns has the same options, and stays blocked.
    fn overrides_bar(
        &self,
        failed: &Rollout,
        options: &RolloutOptions,
        judge_options: &JudgeOptions,
    ) -> bool {
        let halts = |it: &RolloutOptions| it.policy.on_failure == Some(FailureAction::Halt);
        let (before, after) = (
            self.judge_options(failed),
            self.effective_judge_options(&failed.fleet, judge_options),
        );
        let is_judged_otherwise = after.settings != before.settings
            || after
                .expected
                .iter()
                .any(|it| !before.expected.contains(it));
        let has_finding = failed
            .reason
            .as_ref()
            .and_then(RolloutReason::finding_kind)
            .is_some();
        self.has_judge_options()
            && (options.urgent.is_some()
                || (halts(options) && !halts(&failed.options))
                || (has_finding && is_judged_otherwise))
    }
}

impl ApplyTransaction<'_> {
    /// Returns whether a publication goes to all nodes at once instead of in stages, or an error if it is not allowed.
    fn is_all_at_once(
        &self,
        publication: &VersionPublication,
        options: &RolloutOptions,
    ) -> Result<bool, CommandError> {
        let state = &*self.state;
        let fleet = &publication.fleet;
        let serving = state.version(fleet, state.serving_version(fleet));
        let has_served = |number| {
            let rollout = state.rollout_of(fleet, number);
            let is_untried = || {
                let status = state.version_status(fleet, number);
                matches!(status, VersionStatus::Staged | VersionStatus::Refused)
            };
            rollout.is_none_or(|it| it.phase == RolloutPhase::Complete)
                && !(state.tracks_serving() && is_untried())
        };
        let goes_back = match (options.rollback_to, self.legacy.binding) {
            (None, _) => false,
            (Some(number), None) => has_served(number),
            (Some(_), Some(_)) => self.is_way_back(publication),
        };
        if goes_back || serving.is_some_and(|version| version.digest == publication.digest) {
            return Ok(true);
        }
        // A configuration that failed because clients still requested endpoints that it removes may be published again once the
        // publisher confirms the removals.
        let is_overridden = |it: &Rollout| {
            let is_new = options.removals_confirmed && !it.options.removals_confirmed;
            (is_new && matches!(it.reason, Some(RolloutReason::ClientErrors { .. })))
                || state.overrides_bar(it, options, &self.legacy.judge)
        };
        let failed = state.barring_rollout(fleet, publication.digest);
        if let Some(failed) = failed.filter(|it| !is_overridden(it)) {
            return Err(state.failed_content_error(failed));
        }
        state.ensure_unfrozen(fleet, options)?;
        state.ensure_canary(fleet, RolloutChange::Version, options)?;
        let is_staged = state.policy(fleet).is_some()
            || self.is_enforced()
            || options.wants_stages()
            || state
                .latest_rollout(fleet)
                .is_some_and(|it| !it.is_finished());
        // A fleet's first version always goes to all nodes at once, because there is no version to compare it with or to roll
        // back to.
        Ok(serving.is_none() || !is_staged)
    }

    pub(super) fn apply_publish(
        &mut self,
        publication: &VersionPublication,
        options: &RolloutOptions,
    ) -> Result<CommandOutput, CommandError> {
        let at_once = self.is_all_at_once(publication, options)?;
        self.state.ensure_parent(publication)?;
        if at_once {
            return Ok(self.publish_at_once(publication, options, options.rollback_to.is_some()));
        }
        Ok(self.publish_in_stages(publication, options))
    }

    /// Publishes the assembled chunks as a version and deletes them. If the publication is rejected, the chunks remain.
    pub(super) fn apply_publish_upload(
        &mut self,
        upload: Uuid,
        publication: &VersionPublication,
        options: &RolloutOptions,
    ) -> Result<CommandOutput, CommandError> {
        let assembled = VersionPublication {
            body: self.assemble_upload(upload)?,
            ..publication.clone()
        };
        let published = self.apply_publish(&assembled, options)?;
        self.remove_upload(upload);
        Ok(published)
    }

    /// Checks that all `files` are stored, runs `publish`, and links the files to the new version.
    pub(super) fn publish_with_files(
        &mut self,
        fleet: &FleetName,
        files: Option<&Vec<Digest>>,
        publish: impl FnOnce(&mut Self) -> Result<CommandOutput, CommandError>,
    ) -> Result<CommandOutput, CommandError> {
        self.state.ensure_fleet(fleet)?;
        self.state
            .ensure_files(fleet, files.map_or(&[], Vec::as_slice))?;
        let published = publish(self)?;
        if let (Some(files), Some(number)) = (files, self.state.fleet(fleet).map(|it| it.newest)) {
            self.state.versions.update(fleet, &number, |version| {
                version.files = Some(files.clone())
            });
        }
        Ok(published)
    }

    /// Creates the version, with the teams' publications of the version that it restores or replaces.
    fn create_version_with_history(
        &mut self,
        publication: &VersionPublication,
        options: &RolloutOptions,
        history: VersionHistory,
    ) -> (u64, u64) {
        let fleet = &publication.fleet;
        let (number, generation) = self.create_version(publication);
        self.store_history(fleet, number, history);
        let origin = options.rollback_to.unwrap_or(history.replaces);
        self.inherit_teams(fleet, number, origin);
        (number, generation)
    }

    fn staged_history(&self, fleet: &FleetName, options: &RolloutOptions) -> VersionHistory {
        VersionHistory {
            status: VersionStatus::Staged,
            replaces: self.state.serving_version(fleet),
            is_rollback: options.rollback_to.is_some(),
            from_pipeline: match options.rollback_to {
                Some(restored) => self.state.is_from_pipeline(fleet, restored),
                None => !options.attended,
            },
        }
    }

    pub(super) fn publish_in_stages(
        &mut self,
        publication: &VersionPublication,
        options: &RolloutOptions,
    ) -> CommandOutput {
        let fleet = &publication.fleet;
        let history = self.staged_history(fleet, options);
        // Store the nodes' current version assignment explicitly. Otherwise they would follow the newest version before the
        // rollout reaches them.
        self.change_orders(fleet, |_, _| {});
        let (number, _) = self.create_version_with_history(publication, options, history);
        let target = RolloutTarget {
            change: RolloutChange::Version,
            version: number,
        };
        let options = &self.inherit_options(publication, options);
        self.lift_bars(fleet, publication.digest);
        CommandOutput::RollingOut {
            number,
            digest: publication.digest,
            rollout: self.begin_legacy_rollout(fleet, target, options, &publication.author),
        }
    }

    /// `is_rollback` is also set for a team's rollback, which restores no version and so bars none.
    pub(super) fn publish_at_once(
        &mut self,
        publication: &VersionPublication,
        options: &RolloutOptions,
        is_rollback: bool,
    ) -> CommandOutput {
        let fleet = &publication.fleet;
        let history = VersionHistory {
            status: VersionStatus::Ordered,
            is_rollback,
            ..self.staged_history(fleet, options)
        };
        let (number, generation) = self.create_version_with_history(publication, options, history);
        let replaced = self.state.version(fleet, history.replaces);
        if is_rollback && replaced.is_some_and(|it| it.digest != publication.digest) {
            self.set_version_status(fleet, history.replaces, VersionStatus::RolledBack);
        }
        if self.state.orders.contains_key(fleet) {
            self.supersede_rollouts(publication, options, number);
            self.order_all(fleet, number);
        }
        CommandOutput::Published {
            number,
            digest: publication.digest,
            generation,
        }
    }

    /// If the same configuration is already being rolled out, fills unset options from that rollout, so that publishing it again
    /// cannot skip the canary, verification or approval.
    fn inherit_options(
        &mut self,
        publication: &VersionPublication,
        options: &RolloutOptions,
    ) -> RolloutOptions {
        let running = self.state.latest_rollout(&publication.fleet).filter(|it| {
            it.change == RolloutChange::Version
                && it.is_in_progress()
                && it.digest == publication.digest
        });
        let running = running.filter(|_| self.state.tracks_serving() && options.urgent.is_none());
        let Some(running) = running.cloned() else {
            return options.clone();
        };
        // The running rollout may have options that an admin allowed only for that one.
        if self.legacy.binding.is_some() {
            return options.clone();
        }
        self.inherit_judge_options(&running);
        RolloutOptions {
            policy: options.policy.clone().or(running.options.policy.clone()),
            ..options.clone()
        }
    }

    /// Stops earlier failed rollouts from blocking the publication of the configuration with this digest, because the outcome of
    /// the new attempt replaces theirs.
    fn lift_bars(&mut self, fleet: &FleetName, digest: Digest) {
        let barred = self.state.rollouts(fleet);
        let barred = barred.filter(|it| it.barred && it.digest == digest);
        let barred = barred.filter(|_| self.state.has_judge_options());
        for mut rollout in barred.map(|it| Rollout::clone(it)).collect::<Vec<_>>() {
            rollout.barred = false;
            self.store_rollout(rollout);
        }
    }

    /// Supersedes the existing rollouts when a version goes to all nodes at once. If that version is a rollback, the interrupted
    /// rollout's configuration is blocked from being published again, so that a rerun of a deployment pipeline cannot undo the
    /// rollback.
    fn supersede_rollouts(
        &mut self,
        publication: &VersionPublication,
        options: &RolloutOptions,
        number: u64,
    ) {
        let rollouts = self.state.rollouts(&publication.fleet);
        let affected =
            rollouts.filter(|it| it.is_latest || (it.barred && it.digest == publication.digest));
        for mut rollout in affected.map(|it| Rollout::clone(it)).collect::<Vec<_>>() {
            let is_live = rollout.is_in_progress() || rollout.is_watched();
            if rollout.digest == publication.digest {
                rollout.barred = false;
            } else if options.rollback_to.is_some()
                && is_live
                && rollout.change == RolloutChange::Version
            {
                rollout.barred = true;
                let by = publication.author.clone();
                rollout.reason = Some(RolloutReason::Aborted { by });
            }
            self.supersede(rollout, &format!("v{number}"));
        }
    }
}
