//! API types for the teams that share a fleet, and for their queue of publications.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::{Finding, FindingSummary};

/// What a team may publish in one fleet.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(default, deny_unknown_fields)]
pub struct TeamGrant {
    /// The team owns these paths and all below them, such as `/orders`.
    pub prefixes: Vec<String>,
    /// The hosts that its endpoints may call: `orders`, `orders:8080` or `*.orders.svc`.
    pub hosts: Vec<String>,
    /// The names that it may use in `${secret:NAME}`.
    pub secrets: Vec<String>,
    /// The namespaces that each endpoint must have, each with the options whose values are fixed.
    pub required: BTreeMap<String, Value>,
    /// The endpoints to which `required` does not apply, such as `GET /orders/health`.
    pub exempt: Vec<String>,
    /// The namespaces that it may use besides those that are open to every team.
    pub namespaces: Vec<String>,
}

impl TeamGrant {
    /// Whether the endpoint with this path is the team's.
    #[must_use]
    pub fn owns(&self, path: &str) -> bool {
        self.prefixes.iter().any(|prefix| {
            path.strip_prefix(prefix.as_str())
                .is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
        })
    }
}

/// A team of a fleet.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct Team {
    pub name: String,
    pub grant: TeamGrant,
    /// The publication whose endpoints the fleet serves. Null until the team's first.
    pub serving_publication: Option<u64>,
    /// The version that has the endpoints to which a rollback returns.
    pub roll_back_to: Option<u64>,
}

/// A fleet's teams, sorted by name.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct TeamList {
    pub teams: Vec<Team>,
    /// Pass as `cursor` for the next page; absent on the last.
    pub next_cursor: Option<String>,
}

/// The endpoints of a team's newest pending publication, or else those that the fleet serves.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct TeamEndpoints {
    /// A document that the team can publish. Only the team's publishers and operators see its secrets.
    #[cfg_attr(feature = "openapi", schema(value_type = Object))]
    pub document: Value,
    /// A digest of the endpoints. Pass it as `base` when you publish an edit.
    pub base: String,
    /// The pending publication that the endpoints come from.
    pub pending: Option<u64>,
    /// What the team must change before it can publish them, such as a host outside its grant.
    pub violations: Vec<String>,
}

/// Where a change stands.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(rename_all = "snake_case")]
pub enum PublicationStatus {
    AwaitingApproval,
    Queued,
    RollingOut,
    /// The fleet serves it, or did until its owner's next change.
    Served,
    Failed,
    /// A later change of its owner replaced it before it served.
    Superseded,
    Cancelled,
    /// It served until a rollback.
    Reverted,
}

impl PublicationStatus {
    #[must_use]
    pub fn is_pending(self) -> bool {
        matches!(
            self,
            Self::AwaitingApproval | Self::Queued | Self::RollingOut
        )
    }
}

/// A team's request to replace its endpoints.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct Publication {
    /// Publications are numbered from 1 in each fleet.
    pub id: u64,
    pub team: String,
    /// SHA-256 of the endpoints and specs.
    pub digest: String,
    pub author: String,
    pub approved_by: Option<String>,
    pub message: String,
    pub is_rollback: bool,
    pub submitted_at: String,
    pub status: PublicationStatus,
    pub status_since: String,
    /// One sentence about the status, with the reason of a failure.
    pub description: String,
    /// The newest version that was composed with it.
    pub version: Option<u64>,
    /// While it is queued: 1 if it is in the next batch, 2 if in the one after, and so on.
    pub position: Option<u32>,
    /// While it is queued: why the next batch has not started.
    pub waits_for: Option<String>,
}

/// Teams' publications, newest first.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct PublicationList {
    pub publications: Vec<Publication>,
    /// Pass as `cursor` for the next page; absent on the last.
    pub next_cursor: Option<String>,
}

/// The result of publishing a team's endpoints.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct PublicationReceipt {
    /// Null if the fleet serves these endpoints, and the team has never published.
    pub publication: Option<Publication>,
    /// Whether `publication` is an earlier one, which has the same content.
    pub unchanged: bool,
    pub warnings: Vec<Finding>,
    /// The same by kind, each with the number of its places.
    pub summary: Vec<FindingSummary>,
}
