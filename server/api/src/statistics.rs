//! API types for traffic statistics by fleet, node, endpoint and backend.

use serde::{Deserialize, Serialize};

/// Percentiles of merged sketches, in milliseconds, within 1 % of the true value.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct Latency {
    pub p50_ms: Option<f64>,
    pub p90_ms: Option<f64>,
    pub p99_ms: Option<f64>,
    pub p999_ms: Option<f64>,
}

/// Counters over a range.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct Totals {
    pub requests: u64,
    pub status_2xx: u64,
    pub status_3xx: u64,
    pub status_4xx: u64,
    pub status_5xx: u64,
    /// Bytes of answers' bodies; 0 from nodes and groups that do not count them.
    #[serde(default)]
    #[cfg_attr(feature = "openapi", schema(required))]
    pub bytes_sent: u64,
    /// The 2xx responses that lacked the data of some or all backends; 0 from nodes and groups that do not count them.
    #[serde(default)]
    #[cfg_attr(feature = "openapi", schema(required))]
    pub incomplete: u64,
}

/// Generates deserialisers for types whose JSON has the fields of [`Totals`] inlined. serde's `flatten` would do the same, but it
/// buffers unknown fields in an intermediate tree, whose code adds 6 kB to the dashboard's download.
macro_rules! read_with_totals {
    ($($name:ident by $reader:ident { $($field:ident: $type:ty,)* })*) => {
        $(#[derive(Deserialize)]
        struct $reader {
            $($field: $type,)*
            requests: u64,
            status_2xx: u64,
            status_3xx: u64,
            status_4xx: u64,
            status_5xx: u64,
            #[serde(default)]
            bytes_sent: u64,
            #[serde(default)]
            incomplete: u64,
        }

        impl From<$reader> for $name {
            fn from(read: $reader) -> Self {
                Self {
                    $($field: read.$field,)*
                    totals: Totals {
                        requests: read.requests,
                        status_2xx: read.status_2xx,
                        status_3xx: read.status_3xx,
                        status_4xx: read.status_4xx,
                        status_5xx: read.status_5xx,
                        bytes_sent: read.bytes_sent,
                        incomplete: read.incomplete,
                    },
                }
            }
        })*
    };
}

read_with_totals! {
    StatisticsPoint by PointReader {
        start: String,
        duration_ms: u64,
        closed: bool,
        requests_per_s: f64,
        error_ratio: Option<f64>,
        latency: Latency,
        gap: bool,
    }
    EndpointTotals by EndpointReader {
        endpoint: String,
        method: String,
        latency: Latency,
    }
    NodeTotals by NodeReader {
        node_id: String,
        name: Option<String>,
        latency: Latency,
        endpoints: Vec<EndpointTotals>,
        backends: Vec<BackendTotals>,
        missing_ms: u64,
        reported_until: Option<String>,
        requests_over_time: Option<Vec<Option<f64>>>,
    }
}

/// One window of the range.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(from = "PointReader")]
pub struct StatisticsPoint {
    /// Start of the window.
    pub start: String,
    pub duration_ms: u64,
    /// Windows that no longer change: every node that was active has reported past its end.
    pub closed: bool,
    #[serde(flatten)]
    pub totals: Totals,
    pub requests_per_s: f64,
    pub error_ratio: Option<f64>,
    pub latency: Latency,
    /// True where a node that should have reported did not.
    pub gap: bool,
}

/// One endpoint over the range.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(from = "EndpointReader")]
pub struct EndpointTotals {
    pub endpoint: String,
    pub method: String,
    #[serde(flatten)]
    pub totals: Totals,
    pub latency: Latency,
}

/// One backend over the range.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct BackendTotals {
    /// Empty where the gateway does not say it.
    pub host: String,
    pub url_pattern: String,
    pub calls: u64,
    pub errors: u64,
    /// Calls that ran out of time, which are errors, too. Null where no node counts them: a real KrakenD does not. In a fleet
    /// with gateways of both kinds it is the count of those that do.
    #[serde(default)]
    pub timeouts: Option<u64>,
    pub latency: Latency,
    /// The first 6 of `backends` over time, in steps as those of `endpoint_series`; `requests` are calls.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub points: Vec<SeriesPoint>,
}

/// Calls to backends in one step; steps without data are absent.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct BackendPoint {
    /// Start of the step.
    pub start: String,
    pub calls: u64,
    pub errors: u64,
    /// As in `BackendTotals`.
    #[serde(default)]
    pub timeouts: Option<u64>,
    pub latency: Latency,
}

/// One node over the range.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(from = "NodeReader")]
pub struct NodeTotals {
    pub node_id: String,
    /// Also of a node that was removed. Absent where nobody knows it any more.
    pub name: Option<String>,
    #[serde(flatten)]
    pub totals: Totals,
    pub latency: Latency,
    pub endpoints: Vec<EndpointTotals>,
    pub backends: Vec<BackendTotals>,
    /// Time in the range for which the node has not reported though it was active, in milliseconds.
    pub missing_ms: u64,
    /// End of the node's newest sample.
    pub reported_until: Option<String>,
    /// Requests per second in parts of the range, oldest first, 30 at most and all of one length; `null` where it did not report.
    pub requests_over_time: Option<Vec<Option<f64>>>,
}

/// One step of a series; steps without data are absent.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct SeriesPoint {
    /// Start of the step.
    pub start: String,
    pub requests: u64,
    pub errors: u64,
    pub latency: Latency,
}

/// One endpoint over time, for heat strips.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct EndpointSeries {
    pub endpoint: String,
    pub method: String,
    pub points: Vec<SeriesPoint>,
}

/// An endpoint and status code of 400 and above.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct ErrorTotals {
    pub status: u16,
    pub endpoint: String,
    pub method: String,
    pub requests: u64,
}

/// What a node's process used in one step.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct ProcessPoint {
    pub start: String,
    pub cpu_percent: Option<f64>,
    pub memory_bytes: Option<u64>,
    pub connections: Option<u64>,
    pub restarts: u32,
}

/// Answer of `GET /v1/statistics?fleet=&node=&endpoint=&method=&backend=&from=&to=&step=&top=&order=`.
///
/// `from` and `to` are RFC 3339, `step` a duration (`60s`, `1h`; a multiple of the windows that are left for the range, the finest
/// by default; `10s`, `20s` or `30s` for the last ten minutes), `top` how many endpoints and backends are told (the rest is summed as `(other)`), `order` is `requests`,
/// `errors`, `p99` or `bytes`.
///
/// Ten seconds of a node, an endpoint or a backend are in the leader's memory alone: after a failover `from` is the time from which on
/// they are complete. With `consistency=stale` minutes are told where there are no ten seconds; `step_ms` says which.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct Statistics {
    pub fleet: String,
    #[cfg_attr(feature = "openapi", schema(format = DateTime))]
    pub from: String,
    #[cfg_attr(feature = "openapi", schema(format = DateTime))]
    pub to: String,
    /// Live figures over the newest samples, for the leading numbers.
    pub now_requests_per_s: Option<f64>,
    pub now_errors_per_s: Option<f64>,
    pub now_latency: Latency,
    pub totals: Totals,
    pub latency: Latency,
    /// Oldest first, one a window that has data.
    pub points: Vec<StatisticsPoint>,
    pub endpoints: Vec<EndpointTotals>,
    pub backends: Vec<BackendTotals>,
    /// Only where `backend` is given: calls to all backends that it matches, together, a step each. `totals`, `latency` and
    /// `points` are of requests, whichever backend is asked for.
    #[serde(default)]
    #[cfg_attr(feature = "openapi", schema(required))]
    pub backend_points: Vec<BackendPoint>,
    pub nodes: Vec<NodeTotals>,
    /// Length of a point.
    #[serde(default)]
    #[cfg_attr(feature = "openapi", schema(required))]
    pub step_ms: u64,
    /// The same endpoints as `endpoints`, over time.
    #[serde(default)]
    #[cfg_attr(feature = "openapi", schema(required))]
    pub endpoint_series: Vec<EndpointSeries>,
    /// Most frequent first.
    #[serde(default)]
    #[cfg_attr(feature = "openapi", schema(required))]
    pub top_errors: Vec<ErrorTotals>,
    /// Only where `node` is given.
    #[serde(default)]
    #[cfg_attr(feature = "openapi", schema(required))]
    pub process: Vec<ProcessPoint>,
    #[serde(default)]
    pub detail: StatisticsDetail,
}

/// How detailed the answer is.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct StatisticsDetail {
    /// Length of the steps of `endpoint_series`: `step_ms`, or a multiple of it where the range has more than 120 steps.
    pub series_step_ms: u64,
    /// Where `node` is given: its endpoints and backends are known from here on, and so are totals that are filtered by them. Its
    /// own totals are known for the whole range.
    #[cfg_attr(feature = "openapi", schema(format = DateTime))]
    pub endpoints_from: Option<String>,
    /// A node or a window had more series than are kept: the rest is summed in the row `(other)`.
    pub other: bool,
    /// How many endpoints the range has, those beyond `top` included.
    #[serde(default)]
    pub endpoints: u64,
    /// The same of backends.
    #[serde(default)]
    pub backends: u64,
    /// Whether the backends are only those of `endpoint`. Without a version's document they cannot be told from the others.
    #[serde(default)]
    pub backends_of_endpoint: bool,
}
