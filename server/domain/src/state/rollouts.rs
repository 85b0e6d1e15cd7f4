//! Publishes versions, starts and supersedes rollouts, and limits how many rollouts are retained.

use std::sync::Arc;

use super::{ApplyTransaction, ClusterState, plural};
use crate::rollout::effective_policy;
use crate::{
    CommandError, CommandOutput, Digest, EventKind, ExpectedFinding, FailureAction, FleetName,
    GatewayKind, JudgeOptions, NodeId, RecordKey, Rollout, RolloutChange, RolloutOptions,
    RolloutPhase, RolloutReason, VersionHistory, VersionPublication, VersionStatus, plan_batches,
};

/// Maximum number of rollouts retained per fleet. The oldest is evicted first. Failed rollouts that block their configuration
/// from being published again are exempt, as long as they fill at most half of the slots.
const MAX_ROLLOUTS_PER_FLEET: usize = 50;

fn failed_content_error(failed: &Rollout) -> CommandError {
    let reason = failed.reason.as_ref().map(RolloutReason::to_string);
    CommandError::FailedContent {
        version: failed.version,
        reason: reason.unwrap_or_default(),
        retry: failed.command("retry"),
    }
}

/// The change that a new rollout makes, and the version that nodes serve afterwards.
#[derive(Clone, Copy)]
pub(super) struct RolloutTarget {
    pub change: RolloutChange,
    pub version: u64,
    pub digest: Digest,
}

impl ClusterState {
    /// A fleet's rollouts, newest first.
    pub fn rollouts(&self, fleet: &FleetName) -> impl Iterator<Item = &Arc<Rollout>> {
        let all = self
            .rollouts
            .range((fleet.clone(), 0)..=(fleet.clone(), u64::MAX));
        all.rev().map(|(_, rollout)| rollout)
    }

    pub fn rollout(&self, fleet: &FleetName, id: u64) -> Option<&Arc<Rollout>> {
        self.rollouts.get(&(fleet.clone(), id))
    }

    /// The fleet's newest rollout, or `None` if a later version was published to all nodes at once, without a rollout.
    pub fn latest_rollout(&self, fleet: &FleetName) -> Option<&Arc<Rollout>> {
        self.rollouts(fleet).next().filter(|it| it.is_latest)
    }

    /// The newest staged rollout of this version, if any.
    pub fn rollout_of(&self, fleet: &FleetName, version: u64) -> Option<&Arc<Rollout>> {
        (self.rollouts(fleet))
            .find(|it| it.change == RolloutChange::Version && it.version == version)
    }

    /// The version that the latest staged rollout would roll back to, or has rolled back to. Returning to it is always allowed,
    /// even if it would fail validation today.
    pub fn rollback_target(&self, fleet: &FleetName) -> Option<u64> {
        let latest = self.latest_rollout(fleet)?;
        let serving = self.serving_version(fleet);
        if self.fleet(fleet)?.newest == serving {
            (latest.change == RolloutChange::Version).then_some(latest.from)
        } else {
            Some(serving)
        }
    }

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
        failed.filter(is_barred).map(failed_content_error)
    }

    /// Returns whether a publication goes to all nodes at once instead of in stages, or an error if it is not allowed.
    fn is_all_at_once(
        &self,
        publication: &VersionPublication,
        options: &RolloutOptions,
        judge_options: &JudgeOptions,
    ) -> Result<bool, CommandError> {
        let fleet = &publication.fleet;
        let serving = self.version(fleet, self.serving_version(fleet));
        let has_served = |number| {
            let rollout = self.rollout_of(fleet, number);
            let is_untried = || {
                let status = self.version_status(fleet, number);
                matches!(status, VersionStatus::Staged | VersionStatus::Refused)
            };
            rollout.is_none_or(|it| it.phase == RolloutPhase::Complete)
                && !(self.tracks_serving() && is_untried())
        };
        if options.rollback_to.is_some_and(has_served)
            || serving.is_some_and(|it| it.digest == publication.digest)
        {
            return Ok(true);
        }
        // A configuration that failed because clients still requested endpoints that it removes may be published again once the
        // publisher confirms the removals.
        let is_overridden = |it: &Rollout| {
            let is_new = options.removals_confirmed && !it.options.removals_confirmed;
            (is_new && matches!(it.reason, Some(RolloutReason::ClientErrors { .. })))
                || self.overrides_bar(it, options, judge_options)
        };
        let failed = self.barring_rollout(fleet, publication.digest);
        if let Some(failed) = failed.filter(|it| !is_overridden(it)) {
            return Err(failed_content_error(failed));
        }
        self.ensure_unfrozen(fleet, options)?;
        self.ensure_canary(fleet, RolloutChange::Version, options)?;
        let is_staged = self.policy(fleet).is_some()
            || options.wants_stages()
            || self
                .latest_rollout(fleet)
                .is_some_and(|it| !it.is_finished());
        // A fleet's first version always goes to all nodes at once, because there is no version to compare it with or to roll
        // back to.
        Ok(serving.is_none() || !is_staged)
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

    pub(super) fn ensure_canary(
        &self,
        fleet: &FleetName,
        change: RolloutChange,
        options: &RolloutOptions,
    ) -> Result<(), CommandError> {
        self.ensure_canary_label(fleet, &options.policy)?;
        let canary = effective_policy(self, fleet, change, options).canary;
        canary.map_or(Ok(()), |it| self.ensure_canary_matches(fleet, &it))
    }
}

impl ApplyTransaction<'_> {
    pub(super) fn apply_publish(
        &mut self,
        publication: &VersionPublication,
        options: &RolloutOptions,
    ) -> Result<CommandOutput, CommandError> {
        let fleet = &publication.fleet;
        let at_once = self
            .state
            .is_all_at_once(publication, options, &self.judge_options)?;
        self.state.ensure_parent(publication)?;
        let mut history = VersionHistory {
            status: VersionStatus::Staged,
            replaces: self.state.serving_version(fleet),
            is_rollback: options.rollback_to.is_some(),
            from_pipeline: match options.rollback_to {
                Some(restored) => self.state.is_from_pipeline(fleet, restored),
                None => !options.attended,
            },
        };
        if !at_once {
            // Store the nodes' current version assignment explicitly. Otherwise they would follow the newest version before the
            // rollout reaches them.
            self.change_orders(fleet, |_, _| {});
            let (number, _) = self.create_version(publication);
            self.store_history(fleet, number, history);
            let target = RolloutTarget {
                change: RolloutChange::Version,
                version: number,
                digest: publication.digest,
            };
            let options = &self.inherit_options(publication, options);
            self.lift_bars(fleet, publication.digest);
            return Ok(CommandOutput::RollingOut {
                number,
                digest: publication.digest,
                rollout: self.begin_rollout(fleet, target, options, &publication.author),
            });
        }
        let (number, generation) = self.create_version(publication);
        history.status = VersionStatus::Ordered;
        self.store_history(fleet, number, history);
        let replaced = self.state.version(fleet, history.replaces);
        if history.is_rollback && replaced.is_some_and(|it| it.digest != publication.digest) {
            self.set_version_status(fleet, history.replaces, VersionStatus::RolledBack);
        }
        if self.state.orders.contains_key(fleet) {
            self.supersede_rollouts(publication, options, number);
            self.order_all(fleet, number);
        }
        Ok(CommandOutput::Published {
            number,
            digest: publication.digest,
            generation,
        })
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
            return Err(CommandError::RolloutState(format!(
                "{} is still being rolled out: wait for it, or end it with `{}`",
                other.subject(),
                other.command("abort")
            )));
        }
        let number = self.state.serving_version(fleet);
        let Some(version) = self.state.version(fleet, number) else {
            let text = format!("fleet {fleet} has no version yet: publish one first");
            return Err(CommandError::RolloutState(text));
        };
        let target = RolloutTarget {
            change,
            version: number,
            digest: version.digest,
        };
        let id = self.begin_rollout(fleet, target, options, by);
        Ok(CommandOutput::Rollout { id })
    }

    /// Starts a rollout that supersedes the previous one, and returns its id. The previous rollout's nodes, except its canaries,
    /// are rolled back first, so that the fleet's nodes are never assigned three different versions at once.
    pub(super) fn begin_rollout(
        &mut self,
        fleet: &FleetName,
        target: RolloutTarget,
        options: &RolloutOptions,
        author: &str,
    ) -> u64 {
        let RolloutTarget {
            change,
            version,
            digest,
        } = target;
        let previous = self
            .state
            .rollouts(fleet)
            .next()
            .map(|it| Rollout::clone(it));
        let id = previous.as_ref().map_or(1, |it| it.id + 1);
        let previous = previous.filter(|it| it.is_latest);
        let unfinished = previous.as_ref().filter(|it| {
            it.change == RolloutChange::Version
                && (it.is_in_progress() || it.phase == RolloutPhase::Halted)
        });
        let canaries = unfinished.map(switched_canaries).unwrap_or_default();
        let plan = plan_batches(self.state, fleet, change, options, &canaries);
        let rollout = Rollout {
            fleet: fleet.clone(),
            id,
            revision: 0,
            change,
            version,
            digest,
            from: self.state.serving_version(fleet),
            author: author.into(),
            options: options.clone(),
            rules: plan.rules,
            batches: plan.batches,
            batch_index: 0,
            phase: RolloutPhase::Preparing,
            since_ms: self.now,
            started_ms: self.now,
            ended_ms: None,
            watched_until_ms: None,
            reason: None,
            accepted: Vec::new(),
            barred: false,
            is_latest: true,
        };
        if let Some(unfinished) = unfinished {
            let is_carried = |id| rollout.members().any(|it| it.carried && it.id == id);
            self.order_rollback(unfinished, |it| {
                !canaries.contains(&it.id) || !is_carried(it.id)
            });
        }
        if let Some(previous) = previous {
            self.supersede(previous, &rollout.subject());
        }
        self.store_judge_options(&rollout);
        self.emit_rollout_event(&rollout, EventKind::RolloutStarted, start_message(&rollout));
        self.store_rollout(rollout);
        self.prune_rollouts(fleet);
        id
    }

    fn supersede(&mut self, mut rollout: Rollout, successor: &str) {
        rollout.is_latest = false;
        rollout.watched_until_ms = None;
        if !rollout.is_finished() {
            if rollout.phase == RolloutPhase::RollingBack {
                rollout.phase = RolloutPhase::RolledBack;
            } else {
                if matches!(rollout.change, RolloutChange::Gateway(_))
                    && self.state.meta.feature_level >= crate::MEMBERSHIP_LEVEL
                {
                    self.order_rollback(&rollout, |_| true);
                }
                rollout.phase = RolloutPhase::Superseded;
                let text = format!(
                    "the rollout of {} gave way to {successor}",
                    rollout.subject()
                );
                self.emit_rollout_event(&rollout, EventKind::RolloutAdvanced, text);
            }
            rollout.ended_ms = Some(self.now);
        }
        self.store_rollout(rollout);
    }

    pub(super) fn emit_rollout_event(&mut self, rollout: &Rollout, kind: EventKind, text: String) {
        let event = self.emit(kind, text);
        event.fleet(&rollout.fleet).version(rollout.version);
    }

    pub(super) fn store_rollout(&mut self, mut rollout: Rollout) {
        rollout.revision += 1;
        let (fleet, id) = (rollout.fleet.clone(), rollout.id);
        self.mark_changed(RecordKey::Rollout(fleet.clone(), id));
        self.state.rollouts.insert((fleet, id), Arc::new(rollout));
    }

    pub(super) fn remove_rollout(&mut self, fleet: &FleetName, id: u64) {
        if (self.state.rollout_judges.remove(&(fleet.clone(), id))).is_some() {
            self.mark_changed(RecordKey::RolloutJudge(fleet.clone(), id));
        }
        self.state.rollouts.remove(&(fleet.clone(), id));
        self.mark_changed(RecordKey::Rollout(fleet.clone(), id));
    }

    fn prune_rollouts(&mut self, fleet: &FleetName) {
        let all: Vec<_> = self.state.rollouts(fleet).collect();
        if all.len() <= MAX_ROLLOUTS_PER_FLEET {
            return;
        }
        let should_retain_barred =
            all.iter().filter(|it| it.barred).count() <= MAX_ROLLOUTS_PER_FLEET / 2;
        let oldest = all
            .iter()
            .rev()
            .find(|it| !(it.barred && should_retain_barred));
        if let Some(id) = oldest.map(|it| it.id) {
            self.remove_rollout(fleet, id);
        }
    }
}

/// Returns the rollout's canaries that were instructed to switch, by this rollout or by the one that it superseded.
fn switched_canaries(rollout: &Rollout) -> Vec<NodeId> {
    let first = rollout.batches.first().filter(|_| rollout.rules.has_canary);
    let members = first.into_iter().flat_map(|it| it.members());
    let switched = members.filter(|it| it.ordered.is_some() || it.carried);
    switched.map(|it| it.id).collect()
}

fn start_message(rollout: &Rollout) -> String {
    let (author, subject) = (&rollout.author, rollout.subject());
    let nodes = plural(rollout.members().count(), "node");
    let steps = match (&rollout.options.urgent, rollout.batches.len()) {
        (Some(reason), _) => format!(" without a canary: {reason}"),
        (None, ..=1) => String::new(),
        (None, steps) => format!(" in {steps} steps"),
    };
    format!("{author} started rolling out {subject} to {nodes}{steps}")
}
