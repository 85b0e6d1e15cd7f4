//! Lifeguard's local health score, which lengthens the timeouts of a member that may itself be slow.

/// Lifeguard's local health multiplier (arXiv:1707.00788, section III-A). A member that receives neither acks nor nacks assumes
/// that the fault may be its own, and waits longer before it accuses others.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct LocalHealth(u8);

/// The worst health score, as in the Lifeguard paper.
const MAX_SCORE: u8 = 8;
/// Suspicion timeouts are scaled less than probe timeouts, because suspicions are settled by confirmations from other, healthy
/// members.
const MAX_SUSPICION_SCORE: u8 = 2;

impl LocalHealth {
    pub(crate) fn improve(&mut self) {
        self.0 = self.0.saturating_sub(1);
    }

    pub(crate) fn degrade(&mut self) {
        self.0 = (self.0 + 1).min(MAX_SCORE);
    }

    /// Scales a probe period or timeout by the health multiplier.
    pub(crate) fn scale(self, ms: u64) -> u64 {
        ms.saturating_mul(u64::from(self.0) + 1)
    }

    pub(crate) fn scale_suspicion(self, ms: u64) -> u64 {
        ms.saturating_mul(u64::from(self.0.min(MAX_SUSPICION_SCORE)) + 1)
    }

    pub(crate) fn score(self) -> u8 {
        self.0
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn health_moves_by_one_within_its_bounds() {
        let mut health = LocalHealth::default();
        health.improve();
        assert_eq!(health.scale(100), 100);
        for _ in 0..20 {
            health.degrade();
        }
        assert_eq!((health.scale(100), health.score()), (900, 8));
        assert_eq!(health.scale_suspicion(100), 300);
        health.improve();
        assert_eq!(health.scale(100), 800);
    }
}
