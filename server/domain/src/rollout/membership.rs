//! Adapts a version rollout's batches as nodes join and leave the fleet.
//!
//! Batches keep their planned size. If a node leaves before its batch has passed verification, its slot becomes a vacancy, which a
//! node from a later batch fills. New nodes join the last batch. So every planned batch is still verified, even if every node is
//! replaced.

use std::collections::BTreeSet;

use super::batches::{ZONE, policy, sorted_members};
use super::{BatchMember, Rollout, RolloutBatch, RolloutChange, RolloutPhase};
use crate::{ClusterState, NodeId, NodeState};

impl BatchMember {
    /// Whether another node may take this member's slot: the member left before its batch passed, and is assigned the pre-rollout
    /// version.
    fn is_vacancy(&self) -> bool {
        self.excluded && self.ordered.is_none()
    }
}

/// The position of a member within a rollout's batches.
#[derive(Clone, Copy)]
struct BatchPosition {
    batch: usize,
    index: usize,
}

impl Rollout {
    /// Whether the batches adapt as nodes join and leave. Only version rollouts do, because a joining node needs no restart and
    /// gets the fleet's gateway kind anyway.
    pub fn tracks_membership(&self, state: &ClusterState) -> bool {
        self.change == RolloutChange::Version && state.has_rule(crate::ApplyRule::RolloutMembership)
    }

    /// Whether the member joined after the rollout's preparation, and so must still prepare before it switches.
    pub fn needs_late_preparation(&self, state: &ClusterState, member: &BatchMember) -> bool {
        let joined_later =
            (state.node(member.id)).is_some_and(|it| it.state_since_ms > self.started_ms);
        self.tracks_membership(state) && member.ordered.is_none() && joined_later
    }

    /// The fleet's active nodes that are not members of the rollout yet.
    pub(super) fn newcomers(&self, state: &ClusterState) -> Vec<NodeId> {
        let members = self.batches.iter().flat_map(|it| &it.members);
        let known: BTreeSet<_> = members
            .filter(|it| !it.is_vacancy())
            .map(|it| it.id)
            .collect();
        let active = state
            .nodes_of(&self.fleet)
            .filter(|it| it.state == NodeState::Active);
        active
            .map(|it| it.id)
            .filter(|id| !known.contains(id))
            .collect()
    }

    /// Returns a drained node of the first batch, if another node can replace it. A drained node gets no requests, so it cannot be
    /// judged.
    pub(super) fn drained_canary(&self, state: &ClusterState) -> Option<NodeId> {
        // Do not replace a drained canary during preparation: it would rejoin the rollout, and the new plan would select it again
        // by its name or label.
        let is_open = |it: &&RolloutBatch| !it.passed && self.phase != RolloutPhase::Preparing;
        let first = self.batches.first().filter(is_open)?;
        let drained = first.members().find(|it| state.draining(it.id).is_some())?;
        let needed = if first.members().count() == 1 { 1 } else { 2 };
        let spares = self
            .later_members(0)
            .filter(|(_, it)| can_take_traffic(state, it));
        (spares.count() >= needed).then_some(drained.id)
    }

    /// Adds the nodes to the last batch, or to a new one if the last is already being judged.
    pub(crate) fn admit(&mut self, state: &ClusterState, nodes: &[NodeId]) {
        let records = nodes.iter().filter_map(|id| state.node(*id)).collect();
        for member in sorted_members(state, records) {
            let first_open = self.first_open_batch();
            for passed in self.batches.iter_mut().take(first_open) {
                passed.members.retain(|it| it.id != member.id);
            }
            if first_open >= self.batches.len() {
                self.batches.push(RolloutBatch::default());
            }
            let own = self.slot_of(|it| it.id == member.id, first_open);
            let last = self.batches.len() - 1;
            match own.or_else(|| self.slot_of(BatchMember::is_vacancy, last)) {
                Some(slot) => self.batches[slot.batch].members[slot.index] = member,
                None => self.batches[last].members.push(member),
            }
        }
    }

    /// Index of the first batch that a node can still join without missing part of that batch's verification window.
    pub(crate) fn first_open_batch(&self) -> usize {
        let is_judged = matches!(
            self.phase,
            RolloutPhase::Verifying | RolloutPhase::AwaitingApproval
        );
        // If the canary batch is the only batch and has a member, new nodes go into a later batch, so that the canary does not
        // grow.
        let is_full_canary = self.batch_index == 0
            && self.batches.len() == 1
            && self.batches.iter().any(|it| it.members().next().is_some());
        self.batch_index + usize::from(is_judged || is_full_canary)
    }

    /// Moves nodes from later batches into the vacancies of the batches from `first` on.
    pub(crate) fn fill_vacancies(&mut self, state: &ClusterState, first: usize) {
        for batch in first..self.batches.len().saturating_sub(1) {
            while let Some(spare) = self.spare_for(state, batch) {
                let vacancy = self.batches[batch]
                    .members
                    .iter()
                    .position(BatchMember::is_vacancy);
                let member = self.batches[spare.batch].members.remove(spare.index);
                self.batches[batch].members.push(member);
                if let Some(index) = vacancy {
                    let vacancy = self.batches[batch].members.remove(index);
                    self.batches[spare.batch].members.push(vacancy);
                }
            }
        }
    }

    /// Picks a node from a later batch to replace a member that left this batch. The last unswitched node is left as a baseline,
    /// unless the batch would be empty.
    fn spare_for(&self, state: &ClusterState, batch: usize) -> Option<BatchPosition> {
        let is_empty = self.batches[batch].members().next().is_none();
        let vacancy = self.batches[batch]
            .members
            .iter()
            .find(|it| it.is_vacancy());
        let zone = vacancy.and_then(|it| state.label(it.id, ZONE));
        let spares = self.later_members(batch);
        let spares: Vec<_> = spares
            .filter(|(_, it)| is_empty || can_take_traffic(state, it))
            .collect();
        if !is_empty && (vacancy.is_none() || spares.len() < 2) {
            return None;
        }
        let canary = policy(state, &self.fleet, self.change, &self.options).canary;
        let canary = canary.filter(|_| batch == 0);
        let best = spares.into_iter().max_by_key(|(slot, it)| {
            let is_same_zone = state.label(it.id, ZONE) == zone;
            let earliest = std::cmp::Reverse(slot.index);
            (
                can_take_traffic(state, it),
                (canary.as_ref()).is_some_and(|canary| canary.selects(state, it.id, &it.name)),
                is_same_zone,
                it.had_traffic,
                slot.batch,
                earliest,
            )
        });
        best.map(|(slot, _)| slot)
    }

    /// The members of the batches after `batch` that have not been instructed to switch yet.
    fn later_members(&self, batch: usize) -> impl Iterator<Item = (BatchPosition, &BatchMember)> {
        self.slots(batch + 1)
            .filter(|(_, it)| !it.excluded && it.ordered.is_none())
    }

    fn slot_of(
        &self,
        is_wanted: impl Fn(&BatchMember) -> bool,
        first: usize,
    ) -> Option<BatchPosition> {
        self.slots(first)
            .find(|(_, it)| is_wanted(it))
            .map(|(slot, _)| slot)
    }

    fn slots(&self, first: usize) -> impl Iterator<Item = (BatchPosition, &BatchMember)> {
        let batches = self.batches.iter().enumerate().skip(first);
        batches.flat_map(|(batch, it)| {
            let members = it.members.iter().enumerate();
            members.map(move |(index, member)| (BatchPosition { batch, index }, member))
        })
    }
}

fn can_take_traffic(state: &ClusterState, member: &BatchMember) -> bool {
    let is_active = (state.node(member.id)).is_some_and(|it| it.state == NodeState::Active);
    is_active && state.draining(member.id).is_none()
}
