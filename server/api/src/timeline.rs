//! API types for the timeline of a fleet.

use serde::{Deserialize, Serialize};

use crate::{Event, Incident};

/// Response of `GET /v1/timeline`: what happened to one fleet and to the managers. `/v1/statistics` has the traffic of the same
/// range.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct Timeline {
    pub fleet: String,
    pub from: String,
    pub to: String,
    /// Oldest first.
    pub entries: Vec<TimelineEntry>,
    /// Set if entries before this time are missing, because they were pruned or the range has more than 1,000.
    pub incomplete_before: Option<String>,
}

/// An incident, or a run of similar events. Exactly one of `incident` and `event` is set.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct TimelineEntry {
    /// The start of the incident, which may precede the range, or the time of the first event.
    pub time: String,
    pub incident: Option<Incident>,
    /// The first event of the run.
    pub event: Option<Event>,
    /// How many further nodes' events of the same kind followed within five minutes.
    pub similar_events: u32,
}
