//! Assembles the layers of an endpoint from the innermost to the outermost, in KrakenD's order.

use std::sync::Arc;

use http::StatusCode;

use super::backend::BackendProxy;
use super::fetch::BackendFetcher;
use super::responder::EndpointResponder;
use crate::config::{self, EndpointConfig};
use crate::exchange::merge::ParallelMerge;
use crate::exchange::{NextProxy, NextResponder, payload_limit};
use crate::features::failing::{ClosedEndpoint, RejectAllLayer};
use crate::features::proxy::{self, concurrent, flatmap, sequential, shadow};
use crate::features::qos::http_cache::{self, CacheInterceptor};
use crate::features::{self, BuildContext, CallContextLayer, FeatureError, TelemetryInterceptor};

/// Builds an endpoint with all its layers. Fails with the reason if it cannot be served.
pub fn endpoint(
    endpoint: &EndpointConfig,
    context: &BuildContext<'_>,
) -> Result<NextResponder, FeatureError> {
    if endpoint.is_closed {
        return Ok(Arc::new(ClosedEndpoint));
    }
    if endpoint
        .backends
        .iter()
        .all(|it| proxy::shadow(it).is_some())
    {
        return Ok(RejectAllLayer::new(
            StatusCode::INTERNAL_SERVER_ERROR,
            "the endpoint has only shadow backends",
        ));
    }
    let context = BuildContext {
        endpoint: Some(endpoint),
        ..*context
    };
    let pipe = features::wrap(
        features::PIPE,
        &endpoint.extra,
        backends(endpoint, &context)?,
        &context,
    )?;
    let pipe = context.meters.wrap_pipe(endpoint, pipe);
    let responder = EndpointResponder::layer(endpoint, &context, pipe);
    let responder = features::wrap_endpoint(endpoint, responder, &context)?;
    let max_payload = proxy::ProxyOptions::for_endpoint(endpoint).max_payload;
    let responder = payload_limit::wrap(
        max_payload.unwrap_or(context.service.router.max_payload),
        responder,
    );
    Ok(context.meters.wrap_endpoint(endpoint, responder))
}

fn backends(
    endpoint: &EndpointConfig,
    context: &BuildContext<'_>,
) -> Result<NextProxy, FeatureError> {
    let is_shadow = |it: &&config::BackendConfig| proxy::shadow(it).is_some();
    let (shadows, primary): (Vec<_>, Vec<_>) = endpoint.backends.iter().partition(is_shadow);
    let primary = merge_backends(&primary, endpoint, context)?;
    if shadows.is_empty() {
        return Ok(primary);
    }
    let timeouts = shadows.iter().filter_map(|it| proxy::shadow(it));
    let timeouts = timeouts.map(|configured| configured.unwrap_or(endpoint.timeout));
    let timeout = timeouts.max().unwrap_or(endpoint.timeout);
    let shadows = merge_backends(&shadows, endpoint, context)?;
    let log = context.layer_log("Shadow");
    Ok(shadow::wrap(primary, shadows, timeout, log))
}

/// Builds the proxy that calls these backends and merges their responses.
fn merge_backends(
    backends: &[&config::BackendConfig],
    endpoint: &EndpointConfig,
    context: &BuildContext<'_>,
) -> Result<NextProxy, FeatureError> {
    let layered = backends.iter().map(|it| backend(it, endpoint, context));
    let mut layered = layered.collect::<Result<Vec<_>, _>>()?;
    if layered.len() == 1 {
        return Ok(layered.remove(0));
    }
    let options = proxy::ProxyOptions::for_endpoint(endpoint);
    let merge = if options.is_sequential {
        let steps = backends.iter().copied().zip(layered).collect();
        sequential::wrap(steps, &options, endpoint.timeout)
    } else {
        ParallelMerge::wrap(layered, endpoint.timeout)
    };
    Ok(match options.flatmap {
        Some(flatmap) => flatmap::wrap(flatmap, merge),
        None => merge,
    })
}

fn backend(
    backend: &config::BackendConfig,
    endpoint: &EndpointConfig,
    context: &BuildContext<'_>,
) -> Result<NextProxy, FeatureError> {
    let context = &BuildContext {
        backend: Some(backend),
        ..*context
    };
    let meters = context.meters;
    let mut client = context.client.clone();
    if let Some(cache) = http_cache::backend_cache(context) {
        let next = client.clone();
        client = client.with_interceptor(CacheInterceptor { cache, next });
    }
    let fetch = match meters.client_telemetry(endpoint, backend) {
        Some(telemetry) => {
            let next = client.clone();
            let client = client.with_interceptor(TelemetryInterceptor { telemetry, next });
            Arc::new(CallContextLayer(BackendFetcher::layer(
                endpoint, backend, &client,
            )))
        }
        None => BackendFetcher::layer(endpoint, backend, &client),
    };
    let layered = features::wrap(features::BACKEND, &backend.extra, fetch, context)?;
    let backend_proxy = BackendProxy::wrap(backend, layered, context);
    let backend_proxy = meters.wrap_backend(endpoint, backend, backend_proxy);
    Ok(match endpoint.concurrent_calls {
        0 | 1 => backend_proxy,
        calls => concurrent::wrap(backend_proxy, calls, endpoint.timeout),
    })
}
