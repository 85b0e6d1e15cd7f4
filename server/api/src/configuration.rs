//! API types for checking, publishing, comparing and rolling back configuration versions.

use serde::{Deserialize, Serialize};

/// Answer of `POST /v1/fleets/{fleet}/versions`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct Published {
    pub number: u64,
    /// Lower-case hexadecimal SHA-256 of the canonical form (RFC 8785).
    pub digest: String,
    /// Log index that published it; of an unchanged version one at which it was the newest.
    pub index: u64,
    /// What was accepted but deserves a look.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<Finding>,
    /// The same by kind, each with the number of its places.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub summary: Vec<FindingSummary>,
    /// The newest version has this content already, so there is no other. Absent where a version was published.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub unchanged: bool,
    /// Id of the staged rollout that brings it to the nodes. Absent where it goes to all at once.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(nullable = false))]
    pub rollout: Option<u64>,
    /// Id of the change, such as `p7`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(nullable = false))]
    pub change: Option<String>,
}

/// One thing that a check of a configuration found.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct Finding {
    /// `error` or `warning`.
    pub severity: String,
    /// Stable, kebab-case.
    pub code: String,
    /// JSON pointer (RFC 6901).
    pub pointer: String,
    pub line: u64,
    pub column: u64,
    pub message: String,
}

/// One kind of finding: where it is first, and in how many places.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct FindingSummary {
    pub first: Finding,
    /// Places, the first one included.
    pub count: u64,
}

/// What a check found in a document that would be taken.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct Checked {
    pub findings: Vec<Finding>,
    /// The same by kind, each with the number of its places.
    pub summary: Vec<FindingSummary>,
    /// What publishing the document now would do. Only a check has it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(nullable = false))]
    pub prediction: Option<crate::Prediction>,
}

/// One immutable version without its document.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct VersionSummary {
    pub number: u64,
    pub digest: String,
    pub parent: Option<String>,
    pub author: String,
    pub message: String,
    pub published_at: String,
    pub size_bytes: u64,
    /// The document was dropped, because enough newer ones are kept: asking for it is answered with 410.
    #[serde(default)]
    #[cfg_attr(feature = "openapi", schema(required))]
    pub pruned: bool,
    /// Where its newest staged rollout stands; absent where it went to all nodes at once.
    #[serde(default)]
    pub rollout_phase: Option<crate::RolloutPhase>,
    /// Whether the fleet ever served it.
    #[serde(default)]
    pub status: Option<VersionStatus>,
    /// The version that the fleet served when this one was published, which is the one to compare it with.
    #[serde(default)]
    pub replaces: Option<u64>,
    /// Whether a rollback published it.
    #[serde(default)]
    pub is_rollback: bool,
    /// Whether its publisher is one whom a freeze stops: a pipeline, a script or a team's member, as opposed to an operator in the
    /// dashboard or at a terminal. A rollback has the value of the version that it restores. False for versions published below
    /// feature level 12.
    #[serde(default)]
    pub from_pipeline: bool,
    /// The teams whose publications it was composed from. Empty for any other version.
    #[serde(default)]
    pub teams: Vec<String>,
}

/// Whether a version serves, has served, or failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(rename_all = "snake_case")]
pub enum VersionStatus {
    /// Its staged rollout has not completed, or never did.
    Staged,
    /// It was sent to all nodes at once, and none has answered.
    Ordered,
    /// The fleet serves it, or did until a newer version came.
    Served,
    /// It was sent to all nodes at once, some refused it, and none applied it.
    Refused,
    /// The fleet served it, and went back.
    RolledBack,
}

/// One immutable version with its document as it was published.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct Version {
    #[serde(flatten)]
    pub summary: VersionSummary,
    /// As it was published. Viewers get `(hidden secret)` in the place of each secret; such a copy cannot be published.
    #[cfg_attr(feature = "openapi", schema(value_type = Object))]
    pub document: serde_json::Value,
    pub rollout: RolloutProgress,
    /// Whether the document was rendered from a template, which the version also holds.
    #[serde(default)]
    pub from_template: bool,
}

/// Newest first.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct VersionList {
    /// The fleet's serving version, which may be older than its newest; absent before the first.
    #[serde(default)]
    pub serving_version: Option<u64>,
    pub versions: Vec<VersionSummary>,
    /// Pass as `cursor` for the next page; absent on the last.
    pub next_cursor: Option<String>,
}

/// How far the nodes that hold a seat are with the fleet's newest version.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct RolloutProgress {
    pub applied: u32,
    pub pending: u32,
    pub refused: u32,
    pub total: u32,
    /// From publication to the last acknowledgement; absent while one is missing.
    pub took_ms: Option<u64>,
}

/// Answer of `GET /v1/fleets/{fleet}/diff?from=N&to=M`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct ConfigurationDiff {
    pub fleet: String,
    pub from: u64,
    pub to: u64,
    pub endpoints_added: u32,
    pub endpoints_changed: u32,
    pub endpoints_removed: u32,
    /// Structural: by endpoint and backend, then what is not in an endpoint.
    pub changes: Vec<ConfigurationChange>,
    /// Unified diff of the two documents, indented, with keys in the order of the newer one and all context lines included.
    pub unified: String,
    /// Changed scripts, queries, specs and templates; not for viewers.
    #[serde(default)]
    pub files: Vec<crate::FileDiff>,
    #[serde(default)]
    pub declarable: Vec<crate::DeclarableChange>,
    /// The protections that the newer document lacks, such as `"auth/validator" of endpoint GET /a`. An endpoint under a new path
    /// or method is compared with the removed one that resembles it most.
    #[serde(default)]
    pub lost_protections: Vec<String>,
    /// The protections whose options differ, and which may have become weaker.
    #[serde(default)]
    pub changed_protections: Vec<String>,
    /// One sentence for each bundled certificate of the newer document that is not valid now.
    #[serde(default)]
    pub certificate_warnings: Vec<String>,
    /// What the change does to today's clients, the gravest first.
    #[serde(default)]
    pub consequences: Vec<crate::Consequence>,
    /// The fleet that has `to`, if that is another one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(nullable = false))]
    pub to_fleet: Option<String>,
    /// One sentence for each part of the document that was not compared as it is written, and for the teams that going back reverts.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<String>,
}

/// Response of `GET /v1/fleets/{fleet}/embedded-features`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct EmbeddedFeatures {
    /// The serving version, or 0 if there is none.
    pub version: u64,
    /// One sentence for each feature, at most 100.
    pub features: Vec<String>,
}

/// One endpoint, or one part of the document outside of endpoints, that differs.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct ConfigurationChange {
    pub kind: ChangeKind,
    /// `endpoint GET /a`, or a JSON pointer.
    pub subject: String,
    /// Method and path where it is an endpoint.
    pub method: Option<String>,
    pub endpoint: Option<String>,
    /// What is different, one line each: `timeout 2s → 3s`, `backend GET /x of http://a added`.
    pub details: Vec<String>,
    /// Of an endpoint: as it will be, or as it was if it is removed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(nullable = false))]
    pub protection: Option<crate::EndpointProtection>,
    /// The last day's requests to a removed endpoint. Absent if they are unknown, or if only its parameters are renamed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(nullable = false))]
    pub requests: Option<u64>,
    /// The API keys that call a removed endpoint, unless the diff starts from a past version. Absent for a token that may not read them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(nullable = false))]
    pub callers: Option<crate::EndpointCallers>,
}

/// How something differs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(rename_all = "snake_case")]
pub enum ChangeKind {
    Added,
    Changed,
    Removed,
}

/// Body of `POST /v1/fleets/{fleet}/rollback`: publishes the content of version `to` as a new version.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct RollbackRequest {
    #[cfg_attr(feature = "openapi", schema(maximum = 9007199254740991_u64))]
    pub to: u64,
    #[serde(default)]
    #[cfg_attr(feature = "openapi", schema(max_length = 500))]
    pub message: String,
    /// Digest of the version that is newest as far as the caller knows; with another one it is refused with 409.
    #[serde(default)]
    #[cfg_attr(feature = "openapi", schema(pattern = "^[0-9a-f]{64}$"))]
    pub parent: Option<String>,
}

/// A gateway's configuration file that is not what its node wrote.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct Drift {
    pub found_at: String,
    /// Path on the node's machine.
    pub file: String,
    /// SHA-256 of the file as the node wrote it, and as it is; the latter is empty when it is gone.
    pub expected_digest: String,
    pub found_digest: String,
    /// For people: edited by hand, or a gateway that another program started.
    pub reason: String,
}
