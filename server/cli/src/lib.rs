//! The operator's commands. They use only the manager's HTTP API, so a script can do everything that they do.

// `println!` and `eprintln!` panic on a closed pipe or a full disk. Print through `krakend_log::console` instead.
#![cfg_attr(not(test), deny(clippy::print_stdout, clippy::print_stderr))]

mod access;
mod api_path;
mod audit;
mod budget;
mod changes;
pub mod client;
mod clock;
pub mod command_line;
pub mod commands;
mod configuration;
mod credentials;
mod data_file;
mod debug_archive;
mod default_fleet;
mod empty_fleet;
mod error_report;
mod events;
mod feature_level;
mod filter_validation;
mod fleet_lookup;
mod fleets;
mod follow;
mod former_nodes;
pub mod help;
mod hint;
mod incidents;
mod input;
mod installation;
mod keyring;
mod label_flags;
pub mod license;
mod login;
mod logins;
mod logs;
mod members;
mod node_lookup;
mod nodes;
mod notifications;
mod objectives;
mod old_manager;
mod openapi;
mod options;
pub mod output;
mod policy;
mod profile;
pub mod program;
mod prompt;
mod requests;
mod resource_update;
mod response_error;
mod restore_review;
mod rollout;
mod secret;
mod silences;
pub mod snapshot;
mod stats;
mod status;
pub mod stdio;
mod table;
pub mod tables;
mod teams;
#[cfg(test)]
mod test_support;
mod time_range;
mod timeline;
mod token_defaults;
mod tokens;
mod variables;
mod watch;

pub use commands::{OperatorCommand, run};
pub use error_report::{format_error_chain, run_to_exit};
pub use options::ClientOptions;
pub use output::OutputFormat;
