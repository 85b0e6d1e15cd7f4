//! Applies changes to the gossip key ring, and tracks which nodes have acknowledged them.

use super::ApplyTransaction;
use crate::{
    ClusterState, CommandError, CommandOutput, EventKind, GossipKeyId, GossipKeyRecord,
    GossipKeyring, NodeId, NodeState,
};

/// Maximum number of node names that a `GossipKeyNotDistributed` error lists.
const MAX_NAMES_IN_ERROR: usize = 20;

impl ClusterState {
    /// The keys that authenticate gossip.
    pub fn keyring(&self) -> &GossipKeyring {
        &self.keyring
    }

    /// Whether the initial key encrypts packets. It does not in a group that began below level 15,
    /// because nodes that are cut off from the managers could not follow the switch.
    pub fn encrypts_initial_gossip_key(&self) -> bool {
        *self.encrypts_initial_gossip_key
    }

    /// The latest key ring revision that a node has acknowledged, or 0 if there is none.
    pub fn acked_keyring_revision(&self, node_id: NodeId) -> u64 {
        self.keyring_acks.get(&node_id).copied().unwrap_or(0)
    }

    /// Returns the live nodes that have not acknowledged this key ring revision. Down and removed nodes are ignored, because they
    /// fetch the ring when they return. An unreachable node counts, because it may be cut off from the managers only and still
    /// gossip with other nodes; within the grace period it either returns or is marked down.
    pub fn nodes_without_keyring(&self, revision: u64) -> Vec<NodeId> {
        let live = [NodeState::Active, NodeState::Unreachable];
        let live = self.nodes().filter(|it| live.contains(&it.state));
        let lagging = live.filter(|it| self.acked_keyring_revision(it.id) < revision);
        lagging.map(|it| it.id).collect()
    }
}

impl ApplyTransaction<'_> {
    pub(super) fn encrypt_initial_gossip_key(&mut self) {
        *self.state.encrypts_initial_gossip_key = true;
        // A new revision makes the sessions of early nodes send the ring again.
        if self.state.nodes().next().is_some() {
            self.state.keyring.revision += 1;
        }
    }

    pub(super) fn apply_install_gossip_key(
        &mut self,
        record: &GossipKeyRecord,
    ) -> Result<CommandOutput, CommandError> {
        let ring = &self.state.keyring;
        if ring.key(record.id).is_some() {
            return Ok(CommandOutput::Unchanged);
        }
        if ring.keys.len() >= GossipKeyring::MAX_KEYS {
            return Err(CommandError::TooMany {
                resource: "gossip keys".into(),
                limit: GossipKeyring::MAX_KEYS as u64,
            });
        }
        let (now, revision) = (self.now, ring.revision + 1);
        self.state.keyring.revision = revision;
        self.state.keyring.keys.push(GossipKeyRecord {
            installed_ms: now,
            revision,
            ..record.clone()
        });
        let text = format!("{} installed the gossip key {}", record.by, record.id);
        self.keyring_changed(text)
    }

    pub(super) fn apply_use_gossip_key(
        &mut self,
        id: Option<GossipKeyId>,
        by: &str,
    ) -> Result<CommandOutput, CommandError> {
        let ring = &self.state.keyring;
        if ring.in_use == id {
            return Ok(CommandOutput::Unchanged);
        }
        let installed_revision = match id {
            Some(id) => ring.key(id).map(|key| key.revision),
            None => (!ring.initial_removed).then_some(0),
        };
        let installed_revision = installed_revision.ok_or(CommandError::NoSuchGossipKey)?;
        self.ensure_keyring_acked(installed_revision)?;
        let ring = &mut *self.state.keyring;
        ring.revision += 1;
        ring.in_use = id;
        ring.in_use_revision = ring.revision;
        let text = self.state.text_for_level(
            format!(
                "{by} switched to the gossip key {}",
                GossipKeyring::key_name(id)
            ),
            format!(
                "{by} put the gossip key {} into use",
                GossipKeyring::key_name(id)
            ),
        );
        self.keyring_changed(text)
    }

    pub(super) fn apply_remove_gossip_key(
        &mut self,
        id: Option<GossipKeyId>,
        by: &str,
    ) -> Result<CommandOutput, CommandError> {
        let ring = &self.state.keyring;
        let present = match id {
            Some(id) => ring.key(id).is_some(),
            None => !ring.initial_removed,
        };
        if !present {
            return Err(CommandError::NoSuchGossipKey);
        }
        if ring.in_use == id {
            return Err(CommandError::GossipKeyInUse);
        }
        // Require every live node to have switched to the current signing key. A node that still signs with the removed key would
        // appear dead to the others.
        self.ensure_keyring_acked(ring.in_use_revision)?;
        let ring = &mut *self.state.keyring;
        ring.revision += 1;
        match id {
            Some(id) => ring.keys.retain(|key| key.id != id),
            None => ring.initial_removed = true,
        }
        let text = format!(
            "{by} removed the gossip key {}",
            GossipKeyring::key_name(id)
        );
        self.keyring_changed(text)
    }

    pub(super) fn apply_acknowledge_keyring(
        &mut self,
        node_id: NodeId,
        revision: u64,
    ) -> Result<CommandOutput, CommandError> {
        if !self.state.nodes.contains_key(&node_id) {
            return Err(CommandError::NoSuchNode(node_id));
        }
        if self.state.acked_keyring_revision(node_id) == revision
            || revision > self.state.keyring.revision
        {
            return Ok(CommandOutput::Unchanged);
        }
        self.state.keyring_acks.insert(node_id, revision);
        Ok(CommandOutput::Done)
    }

    fn ensure_keyring_acked(&self, revision: u64) -> Result<(), CommandError> {
        let lagging = self.state.nodes_without_keyring(revision);
        if lagging.is_empty() {
            return Ok(());
        }
        let listed = lagging.iter().take(MAX_NAMES_IN_ERROR);
        let listed = listed.filter_map(|id| self.state.node(*id));
        Err(CommandError::GossipKeyNotDistributed {
            nodes: listed.map(|node| node.name.clone()).collect(),
            total: lagging.len() as u32,
        })
    }

    fn keyring_changed(&mut self, text: String) -> Result<CommandOutput, CommandError> {
        self.emit(EventKind::GossipKeysChanged, text);
        Ok(CommandOutput::Done)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicU64, Ordering};

    use uuid::Uuid;

    use crate::{
        ClusterState, Command, CommandError, CommandOutput, EventKind, FleetName, GatewayKind,
        GossipKeyId, GossipKeyRecord, LogEntry, NodeId, NodeRegistration, NodeState, SecretId,
    };

    const NOW: u64 = 1_800_000_000_000;

    fn apply(state: &mut ClusterState, command: Command) -> Result<CommandOutput, CommandError> {
        // Events are stored by log index, so each entry needs a unique one.
        static INDEX: AtomicU64 = AtomicU64::new(1);
        let entry = LogEntry {
            time_ms: NOW,
            command,
        };
        let index = INDEX.fetch_add(1, Ordering::Relaxed);
        state.apply(index, &entry).result
    }

    fn bootstrapped(nodes: u128) -> ClusterState {
        let mut state = ClusterState::default();
        apply(&mut state, Command::test_bootstrap()).expect("begun");
        for id in 1..=nodes {
            let registration = NodeRegistration {
                node_id: NodeId(Uuid::from_u128(id)),
                store_id: Uuid::from_u128(id),
                fleet: FleetName::default_fleet(),
                name: format!("node-{id}"),
                gateway_address: String::new(),
                gossip_address: String::new(),
                gateway: GatewayKind::Embedded,
                gateway_version: String::new(),
                version: String::new(),
                lease_until_ms: 0,
            };
            apply(&mut state, Command::RegisterNode(registration)).expect("a seat");
        }
        state
    }

    fn install(state: &mut ClusterState, byte: u8) -> Result<CommandOutput, CommandError> {
        let record = GossipKeyRecord {
            id: GossipKeyId([byte; 8]),
            secret: SecretId([9; 8]),
            salt: [byte; 32],
            encrypts: false,
            installed_ms: 0,
            by: "admin".into(),
            revision: 0,
        };
        apply(state, Command::InstallGossipKey(record))
    }

    fn use_key(byte: u8) -> Command {
        Command::UseGossipKey {
            id: Some(GossipKeyId([byte; 8])),
            by: "admin".into(),
        }
    }

    fn remove_key(byte: Option<u8>) -> Command {
        Command::RemoveGossipKey {
            id: byte.map(|byte| GossipKeyId([byte; 8])),
            by: "admin".into(),
        }
    }

    fn acknowledge(state: &mut ClusterState, node: u128) {
        let revision = state.keyring().revision;
        let node_id = NodeId(Uuid::from_u128(node));
        let command = Command::AcknowledgeKeyring { node_id, revision };
        apply(state, command).expect("taken down");
    }

    #[test]
    fn a_key_is_used_and_the_old_one_removed_only_when_every_living_node_holds_it() {
        let mut state = bootstrapped(2);
        assert_eq!(install(&mut state, 1), Ok(CommandOutput::Done));
        acknowledge(&mut state, 1);
        let not_distributed = CommandError::GossipKeyNotDistributed {
            nodes: vec!["node-2".into()],
            total: 1,
        };
        assert_eq!(apply(&mut state, use_key(1)), Err(not_distributed.clone()));
        acknowledge(&mut state, 2);
        assert_eq!(apply(&mut state, use_key(1)), Ok(CommandOutput::Done));
        acknowledge(&mut state, 1);
        assert_eq!(apply(&mut state, remove_key(None)), Err(not_distributed));
        acknowledge(&mut state, 2);
        assert_eq!(apply(&mut state, remove_key(None)), Ok(CommandOutput::Done));
        assert!(state.keyring().initial_removed);
        let events = state.events();
        let events = events.filter(|it| it.kind == EventKind::GossipKeysChanged);
        assert_eq!(events.count(), 3);
        let records: Vec<_> = state.records().collect();
        let loaded = ClusterState::from_records(records).expect("its own records");
        assert_eq!(loaded.keyring(), state.keyring());
        assert_eq!(*loaded.keyring_acks, *state.keyring_acks);
    }

    #[test]
    fn a_stopped_node_does_not_block_rotation_and_the_key_in_use_cannot_be_removed() {
        let mut state = bootstrapped(2);
        let leave = Command::LeaveNode {
            node_id: NodeId(Uuid::from_u128(2)),
            hold_seat: true,
        };
        apply(&mut state, leave).expect("left");
        install(&mut state, 1).expect("installed");
        acknowledge(&mut state, 1);
        assert_eq!(apply(&mut state, use_key(1)), Ok(CommandOutput::Done));
        assert_eq!(
            apply(&mut state, remove_key(Some(1))),
            Err(CommandError::GossipKeyInUse)
        );
        assert_eq!(
            apply(&mut state, remove_key(Some(7))),
            Err(CommandError::NoSuchGossipKey)
        );
        assert_eq!(
            apply(&mut state, use_key(7)),
            Err(CommandError::NoSuchGossipKey)
        );
    }

    #[test]
    fn an_unreachable_node_is_waited_for_until_it_is_down() {
        let mut state = bootstrapped(2);
        install(&mut state, 1).expect("installed");
        acknowledge(&mut state, 1);
        let transition = |from, to| Command::SetNodeState {
            node_id: NodeId(Uuid::from_u128(2)),
            from,
            from_since_ms: NOW,
            to,
            reason: "silent".into(),
        };
        let unreachable = transition(NodeState::Active, NodeState::Unreachable);
        apply(&mut state, unreachable).expect("unreachable");
        let lagging = |state: &ClusterState| state.nodes_without_keyring(1).len();
        assert_eq!(lagging(&state), 1);
        assert!(matches!(
            apply(&mut state, use_key(1)),
            Err(CommandError::GossipKeyNotDistributed { total: 1, .. })
        ));
        let down = transition(NodeState::Unreachable, NodeState::Down);
        apply(&mut state, down).expect("down");
        assert_eq!(apply(&mut state, use_key(1)), Ok(CommandOutput::Done));
    }

    #[test]
    fn the_initial_key_encrypts_in_a_new_group_and_not_in_an_upgraded_one() {
        for (levels, encrypts) in [(&[15][..], true), (&[14], false), (&[14, 15], false)] {
            let mut state = bootstrapped(1);
            for &level in levels {
                let by = "admin".into();
                apply(&mut state, Command::RaiseFeatureLevel { level, by }).expect("raised");
            }
            let records: Vec<_> = state.records().collect();
            let loaded = ClusterState::from_records(records).expect("its own records");
            assert_eq!(loaded.encrypts_initial_gossip_key(), encrypts, "{levels:?}");
            assert_eq!(loaded.keyring().revision, u64::from(encrypts), "{levels:?}");
        }
    }

    #[test]
    fn a_ring_is_bounded_and_an_untouched_one_leaves_no_record() {
        let mut state = bootstrapped(0);
        let keys = state.records().map(|(key, _)| key);
        let keys: Vec<_> = keys.map(|key| crate::RecordKey::from_bytes(&key)).collect();
        assert!(!keys.contains(&Ok(crate::RecordKey::Keyring)));
        for byte in 1..=4 {
            assert_eq!(install(&mut state, byte), Ok(CommandOutput::Done));
        }
        assert_eq!(install(&mut state, 1), Ok(CommandOutput::Unchanged));
        assert!(matches!(
            install(&mut state, 5),
            Err(CommandError::TooMany { limit: 4, .. })
        ));
    }
}
