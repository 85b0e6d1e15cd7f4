//! Read-only queries on the cluster state.

use std::sync::Arc;

use imbl::{OrdMap, Vector};
use uuid::Uuid;

use super::{ClusterMeta, ClusterState, FleetRecord};
use crate::{
    ActiveSecretRecord, BackupStatus, ClockHold, ClusterEvent, Digest, FleetName, FormerGroup,
    GossipBlockage, IdempotencyRecord, JoinTokenRecord, LicenseRecord, LicenseState, LicenseStatus,
    LicenseTracking, ManagerId, ManagerRecord, Millis, NodeCertificateInfo, NodeId, NodeRecord,
    SampleSummary, TokenId, TokenRecord, TokenRole, TokenScope, VersionRecord, WatchTopic,
    advance_time,
};

impl ClusterState {
    pub fn meta(&self) -> &ClusterMeta {
        &self.meta
    }

    pub fn nodes(&self) -> impl Iterator<Item = &NodeRecord> {
        self.nodes.values()
    }

    /// The nodes of one fleet, found through the fleet index.
    pub fn nodes_of<'s>(&'s self, fleet: &FleetName) -> impl Iterator<Item = &'s NodeRecord> {
        self.nodes.of_fleet(fleet)
    }

    /// Whether any node of the fleet counts backend timeouts. If none does, a timeout count of zero in the statistics means "not
    /// measured".
    pub fn counts_timeouts(&self, fleet: &FleetName) -> bool {
        self.nodes_of(fleet)
            .any(|node| node.gateway.counts_timeouts())
    }

    pub fn node(&self, id: NodeId) -> Option<&NodeRecord> {
        self.nodes.get(&id)
    }

    /// Summaries of a node's most recent samples, oldest first.
    pub fn recent_samples(&self, id: NodeId) -> Option<&Vector<SampleSummary>> {
        self.recent_samples.get(&id)
    }

    pub fn managers(&self) -> impl Iterator<Item = &ManagerRecord> {
        self.managers.values()
    }

    pub fn manager(&self, id: ManagerId) -> Option<&ManagerRecord> {
        self.managers.get(&id)
    }

    pub fn fleets(&self) -> impl Iterator<Item = &FleetRecord> {
        self.fleets.values()
    }

    pub fn fleet(&self, name: &FleetName) -> Option<&FleetRecord> {
        self.fleets.get(name)
    }

    /// The fleet's newest version, which is the parent of the next publication. Nodes may serve a different one; see
    /// [`Self::order`].
    pub fn newest_version(&self, fleet: &FleetName) -> Option<&Arc<VersionRecord>> {
        self.version(fleet, self.fleets.get(fleet)?.newest)
    }

    pub fn version(&self, fleet: &FleetName, number: u64) -> Option<&Arc<VersionRecord>> {
        self.versions.get(fleet, &number)
    }

    pub fn version_by_digest(
        &self,
        fleet: &FleetName,
        digest: &Digest,
    ) -> Option<&Arc<VersionRecord>> {
        let mut matching = self
            .versions(fleet)
            .filter(|version| version.digest == *digest);
        let newest = matching.next()?;
        // An older version with the same digest may still have its document after the newest one's was pruned.
        if newest.has_document() {
            Some(newest)
        } else {
            matching.find(|it| it.has_document()).or(Some(newest))
        }
    }

    /// A fleet's versions, newest first.
    pub fn versions(&self, fleet: &FleetName) -> impl Iterator<Item = &Arc<VersionRecord>> {
        self.versions.of(fleet).rev()
    }

    pub fn license(&self) -> Option<&LicenseRecord> {
        self.license.as_ref()
    }

    /// The licence status at `now`. While a forward jump of a leader's clock is unconfirmed, the time before that jump is used
    /// instead.
    pub fn license_status(&self, now: Millis) -> LicenseStatus {
        let now = self.decision_time(now);
        LicenseStatus::at(self.license.as_ref().map(|license| &license.claims), now)
    }

    /// The number of seats that count against the licence's node limit.
    pub fn seats_used(&self, now: Millis) -> u32 {
        self.nodes.seats_taken(self.decision_time(now))
    }

    pub fn token(&self, id: TokenId) -> Option<&TokenRecord> {
        self.tokens.get(&id)
    }

    /// The scope that restricts a token's role, if it has one.
    pub fn token_scope(&self, id: TokenId) -> Option<&TokenScope> {
        self.token_scopes.get(&id)
    }

    pub fn tokens(&self) -> impl Iterator<Item = &TokenRecord> {
        self.tokens.values()
    }

    pub fn join_token(&self, id: Uuid) -> Option<&JoinTokenRecord> {
        self.join_tokens.get(&id)
    }

    pub fn join_tokens(&self) -> impl Iterator<Item = &JoinTokenRecord> {
        self.join_tokens.values()
    }

    /// Looks up an API token by its hash, and returns it with its role unless it has expired.
    pub fn authenticate(&self, sha256: &Digest, now: Millis) -> Option<(&TokenRecord, TokenRole)> {
        let token = self.tokens.values().find(|token| token.sha256 == *sha256)?;
        let valid = token.expires_ms.is_none_or(|expires| now < expires);
        valid.then_some((token, token.role))
    }

    /// The former groups that this state belonged to, oldest first.
    pub fn lineage(&self) -> impl Iterator<Item = &FormerGroup> {
        self.lineage.iter()
    }

    pub fn backup(&self) -> &BackupStatus {
        &self.backup
    }

    /// All retained events, newest first.
    pub fn events(&self) -> impl Iterator<Item = &ClusterEvent> {
        self.events.iter().rev().map(|(_, event)| event.as_ref())
    }

    /// The events after `(index, position)`, oldest first. The result is complete unless [`Self::has_pruned_events_after`] is
    /// true for that index.
    pub fn events_after(&self, after: (u64, u32)) -> impl Iterator<Item = &ClusterEvent> {
        use std::ops::Bound;
        let range = (Bound::Excluded(after), Bound::Unbounded);
        self.events.range(range).map(|(_, event)| event.as_ref())
    }

    /// Whether events after `index` have been pruned, so that a stream cannot resume from there.
    pub fn has_pruned_events_after(&self, index: u64) -> bool {
        index < self.topics.events_pruned_through
    }

    /// The lowest log index after which all events are still retained.
    pub fn oldest_event_index(&self) -> u64 {
        self.topics.events_pruned_through
    }

    /// Log index of the last change of a topic; 0 before the first.
    pub fn modified_index(&self, topic: WatchTopic) -> u64 {
        self.topics.modified.get(&topic).copied().unwrap_or(0)
    }

    /// Identifies the group secret in use.
    pub fn secret(&self) -> &ActiveSecretRecord {
        &self.secret
    }

    /// The certificate that a node is known to have.
    pub fn certificate(&self, node_id: NodeId) -> Option<&NodeCertificateInfo> {
        self.certificates.get(&node_id)
    }

    /// The last licence expiry notice, and the managers' verification results.
    pub fn license_tracking(&self) -> &LicenseTracking {
        &self.license_tracking
    }

    /// Whether the licence has reached a state or an expiry threshold that has no event yet. The next tick emits that event.
    pub fn has_unreported_license_change(&self, now: Millis) -> bool {
        let status = self.license_status(now);
        let reported = self.meta.license_state.unwrap_or(LicenseState::Free);
        status.state != reported || status.notice_days != self.license_tracking.notified_days
    }

    /// Returns a record if the node has a session but gossip cannot reach it.
    pub fn gossip_blockage(&self, id: NodeId) -> Option<&GossipBlockage> {
        self.gossip_blockages.get(&id)
    }

    /// Whether a registration of this node would be given a seat: its own, or a free one.
    pub fn has_seat_for(&self, id: NodeId, now: Millis) -> bool {
        let decision_time = self.decision_time(now);
        let existing = self.nodes.get(&id);
        existing.is_some_and(|node| node.seat.is_taken(decision_time))
            || self.seats_used(now) < self.license_status(now).limits.max_nodes
    }

    /// The clock jump that awaits an operator's decision, if any.
    pub fn clock_hold(&self) -> Option<&ClockHold> {
        self.clock.hold.as_ref()
    }

    /// The managers whose clocks are skewed, and how far ahead each was, in milliseconds.
    pub fn skewed_clocks(&self) -> &OrdMap<ManagerId, i64> {
        &self.clock.skewed
    }

    /// The stored result for an idempotency key, unless it has been pruned.
    pub fn idempotency_record(&self, key: &str) -> Option<&IdempotencyRecord> {
        self.idempotency.get(key).map(Arc::as_ref)
    }

    /// Returns the time that the state would have after an entry timestamped `wall_ms`. Every manager bases its decisions on this
    /// time.
    pub fn time_at(&self, wall_ms: Millis) -> Millis {
        advance_time(self.meta.time_ms, self.clock.hold.as_ref(), wall_ms).now
    }

    /// The time to use for decisions on leases, the licence and node removal. It stands still while a forward jump of a leader's
    /// clock awaits an operator's confirmation.
    pub fn decision_time(&self, now: Millis) -> Millis {
        self.clock.hold.as_ref().map_or(now, |hold| hold.from_ms)
    }
}
