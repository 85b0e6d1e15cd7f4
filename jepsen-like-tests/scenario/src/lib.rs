//! The demo's scenario, and the harness that it shares with the black-box tests.
//!
//! - [`process`], [`managers`], [`nodes`]: the processes, each with its own settings, ports and log
//! - [`backend`], [`traffic`], [`ledger`]: a sample backend, steady traffic, and a record of every request
//! - [`steps`]: the scenario, one file per step; [`scenario`] runs them in order, [`report`] formats the results
//! - [`company`]: an installation with fleets, teams and customers
//! - [`browser`]: drives the dashboard in a real browser
//!
//! This crate knows nothing of the binaries' internals. It uses only their files, flags, HTTP interfaces and log lines.

pub mod api;
pub mod backend;
pub mod browser;
pub mod company;
pub mod documents;
pub mod http;
pub mod ledger;
pub mod log_lines;
pub mod managers;
pub mod nodes;
pub mod options;
pub mod process;
pub mod report;
pub mod scenario;
pub mod scenario_cluster;
pub mod statistics;
pub mod steps;
pub mod tokens;
pub mod traffic;
pub mod wait;

pub use options::{GatewayKind, ScenarioOptions};
pub use report::ScenarioReport;
pub use scenario::{run_interactively, run_once};

pub use krakend_test_ports as ports;
