//! The operator's commands. They know a manager through its HTTP API alone, so a script can do whatever they do.

// They panic where nobody reads, and where the disk is full: `krakend_log::console` prints.
#![cfg_attr(not(test), deny(clippy::print_stdout, clippy::print_stderr))]

mod audit;
mod bundle;
pub mod client;
mod clock;
pub mod commands;
mod configuration;
mod existing;
mod failure;
mod feature_level;
mod fleets;
mod follow;
mod former;
mod hint;
mod keyring;
pub mod license;
mod logs;
mod looking;
#[cfg(test)]
mod made;
mod members;
mod nodes;
mod options;
pub mod output;
mod policy;
mod profile;
mod refused;
mod rollout;
mod secret;
mod status;
mod table;
pub mod tables;
mod tokens;
pub mod unnamed;
mod watch;

pub use commands::{Command, run};
pub use failure::{finish, in_a_line};
pub use options::Client;
pub use output::Output;
