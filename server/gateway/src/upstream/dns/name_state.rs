//! The result of a name's lookups so far: which records may be used, and when to look it up next.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;

use super::DnsLookupError;

/// The interval between lookups doubles from the first value to the second while they fail.
const MIN_LOOKUP_INTERVAL: Duration = Duration::from_millis(100);
const MAX_LOOKUP_INTERVAL: Duration = Duration::from_secs(5);
/// The records of a denied name expire this long after its last successful lookup, because its
/// addresses may be given to other servers. A name server that is starting can deny a name briefly.
const DENIED_NAME_LIFETIME: Duration = Duration::from_secs(30);

pub struct NameState<T> {
    records: Arc<[T]>,
    /// When the last successful lookup ended.
    resolved_at: Option<Instant>,
    /// When the last lookup ended, with any result.
    checked_at: Option<Instant>,
    failure: Option<LookupFailure>,
    /// How long the records outlast an outage of the resolver.
    max_stale: Duration,
}

/// The failed lookups since the last successful one.
struct LookupFailure {
    last_error: DnsLookupError,
    /// Whether any of them was a denial. A later outage does not undo that.
    is_denied: bool,
    backoff: Duration,
}

impl<T> NameState<T> {
    pub fn new(max_stale: Duration) -> Self {
        Self {
            records: Arc::default(),
            resolved_at: None,
            checked_at: None,
            failure: None,
            max_stale,
        }
    }

    /// The records that may be used. The clock is read only after a failure.
    pub fn records(&mut self, now: impl FnOnce() -> Instant) -> &Arc<[T]> {
        if let Some(failure) = &self.failure {
            let mut lifetime = self.max_stale;
            if failure.is_denied {
                lifetime = lifetime.min(DENIED_NAME_LIFETIME);
            }
            self.expire_after(lifetime, now());
        }
        &self.records
    }

    /// Drops records that would have expired if the resolver had been down since their lookup.
    pub fn expire_after_pause(&mut self, now: Instant) {
        self.expire_after(self.max_stale, now);
    }

    fn expire_after(&mut self, lifetime: Duration, now: Instant) {
        let is_expired = self.resolved_at.is_some_and(|time| now - time >= lifetime);
        if is_expired && !self.records.is_empty() {
            self.records = Arc::default();
            super::announce_change();
        }
    }

    pub fn error(&self) -> Option<&DnsLookupError> {
        Some(&self.failure.as_ref()?.last_error)
    }

    pub fn time_since_lookup(&self, now: Instant) -> Duration {
        self.checked_at.map_or(Duration::MAX, |time| now - time)
    }

    /// The least time between two lookups.
    pub fn lookup_interval(&self) -> Duration {
        let failure = self.failure.as_ref();
        failure.map_or(MIN_LOOKUP_INTERVAL, |failure| failure.backoff)
    }

    /// The age of the records, if they are in use only because the resolver is down.
    pub fn stale_age(&mut self, now: Instant) -> Option<Duration> {
        if self.failure.as_ref()?.is_denied || self.records(|| now).is_empty() {
            return None;
        }
        Some(now - self.resolved_at?)
    }

    pub fn record_success(&mut self, records: Vec<T>, now: Instant) {
        self.records = records.into();
        super::announce_change();
        self.resolved_at = Some(now);
        self.checked_at = Some(now);
        self.failure = None;
    }

    pub fn record_failure(&mut self, error: DnsLookupError, now: Instant) {
        let mut failure = LookupFailure {
            is_denied: matches!(error, DnsLookupError::NoSuchName),
            last_error: error,
            backoff: MIN_LOOKUP_INTERVAL,
        };
        if let Some(earlier) = &self.failure {
            failure.is_denied |= earlier.is_denied;
            failure.backoff = MAX_LOOKUP_INTERVAL.min(earlier.backoff * 2);
        }
        self.failure = Some(failure);
        self.checked_at = Some(now);
    }

    /// Makes every lookup older by `time`.
    #[cfg(test)]
    pub fn age_by(&mut self, time: Duration) {
        let instants = [&mut self.resolved_at, &mut self.checked_at];
        for instant in instants.into_iter().flatten() {
            *instant -= time;
        }
    }
}

#[cfg(test)]
mod tests {
    use std::io;

    use super::*;

    const DAY: Duration = Duration::from_hours(24);
    const SECOND: Duration = Duration::from_secs(1);

    fn outage() -> DnsLookupError {
        DnsLookupError::unavailable(io::ErrorKind::TimedOut.into())
    }

    #[test]
    fn records_expire_by_the_time_since_the_last_success() {
        let denial = || DnsLookupError::NoSuchName;
        for (errors, lifetime) in [
            (vec![denial()], SECOND * 30),
            (vec![outage(), denial()], SECOND * 30),
            (vec![denial(), outage()], SECOND * 30),
            (vec![outage(), outage()], DAY),
        ] {
            let start = Instant::now();
            let mut state = NameState::new(DAY);
            state.record_success(vec![1], start);
            for error in errors {
                state.record_failure(error, start + SECOND * 20);
            }
            let just_before = start + lifetime - SECOND;
            assert_eq!(**state.records(|| just_before), [1]);
            assert_eq!(state.stale_age(just_before).is_some(), lifetime == DAY);
            assert!(state.records(|| start + lifetime).is_empty());
            assert_eq!(state.stale_age(start + lifetime), None);
        }
    }

    #[test]
    fn failing_lookups_back_off_until_one_succeeds() {
        let mut state = NameState::new(DAY);
        let mut intervals = Vec::new();
        for _ in 0..8 {
            state.record_failure(DnsLookupError::NoSuchName, Instant::now());
            intervals.push(state.lookup_interval().as_millis());
        }
        assert_eq!(intervals, [100, 200, 400, 800, 1600, 3200, 5000, 5000]);
        state.record_success(vec![1], Instant::now());
        assert_eq!(state.lookup_interval(), MIN_LOOKUP_INTERVAL);
    }
}
