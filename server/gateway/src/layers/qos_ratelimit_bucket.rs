//! KrakenD's token bucket, and how its options are read.

use std::time::{Duration, Instant};

use serde_json::{Map, Value};

use super::Diagnostics;
use crate::config::parse_duration;

/// The text of KrakenD's error, misspelt as there: clients may look for it.
pub const RATE_LIMIT_MESSAGE: &str = "rate limit exceded";

/// How fast a bucket fills, and how much it holds.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct BucketRate {
    interval: Duration,
    capacity: u64,
}

/// What somebody may still send at once.
#[derive(Clone, Copy, Debug)]
pub struct TokenBucket {
    tokens: u64,
    refilled_at: Instant,
}

impl BucketRate {
    /// `None` where nothing is limited. Nobody is let through once in 32 years only.
    pub fn new(per_second: f64, capacity: u64) -> Option<Self> {
        let interval = 1e9 / per_second.max(1e-9);
        (per_second > 0.0).then(|| BucketRate {
            interval: Duration::from_nanos((interval as u64).max(1)),
            capacity: capacity.max(1),
        })
    }

    /// A full bucket.
    pub fn full_bucket(&self, now: Instant) -> TokenBucket {
        TokenBucket {
            tokens: self.capacity,
            refilled_at: now,
        }
    }
}

impl TokenBucket {
    /// Whether one more may pass. As in KrakenD a bucket is filled only when it is empty, and then for all the time since it last
    /// was: who was quiet for long may send twice the capacity at once, and one more.
    pub fn try_take(&mut self, rate: &BucketRate, now: Instant) -> bool {
        if self.tokens > 0 {
            self.tokens -= 1;
            return true;
        }
        let elapsed = now.saturating_duration_since(self.refilled_at).as_nanos();
        let interval = rate.interval.as_nanos();
        let gained = u64::try_from(elapsed / interval).unwrap_or(u64::MAX);
        if gained == 0 {
            return false;
        }
        let remainder = u64::try_from(elapsed % interval).unwrap_or_default();
        self.refilled_at = now
            .checked_sub(Duration::from_nanos(remainder))
            .unwrap_or(now);
        self.tokens = match gained > rate.capacity {
            true => rate.capacity,
            false => gained - 1,
        };
        true
    }
}

/// Reads options as KrakenD does: what it would take for no limit at all is a dropped protection.
pub struct RateLimitOptionReader<'o> {
    map: Option<&'o Map<String, Value>>,
    pub diagnostics: &'o mut Diagnostics,
}

impl<'o> RateLimitOptionReader<'o> {
    pub fn new(options: &'o Value, diagnostics: &'o mut Diagnostics) -> Self {
        if !options.is_object() {
            diagnostics.unprotected(
                "",
                "the limits must be an object; otherwise nothing is limited",
            );
        }
        let map = options.as_object();
        RateLimitOptionReader { map, diagnostics }
    }

    /// Said of limits that are not there though nothing is wrong.
    pub fn warn_no_limit(&mut self, missing: &str) {
        if !self
            .diagnostics
            .entries
            .iter()
            .any(|diagnostic| diagnostic.drops_protection)
        {
            let message = format!("there is no {missing} above 0, so nothing is limited");
            self.diagnostics.warn("", message);
        }
    }

    pub fn get(&self, name: &str) -> Option<&'o Value> {
        self.map?.get(name)
    }

    /// Zero where there is none.
    pub fn number(&mut self, name: &str) -> f64 {
        let Some(value) = self.get(name).filter(|value| !value.is_null()) else {
            return 0.0;
        };
        let number = value.as_f64();
        if number.is_none_or(|number| number < 0.0) {
            let problem = format!("{name} must be a number of at least 0, not a string");
            if name.ends_with("max_rate") {
                self.diagnostics.unprotected(
                    format!("/{name}"),
                    format!("{problem}; otherwise nothing is limited"),
                );
            } else {
                self.diagnostics.unprotected(
                    format!("/{name}"),
                    format!("{problem}; otherwise bursts are limited by the rate alone"),
                );
            }
        }
        number.unwrap_or_default().max(0.0)
    }

    /// The time that rates are for; a second unless it says otherwise.
    pub fn period(&mut self) -> Duration {
        const SECOND: Duration = Duration::from_secs(1);
        let Some(value) = self.get("every") else {
            return SECOND;
        };
        let parsed = match value {
            Value::String(text) => parse_duration(text),
            other => parse_duration(&other.to_string()),
        };
        match parsed {
            Ok(period) if !period.is_zero() => period,
            Ok(_) => SECOND,
            Err(reason) => {
                let message = format!("every: {reason}; the rates apply per second");
                self.diagnostics.unprotected("/every", message);
                SECOND
            }
        }
    }

    /// The words of an option, whatever it was written as.
    pub fn text(&self, name: &str) -> String {
        match self.get(name) {
            None => String::new(),
            Some(Value::String(text)) => text.clone(),
            Some(other) => other.to_string(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_bucket_lets_through_what_krakends_does() {
        let start = Instant::now();
        let at = |seconds: f64| start + Duration::from_secs_f64(seconds);
        let rate = BucketRate::new(2.0, 3).expect("a limit");
        let mut bucket = rate.full_bucket(start);
        let mut passed = |seconds: f64| {
            let tries = 0..20;
            tries
                .filter(|_| bucket.try_take(&rate, at(seconds)))
                .count()
        };
        // The capacity, and what came since the start.
        assert_eq!(passed(0.0), 3);
        assert_eq!(passed(0.4), 0);
        assert_eq!(passed(0.6), 1);
        assert_eq!(passed(0.9), 0);
        // The half of a token that was left over counts.
        assert_eq!(passed(1.0), 1);
        // Long quiet: one that is not counted, and the capacity.
        assert_eq!(passed(60.0), 4);
        assert_eq!(passed(60.4), 0);
    }

    #[test]
    fn a_rate_that_no_clock_can_measure_still_limits() {
        assert_eq!(BucketRate::new(0.0, 9), None);
        assert_eq!(BucketRate::new(-1.0, 9), None);
        for rate in [f64::INFINITY, f64::MIN_POSITIVE] {
            let rate = BucketRate::new(rate, 0).expect("a limit");
            let now = Instant::now();
            let mut bucket = rate.full_bucket(now);
            assert!(bucket.try_take(&rate, now) && !bucket.try_take(&rate, now));
        }
    }
}
