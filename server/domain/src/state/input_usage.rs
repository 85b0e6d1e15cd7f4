//! Stores the names that each endpoint's clients send.

use std::sync::Arc;

use krakend_usage::NameMatch;

use super::{ApplyTransaction, ClusterState};
use crate::input_usage::{ENDPOINT_RETENTION_MS, MAX_COUNTED_ENDPOINTS};
use crate::{CommandOutput, CountedEndpoint, FleetName, InputReport, InputUsage, NodeId};

impl ClusterState {
    /// `None` if no node has reported a successful request, which does not prove that there was none.
    pub fn input_usage(&self, fleet: &FleetName, method: &str, path: &str) -> Option<&InputUsage> {
        let endpoint = CountedEndpoint {
            method: method.into(),
            path: path.into(),
        };
        let usage = self.input_usage.get(&(fleet.clone(), endpoint))?;
        Some(usage)
    }

    /// The state that a backup stores. It lacks the names that clients chose, which may be their data.
    pub fn for_backup(&self) -> Self {
        let mut state = self.clone();
        for (key, usage) in &*self.input_usage {
            let mut usage = InputUsage::clone(usage);
            usage
                .names
                .retain(|_, name| name.matched == NameMatch::Listed);
            state.input_usage.load(key.clone(), Arc::new(usage));
        }
        state
    }
}

impl ApplyTransaction<'_> {
    /// The counts are a sample, so a report that is lost or repeated does no harm.
    pub(super) fn apply_record_inputs(
        &mut self,
        node_id: NodeId,
        reports: &[InputReport],
    ) -> CommandOutput {
        let Some(fleet) = self.state.node(node_id).map(|node| node.fleet.clone()) else {
            return CommandOutput::Unchanged;
        };
        for InputReport { endpoint, counts } in reports {
            let key = (fleet.clone(), endpoint.clone());
            let all = &mut self.state.input_usage;
            if all.len() >= MAX_COUNTED_ENDPOINTS && !all.contains_key(&key) {
                continue;
            }
            Arc::make_mut(all.get_or_insert_with(key, Default::default)).add(counts, self.now);
        }
        CommandOutput::Done
    }

    /// Drops the counts of idle endpoints, and of removed fleets.
    pub(super) fn prune_input_usage(&mut self) {
        let fleets = &self.state.fleets;
        self.state.input_usage.remove_where(|(fleet, _), usage| {
            self.now >= usage.reported_ms + ENDPOINT_RETENTION_MS || !fleets.contains_key(fleet)
        });
    }
}
