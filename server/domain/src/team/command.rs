//! The commands that change teams, and below level 14 their queue.

use serde::{Deserialize, Serialize};

use super::Team;
use crate::{Command, ComposedVersion, Digest, ExpectedFinding, FleetName, TeamContent};

/// Append variants at the end: the position is the wire format.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum TeamCommand {
    /// Adds or replaces a team, or removes it (`None`).
    SetTeam {
        name: String,
        team: Option<Team>,
        by: String,
    },
    Submit(TeamSubmission),
    Approve {
        id: u64,
        by: String,
    },
    Cancel {
        id: u64,
        by: String,
    },
    /// Rolls out the version that the leader has composed from these publications.
    StartBatch {
        ids: Vec<u64>,
        version: ComposedVersion,
    },
    /// Fails a batch whose version could not be composed or admitted.
    RejectBatch {
        ids: Vec<u64>,
        reason: String,
    },
    /// Fails the batch in this rollout, if it is still stalled.
    ExpireBatch {
        rollout: u64,
    },
    RollBack(TeamRollback),
    /// Rolls out again the platform's change that a team's rollback has interrupted.
    Resume(ComposedVersion),
}

impl TeamCommand {
    pub fn in_fleet(self, fleet: &FleetName) -> Command {
        Command::Team {
            fleet: fleet.clone(),
            command: Box::new(self),
        }
    }
}

/// A team's endpoints, which a manager has checked against the grant.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct TeamSubmission {
    pub team: String,
    pub digest: Digest,
    pub content: TeamContent,
    pub author: String,
    pub message: String,
    pub expected: Vec<ExpectedFinding>,
    pub attended: bool,
    /// Whether content that has failed or was reverted may be tried again.
    pub is_retry: bool,
}

/// Gives all nodes at once the serving version with a team's previous endpoints.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct TeamRollback {
    pub team: String,
    /// The digest of the previous endpoints.
    pub digest: Digest,
    pub version: ComposedVersion,
}
