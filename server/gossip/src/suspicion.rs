//! Tracks the accusers of a suspect, and computes Lifeguard's suspicion timeout.

use crate::config::GossipConfig;

/// The maximum number of distinct accusers that are tracked. Further ones are ignored.
const MAX_ACCUSERS: usize = 8;

/// A suspicion of one incarnation of a member, with Lifeguard's dynamic timeout.
#[derive(Debug, Clone)]
pub(crate) struct MemberSuspicion {
    pub(crate) incarnation: u64,
    /// The tags of the members whose probes of the suspect failed.
    accusers: Vec<u32>,
    /// When our own probe failed, in protocol time. Only then may we declare the member down; accusations by others merely make
    /// us probe it.
    pub(crate) own_since: Option<u64>,
    /// Another member reports the suspect as down, so one failed probe of our own is enough to declare it down.
    pub(crate) reported_down: bool,
}

impl MemberSuspicion {
    pub(crate) fn new(incarnation: u64) -> Self {
        Self {
            incarnation,
            accusers: Vec::new(),
            own_since: None,
            reported_down: false,
        }
    }

    /// Adds an accuser. Returns true if it is new.
    pub(crate) fn add_accuser(&mut self, tag: u32) -> bool {
        let is_new = !self.accusers.contains(&tag) && self.accusers.len() < MAX_ACCUSERS;
        if is_new {
            self.accusers.push(tag);
        }
        is_new
    }

    pub(crate) fn accuser_count(&self) -> usize {
        self.accusers.len()
    }

    /// Returns how long to wait for a refutation. `others` is the number of other members that could confirm the suspicion.
    pub(crate) fn timeout_ms(&self, config: &GossipConfig, others: usize) -> u64 {
        let required = config.confirmations.min(others);
        let confirmed = self.accusers.len().saturating_sub(1);
        timeout_ms(
            config.suspect_min_ms,
            config.suspect_max_ms,
            confirmed,
            required,
        )
    }
}

/// Computes `max - (max - min)·log(c + 1)/log(k + 1)` from section III-B of the Lifeguard paper. Returns the maximum if no member
/// could confirm.
fn timeout_ms(min: u64, max: u64, confirmed: usize, required: usize) -> u64 {
    if required == 0 {
        return max;
    }
    let share = ((confirmed + 1) as f64).ln() / ((required + 1) as f64).ln();
    let span = max.saturating_sub(min) as f64;
    max - (span * share.min(1.0)) as u64
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_confirmation_shortens_the_time_and_the_first_one_most() {
        let at = |confirmed| timeout_ms(1_000, 5_000, confirmed, 3);
        assert_eq!([at(0), at(1), at(3), at(9)], [5_000, 3_000, 1_000, 1_000]);
        assert!(at(1) - at(2) < at(0) - at(1));
    }

    #[test]
    fn where_nobody_could_confirm_the_time_is_the_longest() {
        assert_eq!(timeout_ms(1_000, 5_000, 0, 0), 5_000);
    }

    #[test]
    fn an_accuser_counts_once() {
        let mut suspicion = MemberSuspicion::new(1);
        assert!(suspicion.add_accuser(7));
        assert!(!suspicion.add_accuser(7));
        assert!(suspicion.add_accuser(8));
        assert_eq!(suspicion.accuser_count(), 2);
    }
}
