//! Reads teams' publications, and records which of them each version holds.

use super::formats::{VersionTeams, teams_in};
use super::publication::{TeamPublication, TeamPublicationStatus};
use crate::state::summary::AuditSummary;
use crate::state::{ApplyTransaction, ClusterState};
use crate::{ApplyRule, ChangeId, CommandError, CommandOutput, FleetName, Owner, TeamCommand};

impl ClusterState {
    /// The retained publications of all teams, oldest first.
    pub(super) fn team_publications(
        &self,
        fleet: &FleetName,
    ) -> impl DoubleEndedIterator<Item = TeamPublication> + use<'_> {
        self.changes(fleet).map(|change| change.as_ref().into())
    }

    /// One team's retained publications, newest first.
    pub(super) fn publications_of(
        &self,
        fleet: &FleetName,
        team: &str,
    ) -> impl Iterator<Item = TeamPublication> + use<'_> {
        self.changes_of(fleet, &Owner::Team(team.into()))
            .map(|change| change.as_ref().into())
    }

    pub(super) fn team_publication(
        &self,
        fleet: &FleetName,
        id: u64,
    ) -> Result<TeamPublication, CommandError> {
        Ok(self.change(fleet, ChangeId::Team(id))?.as_ref().into())
    }

    /// The publication from which the team's endpoints in the serving version come.
    pub(super) fn serving_publication(
        &self,
        fleet: &FleetName,
        team: &str,
    ) -> Option<TeamPublication> {
        Some(
            self.serving_change(fleet, &Owner::Team(team.into()))?
                .as_ref()
                .into(),
        )
    }

    /// The version that has the endpoints to which a team's rollback returns.
    pub(crate) fn team_rollback_target(&self, fleet: &FleetName, team: &str) -> Option<u64> {
        let current = self.serving_publication(fleet, team)?;
        let served = self.publications_of(fleet, team).filter(|publication| {
            publication.id <= current.id && publication.status == TeamPublicationStatus::Served
        });
        // A publication that repeats the serving endpoints leaves the way back open.
        let mut first_version = current.version;
        let adoption = self.legacy_team_queues.get(fleet)?.adoptions.get(team);
        for publication in served.take_while(|publication| publication.digest == current.digest) {
            if publication.is_rollback || Some(&publication.id) <= adoption {
                return None;
            }
            first_version = publication.version;
        }
        Some(self.replaced_version(fleet, first_version?))
    }

    pub(in crate::state) fn legacy_rollback_targets(&self, fleet: &FleetName) -> Vec<u64> {
        if self.has_rule(ApplyRule::Changes) {
            return Vec::new();
        }
        self.teams(fleet)
            .filter_map(|(team, _)| self.team_rollback_target(fleet, team))
            .collect()
    }

    pub(in crate::state) fn legacy_released_at(&self, fleet: &FleetName) -> u64 {
        self.legacy_team_queues
            .get(fleet)
            .map_or(0, |queue| queue.released_at)
    }

    /// The teams whose publications a version adds to the one that it replaces.
    pub fn teams_changed_by(&self, fleet: &FleetName, number: u64) -> Vec<String> {
        let replaced = self.replaced_version(fleet, number);
        // Pruning a document also forgets its teams.
        if !self
            .version(fleet, replaced)
            .is_some_and(|version| version.has_document())
        {
            return Vec::new();
        }
        let before = self.teams_in(fleet, replaced);
        let teams = self.teams_in(fleet, number).into_iter();
        let changed = teams.filter(|(team, id)| before.get(team) != Some(id));
        changed.map(|(team, _)| team).collect()
    }

    pub(in crate::state) fn is_legacy_team_version(&self, fleet: &FleetName, number: u64) -> bool {
        if self.is_rollback(fleet, number) {
            let mut changes = self.changes(fleet);
            return changes
                .any(|change| change.request.kind.is_rollback() && change.version == Some(number));
        }
        !self.teams_changed_by(fleet, number).is_empty()
    }

    pub(super) fn teams_in(&self, fleet: &FleetName, number: u64) -> VersionTeams {
        self.version(fleet, number)
            .map(|version| teams_in(version))
            .unwrap_or_default()
    }

    pub(in crate::state) fn summarize_queue_command(
        &self,
        fleet: &FleetName,
        command: &TeamCommand,
    ) -> AuditSummary {
        let of_publication = |action: &str, id: u64| {
            let publication = self.team_publication(fleet, id);
            let subject = publication.map(|publication| publication.subject());
            AuditSummary::new(action, subject.unwrap_or_default())
        };
        match command {
            TeamCommand::Submit(submission) => {
                let mut parts = vec![format!("{:.12}", submission.digest)];
                let expected = submission.expected.iter();
                parts.extend(expected.map(|finding| format!("expects {finding}")));
                parts.push(submission.message.clone());
                parts.retain(|part| !part.is_empty());
                AuditSummary {
                    after: Some(parts.join("; ")),
                    ..AuditSummary::new("publish-team", &submission.team)
                }
            }
            TeamCommand::Approve { id, .. } => of_publication("approve-publication", *id),
            TeamCommand::Cancel { id, .. } => of_publication("cancel-publication", *id),
            TeamCommand::RollBack(rollback) => AuditSummary {
                after: Some(format!("{:.12}", rollback.digest)),
                ..AuditSummary::new("rollback-team", &rollback.team)
            },
            _ => AuditSummary::new("write", "queue"),
        }
    }
}

impl ApplyTransaction<'_> {
    pub(super) fn apply_queue_command(
        &mut self,
        fleet: &FleetName,
        command: &TeamCommand,
    ) -> Result<CommandOutput, CommandError> {
        match command {
            TeamCommand::SetTeam { name, team, by } => {
                self.apply_set_team(fleet, name, team.as_ref(), by)
            }
            TeamCommand::Submit(submission) => self.submit_publication(fleet, submission),
            TeamCommand::Approve { id, by } => self.approve_publication(fleet, *id, by),
            TeamCommand::Cancel { id, by } => self.cancel_publication(fleet, *id, by),
            TeamCommand::StartBatch { ids, version } => self.start_batch(fleet, ids, version),
            TeamCommand::RejectBatch { ids, reason } => self.reject_batch(fleet, ids, reason),
            TeamCommand::ExpireBatch { rollout } => self.expire_batch(fleet, *rollout),
            TeamCommand::RollBack(rollback) => self.roll_back_team(fleet, rollback),
            TeamCommand::Resume(version) => self.resume_interrupted_rollout(fleet, version),
        }
    }

    /// Earlier publications know nothing of a new prefix, so their rollback would revert what it adopts.
    pub(in crate::state) fn record_legacy_gain(&mut self, fleet: &FleetName, owner: &Owner) {
        let newest = self.state.fleet(fleet).map_or(0, |record| record.newest);
        let queue = self.team_queue_mut(fleet);
        match owner {
            Owner::Platform => queue.released_at = newest,
            Owner::Team(name) => drop(queue.adoptions.insert(name.clone(), queue.last_id)),
        }
    }

    pub(in crate::state) fn forget_adoption(&mut self, fleet: &FleetName, name: &str) {
        if !self.state.has_rule(ApplyRule::Changes) {
            self.team_queue_mut(fleet).adoptions.remove(name);
        }
    }

    /// Gives a new version the teams' publications of the version that its endpoints come from.
    pub(super) fn inherit_teams(&mut self, fleet: &FleetName, number: u64, origin: u64) {
        if let Some(parts) = self
            .state
            .version(fleet, origin)
            .map(|origin| origin.parts.clone())
        {
            self.state
                .versions
                .update(fleet, &number, |version| version.parts = parts);
        }
    }

    pub(super) fn add_to_version(
        &mut self,
        fleet: &FleetName,
        number: u64,
        publications: &[TeamPublication],
    ) {
        let added = publications
            .iter()
            .map(|added| (Owner::Team(added.team.clone()), ChangeId::Team(added.id)));
        self.state
            .versions
            .update(fleet, &number, |version| version.parts.extend(added));
    }
}
