//! What the sessions share for the sake of rollouts.

use std::{
    collections::BTreeMap,
    sync::{Mutex, MutexGuard, PoisonError},
};

use krakend_domain::{FleetName, RolloutEvidence};

use super::document_cache::DocumentCache;

/// See the module.
#[derive(Default)]
pub struct SharedRolloutState {
    pub documents: DocumentCache,
    evidence: Mutex<BTreeMap<FleetName, RolloutEvidence>>,
}

impl SharedRolloutState {
    /// Of the fleets whose nodes are being compared. The sessions add samples; the control loop begins, reads and ends it.
    pub fn evidence(&self) -> MutexGuard<'_, BTreeMap<FleetName, RolloutEvidence>> {
        self.evidence.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
