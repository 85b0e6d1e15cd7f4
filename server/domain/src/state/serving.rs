//! Tracks each fleet's serving version, and the history of the versions that the fleet served.
//!
//! The newest version need not be the serving one: it may be only on a canary, rolled back or refused. It matters only as the
//! parent of the next publication. Diffs, edits, rollbacks and advice all use the serving version, which is also the one that a new
//! node gets.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::{ApplyTransaction, ClusterState};
use crate::{
    ApplyRule, Digest, EventKind, FleetName, NodeRecord, NodeState, Rollout, RolloutChange,
    RolloutPhase, VersionHistory, VersionRecord, VersionStatus,
};

impl ClusterState {
    /// The version assigned to the fleet as a whole, or 0 before the first publication. Individual nodes, such as canaries, may
    /// be assigned another.
    pub fn serving_version(&self, fleet: &FleetName) -> u64 {
        self.base_order(fleet).version
    }

    pub(crate) fn serves(&self, fleet: &FleetName, digest: Digest) -> bool {
        let serving = self.version(fleet, self.serving_version(fleet));
        serving.is_some_and(|serving| serving.digest == digest)
    }

    /// Whether the fleet served this content before its current one. Versions that repeat the
    /// current content do not count, so that publishing it again leaves the way back open.
    pub(crate) fn is_previous_content(
        &self,
        fleet: &FleetName,
        digest: Digest,
        excludes_rolled_back: bool,
    ) -> bool {
        let mut number = self.serving_version(fleet);
        while let Some(version) = self.version(fleet, number) {
            if !self.serves(fleet, version.digest) {
                let was_rolled_back =
                    self.version_status(fleet, number) == VersionStatus::RolledBack;
                return version.digest == digest && !(was_rolled_back && excludes_rolled_back);
            }
            number = self.replaced_version(fleet, number);
        }
        false
    }

    pub fn version_status(&self, fleet: &FleetName, number: u64) -> VersionStatus {
        match self.stored_history(fleet, number) {
            Some(history) => history.status,
            None => self.inferred_status(fleet, number),
        }
    }

    /// The version that was serving when version `number` was published, and so the one to compare it with. Returns 0 if there was
    /// none.
    pub fn replaced_version(&self, fleet: &FleetName, number: u64) -> u64 {
        let stored = self.stored_history(fleet, number).map(|it| it.replaces);
        let of_rollout = || Some(self.rollout_of(fleet, number)?.from);
        let has_served = |earlier: &u64| {
            let status = self.version_status(fleet, *earlier);
            status.is_accepted()
                || (status == VersionStatus::RolledBack
                    && (self.rollout_of(fleet, *earlier)).is_none_or(|it| !it.has_failed()))
        };
        let earlier = || (1..number).rev().find(has_served);
        stored.or_else(of_rollout).or_else(earlier).unwrap_or(0)
    }

    /// Whether `config rollback` published the version; known from level 12 on.
    pub fn is_rollback(&self, fleet: &FleetName, number: u64) -> bool {
        self.stored_history(fleet, number)
            .is_some_and(|it| it.is_rollback)
    }

    /// Whether a pipeline or script published the version's content; known from level 12 on.
    pub fn is_from_pipeline(&self, fleet: &FleetName, number: u64) -> bool {
        self.stored_history(fleet, number)
            .is_some_and(|it| it.from_pipeline)
    }

    /// If version `number` is a rollback, returns the version that it replaced, unless both have the same content.
    fn rolled_back_by(&self, fleet: &FleetName, number: u64) -> Option<u64> {
        let history = self
            .stored_history(fleet, number)
            .filter(|it| it.is_rollback)?;
        let replaced = self.version(fleet, history.replaces)?;
        (replaced.digest != self.version(fleet, number)?.digest).then_some(replaced.number)
    }

    /// The versions that a rollback without an explicit target may choose, newest first. Their content differs from the serving
    /// version, was never rolled back, and was refused by fewer than half of the nodes. There are none while a rollback serves.
    pub fn rollback_candidates<'s>(
        &'s self,
        fleet: &'s FleetName,
    ) -> impl Iterator<Item = &'s Arc<VersionRecord>> {
        let serving = self.version(fleet, self.serving_version(fleet));
        let mut excluded: BTreeSet<Digest> = serving.map(|it| it.digest).into_iter().collect();
        // Otherwise a rollback that is sent again would go a second step back.
        let has_gone_back = self.is_rollback(fleet, self.serving_version(fleet));
        let recent = self.versions(fleet).take_while(move |version| {
            !has_gone_back
                && !self.holds_reverted_part(fleet, version.number, |owner| owner.team().is_some())
        });
        recent.filter(move |version| {
            let status = self.version_status(fleet, version.number);
            let is_refused_rollback =
                status == VersionStatus::Refused && self.is_rollback(fleet, version.number);
            if status == VersionStatus::RolledBack || is_refused_rollback {
                excluded.insert(version.digest);
            }
            status.is_accepted()
                && version.has_document()
                && !excluded.contains(&version.digest)
                && !self.holds_reverted_part(fleet, version.number, |owner| owner.team().is_none())
                && !self.was_widely_refused(fleet, version.number)
        })
    }

    /// Whether at least half of the responding nodes refused the version, going by each node's last response in the retained
    /// events.
    fn was_widely_refused(&self, fleet: &FleetName, number: u64) -> bool {
        let mut responses = BTreeMap::new();
        for event in self.events().filter(|it| it.version == Some(number)) {
            let is_response = matches!(
                event.kind,
                EventKind::VersionRefused | EventKind::VersionApplied
            );
            if is_response && event.fleet.as_ref() == Some(fleet) {
                responses.entry(event.subject_id).or_insert(event.kind);
            }
        }
        let refusals = responses
            .values()
            .filter(|it| **it == EventKind::VersionRefused);
        !responses.is_empty() && 2 * refusals.count() >= responses.len()
    }

    /// The running nodes that received a failed rollout's change and have not confirmed the rollback.
    pub fn unconfirmed_rollbacks(&self, rollout: &Rollout) -> Vec<&NodeRecord> {
        let is_rollback = matches!(
            rollout.phase,
            RolloutPhase::RollingBack | RolloutPhase::RolledBack
        );
        if !is_rollback || !rollout.is_latest || rollout.change == RolloutChange::Restart {
            return Vec::new();
        }
        let members = rollout.batches.iter().flat_map(|it| &it.members);
        let ordered_generations: BTreeMap<_, _> = members
            .filter_map(|it| Some((it.id, it.ordered?.0)))
            .collect();
        let has_change = |node: &&NodeRecord| {
            let (ordered, applied) = (ordered_generations.get(&node.id), node.applied.as_ref());
            if let RolloutChange::Gateway(kind) = rollout.change {
                return ordered.is_some() && node.gateway == kind;
            }
            // An unreachable node may have switched without reporting it, unless it has acknowledged a later order.
            let may_have_switched = node.state == NodeState::Unreachable
                && ordered.is_some_and(|order| applied.is_none_or(|it| it.generation <= *order));
            may_have_switched || applied.is_some_and(|it| it.number == rollout.version)
        };
        let nodes = self.nodes_of(&rollout.fleet);
        let running =
            nodes.filter(|it| matches!(it.state, NodeState::Active | NodeState::Unreachable));
        running.filter(has_change).collect()
    }

    /// The last version before `number` that nodes confirmed and that can still be sent to them.
    pub(super) fn last_served_before(&self, fleet: &FleetName, number: u64) -> Option<u64> {
        let mut earlier = self
            .versions(fleet)
            .filter(|it| it.number < number && it.has_document());
        let served =
            earlier.find(|it| self.version_status(fleet, it.number) == VersionStatus::Served);
        served.map(|it| it.number)
    }

    /// Whether the node gets version `number` only because it refused the newest version. In that case its refusal stays on
    /// record.
    pub(super) fn is_fallback(&self, node: &NodeRecord, number: u64) -> bool {
        let newest = self.fleet(&node.fleet).map_or(0, |it| it.newest);
        self.tracks_serving()
            && number < newest
            && node.refusal_of(newest).is_some()
            && self.version_status(&node.fleet, newest) == VersionStatus::Refused
    }

    pub(crate) fn tracks_serving(&self) -> bool {
        self.has_rule(ApplyRule::VersionHistory)
    }

    fn stored_history(&self, fleet: &FleetName, number: u64) -> Option<&VersionHistory> {
        self.version(fleet, number)?.history.as_ref()
    }

    /// Infers the status of a version that was published below level 12 from its rollout, the fleet's nodes and the
    /// retained events.
    fn inferred_status(&self, fleet: &FleetName, number: u64) -> VersionStatus {
        if let Some(rollout) = self.rollout_of(fleet, number) {
            return match rollout.phase {
                RolloutPhase::Complete if rollout.barred => VersionStatus::RolledBack,
                RolloutPhase::Complete => VersionStatus::Served,
                _ => VersionStatus::Staged,
            };
        }
        let has_event = |kind| {
            self.events().any(|it| {
                it.kind == kind && it.version == Some(number) && it.fleet.as_ref() == Some(fleet)
            })
        };
        let serves =
            |node: &NodeRecord| node.applied.as_ref().is_some_and(|it| it.number == number);
        if self.nodes_of(fleet).any(serves) || has_event(EventKind::VersionApplied) {
            VersionStatus::Served
        } else if self
            .nodes_of(fleet)
            .any(|it| it.refusal_of(number).is_some())
            || has_event(EventKind::VersionRefused)
        {
            VersionStatus::Refused
        } else {
            VersionStatus::Ordered
        }
    }
}

impl ApplyTransaction<'_> {
    pub(super) fn store_history(
        &mut self,
        fleet: &FleetName,
        number: u64,
        history: VersionHistory,
    ) {
        if self.state.tracks_serving() {
            self.state
                .versions
                .update(fleet, &number, |version| version.history = Some(history));
        }
    }

    pub(super) fn set_version_status(
        &mut self,
        fleet: &FleetName,
        number: u64,
        status: VersionStatus,
    ) {
        let stored = self.state.stored_history(fleet, number);
        if !self.state.tracks_serving() || stored.is_some_and(|it| it.status == status) {
            return;
        }
        let history = VersionHistory {
            status,
            is_rollback: stored.is_some_and(|it| it.is_rollback),
            from_pipeline: stored.is_some_and(|it| it.from_pipeline),
            replaces: self.state.replaced_version(fleet, number),
        };
        self.store_history(fleet, number, history);
    }

    /// Marks a version as served when the first node applies it, even if other nodes refused it before. Must be called before the
    /// node's record is updated.
    pub(super) fn on_version_applied(&mut self, node: &NodeRecord, number: u64) {
        let fleet = &node.fleet;
        if !self.state.tracks_serving() {
            return;
        }
        let status = self.state.version_status(fleet, number);
        if !matches!(status, VersionStatus::Ordered | VersionStatus::Refused) {
            return;
        }
        self.set_version_status(fleet, number, VersionStatus::Served);
        if let Some(replaced) = self.state.rolled_back_by(fleet, number) {
            self.set_version_status(fleet, replaced, VersionStatus::RolledBack);
        }
        let before = self.state.serving_version(fleet);
        if before < number
            && self.state.order(node).version == number
            && self.may_change_serving_version(fleet)
        {
            self.change_orders(fleet, |orders, generation| {
                orders.base.version = number;
                orders.base.generation = generation;
                let own = std::mem::take(&mut orders.nodes).into_iter();
                orders.nodes = own.filter(|(_, order)| order.version != before).collect();
            });
            self.update_rollback_target(fleet);
        }
    }

    pub(super) fn on_version_refused(&mut self, fleet: &FleetName, number: u64) {
        let is_unconfirmed =
            |status| matches!(status, VersionStatus::Ordered | VersionStatus::Refused);
        if self.state.tracks_serving() && is_unconfirmed(self.state.version_status(fleet, number)) {
            self.set_version_status(fleet, number, VersionStatus::Refused);
            self.fall_back_if_refused(fleet);
        }
    }

    /// Reverts the fleet to its previous version if the serving version was refused, because new nodes and failed canaries must
    /// not get a version that no node accepts. Nodes that already run the previous version stay assigned to the refused one,
    /// which they may still apply, possibly after a restart. Nodes with an older version get the previous one.
    pub(super) fn fall_back_if_refused(&mut self, fleet: &FleetName) {
        let refused = self.state.serving_version(fleet);
        if self.state.version_status(fleet, refused) != VersionStatus::Refused
            || !self.may_change_serving_version(fleet)
        {
            return;
        }
        // If the refused version was a rollback and a node still runs the version that it was meant to replace, mark that version
        // as served again.
        if let Some(replaced) = self.state.rolled_back_by(fleet, refused) {
            let serves_it = |node: &NodeRecord| {
                node.applied
                    .as_ref()
                    .is_some_and(|it| it.number == replaced)
            };
            if self.state.nodes_of(fleet).any(serves_it) {
                self.set_version_status(fleet, replaced, VersionStatus::Served);
            }
        }
        let Some(previous) = self.state.last_served_before(fleet, refused) else {
            return;
        };
        let nodes = self.state.nodes_of(fleet);
        let up_to_date: Vec<_> = nodes
            .filter(|it| it.applied.as_ref().is_some_and(|it| it.number >= previous))
            .map(|it| it.id)
            .collect();
        self.change_orders(fleet, |orders, generation| {
            for id in up_to_date {
                orders.nodes.entry(id).or_insert(orders.base);
            }
            orders.base.version = previous;
            orders.base.generation = generation;
        });
        self.update_rollback_target(fleet);
    }

    /// Whether the fleet's serving version may change now. It may not during a restart or gateway-change rollout, because such a
    /// rollout assigns nodes the version that was serving when it started.
    fn may_change_serving_version(&self, fleet: &FleetName) -> bool {
        let latest = self.state.latest_rollout(fleet);
        latest.is_none_or(|it| {
            it.change == RolloutChange::Version || (it.is_finished() && !it.is_watched())
        })
    }

    /// Sets an unfinished rollout's rollback target to the current serving version.
    fn update_rollback_target(&mut self, fleet: &FleetName) {
        let latest = self.state.latest_rollout(fleet);
        if let Some(rollout) =
            latest.filter(|it| it.is_in_progress() || it.phase == RolloutPhase::Halted)
        {
            let from = self.state.serving_version(fleet);
            self.store_rollout(Rollout {
                from,
                ..Rollout::clone(rollout)
            });
        }
    }
}
