//! [`GroupHandle`], its implementation and its background tasks.

mod admission;
mod alarms;
mod announce;
mod bootstrap;
mod caller;
mod clock_skew;
mod confirm;
mod data_dir;
mod disk;
mod divergence;
mod feature_level;
mod fetch_snapshot;
mod form;
mod handle;
mod inner;
mod known_managers;
mod leader_watch;
mod membership;
mod open;
mod proposal_batcher;
mod proposal_queue;
mod propose;
mod propose_reply;
mod read;
mod read_coalescer;
mod relay;
mod relay_stream;
mod replace;
mod replication_lag;
mod retention;
mod secret;
mod serve;
mod snapshots;
mod status;

pub use alarms::{Alarm, AlarmKind};
pub use clock_skew::{ClockReading, ClockStatus};
pub use confirm::LeadershipConfirmationCounts;
pub use disk::{DiskProbe, DiskSettings, DiskStats, DiskUsage, SnapshotStats};
pub use handle::GroupHandle;
pub use membership::MEMBERSHIP_CHANGE_TIMEOUT;
pub use open::GroupConfig;
pub use propose::AppliedProposal;
pub use read::StateView;
pub use relay::{RelayError, RelayHandler};
pub use relay_stream::{RelayStreamHandler, RelayedMessages, RelayedStream};
pub use replication_lag::ReplicationLag;
pub use retention::SnapshotSettings;
pub use status::{GroupStatus, LeadershipStatus, MemberStatus, RaftRole};

#[cfg(test)]
pub(crate) use data_dir::OpenedStorage;
pub(crate) use inner::GroupInner;
