//! Handlers for the destinations of notifications.

use krakend_alerting::pending_notifications;
use std::sync::Arc;

use axum::{
    Json,
    body::Bytes,
    extract::{Path, Query, State},
    http::{HeaderMap, StatusCode},
    response::{IntoResponse, Response},
};
use krakend_api as api;
use krakend_domain::{
    ClusterState, Command, CommandError, Destination, DestinationConfig, NotificationCommand,
    ResourceKey, WatchTopic, is_label_key,
};

use super::retain::RetainQuery;
use crate::{
    clock::{group_time_ms, rfc3339},
    http::{
        ApiContext,
        auth::{caller::ApiCaller, permission::Permission},
        body::parse_json_object,
        middleware::deadline::request_deadline,
        openapi::common,
        page::IdCursorQuery,
        problem::ApiError,
        read::{ReadOptions, json_response, linearizable, read_state},
        resource::{ResourceRead, WriteRequest},
        write,
    },
    incidents::to_api_severity,
    notifications,
};

fn to_api(
    state: &ClusterState,
    caller: &ApiCaller,
    name: &str,
    destination: &Destination,
) -> api::Destination {
    let config = &destination.config;
    let uri: http::Uri = config.url.0.parse().unwrap_or_default();
    // Some services put the secret into the host name.
    let host = uri
        .authority()
        .filter(|_| may_read_as(caller, Permission::Administer, destination));
    let routing = state.destination_routing(name).unwrap_or_default();
    api::Destination {
        name: name.into(),
        grouping: Some(notifications::grouping_name(&routing).into()),
        labels: routing.matchers.0,
        format: config.format.name().into(),
        origin: format!(
            "{}://{}",
            uri.scheme_str().unwrap_or_default(),
            host.map_or("…", |it| it.as_str())
        ),
        dashboard_url: config.dashboard_url.clone(),
        fleets: config.fleets.iter().map(ToString::to_string).collect(),
        severity: to_api_severity(config.min_severity),
        pending: pending_notifications(state, name, group_time_ms(state)).len() as u32,
        last_delivery_at: destination.last_delivery_ms.map(rfc3339),
        failing_since: destination.failure.as_ref().map(|it| rfc3339(it.since_ms)),
        last_error: destination.failure.as_ref().map(|it| it.error.clone()),
    }
}

fn find<'s>(state: &'s ClusterState, name: &str) -> Result<&'s Destination, ApiError> {
    Ok(state
        .destination(name)
        .ok_or_else(|| CommandError::NoSuchDestination(name.into()))?)
}

/// A grant with fleets reaches a destination only if that receives nothing but the grant's fleets.
fn may_read_as(caller: &ApiCaller, permission: Permission, destination: &Destination) -> bool {
    let fleets = &destination.config.fleets;
    if fleets.is_empty() {
        return caller.may_read_as(permission, None);
    }
    fleets
        .iter()
        .all(|fleet| caller.may_read_as(permission, Some(fleet.as_str())))
}

fn bad_destination(detail: impl Into<String>) -> ApiError {
    ApiError::new(StatusCode::UNPROCESSABLE_ENTITY, "bad-destination", detail)
}

/// List the destinations of notifications
#[utoipa::path(
    get,
    path = "/v1/notifications",
    operation_id = "list_destinations",
    params(
        ("cursor" = Option<String>, Query, description = "`next_cursor` of the page before"),
        common::LongLimit,
        common::Read,
    ),
    responses((status = 200, body = api::DestinationList)),
)]
pub async fn list(
    State(api): State<Arc<ApiContext>>,
    caller: ApiCaller,
    Query(query): Query<IdCursorQuery<String>>,
    read: ReadOptions,
) -> Result<Response, ApiError> {
    let view = read_state(&api, &read, &[WatchTopic::Incidents]).await?;
    let visible = view
        .state
        .destinations()
        .filter(|(_, destination)| may_read_as(&caller, Permission::Read, destination));
    let (page, next_cursor) = query.page(visible, |(name, _)| (*name).clone());
    let destinations = page
        .into_iter()
        .map(|(name, it)| to_api(&view.state, &caller, name, it))
        .collect();
    Ok(json_response(
        &view,
        api::DestinationList {
            destinations,
            next_cursor,
        },
    ))
}

/// Get a destination
#[utoipa::path(
    get,
    path = "/v1/notifications/{name}",
    operation_id = "get_destination",
    params(("name" = String, Path, example = "on-call"), common::Read),
    responses((status = 200, body = api::Destination)),
)]
pub async fn show(
    caller: ApiCaller,
    Path(name): Path<String>,
    read: ResourceRead,
) -> Result<Response, ApiError> {
    let resource = ResourceKey::Destination(name.clone());
    let view = read.view(&resource).await?;
    let destination = find(&view.state, &name)?;
    if !may_read_as(&caller, Permission::Read, destination) {
        return Err(CommandError::NoSuchDestination(name).into());
    }
    Ok(read.respond(
        &view,
        &resource,
        to_api(&view.state, &caller, &name, destination),
    ))
}

/// The key and the authorization are retained in any case, by [`notifications::destination_command`].
fn retain_hidden(request: &mut api::DestinationRequest, stored: &DestinationConfig) {
    request.ca_pem = request.ca_pem.take().or_else(|| stored.ca_pem.clone());
    let format = request.format.as_deref().unwrap_or("json");
    if format.eq_ignore_ascii_case(stored.format.name()) {
        request.url.get_or_insert_with(|| stored.url.0.clone());
    }
}

/// Add or replace a destination
///
/// A new destination receives the open incidents at once.
#[utoipa::path(
    put,
    path = "/v1/notifications/{name}",
    operation_id = "set_destination",
    params(("name" = String, Path, example = "on-call"), RetainQuery, common::Update),
    request_body(content = api::DestinationRequest),
    responses((status = 200, body = api::StoredDestination)),
)]
pub async fn set(
    Path(name): Path<String>,
    Query(query): Query<RetainQuery>,
    write: WriteRequest,
    body: Bytes,
) -> Result<Response, ApiError> {
    if !is_label_key(&name) {
        return Err(bad_destination(
            "a destination's name has 1 to 63 letters, digits, dots, hyphens or underscores",
        ));
    }
    let mut request: api::DestinationRequest =
        parse_json_object(&body, "{\"url\", \"format\"?, \"fleets\"?, \"severity\"?}")?;
    let has_key = request.key.is_some();
    let before = write.view().await?;
    let previous = before.state.destination(&name).map(|it| &it.config);
    if query.retain
        && let Some(stored) = previous
    {
        retain_hidden(&mut request, stored);
    }
    let previous_key = previous.and_then(|it| it.key.clone());
    let command = notifications::destination_command(&before.state, &name, request, previous)
        .map_err(|error| bad_destination(error.to_string()))?;
    let written = write
        .set(ResourceKey::Destination(name.clone()), &body, command)
        .await?;
    let view = write.view().await?;
    let stored = find(&view.state, &name)?;
    let signing_key = stored
        .config
        .key
        .as_ref()
        .filter(|_| !has_key && stored.config.key != previous_key);
    let body = api::StoredDestination {
        destination: to_api(&view.state, &write.caller, &name, stored),
        signing_key: signing_key.map(|it| it.0.clone()),
    };
    Ok(written.json(body))
}

/// Remove a destination
///
/// It learns of no further change of the incidents that it knows.
#[utoipa::path(
    delete,
    path = "/v1/notifications/{name}",
    operation_id = "remove_destination",
    params(("name" = String, Path, example = "on-call"), common::Update, common::ConfirmRemoval),
    responses((status = 204, description = "The destination is removed")),
)]
pub async fn remove(Path(name): Path<String>, write: WriteRequest) -> Result<Response, ApiError> {
    let command = Command::Notification(Box::new(NotificationCommand::SetDestination {
        name: name.clone(),
        config: None,
    }));
    write.remove(ResourceKey::Destination(name), command).await
}

/// Send a test notification
///
/// The responding manager sends it, whatever the destination's filter is, and does not retry.
#[utoipa::path(
    post,
    path = "/v1/notifications/{name}/test",
    operation_id = "test_destination",
    params(("name" = String, Path, example = "on-call"), common::Write),
    responses((status = 200, body = api::NotificationTestResult)),
)]
pub async fn test(
    State(api): State<Arc<ApiContext>>,
    caller: ApiCaller,
    Path(name): Path<String>,
    headers: HeaderMap,
) -> Result<Response, ApiError> {
    let view = linearizable(&api, request_deadline(&headers)?).await?;
    let destination = find(&view.state, &name)?;
    write::audit_action(
        &api,
        &caller,
        &headers,
        "test-destination",
        name.clone(),
        None,
    )
    .await?;
    let result =
        notifications::send_test(&view.state, &name, &destination.config, &caller.name).await;
    let body = api::NotificationTestResult {
        delivered: result.is_ok(),
        manager: api.settings.name.clone(),
        error: result.err().map(|it| it.with_response_body()),
    };
    Ok(Json(body).into_response())
}

#[cfg(test)]
mod tests {
    use krakend_domain::{IncidentSeverity, NotificationFormat, SecretText};

    use super::*;

    #[test]
    fn the_authority_is_retained_and_the_url_only_for_its_format() {
        let stored = DestinationConfig {
            format: NotificationFormat::Slack,
            url: SecretText("https://a/".into()),
            key: None,
            authorization: None,
            ca_pem: Some("pinned".into()),
            dashboard_url: None,
            fleets: Default::default(),
            min_severity: IncidentSeverity::Info,
        };
        for (format, url) in [("slack", Some("https://a/")), ("pagerduty", None)] {
            let mut request = api::DestinationRequest {
                format: Some(format.into()),
                ..api::DestinationRequest::default()
            };
            retain_hidden(&mut request, &stored);
            assert_eq!(request.url.as_deref(), url);
            assert_eq!(request.ca_pem, stored.ca_pem);
        }
    }
}
