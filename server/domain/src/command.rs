//! The commands of the Raft log.

mod levels;
mod payloads;
mod wrappers;

use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::{
    AlarmEventKey, AuditActor, BackupReport, Digest, ExternalCheck, FileDrift, FleetName,
    GatewayKind, GossipKeyId, GossipKeyRecord, IncidentCommand, JoinTokenRecord, JudgeOptions,
    JudgeSettings, LicenseRecord, ManagerChange, ManagerId, Millis, NewEpoch, NodeCertificateInfo,
    NodeId, NodeLabels, NodeProfile, NodeState, NotificationCommand, RolloutAction, RolloutOptions,
    RolloutPolicy, RolloutStep, SampleStreamId, SecretId, StatisticsSample, TokenId, TokenRecord,
    TokenScope, UploadChunk,
};

pub use payloads::{ManagerRecord, NodeRegistration, RolloutRetry, VersionPublication};

/// The payload of a Raft log entry. The leader timestamps it, so that applying it never reads a clock.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct LogEntry {
    /// The leader's wall-clock time when it proposed the entry.
    pub time_ms: Millis,
    pub command: Command,
}

/// An uninhabited type, which makes [`Command::Reserved`] impossible to construct or decode.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub enum ReservedCommandSlot {}

/// Every way in which the cluster's state can change. Append variants at the end: the position is the wire format.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum Command {
    /// The first command of a group. It has no effect on a group that is already bootstrapped.
    Bootstrap {
        group_id: Uuid,
        first_token: TokenRecord,
    },
    /// Advances the state's time, which drives retention, seat reservations and licence expiry.
    Tick,
    /// Records a manager's name and addresses. Proposed after each start of that manager.
    RegisterManager(ManagerRecord),
    /// The first command that a new leader proposes.
    LeaderElected {
        manager_id: ManagerId,
        term: u64,
    },
    /// Spends one use of a join token, so that a new node can receive its certificate.
    EnrollNode {
        token_id: TokenId,
        secret_sha256: Digest,
        node_id: NodeId,
    },
    /// Registers a node at the start of its session: assigns a seat and renews the lease.
    RegisterNode(NodeRegistration),
    /// Renews the lease of a node that holds a seat.
    RenewLease {
        node_id: NodeId,
        until_ms: Millis,
    },
    /// Changes a node's life-cycle state, if the node is still in the state that the planner saw.
    SetNodeState {
        node_id: NodeId,
        from: NodeState,
        from_since_ms: Millis,
        to: NodeState,
        reason: String,
    },
    /// Removes a node. `hold_seat` is set after a clean stop by the operator, and reserves the node's seat for its return.
    /// Otherwise the removal is permanent.
    LeaveNode {
        node_id: NodeId,
        hold_seat: bool,
    },
    /// Records that a node applied or refused the version that it was ordered to serve.
    AcknowledgeVersion {
        node_id: NodeId,
        epoch: u64,
        generation: u64,
        number: u64,
        digest: Digest,
        /// Digest of the rendered file that the gateway received.
        rendered: Digest,
        /// The gateway's error message, if it refused the version.
        refusal: Option<String>,
    },
    Publish(VersionPublication),
    InstallLicense(LicenseRecord),
    RemoveLicense {
        by: String,
    },
    CreateToken(TokenRecord),
    RevokeToken {
        id: TokenId,
        by: String,
    },
    CreateJoinToken(JoinTokenRecord),
    /// Records a node's samples, deduplicated by stream and sequence number.
    RecordStatistics {
        node_id: NodeId,
        stream: SampleStreamId,
        samples: Vec<StatisticsSample>,
    },
    /// Runs `command`, unless a command with the same idempotency key was applied within the last 24 hours of log time.
    Idempotent {
        key: String,
        /// Digest of the request, used to detect a different request under the same key.
        request: Digest,
        command: Box<Command>,
    },
    /// Spends one use of a join token, so that a new manager can receive the group secret.
    EnrollManager {
        token_id: TokenId,
        secret_sha256: Digest,
    },
    /// Creates a fleet without any version.
    CreateFleet {
        name: FleetName,
        by: String,
    },
    /// Records a membership change that Raft's own membership entry has already made.
    ChangeManager {
        id: ManagerId,
        name: String,
        change: ManagerChange,
        /// The caller's name, or the reason if the change was automatic.
        by: String,
    },
    /// Continues the state under a new group id, after a restore or the recovery of a lost quorum. Never proposed: it is only
    /// applied offline, to a data directory that is not in use.
    BeginEpoch(NewEpoch),
    /// Records the result of a scheduled backup.
    ReportBackup(BackupReport),
    /// An operator confirms a clock jump: the state's time becomes this entry's timestamp.
    ConfirmClock {
        by: String,
    },
    /// An operator sets the state's time to this entry's timestamp, even if that is earlier.
    ResetClock {
        by: String,
    },
    /// Records that a manager's clock is skewed, or back in sync (`None`).
    ReportClock {
        manager_id: ManagerId,
        /// Milliseconds ahead of the voters' median.
        ahead_ms: Option<i64>,
    },
    /// Stores one chunk of a body that is too large for a single log entry.
    UploadChunk(UploadChunk),
    /// Publishes the body that was uploaded in chunks. `publication.body` is empty.
    PublishUpload {
        upload: Uuid,
        publication: VersionPublication,
    },
    /// Discards the chunks of an upload that will not be published.
    DropUpload {
        upload: Uuid,
    },
    /// Enables the commands and formats of this feature level. This is irreversible.
    RaiseFeatureLevel {
        level: u32,
        by: String,
    },
    /// Changes nothing. Every manager hashes its state at this entry, and the leader compares them.
    CheckState,
    /// Switches signing, sealing and certificate issuance to this group secret. Proposed only when every voter has the secret.
    UseSecret {
        id: SecretId,
        by: String,
    },
    /// Records which group secret's CA signed a node's certificate, and when it expires.
    RecordCertificate {
        node_id: NodeId,
        certificate: NodeCertificateInfo,
    },
    /// Records the result of a manager verifying the installed licence with its own key.
    ReportLicense {
        manager_id: ManagerId,
        /// SHA-256 of the licence token that the manager verified.
        license: Digest,
        /// The verification error, if any.
        problem: Option<String>,
    },
    /// Reserves the wire position of a command that no release ever wrote.
    Reserved(ReservedCommandSlot),
    /// Records that gossip cannot reach a node that has a session, or reaches it again.
    ReportGossip {
        node_id: NodeId,
        blocked: bool,
    },
    /// Adds a gossip key, which all members accept but none signs with yet.
    InstallGossipKey(GossipKeyRecord),
    /// Makes this the gossip signing key. `None` is the initial key.
    UseGossipKey {
        id: Option<GossipKeyId>,
        by: String,
    },
    /// Removes a gossip key, so that members stop accepting it. `None` is the initial key.
    RemoveGossipKey {
        id: Option<GossipKeyId>,
        by: String,
    },
    /// Records that a node has this revision of the gossip key ring.
    AcknowledgeKeyring {
        node_id: NodeId,
        revision: u64,
    },
    /// Sets the size limit for statistics windows, from the leader's settings.
    SetStatisticsLimit {
        max_bytes: u64,
        by: String,
    },
    /// Records that the per-minute statistics before `until_ms` were exported, along with the minutes in `late`, which had
    /// received late samples.
    ReportExport {
        until_ms: Millis,
        late: Vec<Millis>,
        /// Log index of the state from which the export was read.
        exported_index: u64,
    },
    /// Records the address of a node's own metrics endpoint.
    SetMetricsAddress {
        node_id: NodeId,
        address: String,
    },
    /// Runs `command` for a caller and writes it into the audit trail.
    Audited {
        actor: AuditActor,
        command: Box<Command>,
    },
    /// Adds an audit record for a manager's action that does not otherwise change the state.
    RecordAction {
        action: String,
        subject: String,
        after: Option<String>,
    },
    /// Creates an API token whose role is restricted by a scope.
    CreateScopedToken {
        record: TokenRecord,
        scope: TokenScope,
    },
    /// Drains a node so that it takes no new traffic, or undrains it. The node keeps its seat.
    DrainNode {
        node_id: NodeId,
        draining: bool,
        by: String,
    },
    /// Records the result of a requested restart of a node's gateway.
    ReportRestart {
        node_id: NodeId,
        by: String,
        /// The error, if the restart failed. The previous gateway then keeps serving.
        problem: Option<String>,
    },
    /// Records that a gateway's file differs from what its node wrote, or matches again (`None`).
    ReportDrift {
        node_id: NodeId,
        drift: Option<FileDrift>,
    },
    /// Drops the documents of a fleet's versions, except the newest `keep` and those still needed.
    PruneVersions {
        fleet: FleetName,
        keep: u32,
    },
    /// Removes a fleet that has no nodes, along with its versions and join tokens.
    RemoveFleet {
        name: FleetName,
        by: String,
    },
    /// A node leaves, either for a clean stop (`hold_seat`) or permanently. `until_ms` identifies the returned lease, so a
    /// delayed command cannot remove a node that has registered again.
    ReturnLease {
        node_id: NodeId,
        until_ms: Millis,
        hold_seat: bool,
    },
    /// Creates the fleet if it does not exist, and declares which gateway its nodes run. Until the fleet has nodes, documents are
    /// validated for that gateway.
    DeclareFleet {
        name: FleetName,
        gateway: GatewayKind,
        by: String,
    },
    /// Emits the event for an alarm that was raised, described by `message`, or cleared (`None`).
    ReportAlarmEvent {
        key: AlarmEventKey,
        message: Option<String>,
    },
    /// Publishes a version with rollout options. If `upload` is set, its chunks hold the body.
    PublishWith {
        publication: VersionPublication,
        upload: Option<Uuid>,
        options: Box<RolloutOptions>,
        /// For a bundle, the digests of its files, which must already be stored.
        files: Option<Vec<Digest>>,
    },
    /// Sets a fleet's rollout policy, or removes it (`None`).
    SetPolicy {
        fleet: FleetName,
        policy: Option<RolloutPolicy>,
        by: String,
    },
    /// Freezes a fleet, or unfreezes it if `reason` is `None`.
    SetFreeze {
        fleet: FleetName,
        reason: Option<String>,
        by: String,
    },
    /// Starts a rollout that switches a fleet to `gateway`, or restarts its gateways (`None`).
    BeginRollout {
        fleet: FleetName,
        gateway: Option<GatewayKind>,
        options: Box<RolloutOptions>,
        by: String,
    },
    /// Applies an operator's or a pipeline's action, such as pause or abort, to a rollout.
    SteerRollout {
        fleet: FleetName,
        id: u64,
        action: RolloutAction,
        by: String,
        attended: bool,
    },
    /// Applies the planner's next step, if the rollout is still at this revision.
    AdvanceRollout {
        fleet: FleetName,
        id: u64,
        revision: u64,
        step: Box<RolloutStep>,
    },
    SetLabels {
        node_id: NodeId,
        labels: NodeLabels,
    },
    /// Stores a compressed bundle file. If `upload` is set, its chunks hold the body.
    StoreFile {
        fleet: FleetName,
        sha256: Digest,
        body: bytes::Bytes,
        upload: Option<Uuid>,
    },
    /// Replaces a node's capabilities and overrides.
    SetNodeProfile {
        node_id: NodeId,
        profile: NodeProfile,
    },
    /// Registers a node together with its profile, so that an ephemeral node is never recorded as a permanent one.
    RegisterNodeWith {
        registration: NodeRegistration,
        profile: NodeProfile,
    },
    /// Records as an event that a manager refused to enrol a machine.
    ReportRefusedEnrollment {
        message: String,
    },
    /// Removes a node, and rejects its certificates for ever. The node need not have a record.
    RevokeNode {
        node_id: NodeId,
    },
    /// Runs `command`. If that command starts a rollout, the rollout uses these judge options.
    WithJudgeOptions {
        options: Box<JudgeOptions>,
        command: Box<Command>,
    },
    SetJudgeSettings {
        fleet: FleetName,
        settings: JudgeSettings,
        by: String,
    },
    /// Sets one of a fleet's external checks, or removes it (`None`).
    SetExternalCheck {
        fleet: FleetName,
        name: String,
        check: Option<Box<ExternalCheck>>,
        by: String,
    },
    RetryRollout(Box<RolloutRetry>),
    Incident(Box<IncidentCommand>),
    Notification(Box<NotificationCommand>),
    Access(Box<crate::AccessCommand>),
    /// Like `RecordStatistics`, in a fraction of its size.
    RecordSamples {
        node_id: NodeId,
        stream: SampleStreamId,
        samples: Vec<crate::CompactSample>,
    },
    /// Sets the budget that the leader has planned.
    SetBudget(Box<crate::StateBudget>),
    /// An admin allows a lower budget to cut the statistics down to this size.
    ConfirmBudget {
        statistics_bytes: u64,
    },
    Identity(Box<crate::IdentityCommand>),
    /// Adds a read, a sign-in or a refusal to its audit trail.
    RecordRequest(Box<crate::ObservedRequest>),
    /// Enforces a fleet's policy, or stops enforcing it (`None`).
    SetEnforcement {
        fleet: FleetName,
        enforcement: Option<crate::PolicyEnforcement>,
        by: String,
    },
    /// Runs `command` only if the resource has this revision, or does not exist (`None`).
    Conditional {
        resource: crate::ResourceKey,
        revision: Option<Digest>,
        command: Box<Command>,
    },
    /// Runs an admin's audited `command` as if the fleet's policy were not enforced.
    Overriding {
        reason: String,
        command: Box<Command>,
    },
    Alerting(Box<crate::AlertingCommand>),
    Team {
        fleet: FleetName,
        command: Box<crate::TeamCommand>,
    },
    Change {
        fleet: FleetName,
        command: Box<crate::ChangeCommand>,
    },
    /// Replaces the conditions of these nodes.
    SetNodeConditions(Vec<(NodeId, crate::NodeConditions)>),
    RecordInputs {
        node_id: NodeId,
        reports: Vec<crate::InputReport>,
    },
    /// Sets whether a lost protection, or a lost input in use, needs a declaration.
    RequireDeclarations {
        fleet: FleetName,
        is_required: bool,
        by: String,
    },
    Promotion {
        fleet: FleetName,
        command: Box<crate::PromotionCommand>,
    },
    Catalog {
        fleet: FleetName,
        command: Box<crate::CatalogCommand>,
    },
    RecordCaSuccession(Box<crate::CaSuccession>),
    /// Sets and removes any number of resources, all or nothing.
    Apply(#[serde(with = "crate::table::extensible")] Box<crate::EditBatch>),
    /// Runs the command that this upload holds, which is too large for a log entry.
    Staged {
        upload: Uuid,
    },
}
