//! The scenario's steps. Each gives what it measured, or says what it saw instead.

pub mod dashboard;
pub mod form_group;
pub mod join;
pub mod kill_all_managers;
pub mod kill_leader;
pub mod publish_first;
pub mod publish_under_traffic;
pub mod reconcile;
pub mod stop_and_kill_nodes;

use std::time::Duration;

/// For what takes a second or two on an idle machine: two busy cores in a test run must not fail it.
pub(crate) const STEP_TIMEOUT: Duration = Duration::from_secs(40);
