//! `krakend-node/concurrency`: the limit on the concurrent calls to each of a backend's hosts. `upstream/call_limit` implements it.

use std::time::Duration;

use serde_json::Value;

use super::{Diagnostics, OptionReader};
use crate::config::BackendConfig;
use crate::upstream::call_limit::CallLimit;

pub const NAMESPACE: &str = "krakend-node/concurrency";

const MAX_CALLS: u64 = 1_000_000;
const DEFAULT_QUEUE_TIMEOUT: Duration = Duration::from_millis(500);

pub fn check(options: &Value, diagnostics: &mut Diagnostics) {
    parse(options, diagnostics);
}

pub fn for_backend(backend: &BackendConfig) -> Option<CallLimit> {
    parse(backend.extra.get(NAMESPACE)?, &mut Diagnostics::default())
}

fn parse(options: &Value, diagnostics: &mut Diagnostics) -> Option<CallLimit> {
    let is_absent = options.get("max_calls").is_none_or(Value::is_null);
    let mut options = OptionReader::strict(options, diagnostics);
    let max_calls = options.count("max_calls", MAX_CALLS);
    if is_absent || max_calls == Some(0) {
        options.error(
            "max_calls",
            "max_calls must be at least 1: the calls that one node may have in flight at each host",
        );
    }
    let max_queued = options.count("max_queued", MAX_CALLS);
    let queue_timeout = options.duration("queue_timeout");
    options.finish();
    let max_calls = max_calls?;
    Some(CallLimit {
        max_calls: max_calls as usize,
        max_queued: max_queued.unwrap_or(max_calls) as usize,
        queue_timeout: queue_timeout.unwrap_or(DEFAULT_QUEUE_TIMEOUT),
    })
}
