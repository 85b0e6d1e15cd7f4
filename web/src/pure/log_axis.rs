//! The axis of Raft log indexes on which all managers' replication progress is drawn.

use krakend_api::Manager;

use super::format;

/// One manager's replication progress, in fractions of the axis from 0 to 1.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct ReplicationBar {
    /// The end of the entries that the manager has on disk.
    pub matched: f64,
    /// The end of the leader's log.
    pub end: f64,
}

/// The range of log indexes that the axis covers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LogIndexAxis {
    pub from: u64,
    pub to: u64,
    /// The index of the newest log entry.
    pub last: u64,
}

/// The minimum number of entries that the axis covers.
const MIN_SPAN_ENTRIES: u64 = 100;
const HEADROOM: f64 = 0.045;

impl LogIndexAxis {
    /// Chooses a range that comfortably includes the matched index of the slowest manager.
    #[must_use]
    pub fn new(managers: &[Manager], applied: u64) -> Self {
        let matched_indexes = || managers.iter().filter_map(|m| m.matched_index);
        let last = matched_indexes().max().unwrap_or(applied).max(applied);
        let behind = matched_indexes().map(|i| last - i).max().unwrap_or(0);
        let span = (behind as f64 * 1.7).max(MIN_SPAN_ENTRIES as f64);
        // Round the range, so that the axis does not jitter with every new entry.
        let unit = 10u64.pow((span as u64).max(1).ilog10().saturating_sub(1));
        let span = (span as u64).div_ceil(unit) * unit;
        let from = (last.saturating_sub(span) / unit) * unit;
        let headroom = ((last - from) as f64 * HEADROOM).ceil() as u64;
        Self {
            from,
            to: last + headroom.max(1),
            last,
        }
    }

    fn fraction(&self, index: u64) -> f64 {
        let index = index.clamp(self.from, self.to);
        (index - self.from) as f64 / (self.to - self.from).max(1) as f64
    }

    /// The bar of a manager whose log ends at `index`.
    #[must_use]
    pub fn bar(&self, index: u64) -> ReplicationBar {
        ReplicationBar {
            matched: self.fraction(index),
            end: self.fraction(self.last),
        }
    }

    /// Returns the position (0 to 1) and label of each tick above the bars.
    #[must_use]
    pub fn ticks(&self) -> Vec<(f64, String)> {
        let step = ((self.last - self.from) / 4).max(1);
        (0..3)
            .map(|n| self.from + n * step)
            .map(|index| (self.fraction(index), format::integer(index)))
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use krakend_api::ManagerRole;

    fn manager(matched: Option<u64>) -> Manager {
        Manager {
            id: String::new(),
            name: String::new(),
            role: ManagerRole::Follower,
            voter: true,
            raft_address: String::new(),
            node_address: String::new(),
            http_address: String::new(),
            version: String::new(),
            matched_index: matched,
            behind: None,
            lag_ms: None,
            fsync_p99_ms: None,
            heard_ms: None,
            last_error: None,
        }
    }

    #[test]
    fn the_slowest_is_inside_and_the_newest_nearly_at_the_end() {
        let managers = [manager(Some(1_842_031)), manager(Some(1_841_918))];
        let axis = LogIndexAxis::new(&managers, 1_842_031);
        let slow = axis.bar(1_841_918);
        assert!(slow.matched > 0.2 && slow.matched < 0.6, "{slow:?}");
        assert!(slow.end > 0.93 && slow.end < 1.0, "{slow:?}");
        assert_eq!(axis.ticks().len(), 3);
    }

    #[test]
    fn a_young_group_and_unknown_indexes_still_have_an_axis() {
        let axis = LogIndexAxis::new(&[manager(None)], 7);
        assert_eq!((axis.from, axis.last), (0, 7));
        assert!(axis.bar(7).matched > 0.8);
        let empty = LogIndexAxis::new(&[], 0);
        assert!(empty.bar(0).matched.is_finite());
    }
}
