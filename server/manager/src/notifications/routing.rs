//! Builds the command that sets a destination, with its labels and its grouping.

use krakend_api::DestinationRequest;
use krakend_domain::{
    AlertingCommand, ClusterState, Command, DestinationConfig, DestinationRouting,
    NotificationCommand, NotificationFormat,
};

use super::validation::{InvalidDestinationError, validate};
use crate::incidents::labels::parse_matchers;

pub fn grouping_name(routing: &DestinationRouting) -> &'static str {
    if routing.is_grouped { "cause" } else { "none" }
}

/// `previous` has the secrets that the destination retains if the request has none.
pub fn destination_command(
    state: &ClusterState,
    name: &str,
    request: DestinationRequest,
    previous: Option<&DestinationConfig>,
) -> Result<Command, InvalidDestinationError> {
    let matchers = parse_matchers(request.labels.clone())?;
    let grouping = request
        .grouping
        .as_ref()
        .map(|name| name.to_ascii_lowercase());
    let config = validate(request, previous)?;
    let implied = DestinationRouting::implied_by(&config);
    let can_group = !matches!(
        config.format,
        NotificationFormat::Alertmanager | NotificationFormat::Heartbeat
    );
    let is_grouped = match (grouping.as_deref(), state.destination_routing(name)) {
        (Some("cause"), _) if can_group => true,
        (Some("none"), _) => false,
        (Some(_), _) => return Err(InvalidDestinationError::Grouping),
        (None, Some(stored))
            if previous.is_some_and(|previous| previous.format == config.format) =>
        {
            stored.is_grouped
        }
        (None, _) => can_group,
    };
    let routing = DestinationRouting {
        is_grouped,
        matchers,
    };
    let name = name.to_owned();
    if routing == implied {
        let config = Some(config);
        return Ok(Command::Notification(Box::new(
            NotificationCommand::SetDestination { name, config },
        )));
    }
    Ok(Command::Alerting(Box::new(
        AlertingCommand::SetDestination {
            name,
            config,
            routing,
        },
    )))
}
