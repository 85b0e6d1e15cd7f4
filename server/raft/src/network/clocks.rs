//! Estimates the other managers' clock offsets from the timestamps in their responses.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use krakend_domain::{ClockVerdict, check_clock_skew};
use parking_lot::Mutex;

use crate::{rt::Instant, types::MemberId};

/// Returns UTC in milliseconds since 1970.
pub(crate) type WallClock = Arc<dyn Fn() -> u64 + Send + Sync>;

/// A reading with a longer round trip is too imprecise, and is discarded.
const MAX_ROUND_TRIP: Duration = Duration::from_secs(2);
/// Readings older than this are ignored.
const MAX_READING_AGE: Duration = Duration::from_secs(10);
/// Maximum number of peers whose clocks are tracked. A real group has far fewer.
const MAX_READINGS: usize = 64;

/// This manager's clock, and the latest reading of each peer's clock.
pub(crate) struct PeerClocks {
    clock: WallClock,
    readings: Mutex<BTreeMap<MemberId, ClockSample>>,
}

/// One reading of a peer's clock, accurate to half the round-trip time.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ClockSample {
    peer_ms: u64,
    pub round_trip: Duration,
    pub at: Instant,
}

impl ClockSample {
    /// Returns the peer's clock minus the current local time `local_ms`, in milliseconds. The peer's time is extrapolated with
    /// the monotonic clock, so a jump of the local clock is detected before the next response.
    pub(crate) fn ahead_ms(&self, local_ms: u64) -> i64 {
        let elapsed = (self.at.elapsed() + self.round_trip / 2).as_millis() as i128;
        let ahead = self.peer_ms as i128 + elapsed - local_ms as i128;
        i64::try_from(ahead).unwrap_or(i64::MAX)
    }
}

/// The time at which a request was sent.
#[derive(Clone, Copy, Debug)]
pub(crate) struct RequestSendTime(Instant);

impl std::fmt::Debug for PeerClocks {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("PeerClocks").finish_non_exhaustive()
    }
}

impl PeerClocks {
    pub(crate) fn new(clock: WallClock) -> Self {
        Self {
            clock,
            readings: Mutex::default(),
        }
    }

    pub(crate) fn now_ms(&self) -> u64 {
        (self.clock)()
    }

    pub(crate) fn start_request(&self) -> RequestSendTime {
        RequestSendTime(Instant::now())
    }

    /// Records the timestamp of a peer's response. A value of 0 comes from a version that sends none.
    pub(crate) fn record_response(&self, sent_at: RequestSendTime, from: MemberId, peer_ms: u64) {
        let round_trip = sent_at.0.elapsed();
        if peer_ms == 0 || round_trip > MAX_ROUND_TRIP {
            return;
        }
        let reading = ClockSample {
            peer_ms,
            round_trip,
            at: Instant::now(),
        };
        let mut readings = self.readings.lock();
        if readings.len() < MAX_READINGS || readings.contains_key(&from) {
            readings.insert(from, reading);
        }
    }

    /// Returns the readings that have not expired.
    pub(crate) fn fresh_readings(&self) -> BTreeMap<MemberId, ClockSample> {
        let mut readings = self.readings.lock();
        readings.retain(|_, reading| reading.at.elapsed() <= MAX_READING_AGE);
        readings.clone()
    }

    /// Compares the current local time, `local_ms`, with the other voters' clocks.
    pub(crate) fn verdict(
        &self,
        local_ms: u64,
        me: MemberId,
        voters: &BTreeSet<MemberId>,
    ) -> ClockVerdict {
        let readings = self.readings.lock();
        let others: Vec<i64> = readings
            .iter()
            .filter(|(id, reading)| {
                **id != me && voters.contains(id) && reading.at.elapsed() <= MAX_READING_AGE
            })
            .map(|(_, reading)| reading.ahead_ms(local_ms))
            .collect();
        check_clock_skew(&others, voters.len())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use uuid::Uuid;

    fn id(n: u128) -> MemberId {
        MemberId(Uuid::from_u128(n))
    }

    #[test]
    fn an_answer_shows_the_others_clock_and_old_or_empty_ones_show_nothing() {
        let clocks = PeerClocks::new(Arc::new(|| 1_000_000));
        let sent_at = clocks.start_request();
        clocks.record_response(sent_at, id(2), 1_090_000);
        clocks.record_response(sent_at, id(3), 0);
        let fresh_readings = clocks.fresh_readings();
        assert_eq!(fresh_readings.len(), 1);
        let ahead_ms = fresh_readings[&id(2)].ahead_ms(1_000_000);
        assert!((90_000..95_000).contains(&ahead_ms), "{ahead_ms}");
        let voters = BTreeSet::from([id(1), id(2), id(3)]);
        assert_eq!(
            clocks.verdict(1_000_000, id(1), &voters),
            ClockVerdict::InSync { ahead_ms: 0 }
        );
        clocks.record_response(sent_at, id(3), 1_090_000);
        assert!(matches!(
            clocks.verdict(1_000_000, id(1), &voters),
            ClockVerdict::Skewed { ahead_ms } if ahead_ms < -80_000
        ));
        let alone = BTreeSet::from([id(1)]);
        assert_eq!(
            clocks.verdict(1_000_000, id(1), &alone),
            ClockVerdict::InSync { ahead_ms: 0 }
        );
    }

    #[test]
    fn a_jump_of_ones_own_clock_shows_before_the_next_answer() {
        let clocks = PeerClocks::new(Arc::new(|| 1_000_000));
        let voters = BTreeSet::from([id(1), id(2), id(3)]);
        clocks.record_response(clocks.start_request(), id(2), 1_000_000);
        clocks.record_response(clocks.start_request(), id(3), 1_000_000);
        let verdict = |local_ms| clocks.verdict(local_ms, id(1), &voters);
        assert!(matches!(verdict(1_000_000), ClockVerdict::InSync { .. }));
        assert!(matches!(
            verdict(9_000_000),
            ClockVerdict::Skewed { ahead_ms } if ahead_ms > 7_000_000
        ));
    }
}
