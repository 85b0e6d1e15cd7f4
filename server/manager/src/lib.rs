//! `krakend-cluster-manager`: one member of the Raft group that manages fleets of KrakenD gateways.

// `println!` and `eprintln!` panic on a closed pipe or a full disk. Print through `krakend_log::console` instead.
#![cfg_attr(not(test), deny(clippy::print_stdout, clippy::print_stderr))]

mod advertise;
mod alarm;
mod alarm_rules;
pub mod app;
mod backups;
mod budget;
mod bundled_certificates;
pub mod cli;
mod clock;
mod control;
mod data_dir;
mod dns;
mod endpoints;
mod epoch;
pub mod exit;
mod external_check;
mod gossip;
mod group_metrics;
mod http;
mod incidents;
mod influx;
mod join;
pub mod license;
mod licensing;
pub mod log;
mod memory;
mod nodes;
mod notifications;
mod peer_status;
mod plain_callers;
mod propose;
mod provision;
mod rate_limit;
mod relay;
mod restore_review;
mod rollout_progress;
pub mod settings;
mod sign_in;
#[cfg(test)]
mod test_support;
pub mod trust;
mod watch;

use krakend_publishing::{self as publishing, diff, document};
