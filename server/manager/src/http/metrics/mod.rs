//! Serves the manager's Prometheus metrics at `/metrics`.

pub mod fleet_metrics;
mod objective_metrics;
pub mod raft_metrics;
mod rollout_metrics;
mod series_shares;

use std::sync::{Arc, atomic::Ordering};

use axum::{
    Extension,
    extract::{Query, State},
    http::header,
    response::{IntoResponse, Response},
};
use krakend_domain::{CommandError, FleetName, LicenseState, NodeState};
use krakend_raft::StateView;
use prometheus_client::{
    encoding::text::encode,
    metrics::{counter::Counter, family::Family, gauge::Gauge},
    registry::Registry,
};
use serde::Deserialize;
use utoipa::IntoParams;

use super::{ApiContext, auth::caller::ApiCaller, problem::ApiError};
use crate::{clock, http::path::parse_fleet_name};

const PREFIX: &str = "krakend_cluster";

/// Query parameters for a scrape.
#[derive(Debug, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
pub struct MetricsQuery {
    /// Only this fleet's metrics, with all of its endpoints and backends
    #[param(pattern = "^[a-z][a-z0-9-]{0,62}$")]
    fleet: Option<String>,
}

/// Get Prometheus metrics
#[utoipa::path(
    get,
    path = "/metrics",
    operation_id = "get_metrics",
    params(MetricsQuery),
    responses((status = 200, body = String, content_type = "application/openmetrics-text", description = "metrics"), (status = 404)),
)]
pub async fn metrics(
    State(api): State<Arc<ApiContext>>,
    caller: Option<Extension<ApiCaller>>,
    Query(query): Query<MetricsQuery>,
) -> Result<Response, ApiError> {
    let caller = caller.map(|Extension(caller)| caller);
    let fleet = query.fleet.as_deref().map(parse_fleet_name).transpose()?;
    if let Some(fleet) = &fleet {
        let is_visible = caller
            .as_ref()
            .is_none_or(|caller| caller.sees_fleet(fleet));
        if !is_visible || api.group.inspect(|state| state.fleet(fleet).is_none()) {
            return Err(CommandError::NoSuchFleet(fleet.clone()).into());
        }
    }
    // A page of many fleets takes long, and this thread also serves the probes.
    let turn = api.shared.scrapes.clone().lock_owned().await;
    let rendering = tokio::task::spawn_blocking(move || {
        let _turn = turn;
        render(&api, caller.as_ref(), fleet.as_ref())
    });
    let text = rendering
        .await
        .unwrap_or_else(|error| std::panic::resume_unwind(error.into_panic()));
    let content_type = "application/openmetrics-text; version=1.0.0; charset=utf-8";
    Ok(([(header::CONTENT_TYPE, content_type)], text).into_response())
}

fn render(api: &ApiContext, caller: Option<&ApiCaller>, only_fleet: Option<&FleetName>) -> String {
    let is_visible = |fleet: &FleetName| {
        only_fleet.is_none_or(|only| only == fleet)
            && caller.is_none_or(|caller| caller.sees_fleet(fleet))
    };
    let state = api.group.stale().state;
    // The group's own metrics count the nodes and the writes of all fleets.
    let has_group_metrics = only_fleet.is_none() && caller.is_none_or(|caller| caller.sees(None));
    let mut registry = if has_group_metrics {
        group_registry(api)
    } else {
        Registry::with_prefix(PREFIX)
    };
    rollout_metrics::register(&state, &is_visible, &mut registry);
    let mut text = String::new();
    // Writing into a string cannot fail.
    let _ = encode(&mut text, &registry);
    let max_series = match only_fleet {
        Some(_) => usize::MAX,
        None => fleet_metrics::MAX_SHARED_SERIES,
    };
    fleet_metrics::append(&mut text, &state, &is_visible, max_series);
    text
}

/// The name, help text and value of each counter.
type CounterSamples = Vec<(&'static str, &'static str, u64)>;

/// Collects request counts by outcome, and gauges for pending requests, certificates and clocks.
fn collect_request_metrics(
    api: &ApiContext,
    view: &StateView,
    counts: &mut CounterSamples,
    gauge: &mut impl FnMut(&str, &str, u64),
) {
    let shared = &api.shared;
    let it = &shared.counters;
    for (name, help, counter) in [
        (
            "reads_linearizable",
            "Linearizable reads answered",
            &it.reads_linearizable,
        ),
        ("reads_stale", "Stale reads answered", &it.reads_stale),
        (
            "reads_failed",
            "Linearizable reads that no leader confirmed in time",
            &it.reads_failed,
        ),
        (
            "reads_forwarded",
            "Reads that asked another manager for its index",
            &it.reads_forwarded,
        ),
        ("writes_done", "Writes done", &it.writes_done),
        (
            "writes_replayed",
            "Writes answered from their Idempotency-Key",
            &it.writes_replayed,
        ),
        (
            "writes_rejected",
            "Writes that the state refused",
            &it.writes_rejected,
        ),
        (
            "writes_indeterminate",
            "Writes that may or may not have happened",
            &it.writes_indeterminate,
        ),
        (
            "writes_failed",
            "Writes that certainly did not happen",
            &it.writes_failed,
        ),
        (
            "writes_forwarded",
            "Writes forwarded to another manager",
            &it.writes_forwarded,
        ),
        (
            "readers_dropped",
            "Connections hung up on because they took nothing",
            &it.readers_dropped,
        ),
        (
            "event_streams_gone",
            "Event streams ended because events were no longer kept",
            &it.streams_gone,
        ),
    ] {
        counts.push((name, help, counter.load(Ordering::Relaxed)));
    }
    gauge(
        "writes_waiting",
        "Writes that wait now",
        shared.writes.in_use() as u64,
    );
    gauge(
        "reads_waiting",
        "Blocking reads that wait now",
        shared.blocking_reads.in_use() as u64,
    );
    gauge(
        "event_streams",
        "Event streams open now",
        shared.streams.in_use() as u64,
    );
    gauge(
        "staleness_ms",
        "Age of the state that this manager would answer from",
        view.staleness_ms,
    );
    let (manager_left_s, first_node_s, secrets) =
        super::handlers::secret::certificate_metrics(api, &view.state);
    gauge(
        "certificate_left_s",
        "Seconds until this manager's certificate ends",
        manager_left_s,
    );
    if let Some(left_s) = first_node_s {
        gauge(
            "node_certificate_left_s",
            "Seconds until the first certificate of a running node ends; 0: it has ended",
            left_s,
        );
    }
    gauge(
        "group_secrets",
        "Group secrets that this manager holds",
        secrets,
    );
    let held = view.state.clock_hold().is_some();
    gauge(
        "clock_held",
        "1 while a jump of the clock waits for an operator",
        u64::from(held),
    );
    gauge(
        "clocks_off",
        "Managers whose clocks are off",
        view.state.skewed_clocks().len() as u64,
    );
}

/// The offsets of other managers' clocks from the local one, in milliseconds, accurate to half the round-trip time.
fn clock_offsets(api: &ApiContext) -> Family<Vec<(String, String)>, Gauge> {
    let offsets = Family::<Vec<(String, String)>, Gauge>::default();
    for reading in api.group.clocks().readings {
        offsets
            .get_or_create(&vec![("manager".into(), reading.id.to_string())])
            .set(reading.ahead_ms);
    }
    offsets
}

fn group_registry(api: &ApiContext) -> Registry {
    let mut registry = Registry::with_prefix(PREFIX);
    let mut gauge = |name: &str, help: &str, value: u64| {
        let gauge: Gauge = Gauge::default();
        gauge.set(i64::try_from(value).unwrap_or(i64::MAX));
        registry.register(name, help, gauge);
    };
    let view = api.group.stale();
    let status = api.group.status();
    let me = api.group.identity().manager_id;
    gauge("raft_term", "Term that this manager knows", view.term);
    gauge(
        "raft_is_leader",
        "1 on the leader",
        u64::from(view.leader == Some(me)),
    );
    gauge(
        "raft_committed_index",
        "Newest committed log index",
        status.committed.unwrap_or(0),
    );
    gauge(
        "raft_applied_index",
        "Newest applied log index",
        view.applied_index,
    );
    gauge(
        "generation",
        "Newest generation",
        view.state.meta().generation,
    );
    let now = clock::group_time_ms(&view.state);
    let license = view.state.license_status(now);
    gauge(
        "license_max_nodes",
        "Seats",
        u64::from(license.limits.max_nodes),
    );
    gauge(
        "license_seats_used",
        "Seats in use",
        u64::from(view.state.seats_used(now)),
    );
    gauge(
        "license_over_by",
        "Nodes above the maximum that were seated before it was lowered",
        u64::from(
            view.state
                .seats_used(now)
                .saturating_sub(license.limits.max_nodes),
        ),
    );
    gauge(
        "license_verified",
        "1 while this manager's key verifies the installed licence, or none is installed",
        u64::from(crate::licensing::verifies(&api.licensing)),
    );
    if let Some(record) = view.state.license() {
        gauge(
            "license_expires_timestamp_seconds",
            "When the licence ends",
            record.claims.expires_ms / 1000,
        );
        gauge(
            "license_grace_ends_timestamp_seconds",
            "When the licence's grace ends and the free limits begin to hold",
            record.claims.grace_ends_ms() / 1000,
        );
    }
    gauge(
        "nodes_waiting_for_seat",
        "Nodes that this leader refused a seat lately",
        api.nodes.sessions.waiter_names().len() as u64,
    );
    gauge(
        "nodes_gossip_blocked",
        "Nodes that have a session and no gossip",
        view.state
            .nodes()
            .filter(|node| view.state.gossip_blockage(node.id).is_some())
            .count() as u64,
    );
    let backup = view.state.backup();
    gauge(
        "backup_last_success_timestamp_seconds",
        "When the newest scheduled backup was written, 0 for never",
        backup.last.as_ref().map_or(0, |last| last.at_ms / 1000),
    );
    gauge(
        "backup_failing",
        "1 while scheduled backups fail",
        u64::from(backup.failing.is_some()),
    );
    let mut counts = CounterSamples::new();
    collect_request_metrics(api, &view, &mut counts, &mut gauge);
    let counters = api.gossip.counters();
    counts.push((
        "gossip_packets_refused",
        "Gossip packets with a bad MAC",
        counters.bad_mac,
    ));
    counts.push((
        "gossip_packets_replayed",
        "Gossip packets seen before",
        counters.replayed,
    ));
    counts.push((
        "gossip_packets_malformed",
        "Gossip packets that do not parse, or are too long",
        counters.malformed + counters.oversized,
    ));
    gauge(
        "gossip_health",
        "How far gossip doubts this manager's own speed: 0 not at all, 8 the most",
        counters.health,
    );
    let members = api.gossip.members();
    let alive = members.iter().filter(|it| it.state.is_active()).count();
    gauge(
        "gossip_members_alive",
        "Other managers and nodes that gossip holds for alive",
        alive as u64,
    );
    for (name, help, value) in counts {
        let counter: Counter = Counter::default();
        counter.inc_by(value);
        registry.register(name, help, counter);
    }
    let states = Family::<Vec<(String, String)>, Gauge>::default();
    for (state, name) in [
        (LicenseState::Valid, "valid"),
        (LicenseState::Expiring, "expiring"),
        (LicenseState::Grace, "grace"),
        (LicenseState::Free, "free"),
    ] {
        states
            .get_or_create(&vec![("state".into(), name.into())])
            .set(i64::from(license.state == state));
    }
    registry.register("license_state", "1 for the state of the licence", states);
    let nodes = Family::<Vec<(String, String)>, Gauge>::default();
    for (state, name) in [
        (NodeState::Active, "active"),
        (NodeState::Unreachable, "unreachable"),
        (NodeState::Down, "down"),
        (NodeState::Removed, "removed"),
    ] {
        let count = view
            .state
            .nodes()
            .filter(|node| node.state == state)
            .count();
        nodes
            .get_or_create(&vec![("state".into(), name.into())])
            .set(count as i64);
    }
    registry.register("nodes", "Nodes by state", nodes);
    raft_metrics::register(api, &view, &mut registry);
    registry.register(
        "clock_offset_ms",
        "Other managers' clocks minus this one's",
        clock_offsets(api),
    );
    registry
}
