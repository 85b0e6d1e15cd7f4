//! Checks that this manager's clock is close enough to the other voters' clocks to timestamp log entries.

use std::{sync::Weak, time::Duration};

use krakend_domain::{ClockVerdict, MAX_OFFSET_MS, format_duration};
use uuid::Uuid;

use super::GroupInner;
use crate::{
    rt::{self, Instant},
    types::MemberId,
};

const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// Time between attempts to transfer leadership.
const TRANSFER_RETRY_INTERVAL: Duration = Duration::from_secs(2);

/// The managers' clocks as measured by this manager. A leader has readings of all voters; any other manager only of the peers
/// that it called recently.
#[derive(Clone, Debug)]
pub struct ClockStatus {
    pub now_ms: u64,
    pub verdict: ClockVerdict,
    pub readings: Vec<ClockReading>,
}

/// A measurement of another manager's clock, accurate to half the round-trip time.
#[derive(Clone, Copy, Debug)]
pub struct ClockReading {
    pub id: Uuid,
    /// The peer's clock minus this manager's, in milliseconds.
    pub ahead_ms: i64,
    pub round_trip_ms: u64,
    pub age_ms: u64,
}

impl GroupInner {
    /// Compares this manager's current time, `now_ms`, with the other voters' clocks.
    pub(super) fn clock_verdict(&self, now_ms: u64) -> ClockVerdict {
        let me = self.local.id();
        self.local.clocks().verdict(now_ms, me, &self.voters())
    }

    pub(super) fn clock_status(&self) -> ClockStatus {
        let readings = self.local.clocks().fresh_readings();
        let now_ms = self.local.clocks().now_ms();
        ClockStatus {
            now_ms,
            verdict: self.clock_verdict(now_ms),
            readings: readings
                .iter()
                .map(|(id, reading)| ClockReading {
                    id: id.0,
                    ahead_ms: reading.ahead_ms(now_ms),
                    round_trip_ms: reading.round_trip.as_millis() as u64,
                    age_ms: reading.at.elapsed().as_millis() as u64,
                })
                .collect(),
        }
    }

    /// Picks a reachable voter whose clock is close to the voters' median, preferring the longest log.
    fn successor_with_good_clock(&self, ahead_ms: i64) -> Option<MemberId> {
        let readings = self.local.clocks().fresh_readings();
        let now_ms = self.local.clocks().now_ms();
        let members = self.status().members;
        members
            .iter()
            .filter(|member| member.voter && member.reachable == Some(true))
            .filter(|member| {
                // This manager's clock is `ahead_ms` ahead of the median.
                readings.get(&MemberId(member.id)).is_some_and(|reading| {
                    let from_median = reading.ahead_ms(now_ms).saturating_add(ahead_ms);
                    from_median.unsigned_abs() <= MAX_OFFSET_MS
                })
            })
            .max_by_key(|member| member.matched)
            .map(|member| MemberId(member.id))
    }
}

/// Formats a clock offset for use in messages.
pub(super) fn format_offset(ahead_ms: i64) -> String {
    let direction = if ahead_ms > 0 { "ahead of" } else { "behind" };
    format!("{} {direction}", format_duration(ahead_ms.unsigned_abs()))
}

/// Transfers leadership when this manager is the leader and its clock is wrong. Until that succeeds, the leader accepts no
/// proposals.
pub(super) async fn watch(inner: Weak<GroupInner>) {
    let mut is_logged = false;
    let mut next_attempt = Instant::now();
    loop {
        rt::sleep(POLL_INTERVAL).await;
        let Some(inner) = inner.upgrade() else { return };
        inner.record_own_freshness();
        let ClockVerdict::Skewed { ahead_ms } = inner.clock_verdict(inner.local.clocks().now_ms())
        else {
            is_logged = false;
            continue;
        };
        if !inner.is_leader() {
            continue;
        }
        if !is_logged {
            is_logged = true;
            tracing::error!(
                "this manager's clock is {} the others': as leader it writes nothing and transfers leadership; correct its clock (NTP)",
                format_offset(ahead_ms)
            );
        }
        if Instant::now() < next_attempt {
            continue;
        }
        next_attempt = Instant::now() + TRANSFER_RETRY_INTERVAL;
        if let Some(to) = inner.successor_with_good_clock(ahead_ms)
            && let Err(error) = inner.transfer(to).await
        {
            tracing::warn!(%error, "leadership is not transferred yet");
        }
    }
}
