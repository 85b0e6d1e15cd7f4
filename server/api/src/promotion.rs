//! API types for a fleet's variables, for promotions between fleets, and for the overview of sources.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::{Change, ConfigurationDiff, Finding, FindingSummary, Prediction};

/// The values that every publication to a fleet gets. Secrets belong on the nodes.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct FleetVariables {
    pub variables: BTreeMap<String, String>,
}

/// Admits only sources that have served in another fleet, judged, and were not rolled back.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct PromotionRule {
    /// The fleet in which a source must have served.
    #[cfg_attr(feature = "openapi", schema(pattern = "^[a-z][a-z0-9-]{0,62}$"))]
    pub from: String,
    /// For how many seconds, at most 30 days.
    #[serde(
        default = "PromotionRule::default_min_served_s",
        deserialize_with = "crate::seconds::required"
    )]
    pub min_served_s: u64,
    /// Whether passed specs count instead of the judge, for a fleet with too few requests.
    #[serde(default)]
    pub accept_specs: bool,
}

impl PromotionRule {
    pub fn default_min_served_s() -> u64 {
        30 * 60
    }
}

/// Body of `POST /v1/fleets/{fleet}/promotions`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct PromotionRequest {
    /// The fleet whose serving source is submitted.
    #[cfg_attr(feature = "openapi", schema(pattern = "^[a-z][a-z0-9-]{0,62}$"))]
    pub from: String,
    /// This team's source, instead of the platform's.
    #[serde(default)]
    pub team: Option<String>,
    /// The source that you have previewed. If another serves by now, the response is 409 `other-source`.
    #[serde(default)]
    #[cfg_attr(feature = "openapi", schema(pattern = "^[0-9a-fA-F]{64}$"))]
    pub source_digest: Option<String>,
    /// Values for variables that the target fleet does not have.
    #[serde(default)]
    pub variables: BTreeMap<String, String>,
    /// Accept a security setting of the platform's that has no effect, as a publication can.
    #[serde(default)]
    pub allow_warnings: bool,
}

/// The result of a promotion.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct PromotionReceipt {
    /// The new change, or the earlier one that has this content. Null if that is no longer retained.
    pub change: Option<Change>,
    pub unchanged: bool,
    pub warnings: Vec<Finding>,
    /// The same by kind, each with the number of its places.
    pub summary: Vec<FindingSummary>,
}

/// The predicted result of a promotion.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct PromotionPreview {
    pub source_digest: Option<String>,
    pub commit: Option<String>,
    pub prediction: Prediction,
    /// Set if the source only has to serve for this many more seconds.
    pub ready_in_s: Option<u64>,
    /// Compares the owner's serving part with the promoted one. Secrets are hidden.
    pub diff: ConfigurationDiff,
    pub warnings: Vec<Finding>,
    /// The same by kind, each with the number of its places.
    pub summary: Vec<FindingSummary>,
}

/// The tests that a source has passed in a fleet.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct Verification {
    /// Whether a rollout has had enough requests to judge it.
    pub judged: bool,
    pub passed_specs: bool,
}

impl Verification {
    pub fn describe(self) -> &'static str {
        match (self.judged, self.passed_specs) {
            (true, _) => "judged",
            (false, true) => "specs passed",
            (false, false) => "not judged",
        }
    }
}

/// Each owner's sources in each fleet that the caller sees.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct SourceOverview {
    /// The fleets that have a version or a team, each after the one that it takes sources from.
    pub fleets: Vec<SourceFleet>,
    /// The platform, and then the teams by name.
    pub owners: Vec<OwnerSources>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct SourceFleet {
    pub name: String,
    pub rule: Option<PromotionRule>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct OwnerSources {
    /// Null for the platform.
    pub team: Option<String>,
    /// By fleet. A fleet that lacks the team is absent.
    pub fleets: BTreeMap<String, SourceStatus>,
}

/// One owner in one fleet.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct SourceStatus {
    /// Null until the owner has published there at feature level 14.
    pub serving: Option<ServingSource>,
    /// The owner's newest change that has no outcome yet.
    pub pending: Option<Change>,
    /// Null unless a rule or an earlier promotion names a fleet that serves a source.
    pub promotion: Option<PromotionStatus>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct ServingSource {
    pub source_digest: String,
    /// The newest commit that is known to have this source.
    pub commit: Option<String>,
    pub change: String,
    pub since: String,
    pub verification: Verification,
    /// The fleet that it came from, if that has since rolled it back.
    pub rolled_back_in: Option<String>,
    /// The fleet's variables that have changed since it was published. It serves their old values.
    #[serde(default)]
    pub outdated_variables: Vec<String>,
}

impl ServingSource {
    /// The start of its commit, or else of its digest.
    pub fn label(&self) -> String {
        match &self.commit {
            Some(commit) => format!("{commit:.8}"),
            None => format!("source {:.8}", self.source_digest),
        }
    }
}

/// Whether the source that `from` serves can be promoted.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct PromotionStatus {
    pub from: String,
    pub readiness: PromotionReadiness,
    /// The readiness in words, with its reason.
    pub description: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(rename_all = "snake_case")]
pub enum PromotionReadiness {
    /// This fleet serves that source, or has a pending change with it.
    UpToDate,
    Ready,
    /// It has not served for long enough yet.
    TooSoon,
    Refused,
}
