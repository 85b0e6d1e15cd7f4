//! Collects the chunks of bodies that are too large for one log entry, and assembles them into versions.
//!
//! An assembled body is stored as an ordinary record. Content-addressed files would have to be fsynced, reference-counted and
//! garbage-collected separately from the state, snapshots and backups, and all three handle a 16 MiB record easily.

use bytes::Bytes;
use uuid::Uuid;

use super::ApplyTransaction;
use crate::{Command, CommandError, CommandOutput, PendingUpload, UploadChunk};

impl ApplyTransaction<'_> {
    pub(super) fn apply_upload_chunk(
        &mut self,
        chunk: &UploadChunk,
    ) -> Result<CommandOutput, CommandError> {
        let existing = self.state.uploads.get(&chunk.upload).cloned();
        let is_valid = (1..=UploadChunk::MAX_BYTES).contains(&chunk.bytes.len())
            && chunk.parts <= UploadChunk::MAX_PARTS
            && chunk.part < chunk.parts
            && existing.as_ref().is_none_or(|it| it.parts == chunk.parts);
        if !is_valid {
            return Err(CommandError::MalformedChunk { part: chunk.part });
        }
        let key = (chunk.upload, chunk.part);
        if self.state.upload_chunks.contains_key(&key) {
            return Ok(CommandOutput::Unchanged);
        }
        self.prune_abandoned_uploads();
        let total: u64 = self.state.uploads.values().map(|it| it.bytes).sum();
        let bytes = chunk.bytes.len() as u64;
        if total + bytes > PendingUpload::MAX_TOTAL_BYTES {
            return Err(CommandError::TooMany {
                resource: "bytes of documents that are being published".into(),
                limit: PendingUpload::MAX_TOTAL_BYTES,
            });
        }
        let mut body = existing.unwrap_or(PendingUpload {
            since_ms: self.now,
            parts: chunk.parts,
            bytes: 0,
        });
        body.bytes += bytes;
        self.state.uploads.insert(chunk.upload, body);
        self.state.upload_chunks.insert(key, chunk.bytes.clone());
        Ok(CommandOutput::Done)
    }

    pub(super) fn assemble_upload(&self, upload: Uuid) -> Result<Bytes, CommandError> {
        let missing = || CommandError::UploadIncomplete;
        let pending = self.state.uploads.get(&upload).ok_or_else(missing)?;
        let mut body = Vec::new();
        for part in 0..pending.parts {
            let chunk = self.state.upload_chunks.get(&(upload, part));
            body.extend_from_slice(chunk.ok_or_else(missing)?);
        }
        Ok(body.into())
    }

    /// Runs the command that an upload holds. Its proposer drops the upload of one that is rejected.
    pub(super) fn run_staged(
        &mut self,
        upload: Uuid,
        run: impl FnOnce(&mut Self, &Command) -> Result<CommandOutput, CommandError>,
    ) -> Result<CommandOutput, CommandError> {
        let bytes = self.assemble_upload(upload)?;
        let command = postcard::from_bytes(&bytes).map_err(|_| CommandError::UploadIncomplete)?;
        let output = run(self, &command)?;
        self.remove_upload(upload);
        Ok(output)
    }

    pub(super) fn apply_drop_upload(
        &mut self,
        upload: Uuid,
    ) -> Result<CommandOutput, CommandError> {
        if !self.state.uploads.contains_key(&upload) {
            return Ok(CommandOutput::Unchanged);
        }
        self.remove_upload(upload);
        Ok(CommandOutput::Done)
    }

    /// Deletes the uploads that were not completed within the timeout.
    pub(super) fn prune_abandoned_uploads(&mut self) {
        let cutoff = self.now.saturating_sub(PendingUpload::TIMEOUT_MS);
        let expired: Vec<Uuid> = self
            .state
            .uploads
            .iter()
            .filter(|(_, body)| body.since_ms < cutoff)
            .map(|(upload, _)| *upload)
            .collect();
        for upload in expired {
            self.remove_upload(upload);
        }
    }

    pub(super) fn remove_upload(&mut self, upload: Uuid) {
        let Some(body) = self.state.uploads.remove(&upload) else {
            return;
        };
        for part in 0..body.parts {
            self.state.upload_chunks.remove(&(upload, part));
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;
    use crate::{ClusterState, Command, Digest, FleetName, LogEntry};

    const NOW: u64 = 1_800_000_000_000;

    struct TestCluster {
        state: ClusterState,
        index: u64,
        now: u64,
    }

    impl TestCluster {
        fn bootstrapped() -> Self {
            let mut group = Self {
                state: ClusterState::default(),
                index: 0,
                now: NOW,
            };
            group.apply(Command::test_bootstrap()).expect("a new group");
            group
        }

        fn records(&self) -> BTreeMap<Vec<u8>, Vec<u8>> {
            self.state.records().collect()
        }

        /// Applies a command, and asserts that the changed keys list every modified record.
        fn apply(&mut self, command: Command) -> Result<CommandOutput, CommandError> {
            // Verify only small states. Encoding a large state after each of many chunks would take minutes.
            let should_verify = self.state.upload_chunks.len() < 8;
            let mut persisted = if should_verify {
                self.records()
            } else {
                BTreeMap::new()
            };
            self.index += 1;
            let entry = LogEntry {
                time_ms: self.now,
                command,
            };
            let outcome = self.state.apply(self.index, &entry);
            if should_verify {
                for key in outcome.changed {
                    match self.state.encode_record(&key) {
                        Some(value) => persisted.insert(key.to_bytes(), value),
                        None => persisted.remove(&key.to_bytes()),
                    };
                }
                assert!(persisted == self.records(), "a changed record is not named");
            }
            outcome.result
        }

        fn upload_chunk(
            &mut self,
            upload: u128,
            part: u32,
            parts: u32,
        ) -> Result<CommandOutput, CommandError> {
            self.apply(Command::UploadChunk(UploadChunk {
                upload: Uuid::from_u128(upload),
                part,
                parts,
                bytes: vec![part as u8; UploadChunk::MAX_BYTES].into(),
            }))
        }

        fn publish(
            &mut self,
            upload: u128,
            parent: Option<Digest>,
        ) -> Result<CommandOutput, CommandError> {
            self.apply(Command::PublishUpload {
                upload: Uuid::from_u128(upload),
                publication: crate::VersionPublication {
                    fleet: FleetName::default_fleet(),
                    parent,
                    digest: Digest([upload as u8; 32]),
                    body: Bytes::new(),
                    size_bytes: 9,
                    author: "a".into(),
                    message: String::new(),
                },
            })
        }

        fn upload_counts(&self) -> (usize, usize) {
            (self.state.uploads.len(), self.state.upload_chunks.len())
        }
    }

    #[test]
    fn chunks_in_any_order_become_one_version_and_are_deleted() {
        let mut group = TestCluster::bootstrapped();
        for part in [2, 0, 1] {
            assert_eq!(group.publish(5, None), Err(CommandError::UploadIncomplete));
            group.upload_chunk(5, part, 3).expect("staged");
        }
        assert_eq!(group.upload_chunk(5, 1, 3), Ok(CommandOutput::Unchanged));
        let loaded = ClusterState::from_records(group.state.records()).expect("its records");
        assert!(loaded.records().eq(group.state.records()));
        group.publish(5, None).expect("published");
        let version = group.state.newest_version(&FleetName::default_fleet());
        let body = &version.expect("a version").body;
        assert_eq!(body.len(), 3 * UploadChunk::MAX_BYTES);
        let parts: Vec<u8> = body
            .chunks(UploadChunk::MAX_BYTES)
            .map(|it| it[0])
            .collect();
        assert_eq!(parts, [0, 1, 2]);
        assert_eq!(group.upload_counts(), (0, 0));
        assert_eq!(group.publish(5, None), Err(CommandError::UploadIncomplete));
    }

    #[test]
    fn a_rejected_publication_leaves_the_chunks_until_they_are_dropped() {
        let mut group = TestCluster::bootstrapped();
        group.upload_chunk(5, 0, 1).expect("staged");
        let stale = group.publish(5, Some(Digest([9; 32])));
        assert!(matches!(stale, Err(CommandError::StaleParent { .. })));
        assert_eq!(group.upload_counts(), (1, 1));
        let upload = Uuid::from_u128(5);
        group
            .apply(Command::DropUpload { upload })
            .expect("dropped");
        assert_eq!(group.upload_counts(), (0, 0));
        let repeated = group.apply(Command::DropUpload { upload });
        assert_eq!(repeated, Ok(CommandOutput::Unchanged));
    }

    #[test]
    fn malformed_chunks_are_rejected() {
        let mut group = TestCluster::bootstrapped();
        group.upload_chunk(5, 0, 2).expect("staged");
        for (part, parts) in [(2, 2), (1, 3), (0, 0), (0, UploadChunk::MAX_PARTS + 1)] {
            let result = group.upload_chunk(5, part, parts);
            assert!(
                matches!(result, Err(CommandError::MalformedChunk { .. }))
                    || (part, parts) == (0, 2),
                "{part} of {parts}: {result:?}"
            );
        }
        let large = UploadChunk {
            upload: Uuid::from_u128(6),
            part: 0,
            parts: 1,
            bytes: vec![0; UploadChunk::MAX_BYTES + 1].into(),
        };
        let result = group.apply(Command::UploadChunk(large));
        assert!(matches!(result, Err(CommandError::MalformedChunk { .. })));
    }

    #[test]
    fn uploads_are_bounded_and_expire_in_log_time() {
        let mut group = TestCluster::bootstrapped();
        let max_chunks = (PendingUpload::MAX_TOTAL_BYTES / UploadChunk::MAX_BYTES as u64) as u32;
        for n in 0..max_chunks {
            let (upload, part) = (u128::from(n / 64), n % 64);
            group.upload_chunk(upload, part, 64).expect("staged");
        }
        let result = group.upload_chunk(99, 0, 1);
        assert!(
            matches!(result, Err(CommandError::TooMany { .. })),
            "{result:?}"
        );
        group.now += PendingUpload::TIMEOUT_MS + 1;
        group.upload_chunk(99, 0, 1).expect("room again");
        assert_eq!(group.upload_counts(), (1, 1));
        group.now += PendingUpload::TIMEOUT_MS + 1;
        group.apply(Command::Tick).expect("a tick");
        assert_eq!(group.upload_counts(), (0, 0));
    }
}
