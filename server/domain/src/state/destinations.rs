//! Stores the destinations of notifications, and the results of the requests to them.

use std::sync::Arc;

use super::alerting::describe_routing;
use super::summary::AuditSummary;
use super::{ApplyTransaction, ClusterState};
use crate::{
    CommandError, CommandOutput, DeliveryFailure, Destination, DestinationConfig,
    DestinationRouting, Incident, MAX_DESTINATIONS, NotificationCommand, NotificationFormat,
};

impl ClusterState {
    pub(super) fn summarize_notification_command(
        &self,
        command: &NotificationCommand,
    ) -> AuditSummary {
        let NotificationCommand::SetDestination { name, config } = command else {
            return AuditSummary {
                action: "record-notification".into(),
                ..AuditSummary::default()
            };
        };
        let action = if config.is_some() {
            "set-destination"
        } else {
            "remove-destination"
        };
        AuditSummary {
            action: action.into(),
            subject: name.clone(),
            fleet: None,
            before: self.destination(name).map(|stored| {
                let routing = self.routings.get(name).map(describe_routing);
                describe(&stored.config) + &routing.unwrap_or_default()
            }),
            after: config.as_ref().map(describe),
        }
    }
}

fn describe(config: &DestinationConfig) -> String {
    let fleets: Vec<_> = config.fleets.iter().map(|it| it.as_str()).collect();
    let fleets = if fleets.is_empty() {
        "all fleets".into()
    } else {
        fleets.join(", ")
    };
    format!(
        "{}, from severity {}, for {fleets}",
        config.format.name(),
        config.min_severity.name()
    )
}

impl ApplyTransaction<'_> {
    pub(super) fn apply_notification_command(
        &mut self,
        command: &NotificationCommand,
    ) -> Result<CommandOutput, CommandError> {
        let now = self.now;
        match command {
            NotificationCommand::SetDestination {
                name,
                config: Some(config),
            } => self.set_destination(name, config, None),
            NotificationCommand::SetDestination { name, config: None } => {
                self.state
                    .destinations
                    .remove(name)
                    .ok_or_else(|| CommandError::NoSuchDestination(name.clone()))?;
                self.state.routings.remove(name);
                self.forget_deliveries(name, |_| true)
            }
            NotificationCommand::RecordDelivery {
                name,
                incident,
                state,
            } => {
                self.state.incident(*incident)?;
                self.change_destination(name, |it| it.last_delivery_ms = Some(now))?;
                self.change_incident(*incident, |it| {
                    it.delivered.insert(name.clone(), *state);
                })?;
                Ok(CommandOutput::Done)
            }
            NotificationCommand::RecordResult { name, error } => {
                self.change_destination(name, |it| {
                    let since_ms = it.failure.as_ref().map_or(now, |it| it.since_ms);
                    it.failure = error
                        .clone()
                        .map(|error| DeliveryFailure { since_ms, error });
                })
            }
        }
    }

    /// A replaced destination keeps its deliveries, except that another recipient must learn of the open incidents.
    pub(super) fn set_destination(
        &mut self,
        name: &str,
        config: &DestinationConfig,
        routing: Option<&DestinationRouting>,
    ) -> Result<CommandOutput, CommandError> {
        config
            .fleets
            .iter()
            .try_for_each(|fleet| self.state.ensure_fleet(fleet).map(drop))?;
        let previous = self.state.destination(name).cloned();
        let routing = routing.filter(|routing| **routing != DestinationRouting::implied_by(config));
        let has_same_routing = self.state.routings.get(name) == routing;
        if has_same_routing && previous.as_ref().is_some_and(|it| it.config == *config) {
            return Ok(CommandOutput::Unchanged);
        }
        if previous.is_none() && self.state.destinations.len() >= MAX_DESTINATIONS {
            return Err(CommandError::TooMany {
                resource: "destinations".into(),
                limit: MAX_DESTINATIONS as u64,
            });
        }
        if let Some(old) = previous.as_ref().map(|it| &it.config) {
            if old.format != config.format {
                self.forget_deliveries(name, |_| true)?;
            } else if old.url != config.url
                || (old.format == NotificationFormat::PagerDuty && old.key != config.key)
            {
                self.forget_deliveries(name, Incident::is_open)?;
            }
        }
        // A wider filter must not send the past day's incidents, but a corrected URL gets those that it has missed.
        let has_same_filter = |it: &&Arc<Destination>| {
            has_same_routing
                && (it.config.format, &it.config.fleets, it.config.min_severity)
                    == (config.format, &config.fleets, config.min_severity)
        };
        let destination = Destination {
            config: config.clone(),
            configured_ms: previous
                .as_ref()
                .filter(has_same_filter)
                .map_or(self.now, |it| it.configured_ms),
            last_delivery_ms: previous.and_then(|it| it.last_delivery_ms),
            failure: None,
        };
        // Only a routing that differs from the implied one is stored, so that equal settings have one revision.
        self.state.routings.set(name.into(), routing.cloned());
        Ok(self.store_destination(name, destination))
    }

    fn forget_deliveries(
        &mut self,
        name: &str,
        is_selected: fn(&Incident) -> bool,
    ) -> Result<CommandOutput, CommandError> {
        let notified = self
            .state
            .incidents()
            .filter(|it| it.delivered.contains_key(name) && is_selected(it));
        for id in notified.map(|it| it.id).collect::<Vec<_>>() {
            self.change_incident(id, |it| {
                it.delivered.remove(name);
            })?;
        }
        Ok(CommandOutput::Done)
    }

    fn change_destination(
        &mut self,
        name: &str,
        change: impl FnOnce(&mut Destination),
    ) -> Result<CommandOutput, CommandError> {
        let stored = self
            .state
            .destination(name)
            .ok_or_else(|| CommandError::NoSuchDestination(name.into()))?;
        let mut destination = Destination::clone(stored);
        change(&mut destination);
        if destination == **stored {
            return Ok(CommandOutput::Unchanged);
        }
        Ok(self.store_destination(name, destination))
    }

    fn store_destination(&mut self, name: &str, destination: Destination) -> CommandOutput {
        self.state
            .destinations
            .insert(name.into(), Arc::new(destination));
        CommandOutput::Done
    }
}
