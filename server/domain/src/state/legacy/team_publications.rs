//! Applies what teams and operators do with publications: submit, approve, cancel and roll back.

use super::publication::{TeamPublication, TeamPublicationStatus};
use crate::state::{ApplyTransaction, ClusterState};
use crate::{
    ChangeId, CommandError, CommandOutput, Digest, EventKind, FleetName, PolicyViolation,
    RolloutOptions, TeamContent, TeamRollback, TeamSubmission,
};

/// A team retains this many publications, besides the pending ones and the one that serves.
const MAX_PUBLICATIONS_PER_TEAM: usize = 20;

impl ClusterState {
    /// Whether an operator must approve a team's publication before it is queued.
    fn requires_approval(&self, fleet: &FleetName) -> bool {
        let enforcement = self.enforcement(fleet).unwrap_or_default();
        let approval = self.policy(fleet).and_then(|policy| policy.approval);
        enforcement.needs_second_person || approval == Some(true)
    }

    /// The team's newest publication with this content, if its canary failed or it was reverted.
    fn barring_publication(
        &self,
        fleet: &FleetName,
        team: &str,
        digest: Digest,
    ) -> Option<TeamPublication> {
        let mut same = self
            .publications_of(fleet, team)
            .filter(|publication| publication.digest == digest);
        same.next().filter(|earlier| match earlier.status {
            TeamPublicationStatus::Failed { is_judgement, .. } => is_judgement,
            TeamPublicationStatus::Reverted { .. } => true,
            _ => false,
        })
    }
}

impl ApplyTransaction<'_> {
    pub(super) fn submit_publication(
        &mut self,
        fleet: &FleetName,
        submission: &TeamSubmission,
    ) -> Result<CommandOutput, CommandError> {
        let team = &submission.team;
        self.state.require_team(fleet, team)?;
        if let Some(freeze) = self.state.freeze(fleet)
            && !submission.attended
        {
            return Err(CommandError::FrozenForTeams {
                fleet: fleet.clone(),
                by: freeze.by.clone(),
                reason: freeze.reason.clone(),
            });
        }
        self.state.ensure_files(fleet, &submission.content.files)?;
        if self.is_enforced() && !submission.expected.is_empty() {
            return Err(CommandError::PolicyEnforced {
                fleet: fleet.clone(),
                violation: PolicyViolation::Declaration,
            });
        }
        let barring = self
            .state
            .barring_publication(fleet, team, submission.digest);
        if let Some(earlier) = &barring {
            let mut expected = submission.expected.iter();
            let declares_more = expected.any(|finding| !earlier.expected.contains(finding));
            let has_failed = matches!(earlier.status, TeamPublicationStatus::Failed { .. });
            if !(submission.is_retry || (has_failed && declares_more)) {
                return Err(CommandError::BarredContent(earlier.describe()));
            }
        }
        let is_suspect = barring.is_some();
        let mut publication = TeamPublication {
            content: submission.content.clone(),
            author: submission.author.clone(),
            message: submission.message.clone(),
            expected: submission.expected.clone(),
            attended: submission.attended,
            ..self.new_publication(fleet, team, submission.digest)
        };
        let id = publication.id;
        if is_suspect {
            // Content that has failed before rolls out alone, so that it costs no other team a rollout.
            publication.group = id;
        }
        let status = if self.state.requires_approval(fleet) && self.override_reason.is_none() {
            TeamPublicationStatus::AwaitingApproval
        } else {
            TeamPublicationStatus::Queued
        };
        self.supersede_publications(fleet, &publication, |older| {
            *older == TeamPublicationStatus::AwaitingApproval || *older == status
        });
        self.set_publication_status(fleet, publication, status);
        self.prune_publications(fleet, team);
        Ok(CommandOutput::TeamPublication { id })
    }

    pub(super) fn approve_publication(
        &mut self,
        fleet: &FleetName,
        id: u64,
        by: &str,
    ) -> Result<CommandOutput, CommandError> {
        let mut publication = self.state.team_publication(fleet, id)?;
        if publication.status != TeamPublicationStatus::AwaitingApproval {
            let status = publication.describe();
            return Err(CommandError::TeamState(format!(
                "{status}, so there is nothing to approve"
            )));
        }
        let approver = self.caller.map(|caller| self.state.identity(caller));
        let people = approver.as_ref().zip(publication.identity.as_ref());
        if self.is_enforced()
            && people.is_some_and(|(approver, author)| approver.is_same_person(author))
        {
            return Err(CommandError::PolicyEnforced {
                fleet: fleet.clone(),
                violation: PolicyViolation::OwnApproval,
            });
        }
        publication.approved_by = Some(by.into());
        self.supersede_publications(fleet, &publication, |older| {
            *older == TeamPublicationStatus::Queued
        });
        self.set_publication_status(fleet, publication, TeamPublicationStatus::Queued);
        Ok(CommandOutput::TeamPublication { id })
    }

    pub(super) fn cancel_publication(
        &mut self,
        fleet: &FleetName,
        id: u64,
        by: &str,
    ) -> Result<CommandOutput, CommandError> {
        let publication = self.state.team_publication(fleet, id)?;
        if !publication.status.is_pending() {
            let status = publication.describe();
            return Err(CommandError::TeamState(format!(
                "{status}, so it cannot be cancelled"
            )));
        }
        let was_rolling_out = publication.status == TeamPublicationStatus::RollingOut;
        let reason = format!("team {} left the batch", publication.team);
        let status = TeamPublicationStatus::Cancelled { by: by.into() };
        self.set_publication_status(fleet, publication, status);
        if was_rolling_out {
            self.requeue(fleet, self.batch_members(fleet), &reason);
            self.abort_batch(fleet, by);
        }
        Ok(CommandOutput::TeamPublication { id })
    }

    /// Also ends the team's pending publications, because they would bring the change back.
    pub(super) fn roll_back_team(
        &mut self,
        fleet: &FleetName,
        rollback: &TeamRollback,
    ) -> Result<CommandOutput, CommandError> {
        let team = &rollback.team;
        self.state.require_team(fleet, team)?;
        let reverted = self.state.serving_publication(fleet, team);
        let interrupted = self.state.resumable_rollout(fleet);
        let version = &rollback.version;
        let number = self.publish_composed(version, |this, publication| {
            this.publish_at_once(publication, &RolloutOptions::default(), true)
        })?;
        if interrupted.is_some() {
            self.team_queue_mut(fleet).interrupted = interrupted;
        }
        let publication = TeamPublication {
            author: version.publication.author.clone(),
            message: version.publication.message.clone(),
            is_rollback: true,
            version: Some(number),
            ..self.new_publication(fleet, team, rollback.digest)
        };
        let id = publication.id;
        self.add_to_version(fleet, number, std::slice::from_ref(&publication));
        self.supersede_publications(fleet, &publication, TeamPublicationStatus::is_pending);
        if let Some(reverted) = reverted {
            let status = TeamPublicationStatus::Reverted { version: number };
            self.set_publication_status(fleet, reverted, status);
        }
        self.set_publication_status(fleet, publication, TeamPublicationStatus::Served);
        self.prune_publications(fleet, team);
        Ok(CommandOutput::TeamPublication { id })
    }

    /// Takes the fleet's next id.
    fn new_publication(
        &mut self,
        fleet: &FleetName,
        team: &str,
        digest: Digest,
    ) -> TeamPublication {
        let queue = self.team_queue_mut(fleet);
        queue.last_id += 1;
        TeamPublication {
            id: queue.last_id,
            team: team.into(),
            digest,
            content: TeamContent::default(),
            author: String::new(),
            identity: self.caller.map(|caller| self.state.identity(caller)),
            approved_by: None,
            message: String::new(),
            expected: Vec::new(),
            attended: false,
            is_rollback: false,
            submitted_ms: self.now,
            status: TeamPublicationStatus::Queued,
            status_since_ms: self.now,
            version: None,
            requeue_reason: None,
            group: 0,
        }
    }

    fn supersede_publications(
        &mut self,
        fleet: &FleetName,
        newer: &TeamPublication,
        is_replaced: impl Fn(&TeamPublicationStatus) -> bool,
    ) {
        let own = self.state.publications_of(fleet, &newer.team);
        let replaced = own.filter(|older| older.id < newer.id && is_replaced(&older.status));
        for older in Vec::from_iter(replaced) {
            let status = TeamPublicationStatus::Superseded { by: newer.id };
            self.set_publication_status(fleet, older, status);
        }
    }

    /// Every change of a status goes through here, so that each has its event.
    pub(super) fn set_publication_status(
        &mut self,
        fleet: &FleetName,
        mut publication: TeamPublication,
        status: TeamPublicationStatus,
    ) {
        let kind = match status {
            TeamPublicationStatus::Failed { .. } => EventKind::TeamPublicationFailed,
            TeamPublicationStatus::Reverted { .. } => EventKind::TeamPublicationReverted,
            _ => EventKind::TeamPublicationAdvanced,
        };
        if !status.is_pending() {
            publication.content = TeamContent::default();
        }
        publication.status = status;
        publication.status_since_ms = self.now;
        let event = self.emit(kind, publication.describe());
        event.team(fleet, &publication.team).version = publication.version;
        self.state.changes.insert(
            fleet,
            ChangeId::Team(publication.id),
            crate::Change::from(publication),
        );
    }

    fn prune_publications(&mut self, fleet: &FleetName, team: &str) {
        let serving = self.state.serving_publication(fleet, team);
        let serving_id = serving.map(|publication| publication.id);
        let ended = self
            .state
            .publications_of(fleet, team)
            .filter(|publication| {
                !publication.status.is_pending() && Some(publication.id) != serving_id
            });
        let oldest = ended.skip(MAX_PUBLICATIONS_PER_TEAM);
        for id in Vec::from_iter(oldest.map(|publication| publication.id)) {
            self.state.changes.remove(fleet, &ChangeId::Team(id));
        }
    }
}
