//! Creates a single-member group from an existing state. This is the last step of both restore and recovery.

use std::{
    collections::{BTreeMap, BTreeSet},
    io,
    path::{Path, PathBuf},
};

use krakend_domain::{
    AuditActor, AuditChannel, ClusterState, Command, Digest, LogEntry, NewEpoch, NewEpochReason,
    TokenRecord,
};
use krakend_storage::{
    DataDirReplacement, LogPosition, LogSettings, LogStore, ManagerIdentity, ReserveFile,
    SnapshotFiles,
};
use openraft::vote::RaftVote;
use uuid::Uuid;

use super::OfflineError;
use crate::{
    codec,
    feature_level::record_level,
    types::{GroupMember, ManagerNode, MemberId, SnapshotMeta, StoredMembership, Vote},
};

/// Number of terms that the new group skips. Gossip orders leader hints by term, so the new leader must outrank any that the old
/// group elected after the inherited state. Otherwise nodes would be directed to managers that no longer exist.
const SKIPPED_TERMS: u64 = 1_000;

/// Number of log indexes that the new group skips: more than a group writes in years. Clients resume from the last index that
/// they saw. If the new group reused an index that the old group wrote after the inherited state, they would miss the new group's
/// entries up to it. Indexes remain exact in JavaScript for thousands of restores.
const SKIPPED_INDEXES: u64 = 1_000_000_000_000;

/// The single-member group that a restore or recovery has created in a data directory.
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

/// The state that the new group starts from, and its log position in the old group.
pub(super) struct NewGroupInitialState {
    pub state: ClusterState,
    pub position: LogPosition,
    /// The highest term in which this directory's manager voted; 0 if it never voted.
    pub voted_term: u64,
}

/// Describes the new group's only manager, and why the group is created.
pub(super) struct NewGroupOptions {
    pub manager_id: Uuid,
    pub node: ManagerNode,
    pub cause: NewEpochReason,
    /// Overrides the new epoch, if it must be higher than the old epoch plus one.
    pub epoch: Option<u64>,
    pub message: String,
    /// The operating system user who ran the command.
    pub user: String,
    pub now_ms: u64,
    /// The digest of the admin token that a restore adds.
    pub admin_token: Option<Digest>,
}

impl NewGroupOptions {
    /// Builds the actor for the audit trail. It has no token, because no manager is running to authenticate one.
    fn actor(&self) -> AuditActor {
        let command = match self.cause {
            NewEpochReason::Recovered => "recover",
            NewEpochReason::Restored => "snapshot restore",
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

/// Turns `data_dir` into the directory of a single-member group that starts from `base`. The caller must hold the directory's
/// lock. The change is atomic, even across a crash.
pub(super) async fn create_group(
    data_dir: &Path,
    mut base: NewGroupInitialState,
    options: NewGroupOptions,
) -> Result<NewGroup, OfflineError> {
    let group_id = Uuid::new_v4();
    let mut index = base.position.index + SKIPPED_INDEXES;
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
        // `Audited` is safe at any feature level here: the entry is never written to a log, and a group that is still forming
        // keeps no audit trail.
        command: Command::Audited {
            actor,
            command: Box::new(begin),
        },
    };
    base.state.apply(index, &entry).result?;
    if let Some(sha256) = options.admin_token {
        index += 1;
        let entry = LogEntry {
            time_ms: options.now_ms,
            command: Command::CreateToken(TokenRecord::for_restore(group_id, sha256)),
        };
        base.state.apply(index, &entry).result?;
    }
    let mut identity = ManagerIdentity {
        manager_id: options.manager_id,
        group_id: Some(group_id),
        ..ManagerIdentity::generate()
    };
    record_level(&mut identity, base.state.meta().feature_level);
    let member = GroupMember {
        node: options.node,
        store_id: identity.store_id,
    };
    // The disk may be full, and the manager allocates its reserve again.
    ReserveFile::new(data_dir, 0).release()?;
    let replacement = DataDirReplacement::begin(data_dir, &group_id.simple().to_string())?;
    let position = LogPosition { term, index };
    let dir = replacement.path();
    write_snapshot(&dir, position, &base.state, options.manager_id, member)?;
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
    id: Uuid,
    member: GroupMember,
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
    files.write(
        position,
        &codec::encode_snapshot_meta(&meta)?,
        state.records(),
    )?;
    Ok(())
}

/// Writes an empty log that starts after the snapshot, and a vote. Without the vote, the first election would use term 1, which
/// is below the snapshot's term.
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
