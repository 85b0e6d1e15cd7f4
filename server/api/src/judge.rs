//! The settings and external checks of the rollout judge, and its notes.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// Body of `PUT /v1/fleets/{fleet}/policy/judge`. What is left out has its default.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct JudgeSettings {
    /// The increase of 5xx that is tolerated, in percentage points. Default: 0.
    #[serde(default)]
    #[cfg_attr(feature = "openapi", schema(minimum = 0, maximum = 100))]
    pub error_margin: Option<f64>,
    /// The same for 4xx. Default: 2.
    #[serde(default)]
    #[cfg_attr(feature = "openapi", schema(minimum = 0, maximum = 100))]
    pub client_error_margin: Option<f64>,
    /// A percentile may grow by this factor, plus `latency_margin_ms`. Default: 1.5.
    #[serde(default)]
    #[cfg_attr(feature = "openapi", schema(minimum = 1, maximum = 1000))]
    pub latency_factor: Option<f64>,
    /// Default: 50.
    #[serde(default)]
    pub latency_margin_ms: Option<u32>,
    /// With fewer requests on the switched nodes a window is not judged. Default: 20.
    #[serde(default)]
    #[cfg_attr(feature = "openapi", schema(minimum = 1))]
    pub min_requests: Option<u32>,
    /// The time after a switch that does not count for latency. Default: a third of the window, at most 30.
    #[serde(default, deserialize_with = "crate::seconds::optional")]
    #[cfg_attr(feature = "openapi", schema(maximum = 86400))]
    pub warm_up_s: Option<u64>,
    /// Endpoints that are never judged: `/health`, `GET /reports`, `/admin/*`.
    #[serde(default)]
    pub exclude: Vec<String>,
}

// `Eq` holds despite the float fields, because JSON cannot represent NaN.
impl Eq for JudgeSettings {}

/// A system that is asked during each window.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct ExternalCheck {
    pub name: String,
    /// `prometheus` or `webhook`.
    pub kind: String,
    /// Without path and query, which may hold a secret.
    pub url: String,
    pub query: Option<String>,
    pub min: Option<f64>,
    pub max: Option<f64>,
    pub has_authorization: bool,
    /// The names of its further headers.
    #[serde(default)]
    pub headers: Vec<String>,
    /// Whether a response with warnings gives no result.
    #[serde(default)]
    pub reject_warnings: bool,
}

impl Eq for ExternalCheck {}

/// Body of `PUT /v1/fleets/{fleet}/policy/checks/{name}`: either `prometheus` with a query and a bound, or `webhook`.
#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct ExternalCheckRequest {
    /// The server's URL, without `/api/v1/query`.
    #[serde(default)]
    pub prometheus: Option<String>,
    /// May use `${fleet}`, `${version}`, `${window}`, `${new_nodes}` and `${old_nodes}`.
    #[serde(default)]
    pub query: Option<String>,
    #[serde(default)]
    pub min: Option<f64>,
    #[serde(default)]
    pub max: Option<f64>,
    /// The URL that gets a POST.
    #[serde(default)]
    pub webhook: Option<String>,
    /// The value of the `Authorization` header; a single word is taken as a bearer token. It is never shown again.
    #[serde(default)]
    pub authorization: Option<String>,
    /// The authorities to trust instead of the managers' own, as PEM.
    #[serde(default)]
    pub ca_pem: Option<String>,
    /// At most 16 further request headers, such as `X-Scope-OrgID`. Their values are never shown again.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub headers: BTreeMap<String, String>,
    /// Whether a response of Prometheus with warnings, such as one with partial data, gives no result.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub reject_warnings: bool,
}

/// An observation that stops no rollout.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct RolloutNote {
    /// `suspected`, `expected`, `fails-alike`, `no-baseline`, `additional-requests` or `check-passed`; more may be added.
    pub kind: String,
    pub message: String,
}

/// A change that a staged rollout takes for a fault unless its publisher declares it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct DeclarableChange {
    /// The value for `expect`, such as `client-errors:GET /orders`.
    pub expect: String,
    /// Such as `GET /orders gains auth/validator`.
    pub description: String,
}

/// What a change does to the fleet's present clients.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct Consequence {
    /// `lost-protection`, `lost-access`, `lost-input` or `new-host`. Later releases may add kinds.
    pub kind: String,
    /// Such as `GET /reviews stops forwarding "page", which 62 % of its requests carry`.
    pub description: String,
    /// The value for `expect` that a publication needs. Absent if it only warns.
    pub expect: Option<String>,
}

/// A lost protection, or a lost input in use, always needs a declaration, so `required` must be true.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct DeclarationRule {
    pub required: bool,
}

/// The lines that differ in one file of a bundle.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct FileDiff {
    pub name: String,
    pub unified: String,
}
