//! The rollout state that the sessions share with the control loop.

use std::collections::BTreeMap;

use krakend_domain::{FleetName, RolloutWindowStatistics};
use parking_lot::{Mutex, MutexGuard};

use super::document_cache::DocumentCache;

/// The document cache, and the evidence collected for the rollout judge.
#[derive(Default)]
pub struct SharedRolloutState {
    pub documents: DocumentCache,
    evidence: Mutex<BTreeMap<FleetName, RolloutWindowStatistics>>,
}

impl SharedRolloutState {
    /// Locks the evidence of the fleets whose rollout is being judged. Sessions add samples; the control loop creates, reads and
    /// removes the entries.
    pub fn evidence(&self) -> MutexGuard<'_, BTreeMap<FleetName, RolloutWindowStatistics>> {
        self.evidence.lock()
    }
}
