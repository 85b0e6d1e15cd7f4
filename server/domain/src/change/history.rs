//! Queries on a fleet's changes.

use std::sync::Arc;

use super::{
    AuthorInput, Change, ChangeEffect, ChangeId, ChangeKind, ChangeReceipt, ChangeStatus, Owner,
};
use crate::{ClusterState, CommandError, FleetName, Rollout, VersionRecord, VersionStatus};

/// The effect of undoing an owner's last change.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum UndoTarget {
    /// Its pending changes end, and what serves stays.
    Pending,
    /// It gets the part that it has in this version.
    Version { number: u64, undone: ChangeId },
}

impl ClusterState {
    pub fn ensure_owner(&self, fleet: &FleetName, owner: &Owner) -> Result<(), CommandError> {
        match owner {
            Owner::Platform => self.ensure_fleet(fleet),
            Owner::Team(name) => self.require_team(fleet, name).map(drop),
        }
    }

    /// The retained changes: the platform's and then the teams', each oldest first.
    pub fn changes(
        &self,
        fleet: &FleetName,
    ) -> impl DoubleEndedIterator<Item = &Arc<Change>> + use<'_> {
        self.changes.of(fleet)
    }

    pub fn change(&self, fleet: &FleetName, id: ChangeId) -> Result<&Arc<Change>, CommandError> {
        self.ensure_fleet(fleet)?;
        self.changes.get(fleet, &id).ok_or(match id {
            ChangeId::Platform(number) => CommandError::NoSuchPlatformChange(number),
            ChangeId::Team(number) => CommandError::NoSuchTeamChange(number),
        })
    }

    /// The changes that a rollout was made for.
    pub fn changes_in<'s>(&'s self, rollout: &'s Rollout) -> impl Iterator<Item = &'s Arc<Change>> {
        rollout
            .changes
            .iter()
            .filter_map(|id| self.changes.get(&rollout.fleet, id))
    }

    /// The changes whose place one of this kind takes, newest first.
    pub(crate) fn changes_replaced_by(
        &self,
        fleet: &FleetName,
        kind: &ChangeKind,
    ) -> impl Iterator<Item = &Arc<Change>> + use<'_> {
        let kind = kind.clone();
        let all = self.changes(fleet).rev();
        all.filter(move |change| kind.replaces(&change.request.kind))
    }

    /// The changes of an owner's content, newest first.
    pub fn changes_of(
        &self,
        fleet: &FleetName,
        owner: &Owner,
    ) -> impl Iterator<Item = &Arc<Change>> + use<'_> {
        self.changes_replaced_by(fleet, &ChangeKind::Publish(owner.clone()))
    }

    /// The owner's newest change that has no outcome yet.
    pub fn pending_change(&self, fleet: &FleetName, owner: &Owner) -> Option<&Arc<Change>> {
        self.changes_of(fleet, owner)
            .find(|change| change.status.is_pending())
    }

    /// The change from which the owner's part of the serving version comes.
    pub fn serving_change(&self, fleet: &FleetName, owner: &Owner) -> Option<&Arc<Change>> {
        self.change_in_version(fleet, owner, self.serving_version(fleet))
    }

    pub(crate) fn change_in_version(
        &self,
        fleet: &FleetName,
        owner: &Owner,
        number: u64,
    ) -> Option<&Arc<Change>> {
        self.changes
            .get(fleet, self.version(fleet, number)?.parts.get(owner)?)
    }

    /// The change from which the owner's next edit starts.
    pub fn newest_change(&self, fleet: &FleetName, owner: &Owner) -> Option<&Arc<Change>> {
        self.pending_change(fleet, owner)
            .or_else(|| self.serving_change(fleet, owner))
    }

    pub fn last_commit(&self, fleet: &FleetName, owner: &Owner) -> Option<&str> {
        self.owners.get(fleet, owner)?.commit.as_deref()
    }

    pub(crate) fn last_input(
        &self,
        fleet: &FleetName,
        owner: &Owner,
        author: &str,
    ) -> Option<&AuthorInput> {
        let mut inputs = self.owners.get(fleet, owner)?.inputs.iter();
        inputs.find(|input| input.author == author)
    }

    /// Whether the change's content is refused until somebody asks for a retry.
    pub fn is_barred(&self, fleet: &FleetName, change: &Change) -> bool {
        change.is_barred || self.barred_rollout(fleet, change).is_some()
    }

    /// A rollout's bar is that of its change, unless it is shared.
    pub(crate) fn barred_rollout(
        &self,
        fleet: &FleetName,
        change: &Change,
    ) -> Option<&Arc<Rollout>> {
        let rollout = self.rollout(fleet, change.rollout?)?;
        (rollout.barred && !change.rules().is_batched).then_some(rollout)
    }

    /// Without `named`, only the owner's very last change is undone. So a repeated request, or one
    /// that races with an automatic rollback, never goes a second step back.
    pub fn undo_target(
        &self,
        fleet: &FleetName,
        owner: &Owner,
        named: Option<ChangeId>,
    ) -> Result<UndoTarget, CommandError> {
        self.ensure_owner(fleet, owner)?;
        let last = match named {
            Some(id) => Some(self.change(fleet, id)?).filter(|named| named.owner() == owner),
            None if self.pending_change(fleet, owner).is_some() => return Ok(UndoTarget::Pending),
            None => self.changes_of(fleet, owner).next(),
        };
        let Some(last) = last else {
            return Err(owner.error(format!("{owner} has no such change to roll back")));
        };
        let serving = self.serving_change(fleet, owner);
        let is_undoable = |change: &Change| matches!(change.request.kind, ChangeKind::Publish(_));
        let is_serving = serving.is_some_and(|serving| serving.id == last.id);
        let reason = match last.previous {
            _ if !is_serving && self.is_refused_by_nodes(fleet, last) => {
                let number = self.serving_version(fleet);
                return Ok(UndoTarget::Version {
                    number,
                    undone: last.id,
                });
            }
            Some(number) if is_serving && is_undoable(last) => {
                let undone = last.id;
                return Ok(UndoTarget::Version { number, undone });
            }
            _ if last.request.kind.is_rollback() => {
                format!("{} is a rollback itself", last.subject())
            }
            _ if last.repeats.is_some() => {
                format!("{} has only repeated what served", last.subject())
            }
            _ if is_serving => format!("nothing is known from before {}", last.subject()),
            _ => last.describe(),
        };
        let advice = match serving {
            Some(serving) if !is_serving && is_undoable(serving) && serving.previous.is_some() => {
                format!(
                    "To undo change {0}, which serves, pass `--change {0}`",
                    serving.id
                )
            }
            _ => "Publish the content that you want".into(),
        };
        Err(owner.error(format!(
            "{owner} has nothing to roll back: {reason}. {advice}"
        )))
    }

    /// Nodes keep the order for a version that they have refused, until another one comes.
    fn is_refused_by_nodes(&self, fleet: &FleetName, change: &Change) -> bool {
        let newest = self.fleet(fleet).map_or(0, |record| record.newest);
        change.version == Some(newest)
            && self.version_status(fleet, newest) == VersionStatus::Refused
    }

    /// The version that has the part from before the owner's serving change.
    pub fn previous_part(&self, fleet: &FleetName, owner: &Owner) -> Option<u64> {
        let serving = self.serving_change(fleet, owner)?;
        match self.undo_target(fleet, owner, Some(serving.id)) {
            Ok(UndoTarget::Version { number, .. }) => Some(number),
            _ => None,
        }
    }

    /// The versions that pending changes and each owner's undo need. The platform retains both sides
    /// of its change, because any new team takes paths from it.
    pub(crate) fn versions_of_changes(&self, fleet: &FleetName) -> Vec<u64> {
        let mut needed = self.inputs_known_as_a_whole(fleet);
        for change in self.changes(fleet) {
            let own = change.version.filter(|_| !change.rules().is_batched);
            let serving = self.serving_change(fleet, change.owner());
            let is_serving = serving.is_some_and(|serving| serving.id == change.id);
            if change.status.is_pending() {
                needed.extend(change.version);
                needed.extend(own.map(|number| self.replaced_version(fleet, number)));
            } else if change.previous.is_some() && is_serving {
                needed.extend(own);
                needed.extend(change.previous);
            }
        }
        needed
    }

    /// The status that users see, which follows the changes that made the version. The stored one is
    /// that of the whole document, which any owner's undo rolls back.
    pub fn listed_status(&self, version: &VersionRecord) -> VersionStatus {
        let VersionRecord { fleet, number, .. } = version;
        let stored = self.version_status(fleet, *number);
        if matches!(stored, VersionStatus::Staged | VersionStatus::Refused) {
            return stored;
        }
        let parts = version
            .parts
            .values()
            .filter_map(|id| self.changes.get(fleet, id));
        let own = Vec::from_iter(parts.filter(|change| change.version == Some(*number)));
        let is_reverted = own
            .iter()
            .all(|change| matches!(change.status, ChangeStatus::Reverted { .. }));
        match stored {
            _ if own.is_empty() => stored,
            _ if is_reverted => VersionStatus::RolledBack,
            VersionStatus::RolledBack => VersionStatus::Served,
            _ => stored,
        }
    }

    /// Whether a version has a part of these owners' that has been rolled back.
    pub(crate) fn holds_reverted_part(
        &self,
        fleet: &FleetName,
        number: u64,
        of: impl Fn(&Owner) -> bool,
    ) -> bool {
        let parts = self
            .version(fleet, number)
            .into_iter()
            .flat_map(|version| &version.parts);
        let mut held = parts
            .filter(|(owner, _)| of(owner))
            .filter_map(|(_, id)| self.changes.get(fleet, id));
        held.any(|change| matches!(change.status, ChangeStatus::Reverted { .. }))
    }

    pub(crate) fn receipt(
        &self,
        fleet: &FleetName,
        change: &Change,
        effect: ChangeEffect,
    ) -> ChangeReceipt {
        let version = change
            .version
            .and_then(|number| self.version(fleet, number));
        ChangeReceipt {
            effect,
            change: Some(change.id),
            version: version.map(|version| (version.number, version.digest)),
            rollout: change
                .rollout
                .filter(|id| self.rollout(fleet, *id).is_some()),
        }
    }

    /// Refers the caller to the owner's part as it serves.
    pub(crate) fn serving_receipt(
        &self,
        fleet: &FleetName,
        owner: &Owner,
        effect: ChangeEffect,
    ) -> ChangeReceipt {
        let number = self.serving_version(fleet);
        ChangeReceipt {
            effect,
            change: self.serving_change(fleet, owner).map(|change| change.id),
            version: self
                .version(fleet, number)
                .map(|version| (number, version.digest)),
            rollout: self.rollout_of(fleet, number).map(|rollout| rollout.id),
        }
    }
}
