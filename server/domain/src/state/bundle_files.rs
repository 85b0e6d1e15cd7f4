//! Stores bundle files by digest. Each fleet stores a file once, for as long as an unpruned version references it.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::{ApplyTransaction, ClusterState};
use crate::{CommandError, CommandOutput, Digest, FleetName, Millis};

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
        self.version(fleet, version)?.files.as_deref()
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
        if let Some(upload) = upload {
            self.remove_upload(upload);
        }
        Ok(CommandOutput::Done)
    }

    /// Copies the files that the target lacks, and renews the time to live of the others.
    pub(super) fn copy_files(
        &mut self,
        from: &FleetName,
        target: &FleetName,
        digests: &[Digest],
    ) -> Result<CommandOutput, CommandError> {
        let mut copies = BTreeMap::new();
        for sha256 in digests {
            let file = self.state.file(from, sha256);
            let file = file.ok_or(CommandError::NoSuchFile(*sha256))?;
            copies.insert(*sha256, file.body.clone());
        }
        let added = copies
            .iter()
            .filter(|(sha256, _)| self.state.file(target, sha256).is_none());
        self.ensure_room_for(&Vec::from_iter(added.map(|(_, body)| body)))?;
        for (sha256, body) in copies {
            let stored_ms = self.now;
            let file = StoredBundleFile { body, stored_ms };
            self.state.files.insert((target.clone(), sha256), file);
        }
        Ok(CommandOutput::Done)
    }

    fn ensure_file_capacity(&self, body: Bytes) -> Result<Bytes, CommandError> {
        self.ensure_room_for(&[&body])?;
        Ok(body)
    }

    fn ensure_room_for(&self, added: &[&Bytes]) -> Result<(), CommandError> {
        let files = &self.state.files;
        let bodies = files
            .values()
            .map(|file| &file.body)
            .chain(added.iter().copied());
        let bytes: u64 = bodies.map(|body| body.len() as u64).sum();
        let (resource, limit) = if files.len() + added.len() > MAX_FILES {
            ("files in bundles", MAX_FILES as u64)
        } else if bytes > MAX_TOTAL_BYTES {
            ("bytes in the files of bundles", MAX_TOTAL_BYTES)
        } else {
            return Ok(());
        };
        Err(CommandError::TooMany {
            resource: resource.into(),
            limit,
        })
    }

    /// Removes unreferenced files. Runs on every tick, and when a fleet is removed.
    pub(super) fn prune_files(&mut self) {
        let state = &*self.state;
        let mut referenced = BTreeSet::new();
        for (fleet, _, version) in state
            .versions
            .iter()
            .filter(|(_, _, version)| version.has_document())
        {
            referenced.extend(version.files.iter().flatten().map(|sha256| (fleet, sha256)));
        }
        for (fleet, _, change) in state.changes.iter() {
            let of_source = change.source.iter().flat_map(|source| &source.files);
            let files = change.endpoints.files.iter().chain(of_source);
            referenced.extend(files.map(|sha256| (fleet, sha256)));
        }
        for (fleet, _, source) in state.sources.iter() {
            let files = source.document.iter().flat_map(|document| &document.files);
            referenced.extend(files.map(|sha256| (fleet, sha256)));
        }
        let unreferenced = state.files.iter().filter(|((fleet, sha256), file)| {
            let is_within_ttl = self.now < file.stored_ms + StoredBundleFile::UNREFERENCED_TTL_MS
                && state.fleet(fleet).is_some();
            !is_within_ttl && !referenced.contains(&(fleet, sha256))
        });
        for key in unreferenced.map(|(key, _)| key.clone()).collect::<Vec<_>>() {
            self.state.files.remove(&key);
        }
    }
}
