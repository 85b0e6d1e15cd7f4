//! Applies the state's budget to the size limit of the statistics.

use super::{ApplyTransaction, ClusterState};
use crate::budget::limit_without_cut;
use crate::series::MIN_STATISTICS_BYTES;
use crate::{CommandError, CommandOutput, StateBudget};

impl ClusterState {
    /// The budget that a leader planned last; `None` below feature level 13.
    pub fn budget(&self) -> Option<&StateBudget> {
        self.budget.as_ref()
    }

    /// The budget, if it would cut existing history and no admin has confirmed that.
    pub fn unconfirmed_budget(&self) -> Option<&StateBudget> {
        self.budget()
            .filter(|budget| budget.statistics_bytes < self.series_meta.max_bytes)
    }

    /// Estimates the memory that all records except statistics windows take. The sizes per record include maps and allocations.
    /// Only the leader's plan uses the result, so the estimate may change between releases.
    pub fn estimate_other_bytes(&self) -> u64 {
        let versions = self.versions.iter().map(|(_, _, version)| {
            let files = version.files.as_ref().map_or(0, Vec::len);
            version.body.len() + version.message.len() + files * 32 + version.parts.len() * 96 + 550
        });
        let files = self.files.values().map(|file| file.body.len() + 250);
        let chunks = self.upload_chunks.values().map(|chunk| chunk.len());
        let access = self.access_lists.values();
        let access = access.map(|list| list.records.len() * 900);
        let changes = self
            .changes
            .iter()
            .map(|(_, _, change)| change.endpoints.body.len() + 1_500);
        let owners = self
            .owners
            .iter()
            .map(|(_, _, owner)| owner.inputs.len() * 200);
        let counted = [
            changes.chain(owners).sum(),
            self.input_usage
                .values()
                .map(|usage| 400 + usage.names.len() * 150)
                .sum(),
            self.endpoints
                .iter()
                .map(|(_, _, endpoint)| endpoint.estimate_bytes())
                .sum(),
            self.teams.len() * 1_000,
            self.nodes().count() * 16_000,
            self.rollouts.iter().count() * 4_000,
            self.incidents.len() * 1_000,
            crate::AuditTrail::ALL
                .iter()
                .map(|trail| self.audit_chain(*trail).record_count() * 600)
                .sum(),
            self.token_details.len() * 200,
            (self.sign_in_rules.len() + self.objectives.len()) * 1_000,
            (self.incident_details.len() + self.label_silences.len()) * 1_000,
            self.idempotency.len() * 400,
            self.events.len() * 400,
            (self.tokens.len() + self.join_tokens.len()) * 300,
            (self.former_nodes.len() + self.revoked_nodes.len()) * 200,
        ];
        let sizes = versions.chain(files).chain(chunks);
        sizes.chain(access).chain(counted).sum::<usize>() as u64
    }
}

impl ApplyTransaction<'_> {
    pub(super) fn apply_set_statistics_limit(
        &mut self,
        max_bytes: u64,
    ) -> Result<CommandOutput, CommandError> {
        let max_bytes = max_bytes.max(MIN_STATISTICS_BYTES);
        if self.state.series_meta.max_bytes == max_bytes {
            return Ok(CommandOutput::Unchanged);
        }
        self.state.series_meta.max_bytes = max_bytes;
        Ok(CommandOutput::Done)
    }

    /// History gives way to the growth of the other records by itself. Any further reduction waits for an admin.
    pub(super) fn apply_set_budget(
        &mut self,
        budget: &StateBudget,
    ) -> Result<CommandOutput, CommandError> {
        let previous = self.state.budget.replace(budget.clone());
        let growth_bytes = previous.map_or(0, |previous| budget.displaced_bytes(&previous));
        let current_limit = self
            .state
            .series_meta
            .max_bytes
            .saturating_sub(growth_bytes);
        let limit = limit_without_cut(
            budget.statistics_bytes,
            current_limit,
            self.state.series_bytes(),
        );
        self.apply_set_statistics_limit(limit)?;
        Ok(CommandOutput::Done)
    }

    /// Cuts the statistics down to the budget, but never below the size that the admin saw and confirmed.
    pub(super) fn apply_confirm_budget(
        &mut self,
        confirmed_bytes: u64,
    ) -> Result<CommandOutput, CommandError> {
        let Some(budget) = self.state.unconfirmed_budget() else {
            return Ok(CommandOutput::Unchanged);
        };
        let limit =
            confirmed_bytes.clamp(budget.statistics_bytes, self.state.series_meta.max_bytes);
        self.apply_set_statistics_limit(limit)
    }

    /// Adopts an unconfirmed budget once the statistics have shrunk to it by themselves.
    pub(super) fn settle_budget(&mut self) {
        if let Some(budget) = self.state.unconfirmed_budget()
            && self.state.series_bytes() <= budget.statistics_bytes
        {
            self.state.series_meta.max_bytes = budget.statistics_bytes;
        }
    }
}
