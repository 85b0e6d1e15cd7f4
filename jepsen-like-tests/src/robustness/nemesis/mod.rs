//! Injects faults into the managers, following a plan that is derived from the seed alone.

mod clocks;
mod corruption;
mod executor;
mod fault_injector;
mod membership;
mod partition_shape;
mod plan;
mod unsynced_restart;

use clap::ValueEnum;

use super::workload::WorkloadKind;

pub use corruption::CorruptionOutcome;
pub use executor::{FaultInterval, FaultPlanExecutor};
pub use fault_injector::FaultInjector;
pub use partition_shape::PartitionShape;
pub use plan::{FaultLane, FaultTarget, ManagerFault, ScheduledFault, manager_host_count, plan};

/// Kinds of faults that can be asked for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, clap::ValueEnum, serde::Serialize)]
#[serde(rename_all = "snake_case")]
pub enum FaultKind {
    /// Cuts between managers: halves, one alone, a bridge, one way.
    Partition,
    /// Some of the packets between managers get lost, and of those between nodes and everybody. Needs `iptables`.
    Loss,
    /// kill -9 of some, started again after a while or at once.
    Kill,
    /// SIGSTOP, and SIGCONT up to a minute later.
    Pause,
    /// Whoever leads is cut off, killed, or killed and started at once.
    Leader,
    /// kill -9 of all at the same moment.
    RestartAll,
    /// Flipped bits or a cut file on one manager, which must refuse to start and name the file, or heal; and never serve bad data.
    Corrupt,
    /// The data directory of one manager is emptied while it is down: it comes back under a new id, and the old one goes.
    Wipe,
    /// Managers come by join token and go again, and the lead is handed about.
    Membership,
    /// Power loss of some or all: what was not fsynced is gone, also after a restart. The managers then live on disks in this program's memory.
    Power,
    /// kill -9 of all, for longer than a lease of the workload `lease`, with which alone it comes unnamed.
    Blackout,
    /// Gossip packets forged, replayed, truncated, duplicated, to managers and nodes.
    Packets,
    /// Whoever leads is cut off for hardly longer than an election takes, again and again: it comes back believing that it
    /// leads. Only when it is named.
    Isolate,
    /// The clocks of a minority of managers jump, mostly that of whoever leads: ahead or behind, by minutes to a year. Needs
    /// libfaketime. Not unnamed with the workload `lease`, where nodes are judged by what managers say of the time.
    Clock,
}

impl FaultKind {
    /// The fault kinds that are used when the command line names none.
    pub fn defaults(workloads: &[WorkloadKind]) -> Vec<Self> {
        let mut kinds = Self::value_variants().to_vec();
        kinds.retain(|kind| match kind {
            Self::Blackout => workloads.contains(&WorkloadKind::Lease),
            Self::Isolate => false,
            // That workload cuts one manager off, so the loss of another's vote would end the majority for good.
            Self::Corrupt | Self::Wipe | Self::Membership => {
                !workloads.contains(&WorkloadKind::Sites)
            }
            Self::Clock => !workloads.contains(&WorkloadKind::Lease),
            _ => true,
        });
        kinds
    }
}
