use imbl::OrdMap;

use crate::{Millis, SeatStatus};

/// How many seats are taken, kept up to date with each change of a node. Derived from the nodes: no record of its own.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct SeatCount {
    held: u32,
    /// Seats kept for nodes that were stopped, by the time at which they get free.
    held_until: OrdMap<Millis, u32>,
}

impl SeatCount {
    /// A node's seat before and after a change; none where there is no node.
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

    /// Looks at the seats of stopped nodes only, of which there are those of the last minutes.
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
