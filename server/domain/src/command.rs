//! The commands of the Raft log.

mod payloads;

use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::{
    AuditActor, BackupReport, ClusterIncident, Digest, ExternalCheck, FileDrift, FleetName,
    GatewayKind, GossipKeyId, GossipKeyRecord, INCIDENT_LEVEL, JUDGE_LEVEL, JoinTokenRecord,
    JudgeOptions, JudgeSettings, LicenseRecord, ManagerChange, ManagerId, Millis, NewEpoch,
    NodeCertificate, NodeId, NodeLabels, NodeProfile, NodeState, PROFILE_LEVEL, RELEASED_LEVEL,
    ROLLOUT_LEVEL, RolloutAction, RolloutOptions, RolloutPolicy, RolloutStep, SampleStreamId,
    SecretId, StatisticsSample, TokenId, TokenRecord, TokenScope, UploadChunk,
};

pub use payloads::{ManagerRecord, NodeRegistration, RolloutRetry, VersionPublication};

/// What a Raft log entry carries. The leader stamps it; nobody reads a clock afterwards.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct LogEntry {
    /// The leader's clock when it proposed.
    pub time_ms: Millis,
    pub command: Command,
}

/// Of this there is nothing, so it cannot be read.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub enum UnreleasedCommand {}

/// Every way in which the cluster's state can change. Append variants at the end: the position is the wire format.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum Command {
    /// First command of a group. Applying it to a group that has begun changes nothing.
    Bootstrap {
        group_id: Uuid,
        first_token: TokenRecord,
    },
    /// Lets time pass: retention, seats held for a while, licence dates.
    Tick,
    /// A manager tells its names and addresses after each start.
    RegisterManager(ManagerRecord),
    /// The first thing that a new leader writes.
    LeaderElected {
        manager_id: ManagerId,
        term: u64,
    },
    /// Spends one use of a join token for a node's certificate.
    EnrollNode {
        token_id: TokenId,
        secret_sha256: Digest,
        node_id: NodeId,
    },
    /// A node's session begins: takes a seat, and renews the lease.
    RegisterNode(NodeRegistration),
    /// Renews the lease of a node that holds a seat.
    RenewLease {
        node_id: NodeId,
        until_ms: Millis,
    },
    /// Moves a node in its life cycle, when it still is where the planner saw it.
    SetNodeState {
        node_id: NodeId,
        from: NodeState,
        from_since_ms: Millis,
        to: NodeState,
        reason: String,
    },
    /// A clean stop by the operator (`hold_seat`), or a removal for good.
    LeaveNode {
        node_id: NodeId,
        hold_seat: bool,
    },
    /// What a node did with an order.
    AcknowledgeVersion {
        node_id: NodeId,
        epoch: u64,
        generation: u64,
        number: u64,
        digest: Digest,
        /// Digest of the file as the gateway got it.
        rendered: Digest,
        /// The gateway's own words when it refused.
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
    /// A node's samples, each exactly once by stream and sequence.
    RecordStatistics {
        node_id: NodeId,
        stream: SampleStreamId,
        samples: Vec<StatisticsSample>,
    },
    /// Runs `command` unless the same key has run it within the last 24 hours of log time.
    Idempotent {
        key: String,
        /// Digest of what was asked, so that another request under the same key is noticed.
        request: Digest,
        command: Box<Command>,
    },
    /// Spends one use of a join token for the group secret.
    EnrollManager {
        token_id: TokenId,
        secret_sha256: Digest,
    },
    /// A fleet that has no version yet.
    CreateFleet {
        name: FleetName,
        by: String,
    },
    /// Tells that the membership was changed; Raft's own entry has done it.
    ChangeManager {
        id: ManagerId,
        name: String,
        change: ManagerChange,
        /// Who, or why where nobody asked.
        by: String,
    },
    /// Ends a group and goes on as another, after a restore or the recovery of a lost quorum. Only ever applied to
    /// a data directory that no manager uses, never proposed.
    BeginEpoch(NewEpoch),
    /// A leader tells what came of a scheduled backup.
    ReportBackup(BackupReport),
    /// An operator says that a jump of the clock was right: the time becomes this entry's stamp.
    ConfirmClock {
        by: String,
    },
    /// An operator sets the time to this entry's stamp, also back.
    ResetClock {
        by: String,
    },
    /// The leader noticed that a manager's clock is off, or right again (`None`).
    ReportClock {
        manager_id: ManagerId,
        /// Milliseconds ahead of the voters' median.
        ahead_ms: Option<i64>,
    },
    /// A piece of a body that is too large for one entry.
    UploadChunk(UploadChunk),
    /// Publishes the body whose pieces are staged; the publication's own is empty.
    PublishUpload {
        upload: Uuid,
        publication: VersionPublication,
    },
    /// Forgets pieces that will not be published.
    DropUpload {
        upload: Uuid,
    },
    /// From now on commands and formats of this level may be used; there is no way back.
    RaiseFeatureLevel {
        level: u32,
        by: String,
    },
    /// Changes nothing. Every manager takes the hash of its state at this entry, and the leader compares them.
    CheckState,
    /// From now on this group secret signs, seals and certifies. Proposed only while every voter holds it.
    UseSecret {
        id: SecretId,
        by: String,
    },
    /// What a node's certificate stands on, and when it ends.
    RecordCertificate {
        node_id: NodeId,
        certificate: NodeCertificate,
    },
    /// What a manager found when it verified the installed licence with its own key.
    ReportLicense {
        manager_id: ManagerId,
        /// SHA-256 of the token that it verified.
        license: Digest,
        /// Why it does not verify there.
        problem: Option<String>,
    },
    /// Keeps the place of a command that no release wrote.
    Reserved(UnreleasedCommand),
    /// A node has a session, but gossip does not reach it, or does again.
    ReportGossip {
        node_id: NodeId,
        blocked: bool,
    },
    /// Another gossip key: all accept it, nobody signs with it yet.
    InstallGossipKey(GossipKeyRecord),
    /// From now on this key signs; `None` is the initial one.
    UseGossipKey {
        id: Option<GossipKeyId>,
        by: String,
    },
    /// Nobody accepts this key any more; `None` is the initial one.
    RemoveGossipKey {
        id: Option<GossipKeyId>,
        by: String,
    },
    /// A node holds this revision of the gossip key ring.
    AcknowledgeKeyring {
        node_id: NodeId,
        revision: u64,
    },
    /// The room that windows of statistics have, as the leader's settings say.
    SetStatisticsLimit {
        max_bytes: u64,
        by: String,
    },
    /// Minutes of statistics before this, and these late ones, were passed on to another system.
    ReportExport {
        until_ms: Millis,
        late: Vec<Millis>,
        /// Log index of the state that was passed on.
        exported_index: u64,
    },
    /// Where a node's own figures can be read.
    SetMetricsAddress {
        node_id: NodeId,
        address: String,
    },
    /// Runs `command` for a caller and writes it into the audit trail.
    Audited {
        actor: AuditActor,
        command: Box<Command>,
    },
    /// Changes nothing but the audit trail: what a manager did that is not in the state.
    RecordAction {
        action: String,
        subject: String,
        after: Option<String>,
    },
    /// An API token that may not do all that its role may.
    CreateScopedToken {
        record: TokenRecord,
        scope: TokenScope,
    },
    /// A node shall take no new traffic, or take it again. It keeps its seat.
    DrainNode {
        node_id: NodeId,
        draining: bool,
        by: String,
    },
    /// What came of a restart of a node's gateway that somebody asked for.
    ReportRestart {
        node_id: NodeId,
        by: String,
        /// Why it was not restarted; what served before serves on.
        problem: Option<String>,
    },
    /// A gateway's file is not what its node wrote, or is so again.
    ReportDrift {
        node_id: NodeId,
        drift: Option<FileDrift>,
    },
    /// Drops the documents of a fleet's old versions: all but the newest `keep`, and but those that a node needs.
    PruneVersions {
        fleet: FleetName,
        keep: u32,
    },
    /// Ends a fleet that has no nodes, with its versions and join tokens.
    RemoveFleet {
        name: FleetName,
        by: String,
    },
    /// A node's goodbye: a clean stop (`hold_seat`), or a leave for good. It names the lease that the node gives back by its
    /// end: who has got another one since has come back, and is not sent away by it.
    ReturnLease {
        node_id: NodeId,
        until_ms: Millis,
        hold_seat: bool,
    },
    /// Makes a fleet if there is none of this name, and says which gateway its nodes run: until it has some, documents are judged by
    /// that.
    DeclareFleet {
        name: FleetName,
        gateway: GatewayKind,
        by: String,
    },
    /// A trouble has begun, with this description, or it has ended.
    ReportIncident {
        incident: ClusterIncident,
        message: Option<String>,
    },
    /// A publication whose author says how it is to be rolled out. With `upload` its body is in staged pieces.
    PublishWith {
        publication: VersionPublication,
        upload: Option<Uuid>,
        options: Box<RolloutOptions>,
        /// Of a bundle; they are stored already.
        files: Option<Vec<Digest>>,
    },
    /// `None` removes it.
    SetPolicy {
        fleet: FleetName,
        policy: Option<RolloutPolicy>,
        by: String,
    },
    /// `None` ends the freeze.
    SetFreeze {
        fleet: FleetName,
        reason: Option<String>,
        by: String,
    },
    /// Changes a fleet's nodes to this gateway, or restarts their gateways.
    BeginRollout {
        fleet: FleetName,
        gateway: Option<GatewayKind>,
        options: Box<RolloutOptions>,
        by: String,
    },
    /// What a person or a pipeline wants of a rollout.
    SteerRollout {
        fleet: FleetName,
        id: u64,
        action: RolloutAction,
        by: String,
        attended: bool,
    },
    /// The planner's next step, if the rollout is still at this revision.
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
    /// A file for a bundle, compressed. With `upload` it is in staged pieces.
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
    /// Gives these options to the rollout that `command` begins, if it begins one.
    WithJudgeOptions {
        options: Box<JudgeOptions>,
        command: Box<Command>,
    },
    SetJudgeSettings {
        fleet: FleetName,
        settings: JudgeSettings,
        by: String,
    },
    /// `None` removes it.
    SetExternalCheck {
        fleet: FleetName,
        name: String,
        check: Option<Box<ExternalCheck>>,
        by: String,
    },
    RetryRollout(Box<RolloutRetry>),
}

impl Command {
    /// The feature level from which on every voter can apply it. A leader proposes it only from then on.
    pub fn needs_level(&self) -> u32 {
        match self {
            Self::SetNodeProfile { .. }
            | Self::RegisterNodeWith { .. }
            | Self::RevokeNode { .. }
            | Self::ReportRefusedEnrollment { .. } => PROFILE_LEVEL,
            Self::WithJudgeOptions { .. }
            | Self::SetJudgeSettings { .. }
            | Self::SetExternalCheck { .. }
            | Self::RetryRollout(_) => JUDGE_LEVEL,
            Self::AdvanceRollout { step, .. } => step.needs_level(),
            Self::PublishWith { options, .. } | Self::BeginRollout { options, .. } => {
                options.policy.needs_level()
            }
            Self::SetPolicy { policy, .. } => policy
                .as_ref()
                .map_or(ROLLOUT_LEVEL, RolloutPolicy::needs_level),
            Self::DeclareFleet { .. } => 11,
            Self::ReportIncident { .. } => INCIDENT_LEVEL,
            Self::SetFreeze { .. }
            | Self::SteerRollout { .. }
            | Self::SetLabels { .. }
            | Self::StoreFile { .. } => ROLLOUT_LEVEL,
            Self::ConfirmClock { .. }
            | Self::ResetClock { .. }
            | Self::ReportClock { .. }
            | Self::UseSecret { .. }
            | Self::RecordCertificate { .. }
            | Self::RenewLease { .. }
            | Self::ReportLicense { .. }
            | Self::ReportGossip { .. }
            | Self::InstallGossipKey(_)
            | Self::UseGossipKey { .. }
            | Self::RemoveGossipKey { .. }
            | Self::AcknowledgeKeyring { .. }
            | Self::SetStatisticsLimit { .. }
            | Self::ReportExport { .. }
            | Self::SetMetricsAddress { .. }
            | Self::RecordAction { .. }
            | Self::CreateScopedToken { .. }
            | Self::DrainNode { .. }
            | Self::ReportRestart { .. }
            | Self::ReportDrift { .. }
            | Self::PruneVersions { .. }
            | Self::RemoveFleet { .. }
            | Self::ReturnLease { .. } => RELEASED_LEVEL,
            Self::Audited { command, .. } => command.needs_level().max(RELEASED_LEVEL),
            Self::Idempotent { command, .. } => command.needs_level(),
            // What a group writes while it forms. Raising is how it gets to all the rest.
            _ => 1,
        }
    }

    /// Whether it is the operator's word on the clock, which no jump rule holds up.
    pub(crate) fn sets_clock(&self) -> bool {
        match self {
            Self::ConfirmClock { .. } | Self::ResetClock { .. } | Self::BeginEpoch(_) => true,
            Self::Idempotent { command, .. } | Self::Audited { command, .. } => {
                command.sets_clock()
            }
            _ => false,
        }
    }

    /// What it publishes, in whichever form.
    pub fn publication(&self) -> Option<&VersionPublication> {
        match self.without_judge_options() {
            Self::Publish(publication)
            | Self::PublishUpload { publication, .. }
            | Self::PublishWith { publication, .. } => Some(publication),
            _ => None,
        }
    }

    /// As [`Self::plain`], and without the judge's options.
    pub fn without_judge_options(&self) -> &Self {
        match self.unwrapped() {
            Self::WithJudgeOptions { command, .. } => command.unwrapped(),
            command => command,
        }
    }

    /// Wraps the command only if there are options, because that needs a higher feature level.
    pub fn with_judge_options(self, options: JudgeOptions) -> Self {
        if options == JudgeOptions::default() {
            return self;
        }
        Self::WithJudgeOptions {
            options: Box::new(options),
            command: Box::new(self),
        }
    }

    /// What is to be done, without what is around it.
    pub fn unwrapped(&self) -> &Self {
        match self {
            Self::Idempotent { command, .. } | Self::Audited { command, .. } => command.unwrapped(),
            command => command,
        }
    }
}
