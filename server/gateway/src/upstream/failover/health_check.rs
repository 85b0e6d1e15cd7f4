//! Active health checks: a GET to each host of a pool, at intervals.

use std::sync::Weak;

use futures::{StreamExt as _, stream};
use http::Method;
use http::header::{HeaderMap, HeaderValue, USER_AGENT};
use http_body_util::{BodyExt as _, Limited};
use tokio::time::{Instant, sleep, timeout};

use super::{HostPool, log_recovery};
use crate::base::open_files;
use crate::upstream::client::attempt::HostFailure;
use crate::upstream::client::{ClientBody, RequestHop, exchange_hop};
use crate::upstream::targets::{Target, TargetList};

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
    let deadline = Instant::now() + pool.options.health_timeout;
    let Ok(targets) = pool.balancer.resolve(deadline).await else {
        return;
    };
    pool.state.lock().retain(&targets.keys());
    let checks = Vec::from_iter(
        targets
            .all()
            .iter()
            .map(|target| check(pool, target, &targets)),
    );
    stream::iter(checks)
        .buffer_unordered(MAX_CONCURRENT_CHECKS)
        .collect::<()>()
        .await;
}

async fn check(pool: &HostPool, target: &Target, targets: &TargetList) {
    let shortages = open_files::shortage_count();
    if !is_healthy(pool, target).await {
        // The gateway's own lack of open files is no failure of the host.
        if open_files::shortage_count() == shortages {
            pool.record_failure(target, HostFailure::HealthCheck, targets);
        }
    } else if pool.state.lock().record_passed_check(&target.key) {
        log_recovery(target);
    }
}

/// As in Kubernetes, a status below 400 passes.
async fn is_healthy(pool: &HostPool, target: &Target) -> bool {
    let path = pool.options.health_path.as_deref().unwrap_or_default();
    let Ok(url) = format!("{}{path}", target.host.address.trim_end_matches('/')).parse() else {
        return false;
    };
    let headers = HeaderMap::from_iter([(
        USER_AGENT,
        HeaderValue::from_static("krakend-node health check"),
    )]);
    let mut hop = RequestHop {
        preferred_address: target.ip,
        ..RequestHop::new(Method::GET, url, headers)
    };
    let sending = exchange_hop(&pool.balancer.factory.client, &mut hop, ClientBody::Empty);
    let Ok(Ok(response)) = timeout(pool.options.health_timeout, sending).await else {
        return false;
    };
    let status = response.status().as_u16();
    let body = Limited::new(response.into_body(), MAX_BODY_BYTES).collect();
    let _ = timeout(pool.options.health_timeout, body).await;
    (200..400).contains(&status)
}
