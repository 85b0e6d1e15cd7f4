//! Records the id of the group secret in use, and which secret's CA signed each node's certificate.

use super::ApplyTransaction;
use crate::{
    CommandError, CommandOutput, EventKind, NodeCertificateInfo, NodeId, RecordKey, SecretId,
};

impl ApplyTransaction<'_> {
    /// Switches to another group secret. The leader has already checked that every voter has it.
    pub(super) fn apply_use_secret(
        &mut self,
        id: SecretId,
        by: &str,
    ) -> Result<CommandOutput, CommandError> {
        let before = self.state.secret.in_use;
        if before == Some(id) {
            return Ok(CommandOutput::Unchanged);
        }
        self.state.secret = self.state.secret.rotated_to(id, self.now, by);
        self.mark_changed(RecordKey::Secret);
        // Recording the secret for the first time is not a rotation, and emits no event.
        if let Some(before) = before {
            let text = format!("{by} rotated the group secret from {before} to {id}");
            self.emit(EventKind::SecretRotated, text);
        }
        Ok(CommandOutput::Done)
    }

    pub(super) fn apply_record_certificate(
        &mut self,
        node_id: NodeId,
        certificate: NodeCertificateInfo,
    ) -> Result<CommandOutput, CommandError> {
        if !self.state.nodes.contains_key(&node_id) {
            return Err(CommandError::NoSuchNode(node_id));
        }
        let before = self.state.certificates.insert(node_id, certificate);
        if before == Some(certificate) {
            return Ok(CommandOutput::Unchanged);
        }
        self.mark_changed(RecordKey::Certificate(node_id));
        Ok(CommandOutput::Done)
    }
}

#[cfg(test)]
mod tests {
    use uuid::Uuid;

    use crate::{
        ClusterState, Command, CommandError, CommandOutput, EventKind, LogEntry,
        NodeCertificateInfo, NodeId, SecretId,
    };

    fn bootstrapped() -> ClusterState {
        let mut state = ClusterState::default();
        apply(&mut state, Command::test_bootstrap()).expect("begun");
        state
    }

    fn apply(state: &mut ClusterState, command: Command) -> Result<CommandOutput, CommandError> {
        let entry = LogEntry {
            time_ms: 1_800_000_000_000,
            command,
        };
        state.apply(1, &entry).result
    }

    fn use_secret(byte: u8) -> Command {
        Command::UseSecret {
            id: SecretId([byte; 8]),
            by: "admin".into(),
        }
    }

    #[test]
    fn a_rotation_emits_one_event_and_is_in_snapshots() {
        let mut state = bootstrapped();
        let rotations = |state: &ClusterState| {
            let events = state.events();
            events
                .filter(|it| it.kind == EventKind::SecretRotated)
                .count()
        };
        assert_eq!(apply(&mut state, use_secret(1)), Ok(CommandOutput::Done));
        assert_eq!(rotations(&state), 0, "the first word is no rotation");
        assert_eq!(apply(&mut state, use_secret(2)), Ok(CommandOutput::Done));
        assert_eq!(
            apply(&mut state, use_secret(2)),
            Ok(CommandOutput::Unchanged)
        );
        assert_eq!(rotations(&state), 1);
        let records: Vec<_> = state.records().collect();
        let loaded = ClusterState::from_records(records).expect("its own records");
        assert_eq!(loaded.secret(), state.secret());
        assert_eq!(loaded.secret().in_use, Some(SecretId([2; 8])));
        assert_eq!(loaded.secret().former, [SecretId([1; 8])]);
        assert_eq!(apply(&mut state, use_secret(1)), Ok(CommandOutput::Done));
        assert_eq!(state.secret().former, [SecretId([2; 8])], "back in use");
    }

    #[test]
    fn an_unset_secret_stores_no_record_that_an_older_version_would_not_know() {
        let state = bootstrapped();
        let keys = state.records().map(|(key, _)| key);
        let keys: Vec<_> = keys.map(|key| crate::RecordKey::from_bytes(&key)).collect();
        assert!(!keys.contains(&Ok(crate::RecordKey::Secret)));
    }

    #[test]
    fn a_certificate_is_recorded_only_for_a_known_node() {
        let mut state = bootstrapped();
        let record = Command::RecordCertificate {
            node_id: NodeId(Uuid::nil()),
            certificate: NodeCertificateInfo {
                secret: SecretId([1; 8]),
                not_after_ms: 1,
            },
        };
        assert!(matches!(
            apply(&mut state, record),
            Err(CommandError::NoSuchNode(_))
        ));
    }
}
