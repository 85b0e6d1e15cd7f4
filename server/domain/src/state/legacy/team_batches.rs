//! Rolls out batches of teams' publications, and derives each publication's status from the fleet's
//! rollouts and its serving version.

use super::publication::{TeamPublication, TeamPublicationStatus};
use super::team_queue::{ActiveBatch, TeamQueue, culprit};
use crate::change::BatchProgress;
use crate::state::ApplyTransaction;
use crate::{
    CommandError, CommandOutput, ComposedVersion, FindingSubject, FleetName, Rollout, RolloutPhase,
    RolloutReason, STALL_TIMEOUT_MS, VersionPublication, format_duration,
};

/// A node's refusal can be long, and each member of a batch stores it.
const MAX_REASON_CHARS: usize = 2_000;

struct BatchFailure<'a> {
    reason: String,
    subject: Option<&'a FindingSubject>,
    is_judgement: bool,
}

impl ApplyTransaction<'_> {
    pub(super) fn start_batch(
        &mut self,
        fleet: &FleetName,
        ids: &[u64],
        version: &ComposedVersion,
    ) -> Result<CommandOutput, CommandError> {
        if let Some(blocker) = self.state.queue_blocker(fleet) {
            return Err(CommandError::TeamState(blocker.to_string()));
        }
        let members = self.queued_members(fleet, ids)?;
        let serving = self.state.version(fleet, self.state.serving_version(fleet));
        let is_served = serving.is_some_and(|served| served.digest == version.publication.digest);
        let expected = members.iter().flat_map(|member| &member.expected);
        self.legacy.judge.expected = expected.cloned().collect();
        let number = self.publish_composed(version, |this, publication| {
            if is_served {
                this.publish_at_once(publication, &TeamQueue::options(), false)
            } else {
                this.publish_in_stages(publication, &TeamQueue::options())
            }
        })?;
        self.add_to_version(fleet, number, &members);
        for mut member in members {
            member.version = Some(number);
            self.set_publication_status(fleet, member, TeamPublicationStatus::RollingOut);
        }
        if let Some(rollout) = self.state.rollout_of(fleet, number).cloned() {
            self.record_progress(&rollout);
        }
        Ok(CommandOutput::Done)
    }

    /// The new rollout has the options, declarations and review of the interrupted one.
    pub(super) fn resume_interrupted_rollout(
        &mut self,
        fleet: &FleetName,
        version: &ComposedVersion,
    ) -> Result<CommandOutput, CommandError> {
        let Some(interrupted) = self.state.interrupted_rollout(fleet).cloned() else {
            return Err(CommandError::TeamState("no rollout is interrupted".into()));
        };
        self.inherit_judge_options(&interrupted);
        let number = self.publish_composed(version, |this, publication| {
            this.publish_in_stages(publication, &interrupted.options)
        })?;
        if let Some(review) = self.state.review(&interrupted).cloned()
            && let Some(resumed) = self.state.rollout_of(fleet, number).cloned()
        {
            self.store_review(fleet, resumed.id, review);
        }
        self.team_queue_mut(fleet).interrupted = None;
        Ok(CommandOutput::Done)
    }

    /// Assembles a composed version, passes it to `publish`, and returns its number.
    pub(super) fn publish_composed(
        &mut self,
        version: &ComposedVersion,
        publish: impl FnOnce(&mut Self, &VersionPublication) -> CommandOutput,
    ) -> Result<u64, CommandError> {
        let mut publication = version.publication.clone();
        let fleet = &version.publication.fleet;
        // The content depends only on the serving version, so any newer one may be the parent.
        publication.parent = self.state.newest_version(fleet).map(|newest| newest.digest);
        if let Some(upload) = version.upload {
            publication.body = self.assemble_upload(upload)?;
        }
        self.publish_with_files(fleet, version.files.as_ref(), |this| {
            Ok(publish(this, &publication))
        })?;
        if let Some(upload) = version.upload {
            self.remove_upload(upload);
        }
        Ok(self.state.fleet(fleet).map_or(0, |record| record.newest))
    }

    pub(super) fn reject_batch(
        &mut self,
        fleet: &FleetName,
        ids: &[u64],
        reason: &str,
    ) -> Result<CommandOutput, CommandError> {
        let members = self.queued_members(fleet, ids)?;
        let failure = BatchFailure {
            reason: reason.into(),
            subject: None,
            is_judgement: false,
        };
        self.fail_batch(fleet, members, &failure);
        Ok(CommandOutput::Done)
    }

    pub(super) fn expire_batch(
        &mut self,
        fleet: &FleetName,
        rollout: u64,
    ) -> Result<CommandOutput, CommandError> {
        let stalled = self.state.stalled_legacy_batch(fleet, self.now);
        let stalled = stalled.filter(|stalled| *stalled == rollout);
        let Some(rollout) = stalled.and_then(|id| self.state.rollout(fleet, id)) else {
            return Err(CommandError::TeamState("the batch is not stalled".into()));
        };
        let cause = match &rollout.reason {
            Some(reason) => format!(": {reason}"),
            None if rollout.waits_for_traffic() => ": it got too few requests to judge".into(),
            None => String::new(),
        };
        let timeout = format_duration(STALL_TIMEOUT_MS);
        let failure = BatchFailure {
            reason: format!("v{} made no progress for {timeout}{cause}", rollout.version),
            subject: None,
            is_judgement: false,
        };
        self.fail_batch(fleet, self.batch_members(fleet), &failure);
        self.abort_batch(fleet, "the queue's deadline");
        Ok(CommandOutput::Done)
    }

    /// The publications with these ids, if none has left the queue since the leader read it.
    fn queued_members(
        &self,
        fleet: &FleetName,
        ids: &[u64],
    ) -> Result<Vec<TeamPublication>, CommandError> {
        let mut members = Vec::new();
        for id in ids {
            let member = self.state.team_publication(fleet, *id)?;
            if member.status != TeamPublicationStatus::Queued {
                return Err(CommandError::TeamState(member.describe()));
            }
            members.push(member);
        }
        Ok(members)
    }

    pub(super) fn batch_members(&self, fleet: &FleetName) -> Vec<TeamPublication> {
        let all = self.state.team_publications(fleet);
        let members = all.filter(|member| member.status == TeamPublicationStatus::RollingOut);
        members.collect()
    }

    /// Rolls the batch's nodes back. The caller has decided what becomes of its members.
    pub(super) fn abort_batch(&mut self, fleet: &FleetName, by: &str) {
        let batch = self.team_queue_mut(fleet).batch.take();
        let Some(rollout) = batch.and_then(|batch| self.state.rollout(fleet, batch.rollout)) else {
            return;
        };
        let mut rollout = Rollout::clone(rollout);
        let reason = RolloutReason::Aborted { by: by.into() };
        self.fail_rollout(&mut rollout, reason, false);
        self.store_rollout(rollout);
    }

    /// Drops the member at fault and queues the others again, or else bisects the batch.
    fn fail_batch(
        &mut self,
        fleet: &FleetName,
        mut members: Vec<TeamPublication>,
        failure: &BatchFailure<'_>,
    ) {
        let reason: String = failure.reason.chars().take(MAX_REASON_CHARS).collect();
        if let Some(blamed) = culprit(self.state, fleet, &members, failure.subject).cloned() {
            members.retain(|member| member.id != blamed.id);
            let note = format!("team {} failed its batch", blamed.team);
            let status = TeamPublicationStatus::Failed {
                reason,
                is_judgement: failure.is_judgement,
            };
            self.set_publication_status(fleet, blamed, status);
            return self.requeue(fleet, members, &note);
        }
        let half_size = members.len().div_ceil(2).max(1);
        for half in members.chunks_mut(half_size) {
            let group = half[0].id;
            half.iter_mut().for_each(|member| member.group = group);
        }
        let note = format!("its batch failed and is split: {reason}");
        self.requeue(fleet, members, &note);
    }

    /// Members keep their ids, and so their places before later publications.
    pub(super) fn requeue(
        &mut self,
        fleet: &FleetName,
        members: Vec<TeamPublication>,
        reason: &str,
    ) {
        for mut member in members {
            let newer = self
                .state
                .publications_of(fleet, &member.team)
                .find(|other| {
                    other.id > member.id && other.status == TeamPublicationStatus::Queued
                });
            let status = match newer {
                Some(newer) => TeamPublicationStatus::Superseded { by: newer.id },
                None => TeamPublicationStatus::Queued,
            };
            member.requeue_reason = Some(reason.into());
            self.set_publication_status(fleet, member, status);
        }
    }

    pub(super) fn team_queue_mut(&mut self, fleet: &FleetName) -> &mut TeamQueue {
        self.state
            .legacy_team_queues
            .get_or_insert_with(fleet.clone(), Default::default)
    }

    fn record_progress(&mut self, rollout: &Rollout) {
        let batch = ActiveBatch {
            rollout: rollout.id,
            progress: BatchProgress::of(rollout),
            progress_ms: self.now,
        };
        self.team_queue_mut(&rollout.fleet).batch = Some(batch);
    }

    pub(in crate::state) fn settle_team_publications(&mut self, fleet: &FleetName) {
        if self.state.legacy_team_queues.contains_key(fleet) {
            self.follow_serving_version(fleet);
            self.follow_batch(fleet);
        }
    }

    fn follow_serving_version(&mut self, fleet: &FleetName) {
        let version = self.state.serving_version(fleet);
        let serving = self.state.teams_in(fleet, version);
        let mut changes = Vec::new();
        for publication in self.state.team_publications(fleet) {
            let serving_id = serving.get(&publication.team).copied().unwrap_or_default();
            let is_served = publication.status == TeamPublicationStatus::Served;
            let status = if publication.id == serving_id && !is_served {
                TeamPublicationStatus::Served
            } else if publication.id > serving_id && is_served {
                TeamPublicationStatus::Reverted { version }
            } else {
                continue;
            };
            changes.push((publication, status));
        }
        for (publication, status) in changes {
            self.set_publication_status(fleet, publication, status);
        }
    }

    fn follow_batch(&mut self, fleet: &FleetName) {
        let queue = self.state.legacy_team_queues.get(fleet);
        let Some(batch) = queue.and_then(|queue| queue.batch.clone()) else {
            return;
        };
        let Some(rollout) = self.state.rollout(fleet, batch.rollout).cloned() else {
            return;
        };
        if rollout.is_in_progress() {
            if BatchProgress::of(&rollout) != batch.progress {
                self.record_progress(&rollout);
            }
            return;
        }
        self.team_queue_mut(fleet).batch = None;
        let members = self.batch_members(fleet);
        match &rollout.reason {
            Some(RolloutReason::Aborted { by }) if rollout.phase != RolloutPhase::Superseded => {
                for member in members {
                    let status = TeamPublicationStatus::Cancelled { by: by.clone() };
                    self.set_publication_status(fleet, member, status);
                }
            }
            Some(reason) if rollout.has_failed() => {
                let failure = BatchFailure {
                    reason: reason.to_string(),
                    subject: reason.subject(),
                    is_judgement: reason.is_judgement(),
                };
                self.fail_batch(fleet, members, &failure);
            }
            _ => {
                let newest = self.state.fleet(fleet).map_or(0, |record| record.newest);
                self.requeue(fleet, members, &format!("v{newest} interrupted its batch"));
            }
        }
    }
}
