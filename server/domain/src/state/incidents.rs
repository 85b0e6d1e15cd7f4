//! Stores incidents.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::summary::AuditSummary;
use super::{ApplyTransaction, ClusterState};
use crate::{
    CommandError, CommandOutput, DeliveredState, Incident, IncidentCommand, IncidentObservation,
    IncidentSilence, IncidentStatus, MAX_INCIDENTS, MAX_OPEN_INCIDENTS, MINUTE_MS, Millis,
    format_duration,
};

/// An incident that opens within this time after the previous one with its key is a recurrence.
const RECURRENCE_WINDOW_MS: u64 = 30 * MINUTE_MS;

impl ClusterState {
    /// All retained incidents, newest first.
    pub fn incidents(&self) -> impl DoubleEndedIterator<Item = &Arc<Incident>> {
        self.incidents.values().rev()
    }

    pub fn open_incidents(&self) -> impl Iterator<Item = &Arc<Incident>> {
        self.incidents().filter(|it| it.is_open())
    }

    pub fn incident(&self, id: u64) -> Result<&Arc<Incident>, CommandError> {
        self.incidents
            .get(&id)
            .ok_or(CommandError::NoSuchIncident(id))
    }

    /// The silence that covers an incident.
    pub fn silence(&self, incident: &Incident, now: Millis) -> Option<&IncidentSilence> {
        let silence = self.silences.get(&incident.key);
        silence.filter(|it| now < it.until_ms && incident.severity <= it.max_severity)
    }

    /// Whether only the incident's own team has acknowledged it, which speaks for no other owner.
    pub fn is_acknowledged_by_team(&self, id: u64) -> bool {
        self.team_acknowledgements.contains_key(&id)
    }

    pub(super) fn summarize_incident_command(&self, command: &IncidentCommand) -> AuditSummary {
        let (action, after) = match command {
            IncidentCommand::SetAcknowledged {
                is_acknowledged: true,
                ..
            } => ("acknowledge-incident", None),
            IncidentCommand::SetAcknowledged { .. } => ("unacknowledge-incident", None),
            IncidentCommand::SetSilence {
                duration_ms: Some(ms),
                ..
            } => (
                "silence-incident",
                Some(format!("for {}", format_duration(*ms))),
            ),
            IncidentCommand::SetSilence { .. } => ("unsilence-incident", None),
            _ => ("record-incident", None),
        };
        let incident = command
            .operator_target()
            .and_then(|id| self.incidents.get(&id));
        AuditSummary {
            action: action.into(),
            subject: incident.map_or_else(String::new, |it| {
                format!("incident {} ({})", it.id, it.key.kind)
            }),
            fleet: incident.and_then(|it| it.key.fleet.clone()),
            before: None,
            after,
        }
    }
}

impl ApplyTransaction<'_> {
    pub(super) fn apply_incident_command(
        &mut self,
        command: &IncidentCommand,
    ) -> Result<CommandOutput, CommandError> {
        let now = self.now;
        match command {
            IncidentCommand::Observe(observation) => Ok(self.observe_incident(observation)),
            IncidentCommand::BeginRecovery { id } => self.change_incident(*id, |it| {
                if it.status == IncidentStatus::Active {
                    it.status = IncidentStatus::Recovering { since_ms: now };
                }
            }),
            IncidentCommand::End { id } => {
                let was_silenced = self.state.silence(self.state.incident(*id)?, now).is_some();
                self.change_incident(*id, |it| {
                    if let IncidentStatus::Recovering { since_ms } = it.status {
                        it.status = IncidentStatus::Ended {
                            at_ms: since_ms.max(it.started_ms),
                            was_silenced,
                        };
                    }
                })
            }
            IncidentCommand::RecordLeaderless {
                observation,
                ended_ms,
                notified,
            } => Ok(self.record_leaderless(observation, *ended_ms, notified)),
            IncidentCommand::SetAcknowledged {
                id,
                is_acknowledged,
                by,
            } => self.acknowledge_outage(*id, *is_acknowledged, by),
            IncidentCommand::SetSilence {
                id,
                duration_ms,
                by,
            } => self.silence_incident(*id, *duration_ms, by),
        }
    }

    pub(super) fn observe_incident(&mut self, observation: &IncidentObservation) -> CommandOutput {
        let previous = self.state.incidents().find(|it| it.key == observation.key);
        if let Some(open) = previous.filter(|it| it.is_open()) {
            return open
                .updated(observation)
                .map_or(CommandOutput::Unchanged, |it| self.store_incident(it));
        }
        if self.state.open_incidents().count() >= MAX_OPEN_INCIDENTS {
            return CommandOutput::Unchanged;
        }
        let mut incident = Incident::from_observation(observation, self.now);
        if let Some(ended_ms) = previous.and_then(|it| it.ended_ms()) {
            incident.started_ms = incident.started_ms.max(ended_ms.min(self.now));
            incident.is_recurrence = self.now.saturating_sub(ended_ms) < RECURRENCE_WINDOW_MS;
        }
        self.add_incident(incident)
    }

    fn record_leaderless(
        &mut self,
        observation: &IncidentObservation,
        ended_ms: Millis,
        notified: &[String],
    ) -> CommandOutput {
        // The start stays as the manager reported it, because the ids of its notifications derive from it.
        let mut incident = Incident::from_observation(observation, observation.since_ms);
        if self
            .state
            .incidents()
            .any(|it| it.key == incident.key && it.started_ms == incident.started_ms)
        {
            return CommandOutput::Unchanged;
        }
        incident.status = IncidentStatus::Ended {
            at_ms: ended_ms.max(incident.started_ms),
            was_silenced: self.state.silence(&incident, self.now).is_some(),
        };
        let opened = DeliveredState::Open {
            severity: incident.severity,
            is_acknowledged: false,
        };
        let notified = notified
            .iter()
            .filter(|name| self.state.destinations.contains_key(*name));
        incident.delivered = notified.map(|name| (name.clone(), opened)).collect();
        self.add_incident(incident)
    }

    pub(super) fn next_incident_id(&self) -> u64 {
        self.state.incidents.get_max().map_or(0, |(id, _)| *id) + 1
    }

    fn add_incident(&mut self, mut incident: Incident) -> CommandOutput {
        incident.id = self.next_incident_id();
        if self.state.incidents.len() >= MAX_INCIDENTS {
            self.prune_oldest_incident();
        }
        self.store_incident(incident)
    }

    /// The first incident of a group records the group's deliveries, so it stays while any is open.
    fn prune_oldest_incident(&mut self) {
        let open = self.state.open_incidents();
        let open_groups: BTreeSet<_> = open
            .map(|incident| self.state.incident_group(incident.id))
            .collect();
        let oldest = self
            .state
            .incidents()
            .rfind(|incident| !incident.is_open() && !open_groups.contains(&incident.id));
        let Some(id) = oldest.map(|incident| incident.id) else {
            return;
        };
        self.state.incidents.remove(&id);
        self.state.team_acknowledgements.remove(&id);
        self.state.incident_details.remove(&id);
    }

    pub(super) fn change_incident(
        &mut self,
        id: u64,
        change: impl FnOnce(&mut Incident),
    ) -> Result<CommandOutput, CommandError> {
        let stored = self.state.incident(id)?;
        let mut incident = Incident::clone(stored);
        change(&mut incident);
        if incident == **stored {
            return Ok(CommandOutput::Unchanged);
        }
        Ok(self.store_incident(incident))
    }

    fn store_incident(&mut self, incident: Incident) -> CommandOutput {
        self.state.incidents.insert(incident.id, Arc::new(incident));
        CommandOutput::Done
    }
}
