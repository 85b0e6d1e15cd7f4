//! Parses and validates the query parameters of a statistics request.

use krakend_domain::{
    ClusterState, FleetName, MINUTE_MS, NodeId, QueryError, RowSortOrder,
    StatisticsQuery as ParsedQuery, plan_step,
};
use krakend_settings::parse_duration;
use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, openapi::Object};
use uuid::Uuid;

use crate::http::{handlers::incidents::parse_time, path::parse_fleet_name};
use crate::http::{openapi::common, problem::ApiError};

const MAX_TOP: usize = 2_000;
const MAX_RANGE_S: u64 = 31 * 86_400;

/// Query parameters for reading statistics.
#[derive(Clone, Debug, Default, Serialize, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
pub struct StatisticsParams {
    /// Fleet to query; defaults to the fleet of `node`, otherwise `default`
    #[param(pattern = "^[a-z][a-z0-9-]{0,62}$")]
    fleet: Option<String>,
    /// Only this node
    #[param(value_type = Option<String>, format = "uuid")]
    node: Option<Uuid>,
    /// Only this endpoint, and the backends that it had in the time range; their calls include those of other endpoints
    endpoint: Option<String>,
    /// Only this method
    method: Option<String>,
    /// Only backends with this host, this URL pattern, or both concatenated; their time series is returned in `backend_points`
    backend: Option<String>,
    /// Only this team's endpoints, and the backends that it may call
    team: Option<String>,
    /// Start of the time range (RFC 3339)
    #[param(format = DateTime)]
    pub(super) from: Option<String>,
    /// End of the time range (RFC 3339)
    #[param(format = DateTime)]
    to: Option<String>,
    /// Length of the time range in seconds, instead of `from`
    range_s: Option<u64>,
    /// Time series resolution, for example 60s or 1h. Must be a multiple of 60s, or of 1h if the range starts more than a day ago
    /// or per-minute data was dropped to save space. 10s, 20s and 30s are available for the last ten minutes. One-minute steps are returned instead, as
    /// `step_ms` shows, if the leader was elected within the range and the query has a filter. With `consistency=stale` they are
    /// also returned if no leader responds
    pub(super) step: Option<String>,
    /// Maximum number of endpoints and backends to list; the rest are summed as (other)
    #[param(minimum = 1, maximum = 2000)]
    top: Option<usize>,
    #[param(schema_with = order_schema)]
    order: Option<String>,
}

fn order_schema() -> Object {
    common::one_of(
        ["requests", "errors", "p99", "bytes"],
        "Sort order of the endpoints and backends",
    )
}

impl StatisticsParams {
    /// If the query names a node but no fleet, fills in that node's fleet.
    pub(super) fn infer_fleet(&mut self, state: &ClusterState) {
        let Some(id) = self.node.map(NodeId).filter(|_| self.fleet.is_none()) else {
            return;
        };
        let fleet = state.node(id).map(|node| &node.fleet);
        let fleet = fleet.or_else(|| state.former_node(id).map(|node| &node.fleet));
        self.fleet = fleet.map(FleetName::to_string);
    }
}

pub fn bad_range(error: QueryError) -> ApiError {
    ApiError::bad_request("bad-range", error.to_string())
}

pub fn parse_query(
    query: StatisticsParams,
    state: &ClusterState,
    now: u64,
) -> Result<ParsedQuery, ApiError> {
    let fleet = match &query.fleet {
        Some(name) => parse_fleet_name(name)?,
        None => FleetName::default_fleet(),
    };
    let to = parse_time("to", query.to.as_deref())?.unwrap_or(now + MINUTE_MS);
    let range = query.range_s.unwrap_or(3_600).min(MAX_RANGE_S) * 1000;
    let from =
        parse_time("from", query.from.as_deref())?.unwrap_or(to.saturating_sub(range + MINUTE_MS));
    let step = query.step.as_deref().map(parse_step).transpose()?;
    let (from_ms, to_ms, step_ms) = plan_step((from, to), step, now).map_err(bad_range)?;
    let order = match query.order.as_deref() {
        None | Some("requests") => RowSortOrder::Requests,
        Some("errors") => RowSortOrder::Errors,
        Some("p99") => RowSortOrder::P99,
        Some("bytes") => RowSortOrder::Bytes,
        Some(other) => {
            return Err(ApiError::bad_request(
                "bad-order",
                format!("`order` is {other:?}: use requests, errors, p99 or bytes"),
            ));
        }
    };
    if query.top.is_some_and(|top| top == 0 || top > MAX_TOP) {
        return Err(ApiError::bad_request(
            "bad-top",
            format!("`top` is 1 to {MAX_TOP}"),
        ));
    }
    let team = query
        .team
        .map(|team| state.require_team(&fleet, &team).cloned());
    Ok(ParsedQuery {
        team: team.transpose()?,
        endpoint_backends: None,
        fleet,
        node: query.node.map(NodeId),
        endpoint: query.endpoint,
        method: query.method,
        backend: query.backend,
        from_ms,
        to_ms,
        step_ms,
        top: query.top,
        order,
    })
}

fn parse_step(text: &str) -> Result<u64, ApiError> {
    let parsed = parse_duration(text);
    let parsed =
        parsed.map_err(|error| ApiError::bad_request("bad-step", format!("`step`: {error}")))?;
    Ok(parsed.saturating_mul(1000))
}

#[cfg(test)]
mod tests {
    use axum::extract::Query;

    use super::*;
    use crate::test_support::START;

    fn parse(text: &str) -> Result<ParsedQuery, ApiError> {
        let uri = format!("http://m/v1/statistics?{text}").parse();
        let Query(query) = Query::try_from_uri(&uri.expect("a URI")).expect("a query");
        parse_query(query, &ClusterState::default(), START)
    }

    #[test]
    fn the_longest_range_is_answered_and_a_step_that_is_not_kept_says_which_are() {
        let month = parse("range_s=2678400").expect("31 days");
        assert_eq!(month.step_ms, 60 * MINUTE_MS);
        let live = parse("range_s=300&step=10s").expect("the last minutes");
        assert_eq!(live.step_ms, 10_000);
        assert!(parse("range_s=3600&step=10s").is_err());
    }
}
