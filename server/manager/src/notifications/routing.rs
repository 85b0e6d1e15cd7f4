//! Builds the edit that sets a destination, with its labels and its grouping.

use krakend_api::DestinationRequest;
use krakend_domain::{
    ClusterState, DestinationConfig, DestinationRouting, Edit, NotificationFormat,
};

use super::validation::{InvalidDestinationError, validate};
use crate::incidents::labels::parse_matchers;

pub fn grouping_name(routing: &DestinationRouting) -> &'static str {
    if routing.is_grouped { "cause" } else { "none" }
}

/// Alertmanager groups by itself, and a heartbeat has no incidents.
pub fn can_group(format: NotificationFormat) -> bool {
    !matches!(
        format,
        NotificationFormat::Alertmanager | NotificationFormat::Heartbeat
    )
}

/// A generated signing key is retained, but an authorization that the request lacks is not.
pub fn destination_edit(
    state: &ClusterState,
    name: &str,
    request: DestinationRequest,
) -> Result<Edit, InvalidDestinationError> {
    let previous = state.destination(name).map(|stored| DestinationConfig {
        authorization: None,
        ..stored.config.clone()
    });
    let previous = previous.as_ref();
    let matchers = parse_matchers(request.labels.clone())?;
    let grouping = request
        .grouping
        .as_ref()
        .map(|name| name.to_ascii_lowercase());
    let config = validate(request, previous)?;
    let can_group = can_group(config.format);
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
    Ok(Edit::Destination(name.into(), Box::new(config), routing))
}
