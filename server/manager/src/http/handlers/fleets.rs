//! Fleets: named sets of nodes that share one configuration.

use std::sync::Arc;

use axum::{
    body::Bytes,
    extract::{Query, State},
    http::StatusCode,
    response::Response,
};
use krakend_alerting::RollbackAdvice;
use krakend_api as api;
use krakend_domain::{
    ClusterState, CommandOutput, Edit, FleetName, FleetRecord, GatewayKind, NodeState, ResourceKey,
    WatchTopic,
};
use serde::Deserialize;
use serde_json::{Value, json};
use utoipa::IntoParams;

use super::staged;
use crate::alarm_rules::health;
use crate::http::{
    ApiContext,
    auth::caller::ApiCaller,
    kind::{FLEET, Kind, KindRead, KindWrite, ResourceId, ViewContext, WriteBack},
    openapi::common,
    page::IdCursorQuery,
    problem::ApiError,
    read::{ReadOptions, json_response, read_state},
    removal, to_api,
};

pub struct FleetKind;

impl Kind for FleetKind {
    type Spec = api::FleetSpec;
    type View = api::Fleet;

    const PLACE: &'static [&'static str] = &["fleets", FLEET];
    const WRITE_BACK: Option<WriteBack<Self::View>> = Some(WriteBack {
        marker: "name",
        fixed: &["freeze"],
        edits: |state, id, view| {
            let gateway = view.gateway;
            Ok(vec![Self::edit(state, id, api::FleetSpec { gateway })?])
        },
    });

    fn key(id: ResourceId) -> ResourceKey {
        ResourceKey::Fleet(id.fleet)
    }

    fn stored(state: &ClusterState, id: &ResourceId) -> Option<Self::Spec> {
        state.fleet(&id.fleet)?;
        let gateway = state.declared_gateway(&id.fleet).map(to_api::gateway);
        Some(api::FleetSpec { gateway })
    }

    fn edit(state: &ClusterState, id: ResourceId, spec: Self::Spec) -> Result<Edit, ApiError> {
        removal::ensure_no_inherited_rights(state, &id.fleet)?;
        Ok(Edit::Fleet(
            id.fleet,
            spec.gateway.map(to_api::gateway_from_api),
        ))
    }

    fn view(context: &ViewContext) -> Option<Self::View> {
        let ViewContext { state, id, .. } = context;
        let advice =
            |fleet: &FleetName| health::of_fleet(&context.api.alarms, state, fleet).rollback_advice;
        let mut found = page(
            state,
            |name| *name == id.fleet,
            advice,
            &IdCursorQuery::default(),
        );
        found.fleets.pop()
    }

    /// The entry's other fields are resources of their own.
    fn spec_of_entry(entry: &Value) -> Value {
        json!({ "gateway": entry["gateway"] })
    }
}

/// List fleets
#[utoipa::path(
    get,
    path = "/v1/fleets",
    operation_id = "get_fleets",
    params(
        ("cursor" = Option<String>, Query, description = "`next_cursor` of the page before"),
        common::LongLimit,
        common::Read,
    ),
    responses((status = 200, body = api::FleetList)),
)]
pub async fn list(
    State(api): State<Arc<ApiContext>>,
    caller: ApiCaller,
    Query(query): Query<IdCursorQuery<String>>,
    read: ReadOptions,
) -> Result<Response, ApiError> {
    let view = read_state(&api, &read, &[WatchTopic::Fleets, WatchTopic::Nodes]).await?;
    health::warm_up(&api.alarms).await;
    Ok(json_response(
        &view,
        page(
            &view.state,
            |fleet| caller.sees_fleet(fleet),
            |fleet| health::of_fleet(&api.alarms, &view.state, fleet).rollback_advice,
            &query,
        ),
    ))
}

/// Get a fleet
#[utoipa::path(
    get,
    path = "/v1/fleets/{fleet}",
    operation_id = "get_fleet",
    params(common::Fleet, common::Read),
    responses((status = 200, body = api::Fleet)),
)]
pub async fn show(read: KindRead) -> Result<Response, ApiError> {
    read.show::<FleetKind>().await
}

/// Builds one page of the fleet list.
fn page(
    state: &ClusterState,
    is_visible: impl Fn(&FleetName) -> bool,
    rollback_advice: impl Fn(&FleetName) -> RollbackAdvice,
    query: &IdCursorQuery<String>,
) -> api::FleetList {
    let visible = state.fleets().filter(|fleet| is_visible(&fleet.name));
    let (page, next_cursor) = query.page(visible, |fleet| fleet.name.to_string());
    let fleets = page.into_iter().map(|fleet| {
        // The advice is cached, and may be some seconds old.
        let advice = rollback_advice(&fleet.name);
        api::Fleet {
            roll_back_to: match state.serving_version(&fleet.name) {
                serving if serving != fleet.newest => Some(serving),
                serving if state.is_rollback(&fleet.name, serving) => None,
                _ => advice.target,
            },
            serves_well: advice.serves_well,
            ..to_api_fleet(state, fleet)
        }
    });
    api::FleetList {
        fleets: fleets.collect(),
        next_cursor,
    }
}

fn to_api_fleet(state: &ClusterState, fleet: &FleetRecord) -> api::Fleet {
    let newest = state.newest_version(&fleet.name);
    let nodes: Vec<_> = state
        .nodes_of(&fleet.name)
        .filter(|node| node.state != NodeState::Removed)
        .collect();
    let gateways = [GatewayKind::Krakend, GatewayKind::Embedded].into_iter();
    let gateways = gateways.filter(|kind| nodes.iter().any(|node| node.gateway == *kind));
    let mut converted = api::Fleet {
        live_nodes: None,
        name: fleet.name.to_string(),
        nodes: nodes.len() as u32,
        has_had_nodes: state.nodes_of(&fleet.name).next().is_some()
            || state.former_nodes().any(|node| node.fleet == fleet.name),
        running_gateways: gateways.map(to_api::gateway).collect(),
        version: newest.map(|version| version.number),
        digest: newest.map(|version| version.digest.to_string()),
        generation: fleet.generation,
        gateway: state.declared_gateway(&fleet.name).map(to_api::gateway),
        roll_back_to: None,
        serves_well: false,
        completed_version: Some(state.serving_version(&fleet.name)).filter(|it| *it > 0),
        has_policy: state.own_policy(&fleet.name).is_some()
            || state.has_default_policy(&fleet.name),
        freeze: state.freeze(&fleet.name).map(staged::rollout_view::freeze),
        rollout: (state.current_rollout(&fleet.name))
            .map(|it| staged::rollout_view::summary(state, it)),
    };
    let live = nodes
        .iter()
        .filter(|node| matches!(node.state, NodeState::Active | NodeState::Unreachable));
    let live = live.map(|node| api::LiveNode {
        applied_version: node.applied.as_ref().map(|applied| applied.number),
        refused_version: node
            .refusal
            .as_ref()
            .and_then(|_| node.refusal_of(state.order(node).version))
            .map(|refusal| refusal.number),
        is_draining: state.draining(node.id).is_some(),
    });
    converted.live_nodes = Some(api::LiveNodeCounts::count(&converted, live));
    converted
}

/// Query parameters for creating a fleet.
#[derive(Debug, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
pub struct CreateFleetQuery {
    /// The gateway engine that the fleet's nodes will run. For an existing fleet, only this declaration is updated
    #[param(value_type = Option<api::GatewayKind>)]
    gateway: Option<String>,
}

/// Create a fleet
///
/// With `gateway`, configurations are checked against that gateway's capabilities until the fleet has nodes. Without it, anything
/// that the embedded gateway would refuse causes a warning.
#[utoipa::path(
    put,
    path = "/v1/fleets/{fleet}",
    operation_id = "put_fleets_fleet",
    params(common::Fleet, CreateFleetQuery, common::Update),
    request_body(content = Option<api::FleetSpec>),
    responses(
        (status = 200, body = api::Fleet, description = "The fleet already exists and is unchanged"),
        (status = 201, body = api::Fleet, description = "The fleet was created, or its declared gateway was changed"),
    ),
)]
pub async fn create(
    Query(query): Query<CreateFleetQuery>,
    write: KindWrite,
    body: Bytes,
) -> Result<Response, ApiError> {
    let body = match query.gateway.as_deref() {
        None if !body.is_empty() => body,
        Some(_) if !matches!(body.trim_ascii(), b"" | b"{}") => {
            let detail = "give `gateway` either in the query or in the body";
            return Err(ApiError::new(
                StatusCode::UNPROCESSABLE_ENTITY,
                "malformed",
                detail,
            ));
        }
        gateway @ (None | Some("krakend" | "embedded")) => {
            json!({ "gateway": gateway }).to_string().into()
        }
        Some(other) => {
            let detail = format!("`gateway` is {other:?}: use krakend or embedded");
            return Err(ApiError::bad_request("bad-query", detail));
        }
    };
    let stored = write.store::<FleetKind>(&body).await?;
    let is_changed = stored.written.output != CommandOutput::Unchanged;
    let mut response = stored.respond(|fleet| fleet);
    if is_changed {
        *response.status_mut() = StatusCode::CREATED;
    }
    Ok(response)
}

/// Remove a fleet that has no nodes, with its versions, join tokens, API keys and revocations
///
/// The removed data can only be restored from a backup. Tokens and sign-in rules lose the fleet. A fleet that a promotion rule names
/// is not removed.
#[utoipa::path(
    delete,
    path = "/v1/fleets/{fleet}",
    operation_id = "delete_fleets_fleet",
    params(common::Fleet, common::Update, common::ConfirmRemoval),
    responses((status = 204, description = "Removed")),
)]
pub async fn remove(write: KindWrite) -> Result<Response, ApiError> {
    write.remove::<FleetKind>().await
}

#[cfg(test)]
mod tests {
    use krakend_domain::{Command, GatewayKind};

    use super::*;
    use crate::test_support::TestGroup;

    #[test]
    fn page_after_page_shows_every_fleet_once_and_the_last_names_no_next() {
        let mut group = TestGroup::bootstrapped(GatewayKind::Embedded);
        for name in ["edge", "a", "edge-2"] {
            group.apply(Command::CreateFleet {
                name: name.parse().expect("a name"),
                by: "admin".into(),
            });
        }
        let mut path = "/v1/fleets?limit=3".to_owned();
        let mut pages = Vec::new();
        loop {
            let uri = path.parse().expect("a URI");
            let query = Query::<IdCursorQuery<String>>::try_from_uri(&uri).expect("a query");
            let page = page(
                &group.state,
                |_| true,
                |_| RollbackAdvice::default(),
                &query,
            );
            let names = page.fleets.into_iter().map(|it| it.name);
            pages.push(names.collect::<Vec<_>>());
            let Some(next) = page.next_cursor else { break };
            path = format!("/v1/fleets?limit=3&cursor={next}");
        }
        assert_eq!(pages, [vec!["a", "default", "edge"], vec!["edge-2"]]);
    }
}
