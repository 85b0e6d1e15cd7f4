//! The routes of a configuration.

use krakend_routing::{RouteEntry, Router, RoutingOptions};

use super::builtin_routes::{BuiltinRoute, builtin_routes};
use super::model::ServiceConfig;

/// The router's indexes are those of the endpoints, followed by the built-in routes. An endpoint that cannot be routed, which a
/// lenient parse allows, is left out.
pub fn route_table(config: &ServiceConfig) -> Router {
    let endpoints = config.endpoints.iter().map(|endpoint| RouteEntry {
        method: endpoint.method.clone(),
        pattern: endpoint.endpoint.clone(),
        route: endpoint.route.clone(),
        serves_head: endpoint.passes_through(),
    });
    let (before_endpoints, after_endpoints) = builtin_routes(config);
    let options = RoutingOptions {
        redirects_trailing_slash: config.router.redirect_trailing_slash,
        redirects_fixed_path: config.router.redirect_fixed_path,
        removes_extra_slash: config.router.remove_extra_slash,
        reports_method_not_allowed: config.router.method_not_allowed,
    };
    Router::new(
        endpoints.collect(),
        to_entries(before_endpoints),
        to_entries(after_endpoints),
        options,
    )
}

fn to_entries(builtins: Vec<BuiltinRoute>) -> Vec<RouteEntry> {
    let entries = builtins.into_iter().map(|builtin| RouteEntry {
        method: builtin.method.to_owned(),
        pattern: builtin.path,
        route: builtin.route,
        serves_head: false,
    });
    entries.collect()
}
