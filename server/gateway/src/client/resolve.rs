//! Resolves the host names of backends with the system's resolver.

use std::task::{Context, Poll};
use std::time::Instant;

use futures::FutureExt as _;
use futures::future::BoxFuture;
use hyper_util::client::legacy::connect::dns::{GaiAddrs, GaiResolver, Name};
use tower_service::Service;

use crate::layers::BackendCallContext;

/// A host name could not be resolved.
#[derive(Debug, thiserror::Error)]
#[error("cannot resolve the host name")]
pub struct DnsLookupError(#[from] std::io::Error);

/// Wraps the system's resolver, and reports the duration of each lookup to telemetry, if that is enabled.
#[derive(Clone)]
pub struct TimedDnsResolver(GaiResolver);

impl TimedDnsResolver {
    pub fn new() -> Self {
        TimedDnsResolver(GaiResolver::new())
    }
}

impl Service<Name> for TimedDnsResolver {
    type Response = GaiAddrs;
    type Error = DnsLookupError;
    type Future = BoxFuture<'static, Result<GaiAddrs, DnsLookupError>>;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), Self::Error>> {
        self.0.poll_ready(context).map_err(DnsLookupError)
    }

    fn call(&mut self, name: Name) -> Self::Future {
        let (timings, started) = (BackendCallContext::current(), Instant::now());
        let lookup = self.0.call(name).inspect(move |_| {
            if let Some(timings) = timings {
                timings.record_dns(started.elapsed());
            }
        });
        lookup.map(|result| Ok(result?)).boxed()
    }
}
