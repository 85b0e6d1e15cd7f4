//! The decisions of the cluster manager, and nothing else: no clock, no randomness, no files, no network.
//!
//! A [`Command`] goes in through the Raft log, [`ClusterState::apply`] changes the state in the same way on
//! every manager, and [`Event`]s come out. Whatever needs the time reads it from the [`LogEntry`].

mod audit;
mod backup;
mod clock;
mod command;
mod event;
mod health;
mod idempotency;
mod ids;
mod keyring;
mod license;
mod life_cycle;
mod lineage;
mod managers;
mod node;
mod node_profile;
mod operation;
mod outcome;
mod record;
mod rollout;
mod secret;
mod series;
mod serving;
mod sketch;
mod staging;
mod state;
mod statistics;
mod token;
mod topic;
mod trouble;
mod version;

pub use audit::{AuditActor, AuditAnchor, AuditBroken, AuditRecord, AuditVia};
pub use backup::{BackupReport, BackupStatus, FailedBackup, SavedBackup};
pub use clock::{
    Advance, ClockHold, ClockRecord, ClockVerdict, MAX_JUMP_MS, MAX_OFFSET_MS, advance, judge,
    plan_clock_reports, span,
};
pub use command::{Command, LogEntry, ManagerRecord, NodeRegistration, Publication, Retry};
pub use event::{Event, EventKind};
pub use health::{Endpoints, Finding, Health, HealthLimits, ReadEndpoints, Symptom, examine};
pub use idempotency::IdempotencyRecord;
pub use ids::{Digest, DigestError, FleetName, FleetNameError, ManagerId, NodeId, TokenId};
pub use keyring::{GossipKeyId, GossipKeyRecord, Keyring};
pub use license::{
    Claims, FREE_LEVEL, FREE_MAX_NODES, LicenseCheck, LicenseNotes, LicenseRecord, LicenseState,
    LicenseStatus, Limits, NOTICE_DAYS, day,
};
pub use life_cycle::{FlapHistory, GossipView, LifeCycleSettings, Observation, plan_life_cycle};
pub use lineage::{EpochCause, FormerGroup, NewEpoch};
pub use managers::{
    GroupObservation, ManagerChange, ManagerObservation, ManagerSettings, ManagerStep,
    is_removal_safe, plan_managers,
};
pub use node::{
    AppliedVersion, FormerNode, GatewayKind, NodeMove, NodeNote, NodeRecord, NodeState, Refusal,
    Seat,
};
pub use node_profile::{Capability, EjectedHost, MAX_EJECTED_HOSTS, NodeProfile, PROFILE_LEVEL};
pub use operation::{DrainOrder, Draining, FileDrift};
pub use outcome::{Applied, Outcome, Rejected};
pub use record::{RecordError, RecordKey};
pub use rollout::{
    Action, Amount, Batch, Batches, Canary, Change, CheckKind, CheckOutcome, CheckResult,
    ComparedEndpoint, Comparison, ComparisonDetails, Credential, Culprit, EndpointImpact,
    EndpointPattern, Evidence, Expectation, ExternalCheck, Figures, FindingKind, FleetJudge,
    Freeze, History, How, Impact, JUDGE_LEVEL, JudgeOptions, JudgeSettings, Judgement, Labels,
    MAX_EXTERNAL_CHECKS, MEMBERSHIP_LEVEL, Member, NodeOrder, Note, OnFailure, Phase, Plan, Policy,
    PolicyError, ROLLOUT_LEVEL, Reason, ReportedSample, Rollout, Rules, Seen, Share, Step, Subject,
    Verdict, WATCH_MS, WhenQuiet, is_label_key, next_step, plan_batches,
};
pub use secret::{
    CertificateLife, Dependents, NodeCertificate, SecretHolder, SecretId, SecretRecord, SecretStep,
    next_secret_step, voters_without,
};
pub use series::{
    Cells, DEFAULT_STATISTICS_BYTES, ErrorRow, HOUR_MS, Header, Kind, LiveSample, LiveSeries,
    LiveSteps, MIN_STATISTICS_BYTES, MINUTE_MS, Merged, NodeRow, OTHER_SERIES, Order, Packed,
    ProcessStep, QueryError, Row, SeriesKey, SeriesMeta, SeriesRow, StatisticsAnswer,
    StatisticsQuery, StepFigures, Tier, plan_step, query_statistics,
};
pub use serving::{SERVING_LEVEL, VersionHistory, VersionStatus};
pub use sketch::{FlatSketch, Sketch};
pub use staging::{Chunk, StagedBody};
pub use state::{
    ClusterState, DEFAULT_KEEP_VERSIONS, Fleet, MAX_VERSION_RECORDS, MIN_KEEP_VERSIONS, Meta,
    StoredFile, plural,
};
pub use statistics::{
    BackendSample, EndpointSample, RecentSample, Sample, SampleStream, WINDOW_MS, WindowKey,
};
pub use token::{JoinRole, JoinTokenRecord, Role, TokenRecord, TokenScope};
pub use topic::{Changes, Topic};
pub use trouble::{TROUBLE_LEVEL, Trouble, TroubleWatch};
pub use version::VersionRecord;

/// Highest feature level that this program supports: the newest commands and formats that it can apply.
pub const FEATURE_LEVEL: u32 = 12;

/// Feature level of the first release, which every program supports.
pub const RELEASED_LEVEL: u32 = 10;

/// UTC time in milliseconds since 1970.
pub type Millis = u64;
