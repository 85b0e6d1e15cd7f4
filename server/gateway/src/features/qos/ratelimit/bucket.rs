//! KrakenD's token bucket, and the parsing of its options.

use std::time::{Duration, Instant};

use http::{Response, StatusCode};
use serde_json::{Map, Value};

use crate::config::parse_duration;
use crate::exchange::GatewayBody;
use crate::exchange::encoding::render;
use crate::features::{AccessLogErrors, Diagnostics};
use crate::monitoring::samples::RejectionReason;

/// KrakenD's error message, including its misspelling, because clients may match on it.
pub const RATE_LIMIT_MESSAGE: &str = "rate limit exceded";

/// A response extension for a request that a rate limit has rejected. The shared limits before it then return their tokens.
#[derive(Clone, Copy, Debug)]
pub struct RateLimited;

/// The 429 of a client's limit, or the 503 of the limit for all clients. KrakenD adds its own headers only to responses from its
/// endpoints, so this one has none.
pub fn limit_response(status: StatusCode) -> Response<GatewayBody> {
    let reason = match status {
        StatusCode::TOO_MANY_REQUESTS => RejectionReason::ClientRateLimit,
        _ => RejectionReason::RateLimit,
    };
    let mut response = reason.mark(render::empty(status));
    response.extensions_mut().insert(RateLimited);
    AccessLogErrors::new([RATE_LIMIT_MESSAGE]).attach_to(&mut response);
    response
}

/// A token bucket's refill interval and capacity.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct BucketRate {
    interval: Duration,
    capacity: u64,
}

/// The remaining tokens, which is the number of requests that may still be sent in a burst.
#[derive(Clone, Copy, Debug)]
pub struct TokenBucket {
    tokens: u64,
    refilled_at: Instant,
}

impl BucketRate {
    /// Returns `None` if the rate is not positive, which means no limit. The rate is raised to at least one request in about 32
    /// years.
    pub fn new(per_second: f64, capacity: u64) -> Option<Self> {
        let interval = 1e9 / per_second.max(1e-9);
        (per_second > 0.0).then(|| BucketRate {
            interval: Duration::from_nanos((interval as u64).max(1)),
            capacity: capacity.max(1),
        })
    }

    /// Creates a bucket that is filled to capacity.
    pub fn full_bucket(&self, now: Instant) -> TokenBucket {
        TokenBucket {
            tokens: self.capacity,
            refilled_at: now,
        }
    }
}

impl TokenBucket {
    /// Takes a token and returns whether the request may pass. As in KrakenD, a bucket is refilled only when it is empty, and
    /// then for all the time since the last refill. A client that was idle for long can therefore send a burst of twice the
    /// capacity plus one.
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
        self.tokens = if gained > rate.capacity {
            rate.capacity
        } else {
            gained - 1
        };
        true
    }
}

/// Reads rate limit options as KrakenD does. An invalid value that KrakenD would treat as no limit is reported as a disabled
/// protection.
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

    /// Warns that no limit is configured, unless an invalid option has already been reported as the cause.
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

    /// Reads a non-negative number. Returns zero if the option is missing or invalid.
    pub fn number(&mut self, name: &str) -> f64 {
        let Some(value) = self.get(name).filter(|value| !value.is_null()) else {
            return 0.0;
        };
        let number = value.as_f64();
        if number.is_none_or(|number| number < 0.0) {
            let hint = if value.is_string() {
                ", not a string"
            } else {
                ""
            };
            let problem = format!("{name} must be a number of at least 0{hint}");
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

    /// The period that the rates refer to: the `every` option, or one second by default.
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
            Ok(_) => {
                self.diagnostics
                    .warn("/every", "every is 0, so the rates apply per second");
                SECOND
            }
            Err(reason) => {
                let message = format!("every: {reason}; the rates apply per second");
                self.diagnostics.unprotected("/every", message);
                SECOND
            }
        }
    }

    /// Returns an option's value as a string, whatever its JSON type.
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
        // The bucket admits its capacity, and then the tokens gained since the start.
        assert_eq!(passed(0.0), 3);
        assert_eq!(passed(0.4), 0);
        assert_eq!(passed(0.6), 1);
        assert_eq!(passed(0.9), 0);
        // The fraction of a token that was left over is carried forward.
        assert_eq!(passed(1.0), 1);
        // After a long idle time, the bucket admits one uncounted request plus its capacity.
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
