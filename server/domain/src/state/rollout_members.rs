//! The steps by which nodes join and leave a rollout.

use std::collections::BTreeSet;

use super::ApplyTransaction;
use crate::{EventKind, NodeId, Rollout, RolloutPhase, plan_batches, plural};

impl ApplyTransaction<'_> {
    pub(super) fn join_rollout(&mut self, rollout: &mut Rollout, nodes: &[NodeId]) {
        if rollout.phase == RolloutPhase::Preparing && rollout.members().all(|it| !it.carried) {
            // No node has switched yet, so the batches can be planned again for the current fleet.
            let plan = plan_batches(
                self.state,
                &rollout.fleet,
                rollout.change,
                &rollout.options,
                &[],
            );
            (rollout.rules, rollout.batches) = (plan.rules, plan.batches);
            return;
        }
        rollout.admit(self.state, nodes);
        rollout.fill_vacancies(self.state, rollout.first_open_batch());
    }

    /// Removes stopped, silent or drained nodes from the rollout. If the rollout tracks membership and their batch has not passed
    /// yet, they are rolled back to the pre-rollout version and may rejoin.
    pub(super) fn release_members(&mut self, rollout: &mut Rollout, nodes: &[NodeId]) {
        if rollout.tracks_membership(self.state) {
            let open = rollout
                .batches
                .iter()
                .skip(rollout.batch_index)
                .flat_map(|it| &it.members);
            let open: BTreeSet<_> = open
                .map(|it| it.id)
                .filter(|id| nodes.contains(id))
                .collect();
            self.order_rollback(rollout, |it| open.contains(&it.id));
            let members = rollout.batches.iter_mut().flat_map(|it| &mut it.members);
            for member in members.filter(|it| open.contains(&it.id)) {
                (member.ordered, member.applied_ms, member.carried) = (None, None, false);
            }
        }
        self.exclude_members(rollout, nodes);
    }

    /// Excludes nodes, so that they neither count towards the rollout nor block it. Nodes that were already instructed to switch
    /// are not rolled back.
    pub(super) fn exclude_members(&mut self, rollout: &mut Rollout, nodes: &[NodeId]) {
        self.order_rollback(rollout, |it| it.ordered.is_none() && nodes.contains(&it.id));
        let current = rollout.batches.get(rollout.batch_index);
        let leaves_current =
            current.is_some_and(|it| it.members().any(|it| nodes.contains(&it.id)));
        let mut names = Vec::new();
        let members = rollout.batches.iter_mut().flat_map(|it| &mut it.members);
        for member in members.filter(|it| nodes.contains(&it.id)) {
            member.excluded = true;
            member.carried = false;
            names.push(member.name.clone());
        }
        let description = match names.as_slice() {
            [one] => one.clone(),
            many => plural(many.len(), "node"),
        };
        let text = format!(
            "the rollout of {} goes on without {description}",
            rollout.subject()
        );
        self.emit_rollout_event(rollout, EventKind::RolloutAdvanced, text);
        if rollout.tracks_membership(self.state) {
            self.replace_members(rollout, leaves_current);
        } else {
            self.replace_last_canary(rollout);
        }
    }

    /// Fills the vacancies that excluded nodes leave. A replacement canary is judged for a whole window and must be approved
    /// again. A later batch that is being judged continues with its remaining members.
    fn replace_members(&mut self, rollout: &mut Rollout, leaves_current: bool) {
        let is_empty = |rollout: &Rollout| {
            (rollout.batches.get(rollout.batch_index))
                .is_none_or(|it| it.members().next().is_none())
        };
        let first = if leaves_current && (rollout.batch_index == 0 || is_empty(rollout)) {
            rollout.batch_index
        } else {
            rollout.first_open_batch()
        };
        rollout.fill_vacancies(self.state, first);
        let is_judged = matches!(
            rollout.phase,
            RolloutPhase::Verifying | RolloutPhase::AwaitingApproval
        );
        let is_empty = is_empty(rollout);
        if let Some(batch) = rollout.batches.get_mut(rollout.batch_index)
            && is_judged
            && (is_empty || batch.members().any(|it| it.ordered.is_none()))
        {
            (batch.passed, batch.comparison) = (false, None);
            self.restart_switching(rollout);
        }
    }

    /// If no canary is left, moves a node from a later batch into the canary batch. Otherwise a whole batch would receive the
    /// change without a canary having tested it.
    fn replace_last_canary(&mut self, rollout: &mut Rollout) {
        let [first, later @ ..] = rollout.batches.as_mut_slice() else {
            return;
        };
        if first.passed || first.members().next().is_some() {
            return;
        }
        let replacement = later.iter_mut().find_map(|batch| {
            let index = batch.members.iter().position(|it| !it.excluded)?;
            Some(batch.members.remove(index))
        });
        first.members.extend(replacement);
        rollout.batches.retain(|it| !it.members.is_empty());
        if rollout.phase == RolloutPhase::Verifying {
            self.restart_switching(rollout);
        }
    }

    fn restart_switching(&self, rollout: &mut Rollout) {
        rollout.reason.take_if(|it| it.is_temporary());
        self.enter(rollout, RolloutPhase::Switching);
    }
}
