//! Plans how large the state may be, from the voters' memory and disks.
//!
//! All managers hold the same state, so a state that outgrows one of them would end them all. Statistics get what the other records
//! leave of the budget, and at least a quarter of it.

#[cfg(test)]
mod tests;

use serde::{Deserialize, Serialize};

use crate::{ClusterState, Command, DEFAULT_STATISTICS_BYTES, MIN_STATISTICS_BYTES};

const MIB: u64 = 1 << 20;
/// The memory that a manager needs besides its state: the program, caches and buffers.
pub const PROCESS_BYTES: u64 = 192 * MIB;
/// A state takes at most this many times its size on disk: in sled, in up to three snapshots, and in the log.
const DISK_FACTOR: u64 = 10;
/// Statistics get at least the budget divided by this, so that publications cannot take what alarms and rollouts read.
const STATISTICS_SHARE_DIVISOR: u64 = 4;
/// A budget is replaced only if it changes by more than its size divided by this, because free disk space always varies.
const TOLERANCE_DIVISOR: u64 = 16;
/// While a lower budget is unconfirmed, statistics may grow by their size divided by this, and at least by
/// [`MIN_UNCONFIRMED_GROWTH_BYTES`]. That leaves time to correct a mistake before new windows displace old ones.
const UNCONFIRMED_GROWTH_DIVISOR: u64 = 32;
const MIN_UNCONFIRMED_GROWTH_BYTES: u64 = 8 * MIB;

/// How large the state may be, and how much of that the statistics get.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StateBudget {
    /// The size of the whole state that every voter can hold.
    pub state_bytes: u64,
    /// The resource that determines `state_bytes`.
    pub bottleneck: Bottleneck,
    /// The estimated size of all records except statistics, plus [`BudgetObservation::leader_bytes`].
    pub other_bytes: u64,
    pub statistics_bytes: u64,
    /// Whether `statistics_bytes` is the setting `statistics_max_bytes`.
    pub is_configured: bool,
    /// Whether the other records alone endanger a voter's memory or disk, so that the leader accepts no new content.
    pub is_full: bool,
}

/// The scarcest resource among the voters.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Bottleneck {
    pub manager: String,
    pub resource: ManagerResource,
    /// How much of the resource the manager has.
    pub bytes: u64,
}

/// Append variants at the end: the position is the stored format.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ManagerResource {
    Memory,
    Disk,
}

/// The memory and the disk space that a manager may use.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ManagerCapacity {
    pub memory_bytes: u64,
    /// The space that the data directory takes or can still take.
    pub disk_bytes: u64,
}

/// A voter, and its capacity if the leader knows it.
#[derive(Clone, Debug)]
pub struct VoterCapacity {
    pub name: String,
    pub capacity: Option<ManagerCapacity>,
}

/// The leader's inputs to [`plan_budget`].
#[derive(Clone, Debug)]
pub struct BudgetObservation {
    pub leader: String,
    pub voters: Vec<VoterCapacity>,
    /// The leader's setting `statistics_max_bytes`.
    pub configured_bytes: Option<u64>,
    /// The result of [`ClusterState::estimate_other_bytes`].
    pub other_bytes: u64,
    /// The share of the leader's caches and sessions. It shortens the history, but never fills the state: traffic must not stop
    /// publications.
    pub leader_bytes: u64,
}

impl Bottleneck {
    fn state_bytes(&self) -> u64 {
        match self.resource {
            // A manager that installs a snapshot holds two states.
            ManagerResource::Memory => usable_memory(self.bytes) / 2,
            ManagerResource::Disk => self.bytes / DISK_FACTOR,
        }
    }

    /// On disk the other records may exceed the budget, because they change too rarely to fill the log.
    fn max_other_bytes(&self) -> u64 {
        let state_bytes = self.state_bytes();
        match self.resource {
            ManagerResource::Memory => state_bytes - state_bytes / STATISTICS_SHARE_DIVISOR,
            ManagerResource::Disk => state_bytes * 3 / 2,
        }
    }
}

fn usable_memory(memory_bytes: u64) -> u64 {
    memory_bytes
        .saturating_sub(PROCESS_BYTES)
        .max(memory_bytes / 4)
}

impl StateBudget {
    /// The bytes of history that the other records have displaced since `previous`. A configured size is never displaced.
    pub(crate) fn displaced_bytes(&self, previous: &Self) -> u64 {
        if self.is_configured || previous.is_configured {
            return 0;
        }
        let growth_bytes = self.other_bytes.saturating_sub(previous.other_bytes);
        let reduction_bytes = previous
            .statistics_bytes
            .saturating_sub(self.statistics_bytes);
        growth_bytes.min(reduction_bytes)
    }

    fn plan(observed: &BudgetObservation, current: Option<&Self>) -> Option<Self> {
        let mut bottleneck = observed.resources().min_by_key(Bottleneck::state_bytes)?;
        if let Some(current) = current {
            // The budget does not rise while a voter is unknown, because that voter may be the smallest.
            let is_any_unknown = observed.voters.iter().any(|voter| voter.capacity.is_none());
            let is_held = is_any_unknown && bottleneck.state_bytes() > current.state_bytes;
            if is_held || is_close(bottleneck.state_bytes(), current.state_bytes) {
                bottleneck = current.bottleneck.clone();
            }
        }
        let state_bytes = bottleneck.state_bytes();
        let mut other_bytes = observed.other_bytes + observed.leader_bytes;
        if let Some(current) = current
            && other_bytes.abs_diff(current.other_bytes) <= (state_bytes / 64).clamp(MIB, 16 * MIB)
        {
            other_bytes = current.other_bytes;
        }
        let remaining_bytes = state_bytes
            .saturating_sub(other_bytes)
            .max(state_bytes / STATISTICS_SHARE_DIVISOR);
        let statistics_bytes = observed
            .configured_bytes
            .unwrap_or(remaining_bytes.min(DEFAULT_STATISTICS_BYTES));
        let record_bytes = observed.other_bytes.min(other_bytes);
        let is_full = observed
            .resources()
            .chain([bottleneck.clone()])
            .any(|resource| record_bytes > resource.max_other_bytes());
        Some(Self {
            state_bytes,
            bottleneck,
            other_bytes,
            statistics_bytes: statistics_bytes.max(MIN_STATISTICS_BYTES),
            is_configured: observed.configured_bytes.is_some(),
            is_full,
        })
    }
}

impl BudgetObservation {
    /// The memory and the disk of each voter whose capacity is known.
    fn resources(&self) -> impl Iterator<Item = Bottleneck> {
        let known = self.voters.iter();
        let known = known.filter_map(|voter| Some((&voter.name, voter.capacity?)));
        known.flat_map(|(name, capacity)| {
            let resources = [
                (ManagerResource::Memory, capacity.memory_bytes),
                (ManagerResource::Disk, capacity.disk_bytes),
            ];
            resources.map(|(resource, bytes)| Bottleneck {
                manager: name.clone(),
                resource,
                bytes,
            })
        })
    }
}

fn is_close(bytes: u64, reference: u64) -> bool {
    bytes.abs_diff(reference) <= reference / TOLERANCE_DIVISOR
}

/// Returns the size limit nearest to `target_bytes` that stops the statistics' growth without cutting them.
pub(crate) fn limit_without_cut(target_bytes: u64, current_limit: u64, used_bytes: u64) -> u64 {
    if used_bytes <= target_bytes {
        return target_bytes;
    }
    let growth_bytes = MIN_UNCONFIRMED_GROWTH_BYTES.max(used_bytes / UNCONFIRMED_GROWTH_DIVISOR);
    let frozen_bytes = used_bytes + growth_bytes;
    frozen_bytes.min(current_limit).max(target_bytes)
}

/// Returns the command that brings the state's budget in line with the observation, if it differs.
pub fn plan_budget(state: &ClusterState, observed: &BudgetObservation) -> Option<Command> {
    let budget = StateBudget::plan(observed, state.budget())?;
    // The first budget waits for the migration, which shrinks the statistics to a third. It would freeze them at their former size.
    let is_migrating = state.budget().is_none() && state.has_windows_to_close();
    if is_migrating || state.budget() == Some(&budget) {
        return None;
    }
    Some(Command::SetBudget(Box::new(budget)))
}
