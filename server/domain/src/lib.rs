//! The cluster manager's state machine and planners. The crate is deterministic: it uses no clock, randomness, files or network.
//!
//! A [`Command`] arrives through the Raft log, [`ClusterState::apply`] changes the state in the same way on every manager, and
//! [`ClusterEvent`]s are emitted. Code that needs the time reads it from the [`LogEntry`].

mod access;
mod alarm_event;
mod alerting;
mod audit;
mod audit_chain;
mod backup;
mod budget;
mod catalog;
mod change;
mod clock;
mod command;
mod contact_loss;
mod edit;
mod event;
mod grant;
mod idempotency;
mod identity;
mod ids;
mod incident;
mod input_usage;
mod key_usage;
mod keyring;
mod license;
mod life_cycle;
mod lineage;
mod managers;
mod node;
mod node_condition;
mod node_operations;
mod node_profile;
mod notification;
mod outcome;
mod plural;
mod promotion;
mod resource;
mod restore_review;
mod rollout;
mod secret;
mod series;
mod serving;
mod sketch;
mod state;
mod statistics;
mod table;
mod team;
#[cfg(test)]
mod test_support;
mod token;
mod topic;
mod upload;
mod version;

pub use access::{
    AccessChange, AccessCommand, AccessEntry, AccessList, AccessListMeta, AccessRecord,
    AccessSubject, ApiKeyUsage, MAX_ACCESS_BATCH, MAX_ACCESS_ENTRIES, NewApiKey, RecoveredEntries,
    api_key_digest, revocation_digest,
};
pub use alarm_event::{AlarmEventKey, AlarmEventTracker};
pub use alerting::{
    AlertingCommand, BadResponse, CauseKind, DestinationRouting, IncidentCause, IncidentDetails,
    IncidentLabels, LabelMatchers, LabelSilence, MAX_OBJECTIVES_PER_FLEET, Objective,
    RecoveryLevel,
};
pub use audit::{
    AuditActor, AuditAnchor, AuditChainError, AuditChannel, AuditRecord, AuditedEdit, ServedChange,
};
pub use audit_chain::{AuditChain, AuditTrail, ObservedRequest};
pub use backup::{BackupReport, BackupStatus, FailedBackup, SavedBackup};
pub use budget::{
    Bottleneck, BudgetObservation, ManagerCapacity, ManagerResource, PROCESS_BYTES, StateBudget,
    VoterCapacity, plan_budget,
};
pub use catalog::{
    CatalogCommand, CatalogProgress, EndpointRecord, EndpointRevision, EndpointTraffic,
    FleetTraffic, MAX_ENDPOINT_REVISIONS, MAX_REMOVED_ENDPOINTS, RevisionKind, RevisionOrigin,
};
pub use change::{
    Approval, Change, ChangeCommand, ChangeContent, ChangeEffect, ChangeId, ChangeKind,
    ChangeReceipt, ChangeRequest, ChangeStatus, Commit, ComposedVersion, ContentDigests, Decision,
    MovedPrefixes, Owner, PrefixSet, Proposal, QueueBlocker, QueueStep, Repetition, Rules,
    STALL_TIMEOUT_MS, Submitter, TeamContent, UndoTarget,
};
pub use clock::{
    ClockAdvance, ClockHold, ClockRecord, ClockVerdict, MAX_JUMP_MS, MAX_OFFSET_MS, advance_time,
    check_clock_skew, format_duration, plan_clock_reports,
};
pub use command::{
    Command, LogEntry, ManagerRecord, NodeRegistration, RolloutRetry, VersionPublication,
};
pub use contact_loss::ContactLossRules;
pub use edit::{Edit, EditBatch, ReleasedEdit};
pub use event::{ClusterEvent, EventKind};
pub use grant::{Grant, GrantKind, GrantSet, SingleRole};
pub use idempotency::IdempotencyRecord;
pub use identity::{
    AccessSettings, BrowserClient, Identity, IdentityCommand, NewToken, RuleCombination,
    SignInProvider, SignInProviderV1, SignInRule, SignInRuleV1, TokenDetails, TokenGrant,
    TokenOrigin,
};
pub use ids::{Digest, DigestError, FleetName, FleetNameError, ManagerId, NodeId, TokenId};
pub use incident::{
    ENDPOINTS_GONE_KIND, GATEWAY_CERTIFICATE_KIND, Incident, IncidentAcknowledgement,
    IncidentCommand, IncidentKey, IncidentObservation, IncidentSeverity, IncidentSilence,
    IncidentStatus, IncidentSubject, IncidentValue, MAX_INCIDENTS, MAX_OPEN_INCIDENTS,
    REQUESTS_REFUSED_KIND, TRAFFIC_FALLEN_KIND,
};
pub use input_usage::{CountedEndpoint, EndpointRoute, InputReport, InputUsage, NameUsage};
pub use key_usage::{
    CallerSummary, CallerTable, Day, DayRange, KeyActivity, MAX_CALLER_PAIRS, PeriodUsage,
    USAGE_SHARDS, UsageBatch, UsageBlockKey, UsageCounts, UsageKind, UsageSlot,
};
pub use keyring::{GossipKeyId, GossipKeyRecord, GossipKeyring};
pub use license::{
    FREE_LEVEL, FREE_MAX_NODES, LicenseCheck, LicenseClaims, LicenseLimits, LicenseRecord,
    LicenseState, LicenseStatus, LicenseTracking, NOTICE_DAYS, format_date,
};
pub use life_cycle::{
    FlapHistory, GossipLiveness, NodeLifeCycleTimeouts, NodeLiveness, plan_life_cycle,
};
pub use lineage::{FormerGroup, NewEpoch, NewEpochReason};
pub use managers::{
    AutopilotSettings, GroupObservation, ManagerChange, ManagerObservation, MembershipStep,
    is_removal_safe, plan_managers,
};
pub use node::{
    AppliedVersion, FormerNode, GatewayKind, GossipBlockage, NodeAddressChange, NodeRecord,
    NodeState, SeatStatus, VersionRefusal, is_enterprise_version,
};
pub use node_condition::{
    CONDITION_DELAY, ConditionPlanner, NodeCondition, NodeConditionKind, NodeConditions,
    NodeObservation, SessionObservation,
};
pub use node_operations::{ActiveDrain, DrainOrder, FileDrift};
pub use node_profile::{
    CertificateValidity, EjectedHost, LimiterStatus, MAX_EJECTED_HOSTS, NodeCapability, NodeProfile,
};
pub use notification::{
    DeliveredState, DeliveryFailure, Destination, DestinationConfig, MAX_DESTINATIONS,
    NotificationCommand, NotificationFormat, SecretText,
};
pub use outcome::{ApplyOutcome, CommandError, CommandOutput};
pub use plural::plural;
pub use promotion::{
    FleetVariables, PromotionCommand, PromotionRule, SourceDocument, SourceRecord, SourceRollback,
    UnprovenSource, Verification,
};
pub use resource::{Precondition, ResourceKey};
pub use restore_review::{RestoreReview, RevertedNode};
pub use rollout::{
    BackendReplacement, BatchMember, BatchSizes, CanarySelector, ChangeImpact, CheckCredential,
    CheckKind, CheckOutcome, CheckResult, ComparedEndpoint, ComparisonDetails, EndpointImpact,
    EndpointPattern, ExpectedFinding, ExternalCheck, FailureAction, FindingKind, FindingSubject,
    FleetJudgeConfig, JudgeNote, JudgeOptions, JudgeSettings, JudgeVerdict, LowTrafficAction,
    MAX_EXTERNAL_CHECKS, NodeAssignment, NodeCountOrPercent, NodeLabels, NodeRef, Observations,
    PolicyEnforcement, PolicyError, PolicyViolation, ReportedSample, RequestRatio,
    ResolvedRolloutPolicy, ResponseMetrics, ReviewStatus, Rollout, RolloutAction, RolloutBatch,
    RolloutChange, RolloutFreeze, RolloutJudgement, RolloutOptions, RolloutPhase, RolloutPlan,
    RolloutPolicy, RolloutReason, RolloutReview, RolloutStep, RolloutWindowStatistics,
    TrafficComparison, TrafficHistory, WATCH_MS, backend_key, is_label_key, next_step,
    plan_batches,
};
pub use secret::{
    ActiveSecretRecord, CaSuccession, CertificateLifetime, ManagerSecrets, NodeCertificateInfo,
    SecretDependents, SecretId, SecretRotationStep, incoming_secret, next_secret_step,
    voters_without,
};
pub use series::{
    BackendFilter, CompactSample, DAY_MS, DEFAULT_STATISTICS_BYTES, ErrorStatusCount, HOUR_MS,
    LiveSample, LiveSeries, LiveStatisticsSnapshot, MAX_WINDOW_SERIES, MIN_STATISTICS_BYTES,
    MINUTE_MS, MergedSeries, NO_ROUTE, NodeRow, OTHER_SERIES, PackedSeries, PackedWindow,
    ProcessUsage, QueryError, RowSortOrder, SeriesKind, SeriesMeta, StatisticsQuery,
    StatisticsResult, TieredWindowKey, TimeSeriesRow, TimeStepTotals, TotalsRow, WindowHeader,
    WindowTier, align_down, plan_step, query_statistics,
};
pub use serving::{VersionHistory, VersionStatus};
pub use sketch::{EncodedSketch, LatencySketch};
pub(crate) use state::legacy::rules::ApplyRule;
pub use state::legacy::rules::is_released_level;
pub use state::{
    ClusterMeta, ClusterState, DEFAULT_KEEP_VERSIONS, FleetRecord, MAX_VERSION_RECORDS,
    MIN_KEEP_VERSIONS, RecordDecodeError, RecordKey, StoredBundleFile,
};
pub use statistics::{
    BackendSample, EndpointSample, SampleStreamId, SampleSummary, StatisticsSample, WINDOW_MS,
    WindowKey,
};
pub use team::{
    MAX_TEAMS_PER_FLEET, Team, TeamCommand, TeamMemberships, TeamRollback, TeamSubmission, is_under,
};
pub use token::{JoinRole, JoinTokenRecord, TokenRecord, TokenRole, TokenScope};
pub use topic::{TopicChanges, WatchTopic};
pub use upload::{PendingUpload, UploadChunk};
pub use version::VersionRecord;

/// The highest feature level that this binary supports, which determines the newest commands and formats that it can apply.
pub const FEATURE_LEVEL: u32 = 15;

/// The feature level of release 0.5.0, from which `apply` has its safe defaults.
pub const SAFE_DEFAULTS_LEVEL: u32 = 15;

/// The feature level of the previous release. Nothing is proposed or served below it.
pub const OLDEST_LEVEL: u32 = 14;

/// Milliseconds. Usually a UTC timestamp since 1970, but also used for durations and for readings of a monotonic clock.
pub type Millis = u64;
