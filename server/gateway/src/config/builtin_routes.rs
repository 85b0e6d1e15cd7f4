//! The routes that a gateway has in addition to its endpoints: health, debug, echo and automatic OPTIONS.

use std::collections::BTreeMap;

use http::HeaderValue;

use super::model::ServiceConfig;

/// The methods that gin's `Any` registers, in the same order.
const ALL_METHODS: [&str; 9] = [
    "GET", "POST", "PUT", "PATCH", "HEAD", "OPTIONS", "DELETE", "CONNECT", "TRACE",
];

/// A route that the gateway serves itself.
#[derive(Clone, Debug)]
pub struct BuiltinRoute {
    pub method: &'static str,
    /// The path, in the syntax of a configured endpoint.
    pub path: String,
    /// The path, in the syntax of the route table.
    pub route: String,
    pub handler: BuiltinHandler,
}

/// Determines the response of a built-in route.
#[derive(Clone, Debug)]
pub enum BuiltinHandler {
    Health,
    /// Logs the request.
    Debug,
    /// Returns a description of the request to the client.
    Echo,
    /// Responds with this `Allow` header, which lists the path's methods (`auto_options`).
    AutoOptions(HeaderValue),
}

/// The built-in routes of a configuration, in the order in which KrakenD registers them: the first list before the endpoints, and
/// the second after them.
pub fn builtin_routes(config: &ServiceConfig) -> (Vec<BuiltinRoute>, Vec<BuiltinRoute>) {
    let router = &config.router;
    let health = router.health_path.iter().map(|path| BuiltinRoute {
        method: "GET",
        path: path.clone(),
        route: path.clone(),
        handler: BuiltinHandler::Health,
    });
    let for_all_methods = |is_enabled: bool, path: &'static str, handler: BuiltinHandler| {
        let methods = ALL_METHODS.into_iter().filter(move |_| is_enabled);
        methods.map(move |method| BuiltinRoute {
            method,
            path: path.to_owned(),
            route: path.to_owned(),
            handler: handler.clone(),
        })
    };
    let before_endpoints = health
        .chain(for_all_methods(
            router.has_debug,
            "/__debug/*",
            BuiltinHandler::Debug,
        ))
        .chain(for_all_methods(
            router.has_echo,
            "/__echo/*",
            BuiltinHandler::Echo,
        ));
    let mut methods: BTreeMap<(&str, &str), Vec<&str>> = BTreeMap::new();
    for endpoint in config
        .endpoints
        .iter()
        .filter(|it| router.auto_options && !it.is_catch_all())
    {
        let path_methods = methods
            .entry((&endpoint.endpoint, &endpoint.route))
            .or_default();
        path_methods.push(&endpoint.method);
    }
    let after_endpoints = methods
        .into_iter()
        .filter_map(|((path, route), mut methods)| {
            methods.sort_unstable();
            Some(BuiltinRoute {
                method: "OPTIONS",
                path: path.to_owned(),
                route: route.to_owned(),
                handler: BuiltinHandler::AutoOptions(
                    HeaderValue::from_str(&methods.join(", ")).ok()?,
                ),
            })
        });
    (before_endpoints.collect(), after_endpoints.collect())
}
