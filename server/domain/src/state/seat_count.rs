//! Counts the occupied licence seats incrementally.

use imbl::OrdMap;

use crate::{Millis, SeatStatus};

/// The number of occupied seats, updated on every change of a node. It is derived from the nodes and not persisted.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct SeatCount {
    held: u32,
    /// The number of seats reserved for stopped nodes, by the time at which the reservation expires.
    held_until: OrdMap<Millis, u32>,
}

impl SeatCount {
    /// Updates the count when a node's seat changes from `before` to `after`. `None` means that the node does not exist.
    pub(crate) fn replace(&mut self, before: Option<SeatStatus>, after: Option<SeatStatus>) {
        if before == after {
            return;
        }
        match before {
            Some(SeatStatus::Held) => self.held -= 1,
            Some(SeatStatus::HeldUntil(until)) => {
                let remaining = self.held_until.get(&until).map_or(0, |count| count - 1);
                match remaining {
                    0 => self.held_until.remove(&until),
                    remaining => self.held_until.insert(until, remaining),
                };
            }
            Some(SeatStatus::Free) | None => {}
        }
        match after {
            Some(SeatStatus::Held) => self.held += 1,
            Some(SeatStatus::HeldUntil(until)) => *self.held_until.entry(until).or_default() += 1,
            Some(SeatStatus::Free) | None => {}
        }
    }

    /// Returns the number of seats taken at `now`. This is cheap, because it iterates only over the reservations of nodes that
    /// stopped in the last few minutes.
    pub(crate) fn taken(&self, now: Millis) -> u32 {
        let after = now.saturating_add(1);
        let reserved: u32 = self.held_until.range(after..).map(|(_, count)| count).sum();
        self.held + reserved
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reserved_seats_count_until_they_expire_and_may_share_an_expiry() {
        let mut count = SeatCount::default();
        for seat in [
            SeatStatus::Held,
            SeatStatus::HeldUntil(5),
            SeatStatus::HeldUntil(5),
            SeatStatus::HeldUntil(9),
            SeatStatus::Free,
        ] {
            count.replace(None, Some(seat));
        }
        assert_eq!([4, 5, 8, 9].map(|now| count.taken(now)), [4, 2, 2, 1]);
        count.replace(Some(SeatStatus::HeldUntil(5)), Some(SeatStatus::Held));
        count.replace(Some(SeatStatus::HeldUntil(9)), None);
        assert_eq!([4, 5].map(|now| count.taken(now)), [3, 2]);
        count.replace(Some(SeatStatus::HeldUntil(5)), Some(SeatStatus::Free));
        assert!(count.held_until.is_empty());
    }
}
