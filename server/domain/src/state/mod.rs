//! The replicated state and how commands change it.

mod access;
mod access_summary;
mod address_changes;
mod alarm_events;
mod alerting;
mod audit_teams;
mod auditing;
mod backup;
mod budget;
mod bundle_files;
mod catalog;
mod changes;
mod clock;
mod configuration;
mod destinations;
mod edits;
mod ended_rights;
mod enforcement;
mod epoch;
mod eviction;
mod exchanged_tokens;
mod expired_tokens;
mod fleet_rules;
mod fleets;
mod folding;
mod former_nodes;
mod gateway_certificates;
mod idempotent;
mod incident_responses;
mod incidents;
mod input_usage;
mod judge;
mod key_usage;
mod keyring;
mod leases;
pub(crate) mod legacy;
mod licensing;
mod membership;
mod node_conditions;
mod node_leave;
mod node_operations;
mod node_profiles;
mod node_table;
mod nodes;
mod orders;
mod persist;
mod promotion;
mod pruning;
mod read;
mod records;
mod removed_managers;
mod restore_review;
mod revoked_nodes;
mod rollout_members;
mod rollout_steps;
mod rollouts;
mod samples;
mod seat_count;
mod secret;
mod series;
mod serving;
mod sign_in;
mod sign_out;
mod stale_series;
mod steering;
mod summary;
mod teams;
mod token_details;
mod tokens;
mod transaction;
mod uploads;

#[cfg(test)]
mod tests;

use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::{
    ApplyOutcome, Command, CommandError, CommandOutput, EventKind, FleetName, LicenseState,
    LogEntry, ManagerId, Millis,
};
pub use bundle_files::StoredBundleFile;
pub use persist::RecordDecodeError;
pub use pruning::{DEFAULT_KEEP_VERSIONS, MAX_VERSION_RECORDS, MIN_KEEP_VERSIONS};
pub use records::{ClusterState, RecordKey};
use transaction::ApplyTransaction;

/// Cluster-wide metadata of the replicated state.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClusterMeta {
    /// `None` until the first leader has written its first entry.
    pub group_id: Option<Uuid>,
    /// The state's time, which is the highest accepted timestamp. Only an operator can set it back.
    pub time_ms: Millis,
    /// The counter that increases with each restore or recovery.
    pub epoch: u64,
    /// The cluster-wide counter that increases with each change of what any fleet's nodes should serve.
    pub generation: u64,
    /// Commands and formats up to this level may be used. The level never decreases.
    pub feature_level: u32,
    /// The licence state as of the last check, so that each change emits one event.
    pub license_state: Option<LicenseState>,
    pub leader: Option<(ManagerId, u64)>,
}

/// A named set of nodes that share one configuration.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FleetRecord {
    pub name: FleetName,
    /// Number of the newest version; 0 before the first.
    pub newest: u64,
    /// The generation (the cluster-wide counter of desired-state changes) of the newest publication. Without staged rollouts,
    /// nodes receive their version under this generation.
    pub generation: u64,
}

impl ClusterState {
    /// Applies one entry. A rejected command leaves everything but the time as it was.
    pub fn apply(&mut self, index: u64, entry: &LogEntry) -> ApplyOutcome {
        let mut tx = ApplyTransaction::begin(self, index, entry);
        let result = tx.run_with_auto_audit(&entry.command);
        tx.settle_changes();
        tx.audit_served_changes();
        tx.finish(result)
    }

    /// Returns the state that a command would lead to.
    pub fn dry_run(&self, command: Command) -> Result<Self, CommandError> {
        /// No log reaches this index.
        const INDEX: u64 = u64::MAX / 2;
        let entry = LogEntry {
            time_ms: self.meta.time_ms,
            command,
        };
        let mut state = self.clone();
        state.apply(INDEX, &entry).result?;
        Ok(state)
    }
}

impl ApplyTransaction<'_> {
    fn run(&mut self, command: &Command) -> Result<CommandOutput, CommandError> {
        if self.state.meta.group_id.is_none() && !matches!(command, Command::Bootstrap { .. }) {
            // A new group's first leader may register managers before it proposes `Bootstrap`.
            if !matches!(
                command,
                Command::RegisterManager(_) | Command::LeaderElected { .. } | Command::Tick
            ) {
                return Err(CommandError::NotBootstrapped);
            }
        }
        match command {
            Command::Bootstrap {
                group_id,
                first_token,
            } => self.apply_bootstrap(*group_id, first_token),
            Command::Tick => self.apply_tick(),
            Command::CheckState => Ok(CommandOutput::Unchanged),
            Command::RegisterManager(record) => self.apply_register_manager(record),
            Command::LeaderElected { manager_id, term } => {
                self.apply_leader_elected(*manager_id, *term)
            }
            Command::EnrollNode {
                token_id,
                secret_sha256,
                node_id: _,
            } => self.apply_enroll_node(*token_id, secret_sha256),
            Command::RegisterNode(registration) => self.apply_register_node(registration),
            Command::RenewLease { node_id, until_ms } => {
                self.apply_renew_lease(*node_id, *until_ms)
            }
            Command::SetNodeState {
                node_id,
                from,
                from_since_ms,
                to,
                reason,
            } => self.apply_set_node_state(*node_id, *from, *from_since_ms, *to, reason),
            Command::LeaveNode { node_id, hold_seat } => {
                self.apply_leave_node(*node_id, *hold_seat)
            }
            Command::AcknowledgeVersion { .. } => self.apply_acknowledge_version(command),
            Command::InstallLicense(record) => self.apply_install_license(record),
            Command::RemoveLicense { by } => self.apply_remove_license(by),
            Command::CreateToken(record) => self.apply_create_token(record),
            Command::RevokeToken { id, by } => self.apply_revoke_token(*id, by),
            Command::CreateJoinToken(record) => self.apply_create_join_token(record),
            Command::RecordStatistics {
                node_id,
                stream,
                samples,
            } => self.apply_record_statistics(*node_id, *stream, samples),
            Command::RecordSamples {
                node_id,
                stream,
                samples,
            } => self.apply_record_samples(*node_id, *stream, samples),
            Command::SetBudget(budget) => self.apply_set_budget(budget),
            Command::ConfirmBudget { statistics_bytes } => {
                self.apply_confirm_budget(*statistics_bytes)
            }
            Command::Idempotent {
                key,
                request,
                command,
            } => self.apply_idempotent(key, request, command),
            Command::EnrollManager {
                token_id,
                secret_sha256,
            } => self.apply_enroll_manager(*token_id, secret_sha256),
            Command::CreateFleet { name, by } => self.apply_create_fleet(name, by),
            Command::ChangeManager {
                id,
                name,
                change,
                by,
            } => self.apply_change_manager(*id, name, *change, by),
            Command::BeginEpoch(new) => self.apply_begin_epoch(new),
            Command::ReportBackup(report) => self.apply_report_backup(report),
            Command::ConfirmClock { by } => self.apply_confirm_clock(by),
            Command::ResetClock { by } => self.apply_reset_clock(by),
            Command::RaiseFeatureLevel { level, by } => self.apply_raise_feature_level(*level, by),
            Command::ReportClock {
                manager_id,
                ahead_ms,
            } => self.apply_report_clock(*manager_id, *ahead_ms),
            Command::UploadChunk(chunk) => self.apply_upload_chunk(chunk),
            Command::DropUpload { upload } => self.apply_drop_upload(*upload),
            Command::UseSecret { id, by } => self.apply_use_secret(*id, by),
            Command::RecordCaSuccession(succession) => Ok(self.apply_ca_succession(succession)),
            Command::RecordCertificate {
                node_id,
                certificate,
            } => self.apply_record_certificate(*node_id, *certificate),
            Command::ReportLicense {
                manager_id,
                license,
                problem,
            } => self.apply_report_license(*manager_id, *license, problem.as_deref()),
            Command::Reserved(never) => match *never {},
            Command::ReportGossip { node_id, blocked } => {
                self.apply_report_gossip(*node_id, *blocked)
            }
            Command::InstallGossipKey(record) => self.apply_install_gossip_key(record),
            Command::UseGossipKey { id, by } => self.apply_use_gossip_key(*id, by),
            Command::RemoveGossipKey { id, by } => self.apply_remove_gossip_key(*id, by),
            Command::AcknowledgeKeyring { node_id, revision } => {
                self.apply_acknowledge_keyring(*node_id, *revision)
            }
            Command::SetStatisticsLimit { max_bytes, by: _ } => {
                self.apply_set_statistics_limit(*max_bytes)
            }
            Command::ReportExport {
                until_ms,
                late,
                exported_index,
            } => self.apply_report_export(*until_ms, late, *exported_index),
            Command::SetMetricsAddress { node_id, address } => {
                self.apply_set_metrics_address(*node_id, address)
            }
            Command::Audited { actor, command } => self.apply_audited(actor, command),
            Command::Apply(batch) => self.apply_edits(batch, None),
            Command::Staged { upload } => self.run_staged(*upload, Self::run),
            Command::RecordAction { .. } => Ok(CommandOutput::Done),
            Command::CreateScopedToken { record, scope } => {
                self.apply_create_scoped_token(record, scope)
            }
            Command::DrainNode {
                node_id,
                draining,
                by,
            } => self.apply_drain_node(*node_id, *draining, by),
            Command::ReportRestart {
                node_id,
                by,
                problem,
            } => self.apply_report_restart(*node_id, by, problem.as_deref()),
            Command::RecordInputs { node_id, reports } => {
                Ok(self.apply_record_inputs(*node_id, reports))
            }
            Command::RequireDeclarations {
                fleet,
                is_required,
                by,
            } => self.apply_require_declarations(fleet, *is_required, by),
            Command::Catalog { fleet, command } => self.apply_catalog_command(fleet, command),
            Command::Promotion { fleet, command } => self.apply_promotion_command(fleet, command),
            Command::SetNodeConditions(changes) => Ok(self.apply_set_node_conditions(changes)),
            Command::ReportDrift { node_id, drift } => {
                self.apply_report_drift(*node_id, drift.as_ref())
            }
            Command::PruneVersions { fleet, keep } => self.apply_prune_versions(fleet, *keep),
            Command::RemoveFleet { name, by } => self.apply_remove_fleet(name, by),
            Command::ReturnLease {
                node_id,
                until_ms,
                hold_seat,
            } => self.apply_return_lease(*node_id, *until_ms, *hold_seat),
            Command::ReportAlarmEvent { key, message } => {
                self.apply_report_alarm_event(key, message.as_deref())
            }
            Command::DeclareFleet { name, gateway, by } => {
                self.apply_declare_fleet(name, *gateway, by)
            }
            Command::StoreFile {
                fleet,
                sha256,
                body,
                upload,
            } => self.apply_store_file(fleet, *sha256, body, *upload),
            Command::SetPolicy { fleet, policy, by } => {
                self.apply_set_policy(fleet, policy.as_ref(), by)
            }
            Command::SetFreeze { fleet, reason, by } => {
                self.apply_set_freeze(fleet, reason.as_deref(), by)
            }
            Command::AdvanceRollout {
                fleet,
                id,
                revision,
                step,
            } => self.apply_advance_rollout(fleet, *id, *revision, step),
            Command::SetJudgeSettings {
                fleet,
                settings,
                by,
            } => self.apply_set_judge_settings(fleet, settings, by),
            Command::SetExternalCheck {
                fleet,
                name,
                check,
                by,
            } => self.apply_set_external_check(fleet, name, check.as_deref(), by),
            Command::Incident(command) => self.apply_incident_command(command),
            Command::Notification(command) => self.apply_notification_command(command),
            Command::Alerting(command) => self.apply_alerting_command(command),
            Command::Change { fleet, command } => self.apply_change_command(fleet, command),
            Command::Publish(_) | Command::PublishUpload { .. } | Command::PublishWith { .. } => {
                self.apply_released_command(command)
            }
            Command::BeginRollout { .. }
            | Command::SteerRollout { .. }
            | Command::RetryRollout(_)
            | Command::WithJudgeOptions { .. } => self.apply_rollout_request(command),
            Command::Team { fleet, command } => self.apply_team_command(fleet, command),
            Command::Access(command) => self.apply_access_command(command),
            Command::SetLabels { node_id, labels } => self.apply_set_labels(*node_id, labels),
            Command::SetNodeProfile { node_id, profile } => {
                self.apply_set_node_profile(*node_id, profile)
            }
            Command::RegisterNodeWith {
                registration,
                profile,
            } => self.apply_register_node_with(registration, profile),
            Command::RevokeNode { node_id } => self.apply_revoke_node(*node_id),
            Command::Identity(command) => self.apply_identity_command(command),
            Command::RecordRequest(request) => Ok(self.apply_record_request(request)),
            Command::SetEnforcement {
                fleet,
                enforcement,
                by,
            } => self.apply_set_enforcement(fleet, *enforcement, by),
            Command::Conditional {
                resource,
                revision,
                command,
            } => {
                self.state.ensure_revision(resource, *revision)?;
                self.run(command)
            }
            Command::Overriding { reason, command } => {
                self.override_reason = Some(reason.clone());
                self.run(command)
            }
            Command::ReportRefusedEnrollment { message } => {
                self.emit(EventKind::EnrollmentRefused, message);
                Ok(CommandOutput::Done)
            }
        }
    }
}
