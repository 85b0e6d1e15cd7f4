//! A KrakenD node: the gateway on a machine and its place in the cluster.
//!
//! [`runtime`] serves the traffic and knows nothing of managers; [`session`] finds the leader and follows it; [`applier`]
//! carries its orders out; [`statistics`] counts for it; [`store`] is what survives a restart. If every manager is gone,
//! the node goes on with what it has.

// They panic where nobody reads, and where the disk is full: `krakend_log::console` prints.
#![cfg_attr(not(test), deny(clippy::print_stdout, clippy::print_stderr))]

pub mod api;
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
