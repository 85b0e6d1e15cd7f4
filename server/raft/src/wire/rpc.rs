//! The requests and replies of Raft's own RPCs.

use std::io;

use openraft::raft::{self, AppendError, AppendResult};
use serde::{Deserialize, Serialize};

use super::{EntryPayload, LogId, Vote};
use crate::types::{self, MemberId, RaftEntry, TypeConfig};

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct AppendRequest {
    vote: Vote,
    prev_log_id: Option<LogId>,
    entries: Vec<Entry>,
    leader_commit: Option<LogId>,
}

#[derive(Debug, Serialize, Deserialize)]
struct Entry {
    log_id: LogId,
    payload: EntryPayload,
}

/// The reply to a single append. It omits the positions that the request already has.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum AppendReply {
    Success,
    PartialSuccess(Option<LogId>),
    Conflict,
    HigherVote(Vote),
}

/// A reply on an append stream: the last entry that the follower accepted, or its rejection.
pub(crate) type StreamAppendReply = Result<Option<LogId>, AppendRejection>;

#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum AppendRejection {
    Conflict(LogId),
    HigherVote(Vote),
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct VoteRequest {
    vote: Vote,
    last_log_id: Option<LogId>,
    /// Whether the leader of the preceding term chose this candidate, which ends that leader's lease.
    is_transfer: bool,
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct VoteReply {
    vote: Vote,
    is_granted: bool,
    last_log_id: Option<LogId>,
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct SnapshotReply {
    pub vote: Vote,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct TransferLeaderRequest {
    leader: Vote,
    successor: MemberId,
    last_log_id: Option<LogId>,
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct TransferLeaderReply(Result<(), TransferRejection>);

#[derive(Debug, Serialize, Deserialize)]
enum TransferRejection {
    VoteChanged {
        expected: Vote,
        actual: Vote,
    },
    LogNotFlushed {
        expected: Option<LogId>,
        actual: Option<LogId>,
    },
}

impl From<&raft::AppendEntriesRequest<TypeConfig>> for AppendRequest {
    fn from(request: &raft::AppendEntriesRequest<TypeConfig>) -> Self {
        let entries = request.entries.iter().map(|entry| Entry {
            log_id: entry.log_id.into(),
            payload: (&entry.payload).into(),
        });
        Self {
            vote: request.vote.into(),
            prev_log_id: request.prev_log_id.map(LogId::from),
            entries: entries.collect(),
            leader_commit: request.leader_commit.map(LogId::from),
        }
    }
}

impl TryFrom<AppendRequest> for raft::AppendEntriesRequest<TypeConfig> {
    type Error = io::Error;

    fn try_from(request: AppendRequest) -> io::Result<Self> {
        let mut entries = Vec::with_capacity(request.entries.len());
        for entry in request.entries {
            entries.push(RaftEntry {
                log_id: entry.log_id.into(),
                payload: entry.payload.try_into()?,
            });
        }
        Ok(Self {
            vote: request.vote.into(),
            prev_log_id: request.prev_log_id.map(Into::into),
            entries,
            leader_commit: request.leader_commit.map(Into::into),
        })
    }
}

impl From<AppendResult<TypeConfig>> for AppendReply {
    fn from(result: AppendResult<TypeConfig>) -> Self {
        match result.map_err(AppendRejection::from) {
            Ok(_) => Self::Success,
            Err(AppendRejection::Conflict(_)) => Self::Conflict,
            Err(AppendRejection::HigherVote(vote)) => Self::HigherVote(vote),
        }
    }
}

impl AppendReply {
    /// Completes the reply with the positions of the request that it belongs to.
    pub(crate) fn into_result(
        self,
        request: &raft::AppendEntriesRequest<TypeConfig>,
    ) -> io::Result<AppendResult<TypeConfig>> {
        Ok(match self {
            Self::Success => Ok(request.last_log_id()),
            Self::PartialSuccess(matched) => Ok(matched.map(Into::into)),
            Self::HigherVote(vote) => Err(AppendRejection::HigherVote(vote).into()),
            Self::Conflict => {
                let Some(previous) = request.prev_log_id else {
                    return Err(io::Error::other("a conflict before the first entry"));
                };
                Err(AppendRejection::Conflict(previous.into()).into())
            }
        })
    }
}

impl From<AppendError<TypeConfig>> for AppendRejection {
    /// Drops the conflict hint. Without it the leader finds the matching entry by binary search.
    fn from(error: AppendError<TypeConfig>) -> Self {
        match error {
            AppendError::Conflict { log_id, hint: _ } => Self::Conflict(log_id.into()),
            AppendError::HigherVote(vote) => Self::HigherVote(vote.into()),
        }
    }
}

impl From<AppendRejection> for AppendError<TypeConfig> {
    fn from(rejection: AppendRejection) -> Self {
        match rejection {
            AppendRejection::Conflict(log_id) => Self::Conflict {
                log_id: log_id.into(),
                hint: None,
            },
            AppendRejection::HigherVote(vote) => Self::HigherVote(vote.into()),
        }
    }
}

impl From<raft::VoteRequest<TypeConfig>> for VoteRequest {
    fn from(request: raft::VoteRequest<TypeConfig>) -> Self {
        Self {
            vote: request.vote.into(),
            last_log_id: request.last_log_id.map(LogId::from),
            is_transfer: request.leadership_transfer_from.is_some(),
        }
    }
}

impl VoteRequest {
    /// Converts the request for a voter whose latest vote is `own_vote`.
    ///
    /// openraft expects the vote of the leader that chose the candidate. A chosen candidate campaigns in the next term, and a term
    /// has one leader, so that is the voter's own vote if it is for the preceding term. Any other transfer is stale.
    pub(crate) fn into_request(
        self,
        own_vote: Option<types::Vote>,
    ) -> raft::VoteRequest<TypeConfig> {
        let chose_candidate = |leader: &types::Vote| {
            self.is_transfer && leader.committed && leader.leader_id.term + 1 == self.vote.term
        };
        raft::VoteRequest {
            vote: self.vote.into(),
            last_log_id: self.last_log_id.map(Into::into),
            leadership_transfer_from: own_vote.filter(chose_candidate),
        }
    }
}

impl From<raft::VoteResponse<TypeConfig>> for VoteReply {
    fn from(response: raft::VoteResponse<TypeConfig>) -> Self {
        Self {
            vote: response.vote.into(),
            is_granted: response.vote_granted,
            last_log_id: response.last_log_id.map(LogId::from),
        }
    }
}

impl From<VoteReply> for raft::VoteResponse<TypeConfig> {
    fn from(reply: VoteReply) -> Self {
        Self {
            vote: reply.vote.into(),
            vote_granted: reply.is_granted,
            last_log_id: reply.last_log_id.map(Into::into),
        }
    }
}

impl From<&raft::TransferLeaderRequest<TypeConfig>> for TransferLeaderRequest {
    fn from(request: &raft::TransferLeaderRequest<TypeConfig>) -> Self {
        Self {
            leader: (*request.from_leader()).into(),
            successor: *request.to_node_id(),
            last_log_id: request.last_log_id().copied().map(LogId::from),
        }
    }
}

impl From<TransferLeaderRequest> for raft::TransferLeaderRequest<TypeConfig> {
    fn from(request: TransferLeaderRequest) -> Self {
        let last_log_id = request.last_log_id.map(Into::into);
        Self::new(request.leader.into(), request.successor, last_log_id)
    }
}

impl From<raft::TransferLeaderResponse<TypeConfig>> for TransferLeaderReply {
    fn from(response: raft::TransferLeaderResponse<TypeConfig>) -> Self {
        Self(response.map_err(|error| match error {
            raft::TransferLeaderError::VoteChanged { expected, actual } => {
                TransferRejection::VoteChanged {
                    expected: expected.into(),
                    actual: actual.into(),
                }
            }
            raft::TransferLeaderError::LogNotFlushed { expected, actual } => {
                TransferRejection::LogNotFlushed {
                    expected: expected.map(LogId::from),
                    actual: actual.map(LogId::from),
                }
            }
        }))
    }
}

impl TransferLeaderReply {
    pub(crate) fn into_response(self) -> raft::TransferLeaderResponse<TypeConfig> {
        self.0.map_err(|rejection| match rejection {
            TransferRejection::VoteChanged { expected, actual } => {
                raft::TransferLeaderError::VoteChanged {
                    expected: expected.into(),
                    actual: actual.into(),
                }
            }
            TransferRejection::LogNotFlushed { expected, actual } => {
                raft::TransferLeaderError::LogNotFlushed {
                    expected: expected.map(Into::into),
                    actual: actual.map(Into::into),
                }
            }
        })
    }
}
