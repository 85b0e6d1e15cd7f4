//! Puts an endpoint together from the inside out, in KrakenD's order.

use http::StatusCode;

use super::backend::Backend;
use super::exchange::{NextProxy, NextResponder};
use super::fetch::Fetch;
use super::merge::Merge;
use super::payload_limit;
use super::responder::EndpointResponder;
use crate::config::{self, Endpoint};
use crate::layers::failing::Failing;
use crate::layers::{
    self, Place, Underway, proxy, proxy_concurrent, proxy_flatmap, proxy_sequential, proxy_shadow,
    qos_http_cache,
};

/// An endpoint with all its layers; fails with the reason when it cannot be served.
pub fn endpoint(endpoint: &Endpoint, place: &Place<'_>) -> Result<NextResponder, String> {
    if endpoint
        .backends
        .iter()
        .all(|it| proxy::shadow(it).is_some())
    {
        return Ok(Failing::new(
            StatusCode::INTERNAL_SERVER_ERROR,
            "the endpoint has only shadow backends",
        ));
    }
    let place = Place {
        endpoint: Some(endpoint),
        ..*place
    };
    let pipe = layers::wrap(
        layers::PIPE,
        &endpoint.extra,
        backends(endpoint, &place)?,
        &place,
    )?;
    let pipe = place.meters.around_pipe(endpoint, pipe);
    let responder = EndpointResponder::layer(endpoint, place.service, place.log, pipe);
    let responder = layers::wrap(layers::ENDPOINT, &endpoint.extra, responder, &place)?;
    let max_payload = proxy::Options::of(endpoint).max_payload;
    let responder = payload_limit::wrap(
        max_payload.unwrap_or(place.service.router.max_payload),
        responder,
    );
    Ok(place.meters.around_endpoint(endpoint, responder))
}

fn backends(endpoint: &Endpoint, place: &Place<'_>) -> Result<NextProxy, String> {
    let is_shadow = |it: &&config::Backend| proxy::shadow(it).is_some();
    let (shadows, answering): (Vec<_>, Vec<_>) = endpoint.backends.iter().partition(is_shadow);
    let answering = together(&answering, endpoint, place)?;
    if shadows.is_empty() {
        return Ok(answering);
    }
    let timeouts = shadows.iter().filter_map(|it| proxy::shadow(it));
    let timeouts = timeouts.map(|own| own.unwrap_or(endpoint.timeout));
    let timeout = timeouts.max().unwrap_or(endpoint.timeout);
    let shadows = together(&shadows, endpoint, place)?;
    let log = place.log_of("Shadow");
    Ok(proxy_shadow::wrap(answering, shadows, timeout, log))
}

/// Backends whose answers become one.
fn together(
    backends: &[&config::Backend],
    endpoint: &Endpoint,
    place: &Place<'_>,
) -> Result<NextProxy, String> {
    let layered = backends.iter().map(|it| backend(it, endpoint, place));
    let mut layered = layered.collect::<Result<Vec<_>, _>>()?;
    if layered.len() == 1 {
        return Ok(layered.remove(0));
    }
    let options = proxy::Options::of(endpoint);
    let merge = match options.is_sequential {
        true => {
            let named = backends.iter().copied().zip(layered).collect();
            proxy_sequential::wrap(named, &options, endpoint.timeout)
        }
        false => Merge::wrap(layered, endpoint.timeout),
    };
    Ok(match options.flatmap {
        Some(flatmap) => proxy_flatmap::wrap(flatmap, merge),
        None => merge,
    })
}

fn backend(
    backend: &config::Backend,
    endpoint: &Endpoint,
    place: &Place<'_>,
) -> Result<NextProxy, String> {
    let place = &Place {
        backend: Some(backend),
        ..*place
    };
    let meters = place.meters;
    let exchanges = meters.exchanges(endpoint, backend);
    let client = place.client.with_exchanges(exchanges.as_ref());
    let fetch = Fetch::layer(
        endpoint,
        backend,
        &client.with_cache(qos_http_cache::cache(place)),
    );
    let fetch = match exchanges {
        Some(_) => Underway::around(fetch),
        None => fetch,
    };
    let layered = layers::wrap(layers::BACKEND, &backend.extra, fetch, place)?;
    let asked = Backend::wrap(backend, layered, place);
    let asked = meters.around_backend(endpoint, backend, asked);
    Ok(match endpoint.concurrent_calls {
        0 | 1 => asked,
        calls => proxy_concurrent::wrap(asked, calls, endpoint.timeout),
    })
}
