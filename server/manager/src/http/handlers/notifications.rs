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
    ClusterState, CommandError, Destination, DestinationConfig, Edit, ResourceKey, SecretText,
    WatchTopic,
};

use super::retain::RetainQuery;
use crate::{
    clock::{group_time_ms, rfc3339},
    http::{
        ApiContext,
        auth::{caller::ApiCaller, permission::Permission},
        kind::{Kind, KindRead, KindWrite, NAME, ResourceId, ViewContext, WriteBack},
        middleware::deadline::request_deadline,
        openapi::common,
        page::IdCursorQuery,
        problem::ApiError,
        read::{ReadOptions, json_response, linearizable, read_state},
        write,
    },
    incidents::to_api_severity,
    notifications,
};

pub struct DestinationKind;

impl Kind for DestinationKind {
    type Spec = api::DestinationRequest;
    type View = api::Destination;

    const PLACE: &'static [&'static str] = &["destinations", NAME];
    const WRITE_BACK: Option<WriteBack<Self::View>> = Some(WriteBack {
        marker: "name",
        fixed: &["format", "origin"],
        edits: |state, id, view| {
            let spec = api::DestinationRequest {
                dashboard_url: view.dashboard_url,
                fleets: view.fleets,
                severity: unless_default(view.severity),
                labels: view.labels,
                grouping: view.grouping,
                ..Self::stored(state, &id).unwrap_or_default()
            };
            Ok(vec![Self::edit(state, id, spec)?])
        },
    });

    fn key(id: ResourceId) -> ResourceKey {
        ResourceKey::Destination(id.name)
    }

    fn stored(state: &ClusterState, id: &ResourceId) -> Option<Self::Spec> {
        let config = &state.destination(&id.name)?.config;
        let routing = state.destination_routing(&id.name)?;
        let reveal = |secret: &SecretText| secret.0.clone();
        let mut grouping = None;
        if notifications::can_group(config.format) && !routing.is_grouped {
            grouping = Some(notifications::grouping_name(&routing).into());
        }
        Some(api::DestinationRequest {
            format: Some(config.format.name().into()),
            url: Some(reveal(&config.url)),
            key: config.key.as_ref().map(reveal),
            authorization: config.authorization.as_ref().map(reveal),
            ca_pem: config.ca_pem.clone(),
            dashboard_url: config.dashboard_url.clone(),
            fleets: config.fleets.iter().map(ToString::to_string).collect(),
            severity: unless_default(to_api_severity(config.min_severity)),
            labels: routing.matchers.0,
            grouping,
        })
    }

    fn edit(state: &ClusterState, id: ResourceId, spec: Self::Spec) -> Result<Edit, ApiError> {
        id.check_name("bad-destination")?;
        notifications::destination_edit(state, &id.name, spec)
            .map_err(|error| bad_destination(error.to_string()))
    }

    fn view(context: &ViewContext) -> Option<Self::View> {
        let ViewContext { state, id, .. } = context;
        let destination = state.destination(&id.name)?;
        if !may_read_as(&context.caller, Permission::Read, destination) {
            return None;
        }
        Some(to_api(state, &context.caller, &id.name, destination))
    }

    fn complete(state: &ClusterState, id: &ResourceId, spec: &mut Self::Spec, retains: bool) {
        let Some(stored) = state.destination(&id.name) else {
            return;
        };
        if retains {
            retain_hidden(spec, &stored.config);
        }
        if let Ok(config) = notifications::validate(spec.clone(), Some(&stored.config)) {
            spec.authorization = config.authorization.map(|secret| secret.0);
        }
    }
}

fn unless_default(severity: api::Severity) -> Option<api::Severity> {
    Some(severity).filter(|severity| *severity != api::Severity::Info)
}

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
pub async fn show(read: KindRead) -> Result<Response, ApiError> {
    read.show::<DestinationKind>().await
}

/// The key and the authorization are retained without `retain` too.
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
pub async fn set(write: KindWrite, body: Bytes) -> Result<Response, ApiError> {
    let stored = write.store::<DestinationKind>(&body).await?;
    let name = stored.resource.name().unwrap_or_default();
    let key_in = |state: &ClusterState| state.destination(name)?.config.key.clone();
    let sent: serde_json::Value = serde_json::from_slice(&body).unwrap_or_default();
    let mut signing_key = key_in(&stored.after.state);
    if sent["key"].is_string() || signing_key == key_in(&stored.before.state) {
        signing_key = None;
    }
    Ok(stored.respond(|destination| api::StoredDestination {
        destination,
        signing_key: signing_key.map(|key| key.0),
    }))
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
pub async fn remove(write: KindWrite) -> Result<Response, ApiError> {
    write.remove::<DestinationKind>().await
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
