//! JSON types of the HTTP API, shared by the managers, the command line and the dashboard.
//!
//! Every type here is part of the wire format under `/v1`. Times are RFC 3339 strings in UTC, ids are bare lower-case UUIDs, and
//! numbers carry their unit in the field's name. The crate depends only on serde, so it also compiles for the browser. With the
//! feature `openapi` each type has a schema, from which the managers' tests generate `openapi.json`. The doc comments here become
//! its descriptions.

mod access;
mod audit;
mod budget;
mod bundle_files;
mod change;
mod clock;
mod configuration;
mod endpoint;
mod event;
mod feature_level;
mod fleet;
mod format;
mod health;
mod incident;
mod installation;
mod join_token;
mod judge;
mod key_usage;
mod keyring;
mod license;
mod manager;
mod measurements;
mod node;
mod notification;
mod objective;
mod policy;
mod problem;
mod promotion;
mod request_sample;
mod restore;
mod rights;
mod rollout;
mod seconds;
mod secret;
mod session;
mod sign_in;
mod silence;
mod staged;
mod statistics;
mod team;
mod template;
mod timeline;
mod token;
mod trial;

pub use access::{
    AccessPendingNode, AccessPendingReason, AccessRevision, AccessStatus, ApiKey,
    ApiKeyImportRequest, ApiKeyImportResult, ApiKeyList, ApiKeyRequest, ApiKeyRolesRequest,
    ApiKeyRotationRequest, ApiKeyStatus, ImportedApiKey, LimitedClient, LimitedClientReport,
    NewApiKey, NewRevocation, Revocation, RevocationList, RevocationRequest,
};
pub use audit::{
    AuditActor, AuditFeed, AuditGap, AuditList, AuditRecord, AuditVerification, AuditedEdit,
    ServedChange,
};
pub use budget::{Budget, BudgetConfirmation, BudgetPlan, BudgetResource};
pub use bundle_files::{FileCheck, FileCheckRequest};
pub use change::{
    Change, ChangeAction, ChangeList, ChangeReview, EndpointProtection, Owner, Prediction, Undone,
};
pub use clock::{Clock, ClockHold, ClockSet, ManagerClock};
pub use configuration::{
    ChangeKind, Checked, ConfigurationChange, ConfigurationDiff, Drift, EmbeddedFeatures, Finding,
    FindingSummary, Published, RollbackRequest, RolloutProgress, Version, VersionList,
    VersionStatus, VersionSummary,
};
pub use endpoint::{
    Endpoint, EndpointBackend, EndpointChange, EndpointDetails, EndpointList,
    describe_nodes_on_other_versions,
};
pub use event::{Event, EventKind, EventList};
pub use feature_level::{FeatureLevel, FeatureLevelRaised, ManagerFeatureLevel};
pub use fleet::{Fleet, FleetList, FleetSpec, LiveNode, LiveNodeCounts};
pub use format::{
    ConfigurationFormat, FormFeature, FormField, FormatKey, FormatNamespace, FormatSection,
};
pub use health::{GroupHealth, VersionRefusals};
pub use incident::{
    Incident, IncidentCause, IncidentGroup, IncidentList, IncidentRemedy, IncidentRequestFilter,
    IncidentStatus, IncidentSubject, IncidentValue, Severity, SilenceRequest,
};
pub use installation::{
    FleetDefinition, Installation, InstallationChanges, ResourceChange, SecretField,
};
pub use join_token::{JoinRole, JoinToken, JoinTokenList, NewJoinToken};
pub use judge::{
    Consequence, DeclarableChange, DeclarationRule, ExternalCheck, ExternalCheckRequest, FileDiff,
    JudgeSettings, RolloutNote,
};
pub use key_usage::{
    ApiKeyUsage, DailyUsage, EndpointCaller, EndpointCallers, KeyEndpointUsage,
    USAGE_RESTORE_HEADER, USAGE_SINCE_HEADER, UsageCounts, describe_usage_gap,
};
pub use keyring::{GossipKey, GossipKeyInUse, GossipKeyInstalled, GossipKeyRemoved, KeyringStatus};
pub use license::{License, LicenseCheck, LicenseState};
pub use manager::{
    Alarm, GroupStatus, LastBackup, LeadershipTransfer, Manager, ManagerInvitation, ManagerList,
    ManagerRole,
};
pub use measurements::{ManagerBehind, Measurements};
pub use node::{
    ApplyProgress, ApplyStep, ApplyStepState, EjectedHost, FormerNode, GatewayKind, LogLevel,
    ManagerLog, Node, NodeCondition, NodeGossip, NodeList, NodeLog, NodeLogLine, NodeMove,
    NodeRestart, NodeState, SeatlessNode,
};
pub use notification::{
    Destination, DestinationList, DestinationRequest, Notification, NotificationTestResult,
    StoredDestination,
};
pub use objective::{
    BudgetUse, Objective, ObjectiveBudget, ObjectiveDefinition, ObjectiveList, ObjectivePreview,
    PreviewedAlarm,
};
pub use policy::{
    Enforcement, FleetPolicy, Freeze, FreezeRequest, OnFailure, RolloutPolicy, RolloutPreview,
    RolloutRules, WhenQuiet,
};
pub use problem::{CONFIRM_REMOVAL_HEADER, PROBLEM_CONTENT_TYPE, Problem};
pub use promotion::{
    FleetVariables, OwnerSources, PromotionPreview, PromotionReadiness, PromotionReceipt,
    PromotionRequest, PromotionRule, PromotionStatus, ServingSource, SourceFleet, SourceOverview,
    SourceStatus, Verification,
};
pub use request_sample::{
    BackendCall, BackendFailure, BackendFailureReport, GatewayRejection, RejectedRequests,
    RequestSample, RequestSearchResult, SkippedNode,
};
pub use restore::{RestoreReview, RestoredCredential, RevertedNode};
pub use rights::{HeldPermission, Permission, ScopedGrant};
pub use rollout::{NodeRollout, NodeRolloutState, Rollout, RolloutOutcome, RolloutState};
pub use secret::{ManagerSecrets, Secret, SecretInUse, SecretStatus};
pub use session::{Grant, LoginRequest, Role, Session};
pub use sign_in::{
    LoginConfirmation, OutrankedRule, PersonGain, RuleCombination, RuleCombinationRequest,
    SignInOptions, SignInProvider, SignInProviderList, SignInProviderRequest, SignInRule,
    SignInRuleList, SignInRuleRequest, TokenExchangeRequest,
};
pub use silence::{NewSilence, Silence, SilenceList};
pub use staged::{
    ComparedEndpoint, ComparedSide, Comparison, RolloutAction, RolloutBatch, RolloutChange,
    RolloutList, RolloutNode, RolloutPhase, RolloutReason, RolloutRequest, RolloutStep,
    RolloutSummary, StagedRollout,
};
pub use statistics::{
    BackendPoint, BackendTotals, EndpointSeries, EndpointTotals, ErrorTotals, Latency, NodeTotals,
    ProcessPoint, SeriesPoint, Statistics, StatisticsDetail, StatisticsPoint, Totals,
};
pub use team::{
    Publication, PublicationList, PublicationReceipt, PublicationStatus, Team, TeamEndpoints,
    TeamGrant, TeamList,
};
pub use template::{Rendered, Template};
pub use timeline::{Timeline, TimelineEntry};
pub use token::{AccessSettings, SignOut, SignOutRequest, Token, TokenList};
pub use trial::{TrialHeader, TrialRequest, TrialResult};
