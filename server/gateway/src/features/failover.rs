//! `krakend-node/failover`: the options for ejecting failing hosts, checking their health, and retrying on another host.
//!
//! The service's options apply to every backend, and a backend can override each of them. `upstream/failover` implements them.

use std::time::Duration;

use http::uri::PathAndQuery;
use serde_json::Value;

use super::{Diagnostics, OptionReader, merged_options};
use crate::config::{BackendConfig, ServiceConfig};
use crate::upstream::failover::FailoverOptions;

pub const NAMESPACE: &str = "krakend-node/failover";

const MAX_RETRIES: u64 = 10;
const MAX_FAILURES: u64 = 1_000_000;
const MIN_CHECK_INTERVAL: Duration = Duration::from_millis(100);

pub fn check(options: &Value, diagnostics: &mut Diagnostics) {
    if !options.is_object() {
        diagnostics.error("", "the options must be an object; {} takes the defaults");
        return;
    }
    parse(options, diagnostics);
}

/// Merges the service's and the backend's options. Returns `None` if neither configures failover.
pub fn for_backend(service: &ServiceConfig, backend: &BackendConfig) -> Option<FailoverOptions> {
    let merged = merged_options(NAMESPACE, service, backend)?;
    Some(parse(&merged, &mut Diagnostics::default()))
}

fn parse(options: &Value, diagnostics: &mut Diagnostics) -> FailoverOptions {
    let mut options = OptionReader::new(options, diagnostics);
    let statuses = options.read_strictly(
        "failure_statuses",
        "an array of statuses from 400 to 599",
        |value| {
            let status = |it: &Value| {
                u16::try_from(it.as_u64()?)
                    .ok()
                    .filter(|it| (400..600).contains(it))
            };
            value.as_array()?.iter().map(status).collect()
        },
    );
    let health_path = options.read_strictly(
        "health_path",
        r#"a path such as "/health", or "" for no checks"#,
        |value| {
            let is_path = |it: &str| it.starts_with('/') && PathAndQuery::try_from(it).is_ok();
            value.as_str().filter(|it| it.is_empty() || is_path(it))
        },
    );
    let interval = options
        .duration("health_interval")
        .unwrap_or(Duration::from_secs(5));
    let parsed = FailoverOptions {
        max_failures: options.count("max_failures", MAX_FAILURES).unwrap_or(3),
        ejection_time: options
            .duration("ejection_time")
            .unwrap_or(Duration::from_secs(10)),
        retries: options.count("retries", MAX_RETRIES).unwrap_or(2) as usize,
        retry_budget_percent: options
            .count("retry_budget_percent", 100 * MAX_RETRIES)
            .unwrap_or(20),
        attempt_timeout: options.duration("attempt_timeout"),
        failure_statuses: statuses.unwrap_or_else(|| vec![502, 503, 504]),
        health_path: health_path.filter(|it| !it.is_empty()).map(str::to_owned),
        health_interval: interval.max(MIN_CHECK_INTERVAL),
        health_timeout: options
            .duration("health_timeout")
            .unwrap_or(Duration::from_secs(2)),
    };
    options.finish();
    parsed
}
