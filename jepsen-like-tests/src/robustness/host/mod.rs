//! Hosts of our own: each manager in a network namespace with an address and a data directory, all joined by one bridge.
//!
//! What is made here is named after a slot (`kj7b` is the bridge, `kj7h1` a host, `kj7v1` its cable), carries its owner's
//! process id and start time, and is removed at the end, or at the next start when the owner died.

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
