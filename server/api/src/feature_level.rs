//! API types for reading and raising the group's feature level.

use serde::{Deserialize, Serialize};

/// Answer of `GET /v1/feature-level`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct FeatureLevel {
    /// Commands and formats up to this level may be used. It never falls: below it one can go back a version.
    pub level: u32,
    /// The highest that the answering manager supports.
    pub supported: u32,
    pub managers: Vec<ManagerFeatureLevel>,
}

/// What one manager supports.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct ManagerFeatureLevel {
    pub id: String,
    pub name: String,
    /// Absent when it has not answered the leader since that one's start, or there is no leader.
    pub supported: Option<u32>,
}

/// The level from now on.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct FeatureLevelRaised {
    #[cfg_attr(feature = "openapi", schema(minimum = 1))]
    pub level: u32,
}
