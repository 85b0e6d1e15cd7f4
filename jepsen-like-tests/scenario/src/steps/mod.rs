//! The scenario's steps. Each returns its measurements, or an error that describes the unexpected behaviour.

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

/// The timeout for conditions that take a second or two on an idle machine. It is generous, so that tests pass on two busy cores.
pub(crate) const STEP_TIMEOUT: Duration = Duration::from_secs(40);
