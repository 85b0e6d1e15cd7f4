//! Stores objectives, silences that match labels, and the details of incidents and destinations.

use std::sync::Arc;

use super::summary::AuditSummary;
use super::{ApplyTransaction, ClusterState};
use crate::{
    AlertingCommand, CommandError, CommandOutput, DestinationRouting, FleetName, HOUR_MS,
    IncidentCause, IncidentDetails, IncidentObservation, LabelSilence, MAX_OBJECTIVES_PER_FLEET,
    NotificationCommand, Objective, ResourceKey, format_duration,
};

const MAX_SILENCES: usize = 1_000;
/// A silence outlives the day in which the incidents that it covered could still be delivered.
const SILENCE_RETENTION_MS: u64 = 25 * HOUR_MS;

impl ClusterState {
    pub fn objectives<'s>(
        &'s self,
        fleet: &'s FleetName,
    ) -> impl Iterator<Item = (&'s String, &'s Arc<Objective>)> {
        let from_fleet = self.objectives.range((fleet.clone(), String::new())..);
        let of_fleet = from_fleet.take_while(move |((owner, _), _)| owner == fleet);
        of_fleet.map(|((_, name), objective)| (name, objective))
    }

    pub fn objective(&self, fleet: &FleetName, name: &str) -> Option<&Arc<Objective>> {
        self.objectives.get(&(fleet.clone(), name.to_owned()))
    }

    pub fn incident_details(&self, id: u64) -> Option<&IncidentDetails> {
        self.incident_details.get(&id).map(AsRef::as_ref)
    }

    /// The value of the incident's label `team`.
    pub fn team_of_incident(&self, id: u64) -> Option<&str> {
        self.incident_details(id)?
            .labels
            .get("team")
            .map(String::as_str)
    }

    pub fn incident_cause(&self, id: u64) -> Option<&IncidentCause> {
        self.incident_details(id)?.cause.as_ref()
    }

    /// An incident without details is a group of its own.
    pub fn incident_group(&self, id: u64) -> u64 {
        self.incident_details(id)
            .map_or(id, |details| details.group)
    }

    /// The group that an incident with this cause would join.
    pub fn open_group(&self, fleet: Option<&FleetName>, cause: &IncidentCause) -> Option<u64> {
        let member = self.open_incidents().find(|incident| {
            let stored = self.incident_cause(incident.id);
            incident.key.fleet.as_ref() == fleet
                && stored.is_some_and(|stored| stored.includes(cause))
        });
        member.map(|member| self.incident_group(member.id))
    }

    /// By id, including those that have ended recently.
    pub fn label_silences(&self) -> impl Iterator<Item = (&u64, &LabelSilence)> {
        self.label_silences.iter()
    }

    pub fn label_silence(&self, id: u64) -> Result<&LabelSilence, CommandError> {
        let silence = self.label_silences.get(&id);
        silence.ok_or(CommandError::NoSuchResource(ResourceKey::Silence(id)))
    }

    pub fn destination_routing(&self, name: &str) -> Option<DestinationRouting> {
        let implied = || {
            Some(DestinationRouting::implied_by(
                &self.destination(name)?.config,
            ))
        };
        self.routings.get(name).cloned().or_else(implied)
    }

    pub(super) fn summarize_alerting_command(&self, command: &AlertingCommand) -> AuditSummary {
        match command {
            AlertingCommand::OpenIncident { .. } => AuditSummary::new("record-incident", ""),
            AlertingCommand::SetObjective {
                fleet,
                name,
                objective,
            } => {
                let action = if objective.is_some() {
                    "set-objective"
                } else {
                    "remove-objective"
                };
                AuditSummary {
                    fleet: Some(fleet.clone()),
                    before: self
                        .objective(fleet, name)
                        .map(|stored| describe_objective(stored)),
                    after: objective.as_ref().map(describe_objective),
                    ..AuditSummary::new(action, name)
                }
            }
            AlertingCommand::AddSilence(silence) => {
                let length = format_duration(silence.ends_ms.saturating_sub(silence.starts_ms));
                let start = crate::format_date(silence.starts_ms);
                AuditSummary {
                    fleet: silence.matchers.fleet(),
                    after: Some(format!("for {length} from {start}")),
                    ..AuditSummary::new("add-silence", silence.matchers.to_string())
                }
            }
            AlertingCommand::EndSilence { id } => {
                let silence = self.label_silences.get(id);
                let matchers = silence
                    .map(|silence| silence.matchers.clone())
                    .unwrap_or_default();
                AuditSummary {
                    fleet: matchers.fleet(),
                    ..AuditSummary::new("end-silence", matchers.to_string())
                }
            }
            AlertingCommand::SetDestination {
                name,
                config,
                routing,
            } => {
                let mut summary =
                    self.summarize_notification_command(&NotificationCommand::SetDestination {
                        name: name.clone(),
                        config: Some(config.clone()),
                    });
                if let Some(after) = &mut summary.after {
                    after.push_str(&describe_routing(routing));
                }
                summary
            }
        }
    }
}

pub(super) fn describe_routing(routing: &DestinationRouting) -> String {
    let grouping = if routing.is_grouped {
        "by cause"
    } else {
        "each incident"
    };
    if routing.matchers.0.is_empty() {
        return format!(", {grouping}");
    }
    format!(", {grouping}, with {}", routing.matchers)
}

fn describe_objective(objective: &Objective) -> String {
    let bad: Vec<_> = objective
        .bad
        .iter()
        .map(|response| response.name())
        .collect();
    let mut parts = vec![format!(
        "{} % without {}",
        objective.target_percent(),
        bad.join(" ")
    )];
    parts.extend(
        objective
            .slower_than_ms
            .map(|limit_ms| format!("within {limit_ms} ms")),
    );
    parts.extend(
        objective
            .min_requests
            .map(|count| format!("at least {count} in five minutes")),
    );
    parts.extend(
        objective
            .labels
            .iter()
            .map(|(name, value)| format!("{name}={value}")),
    );
    parts.extend(objective.endpoints.iter().map(ToString::to_string));
    parts.join(", ")
}

impl ApplyTransaction<'_> {
    pub(super) fn apply_alerting_command(
        &mut self,
        command: &AlertingCommand,
    ) -> Result<CommandOutput, CommandError> {
        match command {
            AlertingCommand::OpenIncident {
                observation,
                details,
            } => self.open_incident(observation, details),
            AlertingCommand::SetObjective {
                fleet,
                name,
                objective,
            } => match objective {
                Some(objective) => self.set_objective(fleet, name, objective),
                None => self.remove_objective(fleet, name),
            },
            AlertingCommand::AddSilence(silence) => self.add_silence(silence),
            AlertingCommand::EndSilence { id } => self.end_silence(*id),
            AlertingCommand::SetDestination {
                name,
                config,
                routing,
            } => self.set_destination(name, config, Some(routing)),
        }
    }

    fn open_incident(
        &mut self,
        observation: &IncidentObservation,
        details: &IncidentDetails,
    ) -> Result<CommandOutput, CommandError> {
        let id = self.next_incident_id();
        let cause = details.cause.as_ref();
        let group =
            cause.and_then(|cause| self.state.open_group(observation.key.fleet.as_ref(), cause));
        let output = self.observe_incident(observation);
        if self.state.incidents.contains_key(&id) {
            let details = IncidentDetails {
                group: group.unwrap_or(id),
                ..details.clone()
            };
            self.state.incident_details.insert(id, Arc::new(details));
            self.inherit_acknowledgement(id)?;
        }
        Ok(output)
    }

    fn set_objective(
        &mut self,
        fleet: &FleetName,
        name: &str,
        objective: &Objective,
    ) -> Result<CommandOutput, CommandError> {
        self.state.ensure_fleet(fleet)?;
        match self.state.objective(fleet, name) {
            Some(stored) if **stored == *objective => return Ok(CommandOutput::Unchanged),
            None if self.state.objectives(fleet).count() >= MAX_OBJECTIVES_PER_FLEET => {
                return Err(CommandError::TooMany {
                    resource: "objectives in a fleet".into(),
                    limit: MAX_OBJECTIVES_PER_FLEET as u64,
                });
            }
            _ => {}
        }
        let key = (fleet.clone(), name.to_owned());
        self.state
            .objectives
            .insert(key, Arc::new(objective.clone()));
        Ok(CommandOutput::Done)
    }

    fn remove_objective(
        &mut self,
        fleet: &FleetName,
        name: &str,
    ) -> Result<CommandOutput, CommandError> {
        let key = (fleet.clone(), name.to_owned());
        if self.state.objectives.remove(&key).is_none() {
            let resource = ResourceKey::Objective(fleet.clone(), name.into());
            return Err(CommandError::NoSuchResource(resource));
        }
        Ok(CommandOutput::Done)
    }

    fn add_silence(&mut self, silence: &LabelSilence) -> Result<CommandOutput, CommandError> {
        let mut expired = Vec::new();
        for (id, stored) in self.state.label_silences() {
            if self.now.saturating_sub(stored.ends_ms) > SILENCE_RETENTION_MS {
                expired.push(*id);
            }
        }
        if self.state.label_silences.len() - expired.len() >= MAX_SILENCES {
            return Err(CommandError::TooMany {
                resource: "silences, with those that ended in the last day".into(),
                limit: MAX_SILENCES as u64,
            });
        }
        for id in expired {
            self.state.label_silences.remove(&id);
        }
        self.end_replaced_silences(silence)?;
        self.state
            .label_silences
            .insert(self.index, silence.clone());
        Ok(CommandOutput::Done)
    }

    fn end_silence(&mut self, id: u64) -> Result<CommandOutput, CommandError> {
        let mut silence = self.state.label_silence(id)?.clone();
        if silence.ends_ms <= self.now {
            return Ok(CommandOutput::Unchanged);
        }
        if silence.starts_ms >= self.now {
            self.state.label_silences.remove(&id);
        } else {
            silence.ends_ms = self.now;
            self.state.label_silences.insert(id, silence);
        }
        Ok(CommandOutput::Done)
    }
}
