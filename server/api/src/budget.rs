//! The state's budget, and how far back the statistics reach.

use serde::{Deserialize, Serialize};

/// The size and the reach of the statistics. Response of `GET /v1/budget`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct Budget {
    /// The size of the stored statistics.
    pub statistics_bytes: u64,
    /// The size above which the oldest statistics are dropped.
    pub statistics_max_bytes: u64,
    /// The start of the oldest statistics of any fleet; absent if there are none.
    pub history_since: Option<String>,
    /// The start of the oldest statistics by the minute. Earlier ones are by the hour.
    pub minutes_since: Option<String>,
    /// Whether the plan would delete history, and waits for `POST /v1/budget/confirm`.
    pub unconfirmed: bool,
    /// Absent until the leader has planned it.
    pub plan: Option<BudgetPlan>,
}

/// How large the state may be, as the leader has planned it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct BudgetPlan {
    /// The size of the whole state that every voter can hold.
    pub state_bytes: u64,
    /// The estimated size of all records except statistics.
    pub other_bytes: u64,
    /// The size that the statistics may have.
    pub statistics_bytes: u64,
    /// Whether `statistics_bytes` is the leader's setting `statistics_max_bytes`.
    pub configured: bool,
    /// The name of the voter that determines `state_bytes`.
    pub manager: String,
    pub resource: BudgetResource,
    /// How much of the resource that voter has.
    pub resource_bytes: u64,
}

/// The resource that limits the state.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(rename_all = "snake_case")]
pub enum BudgetResource {
    Memory,
    Disk,
}

/// Body of `POST /v1/budget/confirm`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct BudgetConfirmation {
    /// The plan's `statistics_bytes`. Statistics are not cut below this size, even if the plan has changed since.
    pub statistics_bytes: u64,
}
