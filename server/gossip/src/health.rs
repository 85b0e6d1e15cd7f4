/// Lifeguard's local health multiplier (arXiv:1707.00788, section III-A): who
/// hears no answers, not even that others had none, doubts itself first and
/// takes more time before it accuses.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct LocalHealth(u8);

/// As in the paper.
const MAX_SCORE: u8 = 8;
/// Suspicions are stretched less than probes: they end by confirmations of
/// others, who are healthy.
const MAX_SUSPICION_SCORE: u8 = 2;

impl LocalHealth {
    pub(crate) fn improve(&mut self) {
        self.0 = self.0.saturating_sub(1);
    }

    pub(crate) fn degrade(&mut self) {
        self.0 = (self.0 + 1).min(MAX_SCORE);
    }

    /// A probe's period or time-out.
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
