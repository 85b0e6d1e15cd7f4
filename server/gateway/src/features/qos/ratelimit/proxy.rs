//! `qos/ratelimit/proxy`: limits the rate of requests to a backend.

use std::sync::Arc;
use std::time::Instant;

use futures::FutureExt as _;
use futures::future::{BoxFuture, ready};
use http::StatusCode;
use parking_lot::Mutex;
use serde_json::Value;

use super::bucket::{BucketRate, RATE_LIMIT_MESSAGE, RateLimitOptionReader, TokenBucket};
use crate::config::feature_schemas::BACKEND_RATE_LIMIT;
use crate::exchange::{NextProxy, Proxy, ProxyRequest, ProxyResponse};
use crate::features::{BuildContext, Diagnostics, LayerBuildError, OptionNames};
use crate::upstream::client::{BackendCallError, RejectionError};

struct BackendRateLimiter {
    rate: BucketRate,
    bucket: Arc<Mutex<TokenBucket>>,
    next: NextProxy,
}

pub fn check(options: &Value, diagnostics: &mut Diagnostics) {
    parse_options(options, diagnostics);
}

pub fn wrap(
    options: &Value,
    next: NextProxy,
    context: &BuildContext<'_>,
) -> Result<NextProxy, LayerBuildError> {
    let mut diagnostics = Diagnostics::default();
    let rate = parse_options(options, &mut diagnostics);
    diagnostics.ensure_no_errors()?;
    let Some(rate) = rate else { return Ok(next) };
    let backend = context
        .backend
        .map(|it| (&it.hosts, &it.method, &it.url_pattern));
    let new_bucket = || Mutex::new(rate.full_bucket(Instant::now()));
    let bucket = context
        .states
        .reuse_or_create((context.route(), backend, options), new_bucket);
    Ok(Arc::new(BackendRateLimiter { rate, bucket, next }))
}

fn parse_options(options: &Value, diagnostics: &mut Diagnostics) -> Option<BucketRate> {
    let known = &Vec::from_iter(BACKEND_RATE_LIMIT.names());
    diagnostics.unknown_options(
        options,
        &OptionNames {
            known,
            restricting: known,
        },
    );
    let mut options = RateLimitOptionReader::new(options, diagnostics);
    let period = options.period().as_secs_f64();
    let per_second = options.number("max_rate") / period;
    let capacity = options.number("capacity") as u64;
    if per_second <= 0.0 {
        options.warn_no_limit("max_rate");
    }
    BucketRate::new(per_second, capacity_or_default(capacity, per_second))
}

/// If no capacity is configured, KrakenD uses the number of tokens gained in one second.
pub fn capacity_or_default(capacity: u64, per_second: f64) -> u64 {
    match capacity {
        0 => (per_second as u64).max(1),
        configured => configured,
    }
}

impl Proxy for BackendRateLimiter {
    fn call(
        &self,
        request: Box<ProxyRequest>,
    ) -> BoxFuture<'_, Result<ProxyResponse, BackendCallError>> {
        let mut bucket = self.bucket.lock();
        let is_allowed = bucket.try_take(&self.rate, Instant::now());
        drop(bucket);
        if is_allowed {
            self.next.call(request)
        } else {
            let mut rejection =
                RejectionError::new(StatusCode::INTERNAL_SERVER_ERROR, RATE_LIMIT_MESSAGE);
            rejection.is_withheld = true;
            ready(Err(BackendCallError::Rejected(Box::new(rejection)))).boxed()
        }
    }
}
