//! Configuration versions and what nodes did with them.

use std::sync::Arc;

use imbl::OrdMap;

use super::{ClusterState, Fleet, Transaction};
use crate::{
    Applied, AppliedVersion, Command, EventKind, FleetName, Publication, RecordKey, Refusal,
    Rejected, VersionRecord,
};

impl ClusterState {
    pub(super) fn expect_parent(&self, asked: &Publication) -> Result<(), Rejected> {
        self.expect_fleet(&asked.fleet)?;
        let current = self.newest_version(&asked.fleet);
        let current = current.map(|version| (version.number, version.digest));
        match current.map(|(_, digest)| digest) == asked.parent {
            true => Ok(()),
            false => Err(Rejected::StaleParent { current }),
        }
    }

    pub(super) fn add_version(
        &mut self,
        fleet: &FleetName,
        number: u64,
        version: Arc<VersionRecord>,
    ) {
        match self.versions.get_mut(fleet) {
            Some(versions) => versions.insert(number, version),
            None => {
                let versions = OrdMap::unit(number, version);
                self.versions.insert(fleet.clone(), versions);
                None
            }
        };
    }
}

impl Transaction<'_> {
    /// Makes the fleet's next version. Its number and generation.
    pub(super) fn add_published(&mut self, asked: &Publication) -> (u64, u64) {
        let number = self.state.fleet(&asked.fleet).map_or(0, |it| it.newest) + 1;
        self.state.meta.generation += 1;
        let generation = self.state.meta.generation;
        let fleet = Fleet {
            name: asked.fleet.clone(),
            newest: number,
            generation,
        };
        let version = VersionRecord {
            fleet: asked.fleet.clone(),
            number,
            digest: asked.digest,
            parent: asked.parent,
            generation,
            author: asked.author.clone(),
            message: asked.message.clone(),
            published_ms: self.now,
            size_bytes: asked.size_bytes,
            body: asked.body.clone(),
        };
        self.state
            .add_version(&asked.fleet, number, Arc::new(version));
        self.state.fleets.insert(asked.fleet.clone(), fleet);
        self.changed(RecordKey::Fleet(asked.fleet.clone()));
        self.changed(RecordKey::Version(asked.fleet.clone(), number));
        self.event(
            EventKind::VersionPublished,
            format!("{} published v{number}", asked.author),
        )
        .fleet(&asked.fleet)
        .version(number);
        (number, generation)
    }

    pub(super) fn apply_acknowledge_version(
        &mut self,
        command: &Command,
    ) -> Result<Applied, Rejected> {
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
            return Ok(Applied::Unchanged);
        };
        let now = self.now;
        let before = self.state.node(*node_id).cloned();
        let before = before.ok_or(Rejected::NoSuchNode(*node_id))?;
        let order = (*epoch, *generation);
        let is_stale =
            (before.applied.as_ref()).is_some_and(|it| order < (it.epoch, it.generation));
        // After a restore, a node may name a number that is another version's here.
        let is_known =
            (self.state.version(&before.fleet, *number)).is_some_and(|it| it.digest == *digest);
        if is_known && !is_stale {
            match refusal {
                Some(_) => self.note_refused(&before.fleet, *number),
                None => self.note_applied(&before, *number),
            }
        }
        let keeps_refusal = self.state.is_fallback(&before, *number);
        let mut node = self.node_mut(*node_id)?;
        let last = node.applied.as_ref();
        if is_stale {
            return Err(Rejected::StaleAcknowledgement {
                epoch: *epoch,
                generation: *generation,
            });
        }
        if let Some(text) = refusal {
            let known = node.refusal.as_ref();
            if known.is_some_and(|refusal| refusal.number == *number && refusal.text == *text) {
                return Ok(Applied::Unchanged);
            }
            node.refusal = Some(Refusal {
                number: *number,
                text: text.clone(),
                at_ms: now,
            });
            let node = node.done();
            self.event(
                EventKind::VersionRefused,
                format!("{} refused v{number}", node.name),
            )
            .node(&node)
            .version(*number);
            return Ok(Applied::Done);
        }
        let same = last.is_some_and(|applied| {
            (applied.epoch, applied.generation) == order && applied.rendered == *rendered
        });
        if same {
            return Ok(Applied::Unchanged);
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
        let node = node.done();
        self.event(
            EventKind::VersionApplied,
            format!("{} applied v{number}", node.name),
        )
        .node(&node)
        .version(*number);
        Ok(Applied::Done)
    }
}
