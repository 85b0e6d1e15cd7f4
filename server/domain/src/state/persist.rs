//! Converts the state to and from records, for the write-behind store and for snapshots.

use std::sync::Arc;

use bytes::Bytes;
use serde::Serialize;

use super::ClusterState;
use crate::change::{ChangeCounters, OwnerRecord};
use crate::promotion::{FleetVariables, PromotionRule, SourceRecord};
use crate::record::{decode, encode};
use crate::table::Format;
use crate::{AuditRecord, AuditTrail, Change, ChangeId, RecordDecodeError, RecordKey, Rollout};

/// A value that still has its default is not stored as a record.
fn encode_unless_default<T: Default + PartialEq + Serialize>(value: &T) -> Option<Vec<u8>> {
    if *value == T::default() {
        return None;
    }
    Some(encode(value))
}

impl ClusterState {
    /// Encodes the record with this key, or returns `None` if it does not exist.
    pub fn encode_record(&self, key: &RecordKey) -> Option<Vec<u8>> {
        let level = self.meta.feature_level;
        match key {
            RecordKey::Meta => Some(encode(&self.meta)),
            RecordKey::Manager(id) => self.managers.get(id).map(encode),
            RecordKey::Node(id) => self.nodes.get(id).map(encode),
            RecordKey::Recent(id) => self.recent_samples.get(id).map(encode),
            RecordKey::Fleet(name) => self.fleets.get(name).map(encode),
            RecordKey::Version(fleet, number) => self.versions.encode(fleet, number, level),
            RecordKey::License => self.license.as_ref().map(encode),
            RecordKey::Token(id) => self.tokens.get(id).map(encode),
            RecordKey::JoinToken(id) => self.join_tokens.get(id).map(encode),
            RecordKey::Window(key) => self
                .legacy_windows
                .get(key)
                .map(|window| encode(window.as_ref())),
            RecordKey::Event(index, position) => {
                let event = self.events.get(&(*index, *position));
                event.map(|event| encode(event.as_ref()))
            }
            RecordKey::Idempotency(key) => {
                let record = self.idempotency.get(key.as_str());
                record.map(|record| encode(record.as_ref()))
            }
            RecordKey::IdempotencyAge(at, index) => {
                self.idempotency_age.get(&(*at, *index)).map(encode)
            }
            RecordKey::Lineage => (!self.lineage.is_empty()).then(|| encode(&self.lineage)),
            RecordKey::Backup => encode_unless_default(&self.backup),
            RecordKey::Clock => Some(encode(&self.clock)),
            RecordKey::Changes => Some(encode(&self.topics)),
            RecordKey::StagedBody(upload) => self.uploads.get(upload).map(encode),
            RecordKey::StagedChunk(upload, part) => {
                self.upload_chunks.get(&(*upload, *part)).map(encode)
            }
            RecordKey::Secret => encode_unless_default(&self.secret),
            RecordKey::CaSuccessions => encode_unless_default(&self.ca_successions),
            RecordKey::Certificate(id) => self.certificates.get(id).map(encode),
            RecordKey::LicenseNotes => encode_unless_default(&self.license_tracking),
            RecordKey::NodeNote(id) => self.gossip_blockages.get(id).map(encode),
            RecordKey::Keyring => encode_unless_default(&self.keyring),
            RecordKey::GossipEncryption => encode_unless_default(&self.encrypts_initial_gossip_key),
            RecordKey::KeyringHeld(id) => self.keyring_acks.get(id).map(encode),
            RecordKey::Series(key) => self.series.record(key).as_ref().map(encode),
            RecordKey::ClosedWindows => {
                let closed = &self.series.closed_through;
                (!closed.is_empty()).then(|| encode(closed))
            }
            RecordKey::LastFoldedFleet => self.last_folded_fleet.as_ref().map(encode),
            RecordKey::Budget => self.budget.as_ref().map(encode),
            RecordKey::MetricsAddress(id) => self.metrics_addresses.get(id).map(encode),
            RecordKey::SeriesMeta => encode_unless_default(&self.series_meta),
            RecordKey::Audit(index) => self.encode_audit_record(AuditTrail::Writes, *index),
            RecordKey::TrailRecord(trail, index) => self.encode_audit_record(*trail, *index),
            RecordKey::AuditAnchor => self.encode_audit_anchor(AuditTrail::Writes),
            RecordKey::TrailAnchor(trail) => self.encode_audit_anchor(*trail),
            RecordKey::TokenDetails(id) => Some(self.token_details.get(id)?.encode(level)),
            RecordKey::RuleCombination => encode_unless_default(&self.rule_combination),
            RecordKey::RestoreReview => encode_unless_default(&self.restore_review),
            RecordKey::TeamAcknowledgement(id) => self.team_acknowledgements.get(id).map(encode),
            RecordKey::AccessSettings => encode_unless_default(&self.access_settings),
            RecordKey::SignInProvider(name) => Some(self.sign_in_provider(name)?.encode(level)),
            RecordKey::SignInRule(name) => Some(self.sign_in_rule(name)?.encode(level)),
            RecordKey::Enforcement(fleet) => self.enforcements.get(fleet).map(encode),
            RecordKey::RequiredDeclarations(fleet) => {
                self.required_declarations.get(fleet).map(encode)
            }
            RecordKey::InputUsage(fleet, endpoint) => {
                let key = (fleet.clone(), endpoint.clone());
                self.input_usage.get(&key).map(encode)
            }
            RecordKey::TokenScope(id) => self.token_scopes.get(id).map(encode),
            RecordKey::Drain(id) => self.drains.get(id).map(encode),
            RecordKey::NodeConditions(id) => self
                .node_conditions
                .get(id)
                .map(|conditions| conditions.encode(level)),
            RecordKey::Drift(id) => self.drifts.get(id).map(encode),
            RecordKey::RemovedManagers => {
                (!self.removed_managers.is_empty()).then(|| encode(&self.removed_managers))
            }
            RecordKey::NodeMove(id) => self.address_changes.get(id).map(encode),
            RecordKey::FormerNode(id) => self.former_nodes.get(id).map(encode),
            RecordKey::FleetGateway(name) => self.fleet_gateways.get(name).map(encode),
            RecordKey::Troubles => {
                (!self.raised_alarms.is_empty()).then(|| encode(&self.raised_alarms))
            }
            RecordKey::Policy(fleet) => self.policies.get(fleet).map(encode),
            RecordKey::Freeze(fleet) => self.freezes.get(fleet).map(encode),
            RecordKey::Orders(fleet) => self.orders.get(fleet).map(encode),
            RecordKey::Rollout(fleet, id) => self.rollouts.encode(fleet, id, level),
            RecordKey::Labels(id) => self.labels.get(id).map(encode),
            RecordKey::RevokedNode(id) => self.revoked_nodes.get(id).map(encode),
            RecordKey::FleetJudge(fleet) => self.fleet_judges.get(fleet).map(encode),
            RecordKey::NodeProfile(id) => self.node_profiles.get(id).map(encode),
            RecordKey::Incident(id) => self.incidents.get(id).map(encode),
            RecordKey::IncidentDetails(id) => self.incident_details.get(id).map(encode),
            RecordKey::Objective(fleet, name) => self.objective(fleet, name).map(encode),
            RecordKey::LabelSilence(id) => self.label_silences.get(id).map(encode),
            RecordKey::DestinationRouting(name) => self.routings.get(name).map(encode),
            RecordKey::Team(fleet, name) => self.team(fleet, name).map(encode),
            RecordKey::TeamChange(fleet, number) => {
                self.changes.encode(fleet, &ChangeId::Team(*number), level)
            }
            RecordKey::PlatformChange(fleet, number) => {
                self.changes
                    .encode(fleet, &ChangeId::Platform(*number), level)
            }
            RecordKey::Owner(fleet, owner) => self.owners.encode(fleet, owner, level),
            RecordKey::KeyUsage(block) => self.key_usage.get(block).map(encode),
            RecordKey::KeyUsageStart => encode_unless_default(&self.key_usage.complete_since),
            RecordKey::Endpoint(fleet, endpoint) => self.endpoints.encode(fleet, endpoint, level),
            RecordKey::CatalogProgress(fleet) => self.catalog_progress.encode(fleet, &(), level),
            RecordKey::PromotionRule(fleet) => self.promotion_rules.encode(fleet, &(), level),
            RecordKey::FleetVariables(fleet) => self.fleet_variables.encode(fleet, &(), level),
            RecordKey::Source(fleet, owner, digest) => {
                self.sources.encode(fleet, &(owner.clone(), *digest), level)
            }
            RecordKey::ChangeCounters(fleet) => self.change_counters.encode(fleet, &(), level),
            RecordKey::Silences => (!self.silences.is_empty()).then(|| encode(&self.silences)),
            RecordKey::Destination(name) => self.destinations.get(name).map(encode),
            RecordKey::AccessList(fleet) => Some(encode(&self.access_lists.get(fleet)?.meta)),
            RecordKey::AccessEntry(fleet, digest) => {
                self.access_lists.get(fleet)?.get(digest).map(encode)
            }
            RecordKey::ApiKeyUsage(fleet, digest) => {
                self.access_lists.get(fleet)?.usage.get(digest).map(encode)
            }
            RecordKey::File(fleet, sha256) => self.file(fleet, sha256).map(encode),
            RecordKey::Bundle(..)
            | RecordKey::VersionHistory(..)
            | RecordKey::VersionTeams(..)
            | RecordKey::RolloutJudge(..)
            | RecordKey::RolloutReview(..)
            | RecordKey::TeamQueue(_) => self.encode_legacy_record(key),
        }
    }

    fn encode_audit_record(&self, trail: AuditTrail, index: u64) -> Option<Vec<u8>> {
        let record = self.audit_chain(trail).records.get(&index)?;
        Some(record.encode(self.meta.feature_level))
    }

    fn encode_audit_anchor(&self, trail: AuditTrail) -> Option<Vec<u8>> {
        encode_unless_default(&self.audit_chain(trail).anchor)
    }

    fn load_audit_record(&mut self, trail: AuditTrail, index: u64, record: AuditRecord) {
        self.audit_chain_mut(trail)
            .records
            .insert(index, Arc::new(record));
    }

    /// Encodes all records, grouped by kind and sorted by key, so that equal states produce identical bytes.
    pub fn records(&self) -> impl Iterator<Item = (Vec<u8>, Vec<u8>)> + '_ {
        self.keys().filter_map(|key| {
            let value = self.encode_record(&key)?;
            Some((key.to_bytes(), value))
        })
    }

    /// Rebuilds a state from its records. They may come in any order, but each must occur only once.
    pub fn from_records(
        records: impl IntoIterator<Item = (Vec<u8>, impl Into<Bytes>)>,
    ) -> Result<Self, RecordDecodeError> {
        Self::default().rebuild_from_records(records)
    }

    pub(super) fn load(&mut self, key: RecordKey, value: &Bytes) -> Result<(), RecordDecodeError> {
        match &key {
            RecordKey::Meta => self.meta = decode(&key, value)?,
            RecordKey::Manager(id) => {
                self.managers.insert(*id, decode(&key, value)?);
            }
            RecordKey::Node(_) => self.nodes.insert(decode(&key, value)?),
            RecordKey::Recent(id) => {
                self.recent_samples.insert(*id, decode(&key, value)?);
            }
            RecordKey::Fleet(name) => {
                self.fleets.insert(name.clone(), decode(&key, value)?);
            }
            RecordKey::Version(fleet, number) => {
                let version = self.with_shared_document(Format::decode(&key, value)?);
                self.versions.load(fleet, *number, version);
            }
            RecordKey::License => self.license = Some(decode(&key, value)?),
            RecordKey::Token(id) => {
                self.tokens.insert(*id, decode(&key, value)?);
            }
            RecordKey::JoinToken(id) => {
                self.join_tokens.insert(*id, decode(&key, value)?);
            }
            RecordKey::Window(window) => {
                let value = Arc::new(decode(&key, value)?);
                self.legacy_windows.insert(window.clone(), value);
            }
            RecordKey::Event(index, position) => {
                let event = Arc::new(decode(&key, value)?);
                self.events.insert((*index, *position), event);
            }
            RecordKey::Idempotency(name) => {
                let record = Arc::new(decode(&key, value)?);
                self.idempotency.insert(name.as_str().into(), record);
            }
            RecordKey::IdempotencyAge(at, index) => {
                self.idempotency_age
                    .insert((*at, *index), decode(&key, value)?);
            }
            RecordKey::Lineage => self.lineage = decode(&key, value)?,
            RecordKey::Backup => self.backup = decode(&key, value)?,
            RecordKey::Clock => self.clock = decode(&key, value)?,
            RecordKey::Changes => self.topics = decode(&key, value)?,
            RecordKey::StagedBody(upload) => {
                self.uploads.insert(*upload, decode(&key, value)?);
            }
            RecordKey::StagedChunk(upload, part) => {
                self.upload_chunks
                    .insert((*upload, *part), decode(&key, value)?);
            }
            RecordKey::Secret => self.secret = decode(&key, value)?,
            RecordKey::CaSuccessions => self.ca_successions = decode(&key, value)?,
            RecordKey::Certificate(id) => {
                self.certificates.insert(*id, decode(&key, value)?);
            }
            RecordKey::LicenseNotes => self.license_tracking = decode(&key, value)?,
            RecordKey::NodeConditions(id) => {
                self.node_conditions
                    .insert(*id, Format::decode(&key, value)?);
            }
            RecordKey::RequiredDeclarations(fleet) => {
                self.required_declarations
                    .insert(fleet.clone(), decode(&key, value)?);
            }
            RecordKey::InputUsage(fleet, endpoint) => {
                self.input_usage
                    .insert((fleet.clone(), endpoint.clone()), decode(&key, value)?);
            }
            RecordKey::NodeNote(id) => {
                self.gossip_blockages.insert(*id, decode(&key, value)?);
            }
            RecordKey::Keyring => self.keyring = decode(&key, value)?,
            RecordKey::GossipEncryption => self.encrypts_initial_gossip_key = decode(&key, value)?,
            RecordKey::KeyringHeld(id) => {
                self.keyring_acks.insert(*id, decode(&key, value)?);
            }
            RecordKey::Series(series) => {
                // Windows are most of the state, so they share the record's allocation.
                let window = value.slice_ref(decode(&key, value)?);
                self.series.load(series.clone(), window);
            }
            RecordKey::ClosedWindows => self.series.closed_through = decode(&key, value)?,
            RecordKey::LastFoldedFleet => self.last_folded_fleet = Some(decode(&key, value)?),
            RecordKey::Budget => self.budget = Some(decode(&key, value)?),
            RecordKey::SeriesMeta => self.series_meta = decode(&key, value)?,
            RecordKey::MetricsAddress(id) => {
                self.metrics_addresses.insert(*id, decode(&key, value)?);
            }
            RecordKey::Audit(index) => {
                self.load_audit_record(AuditTrail::Writes, *index, Format::decode(&key, value)?)
            }
            RecordKey::TrailRecord(trail, index) => {
                self.load_audit_record(*trail, *index, Format::decode(&key, value)?)
            }
            RecordKey::AuditAnchor => {
                self.audit_chain_mut(AuditTrail::Writes).anchor = decode(&key, value)?
            }
            RecordKey::TrailAnchor(trail) => {
                self.audit_chain_mut(*trail).anchor = decode(&key, value)?
            }
            RecordKey::TokenDetails(id) => {
                self.token_details.insert(*id, Format::decode(&key, value)?);
            }
            RecordKey::RuleCombination => self.rule_combination = decode(&key, value)?,
            RecordKey::RestoreReview => self.restore_review = decode(&key, value)?,
            RecordKey::TeamAcknowledgement(id) => {
                self.team_acknowledgements.insert(*id, decode(&key, value)?);
            }
            RecordKey::AccessSettings => self.access_settings = decode(&key, value)?,
            RecordKey::SignInProvider(name) => {
                self.sign_in_providers
                    .insert(name.clone(), Format::decode(&key, value)?);
            }
            RecordKey::SignInRule(name) => {
                self.sign_in_rules
                    .insert(name.clone(), Format::decode(&key, value)?);
            }
            RecordKey::Enforcement(fleet) => {
                self.enforcements
                    .insert(fleet.clone(), decode(&key, value)?);
            }
            RecordKey::TokenScope(id) => {
                self.token_scopes.insert(*id, decode(&key, value)?);
            }
            RecordKey::Drain(id) => {
                self.drains.insert(*id, decode(&key, value)?);
            }
            RecordKey::Drift(id) => {
                self.drifts.insert(*id, decode(&key, value)?);
            }
            RecordKey::RemovedManagers => self.removed_managers = decode(&key, value)?,
            RecordKey::NodeMove(id) => {
                self.address_changes.insert(*id, decode(&key, value)?);
            }
            RecordKey::FormerNode(id) => {
                self.former_nodes.insert(*id, decode(&key, value)?);
            }
            RecordKey::Troubles => self.raised_alarms = decode(&key, value)?,
            RecordKey::Policy(fleet) => {
                self.policies.insert(fleet.clone(), decode(&key, value)?);
            }
            RecordKey::Freeze(fleet) => {
                self.freezes.insert(fleet.clone(), decode(&key, value)?);
            }
            RecordKey::Orders(fleet) => {
                self.orders.insert(fleet.clone(), decode(&key, value)?);
            }
            RecordKey::Rollout(fleet, id) => {
                self.rollouts
                    .load(fleet, *id, Rollout::decode(&key, value)?)
            }
            RecordKey::File(fleet, sha256) => {
                self.files
                    .insert((fleet.clone(), *sha256), decode(&key, value)?);
            }
            RecordKey::Labels(id) => {
                self.labels.insert(*id, decode(&key, value)?);
            }
            RecordKey::RevokedNode(id) => {
                self.revoked_nodes.insert(*id, decode(&key, value)?);
            }
            RecordKey::FleetJudge(fleet) => {
                self.fleet_judges
                    .insert(fleet.clone(), decode(&key, value)?);
            }
            RecordKey::NodeProfile(id) => {
                self.node_profiles.insert(*id, decode(&key, value)?);
            }
            RecordKey::Incident(id) => {
                self.incidents.insert(*id, decode(&key, value)?);
            }
            RecordKey::AccessList(fleet) => self.access_list_mut(fleet).meta = decode(&key, value)?,
            RecordKey::AccessEntry(fleet, _) => {
                self.access_list_mut(fleet).insert(decode(&key, value)?)
            }
            RecordKey::ApiKeyUsage(fleet, digest) => {
                self.access_list_mut(fleet)
                    .usage
                    .insert(*digest, decode(&key, value)?);
            }
            RecordKey::IncidentDetails(id) => {
                self.incident_details.insert(*id, decode(&key, value)?);
            }
            RecordKey::Objective(fleet, name) => {
                self.objectives
                    .insert((fleet.clone(), name.clone()), decode(&key, value)?);
            }
            RecordKey::LabelSilence(id) => {
                self.label_silences.insert(*id, decode(&key, value)?);
            }
            RecordKey::DestinationRouting(name) => {
                self.routings.insert(name.clone(), decode(&key, value)?);
            }
            RecordKey::Team(fleet, name) => {
                self.teams
                    .insert((fleet.clone(), name.clone()), decode(&key, value)?);
            }
            RecordKey::TeamChange(fleet, _) | RecordKey::PlatformChange(fleet, _) => {
                let change = Change::decode(&key, value)?;
                self.changes.load(fleet, change.id, change);
            }
            RecordKey::Owner(fleet, owner) => {
                self.owners
                    .load(fleet, owner.clone(), OwnerRecord::decode(&key, value)?)
            }
            RecordKey::KeyUsage(block) => {
                self.key_usage.insert(block.clone(), decode(&key, value)?)
            }
            RecordKey::KeyUsageStart => self.key_usage.complete_since = decode(&key, value)?,
            RecordKey::Endpoint(fleet, endpoint) => {
                let record = crate::EndpointRecord::decode(&key, value)?;
                self.endpoints.load(fleet, endpoint.clone(), record);
            }
            RecordKey::CatalogProgress(fleet) => {
                let progress = crate::CatalogProgress::decode(&key, value)?;
                self.catalog_progress.load(fleet, (), progress);
            }
            RecordKey::PromotionRule(fleet) => {
                self.promotion_rules
                    .load(fleet, (), PromotionRule::decode(&key, value)?)
            }
            RecordKey::FleetVariables(fleet) => {
                self.fleet_variables
                    .load(fleet, (), FleetVariables::decode(&key, value)?)
            }
            RecordKey::Source(fleet, owner, digest) => self.sources.load(
                fleet,
                (owner.clone(), *digest),
                SourceRecord::decode(&key, value)?,
            ),
            RecordKey::ChangeCounters(fleet) => {
                self.change_counters
                    .load(fleet, (), ChangeCounters::decode(&key, value)?)
            }
            RecordKey::Bundle(..)
            | RecordKey::VersionHistory(..)
            | RecordKey::VersionTeams(..)
            | RecordKey::RolloutJudge(..)
            | RecordKey::RolloutReview(..)
            | RecordKey::TeamQueue(_) => self.load_legacy_record(key, value)?,
            RecordKey::Silences => self.silences = decode(&key, value)?,
            RecordKey::Destination(name) => {
                self.destinations.insert(name.clone(), decode(&key, value)?);
            }
            RecordKey::FleetGateway(name) => {
                self.fleet_gateways
                    .insert(name.clone(), decode(&key, value)?);
            }
        }
        Ok(())
    }
}
