//! Questions to the state.

use std::sync::Arc;

use imbl::{OrdMap, Vector};
use uuid::Uuid;

use super::{ClusterMeta, ClusterState, FleetRecord};
use crate::{
    BackupStatus, ClockHold, ClusterEvent, Digest, FleetName, FormerGroup, GossipBlockage,
    IdempotencyRecord, JoinTokenRecord, LicenseRecord, LicenseState, LicenseStatus,
    LicenseTracking, ManagerId, ManagerRecord, Millis, NodeCertificate, NodeId, NodeRecord,
    SampleSummary, SecretRecord, TokenId, TokenRecord, TokenRole, TokenScope, VersionRecord,
    WatchTopic, advance_time,
};

impl ClusterState {
    pub fn meta(&self) -> &ClusterMeta {
        &self.meta
    }

    pub fn nodes(&self) -> impl Iterator<Item = &NodeRecord> {
        self.nodes.values()
    }

    /// The nodes of one fleet, without a look at the others.
    pub fn nodes_of<'s>(&'s self, fleet: &FleetName) -> impl Iterator<Item = &'s NodeRecord> {
        self.nodes.of_fleet(fleet)
    }

    /// Whether the fleet has a node that counts time-outs. Windows hold a zero where nobody did.
    pub fn counts_timeouts(&self, fleet: &FleetName) -> bool {
        self.nodes_of(fleet)
            .any(|node| node.gateway.counts_timeouts())
    }

    pub fn node(&self, id: NodeId) -> Option<&NodeRecord> {
        self.nodes.get(&id)
    }

    /// Newest samples of a node in short, oldest first.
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

    /// What the next publication builds on. Nodes may serve another: see [`Self::order`].
    pub fn newest_version(&self, fleet: &FleetName) -> Option<&Arc<VersionRecord>> {
        self.version(fleet, self.fleets.get(fleet)?.newest)
    }

    pub fn version(&self, fleet: &FleetName, number: u64) -> Option<&Arc<VersionRecord>> {
        self.versions.get(fleet)?.get(&number)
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
        // The document of an older one with the same content may outlive this one's.
        match newest.has_document() {
            true => Some(newest),
            false => matching.find(|it| it.has_document()).or(Some(newest)),
        }
    }

    /// A fleet's versions, newest first.
    pub fn versions(&self, fleet: &FleetName) -> impl Iterator<Item = &Arc<VersionRecord>> {
        let versions = self.versions.get(fleet).into_iter();
        versions.flat_map(|versions| versions.values().rev())
    }

    pub fn license(&self) -> Option<&LicenseRecord> {
        self.license.as_ref()
    }

    /// Where the licence stands; while a jump of the clock is held, where it stood before.
    pub fn license_status(&self, now: Millis) -> LicenseStatus {
        let now = self.decision_time(now);
        LicenseStatus::at(self.license.as_ref().map(|license| &license.claims), now)
    }

    /// Seats that count against the limit.
    pub fn seats_used(&self, now: Millis) -> u32 {
        self.nodes.seats_taken(self.decision_time(now))
    }

    pub fn token(&self, id: TokenId) -> Option<&TokenRecord> {
        self.tokens.get(&id)
    }

    /// What narrows a token's role, if anything.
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

    /// The token's name and role while it is valid.
    pub fn authenticate(&self, sha256: &Digest, now: Millis) -> Option<(&TokenRecord, TokenRole)> {
        let token = self.tokens.values().find(|token| token.sha256 == *sha256)?;
        let valid = token.expires_ms.is_none_or(|expires| now < expires);
        valid.then_some((token, token.role))
    }

    /// The groups that this state has been, oldest first.
    pub fn lineage(&self) -> impl Iterator<Item = &FormerGroup> {
        self.lineage.iter()
    }

    pub fn backup(&self) -> &BackupStatus {
        &self.backup
    }

    /// Newest first.
    pub fn events(&self) -> impl Iterator<Item = &ClusterEvent> {
        self.events.iter().rev().map(|(_, event)| event.as_ref())
    }

    /// Events after `(index, position)`, oldest first. Complete unless [`Self::is_forgotten`].
    pub fn events_after(&self, after: (u64, u32)) -> impl Iterator<Item = &ClusterEvent> {
        use std::ops::Bound;
        let range = (Bound::Excluded(after), Bound::Unbounded);
        self.events.range(range).map(|(_, event)| event.as_ref())
    }

    /// Whether events after `index` are gone already, so that nobody can go on from there.
    pub fn has_pruned_events_after(&self, index: u64) -> bool {
        index < self.changes.events_pruned_through
    }

    /// Oldest index after which nothing has been forgotten.
    pub fn oldest_event_index(&self) -> u64 {
        self.changes.events_pruned_through
    }

    /// Log index of the last change of a topic; 0 before the first.
    pub fn modified_index(&self, topic: WatchTopic) -> u64 {
        self.changes.modified.get(&topic).copied().unwrap_or(0)
    }

    /// Which secret the group uses.
    pub fn secret(&self) -> &SecretRecord {
        &self.secret
    }

    /// The certificate that a node is known to have.
    pub fn certificate(&self, node_id: NodeId) -> Option<&NodeCertificate> {
        self.certificates.get(&node_id)
    }

    /// What was told of the licence, and who verified it.
    pub fn license_tracking(&self) -> &LicenseTracking {
        &self.license_tracking
    }

    /// Whether the licence has come to a state or a notice that was not told yet: a tick tells it.
    pub fn has_unreported_license_change(&self, now: Millis) -> bool {
        let status = self.license_status(now);
        let reported = self.meta.license_state.unwrap_or(LicenseState::Free);
        status.state != reported || status.notice_days != self.license_tracking.notified_days
    }

    /// What is wrong with a node's ways to the group.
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

    /// A jump of the clock that waits for an operator.
    pub fn clock_hold(&self) -> Option<&ClockHold> {
        self.clock.hold.as_ref()
    }

    /// Managers whose clocks are off, and how far ahead they were, in milliseconds.
    pub fn skewed_clocks(&self) -> &OrdMap<ManagerId, i64> {
        &self.clock.skewed
    }

    /// The first answer to an idempotency key that is not forgotten yet.
    pub fn idempotency_record(&self, key: &str) -> Option<&IdempotencyRecord> {
        self.idempotency.get(key).map(Arc::as_ref)
    }

    /// What the state's time would be with a stamp of `wall`: the clock to decide by, on every manager.
    pub fn time_at(&self, wall_ms: Millis) -> Millis {
        advance_time(self.meta.time_ms, self.clock.hold.as_ref(), wall_ms).now
    }

    /// The time for lease, licence and reap decisions: it stands still while a jump is held.
    pub fn decision_time(&self, now: Millis) -> Millis {
        self.clock.hold.as_ref().map_or(now, |hold| hold.from_ms)
    }
}
