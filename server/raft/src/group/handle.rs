//! [`GroupHandle`], the public interface to the Raft group.

mod relay;

use std::{
    collections::BTreeMap,
    future::Future,
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use krakend_domain::{
    ClusterEvent, ClusterState, Command, ManagerSecrets, SecretId, VoterCapacity,
};
use krakend_proto::{manager::manager_peer_server::ManagerPeerServer, tls::ReloadableTls};
use krakend_storage::{HistogramSnapshot, ManagerIdentity};
use tokio::{
    net::TcpListener,
    sync::{broadcast, watch},
};
use uuid::Uuid;

use super::{
    Alarm, AppliedProposal, ClockStatus, DiskStats, GroupConfig, GroupInner, GroupStatus,
    LeadershipConfirmationCounts, LeadershipStatus, ReplicationLag, StateView, serve,
};
use crate::{
    error::{FormGroupError, MembershipError, OpenError, ProposeError, ReadError, ServeError},
    network::{MembershipChange, PeerCertVerifier, PeerService},
    offline::BackupSource,
    rt::Instant,
    types::{ManagerNode, MemberId},
};

/// A handle to this manager's Raft instance. Clones refer to the same instance.
#[derive(Clone, Debug)]
pub struct GroupHandle {
    inner: Arc<GroupInner>,
}

impl GroupHandle {
    /// Opens the data directory and starts Raft. `clock` gives UTC in milliseconds.
    pub async fn open(
        config: GroupConfig,
        tls: Option<ReloadableTls>,
        clock: impl Fn() -> u64 + Send + Sync + 'static,
    ) -> Result<Self, OpenError> {
        let inner = GroupInner::open(config, tls, Arc::new(clock)).await?;
        Ok(Self { inner })
    }

    /// Starts Raft on storage that a simulation has opened.
    #[cfg(test)]
    pub(crate) async fn simulated(
        config: GroupConfig,
        opened: super::OpenedStorage,
        clock: crate::network::WallClock,
    ) -> Result<Self, OpenError> {
        let dialer = crate::network::PeerDialer::new(None);
        let inner = GroupInner::start(config, opened, dialer, clock).await?;
        Ok(Self { inner })
    }

    /// Disables pre-vote on this manager.
    #[cfg(test)]
    pub(crate) fn skip_pre_vote(&self) {
        self.inner.raft.runtime_config().pre_vote(false);
    }

    /// Returns a copy of the applied state, with its log position and membership.
    #[cfg(test)]
    pub(crate) fn applied_state(&self) -> crate::store::AppliedState {
        self.inner.shared.read().clone()
    }

    /// Subscribes to openraft's server metrics, which include the current leader.
    #[cfg(test)]
    pub(crate) fn metrics(
        &self,
    ) -> openraft::type_config::alias::WatchReceiverOf<
        crate::types::TypeConfig,
        openraft::metrics::RaftServerMetrics<crate::types::TypeConfig>,
    > {
        self.inner.raft.server_metrics()
    }

    /// Returns this manager's persistent identity.
    pub fn identity(&self) -> ManagerIdentity {
        self.inner.local.identity()
    }

    /// Returns the group's id, once this manager belongs to a group.
    pub fn group_id(&self) -> Option<Uuid> {
        self.inner.group_id()
    }

    /// Returns the gRPC service for port 7001. `verify` checks each caller's certificate; if it is `None`, all callers are
    /// trusted.
    pub fn service(&self, verify: Option<PeerCertVerifier>) -> ManagerPeerServer<PeerService> {
        serve::service(&self.inner, verify)
    }

    /// Serves port 7001 until `shutdown` resolves. Uses mutual TLS if the group was opened with TLS.
    pub async fn serve(
        &self,
        listener: TcpListener,
        verify: Option<PeerCertVerifier>,
        shutdown: impl Future<Output = ()> + Send,
    ) -> Result<(), ServeError> {
        serve::serve(&self.inner, listener, verify, shutdown).await
    }

    /// Forms the group with `peers` (`host:port`, including this manager), or joins their existing group. Returns when this
    /// manager is a member. May be cancelled and called again. Port 7001 must be served in the meantime.
    pub async fn form(&self, peers: &[String], expect: usize) -> Result<(), FormGroupError> {
        self.inner.form(peers, expect).await
    }

    /// Describes, for operators, what [`Self::form`] is waiting for. Returns `None` before its first attempt and once this
    /// manager is a member.
    pub fn waiting_reason(&self) -> Option<String> {
        self.inner.waiting_reason.borrow().clone()
    }

    /// Proposes a command and waits until it is committed and applied, forwarding it to the leader if necessary. The leader adds
    /// the timestamp.
    pub async fn propose(
        &self,
        command: Command,
        deadline: Instant,
    ) -> Result<AppliedProposal, ProposeError> {
        self.inner.propose(command, deadline).await
    }

    /// Proposes a command that this manager decided on as the leader of `term`. The command is never forwarded, because a new
    /// leader makes its own decisions.
    ///
    /// # Errors
    /// [`ProposeError::NoLeader`] if this manager is no longer the leader, or leads a later term. Nothing was written in that
    /// case.
    pub async fn propose_as_leader(
        &self,
        term: u64,
        command: Command,
        deadline: Instant,
    ) -> Result<AppliedProposal, ProposeError> {
        self.inner.propose_as_leader(term, command, deadline).await
    }

    /// Returns a state that contains every write acknowledged by any manager before this call.
    pub async fn linearizable(&self, deadline: Instant) -> Result<StateView, ReadError> {
        self.inner.linearizable(deadline).await
    }

    /// Returns the local state without contacting the leader, so it may be out of date.
    pub fn stale(&self) -> StateView {
        self.inner.stale()
    }

    /// Runs a closure on the local state without copying it. The closure must be quick, because it blocks the state machine.
    pub fn inspect<T>(&self, inspect: impl FnOnce(&ClusterState) -> T) -> T {
        inspect(&self.inner.shared.read().state)
    }

    /// Returns an immutable copy of the local state for a backup. After [`Self::linearizable`], the copy is at least as recent as
    /// that read.
    pub fn backup_source(&self) -> BackupSource {
        BackupSource::new(self.inner.shared.read().clone())
    }

    /// Returns the managers' clock offsets, and whether this manager's clock is accurate enough to timestamp entries.
    pub fn clocks(&self) -> ClockStatus {
        self.inner.clock_status()
    }

    /// Returns the feature level that each manager is known to support. A leader knows it for every reachable member.
    pub fn supported_levels(&self) -> BTreeMap<Uuid, u32> {
        let supported = self.inner.local.supported();
        supported.into_iter().map(|(id, it)| (id.0, it)).collect()
    }

    /// Sets the ids of the group secrets that this manager holds (newest first) and uses. They are reported in its responses to
    /// peers.
    pub fn set_secrets(&self, holds: &[SecretId], uses: SecretId) {
        self.inner.set_secrets(holds, uses);
    }

    /// Returns the group secrets that each manager is known to hold. A leader knows them for every reachable member.
    pub fn secret_holders(&self) -> Vec<ManagerSecrets> {
        self.inner.secret_holders()
    }

    /// Returns the group secret that each manager is known to use.
    pub fn secrets_used(&self) -> BTreeMap<Uuid, SecretId> {
        self.inner.secrets_used()
    }

    pub fn status(&self) -> GroupStatus {
        self.inner.status()
    }

    /// Like [`Self::status`], but adds the members' replication progress and reachability, if the leader provides them within
    /// `timeout`.
    pub async fn observed_status(&self, timeout: Duration) -> GroupStatus {
        self.inner.observed_status(timeout).await
    }

    /// Returns each member's replication lag. Empty unless this manager is the leader.
    pub async fn replication_lags(&self) -> Vec<ReplicationLag> {
        self.inner.replication_lags().await
    }

    /// Returns the durations of the log's fsyncs since startup.
    pub fn fsync_durations(&self) -> HistogramSnapshot {
        self.inner.log.sync_durations()
    }

    /// Returns the latencies of the proposals that this manager has handled as leader since startup, from arrival until committed
    /// and applied. Excludes proposals that timed out.
    pub fn commit_durations(&self) -> HistogramSnapshot {
        self.inner.commits.snapshot()
    }

    /// Returns the uncompressed size of the state's records as last written to disk.
    pub fn state_bytes(&self) -> u64 {
        self.inner.write_behind.bytes()
    }

    /// Returns the free disk space and the newest snapshot. The values are cached for about a second.
    pub fn disk(&self) -> DiskStats {
        *self.inner.disk.borrow()
    }

    /// Returns each voter with its memory and disk space. A leader knows them for every voter that has responded.
    pub fn voter_capacities(&self) -> Vec<VoterCapacity> {
        let local = &self.inner.local;
        let voters = self
            .status()
            .members
            .into_iter()
            .filter(|member| member.voter);
        let with_capacity = voters.map(|voter| VoterCapacity {
            capacity: if voter.id == local.id().0 {
                local.capacities.own()
            } else {
                local.capacities.of_peer(MemberId(voter.id))
            },
            name: voter.node.name,
        });
        with_capacity.collect()
    }

    /// Returns how many changes of leader or term this manager has seen since startup.
    pub fn leader_changes(&self) -> u64 {
        self.inner.leader_changes.load(Ordering::Relaxed)
    }

    /// Returns how often this manager has confirmed its leadership since startup.
    pub fn confirmations(&self) -> LeadershipConfirmationCounts {
        self.inner.voter_connections.confirmations()
    }

    /// Returns this manager's active alarms.
    pub fn alarms(&self) -> Vec<Alarm> {
        self.inner.alarms.list()
    }

    /// Whether this manager's state was found to differ from the majority's, and so must not be trusted.
    pub fn is_quarantined(&self) -> bool {
        self.inner.is_quarantined()
    }

    /// Whether this manager has learnt, from a response to [`Self::announce`], that the group has removed it.
    pub fn is_removed(&self) -> bool {
        self.inner.local.is_removed()
    }

    /// Resolves when this manager is quarantined and a restart would rebuild its state. The process should then restart. Does not
    /// resolve if the last rebuild was less than an hour ago.
    pub async fn wants_rebuild(&self) {
        self.inner.wants_rebuild().await;
    }

    /// Runs the divergence check immediately instead of waiting for its interval. Does nothing unless this manager is the leader.
    pub async fn compare_states(&self) {
        if self.inner.is_leader() {
            self.inner.compare_states().await;
        }
    }

    /// Applies a command to this manager's state only, to simulate memory corruption. For tests.
    #[doc(hidden)]
    #[cfg(debug_assertions)]
    pub fn corrupt_state(&self, command: Command) {
        let entry = krakend_domain::LogEntry {
            time_ms: 0,
            command,
        };
        let mut current = self.inner.shared.write();
        let outcome = current.state.apply(0, &entry);
        current.unwritten.extend(outcome.changed);
        current.unwritten.is_dirty = true;
    }

    /// Quarantines this manager as if the leader had found its state to differ. For tests.
    #[doc(hidden)]
    pub async fn quarantine(&self) {
        self.inner
            .quarantine(self.inner.shared.applied_index())
            .await;
    }

    /// Subscribes to the index of the last applied entry, which is 0 initially.
    pub fn applied(&self) -> watch::Receiver<u64> {
        self.inner.shared.applied()
    }

    /// Subscribes to leadership changes.
    pub fn leadership(&self) -> watch::Receiver<LeadershipStatus> {
        self.inner.leadership.subscribe()
    }

    /// Subscribes to the events of each applied entry. A subscriber that falls 4096 entries behind loses events and receives a
    /// lag error.
    pub fn events(&self) -> broadcast::Receiver<(u64, Arc<Vec<ClusterEvent>>)> {
        self.inner.shared.events()
    }

    /// Adds a manager that receives the log and has no vote yet. Returns when it has caught up.
    pub async fn add_learner(
        &self,
        id: Uuid,
        store_id: Uuid,
        node: ManagerNode,
    ) -> Result<(), MembershipError> {
        let change = MembershipChange::AddLearner {
            id: MemberId(id),
            store_id,
            node,
        };
        self.inner.change(change).await
    }

    /// Promotes a learner to voter, once it is reachable and has caught up. If the deadline passes, the outcome is indeterminate.
    pub async fn promote(&self, id: Uuid, deadline: Instant) -> Result<(), MembershipError> {
        let change = MembershipChange::Promote(MemberId(id));
        self.inner.change_until(change, deadline).await
    }

    /// Removes a manager from the group.
    pub async fn remove(&self, id: Uuid, deadline: Instant) -> Result<(), MembershipError> {
        let change = MembershipChange::Remove(MemberId(id));
        self.inner.change_until(change, deadline).await
    }

    /// Makes another voter the leader.
    pub async fn transfer_leadership(
        &self,
        to: Uuid,
        deadline: Instant,
    ) -> Result<(), MembershipError> {
        let change = MembershipChange::Transfer(MemberId(to));
        self.inner.change_until(change, deadline).await
    }

    /// Completes a voter change that was interrupted in joint membership.
    pub async fn finish_joint(&self) -> Result<(), MembershipError> {
        self.inner.change(MembershipChange::FinishJoint).await
    }

    /// Writes a member's new names and addresses into the membership.
    pub async fn move_member(&self, id: Uuid, node: ManagerNode) -> Result<(), MembershipError> {
        let id = MemberId(id);
        self.inner.change(MembershipChange::Move { id, node }).await
    }

    /// Announces this manager's address to the managers at `addresses` (`host:port` of port 7001), and learns their addresses.
    /// Returns how many members responded.
    pub async fn announce(&self, addresses: &[String]) -> usize {
        self.inner.announce(addresses).await
    }

    /// Triggers a snapshot in the background, if there is enough disk space.
    pub async fn snapshot(&self) -> Result<(), MembershipError> {
        if let Some(reason) = self.inner.snapshot_space_error() {
            return Err(MembershipError::Refused(reason));
        }
        self.inner
            .raft
            .trigger()
            .snapshot()
            .await
            .map_err(|error| MembershipError::Refused(error.to_string()))
    }

    /// Transfers leadership if there is a successor, then stops. The data directory is unlocked on return.
    pub async fn shutdown(&self) {
        if self.inner.is_leader()
            && let Some(to) = self.inner.successor()
            && let Err(error) = self.inner.transfer(to).await
        {
            tracing::warn!(%error, "stopping as leader; the others will elect a new one");
        }
        self.inner.stop().await;
    }

    /// Stops at once, as a crash would. For tests.
    #[doc(hidden)]
    pub async fn crash(&self) {
        self.inner.stop().await;
    }

    /// Resolves once the connection that detects the leader's exit is established. For tests.
    #[doc(hidden)]
    pub async fn wait_for_leader_watch(&self) {
        let mut watched_leader = self.inner.watched_leader.subscribe();
        let _ = watched_leader.wait_for(Option::is_some).await;
    }

    /// Resolves with the reason when Raft has failed fatally. The process should then exit and be restarted.
    pub async fn fatal(&self) -> String {
        let mut fault = self.inner.fault.subscribe();
        let result = fault.wait_for(Option::is_some).await;
        let reason = result.ok().and_then(|reason| reason.clone());
        match reason {
            Some(reason) => reason,
            None => std::future::pending().await,
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    async fn open(dir: &std::path::Path) -> GroupHandle {
        let node = ManagerNode {
            name: "one".into(),
            raft_address: "127.0.0.1:1".into(),
            node_address: "127.0.0.1:1".into(),
            http_address: "127.0.0.1:1".into(),
        };
        let config = GroupConfig::new(dir.join("data"), node);
        let opened = GroupHandle::open(config, None, || 0).await;
        opened.expect("opened")
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn a_panic_inside_raft_is_fatal_and_a_stop_is_not() {
        let dir = tempfile::tempdir().expect("a directory");
        let group = open(dir.path()).await;
        group.inner.stop().await;
        assert_eq!(*group.inner.fault.borrow(), None);
        drop(group);

        let dir = tempfile::tempdir().expect("a directory");
        let group = open(dir.path()).await;
        let state = group.inner.raft.with_raft_state(|state| {
            assert!(state.log_ids.last().is_some(), "on purpose");
        });
        state.await.expect_err("nobody is left to answer");
        let reason = tokio::time::timeout(Duration::from_secs(30), group.fatal()).await;
        let reason = reason.expect("noticed");
        assert!(reason.contains("panicked"), "{reason}");
        group.inner.stop().await;
    }
}
