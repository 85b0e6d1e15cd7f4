//! Stores configuration versions, and records which nodes applied or refused them.

use super::{ApplyTransaction, ClusterState, FleetRecord};
use crate::{
    AppliedVersion, Command, CommandError, CommandOutput, EventKind, FleetName, VersionPublication,
    VersionRecord, VersionRefusal,
};

/// Smaller documents are not worth a search for an equal one.
const MIN_SHARED_DOCUMENT_BYTES: usize = 64 * 1024;

impl ClusterState {
    pub(super) fn ensure_parent(
        &self,
        publication: &VersionPublication,
    ) -> Result<(), CommandError> {
        self.ensure_fleet(&publication.fleet)?;
        let current = self.newest_version(&publication.fleet);
        let current = current.map(|version| (version.number, version.digest));
        if current.map(|(_, digest)| digest) == publication.parent {
            Ok(())
        } else {
            Err(CommandError::StaleParent { current })
        }
    }

    /// Rollbacks are accepted even when the state is full, so they must not take memory for another copy.
    pub(super) fn share_document(&mut self, fleet: &FleetName, number: u64) {
        if let Some(version) = self.version(fleet, number)
            && version.body.len() >= MIN_SHARED_DOCUMENT_BYTES
            && let Some(equal) = self.equal_document(version)
        {
            let shared = VersionRecord {
                body: equal,
                ..VersionRecord::clone(version)
            };
            self.versions.load(fleet, number, shared);
        }
    }

    fn equal_document(&self, version: &VersionRecord) -> Option<bytes::Bytes> {
        let mut others = self.versions(&version.fleet);
        let equal =
            others.find(|other| other.number != version.number && other.body == version.body)?;
        Some(equal.body.clone())
    }
}

impl ApplyTransaction<'_> {
    /// Creates the fleet's next version, and returns its number and generation.
    pub(super) fn create_version(&mut self, publication: &VersionPublication) -> (u64, u64) {
        let number = self
            .state
            .fleet(&publication.fleet)
            .map_or(0, |it| it.newest)
            + 1;
        self.state.meta.generation += 1;
        let generation = self.state.meta.generation;
        let fleet = FleetRecord {
            name: publication.fleet.clone(),
            newest: number,
            generation,
        };
        let version = VersionRecord {
            fleet: publication.fleet.clone(),
            number,
            digest: publication.digest,
            parent: publication.parent,
            generation,
            author: publication.author.clone(),
            message: publication.message.clone(),
            published_ms: self.now,
            size_bytes: publication.size_bytes,
            body: publication.body.clone(),
            history: None,
            files: None,
            parts: Default::default(),
            teams: Vec::new(),
        };
        self.state
            .versions
            .insert(&publication.fleet, number, version);
        self.state.share_document(&publication.fleet, number);
        self.state.fleets.insert(publication.fleet.clone(), fleet);
        self.emit(
            EventKind::VersionPublished,
            format!("{} published v{number}", publication.author),
        )
        .fleet(&publication.fleet)
        .version(number);
        (number, generation)
    }

    pub(super) fn apply_acknowledge_version(
        &mut self,
        command: &Command,
    ) -> Result<CommandOutput, CommandError> {
        let Command::AcknowledgeVersion {
            node_id,
            epoch,
            generation,
            number,
            digest,
            rendered,
            refusal,
        } = command
        else {
            return Ok(CommandOutput::Unchanged);
        };
        let now = self.now;
        let before = self.state.node(*node_id).cloned();
        let before = before.ok_or(CommandError::NoSuchNode(*node_id))?;
        let order = (*epoch, *generation);
        let is_stale =
            (before.applied.as_ref()).is_some_and(|it| order < (it.epoch, it.generation));
        // Compare digests too, because after a restore the node's version number may refer to different content here.
        let is_known =
            (self.state.version(&before.fleet, *number)).is_some_and(|it| it.digest == *digest);
        if refusal.is_none() && !is_stale {
            self.note_reverted_node(&before, *epoch, *number);
        }
        if is_known && !is_stale {
            match refusal {
                Some(_) => self.on_version_refused(&before.fleet, *number),
                None => self.on_version_applied(&before, *number),
            }
        }
        let keeps_refusal = self.state.is_fallback(&before, *number);
        // A node that restarts without a file refuses the order that it had applied, and acknowledges it again once the file is back.
        let withdraws_refusal = self.state.tracks_serving()
            && before.refusal_of(*number).is_some()
            && self.state.order(&before).generation <= *generation;
        let mut node = self.node_mut(*node_id)?;
        let last = node.applied.as_ref();
        if is_stale {
            return Err(CommandError::StaleAcknowledgement {
                epoch: *epoch,
                generation: *generation,
            });
        }
        if let Some(text) = refusal {
            let previous = node.refusal.as_ref();
            if previous.is_some_and(|refusal| refusal.number == *number && refusal.text == *text) {
                return Ok(CommandOutput::Unchanged);
            }
            node.refusal = Some(VersionRefusal {
                number: *number,
                text: text.clone(),
                at_ms: now,
            });
            let node = node.finish();
            self.emit(
                EventKind::VersionRefused,
                format!("{} refused v{number}", node.name),
            )
            .node(&node)
            .version(*number);
            return Ok(CommandOutput::Done);
        }
        let is_duplicate = last.is_some_and(|applied| {
            (applied.epoch, applied.generation) == order && applied.rendered == *rendered
        });
        if is_duplicate && !withdraws_refusal {
            return Ok(CommandOutput::Unchanged);
        }
        node.refusal.take_if(|_| !keeps_refusal);
        node.applied = Some(AppliedVersion {
            epoch: *epoch,
            generation: *generation,
            number: *number,
            digest: *digest,
            rendered: *rendered,
            at_ms: now,
        });
        let node = node.finish();
        self.emit(
            EventKind::VersionApplied,
            format!("{} applied v{number}", node.name),
        )
        .node(&node)
        .version(*number);
        Ok(CommandOutput::Done)
    }
}
