//! Prunes a fleet's old versions. Documents take most of the space, so they are dropped first. A version's metadata, such as its
//! author and time, stays until there are ten thousand newer versions.

use std::collections::BTreeSet;

use bytes::Bytes;

use super::{ApplyTransaction, ClusterState};
use crate::{
    ApplyRule, Command, CommandError, CommandOutput, EventKind, FleetName, NodeState, VersionStatus,
};

/// The default number of documents that a fleet retains.
pub const DEFAULT_KEEP_VERSIONS: u32 = 100;
/// The minimum number of retained documents: the newest, and one to roll back to.
pub const MIN_KEEP_VERSIONS: u32 = 2;
/// Maximum number of version records per fleet, with or without their documents.
pub const MAX_VERSION_RECORDS: u64 = 10_000;
/// Maximum number of documents, and of version records, that one log entry drops.
const MAX_PRUNED_PER_ENTRY: usize = 256;

/// The versions of one fleet whose documents or entire records can be dropped.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct PrunableVersions {
    documents: Vec<u64>,
    records: Vec<u64>,
}

impl ClusterState {
    /// Returns the prune commands that are due if each fleet retains the documents of its newest `keep` versions. An excess of 10
    /// % is tolerated, so that not every publication causes an extra log entry and event.
    pub fn plan_pruning(&self, keep: u32) -> Vec<Command> {
        let slack = u64::from(keep) / 10;
        let fleets = self.fleets.values().filter(|fleet| {
            let prunable = self.prunable(&fleet.name, keep);
            prunable.documents.len() as u64 > slack || prunable.records.len() as u64 > slack
        });
        let command = |fleet: &super::FleetRecord| Command::PruneVersions {
            fleet: fleet.name.clone(),
            keep,
        };
        fleets.map(command).collect()
    }

    fn prunable(&self, fleet: &FleetName, keep: u32) -> PrunableVersions {
        let keep = u64::from(keep.max(MIN_KEEP_VERSIONS));
        let newest = self.fleets.get(fleet).map_or(0, |fleet| fleet.newest);
        if newest <= keep {
            return PrunableVersions::default();
        }
        let mut needed = self.needed_versions(fleet);
        needed.extend(self.newest_distinct(fleet, keep));
        let old = self
            .versions
            .of(fleet)
            .take_while(|version| version.number + keep <= newest);
        let mut prunable = PrunableVersions::default();
        for version in old.filter(|version| !needed.contains(&version.number)) {
            let number = &version.number;
            if version.has_document() {
                prunable.documents.push(*number);
            }
            if number + MAX_VERSION_RECORDS <= newest {
                prunable.records.push(*number);
            }
        }
        prunable
    }

    /// Returns the newest version of each of the last `keep` distinct documents, so that publishing one document repeatedly does
    /// not evict the other rollback targets.
    fn newest_distinct(&self, fleet: &FleetName, keep: u64) -> Vec<u64> {
        if !self.has_rule(ApplyRule::DistinctVersions) {
            return Vec::new();
        }
        let mut seen = BTreeSet::new();
        let newest = self.versions(fleet).filter(|it| it.has_document());
        let newest_distinct = newest.filter(|version| seen.insert(version.digest));
        let newest_distinct = newest_distinct.take(usize::try_from(keep).unwrap_or(usize::MAX));
        newest_distinct.map(|version| version.number).collect()
    }

    /// The version that the fleet falls back to if its nodes refuse the serving one.
    fn fallback_version(&self, fleet: &FleetName) -> Option<u64> {
        let serving = self.serving_version(fleet);
        let is_unconfirmed =
            self.tracks_serving() && self.version_status(fleet, serving) == VersionStatus::Ordered;
        is_unconfirmed.then(|| self.last_served_before(fleet, serving))?
    }

    /// Returns the versions that must not be pruned: rollback candidates, and any version served by, refused by or assigned to a
    /// node. Removed nodes are ignored.
    fn needed_versions(&self, fleet: &FleetName) -> BTreeSet<u64> {
        let nodes = self.nodes_of(fleet);
        nodes
            .filter(|node| node.state != NodeState::Removed)
            .flat_map(|node| {
                let applied = node.applied.as_ref().map(|it| it.number);
                let refused = node.refusal.as_ref().map(|it| it.number);
                applied
                    .into_iter()
                    .chain(refused)
                    .chain([self.order(node).version])
            })
            .chain([self.serving_version(fleet)])
            .chain(self.rollback_target(fleet))
            .chain(self.fallback_version(fleet))
            .chain(self.versions_of_changes(fleet))
            .chain(self.legacy_rollback_targets(fleet))
            .collect()
    }
}

impl ApplyTransaction<'_> {
    pub(super) fn apply_prune_versions(
        &mut self,
        fleet: &FleetName,
        keep: u32,
    ) -> Result<CommandOutput, CommandError> {
        if !self.state.fleets.contains_key(fleet) {
            return Err(CommandError::NoSuchFleet(fleet.clone()));
        }
        // Recompute the list, because a node may have returned to an old version since this command was proposed.
        let mut prunable = self.state.prunable(fleet, keep);
        prunable.documents.truncate(MAX_PRUNED_PER_ENTRY);
        prunable.records.truncate(MAX_PRUNED_PER_ENTRY);
        let drops_references = self.state.has_rule(ApplyRule::Changes);
        for number in &prunable.documents {
            self.state.versions.update(fleet, number, |version| {
                version.body = Bytes::new();
                if drops_references {
                    version.files = None;
                    version.parts.clear();
                }
            });
        }
        for number in &prunable.records {
            self.state.versions.remove(fleet, number);
        }
        let (Some(first), Some(last)) = (prunable.documents.first(), prunable.documents.last())
        else {
            return Ok(if prunable.records.is_empty() {
                CommandOutput::Unchanged
            } else {
                CommandOutput::Done
            });
        };
        let count = prunable.documents.len();
        let text = match count {
            1 => format!("the document of v{first} was dropped"),
            _ => format!("{count} documents were dropped, of v{first} to v{last}"),
        };
        let different = if !self.state.has_rule(ApplyRule::DistinctVersions) {
            ""
        } else {
            " different ones"
        };
        let text =
            format!("{text}: the newest {keep}{different} are kept, and those that nodes serve");
        self.emit(EventKind::VersionsPruned, text)
            .fleet(fleet)
            .version(*last);
        Ok(CommandOutput::Done)
    }
}
