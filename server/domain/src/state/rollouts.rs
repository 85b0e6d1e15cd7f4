//! Starts and supersedes rollouts, and limits how many are retained.

use std::sync::Arc;

use super::{ApplyTransaction, ClusterState};
use crate::change::BatchProgress;
use crate::rollout::{RolloutJudgeRecord, effective_policy};
use crate::{
    ApplyRule, ChangeId, CommandError, EventKind, FleetName, JudgeOptions, NodeId, Rollout,
    RolloutChange, RolloutOptions, RolloutPhase, RolloutReason, plan_batches, plural,
};

/// Maximum number of rollouts retained per fleet. The oldest is evicted first. Failed rollouts that block their configuration
/// from being published again are exempt, as long as they fill at most half of the slots.
const MAX_ROLLOUTS_PER_FLEET: usize = 50;

pub(super) struct NewRollout {
    pub change: RolloutChange,
    /// The version that nodes serve afterwards.
    pub version: u64,
    pub author: String,
    pub options: RolloutOptions,
    pub judge: JudgeOptions,
    pub accepted: Vec<RolloutReason>,
    pub changes: Vec<ChangeId>,
    /// Whether the canaries of a superseded rollout switch to this one without going back first.
    pub keeps_canaries: bool,
}

impl ClusterState {
    /// [`Rollout::command`] for a rejection, which all managers of a mixed group must store alike.
    pub(super) fn suggested_command(&self, rollout: &Rollout, verb: &str) -> String {
        let is_default = rollout.fleet == FleetName::default_fleet();
        if is_default && !self.has_rule(ApplyRule::NamedFleets) {
            return format!("krakend-cluster-manager rollout {verb} {}", rollout.id);
        }
        rollout.command(verb)
    }

    pub(crate) fn busy_error(&self, running: &Rollout) -> CommandError {
        CommandError::RolloutState(format!(
            "{} is still being rolled out: wait for it, or end it with `{}`",
            running.subject(),
            self.suggested_command(running, "abort")
        ))
    }

    pub(crate) fn failed_content_error(&self, failed: &Rollout) -> CommandError {
        let reason = failed.reason.as_ref().map(RolloutReason::to_string);
        CommandError::FailedContent {
            version: failed.version,
            reason: reason.unwrap_or_default(),
            retry: self.suggested_command(failed, "retry"),
        }
    }

    /// A fleet's rollouts, newest first.
    pub fn rollouts(&self, fleet: &FleetName) -> impl Iterator<Item = &Arc<Rollout>> + use<'_> {
        self.rollouts.of(fleet).rev()
    }

    pub(super) fn last_rollout_id(&self, fleet: &FleetName) -> u64 {
        let newest = self.rollouts(fleet).next().map_or(0, |newest| newest.id);
        newest.max(self.counters(fleet).last_lost_rollout)
    }

    pub fn rollout(&self, fleet: &FleetName, id: u64) -> Option<&Arc<Rollout>> {
        self.rollouts.get(fleet, &id)
    }

    /// The rollout that started last, or `None` if a later version went to all nodes at once.
    pub fn latest_rollout(&self, fleet: &FleetName) -> Option<&Arc<Rollout>> {
        self.rollouts(fleet).find(|rollout| rollout.is_latest)
    }

    /// The rollout that is under way, else one that is parked, else the latest.
    pub fn current_rollout(&self, fleet: &FleetName) -> Option<&Arc<Rollout>> {
        let latest = self.latest_rollout(fleet);
        let parked = self.rollouts(fleet).find(|rollout| rollout.is_parked());
        latest
            .filter(|latest| !latest.is_finished())
            .or(parked)
            .or(latest)
    }

    /// The rollout with this id, or the later one in which its change goes on.
    pub fn continued_rollout(
        &self,
        fleet: &FleetName,
        id: u64,
    ) -> Result<&Arc<Rollout>, CommandError> {
        self.ensure_fleet(fleet)?;
        let rollout = self
            .rollout(fleet, id)
            .ok_or(CommandError::NoSuchRollout(id))?;
        let change = self
            .changes_in(rollout)
            .find(|change| !change.rules().is_batched);
        Ok(change
            .and_then(|change| self.rollout(fleet, change.rollout?))
            .unwrap_or(rollout))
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

    pub(crate) fn ensure_canary(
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
    /// Starts a rollout that supersedes the previous one, and returns its id. The previous rollout's nodes, except its canaries,
    /// are rolled back first, so that the fleet's nodes are never assigned three different versions at once.
    pub(super) fn begin_rollout(&mut self, fleet: &FleetName, new: NewRollout) -> u64 {
        let previous = self
            .state
            .latest_rollout(fleet)
            .map(|latest| Rollout::clone(latest));
        let unfinished = previous.as_ref().filter(|it| {
            it.change == RolloutChange::Version
                && (it.is_in_progress() || it.phase == RolloutPhase::Halted)
        });
        let canaries = match unfinished {
            Some(unfinished) if new.keeps_canaries => switched_canaries(unfinished),
            _ => Vec::new(),
        };
        let rollout = self.new_rollout(fleet, new, &canaries);
        if let Some(unfinished) = unfinished {
            let is_carried = |id| rollout.members().any(|it| it.carried && it.id == id);
            self.order_rollback(unfinished, |it| {
                !canaries.contains(&it.id) || !is_carried(it.id)
            });
        }
        if let Some(previous) = previous {
            self.supersede(previous, &rollout.subject());
        }
        let id = rollout.id;
        self.emit_rollout_event(&rollout, EventKind::RolloutStarted, start_message(&rollout));
        self.store_rollout(rollout);
        self.prune_rollouts(fleet);
        id
    }

    pub(super) fn new_rollout(
        &self,
        fleet: &FleetName,
        new: NewRollout,
        canaries: &[NodeId],
    ) -> Rollout {
        let state = &*self.state;
        let plan = plan_batches(state, fleet, new.change, &new.options, canaries);
        Rollout {
            fleet: fleet.clone(),
            id: state.last_rollout_id(fleet) + 1,
            revision: 0,
            change: new.change,
            version: new.version,
            digest: state
                .version(fleet, new.version)
                .map(|version| version.digest)
                .unwrap_or_default(),
            from: state.serving_version(fleet),
            author: new.author,
            options: new.options,
            rules: plan.rules,
            batches: plan.batches,
            batch_index: 0,
            phase: RolloutPhase::Preparing,
            since_ms: self.now,
            started_ms: self.now,
            ended_ms: None,
            watched_until_ms: None,
            reason: None,
            accepted: new.accepted,
            barred: false,
            is_latest: true,
            judge: Arc::new(RolloutJudgeRecord {
                options: state.effective_judge_options(fleet, &new.judge),
                requested: new.judge,
                details: None,
            }),
            changes: new.changes,
            progress_ms: 0,
        }
    }

    pub(super) fn supersede(&mut self, mut rollout: Rollout, successor: &str) {
        rollout.is_latest = false;
        rollout.watched_until_ms = None;
        if !rollout.is_finished() {
            if rollout.phase == RolloutPhase::RollingBack {
                rollout.phase = RolloutPhase::RolledBack;
            } else {
                if matches!(rollout.change, RolloutChange::Gateway(_))
                    && self.state.has_rule(ApplyRule::RolloutMembership)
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
        let stored = self.state.rollout(&rollout.fleet, rollout.id);
        if self.state.has_rule(ApplyRule::Changes)
            && stored.is_none_or(|stored| BatchProgress::of(stored) != BatchProgress::of(&rollout))
        {
            rollout.progress_ms = self.now;
        }
        self.state
            .rollouts
            .insert(&rollout.fleet.clone(), rollout.id, rollout);
    }

    pub(super) fn prune_rollouts(&mut self, fleet: &FleetName) {
        let all: Vec<_> = self.state.rollouts(fleet).collect();
        if all.len() <= MAX_ROLLOUTS_PER_FLEET {
            return;
        }
        let should_retain_barred =
            all.iter().filter(|it| it.barred).count() <= MAX_ROLLOUTS_PER_FLEET / 2;
        let oldest = all
            .iter()
            .rev()
            .find(|it| it.is_finished() && !it.is_latest && !(it.barred && should_retain_barred));
        if let Some(id) = oldest.map(|it| it.id) {
            self.remove_review(fleet, id);
            self.state.rollouts.remove(fleet, &id);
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
