//! This manager's identity, and the handshake that identifies managers to each other.

use std::{
    collections::BTreeMap,
    path::{Path, PathBuf},
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
};

use krakend_proto::manager::{Handshake, Reply};
use krakend_storage::{IdentityError, ManagerIdentity};
use parking_lot::Mutex;
use tonic::Status;
use uuid::Uuid;

use super::{
    AddressBook, PROTOCOL_VERSION, PeerClocks, WallClock, address_checks::AddressChecks,
    capacities::CapacityTracker, clocks::RequestSendTime, freshness::FreshnessTracker,
    low_disks::LowDiskTracker, purge_floor::PurgeFloor, rejection_log::RejectionLogThrottle,
    release, secrets::PeerSecretTracker, unresponsive_peers::UnresponsivePeers,
};
use crate::{
    feature_level::supported_level,
    rt::{self, Instant},
    store::SharedAppliedState,
    types::{GroupMember, LogId, ManagerNode, MemberId},
};

/// Maximum number of peers whose feature level is tracked. A real group has far fewer.
const MAX_PEERS: usize = 64;
/// Version of this binary.
const RELEASE: &str = env!("CARGO_PKG_VERSION");

/// This manager's identity, and what it has learnt about its peers.
#[derive(Debug)]
pub(crate) struct LocalManager {
    data_dir: PathBuf,
    node: ManagerNode,
    identity: Mutex<ManagerIdentity>,
    shared: Arc<SharedAppliedState>,
    /// The new addresses of members that have moved.
    pub(crate) address_book: AddressBook,
    /// A random id that changes with every restart of the process.
    pub(crate) run_id: Uuid,
    started: Instant,
    freshness: FreshnessTracker,
    /// The highest commit index that this manager has sent to any peer.
    sent_commit_index: AtomicU64,
    /// Whether a peer has reported this manager's removal. The entry that removes a manager need not reach it.
    is_reported_removed: AtomicBool,
    clocks: PeerClocks,
    /// The feature levels that the peers have reported.
    supported: Mutex<BTreeMap<MemberId, ReportedFeatureLevel>>,
    /// The ids of the group secrets that this manager and its peers hold.
    pub(crate) secrets: PeerSecretTracker,
    /// The managers whose disk is nearly full.
    pub(crate) low_disks: LowDiskTracker,
    pub(crate) capacities: CapacityTracker,
    pub(crate) purge_floor: PurgeFloor,
    pub(super) rejection_log: RejectionLogThrottle,
    pub(crate) unresponsive_peers: UnresponsivePeers,
    pub(crate) address_checks: AddressChecks,
}

/// The supported feature level that a peer reported in its last request and in its last response. The lower one counts, because
/// the higher one may predate a downgrade.
#[derive(Clone, Copy, Debug, Default)]
struct ReportedFeatureLevel {
    in_request: Option<u32>,
    in_response: Option<u32>,
}

impl ReportedFeatureLevel {
    fn level(self) -> Option<u32> {
        self.in_request.into_iter().chain(self.in_response).min()
    }
}

impl LocalManager {
    pub(crate) fn new(
        data_dir: PathBuf,
        node: ManagerNode,
        identity: ManagerIdentity,
        shared: Arc<SharedAppliedState>,
        clock: WallClock,
    ) -> Self {
        Self {
            data_dir,
            node,
            identity: Mutex::new(identity),
            shared,
            address_book: AddressBook::default(),
            run_id: rt::new_id(),
            started: Instant::now(),
            freshness: FreshnessTracker::new(),
            sent_commit_index: AtomicU64::new(0),
            is_reported_removed: AtomicBool::new(false),
            clocks: PeerClocks::new(clock),
            supported: Mutex::default(),
            secrets: PeerSecretTracker::default(),
            low_disks: LowDiskTracker::default(),
            capacities: CapacityTracker::default(),
            purge_floor: PurgeFloor::default(),
            rejection_log: RejectionLogThrottle::default(),
            unresponsive_peers: UnresponsivePeers::default(),
            address_checks: AddressChecks::default(),
        }
    }

    pub(crate) fn identity(&self) -> ManagerIdentity {
        self.identity.lock().clone()
    }

    pub(crate) fn id(&self) -> MemberId {
        MemberId(self.identity.lock().manager_id)
    }

    pub(crate) fn data_dir(&self) -> &Path {
        &self.data_dir
    }

    pub(crate) fn node(&self) -> &ManagerNode {
        &self.node
    }

    pub(crate) fn member(&self) -> GroupMember {
        GroupMember {
            node: self.node.clone(),
            store_id: self.identity.lock().store_id,
        }
    }

    /// Updates the identity durably, blocking for an fsync. On failure, nothing has changed.
    pub(crate) fn update_identity(
        &self,
        update_identity: impl FnOnce(&mut ManagerIdentity),
    ) -> Result<(), IdentityError> {
        let mut identity = self.identity.lock();
        let mut changed = identity.clone();
        update_identity(&mut changed);
        if changed != *identity {
            changed.save(&self.data_dir)?;
            *identity = changed;
        }
        Ok(())
    }

    pub(crate) fn clocks(&self) -> &PeerClocks {
        &self.clocks
    }

    /// Records the clock, secrets, disk status and feature level that a peer's response reports.
    pub(crate) fn record_response(&self, sent_at: RequestSendTime, from: MemberId, reply: &Reply) {
        self.unresponsive_peers.record_response(from);
        self.clocks.record_response(sent_at, from, reply.time_ms);
        self.secrets.record_response(from, &reply.secrets);
        self.low_disks.record_response(from, reply.disk_low);
        self.capacities.record_response(from, reply);
        self.record_level(from, reply.feature_level, |it| &mut it.in_response);
    }

    /// Whether the applied state has the removal of manager `id`.
    pub(super) fn knows_removal_of(&self, id: MemberId) -> bool {
        self.shared.read().state.is_removed_manager(id.0)
    }

    pub(super) fn record_own_removal(&self) {
        self.is_reported_removed.store(true, Ordering::Relaxed);
    }

    pub(crate) fn is_removed(&self) -> bool {
        self.is_reported_removed.load(Ordering::Relaxed)
    }

    /// Records a peer's supported feature level. A level of 0 comes from a version that sends none.
    fn record_level(
        &self,
        from: MemberId,
        level: u32,
        field: fn(&mut ReportedFeatureLevel) -> &mut Option<u32>,
    ) {
        let mut supported = self.supported.lock();
        if level > 0 && (supported.len() < MAX_PEERS || supported.contains_key(&from)) {
            *field(supported.entry(from).or_default()) = Some(level);
        }
    }

    /// Records that the leader was alive at `at`, with commit index `committed`.
    pub(crate) fn record_leader_contact(&self, committed: u64, at: Instant) {
        self.freshness
            .record_contact(committed, at, self.applied_index());
    }

    /// Must be called before a commit index is sent to a peer.
    pub(super) fn record_sent_commit(&self, committed: Option<LogId>) {
        let index = committed.map_or(0, |it| it.index);
        self.sent_commit_index.fetch_max(index, Ordering::SeqCst);
    }

    /// Returns the highest index that a peer can have applied based on messages from this manager.
    pub(crate) fn sent_commit_index(&self) -> u64 {
        self.sent_commit_index.load(Ordering::SeqCst)
    }

    fn applied_index(&self) -> u64 {
        let current = self.shared.read();
        current.last_applied.map_or(0, |it| it.index)
    }

    /// Whether a live leader has made contact within the last `max_age`.
    pub(crate) fn had_leader_contact(&self, max_age: std::time::Duration) -> bool {
        let last_contact = self.freshness.last_contact();
        last_contact.is_some_and(|at| at.elapsed() <= max_age)
    }

    /// Returns how long ago the state last included everything committed, in milliseconds. Without any leader contact since
    /// startup, uses the timestamp of the newest applied entry.
    pub(crate) fn staleness_ms(&self) -> u64 {
        if let Some(since) = self.freshness.up_to_date_at(self.applied_index()) {
            return since.elapsed().as_millis() as u64;
        }
        let stamped_ms = self.shared.read().state.meta().time_ms;
        let by_clock = match stamped_ms {
            0 => 0,
            stamped => self.clocks.now_ms().saturating_sub(stamped),
        };
        by_clock.max(self.started.elapsed().as_millis() as u64)
    }

    /// Builds the handshake that identifies this manager. `to` is the recipient, if known.
    pub(crate) fn handshake(&self, to: Option<(MemberId, Uuid)>) -> Handshake {
        let identity = self.identity.lock();
        let bytes = |id: Uuid| bytes::Bytes::copy_from_slice(id.as_bytes());
        Handshake {
            protocol: PROTOCOL_VERSION,
            group_id: identity.group_id.map(bytes).unwrap_or_default(),
            from_id: bytes(identity.manager_id),
            from_store: bytes(identity.store_id),
            to_id: to.map(|(id, _)| bytes(id.0)).unwrap_or_default(),
            to_store: to.map(|(_, store)| bytes(store)).unwrap_or_default(),
            release: RELEASE.into(),
            feature_level: supported_level(),
        }
    }

    /// Rejects a request meant for a different manager, data directory or group, naming the mismatch.
    pub(crate) fn verify(&self, handshake: Option<&Handshake>) -> Result<MemberId, Status> {
        let handshake = handshake.ok_or_else(|| reject("the handshake is missing".into()))?;
        self.verify_protocol(handshake)?;
        let group = parse_id("group", &handshake.group_id)?;
        let from = parse_id("caller", &handshake.from_id)?
            .ok_or_else(|| reject("the caller does not say who it is".into()))?;
        let from_store = parse_id("caller's store", &handshake.from_store)?;
        self.verify_target(handshake)?;
        self.verify_group(group)?;
        self.verify_store(from, from_store)?;
        let from = MemberId(from);
        self.record_level(from, handshake.feature_level, |it| &mut it.in_request);
        Ok(from)
    }

    /// Returns the caller's manager id and store id, if the caller claims to be in this group.
    pub(crate) fn caller_in_group(&self, handshake: &Handshake) -> Option<(MemberId, Uuid)> {
        let uuid = |bytes: &[u8]| Uuid::from_slice(bytes).ok();
        if uuid(&handshake.group_id)? != self.identity().group_id? {
            return None;
        }
        let id = MemberId(uuid(&handshake.from_id)?);
        Some((id, uuid(&handshake.from_store)?))
    }

    /// Returns a function that looks up the current address of `member`. Raft keeps its connections when the membership changes,
    /// and the address book forgets a move once the membership has it.
    pub(crate) fn address_source(
        self: &Arc<Self>,
        id: MemberId,
        member: GroupMember,
    ) -> impl Fn() -> String + Send + Sync + use<> {
        let local = self.clone();
        let applied = move |local: &Self| local.shared.read().membership.get_node(&id).cloned();
        // `member` may be from an entry that is not applied yet, so only a later change outranks it.
        let initial = applied(self);
        move || {
            let later = applied(&local)
                .filter(|it| Some(it) != initial.as_ref() && it.store_id == member.store_id);
            local
                .address_book
                .raft_address(id, later.as_ref().unwrap_or(&member))
        }
    }

    /// Records a member's address. If `store` is given, it must match the member's store id.
    pub(crate) fn record_address(&self, id: MemberId, store: Option<Uuid>, node: ManagerNode) {
        if id == self.id() {
            return;
        }
        let member = self.shared.read().membership.get_node(&id).cloned();
        if let Some(member) = member
            && store.is_none_or(|store| store == member.store_id)
        {
            self.address_book.record(id, &member, node);
        }
    }

    /// Verifies the handshake of a caller that need not belong to the group yet.
    pub(crate) fn verify_non_member(&self, handshake: Option<&Handshake>) -> Result<(), Status> {
        let handshake = handshake.ok_or_else(|| reject("the handshake is missing".into()))?;
        self.verify_protocol(handshake)?;
        self.verify_target(handshake)
    }

    /// Checks compatibility before anything else: the caller must use the same protocol, be at most one minor version apart, and
    /// support the group's feature level.
    fn verify_protocol(&self, handshake: &Handshake) -> Result<(), Status> {
        if handshake.protocol != PROTOCOL_VERSION {
            return Err(reject(format!(
                "the caller speaks protocol {}, this manager {PROTOCOL_VERSION}: run compatible versions",
                handshake.protocol
            )));
        }
        let theirs = handshake.release.as_str();
        if !release::are_compatible(RELEASE, theirs) {
            return Err(reject(format!(
                "the caller runs version {theirs:?}, this manager {RELEASE}: managers of one group may be one minor version apart; upgrade through the versions between"
            )));
        }
        let (level, supported) = (self.feature_level(), handshake.feature_level);
        if supported < level {
            return Err(reject(format!(
                "the group uses feature level {level}, the caller supports {supported}: upgrade the caller; there is no way back below {level}"
            )));
        }
        Ok(())
    }

    /// Returns the group's current feature level.
    pub(crate) fn feature_level(&self) -> u32 {
        self.shared.read().state.meta().feature_level
    }

    /// Returns the supported feature level of this manager and of every peer seen since startup.
    pub(crate) fn supported(&self) -> BTreeMap<MemberId, u32> {
        let reported = self.supported.lock().clone().into_iter();
        let mut supported: BTreeMap<_, _> = reported
            .filter_map(|(id, it)| Some((id, it.level()?)))
            .collect();
        supported.insert(self.id(), supported_level());
        supported
    }

    fn verify_target(&self, handshake: &Handshake) -> Result<(), Status> {
        let (id, store) = {
            let identity = self.identity.lock();
            (identity.manager_id, identity.store_id)
        };
        if let Some(expected) = parse_id("target", &handshake.to_id)?
            && expected != id
        {
            return Err(reject(format!(
                "this is manager {id}, the caller means {expected}: correct the address"
            )));
        }
        if let Some(expected) = parse_id("target's store", &handshake.to_store)?
            && expected != store
        {
            return Err(reject(format!(
                "the data directory of manager {id} has changed since it joined: a wiped manager needs a new id"
            )));
        }
        Ok(())
    }

    fn verify_group(&self, theirs: Option<Uuid>) -> Result<(), Status> {
        let theirs = theirs.ok_or_else(|| reject("the caller belongs to no group yet".into()))?;
        let identity = self.identity();
        match (identity.group_id, identity.grant) {
            (Some(ours), _) if ours == theirs => Ok(()),
            (Some(ours), _) => Err(reject(self.group_mismatch(ours, theirs))),
            // A request from the granted group proves that it was initialised, so honour the grant.
            (None, Some(grant)) if grant.group_id == theirs => self.adopt_group(theirs),
            (None, _) => Err(reject(format!(
                "this manager has not joined group {theirs}"
            ))),
        }
    }

    /// Persists the id of the granted group. The grant is retained, because until the log has an entry, it identifies the group's
    /// initiator.
    fn adopt_group(&self, group: Uuid) -> Result<(), Status> {
        let mut is_promised = false;
        let saved = self.update_identity(|identity| {
            let grant = identity.grant.as_ref();
            is_promised = grant.is_some_and(|it| it.group_id == group);
            if is_promised {
                identity.group_id = Some(group);
            }
        });
        match saved {
            Ok(()) if is_promised => Ok(()),
            Ok(()) => Err(reject(format!(
                "this manager has just promised itself to another group than {group}"
            ))),
            Err(error) => Err(Status::internal(error.to_string())),
        }
    }

    fn group_mismatch(&self, ours: Uuid, theirs: Uuid) -> String {
        let current = self.shared.read();
        let is_former = current.state.lineage().any(|it| it.group_id == theirs);
        if is_former {
            format!(
                "group {theirs} was replaced by group {ours}, this one: stop the caller, move its data directory away (keep the group secret) and start it again, and it joins as a new manager"
            )
        } else {
            format!("this manager belongs to group {ours}, the caller to group {theirs}")
        }
    }

    fn verify_store(&self, from: Uuid, store: Option<Uuid>) -> Result<(), Status> {
        let current = self.shared.read();
        match current.membership.get_node(&MemberId(from)) {
            Some(member) if Some(member.store_id) != store => Err(reject(format!(
                "manager {from} is known with another data directory: a wiped manager needs a new id, so remove `identity.json` from its data directory"
            ))),
            _ => Ok(()),
        }
    }
}

fn reject(reason: String) -> Status {
    Status::failed_precondition(reason)
}

fn parse_id(field: &str, bytes: &[u8]) -> Result<Option<Uuid>, Status> {
    if bytes.is_empty() {
        return Ok(None);
    }
    Uuid::from_slice(bytes)
        .map(Some)
        .map_err(|_| Status::invalid_argument(format!("the {field} id has {} bytes", bytes.len())))
}

#[cfg(test)]
mod tests;
