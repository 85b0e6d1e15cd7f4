//! Faults that are planted between a manager and the log, to show that the model finds them.

use krakend_domain::{ClusterState, Command};

use crate::step::Actor;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PlantedFault {}

impl PlantedFault {
    pub(crate) fn tamper(self, _: &ClusterState, _: &mut Option<Actor>, _: &mut Command) {
        match self {}
    }
}
