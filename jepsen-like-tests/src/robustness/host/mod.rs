//! Simulated hosts. Each manager runs in a network namespace with its own address and data directory, and one bridge connects
//! them all.
//!
//! Resources are named after a slot number (`kj7b` is the bridge, `kj7h1` a host, `kj7v1` its veth link) and tagged with the
//! owner's process id and start time. They are removed at the end of the run, or by the next run if the owner died.

mod cleanup;
mod corruption;
mod ip;
mod lab;
mod machine;
mod network;
mod packet_loss;
mod wall_clock;

pub use cleanup::owner_tag;
pub use corruption::{FileCorruption, corrupt_random_file};
pub use ip::program as ip_program;
pub use lab::{LabSetupError, NetworkLab};
pub use machine::{BootstrapMode, ManagerMachine, UnexpectedExit};
pub use network::{LabNetwork, LinkCut};
pub use wall_clock::FakeWallClock;
