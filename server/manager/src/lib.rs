//! `krakend-cluster-manager`: one manager of the group that keeps a fleet of KrakenD gateways.

// They panic where nobody reads, and where the disk is full: `krakend_log::console` prints.
#![cfg_attr(not(test), deny(clippy::print_stdout, clippy::print_stderr))]

mod advertise;
pub mod app;
mod backups;
pub mod cli;
mod clock;
mod control;
mod data_dir;
mod diff;
mod dns;
mod epoch;
pub mod exit;
mod external_check;
mod gossip;
mod group_metrics;
mod headroom;
mod http;
mod influx;
mod join;
pub mod license;
mod licensing;
pub mod log;
mod nodes;
mod propose;
mod provision;
mod rate_limit;
mod relay;
pub mod settings;
#[cfg(test)]
mod test_support;
pub mod trust;
mod watch;
