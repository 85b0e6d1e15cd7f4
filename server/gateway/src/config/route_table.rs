//! The routes of a configuration, with the timeouts of its endpoints.

use std::ops::Deref;
use std::time::Duration;

use krakend_routing::{RouteEntry, Router, RoutingOptions};

use super::builtin_routes::{BuiltinRoute, builtin_routes};
use super::model::{OutputEncoding, ServiceConfig};

/// A configuration's router. Its indexes are those of the endpoints, followed by the built-in routes.
#[derive(Debug)]
pub struct RouteTable {
    router: Router,
    timeouts: Vec<EndpointTimeouts>,
    write_timeout: Option<Duration>,
}

#[derive(Clone, Copy, Debug)]
struct EndpointTimeouts {
    request: Duration,
    /// See [`RouteTable::stream_timeout`].
    stream: Option<Duration>,
}

impl RouteTable {
    /// An endpoint that cannot be routed, which a lenient parse allows, is left out.
    pub fn new(config: &ServiceConfig) -> Self {
        let endpoints = config.endpoints.iter().map(|endpoint| RouteEntry {
            method: endpoint.method.clone(),
            pattern: endpoint.endpoint.clone(),
            route: endpoint.route.clone(),
        });
        let (before_endpoints, after_endpoints) = builtin_routes(config);
        let options = RoutingOptions {
            redirects_trailing_slash: config.router.redirect_trailing_slash,
            redirects_fixed_path: config.router.redirect_fixed_path,
            removes_extra_slash: config.router.remove_extra_slash,
            reports_method_not_allowed: config.router.method_not_allowed,
        };
        let write_timeout = config.write_timeout;
        let timeouts = config.endpoints.iter().map(|endpoint| {
            let timeout = endpoint.timeout.min(write_timeout.unwrap_or(Duration::MAX));
            EndpointTimeouts {
                request: endpoint.timeout,
                stream: (endpoint.output_encoding == OutputEncoding::NoOp).then_some(timeout),
            }
        });
        Self {
            router: Router::new(
                endpoints.collect(),
                to_entries(before_endpoints),
                to_entries(after_endpoints),
                options,
            ),
            timeouts: timeouts.collect(),
            write_timeout,
        }
    }

    /// The time after which the response to a request is cut off. `None` unless its endpoint is `no-op`.
    pub fn stream_timeout(&self, method: &str, path: &str) -> Option<Duration> {
        self.timeouts.get(self.index_of(method, path)?)?.stream
    }

    /// The time after which the server cuts any response off.
    pub fn write_timeout(&self) -> Option<Duration> {
        self.write_timeout
    }

    /// The configured pattern and the `timeout` of a request's endpoint.
    pub fn endpoint_timeout(&self, method: &str, path: &str) -> Option<(&str, Duration)> {
        let index = self.index_of(method, path)?;
        Some((self.pattern(index)?, self.timeouts.get(index)?.request))
    }
}

impl Deref for RouteTable {
    type Target = Router;

    fn deref(&self) -> &Router {
        &self.router
    }
}

fn to_entries(builtins: Vec<BuiltinRoute>) -> Vec<RouteEntry> {
    let entries = builtins.into_iter().map(|builtin| RouteEntry {
        method: builtin.method.to_owned(),
        pattern: builtin.path,
        route: builtin.route,
    });
    entries.collect()
}
