//! API types for objectives.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::Severity;

/// A target for the share of good requests. Body of `PUT /v1/fleets/{fleet}/objectives/{name}`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct ObjectiveDefinition {
    /// Patterns such as `POST /checkout` or `/orders/*`, whose requests are judged together. Without
    /// any, the whole fleet is.
    #[serde(default)]
    pub endpoints: Vec<String>,
    /// The percentage of requests that must be good.
    #[cfg_attr(feature = "openapi", schema(minimum = 50, maximum = 99.999))]
    pub target: f64,
    /// If set, the target also applies to the requests that take at most this long.
    #[cfg_attr(feature = "openapi", schema(minimum = 1, maximum = 3_600_000))]
    pub slower_than_ms: Option<u32>,
    /// The responses that are bad: `5xx`, `abandoned`, `401`, `4xx`, `limited`, `incomplete` or
    /// `3xx`. The default is `5xx` and `abandoned`.
    #[serde(default)]
    pub bad: Vec<String>,
    /// The least number of requests to expect in five minutes.
    #[cfg_attr(feature = "openapi", schema(minimum = 1))]
    pub min_requests: Option<u32>,
    /// The incidents of the objective and of its endpoints get these labels.
    #[serde(default)]
    pub labels: BTreeMap<String, String>,
}

/// An objective with its remaining budget.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct Objective {
    pub name: String,
    /// Its `team` label, or else the team that owns all of its endpoints.
    #[serde(default)]
    pub team: Option<String>,
    pub definition: ObjectiveDefinition,
    pub budget: ObjectiveBudget,
    /// The patterns that match no endpoint of the serving version.
    pub unmatched: Vec<String>,
}

/// The requests of the last 30 days.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct ObjectiveBudget {
    /// The start of the fleet's statistics within these days. Null if it has none.
    pub since: Option<String>,
    pub errors: BudgetUse,
    /// Null without `slower_than_ms`.
    pub latency: Option<BudgetUse>,
}

#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct BudgetUse {
    pub requests: u64,
    pub bad: u64,
    /// The percentage of the allowed bad requests that is left. It is negative once the target is
    /// missed.
    pub remaining_percent: f64,
}

/// Response of `GET /v1/fleets/{fleet}/objectives`, sorted by name. A fleet has at most 200.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct ObjectiveList {
    pub objectives: Vec<Objective>,
    /// The `cursor` of the next page. Null on the last.
    pub next_cursor: Option<String>,
}

/// Response of `POST /v1/fleets/{fleet}/objective-preview`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct ObjectivePreview {
    pub budget: ObjectiveBudget,
    /// The periods of the last 24 hours in which the objective would have had an alarm, oldest first.
    pub alarms: Vec<PreviewedAlarm>,
    /// The patterns that match no endpoint of the serving version.
    pub unmatched: Vec<String>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct PreviewedAlarm {
    /// `objective-errors`, `objective-latency` or `objective-traffic`.
    pub kind: String,
    pub severity: Severity,
    pub from: String,
    pub to: String,
}

impl BudgetUse {
    /// For example, `62.5 % left`.
    pub fn summary(self) -> String {
        if self.requests == 0 {
            return "no requests yet".into();
        }
        if self.remaining_percent < 0.0 {
            return format!("used {:.1} times", 1.0 - self.remaining_percent / 100.0);
        }
        format!("{} % left", self.remaining_percent)
    }
}
