//! Active health checks: a GET to each host of a pool, at intervals.

use std::collections::BTreeMap;
use std::sync::Weak;

use futures::{StreamExt as _, stream};
use http::Method;
use http::header::{HeaderMap, HeaderValue, USER_AGENT};
use http_body_util::{BodyExt as _, Limited};
use tokio::time::{Instant, sleep, timeout};

use super::{HostPool, log_recovery};
use crate::client::exchange;
use crate::engine::hosts::BackendHost;
use crate::exchange::ClientBody;
use crate::exchange::attempt::HostFailure;
use crate::open_files;

const MAX_CONCURRENT_CHECKS: usize = 32;
/// A body up to this size is read, so that the connection can be reused.
const MAX_BODY_BYTES: usize = 64 * 1024;

/// Checks all hosts at intervals, until the pool is dropped.
pub async fn run(pool: Weak<HostPool>) {
    while let Some(pool) = pool.upgrade() {
        check_all(&pool).await;
        let interval = pool.options.health_interval;
        drop(pool);
        sleep(interval).await;
    }
}

async fn check_all(pool: &HostPool) {
    let Ok(hosts) = pool
        .hosts
        .all(Instant::now() + pool.options.health_timeout)
        .await
    else {
        return;
    };
    // Deduplicate the hosts, because DNS discovery repeats each in proportion to its weight.
    let distinct: BTreeMap<_, _> = hosts.iter().map(|it| (it.address.as_str(), it)).collect();
    pool.state
        .lock()
        .retain(&distinct.keys().copied().collect());
    let checks = distinct.into_values().map(|host| async {
        let shortages = open_files::shortage_count();
        if !is_healthy(pool, host).await {
            // The gateway's own lack of open files is no failure of the host.
            if open_files::shortage_count() == shortages {
                pool.record_failure(host, HostFailure::HealthCheck, &hosts);
            }
        } else if pool.state.lock().record_passed_check(&host.address) {
            log_recovery(host);
        }
    });
    let checks: Vec<_> = checks.collect();
    stream::iter(checks)
        .buffer_unordered(MAX_CONCURRENT_CHECKS)
        .collect::<()>()
        .await;
}

/// As in Kubernetes, a status below 400 passes.
async fn is_healthy(pool: &HostPool, host: &BackendHost) -> bool {
    let path = pool.options.health_path.as_deref().unwrap_or_default();
    let Ok(url) = format!("{}{path}", host.address.trim_end_matches('/')).parse() else {
        return false;
    };
    let headers = HeaderMap::from_iter([(
        USER_AGENT,
        HeaderValue::from_static("krakend-node health check"),
    )]);
    let sending = exchange(&pool.client, Method::GET, url, headers, ClientBody::Empty);
    let Ok(Ok(response)) = timeout(pool.options.health_timeout, sending).await else {
        return false;
    };
    let status = response.status().as_u16();
    let body = Limited::new(response.into_body(), MAX_BODY_BYTES).collect();
    let _ = timeout(pool.options.health_timeout, body).await;
    (200..400).contains(&status)
}
