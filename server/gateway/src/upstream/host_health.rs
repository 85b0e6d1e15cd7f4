//! Derives a host's load from its recent calls, and decides whether another host should take its turn. It is given the time.

use std::time::{Duration, SystemTime};

use http::StatusCode;
use tokio::time::Instant;

use super::client::attempt::HostFailure;

/// A host is clearly slower than another beyond this multiple of the other's delay, plus the margin.
const SLOWER_FACTOR: u32 = 3;
const SLOWER_MARGIN: Duration = Duration::from_millis(50);
/// The interval between the probes of a host that is passed over doubles from this value.
const MIN_PROBE_INTERVAL: Duration = Duration::from_secs(1);
/// A probe that gets no connection goes to another host. Any other may cost its request, and so is rarer.
const MAX_CONNECT_PROBE_INTERVAL: Duration = Duration::from_secs(8);
const MAX_PROBE_INTERVAL: Duration = Duration::from_secs(32);
/// One call without a response may be a costly request.
const FAILURES_UNTIL_DOWN: u32 = 2;
/// A host that is down is reported once this many of its turns have failed or gone to others,
const TURNS_UNTIL_REPORTED: u32 = 3;
/// and until this long after its last turn.
const REPORT_PERIOD: Duration = Duration::from_secs(60);
const SERVER_ERRORS_UNTIL_OVERLOADED: u32 = 3;

#[derive(Debug, Default)]
pub struct HostHealth {
    /// The calls that wait for a response's head. So a stream does not count.
    waiting: u32,
    /// The start of the first call since the last response. A long poll stops counting once any call is answered.
    unanswered_since: Option<Instant>,
    /// The times of the last two successful responses. The shorter counts, so that one slow request means nothing.
    response_times: [Duration; 2],
    /// Whether the last response had a status of 400 or more.
    has_error_status: bool,
    has_responded: bool,
    consecutive_server_errors: u32,
    outage: Option<HostOutage>,
    probe: Option<ProbeSchedule>,
}

/// The calls that have ended without a response since the last one that had one.
#[derive(Clone, Copy, Debug)]
pub struct HostOutage {
    pub failures: u32,
    pub cause: HostFailure,
    pub since: SystemTime,
    missed_turns: u32,
    last_turn: Instant,
}

#[derive(Debug)]
struct ProbeSchedule {
    due: Instant,
    interval: Duration,
}

/// A host's state at one time, for comparing it with others.
#[derive(Clone, Copy, Debug)]
pub struct HostLoad {
    /// The unanswered calls. Those that were given up count too, because the host may still work on them.
    pub calls: u32,
    /// How long the host takes to respond, or has been silent.
    pub delay: Duration,
    /// Whether the host accepts no connection, or has left several calls in a row unanswered.
    pub is_down: bool,
    pub has_responded: bool,
    /// Whether the last call has failed. Such a host takes no turn of another, however fast it fails.
    pub has_failed: bool,
    pub keeps_failing: bool,
}

impl HostLoad {
    /// Whether no other host can be clearly faster.
    pub fn is_prompt(&self) -> bool {
        self.delay <= SLOWER_MARGIN
    }

    /// More calls alone may be chance, and a longer delay alone needs no action while the host is idle.
    /// `relative_weight` is this host's weight divided by the other's.
    pub fn is_clearly_busier_than(&self, other: &Self, relative_weight: f64) -> bool {
        !other.has_failed
            && f64::from(self.calls) > f64::from(other.calls) * relative_weight
            && self.delay > other.delay * SLOWER_FACTOR + SLOWER_MARGIN
    }
}

impl HostHealth {
    pub fn load(&self, now: Instant) -> HostLoad {
        let silence = self
            .unanswered_since
            .map_or(Duration::ZERO, |since| now - since);
        let [latest, previous] = self.response_times;
        HostLoad {
            calls: self
                .waiting
                .saturating_add(self.outage.map_or(0, |outage| outage.failures)),
            delay: latest.min(previous).max(silence),
            is_down: self.is_down(),
            has_responded: self.has_responded,
            has_failed: self.has_error_status || self.outage.is_some(),
            keeps_failing: self.consecutive_server_errors >= SERVER_ERRORS_UNTIL_OVERLOADED,
        }
    }

    fn is_unreachable(&self) -> bool {
        self.outage
            .is_some_and(|outage| outage.cause == HostFailure::Unreachable)
    }

    pub fn is_down(&self) -> bool {
        self.is_unreachable()
            || self
                .outage
                .is_some_and(|outage| outage.failures >= FAILURES_UNTIL_DOWN)
    }

    pub fn reported_outage(&self, now: Instant) -> Option<HostOutage> {
        let outage = self.outage?;
        let is_reported = self.is_down()
            && outage.failures.saturating_add(outage.missed_turns) >= TURNS_UNTIL_REPORTED
            && now < outage.last_turn + REPORT_PERIOD;
        is_reported.then_some(outage)
    }

    pub fn begin_wait(&mut self, now: Instant) {
        self.waiting += 1;
        self.unanswered_since.get_or_insert(now);
    }

    /// Ends a wait that says nothing about the host, such as one that turns out to be for the client's body.
    pub fn cancel_wait(&mut self) {
        self.waiting -= 1;
        if self.waiting == 0 && self.outage.is_none() {
            self.unanswered_since = None;
        }
    }

    pub fn record_response(&mut self, status: StatusCode, waited: Duration) {
        self.waiting -= 1;
        self.unanswered_since = None;
        self.outage = None;
        self.probe = None;
        self.has_responded = true;
        self.has_error_status = status.as_u16() >= 400;
        if !self.has_error_status {
            self.response_times = [waited, self.response_times[0]];
        }
        if status.is_server_error() {
            self.consecutive_server_errors = self.consecutive_server_errors.saturating_add(1);
        } else {
            self.consecutive_server_errors = 0;
        }
    }

    /// Ends a wait without a response. It counts only if the host has answered no other call meanwhile.
    pub fn record_failure(&mut self, cause: HostFailure, began: Instant) {
        self.waiting -= 1;
        if self.unanswered_since.is_none_or(|since| since > began) {
            return;
        }
        let outage = self.outage.get_or_insert_with(|| HostOutage {
            failures: 0,
            cause,
            since: SystemTime::now(),
            missed_turns: 0,
            last_turn: began,
        });
        outage.failures = outage.failures.saturating_add(1);
        outage.cause = cause;
        outage.last_turn = outage.last_turn.max(began);
    }

    /// Called instead of passing the host over. Returns whether this request goes to it anyway, as a probe.
    pub fn take_probe(&mut self, now: Instant) -> bool {
        if let Some(outage) = &mut self.outage {
            outage.missed_turns = outage.missed_turns.saturating_add(1);
            outage.last_turn = now;
        }
        let max_interval = if self.is_unreachable() {
            MAX_CONNECT_PROBE_INTERVAL
        } else {
            MAX_PROBE_INTERVAL
        };
        let probe = self.probe.get_or_insert(ProbeSchedule {
            due: now + MIN_PROBE_INTERVAL,
            interval: MIN_PROBE_INTERVAL,
        });
        if now < probe.due {
            return false;
        }
        probe.interval = max_interval.min(probe.interval * 2);
        probe.due = now + probe.interval;
        true
    }
}
