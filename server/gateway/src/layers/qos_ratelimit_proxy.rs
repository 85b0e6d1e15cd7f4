//! `qos/ratelimit/proxy`: how often a backend is asked.

use std::sync::{Arc, Mutex, PoisonError};
use std::time::Instant;

use futures::FutureExt as _;
use futures::future::{BoxFuture, ready};
use http::StatusCode;
use serde_json::Value;

use super::qos_ratelimit_bucket::{Bucket, LIMITED, Options, Rate};
use super::{Notes, OptionNames, Place};
use crate::engine::{Answer, CallError, NextProxy, Proxy, Refusal, Request};

struct Limit {
    rate: Rate,
    bucket: Arc<Mutex<Bucket>>,
    next: NextProxy,
}

pub fn check(options: &Value, notes: &mut Notes) {
    read(options, notes);
}

pub fn wrap(options: &Value, next: NextProxy, place: &Place<'_>) -> Result<NextProxy, String> {
    let mut notes = Notes::default();
    let rate = read(options, &mut notes);
    notes.refused()?;
    let Some(rate) = rate else { return Ok(next) };
    let backend = place
        .backend
        .map(|it| (&it.hosts, &it.method, &it.url_pattern));
    let full = || Mutex::new(rate.bucket(Instant::now()));
    let bucket = place.states.take((place.route(), backend, options), full);
    Ok(Arc::new(Limit { rate, bucket, next }))
}

fn read(options: &Value, notes: &mut Notes) -> Option<Rate> {
    let known = &["capacity", "every", "max_rate"];
    notes.unknown_options(
        options,
        &OptionNames {
            known,
            restricting: known,
        },
    );
    let mut options = Options::new(options, notes);
    let every = options.every().as_secs_f64();
    let per_second = options.number("max_rate") / every;
    let capacity = options.number("capacity") as u64;
    if per_second <= 0.0 {
        options.nothing_limited("max_rate");
    }
    Rate::new(per_second, capacity_of(capacity, per_second))
}

/// What KrakenD takes where no capacity is written: what comes in a second.
pub fn capacity_of(capacity: u64, per_second: f64) -> u64 {
    match capacity {
        0 => (per_second as u64).max(1),
        written => written,
    }
}

impl Proxy for Limit {
    fn call(&self, request: Box<Request>) -> BoxFuture<'_, Result<Answer, CallError>> {
        let mut bucket = self.bucket.lock().unwrap_or_else(PoisonError::into_inner);
        let passes = bucket.take(&self.rate, Instant::now());
        drop(bucket);
        match passes {
            true => self.next.call(request),
            false => {
                let refusal = Refusal::new(StatusCode::INTERNAL_SERVER_ERROR, LIMITED);
                ready(Err(CallError::Refused(Box::new(refusal)))).boxed()
            }
        }
    }
}
