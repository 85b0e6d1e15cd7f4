//! One bucket's settings, and the response headers that describe it.
//!
//! `RateLimit` and `RateLimit-Policy` follow draft-ietf-httpapi-ratelimit-headers. Its earlier three fields are sent too, because
//! most clients know only those.

use std::time::Duration;

use http::header::RETRY_AFTER;
use http::{HeaderMap, HeaderName, HeaderValue};
use krakend_limiter::{Decision, RateLimit};

use crate::features::qos::ratelimit::proxy::capacity_or_default;

const STATE: HeaderName = HeaderName::from_static("ratelimit");
const POLICY: HeaderName = HeaderName::from_static("ratelimit-policy");
const LIMIT: HeaderName = HeaderName::from_static("ratelimit-limit");
const REMAINING: HeaderName = HeaderName::from_static("ratelimit-remaining");
const RESET: HeaderName = HeaderName::from_static("ratelimit-reset");

pub(super) struct Quota {
    pub limit: RateLimit,
    per_second: f64,
    capacity: u64,
    limit_header: HeaderValue,
    policy_header: Option<HeaderValue>,
}

impl Quota {
    /// Returns `None` if the rate is 0. A capacity of 0 is the rate of one second.
    pub fn new(rate: f64, every: Duration, capacity: u64, allows_on_failure: bool) -> Option<Self> {
        let per_second = rate / every.as_secs_f64();
        let capacity = capacity_or_default(capacity, per_second).max(1);
        let limit = RateLimit::new(per_second, capacity)?;
        // The headers have only whole requests and seconds.
        let window_s = every.as_secs_f64().max(1.0 / per_second).max(1.0).round();
        let requests = (per_second * window_s).round() as u64;
        Some(Self {
            limit: if allows_on_failure {
                limit.allowing_on_failure()
            } else {
                limit
            },
            per_second,
            capacity,
            limit_header: requests.into(),
            policy_header: format!("\"default\";q={requests};w={window_s}")
                .try_into()
                .ok(),
        })
    }

    /// Describes this bucket, unless the headers describe one with fewer tokens left.
    pub fn add_headers(&self, decision: Decision, headers: &mut HeaderMap) {
        let (remaining, reset_s) = match decision {
            Decision::Allow { remaining } => {
                let missing = self.capacity.saturating_sub(remaining);
                (remaining, (missing as f64 / self.per_second).ceil() as u64)
            }
            Decision::Reject { retry_after } => {
                let seconds = (retry_after.as_secs_f64().ceil() as u64).max(1);
                headers.insert(RETRY_AFTER, seconds.into());
                (0, seconds)
            }
        };
        let described = headers
            .get(REMAINING)
            .and_then(|it| it.to_str().ok()?.parse::<u64>().ok());
        if described.is_some_and(|it| it <= remaining) {
            return;
        }
        headers.insert(LIMIT, self.limit_header.clone());
        headers.insert(REMAINING, remaining.into());
        headers.insert(RESET, reset_s.into());
        let state = format!("\"default\";r={remaining};t={reset_s}")
            .try_into()
            .ok();
        for (name, value) in [(STATE, state), (POLICY, self.policy_header.clone())] {
            if let Some(value) = value {
                headers.insert(name, value);
            }
        }
    }
}
