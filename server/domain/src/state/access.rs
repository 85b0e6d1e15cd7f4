//! Changes the fleets' API keys and revocations.

use std::collections::BTreeSet;

use super::{ApplyTransaction, ClusterState};
use crate::access::{AccessPlanner, PrunableKeys};
use crate::{
    AccessChange, AccessCommand, AccessEntry, AccessList, AccessRecord, ApiKeyUsage, ApplyRule,
    CommandError, CommandOutput, Digest, FleetName, GatewayKind, MAX_ACCESS_ENTRIES, Millis,
    NewApiKey, RecoveredEntries, SAFE_DEFAULTS_LEVEL,
};

/// One tick prunes at most this many entries of a fleet, so that it stays short.
const MAX_PRUNED_PER_TICK: usize = 5_000;
const MAX_RECOVERED_NAMES: usize = 20;

impl ClusterState {
    pub fn access_list(&self, fleet: &FleetName) -> AccessList {
        self.access_lists.get(fleet).cloned().unwrap_or_default()
    }

    /// Whether the fleet's nodes may run KrakenD CE with API keys or shared limits, which it ignores.
    pub fn allows_community_edition(&self, fleet: &FleetName) -> bool {
        let list = self.access_lists.get(fleet);
        !self.has_rule(ApplyRule::AccessLists)
            || (list.is_some_and(|it| it.meta.allows_community_edition)
                && self.declared_gateway(fleet) != Some(GatewayKind::Embedded))
    }
}

impl ApplyTransaction<'_> {
    pub(super) fn apply_access_command(
        &mut self,
        command: &AccessCommand,
    ) -> Result<CommandOutput, CommandError> {
        let fleet = &command.fleet;
        self.state.ensure_fleet(fleet)?;
        let planner = AccessPlanner {
            list: self.state.access_list(fleet),
            now: self.now,
            by: &command.by,
            can_change_roles: self.state.has_rule(ApplyRule::KeyUsage),
        };
        let records = match &command.change {
            AccessChange::CreateKey { key, .. } => planner.import(std::slice::from_ref(key))?,
            AccessChange::ImportKeys(keys) => planner.import(keys)?,
            AccessChange::RotateKey {
                name,
                digest,
                suffix,
                expires_ms,
                overlap_ms,
                ..
            } => {
                let key = NewApiKey {
                    name: name.clone(),
                    digest: *digest,
                    suffix: suffix.clone(),
                    roles: Vec::new(),
                    expires_ms: *expires_ms,
                };
                planner.rotate(key, *overlap_ms)?
            }
            AccessChange::RevokeKey { name, id } => planner.revoke(name, *id)?,
            AccessChange::AddRevocation {
                claim,
                value,
                expires_ms,
            } => Vec::from_iter(planner.add_revocation(claim, value, *expires_ms)),
            AccessChange::RemoveRevocation(digest) => planner.remove_revocation(digest)?,
            AccessChange::Recover(entries) => planner.recover(entries),
            AccessChange::RecordUsage(usage) => return Ok(self.record_key_usage(fleet, usage)),
            AccessChange::RecordDailyUsage(batches) => {
                return Ok(self.record_daily_usage(fleet, batches));
            }
            AccessChange::SetRoles { name, roles } => planner.set_roles(name, roles)?,
            AccessChange::ForbidCommunityEdition => {
                self.set_allows_community_edition(fleet, false);
                return Ok(CommandOutput::Done);
            }
        };
        let output = match (&command.change, records.last()) {
            (_, None) => return Ok(CommandOutput::Unchanged),
            (
                AccessChange::CreateKey { nonce, .. } | AccessChange::RotateKey { nonce, .. },
                Some(new),
            ) => CommandOutput::TokenCreated {
                id: *nonce,
                expires_ms: new.entry.expires_ms,
            },
            _ => CommandOutput::Done,
        };
        let record_count = records.len();
        self.store_access_records(fleet, records)?;
        self.report_revocation(command);
        self.report_access_change(command, record_count);
        Ok(output)
    }

    fn report_access_change(&mut self, command: &AccessCommand, record_count: usize) {
        if self.state.meta.feature_level < SAFE_DEFAULTS_LEVEL {
            return;
        }
        let change = match &command.change {
            AccessChange::CreateKey { key, .. } => format!("created the API key {}", key.name),
            AccessChange::RotateKey { name, .. } => format!("rotated the API key {name}"),
            AccessChange::SetRoles { name, .. } => format!("set the roles of the API key {name}"),
            AccessChange::ImportKeys(_) => {
                format!("imported {}", crate::plural(record_count, "API key"))
            }
            AccessChange::RemoveRevocation(_) => "removed a revocation".into(),
            _ => return,
        };
        let message = format!("{} {change} in fleet {}", command.by, command.fleet);
        self.emit(crate::EventKind::ResourceChanged, message)
            .fleet(&command.fleet);
    }

    /// Emits the event that explains the following 401 responses. A revoked value may be personal
    /// data, and is left out.
    fn report_revocation(&mut self, command: &AccessCommand) {
        if !self.state.has_rule(ApplyRule::RevocationEvents) {
            return;
        }
        let revoked = match &command.change {
            AccessChange::RevokeKey { name, .. } => format!("the API key {name}"),
            AccessChange::AddRevocation { claim, .. } => format!("tokens by their {claim}"),
            _ => return,
        };
        let message = format!(
            "{} revoked {revoked} in fleet {}",
            command.by, command.fleet
        );
        self.emit(crate::EventKind::AccessRevoked, message)
            .fleet(&command.fleet);
    }

    /// Earlier releases let KrakenD CE serve API keys and shared limits, so every fleet with a version may be doing that. The leader
    /// withdraws the permission from those that are not.
    pub(super) fn begin_access_level(&mut self) {
        let fleets = self.state.fleets.clone();
        for fleet in fleets.values().filter(|it| it.newest > 0) {
            self.set_allows_community_edition(&fleet.name, true);
        }
    }

    fn set_allows_community_edition(&mut self, fleet: &FleetName, is_allowed: bool) {
        self.state
            .access_lists
            .meta_mut(fleet)
            .allows_community_edition = is_allowed;
    }

    /// Gives each record the next revision. Makes room by pruning entries that have ended, or fails without any change.
    fn store_access_records(
        &mut self,
        fleet: &FleetName,
        records: Vec<AccessRecord>,
    ) -> Result<(), CommandError> {
        let (list, now) = (self.state.access_list(fleet), self.now);
        let digests: BTreeSet<_> = records.iter().map(|it| it.entry.digest).collect();
        let added = digests.iter().filter(|it| list.get(it).is_none()).count();
        let excess = (list.records.len() + added).saturating_sub(MAX_ACCESS_ENTRIES);
        let ended = list.by_end(self.prunable_keys()).into_iter();
        let ended = ended.flat_map(|kind| kind.take_while(|it| !it.entry.is_active(now)));
        let ended = ended.map(|it| it.entry.digest);
        let ended: Vec<_> = ended
            .filter(|it| !digests.contains(it))
            .take(excess)
            .collect();
        if ended.len() < excess {
            return Err(CommandError::TooMany {
                resource: "API keys and revocations in a fleet".into(),
                limit: MAX_ACCESS_ENTRIES as u64,
            });
        }
        self.remove_access_records(fleet, ended);
        for mut record in records {
            let epoch = self.state.meta.epoch;
            let meta = self.state.access_lists.meta_mut(fleet);
            meta.revision += 1;
            record.revision = meta.revision;
            if record.id == 0 {
                record.id = record.revision;
            }
            if record.is_recovered {
                count_recovery(&mut meta.recovered, &record.entry, epoch, now);
            }
            self.state.access_lists.insert(fleet, record);
        }
        Ok(())
    }

    fn prunable_keys(&self) -> PrunableKeys {
        if self.state.meta.feature_level < SAFE_DEFAULTS_LEVEL {
            return PrunableKeys::All;
        }
        PrunableKeys::Generated
    }

    fn remove_access_records(&mut self, fleet: &FleetName, digests: Vec<Digest>) {
        let lists = &mut self.state.access_lists;
        for digest in digests {
            let revision = lists
                .remove(fleet, digest)
                .map_or(0, |record| record.revision);
            let meta = lists.meta_mut(fleet);
            meta.pruned_through = meta.pruned_through.max(revision);
        }
    }

    fn record_key_usage(
        &mut self,
        fleet: &FleetName,
        usage: &[(Digest, ApiKeyUsage)],
    ) -> CommandOutput {
        let now = self.now;
        for &(digest, mut usage) in usage {
            usage.last_used_ms = usage.last_used_ms.min(now);
            self.state.access_lists.add_usage(fleet, digest, usage);
        }
        CommandOutput::Done
    }

    pub(super) fn prune_access_lists(&mut self) {
        let now = self.now;
        for (fleet, list) in &*self.state.access_lists.clone() {
            let due = list.by_end(self.prunable_keys()).into_iter();
            let due = due.flat_map(|kind| kind.take_while(|it| it.entry.prune_ms() <= Some(now)));
            let due = due.take(MAX_PRUNED_PER_TICK).map(|it| it.entry.digest);
            self.remove_access_records(fleet, due.collect());
        }
    }

    pub(super) fn clear_access_list(&mut self, fleet: &FleetName) {
        let Some(list) = self.state.access_lists.get(fleet) else {
            return;
        };
        self.remove_access_records(fleet, list.records.keys().copied().collect());
        let meta = self.state.access_lists.meta_mut(fleet);
        meta.revision += 1;
        meta.pruned_through = meta.revision;
        (meta.recovered, meta.allows_community_edition) = (None, false);
    }
}

fn count_recovery(
    recovered: &mut Option<RecoveredEntries>,
    entry: &AccessEntry,
    epoch: u64,
    now: Millis,
) {
    recovered.take_if(|it| it.epoch != epoch);
    let recovered = recovered.get_or_insert_default();
    (recovered.epoch, recovered.last_ms) = (epoch, now);
    let Some(name) = entry.key_name() else {
        recovered.revocations += 1;
        return;
    };
    recovered.keys += 1;
    if recovered.key_names.len() < MAX_RECOVERED_NAMES {
        recovered.key_names.push(name.into());
    }
}
