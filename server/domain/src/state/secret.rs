//! Records the id of the group secret in use, and which secret's CA signed each node's certificate.

use super::{ApplyTransaction, ClusterState};
use crate::{
    CaSuccession, CommandError, CommandOutput, EventKind, NodeCertificateInfo, NodeId, SecretId,
};

impl ClusterState {
    pub fn has_ca_succession(&self, from: SecretId, to: SecretId) -> bool {
        let mut stored = self.ca_successions.iter();
        stored.any(|succession| succession.from == from && succession.to == to)
    }

    /// One path from each earlier CA to that of `secret`, with every step before its next. A CA whose
    /// rotation was abandoned is on no path, so no token comes to trust it.
    pub fn ca_successions_to(&self, secret: SecretId) -> Vec<&CaSuccession> {
        let mut reached = vec![secret];
        let mut steps = Vec::new();
        while let Some(step) = self
            .ca_successions
            .iter()
            .rfind(|step| reached.contains(&step.to) && !reached.contains(&step.from))
        {
            reached.push(step.from);
            steps.push(step);
        }
        steps.reverse();
        steps
    }
}

impl ApplyTransaction<'_> {
    pub(super) fn apply_ca_succession(&mut self, succession: &CaSuccession) -> CommandOutput {
        if self.state.has_ca_succession(succession.from, succession.to) {
            return CommandOutput::Unchanged;
        }
        self.state.ca_successions.push_back(succession.clone());
        if self.state.ca_successions.len() > CaSuccession::MAX_RECORDS {
            self.state.ca_successions.pop_front();
        }
        CommandOutput::Done
    }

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
        *self.state.secret = self.state.secret.rotated_to(id, self.now, by);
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
        if !self.state.certificates.set(node_id, Some(certificate)) {
            return Ok(CommandOutput::Unchanged);
        }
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

    #[test]
    fn successions_lead_from_every_earlier_ca_to_the_current_one_and_to_no_other() {
        let mut state = bootstrapped();
        for (from, to) in [(1, 2), (2, 9), (2, 3), (3, 4)] {
            let succession = crate::CaSuccession {
                from: SecretId([from; 8]),
                to: SecretId([to; 8]),
                certificates_pem: format!("{from}>{to}"),
            };
            apply(
                &mut state,
                Command::RecordCaSuccession(Box::new(succession)),
            )
            .unwrap();
        }
        let loaded = ClusterState::from_records(state.records()).unwrap();
        let steps = loaded.ca_successions_to(SecretId([3; 8]));
        let steps = Vec::from_iter(steps.iter().map(|step| &step.certificates_pem));
        assert_eq!(steps, ["1>2", "2>3"]);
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
