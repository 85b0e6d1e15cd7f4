//! Fleets: named sets of nodes that share one configuration.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use axum::{
    extract::{Path, Query, State},
    http::{HeaderMap, StatusCode},
    response::{IntoResponse, Response},
};
use krakend_api as api;
use krakend_domain::{
    ClusterState, Command, CommandOutput, FleetName, FleetRecord, GatewayKind, NodeState,
    WatchTopic,
};
use serde::Deserialize;
use utoipa::IntoParams;

use super::{
    Api,
    access::{Admin, Operator, Viewer},
    configuration::fleet_name,
    health,
    openapi::common,
    present,
    problem::Failure,
    read::{Read, answer, view},
    staged,
    tokens::ListQuery,
    write,
};

/// Fleets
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
    security(("bearer" = ["viewer"])),
)]
pub async fn list(
    State(api): State<Arc<Api>>,
    Viewer(_): Viewer,
    Query(query): Query<ListQuery<String>>,
    read: Read,
) -> Result<Response, Failure> {
    let view = view(&api, &read, &[WatchTopic::Fleets, WatchTopic::Nodes]).await?;
    let back = health::back(&api, &view.state);
    let well = health::well(&api, &view.state);
    Ok(answer(&view, page(&view.state, (&back, &well), &query)))
}

/// `back`: the version to which each fleet would go back. `well`: those that need not.
fn page(
    state: &ClusterState,
    (back, well): (&BTreeMap<FleetName, u64>, &BTreeSet<FleetName>),
    query: &ListQuery<String>,
) -> api::FleetList {
    let (page, next_cursor) = query.page(state.fleets(), |fleet| fleet.name.to_string());
    let fleets = page.into_iter().map(|fleet| api::Fleet {
        // `back` may be a second old.
        roll_back_to: match state.serving_version(&fleet.name) {
            serving if serving != fleet.newest => Some(serving),
            _ => back.get(&fleet.name).copied(),
        },
        serves_well: well.contains(&fleet.name),
        ..shown(state, fleet)
    });
    api::FleetList {
        fleets: fleets.collect(),
        next_cursor,
    }
}

fn shown(state: &ClusterState, fleet: &FleetRecord) -> api::Fleet {
    let newest = state.newest_version(&fleet.name);
    let nodes = state
        .nodes_of(&fleet.name)
        .filter(|node| node.state != NodeState::Removed);
    api::Fleet {
        name: fleet.name.to_string(),
        nodes: nodes.count() as u32,
        version: newest.map(|version| version.number),
        digest: newest.map(|version| version.digest.to_string()),
        generation: fleet.generation,
        gateway: state.declared_gateway(&fleet.name).map(present::gateway),
        roll_back_to: None,
        serves_well: false,
        completed_version: Some(state.serving_version(&fleet.name)).filter(|it| *it > 0),
        has_policy: state.policy(&fleet.name).is_some(),
        freeze: state.freeze(&fleet.name).map(staged::shown::freeze),
        rollout: (state.latest_rollout(&fleet.name)).map(|it| staged::shown::summary(state, it)),
    }
}

/// Query of a fleet that is made.
#[derive(Debug, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
pub struct CreateQuery {
    /// What its nodes will run. Of a fleet that is there it changes this word alone
    #[param(value_type = Option<api::GatewayKind>)]
    gateway: Option<String>,
}

/// Make a fleet
///
/// With `gateway` configurations are judged by what that gateway can do until the fleet has nodes; without, they are
/// warned of what the embedded gateway would refuse. `gateway` needs feature level 11.
#[utoipa::path(
    put,
    path = "/v1/fleets/{fleet}",
    operation_id = "put_fleets_fleet",
    params(common::Fleet, CreateQuery, common::Write),
    responses(
        (status = 200, description = "It was there, and so"),
        (status = 201, description = "Made, or meant for another gateway than before"),
    ),
    security(("bearer" = ["operator"])),
)]
pub async fn create(
    State(api): State<Arc<Api>>,
    Operator(caller): Operator,
    Path(fleet): Path<String>,
    Query(query): Query<CreateQuery>,
    headers: HeaderMap,
) -> Result<Response, Failure> {
    let (name, by) = (fleet_name(&fleet)?, caller.name.clone());
    let gateway = match query.gateway.as_deref() {
        None => None,
        Some("krakend") => Some(GatewayKind::Krakend),
        Some("embedded") => Some(GatewayKind::Embedded),
        Some(other) => {
            return Err(Failure::bad_request(
                "bad-query",
                format!("`gateway` is {other:?}: use krakend or embedded"),
            ));
        }
    };
    let command = match gateway {
        None => Command::CreateFleet { name, by },
        Some(gateway) => Command::DeclareFleet { name, gateway, by },
    };
    let declared = query.gateway.unwrap_or_default();
    let request: [&[u8]; 3] = [b"PUT fleet", fleet.as_bytes(), declared.as_bytes()];
    let request = &request[..if declared.is_empty() { 2 } else { 3 }];
    let written = write::propose(&api, &caller, &headers, request, command).await?;
    let status = match written.applied {
        CommandOutput::Unchanged => StatusCode::OK,
        _ => StatusCode::CREATED,
    };
    Ok(written.label(status.into_response()))
}

/// Remove a fleet that has no nodes, with its versions and join tokens
///
/// What is removed comes back with a backup only.
#[utoipa::path(
    delete,
    path = "/v1/fleets/{fleet}",
    operation_id = "delete_fleets_fleet",
    params(common::Fleet, common::Write),
    responses((status = 204, description = "Removed")),
    security(("bearer" = ["admin"])),
)]
pub async fn remove(
    State(api): State<Arc<Api>>,
    Admin(caller): Admin,
    Path(fleet): Path<String>,
    headers: HeaderMap,
) -> Result<Response, Failure> {
    let command = Command::RemoveFleet {
        name: fleet_name(&fleet)?,
        by: caller.name.clone(),
    };
    let request: [&[u8]; 2] = [b"DELETE fleet", fleet.as_bytes()];
    let written = write::propose(&api, &caller, &headers, &request, command).await?;
    Ok(written.no_content())
}

#[cfg(test)]
mod tests {
    use krakend_domain::GatewayKind;

    use super::*;
    use crate::tested::Group;

    #[test]
    fn page_after_page_shows_every_fleet_once_and_the_last_names_no_next() {
        let mut group = Group::begun(GatewayKind::Embedded);
        for name in ["edge", "a", "edge-2"] {
            group.apply(Command::CreateFleet {
                name: name.parse().expect("a name"),
                by: "admin".into(),
            });
        }
        let mut asked = "/v1/fleets?limit=3".to_owned();
        let mut pages = Vec::new();
        loop {
            let uri = asked.parse().expect("a URI");
            let query = Query::<ListQuery<String>>::try_from_uri(&uri).expect("a query");
            let page = page(&group.state, (&BTreeMap::new(), &BTreeSet::new()), &query);
            let names = page.fleets.into_iter().map(|it| it.name);
            pages.push(names.collect::<Vec<_>>());
            let Some(next) = page.next_cursor else { break };
            asked = format!("/v1/fleets?limit=3&cursor={next}");
        }
        assert_eq!(pages, [vec!["a", "default", "edge"], vec!["edge-2"]]);
    }
}
