//! Lists the keys of all records of the state, in the order in which snapshots store them.

use super::ClusterState;
use crate::{AuditTrail, RecordKey, WindowKey};

impl ClusterState {
    pub(super) fn keys(&self) -> impl Iterator<Item = RecordKey> + '_ {
        // A single chain would exceed the compiler's recursion limit in the crates that use it.
        let groups: [Box<dyn Iterator<Item = RecordKey> + Send>; 4] = [
            Box::new(self.group_keys()),
            Box::new(self.fleet_keys()),
            Box::new(self.usage_keys()),
            Box::new(self.rights_keys()),
        ];
        groups.into_iter().flatten()
    }

    fn usage_keys(&self) -> impl Iterator<Item = RecordKey> + '_ {
        let fleets = self.required_declarations.keys().cloned();
        let endpoints = self.input_usage.keys().cloned();
        let endpoints = endpoints.map(|(fleet, endpoint)| RecordKey::InputUsage(fleet, endpoint));
        fleets
            .map(RecordKey::RequiredDeclarations)
            .chain(endpoints)
            .chain(self.key_usage.keys().cloned().map(RecordKey::KeyUsage))
            .chain([RecordKey::KeyUsageStart])
            .chain(self.endpoints.keys())
            .chain(self.catalog_progress.keys())
    }

    fn rights_keys(&self) -> impl Iterator<Item = RecordKey> + '_ {
        let incidents = self.team_acknowledgements.keys().copied();
        incidents
            .map(RecordKey::TeamAcknowledgement)
            .chain([RecordKey::RuleCombination, RecordKey::RestoreReview])
    }

    fn group_keys(&self) -> impl Iterator<Item = RecordKey> + '_ {
        let window = |key: &WindowKey| RecordKey::Window(key.clone());
        std::iter::once(RecordKey::Meta)
            .chain(self.managers.keys().copied().map(RecordKey::Manager))
            .chain(self.nodes.keys().copied().map(RecordKey::Node))
            .chain(self.recent_samples.keys().copied().map(RecordKey::Recent))
            .chain(self.fleets.keys().cloned().map(RecordKey::Fleet))
            .chain(self.versions.keys())
            .chain(self.license.iter().map(|_| RecordKey::License))
            .chain(self.tokens.keys().copied().map(RecordKey::Token))
            .chain(self.join_tokens.keys().copied().map(RecordKey::JoinToken))
            .chain(self.legacy_windows.keys().map(window))
            .chain(self.events.keys().map(|(i, p)| RecordKey::Event(*i, *p)))
            .chain(
                self.idempotency
                    .keys()
                    .map(|key| RecordKey::Idempotency(key.to_string())),
            )
            .chain(
                self.idempotency_age
                    .keys()
                    .map(|(at, index)| RecordKey::IdempotencyAge(*at, *index)),
            )
            .chain([
                RecordKey::Lineage,
                RecordKey::Backup,
                RecordKey::Clock,
                RecordKey::Changes,
            ])
            .chain(self.uploads.keys().copied().map(RecordKey::StagedBody))
            .chain(
                self.upload_chunks
                    .keys()
                    .map(|(upload, part)| RecordKey::StagedChunk(*upload, *part)),
            )
            .chain([RecordKey::Secret, RecordKey::CaSuccessions])
            .chain(
                self.certificates
                    .keys()
                    .copied()
                    .map(RecordKey::Certificate),
            )
            .chain([RecordKey::LicenseNotes])
            .chain(
                self.gossip_blockages
                    .keys()
                    .copied()
                    .map(RecordKey::NodeNote),
            )
            .chain([RecordKey::Keyring, RecordKey::GossipEncryption])
            .chain(
                self.keyring_acks
                    .keys()
                    .copied()
                    .map(RecordKey::KeyringHeld),
            )
            .chain(self.series.keys().map(RecordKey::Series))
            .chain([
                RecordKey::SeriesMeta,
                RecordKey::ClosedWindows,
                RecordKey::LastFoldedFleet,
                RecordKey::Budget,
            ])
            .chain(
                self.metrics_addresses
                    .keys()
                    .copied()
                    .map(RecordKey::MetricsAddress),
            )
            .chain(self.audit_keys(AuditTrail::Writes))
            .chain(self.token_scopes.keys().copied().map(RecordKey::TokenScope))
            .chain(self.drains.keys().copied().map(RecordKey::Drain))
            .chain(self.drifts.keys().copied().map(RecordKey::Drift))
            .chain([RecordKey::RemovedManagers])
            .chain(
                self.address_changes
                    .keys()
                    .copied()
                    .map(RecordKey::NodeMove),
            )
            .chain(self.former_nodes.keys().copied().map(RecordKey::FormerNode))
            .chain(
                self.fleet_gateways
                    .keys()
                    .cloned()
                    .map(RecordKey::FleetGateway),
            )
            .chain([RecordKey::Troubles])
    }

    fn fleet_keys(&self) -> impl Iterator<Item = RecordKey> + '_ {
        self.policies
            .keys()
            .cloned()
            .map(RecordKey::Policy)
            .chain(self.freezes.keys().cloned().map(RecordKey::Freeze))
            .chain(self.orders.keys().cloned().map(RecordKey::Orders))
            .chain(self.rollouts.keys())
            .chain(self.labels.keys().copied().map(RecordKey::Labels))
            .chain((self.files.keys()).map(|it| RecordKey::File(it.0.clone(), it.1)))
            .chain(self.bundle_keys())
            .chain(
                self.node_profiles
                    .keys()
                    .copied()
                    .map(RecordKey::NodeProfile),
            )
            .chain(self.history_keys())
            .chain(
                self.revoked_nodes
                    .keys()
                    .copied()
                    .map(RecordKey::RevokedNode),
            )
            .chain(self.fleet_judges.keys().cloned().map(RecordKey::FleetJudge))
            .chain(self.rollout_judge_keys())
            .chain(self.incidents.keys().copied().map(RecordKey::Incident))
            .chain([RecordKey::Silences])
            .chain(
                self.destinations
                    .keys()
                    .cloned()
                    .map(RecordKey::Destination),
            )
            .chain(self.access_lists.keys().cloned().map(RecordKey::AccessList))
            .chain(self.access_lists.iter().flat_map(|(fleet, list)| {
                list.records
                    .keys()
                    .map(|it| RecordKey::AccessEntry(fleet.clone(), *it))
            }))
            .chain(self.access_lists.iter().flat_map(|(fleet, list)| {
                list.usage
                    .keys()
                    .map(|it| RecordKey::ApiKeyUsage(fleet.clone(), *it))
            }))
            .chain(self.identity_keys())
            .chain(self.alerting_keys())
            .chain(
                self.teams
                    .keys()
                    .map(|(fleet, name)| RecordKey::Team(fleet.clone(), name.clone())),
            )
            .chain(self.team_queue_keys())
            .chain(self.changes.keys())
            .chain(self.version_team_keys())
            .chain(self.owners.keys())
            .chain(self.change_counters.keys())
            .chain(self.promotion_rules.keys())
            .chain(self.fleet_variables.keys())
            .chain(self.sources.keys())
            .chain(
                self.node_conditions
                    .keys()
                    .copied()
                    .map(RecordKey::NodeConditions),
            )
    }

    fn audit_keys(&self, trail: AuditTrail) -> impl Iterator<Item = RecordKey> + '_ {
        let indexes = self.audit_chain(trail).records.keys();
        let records = indexes.map(move |index| trail.record_key(*index));
        records.chain([trail.anchor_key()])
    }

    fn identity_keys(&self) -> impl Iterator<Item = RecordKey> + '_ {
        let details = self.token_details.keys().copied();
        let providers = self.sign_in_providers.keys().cloned();
        let rules = self.sign_in_rules.keys().cloned();
        details
            .map(RecordKey::TokenDetails)
            .chain([RecordKey::AccessSettings])
            .chain(providers.map(RecordKey::SignInProvider))
            .chain(rules.map(RecordKey::SignInRule))
            .chain(
                self.enforcements
                    .keys()
                    .cloned()
                    .map(RecordKey::Enforcement),
            )
            .chain(self.review_keys())
            .chain(self.audit_keys(AuditTrail::Access))
            .chain(self.audit_keys(AuditTrail::Refusals))
    }
}
