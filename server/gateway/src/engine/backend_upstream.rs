//! Builds the balancer and the failover of a backend from its options.

use std::sync::Arc;

use crate::config::BackendConfig;
use crate::features::{BuildContext, balancing, concurrency, failover};
use crate::upstream::balancer::Balancer;
use crate::upstream::client::HttpClient;
use crate::upstream::failover::HostPool;
use crate::upstream::hosts::BackendHosts;
use crate::upstream::response_time::PeakResponseTime;
use crate::upstream::retry::BackendUpstream;
use crate::upstream::targets::TargetFactory;

pub fn build(backend: &BackendConfig, context: &BuildContext<'_>) -> BackendUpstream {
    let balancer = Arc::new(balancer(backend, context.client.clone(), context));
    context.balancers.lock().push(balancer.clone());
    BackendUpstream {
        balancer,
        pool: host_pool(backend, context),
        response_time: PeakResponseTime::default(),
    }
}

fn balancer(backend: &BackendConfig, client: HttpClient, context: &BuildContext<'_>) -> Balancer {
    let factory = TargetFactory {
        client,
        records: context.host_records.clone(),
        limit: concurrency::for_backend(backend),
    };
    let strategy = balancing::for_backend(context.service, backend);
    Balancer::new(
        BackendHosts::new(backend, context.statistics),
        strategy,
        factory,
    )
}

/// Backends with the same hosts and options share one pool.
fn host_pool(backend: &BackendConfig, context: &BuildContext<'_>) -> Option<Arc<HostPool>> {
    let options = failover::for_backend(context.service, backend)?;
    let settings = (
        &backend.hosts,
        &backend.discovery,
        &options,
        &context.service.transport,
        // The health checks must use renewed certificates too.
        context.client.tls_description(),
    );
    Some(context.states.share(settings, || {
        let mut client = context.client.clone();
        client.follows_redirects = false;
        HostPool::new(options.clone(), balancer(backend, client, context))
    }))
}
