use std::{
    collections::{BTreeMap, BTreeSet},
    io,
    path::{Path, PathBuf},
};

use krakend_domain::{
    AuditActor, AuditChannel, ClusterState, Command, EpochCause, LogEntry, NewEpoch,
};
use krakend_storage::{
    DataDirReplacement, LogPosition, LogSettings, LogStore, ManagerIdentity, SnapshotFiles,
};
use openraft::vote::RaftVote;
use uuid::Uuid;

use super::OfflineError;
use crate::{
    codec,
    types::{GroupMember, ManagerNode, MemberId, SnapshotMeta, StoredMembership, Vote},
};

/// Terms that are left out. Gossip's hints are ordered by term: the new group's leader must outrank any that the old
/// group elected after the state at hand, or nodes would be pointed at managers that are gone.
const SKIPPED_TERMS: u64 = 1_000;

/// Log indexes that are left out, more than a group writes in years. Readers go on from the index that they saw last: one that
/// the old group wrote after the state at hand must never be an index of the new group, or they would miss what that did
/// before it came there. Numbers stay exact in JavaScript for thousands of restores.
const SKIPPED_INDEXES: u64 = 1_000_000_000_000;

/// A group of one that stands in a data directory.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NewGroup {
    pub group_id: Uuid,
    pub former_group_id: Uuid,
    pub epoch: u64,
    pub index: u64,
    pub manager_id: Uuid,
    /// Where the directory's former content is kept.
    pub archive: Option<PathBuf>,
}

/// The state that goes on, and where it stood.
pub(super) struct InheritedState {
    pub state: ClusterState,
    pub position: LogPosition,
    /// The highest term that this directory voted in; 0 where there is none.
    pub voted_term: u64,
}

/// Who goes on with it, and why.
pub(super) struct NewGroupOptions {
    pub manager_id: Uuid,
    pub node: ManagerNode,
    pub cause: EpochCause,
    /// The new epoch, where it must be higher than the next.
    pub epoch: Option<u64>,
    pub message: String,
    /// The operating system's user who wants it.
    pub user: String,
    pub now_ms: u64,
}

impl NewGroupOptions {
    /// For the audit trail. No manager runs, so nobody has shown a token.
    fn actor(&self) -> AuditActor {
        let command = match self.cause {
            EpochCause::Recovered => "recover",
            EpochCause::Restored => "snapshot restore",
        };
        AuditActor {
            token_id: None,
            name: format!("{} on {}", self.user, self.node.name),
            role: None,
            address: None,
            via: AuditChannel::Manager,
            request: format!("krakend-cluster-manager {command}"),
            action: None,
        }
    }
}

/// Makes `data_dir` the directory of a group of one that goes on with `base`. The caller holds the directory's lock.
/// All or nothing, also in a crash.
pub(super) async fn create_group(
    data_dir: &Path,
    mut base: InheritedState,
    options: NewGroupOptions,
) -> Result<NewGroup, OfflineError> {
    let group_id = Uuid::new_v4();
    let index = base.position.index + SKIPPED_INDEXES;
    let term = base.voted_term.max(base.position.term) + SKIPPED_TERMS;
    let former_group_id = base.state.meta().group_id.unwrap_or_default();
    let actor = options.actor();
    let begin = Command::BeginEpoch(NewEpoch {
        group_id,
        epoch: options.epoch.unwrap_or(base.state.meta().epoch + 1),
        cause: options.cause,
        manager_id: options.manager_id,
        message: options.message,
    });
    let entry = LogEntry {
        time_ms: options.now_ms,
        // It goes into no log, and a group that forms has no trail, so any group may have it.
        command: Command::Audited {
            actor,
            command: Box::new(begin),
        },
    };
    base.state.apply(index, &entry).result?;
    let identity = ManagerIdentity {
        manager_id: options.manager_id,
        group_id: Some(group_id),
        ..ManagerIdentity::generate()
    };
    let member = GroupMember {
        node: options.node,
        store_id: identity.store_id,
    };
    let replacement = DataDirReplacement::begin(data_dir, &group_id.simple().to_string())?;
    let position = LogPosition { term, index };
    let dir = replacement.path();
    write_snapshot(&dir, position, &base.state, (options.manager_id, member))?;
    write_log(&dir, position, options.manager_id).await?;
    identity.save(&dir)?;
    Ok(NewGroup {
        group_id,
        former_group_id,
        epoch: base.state.meta().epoch,
        index,
        manager_id: options.manager_id,
        archive: replacement.commit()?,
    })
}

fn write_snapshot(
    dir: &Path,
    position: LogPosition,
    state: &ClusterState,
    (id, member): (Uuid, GroupMember),
) -> Result<(), OfflineError> {
    let id = MemberId(id);
    let membership =
        openraft::Membership::new(vec![BTreeSet::from([id])], BTreeMap::from([(id, member)]))
            .map_err(io::Error::other)?;
    let log_id = codec::log_id(position);
    let meta = SnapshotMeta {
        last_log_id: Some(log_id),
        last_membership: StoredMembership::new(Some(log_id), membership),
    };
    let files = SnapshotFiles::open(&dir.join("snapshots"))?;
    files.write(position, &codec::encode(&meta)?, state.records())?;
    Ok(())
}

/// An empty log that goes on behind the snapshot, and a vote: without one the first election would be held in term 1,
/// below that of the snapshot.
async fn write_log(dir: &Path, position: LogPosition, id: Uuid) -> Result<(), OfflineError> {
    let log = LogStore::open(&dir.join("log"), LogSettings::default())?;
    let leader = openraft::vote::RaftLeaderId::new(position.term, MemberId(id));
    let vote = Vote::from_leader_id(leader, false);
    let written = async {
        log.save_vote(codec::vote_to_record(&vote)?).await?;
        log.purge(position).await?;
        Ok(())
    };
    let written: Result<(), OfflineError> = written.await;
    log.close().await;
    written
}
