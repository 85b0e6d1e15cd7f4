//! API types for the changes of a fleet, whoever owns them, and for their review.

use serde::{Deserialize, Serialize};

use crate::{ConfigurationDiff, Finding, FindingSummary, PublicationStatus};

/// The action that a change requests.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(rename_all = "snake_case")]
pub enum ChangeAction {
    /// Replaces its owner's part.
    Publish,
    /// Takes back its owner's last change.
    Undo,
    /// Returns the whole fleet to an earlier version.
    Restore,
    Gateway,
    Restart,
}

/// A request to change what a fleet serves, and what has become of it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct Change {
    /// Teams' changes are numbered as `7`, and the platform's as `p7`.
    pub id: String,
    pub fleet: String,
    /// Null if the platform owns it.
    pub team: Option<String>,
    pub action: ChangeAction,
    /// The action in words, such as `return the whole fleet to v7`.
    pub summary: String,
    pub message: String,
    pub author: String,
    pub commit: Option<String>,
    /// SHA-256 of the submitted content without the values of its variables, so the same in every fleet.
    pub source_digest: Option<String>,
    /// The fleet from which it was promoted.
    pub promoted_from: Option<String>,
    /// Set while its owner's serving part has this content.
    pub serving: Option<crate::Verification>,
    /// The findings that it declares as expected.
    pub expected: Vec<String>,
    /// Its reason for skipping the canary.
    pub urgent: Option<String>,
    /// Whether an admin has overridden the enforced policy for it.
    pub is_overridden: bool,
    pub approved_by: Option<String>,
    pub submitted_at: String,
    /// A rejected change is `failed`. One that its owner took back before it served is `superseded`.
    pub status: PublicationStatus,
    pub status_since: String,
    /// One sentence about the status, with the reason of a failure.
    pub description: String,
    /// Whether its content is refused until it is published with `retry`.
    pub is_barred: bool,
    /// The newest version that was composed with it.
    pub version: Option<u64>,
    /// Its newest rollout.
    pub rollout: Option<u64>,
    /// While it is queued: 1 if it starts next, 2 if after that, and so on.
    pub position: Option<u32>,
    /// While it is queued: why it has not started.
    pub waits_for: Option<String>,
}

/// A fleet's changes, newest first.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct ChangeList {
    pub changes: Vec<Change>,
    /// Pass as `cursor` for the next page; absent on the last.
    pub next_cursor: Option<String>,
}

/// All that a second person needs to approve or reject a change.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct ChangeReview {
    pub change: Change,
    /// Compares its owner's part with the serving one, or with the one that it replaced. Secrets are hidden. Null if the change
    /// has no content, or that is no longer stored.
    pub diff: Option<ConfigurationDiff>,
    /// Why the caller cannot approve it although it may review changes, such as being its author.
    pub approval_refusal: Option<String>,
}

/// The checks and limits in an endpoint's own settings.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct EndpointProtection {
    /// The namespaces that check who calls it, such as `auth/validator`. Empty if it is open.
    pub access: Vec<String>,
    /// The namespaces that limit or validate its requests.
    pub limits: Vec<String>,
}

impl std::fmt::Display for EndpointProtection {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        if self.access.is_empty() {
            f.write_str("OPEN: no access check")?;
        } else {
            write!(f, "protected by {}", self.access.join(", "))?;
        }
        if !self.limits.is_empty() {
            write!(f, "; limited by {}", self.limits.join(", "))?;
        }
        Ok(())
    }
}

/// Where the platform or a team stands in a fleet.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct Owner {
    /// Null for the platform.
    pub team: Option<String>,
    /// The commit of its last publication that named one, whatever became of that.
    pub last_commit: Option<String>,
    /// The change from which its serving part comes.
    pub serving_change: Option<String>,
    /// Its newest change, if it has one.
    pub newest_change: Option<String>,
    /// The version that has its part from before `serving_change`.
    pub roll_back_to: Option<u64>,
}

/// The result of undoing an owner's last change.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct Undone {
    /// The undo, or the pending change that it has taken back.
    pub change: Change,
    /// The version that all nodes now get.
    pub version: u64,
    /// Whether the change had not served yet, so that no version was needed.
    pub was_pending: bool,
    pub warnings: Vec<Finding>,
    /// The same by kind, each with the number of its places.
    pub summary: Vec<FindingSummary>,
}

/// The expected outcome of publishing a checked document now.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct Prediction {
    /// `unchanged`, `withdraws`, `at-once`, `awaits-approval`, `queued`, `rolls-out` or `refused`.
    pub outcome: String,
    pub message: String,
}
