//! Applies the group-level commands: bootstrap, manager and leader changes, fleet creation, the feature level and the periodic
//! tick.

use uuid::Uuid;

use super::{ApplyTransaction, FleetRecord};
use crate::{
    ApplyRule, CommandError, CommandOutput, EventKind, FleetName, IdempotencyRecord, ManagerChange,
    ManagerId, ManagerRecord, Millis, NodeRecord, NodeState, TokenRecord, WatchTopic,
};

/// How long one-minute statistics windows are retained.
pub(super) const WINDOW_RETENTION_MS: Millis = 24 * 3_600_000;
const MAX_FLEETS: usize = 1_000;

impl super::ClusterState {
    /// Whether the group has yet to be formed, or to be raised by its leader. It then serves nothing.
    pub fn is_below_oldest_level(&self) -> bool {
        self.meta.feature_level < crate::OLDEST_LEVEL
    }
}

impl ApplyTransaction<'_> {
    pub(super) fn apply_bootstrap(
        &mut self,
        group_id: Uuid,
        first_token: &TokenRecord,
    ) -> Result<CommandOutput, CommandError> {
        if self.state.meta.group_id.is_some() {
            return Err(CommandError::AlreadyBootstrapped);
        }
        self.state.meta.group_id = Some(group_id);
        self.state.meta.epoch = 1;
        self.state.meta.feature_level = 1;
        let name = FleetName::default_fleet();
        self.state.fleets.insert(
            name.clone(),
            FleetRecord {
                name: name.clone(),
                newest: 0,
                generation: 0,
            },
        );
        self.state
            .tokens
            .insert(first_token.id, first_token.clone());
        self.emit(EventKind::GroupFormed, format!("group {group_id} formed"));
        Ok(CommandOutput::Done)
    }

    pub(super) fn apply_register_manager(
        &mut self,
        record: &ManagerRecord,
    ) -> Result<CommandOutput, CommandError> {
        let is_new = !self.state.managers.contains_key(&record.id);
        if !self.state.managers.set(record.id, Some(record.clone())) {
            return Ok(CommandOutput::Unchanged);
        }
        if is_new {
            self.emit(EventKind::ManagerJoined, format!("{} joined", record.name))
                .subject(record.id, &record.name);
        }
        Ok(CommandOutput::Done)
    }

    pub(super) fn apply_leader_elected(
        &mut self,
        manager_id: ManagerId,
        term: u64,
    ) -> Result<CommandOutput, CommandError> {
        if self.state.meta.leader == Some((manager_id, term)) {
            return Ok(CommandOutput::Unchanged);
        }
        self.state.meta.leader = Some((manager_id, term));
        self.wake(WatchTopic::Managers);
        let name = match self.state.managers.get(&manager_id) {
            Some(manager) => manager.name.clone(),
            None => manager_id.to_string(),
        };
        let stores_term = self.state.has_rule(ApplyRule::TermInEvents);
        self.emit(
            EventKind::LeaderElected,
            format!("{name} leads, term {term}"),
        )
        .subject(manager_id, &name)
        .version = stores_term.then_some(term);
        Ok(CommandOutput::Done)
    }

    pub(super) fn apply_change_manager(
        &mut self,
        id: ManagerId,
        name: &str,
        change: ManagerChange,
        by: &str,
    ) -> Result<CommandOutput, CommandError> {
        if change == ManagerChange::Removed {
            self.state.managers.remove(&id);
        }
        self.wake(WatchTopic::Managers);
        let (kind, description) = match change {
            ManagerChange::Promoted => (EventKind::ManagerPromoted, "is a voter"),
            ManagerChange::Removed => (EventKind::ManagerRemoved, "was removed"),
            ManagerChange::Moved => (EventKind::ManagerMoved, "is reached elsewhere"),
            ManagerChange::MadeLeader => (EventKind::LeadershipTransferred, "was given the lead"),
        };
        let legacy_text = format!("{name} {description}: {by}");
        // `by` is either the name of the caller's token or the leader's reason for an automatic change.
        let is_caller = self.state.tokens().any(|token| token.name == by);
        let text = match (change, is_caller) {
            (ManagerChange::Promoted, true) => format!("{by} promoted {name} to voter"),
            (ManagerChange::Removed, true) => format!("{by} removed {name}"),
            (ManagerChange::MadeLeader, true) => format!("{by} made {name} the leader"),
            (ManagerChange::Moved, _) => format!("{name} changed its address: {by}"),
            _ => legacy_text.clone(),
        };
        self.emit(kind, self.state.text_for_level(text, legacy_text))
            .subject(id, name);
        Ok(CommandOutput::Done)
    }

    pub(super) fn apply_create_fleet(
        &mut self,
        name: &FleetName,
        by: &str,
    ) -> Result<CommandOutput, CommandError> {
        if self.state.fleets.contains_key(name) {
            return Ok(CommandOutput::Unchanged);
        }
        if self.state.fleets.len() >= MAX_FLEETS {
            return Err(CommandError::TooMany {
                resource: "fleets".into(),
                limit: MAX_FLEETS as u64,
            });
        }
        let fleet = FleetRecord {
            name: name.clone(),
            newest: 0,
            generation: 0,
        };
        self.state.fleets.insert(name.clone(), fleet);
        self.emit(
            EventKind::FleetCreated,
            format!("{by} created fleet {name}"),
        )
        .fleet(name);
        Ok(CommandOutput::Done)
    }

    pub(super) fn apply_raise_feature_level(
        &mut self,
        level: u32,
        by: &str,
    ) -> Result<CommandOutput, CommandError> {
        let before = self.state.meta.feature_level;
        if level <= before {
            return Ok(CommandOutput::Unchanged);
        }
        self.state.meta.feature_level = level;
        self.wake(WatchTopic::Managers);
        self.emit(
            EventKind::FeatureLevelRaised,
            format!("{by} raised the feature level from {before} to {level}"),
        );
        if self.state.tracks_serving() {
            for fleet in self.state.fleets.keys().cloned().collect::<Vec<_>>() {
                self.fall_back_if_refused(&fleet);
            }
        }
        let begins = |rule: ApplyRule| (before + 1..=level).contains(&rule.level());
        if begins(ApplyRule::AccessLists) {
            self.begin_access_level();
        }
        self.end_rights_in_missing_fleets();
        if begins(ApplyRule::Changes) {
            self.migrate_to_changes();
        }
        if begins(ApplyRule::Grants) {
            self.keep_highest_rule();
            self.excuse_old_restore();
        }
        if begins(ApplyRule::Formed) && level >= crate::SAFE_DEFAULTS_LEVEL {
            self.encrypt_initial_gossip_key();
        }
        if self.state.has_rule(ApplyRule::KeyUsage) {
            self.settle_usage_start();
        }
        Ok(CommandOutput::Done)
    }

    pub(super) fn apply_tick(&mut self) -> Result<CommandOutput, CommandError> {
        self.prune_legacy_windows();
        self.tick_series();
        self.prune_idempotency_keys();
        self.prune_removed_nodes();
        self.prune_former_nodes();
        self.prune_orphaned_node_data();
        self.prune_abandoned_uploads();
        self.prune_files();
        self.prune_side_records();
        self.prune_expired_tokens();
        self.prune_orphaned_totals();
        self.prune_input_usage();
        self.prune_access_lists();
        self.report_license_state();
        self.report_expired_leases();
        Ok(CommandOutput::Done)
    }

    pub(super) fn prune_idempotency_keys(&mut self) {
        while let Some((age, key)) = self.state.idempotency_age.get_min().cloned() {
            let is_unexpired = self.now.saturating_sub(age.0) < IdempotencyRecord::RETENTION_MS;
            if is_unexpired && self.state.idempotency.len() <= IdempotencyRecord::MAX_RECORDS {
                break;
            }
            self.state.idempotency_age.remove(&age);
            self.state.idempotency.remove(&key);
        }
    }

    /// Deletes a removed node's record once its last one-minute statistics window has expired, or much sooner if the node is
    /// ephemeral.
    fn prune_removed_nodes(&mut self) {
        /// How long a removed ephemeral node's record is retained, so that a restarted container's samples can still be
        /// deduplicated by sequence number.
        const EPHEMERAL_RETENTION_MS: u64 = 60_000;
        let cutoff = |node: &NodeRecord| {
            let retention_ms = if self.state.is_ephemeral(node.id) {
                EPHEMERAL_RETENTION_MS
            } else {
                WINDOW_RETENTION_MS
            };
            self.now.saturating_sub(retention_ms)
        };
        let expired: Vec<_> = self
            .state
            .nodes
            .values()
            .filter(|node| node.state == NodeState::Removed && node.state_since_ms < cutoff(node))
            .cloned()
            .collect();
        for node in expired {
            self.backfill_former_node(&node);
            let id = node.id;
            if self.state.is_ephemeral(id) {
                self.remove_own_order(&node);
            }
            self.state.nodes.remove(&id);
            self.state.recent_samples.remove(&id);
            // The stored index of this topic changes even if the node had no samples.
            self.wake(WatchTopic::Statistics);
            self.state.gossip_blockages.remove(&id);
            self.state.certificates.remove(&id);
            self.state.metrics_addresses.remove(&id);
            self.state.keyring_acks.remove(&id);
        }
    }
}
