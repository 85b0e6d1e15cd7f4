//! A KrakenD node: runs a machine's gateway and connects it to the cluster.
//!
//! [`runtime`] serves the traffic and is independent of managers; [`session`] finds the leader and stays connected to it;
//! [`applier`] applies the leader's orders; [`statistics`] collects samples for the leader; [`store`] persists state across
//! restarts. If no manager is reachable, the node keeps serving its current configuration.

// The `print!` macros panic on a closed pipe or a full disk, so use `krakend_log::console` instead.
#![cfg_attr(not(test), deny(clippy::print_stdout, clippy::print_stderr))]

pub mod access;
mod api;
pub mod applier;
pub mod bundles;
pub mod cli;
mod clock;
pub mod cluster;
mod comparison_service;
mod control;
mod disk;
pub mod enroll;
mod flexible;
mod ineffective;
pub mod join_token;
mod keyed_digest;
pub mod lease;
mod limiter;
mod listen;
pub mod local_config;
pub mod log;
mod metrics;
pub mod node;
mod notify;
pub mod operations;
pub mod orders;
#[cfg(feature = "planted-bugs")]
mod planted;
pub mod runtime;
pub mod session;
pub mod settings;
pub mod statistics;
pub mod status;
pub mod store;
pub mod trust;
