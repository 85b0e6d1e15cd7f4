//! Stores a fleet's teams, and which of their publications each version holds.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::summary::AuditSummary;
use super::{ApplyTransaction, ClusterState};
use crate::{
    CommandError, CommandOutput, Digest, EventKind, FleetName, MAX_TEAMS_PER_FLEET, Objective,
    RecordKey, ResourceKey, Team, TeamCommand, TeamPublication, TeamPublicationStatus,
};

/// The id of each team's publication in a version. A team that has only adopted endpoints has none.
pub(crate) type VersionTeams = BTreeMap<String, u64>;

impl ClusterState {
    pub fn teams<'s>(
        &'s self,
        fleet: &'s FleetName,
    ) -> impl Iterator<Item = (&'s String, &'s Arc<Team>)> {
        let from_fleet = self.teams.range((fleet.clone(), String::new())..);
        let of_fleet = from_fleet.take_while(move |((owner, _), _)| owner == fleet);
        of_fleet.map(|((_, name), team)| (name, team))
    }

    pub fn has_teams(&self, fleet: &FleetName) -> bool {
        self.teams(fleet).next().is_some()
    }

    pub fn team(&self, fleet: &FleetName, name: &str) -> Option<&Arc<Team>> {
        self.teams.get(&(fleet.clone(), name.to_owned()))
    }

    pub fn require_team(&self, fleet: &FleetName, name: &str) -> Result<&Arc<Team>, CommandError> {
        self.ensure_fleet(fleet)?;
        self.team(fleet, name).ok_or_else(|| {
            CommandError::NoSuchResource(ResourceKey::Team(fleet.clone(), name.into()))
        })
    }

    /// The team that owns the endpoint with this path.
    pub fn team_of_path<'s>(&'s self, fleet: &'s FleetName, path: &str) -> Option<&'s String> {
        let (name, _) = self.teams(fleet).find(|(_, team)| team.owns(path))?;
        Some(name)
    }

    /// The team that owns every endpoint of an objective.
    pub fn team_of_objective<'s>(
        &'s self,
        fleet: &'s FleetName,
        objective: &Objective,
    ) -> Option<&'s String> {
        if objective.endpoints.is_empty() {
            return None;
        }
        let (name, _) = self.teams(fleet).find(|(_, team)| {
            objective
                .endpoints
                .iter()
                .all(|pattern| team.owns_pattern(pattern))
        })?;
        Some(name)
    }

    /// The team that may call this backend host, if there is exactly one.
    pub fn team_of_host<'s>(&'s self, fleet: &'s FleetName, url: &str) -> Option<&'s String> {
        let mut callers = self
            .teams(fleet)
            .filter(|(_, team)| team.may_reach_url(url));
        match (callers.next(), callers.next()) {
            (Some((name, _)), None) => Some(name),
            _ => None,
        }
    }

    /// The retained publications of all teams, oldest first.
    pub fn team_publications(
        &self,
        fleet: &FleetName,
    ) -> impl DoubleEndedIterator<Item = &Arc<TeamPublication>> + use<'_> {
        let range = (fleet.clone(), 0)..=(fleet.clone(), u64::MAX);
        self.team_publications
            .range(range)
            .map(|(_, publication)| publication)
    }

    /// One team's retained publications, newest first.
    pub fn publications_of<'s>(
        &'s self,
        fleet: &FleetName,
        team: &'s str,
    ) -> impl Iterator<Item = &'s Arc<TeamPublication>> + use<'s> {
        let all = self.team_publications(fleet).rev();
        all.filter(move |publication| publication.team == team)
    }

    pub fn team_publication(
        &self,
        fleet: &FleetName,
        id: u64,
    ) -> Result<&Arc<TeamPublication>, CommandError> {
        self.ensure_fleet(fleet)?;
        let found = self.team_publications.get(&(fleet.clone(), id));
        found.ok_or(CommandError::NoSuchTeamPublication(id))
    }

    /// The publication from which the team's endpoints in the serving version come.
    pub fn serving_publication(
        &self,
        fleet: &FleetName,
        team: &str,
    ) -> Option<&Arc<TeamPublication>> {
        let id = self.serving_teams(fleet)?.get(team)?;
        self.team_publications.get(&(fleet.clone(), *id))
    }

    /// The team's newest publication that has no outcome yet.
    pub fn pending_publication<'s>(
        &'s self,
        fleet: &FleetName,
        team: &'s str,
    ) -> Option<&'s Arc<TeamPublication>> {
        self.publications_of(fleet, team)
            .find(|publication| publication.status.is_pending())
    }

    /// The publication from which the team's next edit starts.
    pub fn newest_publication<'s>(
        &'s self,
        fleet: &FleetName,
        team: &'s str,
    ) -> Option<&'s Arc<TeamPublication>> {
        self.pending_publication(fleet, team)
            .or_else(|| self.serving_publication(fleet, team))
    }

    /// The teams that would lose a publication if the fleet returned to this version.
    pub fn teams_reverted_by(&self, fleet: &FleetName, number: u64) -> Vec<&str> {
        let target = self.version_teams.get(&(fleet.clone(), number));
        let serving = self
            .serving_teams(fleet)
            .into_iter()
            .flat_map(|teams| teams.iter());
        let reverted =
            serving.filter(|(team, id)| target.and_then(|target| target.get(*team)) != Some(id));
        reverted.map(|(team, _)| team.as_str()).collect()
    }

    /// The version that has the endpoints to which a team's rollback returns.
    pub fn team_rollback_target(&self, fleet: &FleetName, team: &str) -> Option<u64> {
        let current = self.serving_publication(fleet, team)?;
        let served = self.publications_of(fleet, team).filter(|publication| {
            publication.id <= current.id && publication.status == TeamPublicationStatus::Served
        });
        // A publication that repeats the serving endpoints leaves the way back open.
        let mut first = current;
        let adoption = self.team_queues.get(fleet)?.adoptions.get(team);
        for publication in served.take_while(|publication| publication.digest == current.digest) {
            if publication.is_rollback || Some(&publication.id) <= adoption {
                return None;
            }
            first = publication;
        }
        Some(self.replaced_version(fleet, first.version?))
    }

    /// Whether a version holds endpoints that their team or the fleet has rolled back.
    pub(super) fn holds_reverted_publication(&self, fleet: &FleetName, number: u64) -> bool {
        let Some(teams) = self.version_teams.get(&(fleet.clone(), number)) else {
            return false;
        };
        let mut held = teams
            .values()
            .filter_map(|id| self.team_publications.get(&(fleet.clone(), *id)));
        held.any(|publication| matches!(publication.status, TeamPublicationStatus::Reverted { .. }))
    }

    /// Whether the version with this digest still has the platform's newest part: only teams have
    /// published after it, and they still own what they published.
    pub fn has_only_team_versions_after(&self, fleet: &FleetName, digest: Digest) -> bool {
        let released_at = self
            .team_queues
            .get(fleet)
            .map_or(0, |queue| queue.released_at);
        let found = self.versions(fleet).find(|version| {
            version.digest == digest || !self.is_team_version(fleet, version.number)
        });
        found.is_some_and(|version| version.digest == digest && version.number >= released_at)
    }

    /// The teams whose publications a version adds to the one that it replaces.
    pub fn teams_changed_by(&self, fleet: &FleetName, number: u64) -> Vec<&str> {
        let teams_of = |number| self.version_teams.get(&(fleet.clone(), number));
        let Some(teams) = teams_of(number) else {
            return Vec::new();
        };
        let replaced = self.replaced_version(fleet, number);
        // Pruning a document also forgets its teams.
        if !self
            .version(fleet, replaced)
            .is_some_and(|version| version.has_document())
        {
            return Vec::new();
        }
        let before = teams_of(replaced);
        let changed = teams
            .iter()
            .filter(|(team, id)| before.and_then(|before| before.get(*team)) != Some(id));
        changed.map(|(team, _)| team.as_str()).collect()
    }

    /// Whether a version is a batch or a team's rollback, and so changes nothing of the platform's.
    pub fn is_team_version(&self, fleet: &FleetName, number: u64) -> bool {
        if self.is_rollback(fleet, number) {
            let mut publications = self.team_publications(fleet);
            return publications
                .any(|publication| publication.is_rollback && publication.version == Some(number));
        }
        !self.teams_changed_by(fleet, number).is_empty()
    }

    pub(super) fn serving_teams(&self, fleet: &FleetName) -> Option<&Arc<VersionTeams>> {
        self.version_teams
            .get(&(fleet.clone(), self.serving_version(fleet)))
    }

    pub(super) fn team_keys(&self) -> impl Iterator<Item = RecordKey> + '_ {
        let teams = self.teams.keys().cloned();
        let publications = self.team_publications.keys().cloned();
        let versions = self.version_teams.keys().cloned();
        teams
            .map(|(fleet, name)| RecordKey::Team(fleet, name))
            .chain(self.team_queues.keys().cloned().map(RecordKey::TeamQueue))
            .chain(publications.map(|(fleet, id)| RecordKey::TeamPublication(fleet, id)))
            .chain(versions.map(|(fleet, number)| RecordKey::VersionTeams(fleet, number)))
    }

    pub(super) fn summarize_team_command(
        &self,
        fleet: &FleetName,
        command: &TeamCommand,
    ) -> AuditSummary {
        let of_publication = |action: &str, id: u64| {
            let publication = self.team_publication(fleet, id);
            let subject = publication.map(|publication| publication.subject());
            AuditSummary::new(action, subject.unwrap_or_default())
        };
        let summary = match command {
            TeamCommand::SetTeam { name, team, .. } => {
                let action = match team {
                    Some(_) => "set-team",
                    None => "remove-team",
                };
                AuditSummary {
                    before: self.team(fleet, name).map(|team| describe_team(team)),
                    after: team.as_ref().map(describe_team),
                    ..AuditSummary::new(action, name)
                }
            }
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
            TeamCommand::StartBatch { .. }
            | TeamCommand::RejectBatch { .. }
            | TeamCommand::Resume(_)
            | TeamCommand::ExpireBatch { .. } => AuditSummary::new("write", "queue"),
        };
        AuditSummary {
            fleet: Some(fleet.clone()),
            ..summary
        }
    }
}

fn describe_team(team: &Team) -> String {
    let lists = [
        ("prefixes", Vec::from_iter(team.prefixes.iter().cloned())),
        ("hosts", Vec::from_iter(team.hosts.iter().cloned())),
        ("secrets", Vec::from_iter(team.secrets.iter().cloned())),
        ("requires", Vec::from_iter(team.required.keys().cloned())),
        (
            "exempts",
            team.exempt.iter().map(ToString::to_string).collect(),
        ),
        ("may use", Vec::from_iter(team.namespaces.iter().cloned())),
    ];
    let filled = lists.iter().filter(|(_, items)| !items.is_empty());
    let parts = filled.map(|(name, items)| format!("{name} {}", items.join(" ")));
    Vec::from_iter(parts).join("; ")
}

impl ApplyTransaction<'_> {
    pub(super) fn apply_team_command(
        &mut self,
        fleet: &FleetName,
        command: &TeamCommand,
    ) -> Result<CommandOutput, CommandError> {
        self.state.ensure_fleet(fleet)?;
        match command {
            TeamCommand::SetTeam { name, team, by } => match team {
                Some(team) => self.set_team(fleet, name, team, by),
                None => self.remove_team(fleet, name, by),
            },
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

    fn set_team(
        &mut self,
        fleet: &FleetName,
        name: &str,
        team: &Team,
        by: &str,
    ) -> Result<CommandOutput, CommandError> {
        match self.state.team(fleet, name) {
            Some(stored) if **stored == *team => return Ok(CommandOutput::Unchanged),
            None if self.state.teams(fleet).count() >= MAX_TEAMS_PER_FLEET => {
                return Err(CommandError::TooMany {
                    resource: "teams in a fleet".into(),
                    limit: MAX_TEAMS_PER_FLEET as u64,
                });
            }
            _ => {}
        }
        for (other_name, other) in self.state.teams(fleet) {
            if other_name != name
                && let Some(prefix) = team.overlap_with(other)
            {
                return Err(CommandError::TeamState(format!(
                    "the prefix {prefix} overlaps one of team {other_name}: choose another, or take it from that team first"
                )));
            }
        }
        if let Some(before) = self.state.team(fleet, name).cloned()
            && before.prefixes != team.prefixes
        {
            self.ensure_nothing_pending(fleet, name)?;
            if !team.prefixes.iter().all(|prefix| before.owns(prefix)) {
                self.record_adoption(fleet, name);
            }
            if !before.prefixes.iter().all(|prefix| team.owns(prefix)) {
                self.record_release(fleet);
            }
        }
        let key = (fleet.clone(), name.to_owned());
        self.state.teams.insert(key, Arc::new(team.clone()));
        self.mark_changed(RecordKey::Team(fleet.clone(), name.into()));
        let text = format!("{by} set the grant of team {name}");
        self.emit(EventKind::TeamChanged, text).team(fleet, name);
        Ok(CommandOutput::Done)
    }

    /// Earlier publications know nothing of a new prefix, so their rollback would revert what it adopts.
    fn record_adoption(&mut self, fleet: &FleetName, name: &str) {
        let queue = self.team_queue_mut(fleet);
        queue.adoptions.insert(name.into(), queue.last_id);
    }

    /// A pending publication replaces everything under the prefixes that its team had.
    fn ensure_nothing_pending(&self, fleet: &FleetName, name: &str) -> Result<(), CommandError> {
        match self.state.pending_publication(fleet, name) {
            Some(pending) => Err(CommandError::TeamState(format!(
                "{}: wait for it, or cancel it",
                pending.describe()
            ))),
            None => Ok(()),
        }
    }

    fn record_release(&mut self, fleet: &FleetName) {
        let newest = self.state.fleet(fleet).map_or(0, |record| record.newest);
        self.team_queue_mut(fleet).released_at = newest;
    }

    /// The team's endpoints keep serving, and belong to the platform again.
    fn remove_team(
        &mut self,
        fleet: &FleetName,
        name: &str,
        by: &str,
    ) -> Result<CommandOutput, CommandError> {
        self.state.require_team(fleet, name)?;
        self.ensure_nothing_pending(fleet, name)?;
        self.record_release(fleet);
        self.team_queue_mut(fleet).adoptions.remove(name);
        let publications = Vec::from_iter(self.state.publications_of(fleet, name).cloned());
        for publication in publications {
            self.remove_publication(fleet, publication.id);
        }
        self.state.teams.remove(&(fleet.clone(), name.to_owned()));
        self.mark_changed(RecordKey::Team(fleet.clone(), name.into()));
        let text = format!("{by} removed team {name}");
        self.emit(EventKind::TeamChanged, text).team(fleet, name);
        Ok(CommandOutput::Done)
    }

    pub(super) fn remove_teams(&mut self, fleet: &FleetName) {
        let publications = self.state.team_publications(fleet);
        for id in Vec::from_iter(publications.map(|publication| publication.id)) {
            self.remove_publication(fleet, id);
        }
        for name in Vec::from_iter(self.state.teams(fleet).map(|(name, _)| name.clone())) {
            self.state.teams.remove(&(fleet.clone(), name.clone()));
            self.mark_changed_unique(RecordKey::Team(fleet.clone(), name));
        }
        if self.state.team_queues.remove(fleet).is_some() {
            self.mark_changed(RecordKey::TeamQueue(fleet.clone()));
        }
    }

    pub(super) fn remove_publication(&mut self, fleet: &FleetName, id: u64) {
        self.state.team_publications.remove(&(fleet.clone(), id));
        self.mark_changed_unique(RecordKey::TeamPublication(fleet.clone(), id));
    }

    /// Gives a new version the teams' publications of the version that its endpoints come from.
    pub(super) fn inherit_teams(&mut self, fleet: &FleetName, number: u64, origin: u64) {
        if let Some(teams) = self.state.version_teams.get(&(fleet.clone(), origin)) {
            self.store_version_teams(fleet, number, teams.clone());
        }
    }

    pub(super) fn add_to_version(
        &mut self,
        fleet: &FleetName,
        number: u64,
        publications: &[TeamPublication],
    ) {
        let inherited = self.state.version_teams.get(&(fleet.clone(), number));
        let mut teams = inherited.cloned().unwrap_or_default();
        let added = publications.iter();
        Arc::make_mut(&mut teams)
            .extend(added.map(|publication| (publication.team.clone(), publication.id)));
        self.store_version_teams(fleet, number, teams);
    }

    fn store_version_teams(&mut self, fleet: &FleetName, number: u64, teams: Arc<VersionTeams>) {
        self.state
            .version_teams
            .insert((fleet.clone(), number), teams);
        self.mark_changed(RecordKey::VersionTeams(fleet.clone(), number));
    }

    /// Forgets the teams of the versions that have no document, and so cannot serve again.
    pub(super) fn prune_version_teams(&mut self) {
        let stale = self.state.version_teams.keys().filter(|(fleet, number)| {
            let version = self.state.version(fleet, *number);
            version.is_none_or(|version| !version.has_document())
        });
        for key in Vec::from_iter(stale.cloned()) {
            self.state.version_teams.remove(&key);
            self.mark_changed_unique(RecordKey::VersionTeams(key.0, key.1));
        }
    }
}
