//! Stores bundle files by digest. Each fleet stores a file once, for as long as an unpruned version references it.

use std::collections::BTreeSet;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::{ApplyTransaction, ClusterState};
use crate::{CommandError, CommandOutput, Digest, FleetName, Millis, RecordKey};

/// Maximum compressed size of the bundle files of all fleets combined.
const MAX_TOTAL_BYTES: u64 = 1 << 30;
const MAX_FILES: usize = 100_000;

/// The stored content of one bundle file.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoredBundleFile {
    /// The file's content, compressed with zstd.
    pub body: Bytes,
    pub stored_ms: Millis,
}

impl StoredBundleFile {
    /// How long a newly stored file is retained while no version references it.
    pub const UNREFERENCED_TTL_MS: u64 = 3_600_000;
}

impl ClusterState {
    pub fn file(&self, fleet: &FleetName, sha256: &Digest) -> Option<&StoredBundleFile> {
        self.files.get(&(fleet.clone(), *sha256))
    }

    pub(super) fn ensure_files(
        &self,
        fleet: &FleetName,
        files: &[Digest],
    ) -> Result<(), CommandError> {
        match files.iter().find(|file| self.file(fleet, file).is_none()) {
            Some(missing) => Err(CommandError::NoSuchFile(*missing)),
            None => Ok(()),
        }
    }

    /// Returns the digests of a version's bundle files, or `None` if the version is a plain document.
    pub fn files_of(&self, fleet: &FleetName, version: u64) -> Option<&[Digest]> {
        self.bundles
            .get(&(fleet.clone(), version))
            .map(Vec::as_slice)
    }
}

impl ApplyTransaction<'_> {
    /// Stores a file from `body`, or from the chunks of `upload` if that is set. A file that is already stored needs no body, and
    /// only has its time to live renewed.
    pub(super) fn apply_store_file(
        &mut self,
        fleet: &FleetName,
        sha256: Digest,
        body: &Bytes,
        upload: Option<Uuid>,
    ) -> Result<CommandOutput, CommandError> {
        self.state.ensure_fleet(fleet)?;
        let body = match (self.state.file(fleet, &sha256), upload) {
            (Some(existing), _) => existing.body.clone(),
            (None, Some(upload)) => self.ensure_file_capacity(self.assemble_upload(upload)?)?,
            (None, None) if body.is_empty() => return Err(CommandError::NoSuchFile(sha256)),
            (None, None) => self.ensure_file_capacity(body.clone())?,
        };
        let stored_ms = self.now;
        (self.state.files).insert(
            (fleet.clone(), sha256),
            StoredBundleFile { body, stored_ms },
        );
        self.mark_changed(RecordKey::File(fleet.clone(), sha256));
        if let Some(upload) = upload {
            self.remove_upload(upload);
        }
        Ok(CommandOutput::Done)
    }

    fn ensure_file_capacity(&self, body: Bytes) -> Result<Bytes, CommandError> {
        let files = &self.state.files;
        let bytes: u64 = files.values().map(|it| it.body.len() as u64).sum();
        let (resource, limit) = match files.len() {
            MAX_FILES.. => ("files in bundles", MAX_FILES as u64),
            _ if bytes + body.len() as u64 > MAX_TOTAL_BYTES => {
                ("bytes in the files of bundles", MAX_TOTAL_BYTES)
            }
            _ => return Ok(body),
        };
        Err(CommandError::TooMany {
            resource: resource.into(),
            limit,
        })
    }

    /// Checks that all `files` are stored, runs `publish`, and links the files to the new version.
    pub(super) fn publish_with_files(
        &mut self,
        fleet: &FleetName,
        files: Option<&Vec<Digest>>,
        publish: impl FnOnce(&mut Self) -> Result<CommandOutput, CommandError>,
    ) -> Result<CommandOutput, CommandError> {
        self.state.ensure_fleet(fleet)?;
        self.state
            .ensure_files(fleet, files.map_or(&[], Vec::as_slice))?;
        let published = publish(self)?;
        if let (Some(files), Some(number)) = (files, self.state.fleet(fleet).map(|it| it.newest)) {
            self.state
                .bundles
                .insert((fleet.clone(), number), files.clone());
            self.mark_changed(RecordKey::Bundle(fleet.clone(), number));
        }
        Ok(published)
    }

    /// Removes unreferenced files and the file lists of pruned versions. Runs on every tick, and when a fleet is removed.
    pub(super) fn prune_files(&mut self) {
        let state = &*self.state;
        let (mut referenced, mut dropped) = (BTreeSet::new(), Vec::new());
        for ((fleet, number), files) in &state.bundles {
            if state
                .version(fleet, *number)
                .is_some_and(|it| it.has_document())
            {
                referenced.extend(files.iter().map(|sha256| (fleet, sha256)))
            } else {
                dropped.push((fleet.clone(), *number))
            }
        }
        for ((fleet, _), publication) in &state.team_publications {
            let files = publication.content.files.iter();
            referenced.extend(files.map(|sha256| (fleet, sha256)));
        }
        let unreferenced = state.files.iter().filter(|((fleet, sha256), file)| {
            let is_within_ttl = self.now < file.stored_ms + StoredBundleFile::UNREFERENCED_TTL_MS
                && state.fleet(fleet).is_some();
            !is_within_ttl && !referenced.contains(&(fleet, sha256))
        });
        for key in unreferenced.map(|(key, _)| key.clone()).collect::<Vec<_>>() {
            self.state.files.remove(&key);
            self.mark_changed_unique(RecordKey::File(key.0, key.1));
        }
        for key in dropped {
            self.state.bundles.remove(&key);
            self.mark_changed_unique(RecordKey::Bundle(key.0, key.1));
        }
    }
}
