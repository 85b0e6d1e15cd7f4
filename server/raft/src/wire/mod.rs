//! The types in which Raft's values are stored and sent. They are encoded by position, so their layout is that of the first
//! release for ever, whatever openraft's own types become.

mod rpc;
#[cfg(test)]
mod tests;

use std::{
    collections::{BTreeMap, BTreeSet},
    io,
};

use serde::{Deserialize, Serialize};

use crate::types::{self, CommandPayload, GroupMember, MemberId};

pub(crate) use rpc::{
    AppendRejection, AppendReply, AppendRequest, SnapshotReply, StreamAppendReply,
    TransferLeaderReply, TransferLeaderRequest, VoteReply, VoteRequest,
};

/// The position of a log entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct LogId {
    term: u64,
    index: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Vote {
    term: u64,
    #[serde(with = "always_some")]
    candidate: MemberId,
    /// Whether a quorum has granted the vote.
    committed: bool,
}

/// Released programs encode a vote's candidate as an `Option` that is never `None`.
mod always_some {
    use serde::{Deserialize, Deserializer, Serializer, de::Error};

    use crate::types::MemberId;

    pub(super) fn serialize<S: Serializer>(id: &MemberId, out: S) -> Result<S::Ok, S::Error> {
        out.serialize_some(id)
    }

    pub(super) fn deserialize<'de, D: Deserializer<'de>>(input: D) -> Result<MemberId, D::Error> {
        let id: Option<MemberId> = Option::deserialize(input)?;
        id.ok_or_else(|| D::Error::custom("a vote has no candidate"))
    }
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Membership {
    /// One set of voters, or two during a joint change.
    voters: Vec<BTreeSet<MemberId>>,
    members: BTreeMap<MemberId, GroupMember>,
}

/// The content of a log entry.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) enum EntryPayload {
    Blank,
    Command(CommandPayload),
    Membership(Membership),
}

/// The last entry that a state includes, and the membership at that entry.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct AppliedPosition {
    last_applied: Option<LogId>,
    membership_log_id: Option<LogId>,
    membership: Membership,
}

/// The header of a snapshot file.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct SnapshotMeta {
    position: AppliedPosition,
    /// Always empty. Released programs expect the field.
    snapshot_id: String,
}

impl From<types::LogId> for LogId {
    fn from(id: types::LogId) -> Self {
        Self {
            term: id.leader_id.term,
            index: id.index,
        }
    }
}

impl From<LogId> for types::LogId {
    fn from(id: LogId) -> Self {
        Self::new_term_index(id.term, id.index)
    }
}

impl From<types::Vote> for Vote {
    fn from(vote: types::Vote) -> Self {
        Self {
            term: vote.leader_id.term,
            candidate: vote.leader_id.voted_for,
            committed: vote.committed,
        }
    }
}

impl From<Vote> for types::Vote {
    fn from(vote: Vote) -> Self {
        if vote.committed {
            return Self::new_committed(vote.term, vote.candidate);
        }
        Self::new(vote.term, vote.candidate)
    }
}

impl From<&types::Membership> for Membership {
    fn from(membership: &types::Membership) -> Self {
        let members = membership.nodes().map(|(id, member)| (*id, member.clone()));
        Self {
            voters: membership.get_joint_config().clone(),
            members: members.collect(),
        }
    }
}

impl TryFrom<Membership> for types::Membership {
    type Error = io::Error;

    fn try_from(membership: Membership) -> io::Result<Self> {
        // A state has no members before its first entry, which openraft's constructor rejects.
        if membership.voters.is_empty() && membership.members.is_empty() {
            return Ok(Self::default());
        }
        Self::new(membership.voters, membership.members)
            .map_err(|error| io::Error::new(io::ErrorKind::InvalidData, error.to_string()))
    }
}

impl From<&types::EntryPayload> for EntryPayload {
    fn from(payload: &types::EntryPayload) -> Self {
        match payload {
            types::EntryPayload::Blank => Self::Blank,
            types::EntryPayload::Normal(command) => Self::Command(command.clone()),
            types::EntryPayload::Membership(membership) => Self::Membership(membership.into()),
        }
    }
}

impl TryFrom<EntryPayload> for types::EntryPayload {
    type Error = io::Error;

    fn try_from(payload: EntryPayload) -> io::Result<Self> {
        Ok(match payload {
            EntryPayload::Blank => Self::Blank,
            EntryPayload::Command(command) => Self::Normal(command),
            EntryPayload::Membership(membership) => Self::Membership(membership.try_into()?),
        })
    }
}

impl From<&types::SnapshotMeta> for AppliedPosition {
    fn from(meta: &types::SnapshotMeta) -> Self {
        Self {
            last_applied: meta.last_log_id.map(LogId::from),
            membership_log_id: meta.last_membership.log_id().map(LogId::from),
            membership: meta.last_membership.membership().into(),
        }
    }
}

impl TryFrom<AppliedPosition> for types::SnapshotMeta {
    type Error = io::Error;

    fn try_from(position: AppliedPosition) -> io::Result<Self> {
        Ok(Self {
            last_log_id: position.last_applied.map(Into::into),
            last_membership: types::StoredMembership::new(
                position.membership_log_id.map(Into::into),
                position.membership.try_into()?,
            ),
        })
    }
}

impl From<&types::SnapshotMeta> for SnapshotMeta {
    fn from(meta: &types::SnapshotMeta) -> Self {
        Self {
            position: meta.into(),
            snapshot_id: String::new(),
        }
    }
}

impl TryFrom<SnapshotMeta> for types::SnapshotMeta {
    type Error = io::Error;

    fn try_from(meta: SnapshotMeta) -> io::Result<Self> {
        meta.position.try_into()
    }
}
