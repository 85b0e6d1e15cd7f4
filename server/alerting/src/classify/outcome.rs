//! The outcomes of requests, and their counts.

use std::ops::{Add, AddAssign};

use krakend_domain::{
    BadResponse, EndpointSample, IncidentValue, MergedSeries, Millis, Objective, PackedSeries,
    SeriesKind,
};

/// Without an objective, a faster request is never slow.
pub const SLOW_MS: f64 = 1_000.0;

/// Each request has exactly one outcome, and may be `Slow` too.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Outcome {
    Success,
    Redirected,
    /// Status 200 without some backend's data.
    Incomplete,
    /// The client left before the response.
    Abandoned,
    Unauthorized,
    /// Any other 4xx.
    ClientError,
    /// A backend's 4xx, which the gateway turned into 500.
    BackendRejected,
    /// The 429 of a client's rate limit.
    ClientLimited,
    /// The 503 of a rate limit for all clients.
    Limited,
    /// Any other 5xx, or a failed call to a backend.
    ServerError,
    Slow,
}

const OUTCOME_COUNT: usize = Outcome::Slow as usize + 1;

/// A set of outcomes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Outcomes(u16);

#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct OutcomeCounts {
    counts: [u64; OUTCOME_COUNT],
    /// Not summed.
    pub median_ms: Option<f32>,
}

/// The requests of a period, as one detector sees them.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct Period {
    pub start_ms: Millis,
    pub minutes: f64,
    pub bad: u64,
    /// The complete responses below 400 that are not bad.
    pub served: u64,
    /// The requests that are neither served nor bad, also the rate-limited ones.
    pub failed_otherwise: u64,
    /// Rate-limited requests count only where they are bad, because the retries that a limit
    /// rejects would hide an outage.
    pub total: u64,
}

impl Outcome {
    pub const ALL: [Self; OUTCOME_COUNT] = [
        Self::Success,
        Self::Redirected,
        Self::Incomplete,
        Self::Abandoned,
        Self::Unauthorized,
        Self::ClientError,
        Self::BackendRejected,
        Self::ClientLimited,
        Self::Limited,
        Self::ServerError,
        Self::Slow,
    ];

    pub fn of_status(status: u64) -> Self {
        match status {
            500.. => Self::ServerError,
            499 => Self::Abandoned,
            429 => Self::ClientLimited,
            401 => Self::Unauthorized,
            400.. => Self::ClientError,
            300.. if status != 304 => Self::Redirected,
            _ => Self::Success,
        }
    }
}

impl Outcomes {
    pub const SERVER_ERRORS: Self = Self::of(&[Outcome::ServerError]);
    /// The 5xx responses that clients can cause.
    pub const REJECTED_AS_5XX: Self = Self::of(&[Outcome::BackendRejected, Outcome::Limited]);
    pub const REFUSED: Self = Self::of(&[Outcome::Unauthorized, Outcome::ClientError]);
    pub const CLIENT_LIMITED: Self = Self::of(&[Outcome::ClientLimited]);
    pub const ABANDONED: Self = Self::of(&[Outcome::Abandoned]);
    pub const SLOW: Self = Self::of(&[Outcome::Slow]);
    pub const NONE: Self = Self(0);
    const SERVED: Self = Self::of(&[Outcome::Success, Outcome::Redirected]);
    const LIMITED: Self = Self::of(&[Outcome::ClientLimited, Outcome::Limited]);

    pub const fn of(outcomes: &[Outcome]) -> Self {
        match outcomes {
            [] => Self::NONE,
            [first, rest @ ..] => Self(1 << *first as u16 | Self::of(rest).0),
        }
    }

    pub fn bad_for(objective: &Objective) -> Self {
        let sets = objective.bad.iter().map(|response| match response {
            BadResponse::ServerError => Self::SERVER_ERRORS,
            BadResponse::Abandoned => Self::ABANDONED,
            BadResponse::Unauthorized => Self::of(&[Outcome::Unauthorized]),
            BadResponse::ClientError => Self::of(&[Outcome::ClientError, Outcome::BackendRejected]),
            BadResponse::Limited => Self::LIMITED,
            BadResponse::Incomplete => Self::of(&[Outcome::Incomplete]),
            BadResponse::Redirected => Self::of(&[Outcome::Redirected]),
        });
        Self(sets.fold(0, |bits, set| bits | set.0))
    }

    pub fn overlaps(self, other: Self) -> bool {
        self.0 & other.0 != 0
    }

    pub fn contains(self, outcome: Outcome) -> bool {
        self.0 & 1 << outcome as u16 != 0
    }
}

impl OutcomeCounts {
    pub fn classify(series: &PackedSeries<'_>) -> Self {
        let mut counts = Self::default();
        // The counters are sorted, so each part follows the count that it is a part of.
        for (id, count) in series.counters() {
            if series.kind == SeriesKind::Backend {
                match id {
                    PackedSeries::CALLS => counts.increment(Outcome::Success, count),
                    PackedSeries::ERRORS => {
                        counts.reclassify(Outcome::Success, Outcome::ServerError, count)
                    }
                    _ => {}
                }
                continue;
            }
            match u16::try_from(id).unwrap_or(u16::MAX) {
                status if status < EndpointSample::BYTES_SENT => {
                    counts.increment(Outcome::of_status(id), count)
                }
                EndpointSample::INCOMPLETE => {
                    counts.reclassify(Outcome::Success, Outcome::Incomplete, count)
                }
                EndpointSample::LIMITED_AS_503 => {
                    counts.reclassify(Outcome::ServerError, Outcome::Limited, count)
                }
                EndpointSample::BACKEND_4XX_AS_500 => {
                    counts.reclassify(Outcome::ServerError, Outcome::BackendRejected, count)
                }
                _ => {}
            }
        }
        counts
    }

    pub fn with_latencies(mut self, latencies: &MergedSeries, slow_ms: f64) -> Self {
        let measured = latencies.latency_count();
        let slow = measured - latencies.cumulative(&[slow_ms])[0];
        self.counts[Outcome::Slow as usize] =
            (u128::from(self.total()) * u128::from(slow) / u128::from(measured.max(1))) as u64;
        self.median_ms = latencies.quantile(0.5).map(|median_ms| median_ms as f32);
        self
    }

    pub fn get(&self, outcome: Outcome) -> u64 {
        self.counts[outcome as usize]
    }

    pub fn increment(&mut self, outcome: Outcome, count: u64) {
        self.counts[outcome as usize] = self.get(outcome) + count;
    }

    /// Moves up to `count` requests.
    pub fn reclassify(&mut self, from: Outcome, to: Outcome, count: u64) {
        let count = count.min(self.get(from));
        self.counts[from as usize] -= count;
        self.increment(to, count);
    }

    pub fn clear(&mut self, outcome: Outcome) {
        self.counts[outcome as usize] = 0;
    }

    pub fn sum(&self, outcomes: Outcomes) -> u64 {
        let counts = self.counts.iter().enumerate();
        counts
            .map(|(index, count)| count * u64::from(outcomes.0 >> index & 1))
            .sum()
    }

    pub fn total(&self) -> u64 {
        self.sum(Outcomes(!Outcomes::SLOW.0))
    }

    pub fn to_period(self, bad: Outcomes, start_ms: Millis, minutes: f64) -> Period {
        let bad_count = self.sum(bad);
        let total = self.total() - self.sum(Outcomes(Outcomes::LIMITED.0 & !bad.0));
        let served = self.sum(Outcomes(Outcomes::SERVED.0 & !bad.0));
        Period {
            start_ms,
            minutes,
            bad: bad_count,
            served,
            failed_otherwise: self.total().saturating_sub(served + bad_count),
            total: total.max(bad_count),
        }
    }
}

impl AddAssign<&Self> for OutcomeCounts {
    fn add_assign(&mut self, other: &Self) {
        for (sum, count) in self.counts.iter_mut().zip(other.counts) {
            *sum += count;
        }
    }
}

impl Period {
    /// Sums periods that are newest first.
    pub fn sum(periods: &[Self]) -> Self {
        periods
            .iter()
            .fold(Self::default(), |sum, older| sum + *older)
    }

    pub fn share(self) -> f64 {
        self.bad as f64 / self.total.max(1) as f64
    }

    pub fn value(self) -> IncidentValue {
        IncidentValue::share(self.bad, self.total)
    }
}

impl Add for Period {
    type Output = Self;

    fn add(self, older: Self) -> Self {
        Self {
            start_ms: older.start_ms,
            minutes: self.minutes + older.minutes,
            bad: self.bad + older.bad,
            served: self.served + older.served,
            failed_otherwise: self.failed_otherwise + older.failed_otherwise,
            total: self.total + older.total,
        }
    }
}
