//! Lists the current managers and nodes for Prometheus service discovery (`http_sd_configs`).

use std::{collections::BTreeMap, net::SocketAddr, sync::Arc};

use axum::{
    extract::{ConnectInfo, Query, State},
    response::Response,
};
use krakend_domain::{ClusterState, NodeRecord, NodeState, WatchTopic};
use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, ToSchema, openapi::Object};

use crate::http::{
    ApiContext,
    auth::caller::ApiCaller,
    is_loopback,
    middleware::plain_http,
    openapi::common,
    problem::ApiError,
    read::{ReadOptions, json_response, read_state},
    server::listener::PeerInfo,
};
use crate::settings::PlainHttpPolicy;

/// Query parameters for service discovery.
#[derive(Debug, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
pub struct ServiceDiscoveryQuery {
    #[param(schema_with = role_schema)]
    role: Option<String>,
    /// Only nodes of this fleet
    fleet: Option<String>,
}

fn role_schema() -> Object {
    common::one_of(
        ["manager", "node"],
        "Only return targets of this kind; defaults to both",
    )
}

/// A scrape target with its labels, in Prometheus' format.
#[derive(Debug, PartialEq, Eq, Serialize, ToSchema)]
struct PrometheusTarget {
    #[schema(value_type = Vec<String>)]
    targets: [String; 1],
    labels: BTreeMap<&'static str, String>,
}

/// List managers and nodes as Prometheus scrape targets (http_sd_configs)
// Managers and nodes can be requested separately, because only scraping a manager needs a token.
#[utoipa::path(
    get,
    path = "/v1/discovery/prometheus",
    operation_id = "discover_prometheus",
    params(ServiceDiscoveryQuery, common::Read),
    responses((status = 200, body = inline(Vec<PrometheusTarget>), description = "Targets with labels")),
)]
pub async fn prometheus(
    State(api): State<Arc<ApiContext>>,
    caller: ApiCaller,
    peer: Option<axum::Extension<ConnectInfo<PeerInfo>>>,
    Query(query): Query<ServiceDiscoveryQuery>,
    read: ReadOptions,
) -> Result<Response, ApiError> {
    let (managers, nodes) = match query.role.as_deref() {
        None => (true, true),
        Some("manager") => (true, false),
        Some("node") => (false, true),
        Some(other) => {
            return Err(ApiError::bad_request(
                "bad-role",
                format!("`role` is {other:?}: use manager or node"),
            ));
        }
    };
    let view = read_state(&api, &read, &[WatchTopic::Nodes, WatchTopic::Managers]).await?;
    let mut targets = Vec::new();
    if managers {
        let is_tls = peer.is_some_and(|peer| peer.is_tls);
        let is_plain_served = plain_http::policy(&api) != PlainHttpPolicy::Refuse;
        // A scraper that has come with plain HTTP may have no CA, so it keeps that wherever it works.
        let scheme = |address: &str| {
            if !is_tls && (is_plain_served || is_loopback(address)) {
                "http"
            } else {
                "https"
            }
        };
        targets.extend(manager_targets(&view.state, scheme));
    }
    if nodes {
        let of_nodes = node_targets(&view.state, query.fleet.as_deref());
        targets.extend(
            of_nodes.filter(|target| caller.sees(target.labels.get("fleet").map(String::as_str))),
        );
    }
    Ok(json_response(&view, targets))
}

/// The managers' scrape targets. `scheme` gives the URL scheme for an address.
fn manager_targets(
    state: &ClusterState,
    scheme: impl Fn(&str) -> &'static str,
) -> impl Iterator<Item = PrometheusTarget> {
    state.managers().map(move |manager| PrometheusTarget {
        targets: [manager.http_address.clone()],
        labels: BTreeMap::from([
            ("__scheme__", scheme(&manager.http_address).into()),
            ("role", "manager".into()),
            ("manager", manager.name.clone()),
            ("id", manager.id.to_string()),
        ]),
    })
}

fn node_targets(
    state: &ClusterState,
    fleet: Option<&str>,
) -> impl Iterator<Item = PrometheusTarget> {
    let nodes = state.nodes();
    let nodes = nodes.filter(|node| node.state != NodeState::Removed);
    let nodes = nodes.filter(move |node| fleet.is_none_or(|fleet| fleet == node.fleet.as_str()));
    nodes.filter_map(|node| {
        let address = state.metrics_address(node.id)?;
        can_be_scraped(address, node).then(|| PrometheusTarget {
            targets: [address.to_owned()],
            labels: BTreeMap::from([
                ("role", "node".into()),
                ("fleet", node.fleet.to_string()),
                ("node", node.name.clone()),
                ("id", node.id.to_prefixed_string().to_string()),
            ]),
        })
    })
}

/// Prometheus cannot reach a loopback address on another machine, so such an address counts only if the node also gossips on
/// loopback.
fn can_be_scraped(address: &str, node: &NodeRecord) -> bool {
    let loopback = |text: &str| {
        let parsed: Result<SocketAddr, _> = text.parse();
        parsed.is_ok_and(|address| address.ip().is_loopback())
    };
    !loopback(address) || loopback(&node.gossip_address)
}
