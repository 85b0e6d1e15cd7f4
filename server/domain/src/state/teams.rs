//! Stores a fleet's teams.

use std::sync::Arc;

use super::summary::AuditSummary;
use super::{ApplyTransaction, ClusterState};
use crate::change::ChangeCounters;
use crate::{
    ApplyRule, CommandError, CommandOutput, Digest, EventKind, FleetName, MAX_TEAMS_PER_FLEET,
    Objective, Owner, ResourceKey, Team, TeamCommand,
};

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

    /// Whether the version with this digest still has the platform's newest part: only teams have
    /// published after it, and they still own what they published.
    pub fn has_only_team_versions_after(&self, fleet: &FleetName, digest: Digest) -> bool {
        let released_at = self
            .counters(fleet)
            .released_at
            .max(self.legacy_released_at(fleet));
        let found = self.versions(fleet).find(|version| {
            version.digest == digest || !self.is_team_version(fleet, version.number)
        });
        found.is_some_and(|version| version.digest == digest && version.number >= released_at)
    }

    pub(super) fn counters(&self, fleet: &FleetName) -> ChangeCounters {
        self.change_counters.get(fleet).cloned().unwrap_or_default()
    }

    /// The teams that would lose a change if the fleet returned to this version.
    pub fn teams_reverted_by(&self, fleet: &FleetName, number: u64) -> Vec<&str> {
        let parts_of = |number| self.version(fleet, number).map(|version| &version.parts);
        let target = parts_of(number);
        let serving = parts_of(self.serving_version(fleet)).into_iter().flatten();
        let reverted =
            serving.filter(|(owner, id)| target.and_then(|target| target.get(owner)) != Some(id));
        let names = reverted.filter_map(|(owner, _)| owner.team());
        names
            .filter(|name| self.team(fleet, name).is_some())
            .collect()
    }

    /// The teams whose changes made this version.
    pub fn teams_of_version(&self, fleet: &FleetName, number: u64) -> Vec<String> {
        match self.version(fleet, number) {
            Some(version) if self.has_rule(ApplyRule::Changes) => version.teams.clone(),
            _ if self.is_team_version(fleet, number) => self.teams_changed_by(fleet, number),
            _ => Vec::new(),
        }
    }

    /// Whether a version is a batch or a team's rollback, and so changes nothing of the platform's.
    pub fn is_team_version(&self, fleet: &FleetName, number: u64) -> bool {
        if !self.has_rule(ApplyRule::Changes) {
            return self.is_legacy_team_version(fleet, number);
        }
        self.version(fleet, number)
            .is_some_and(|version| !version.teams.is_empty())
    }

    pub(super) fn summarize_team_command(
        &self,
        fleet: &FleetName,
        command: &TeamCommand,
    ) -> AuditSummary {
        let summary = match command {
            TeamCommand::SetTeam { name, team, .. } => AuditSummary {
                before: self.team(fleet, name).map(|team| describe_team(team)),
                after: team.as_ref().map(describe_team),
                ..AuditSummary::new(
                    if team.is_some() {
                        "set-team"
                    } else {
                        "remove-team"
                    },
                    name,
                )
            },
            other => self.summarize_queue_command(fleet, other),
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
        command: &crate::TeamCommand,
    ) -> Result<CommandOutput, CommandError> {
        self.state.ensure_fleet(fleet)?;
        match command {
            crate::TeamCommand::SetTeam { name, team, by } => {
                self.apply_set_team(fleet, name, team.as_ref(), by)
            }
            released => self.apply_released_team_command(fleet, released),
        }
    }

    pub(super) fn apply_set_team(
        &mut self,
        fleet: &FleetName,
        name: &str,
        team: Option<&Team>,
        by: &str,
    ) -> Result<CommandOutput, CommandError> {
        match team {
            Some(team) => self.set_team(fleet, name, team, by),
            None => self.remove_team(fleet, name, by),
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
        self.move_prefixes(fleet, name, team)?;
        let key = (fleet.clone(), name.to_owned());
        self.state.teams.insert(key, Arc::new(team.clone()));
        let text = format!("{by} set the grant of team {name}");
        self.emit(EventKind::TeamChanged, text).team(fleet, name);
        Ok(CommandOutput::Done)
    }

    /// Records on the changes of the team and of the platform which prefixes move between them.
    fn move_prefixes(
        &mut self,
        fleet: &FleetName,
        name: &str,
        after: &Team,
    ) -> Result<(), CommandError> {
        let stored = self.state.team(fleet, name).cloned();
        let before = stored.clone().unwrap_or_default();
        if before.prefixes == after.prefixes {
            return Ok(());
        }
        self.ensure_nothing_pending(fleet, name)?;
        let adopted = Vec::from_iter(after.prefixes.iter().filter(|prefix| !before.owns(prefix)));
        let released = Vec::from_iter(before.prefixes.iter().filter(|prefix| !after.owns(prefix)));
        for (owner, gained, lost) in [
            (Owner::Team(name.into()), &adopted, &released),
            (Owner::Platform, &released, &adopted),
        ] {
            if !self.state.has_rule(ApplyRule::Changes) {
                if stored.is_some() && !gained.is_empty() {
                    self.record_legacy_gain(fleet, &owner);
                }
                continue;
            }
            self.note_gained_prefixes(fleet, &owner, gained);
            let publications = self
                .state
                .changes_of(fleet, &owner)
                .filter(|change| change.request.kind.sets_part());
            for id in Vec::from_iter(publications.map(|change| change.id)) {
                self.state.changes.update(fleet, &id, |change| {
                    change.moved.gained.extend(gained.iter().copied());
                    change.moved.lost.extend(lost.iter().copied());
                });
            }
        }
        if self.state.has_rule(ApplyRule::Changes) && !released.is_empty() {
            let mut counters = self.state.counters(fleet);
            counters.released_at = self.state.fleet(fleet).map_or(0, |record| record.newest);
            self.state.change_counters.insert(fleet.clone(), counters);
        }
        Ok(())
    }

    /// A pending change replaces everything under the prefixes that its team had.
    fn ensure_nothing_pending(&self, fleet: &FleetName, name: &str) -> Result<(), CommandError> {
        let status = match self.state.pending_change(fleet, &Owner::Team(name.into())) {
            None => return Ok(()),
            Some(pending) if self.state.has_rule(ApplyRule::Changes) => pending.describe(),
            Some(pending) => super::legacy::describe(pending),
        };
        Err(CommandError::TeamState(format!(
            "{status}: wait for it, or cancel it"
        )))
    }

    /// The team's endpoints keep serving, and belong to the platform again.
    fn remove_team(
        &mut self,
        fleet: &FleetName,
        name: &str,
        by: &str,
    ) -> Result<CommandOutput, CommandError> {
        self.state.require_team(fleet, name)?;
        self.move_prefixes(fleet, name, &Team::default())?;
        self.forget_adoption(fleet, name);
        let owner = Owner::Team(name.into());
        for id in Vec::from_iter(self.state.changes_of(fleet, &owner).map(|change| change.id)) {
            self.state.changes.remove(fleet, &id);
        }
        self.state.owners.remove(fleet, &owner);
        self.state.teams.remove(&(fleet.clone(), name.to_owned()));
        self.drop_orphaned_sources();
        self.end_team_grants(fleet, name);
        let text = format!("{by} removed team {name}");
        self.emit(EventKind::TeamChanged, text).team(fleet, name);
        Ok(CommandOutput::Done)
    }

    /// Removes the teams of a fleet, and all owners' changes.
    pub(super) fn remove_teams(&mut self, fleet: &FleetName) {
        for name in Vec::from_iter(self.state.teams(fleet).map(|(name, _)| name.clone())) {
            self.state.teams.remove(&(fleet.clone(), name.clone()));
            self.end_team_grants(fleet, &name);
        }
        self.state.changes.remove_fleet(fleet);
        self.state.owners.remove_fleet(fleet);
        self.state.change_counters.remove(fleet);
    }
}
