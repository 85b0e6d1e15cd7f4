//! Declares every record of the state, once.
//!
//! A declaration has the state's field and its storage, the topic whose watchers a change wakes, and
//! the group under which `snapshot inspect` counts it. Its keys follow, each with its tag and a
//! readable name. A key's fields address the storage, unless `=>` maps them.
//!
//! Two things are stored formats: the tags, and the order of the declarations, in which snapshots
//! list the records and managers hash them. A new key takes the next free tag.

mod declare;

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use imbl::{OrdMap, OrdSet, Vector};
use uuid::Uuid;

use super::legacy::{TeamQueue, VersionTeams};
use super::node_table::NodeTable;
use super::{ClusterMeta, FleetRecord, StoredBundleFile};
use crate::access::{AccessKey, AccessLists};
use crate::audit_chain::AuditTrails;
use crate::change::{ChangeCounters, OwnerRecord};
use crate::key_usage::UsageStore;
use crate::rollout::{FleetVersionAssignments, RolloutJudgeRecord};
use crate::series::WindowStore;
use crate::statistics::LegacyNodeWindow;
use crate::table::{
    Cell, Extensible, FleetTable, Optional, Packed, Store, Table, ValueError, Versioned,
};
use crate::topic::TopicSet;
use crate::{
    AccessSettings, ActiveSecretRecord, AlarmEventKey, AuditTrail, BackupStatus, CaSuccession,
    CatalogProgress, Change, ChangeId, ClockRecord, ClusterEvent, CountedEndpoint, Destination,
    DestinationRouting, Digest, DrainOrder, EndpointRecord, FileDrift, FleetJudgeConfig, FleetName,
    FleetVariables, FormerGroup, FormerNode, GatewayKind, GossipBlockage, GossipKeyring,
    IdempotencyRecord, Incident, IncidentDetails, IncidentKey, IncidentSilence, InputUsage,
    JoinTokenRecord, LabelSilence, LicenseRecord, LicenseTracking, ManagerId, ManagerRecord,
    Millis, NodeAddressChange, NodeCertificateInfo, NodeConditions, NodeId, NodeLabels,
    NodeProfile, Objective, Owner, PendingUpload, PolicyEnforcement, PromotionRule,
    RecordDecodeError, RestoreReview, Rollout, RolloutFreeze, RolloutPolicy, RolloutReview,
    RuleCombination, SampleSummary, SeriesMeta, SignInProvider, SignInRule, SourceRecord,
    StateBudget, Team, TieredWindowKey, TokenDetails, TokenId, TokenRecord, TokenScope,
    TopicChanges, UsageBlockKey, UsageKind, VersionHistory, VersionRecord, WatchTopic, WindowKey,
    WindowTier,
};

declare::records! {
    meta: Cell<ClusterMeta, Packed>, None, "group",
        0 Meta "meta";
    managers: Table<ManagerId, ManagerRecord>, Some(Managers), "managers",
        1 Manager(id: ManagerId) "manager";
    nodes: NodeTable, Some(Nodes), "nodes",
        2 Node(id: NodeId) "node";
    recent_samples: Table<NodeId, Vector<SampleSummary>>, Some(Statistics), "statistics",
        3 Recent(id: NodeId) "recent samples";
    fleets: Table<FleetName, FleetRecord>, Some(Fleets), "fleets",
        4 Fleet(fleet: FleetName) "fleet";
    versions: FleetTable<u64, VersionRecord, Versioned>, Some(Versions), "versions",
        5 Version(fleet: FleetName, number: u64) "version";
    license: Cell<Option<LicenseRecord>, Optional>, Some(License), "licences",
        6 License "licence";
    tokens: Table<TokenId, TokenRecord>, Some(Tokens), "tokens",
        7 Token(id: TokenId) "token";
    join_tokens: Table<TokenId, JoinTokenRecord>, Some(Tokens), "join tokens",
        8 JoinToken(id: TokenId) "join token";
    // Statistics recorded while the group was below the first release's feature level.
    legacy_windows: Table<WindowKey, Arc<LegacyNodeWindow>>, Some(Statistics), "statistics",
        9 Window(key: WindowKey) "minute of a group that forms";
    events: Table<(u64, u32), Arc<ClusterEvent>>, Some(Events), "events",
        10 Event(index: u64, position: u32) "event";
    idempotency: Table<Arc<str>, Arc<IdempotencyRecord>>, None, "idempotency keys",
        11 Idempotency(key: Arc<str>) "idempotency key";
    // Orders the idempotency keys by age.
    idempotency_age: Table<(Millis, u64), Arc<str>>, None, "idempotency keys",
        12 IdempotencyAge(time_ms: Millis, index: u64) "idempotency age";
    // The former groups that this state belonged to, oldest first.
    lineage: Cell<Vector<FormerGroup>>, None, "group",
        13 Lineage "lineage";
    backup: Cell<BackupStatus>, None, "group",
        14 Backup "backup";
    clock: Cell<ClockRecord, Packed>, Some(Clock), "group",
        15 Clock "clock";
    topics: Cell<TopicChanges, Packed>, None, "group",
        16 Changes "changes";
    uploads: Table<Uuid, PendingUpload>, None, "unpublished documents",
        17 StagedBody(upload: Uuid) "staged body";
    upload_chunks: Table<(Uuid, u32), Bytes>, None, "unpublished documents",
        18 StagedChunk(upload: Uuid, part: u32) "staged chunk";
    secret: Cell<ActiveSecretRecord>, Some(Managers), "group",
        19 Secret "secret";
    ca_successions: Cell<Vector<CaSuccession>>, Some(Managers), "group",
        91 CaSuccessions "successions of CAs";
    certificates: Table<NodeId, NodeCertificateInfo>, Some(Nodes), "certificates",
        20 Certificate(id: NodeId) "certificate";
    license_tracking: Cell<LicenseTracking>, Some(License), "group",
        21 LicenseNotes "licence notes";
    gossip_blockages: Table<NodeId, GossipBlockage>, Some(Nodes), "group",
        22 NodeNote(id: NodeId) "node note";
    keyring: Cell<GossipKeyring>, Some(Managers), "group",
        23 Keyring "key ring";
    encrypts_initial_gossip_key: Cell<bool>, Some(Managers), "group",
        92 GossipEncryption "gossip encryption";
    // The revision of the key ring that each node has acknowledged.
    keyring_acks: Table<NodeId, u64>, Some(Nodes), "group",
        24 KeyringHeld(id: NodeId) "key ring held";
    series: WindowStore, Some(Statistics), "statistics",
        25 Series(key: TieredWindowKey) "window";
    series_meta: Cell<SeriesMeta>, None, "statistics",
        26 SeriesMeta "statistics";
    series.closed_through, None, "statistics",
        56 ClosedWindows "closed windows";
    // The fleets up to this one have folded the minute at `SeriesMeta::folded_until_ms` already.
    last_folded_fleet: Cell<Option<FleetName>, Optional>, None, "statistics",
        78 LastFoldedFleet "last folded fleet";
    budget: Cell<Option<StateBudget>, Optional>, None, "group",
        57 Budget "budget";
    metrics_addresses: Table<NodeId, String>, Some(Nodes), "what is told of nodes",
        27 MetricsAddress(id: NodeId) "metrics address";
    audited_writes: AuditTrails, Some(Audit), "audit trail",
        28 Audit(index: u64) "audit" => (AuditTrail::Writes, Some(index)),
        29 AuditAnchor "audit anchor" => (AuditTrail::Writes, None);
    token_scopes: Table<TokenId, TokenScope>, Some(Tokens), "bounds of tokens",
        30 TokenScope(id: TokenId) "token scope";
    drains: Table<NodeId, DrainOrder>, Some(Nodes), "what is told of nodes",
        31 Drain(id: NodeId) "drain";
    drifts: Table<NodeId, FileDrift>, Some(Nodes), "what is told of nodes",
        32 Drift(id: NodeId) "drift";
    // Oldest first.
    removed_managers: Cell<Vector<ManagerId>>, None, "managers",
        33 RemovedManagers "removed managers";
    address_changes: Table<NodeId, NodeAddressChange>, Some(Nodes), "what is told of nodes",
        34 NodeMove(id: NodeId) "node move";
    former_nodes: Table<NodeId, FormerNode>, Some(Nodes), "what is told of nodes",
        35 FormerNode(id: NodeId) "former node";
    // The gateway kind that operators declared.
    fleet_gateways: Table<FleetName, GatewayKind>, Some(Fleets), "fleets",
        36 FleetGateway(fleet: FleetName) "fleet's gateway";
    // The alarms whose start has been reported as an event, but not their end.
    raised_alarms: Cell<OrdSet<AlarmEventKey>>, None, "events",
        37 Troubles "troubles";
    policies: Table<FleetName, RolloutPolicy, Extensible>, Some(Fleets), "rollouts",
        38 Policy(fleet: FleetName) "policy";
    freezes: Table<FleetName, RolloutFreeze>, Some(Fleets), "rollouts",
        39 Freeze(fleet: FleetName) "freeze";
    orders: Table<FleetName, FleetVersionAssignments>, Some(Fleets), "rollouts",
        40 Orders(fleet: FleetName) "orders";
    rollouts: FleetTable<u64, Rollout, Versioned>, Some(Fleets), "rollouts",
        41 Rollout(fleet: FleetName, id: u64) "rollout";
    labels: Table<NodeId, NodeLabels>, Some(Nodes), "what is told of nodes",
        42 Labels(id: NodeId) "labels";
    files: Table<(FleetName, Digest), StoredBundleFile>, None, "files of bundles",
        43 File(fleet: FleetName, digest: Digest) "file";
    legacy_bundles: Table<(FleetName, u64), Vec<Digest>>, None, "files of bundles",
        44 Bundle(fleet: FleetName, number: u64) "bundle";
    node_profiles: Table<NodeId, NodeProfile>, Some(Nodes), "what is told of nodes",
        45 NodeProfile(id: NodeId) "node profile";
    legacy_histories: Table<(FleetName, u64), VersionHistory>, None, "version history",
        46 VersionHistory(fleet: FleetName, number: u64) "version history";
    // The time of each revocation.
    revoked_nodes: Table<NodeId, Millis>, Some(Nodes), "revoked node",
        47 RevokedNode(id: NodeId) "revoked node";
    fleet_judges: Table<FleetName, FleetJudgeConfig, Extensible>, Some(Fleets), "judge options",
        48 FleetJudge(fleet: FleetName) "fleet's judge";
    legacy_judges: Table<(FleetName, u64), Arc<RolloutJudgeRecord>>, None, "judge options",
        49 RolloutJudge(fleet: FleetName, id: u64) "rollout's judge";
    incidents: Table<u64, Arc<Incident>>, Some(Incidents), "incidents",
        50 Incident(id: u64) "incident";
    silences: Cell<OrdMap<IncidentKey, IncidentSilence>>, Some(Incidents), "incidents",
        51 Silences "silences";
    destinations: Table<String, Arc<Destination>, Extensible>, Some(Incidents), "destinations",
        52 Destination(name: String) "destination";
    access_lists: AccessLists, Some(Access), "API keys and revocations",
        53 AccessList(fleet: FleetName) "access list" => (fleet, AccessKey::Meta),
        54 AccessEntry(fleet: FleetName, digest: Digest) "access entry" => (fleet, AccessKey::Entry(digest)),
        55 ApiKeyUsage(fleet: FleetName, digest: Digest) "usage of a key" => (fleet, AccessKey::Usage(digest));
    token_details: Table<TokenId, TokenDetails, Versioned>, Some(Tokens), "bounds of tokens",
        58 TokenDetails(id: TokenId) "token details";
    access_settings: Cell<AccessSettings>, Some(Tokens), "bounds of tokens",
        59 AccessSettings "access settings";
    sign_in_providers: Table<String, SignInProvider, Extensible<Versioned>>, Some(Tokens), "sign-in",
        60 SignInProvider(name: String) "sign-in provider";
    sign_in_rules: Table<String, SignInRule, Extensible<Versioned>>, Some(Tokens), "sign-in",
        61 SignInRule(name: String) "sign-in rule";
    enforcements: Table<FleetName, PolicyEnforcement, Extensible>, Some(Fleets), "enforced policies",
        62 Enforcement(fleet: FleetName) "enforcement";
    legacy_reviews: Table<(FleetName, u64), RolloutReview>, Some(Fleets), "enforced policies",
        63 RolloutReview(fleet: FleetName, id: u64) "rollout's review";
    audited_requests: AuditTrails, Some(Audit), "audit trail",
        64 TrailRecord(trail: AuditTrail, index: u64) "audited request" => (trail, Some(index)),
        65 TrailAnchor(trail: AuditTrail) "anchor of audited requests" => (trail, None);
    objectives: Table<(FleetName, String), Arc<Objective>, Extensible>, Some(Incidents), "objectives",
        66 Objective(fleet: FleetName, name: String) "objective";
    incident_details: Table<u64, Arc<IncidentDetails>>, Some(Incidents), "incidents",
        67 IncidentDetails(id: u64) "incident details";
    label_silences: Table<u64, LabelSilence>, Some(Incidents), "incidents",
        68 LabelSilence(id: u64) "silence of labels";
    routings: Table<String, DestinationRouting, Extensible>, Some(Incidents), "destinations",
        69 DestinationRouting(name: String) "routing of a destination";
    teams: Table<(FleetName, String), Arc<Team>, Extensible>, Some(Fleets), "teams",
        70 Team(fleet: FleetName, name: String) "team";
    legacy_team_queues: Table<FleetName, TeamQueue>, None, "teams",
        71 TeamQueue(fleet: FleetName) "queue of teams";
    changes: FleetTable<ChangeId, Change, Versioned>, Some(Fleets), "changes",
        72 TeamChange(fleet: FleetName, number: u64) "team's publication" => (fleet, ChangeId::Team(number)),
        74 PlatformChange(fleet: FleetName, number: u64) "platform's change" => (fleet, ChangeId::Platform(number));
    legacy_version_teams: Table<(FleetName, u64), VersionTeams>, None, "teams",
        73 VersionTeams(fleet: FleetName, number: u64) "version's teams";
    owners: FleetTable<Owner, OwnerRecord>, Some(Fleets), "changes",
        75 Owner(fleet: FleetName, owner: Owner) "owner";
    change_counters: Table<FleetName, ChangeCounters>, None, "changes",
        76 ChangeCounters(fleet: FleetName) "counters of changes";
    promotion_rules: Table<FleetName, PromotionRule, Extensible>, Some(Fleets), "promotion rules and variables",
        84 PromotionRule(fleet: FleetName) "promotion rule";
    fleet_variables: Table<FleetName, Arc<FleetVariables>>, Some(Fleets), "promotion rules and variables",
        85 FleetVariables(fleet: FleetName) "variables";
    sources: FleetTable<(Owner, Digest), SourceRecord, Versioned>, Some(Fleets), "changes",
        86 Source(fleet: FleetName, owner: Owner, digest: Digest) "source" => (fleet, (owner, digest));
    node_conditions: Table<NodeId, NodeConditions>, Some(Nodes), "group",
        77 NodeConditions(id: NodeId) "node conditions";
    // The fleets in which release 0.4.0 needs a declaration for a lost protection or input.
    required_declarations: Table<FleetName, ()>, Some(Fleets), "enforced policies",
        80 RequiredDeclarations(fleet: FleetName) "required declarations";
    input_usage: Table<(FleetName, CountedEndpoint), Arc<InputUsage>>, None, "names in use",
        79 InputUsage(fleet: FleetName, endpoint: CountedEndpoint) "input usage";
    key_usage: UsageStore, None, "usage of API keys",
        87 KeyUsage(key: UsageBlockKey) "day of keys' usage";
    // For each kind of usage, the time since which nothing was evicted.
    usage_start: Cell<BTreeMap<UsageKind, Millis>>, None, "usage of API keys",
        88 KeyUsageStart "start of keys' usage";
    endpoints: FleetTable<CountedEndpoint, EndpointRecord>, None, "histories of endpoints",
        89 Endpoint(fleet: FleetName, endpoint: CountedEndpoint) "endpoint";
    catalog_progress: Table<FleetName, CatalogProgress>, None, "histories of endpoints",
        90 CatalogProgress(fleet: FleetName) "catalogue's progress";
    // The incidents that only their own team has acknowledged.
    team_acknowledgements: Table<u64, ()>, Some(Incidents), "incidents",
        83 TeamAcknowledgement(id: u64) "team's acknowledgement";
    rule_combination: Cell<RuleCombination>, Some(Tokens), "sign-in",
        81 RuleCombination "combination of rules";
    restore_review: Cell<RestoreReview>, Some(Tokens), "group",
        82 RestoreReview "review of a restore";
}

impl RecordKey {
    /// Whether the record holds measurements of traffic. A state without any such record is still consistent.
    pub fn is_statistics(&self) -> bool {
        matches!(
            self,
            Self::Series(_)
                | Self::Recent(_)
                | Self::Window(_)
                | Self::InputUsage(..)
                | Self::KeyUsage(_)
                | Self::KeyUsageStart
        )
    }

    pub fn kind_name(&self) -> &'static str {
        match self {
            Self::Series(key) if key.tier == WindowTier::FleetTotal => "all-time totals",
            _ => self.declared_name(),
        }
    }
}
