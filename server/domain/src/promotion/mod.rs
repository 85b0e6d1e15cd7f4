//! Promotion between fleets. A source is an owner's content before a fleet's variables are filled
//! in, so it is the same in every fleet. Each fleet records how its sources have fared, and a
//! [`PromotionRule`] makes another fleet depend on that record.

mod formats;
mod history;
mod obstacle;

use std::collections::BTreeMap;
use std::fmt;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::{ChangeId, Command, Digest, FleetName, Millis, Owner, PrefixSet, format_duration};

pub use history::SourceRollback;

#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum PromotionCommand {
    SetRule {
        rule: Option<PromotionRule>,
        by: String,
    },
    SetVariables {
        variables: FleetVariables,
        by: String,
    },
    /// Stores these bundle files of another fleet in this one too.
    CopyFiles { from: FleetName, files: Vec<Digest> },
}

/// Admits only sources that have served in another fleet, judged, and were not rolled back.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PromotionRule {
    pub from: FleetName,
    pub min_served_ms: Millis,
    /// Whether passed specs count instead of the judge, for a fleet with too few requests.
    pub accepts_specs: bool,
}

/// The values that every publication to a fleet gets. They hold no secrets.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct FleetVariables(pub BTreeMap<String, String>);

/// How one source of one owner has fared in a fleet. It outlives the owner's changes and versions.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SourceRecord {
    pub owner: Owner,
    pub digest: Digest,
    /// Orders an owner's sources by when they last went into service, or failed to.
    pub(crate) position: u64,
    /// The change under which it last served or failed.
    pub change: ChangeId,
    /// Read it through [`crate::ClusterState::commit_of`].
    pub(crate) commit: Option<String>,
    /// The fleet that it was taken from.
    pub origin: Option<FleetName>,
    pub specs: Option<Digest>,
    pub is_template: bool,
    /// Only for a team's newest sources. The platform's are in its versions.
    pub document: Option<SourceDocument>,
    /// The paths that its owner has taken over since it was published. Their endpoints are not its own.
    pub gained: PrefixSet,
    pub serving_since_ms: Option<Millis>,
    /// The length of its earlier periods of service, or `None` if there was none.
    pub(crate) earlier_service_ms: Option<Millis>,
    pub verification: Verification,
    pub rolled_back_ms: Option<Millis>,
    pub(crate) pause: ServicePause,
}

/// The part of a source's current period of service that proves nothing.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ServicePause {
    /// Set while its clock stands still.
    pub since_ms: Option<Millis>,
    /// The length of the pauses that have ended.
    pub ended_ms: Millis,
}

/// A team's document as it was submitted.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SourceDocument {
    /// Compressed with zstd.
    pub body: Bytes,
    /// The stored files of its specs and its template.
    pub files: Vec<Digest>,
}

/// The tests that a source has passed in a rollout.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Verification {
    pub is_judged: bool,
    pub has_passed_specs: bool,
}

/// The reason why a [`PromotionRule`] rejects a source. Append variants at the end: the position is
/// the stored format.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum UnprovenSource {
    #[error("this one has not served there: publish it there first")]
    NeverServed,
    #[error("fleet {0} has rolled this one back: correct it")]
    RolledBack(FleetName),
    #[error(
        "no rollout has judged this one there: that takes a policy with a verification window, requests, and an earlier version"
    )]
    NotJudged,
    #[error("this one has served there for {}: try again in {}", format_duration(*.served_ms), format_duration(*.remaining_ms))]
    TooSoon {
        served_ms: Millis,
        remaining_ms: Millis,
    },
    #[error("this one was replaced there after {}: promote its successor", format_duration(*.served_ms))]
    Replaced { served_ms: Millis },
    #[error("that fleet does not exist: change the rule with `fleets policy`")]
    NoOrigin,
    #[error("incident {0} blames it there: correct it, or wait for the incident to end")]
    Blamed(u64),
    #[error("no node serves it there: start one")]
    NoNode,
    #[error("that fleet serves worse since its rollout: `rollout` shows why")]
    Regressed,
}

impl PromotionCommand {
    pub fn in_fleet(self, fleet: &FleetName) -> Command {
        Command::Promotion {
            fleet: fleet.clone(),
            command: Box::new(self),
        }
    }
}

impl SourceRecord {
    pub fn is_serving(&self) -> bool {
        self.serving_since_ms.is_some()
    }

    pub fn has_served(&self) -> bool {
        self.is_serving() || self.earlier_service_ms.is_some()
    }

    /// The total time for which it has served, on a node and without an incident that blames it.
    pub fn served_ms(&self, now: Millis) -> Millis {
        let until_ms = self.pause.since_ms.unwrap_or(now);
        let current = self.serving_since_ms.map_or(0, |since_ms| {
            until_ms.saturating_sub(since_ms + self.pause.ended_ms)
        });
        self.earlier_service_ms.unwrap_or(0) + current
    }
}

impl fmt::Display for PromotionRule {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "only sources that have served in {}, judged", self.from)?;
        if self.accepts_specs {
            f.write_str(" or with passed specs")?;
        }
        if self.min_served_ms > 0 {
            write!(f, ", for {}", format_duration(self.min_served_ms))?;
        }
        Ok(())
    }
}
