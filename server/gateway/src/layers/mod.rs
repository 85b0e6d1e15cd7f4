//! The features of `extra_config`, one file each, named after its namespace.
//!
//! A file has a reader of its options, which is all that a check of a configuration calls, and a layer that holds the next one. To
//! add a feature, copy the smallest file and put a line into the table of its level. The tables are in KrakenD's order.

mod auth_client_credentials;
mod auth_keys;
mod auth_renewed;
mod auth_revoker;
mod auth_signer;
mod auth_validator;
mod backend_graphql;
pub mod backend_http;
pub mod backend_http_client;
pub mod failing;
pub mod failover;
mod go_names;
mod modifier_lua;
pub(crate) mod modifier_martian;
mod modifier_response_headers;
mod notes;
mod options;
pub mod proxy;
pub mod proxy_concurrent;
pub mod proxy_flatmap;
pub mod proxy_sequential;
pub mod proxy_shadow;
mod proxy_static;
mod qos_circuit_breaker;
pub mod qos_http_cache;
mod qos_ratelimit_bucket;
mod qos_ratelimit_proxy;
mod qos_ratelimit_router;
mod qos_ratelimit_service;
mod retained;
mod security_bot_detector;
mod security_cors;
mod security_http;
mod telemetry_access_log;
mod telemetry_log_pattern;
mod telemetry_logging;
mod telemetry_measure;
mod telemetry_metrics;
mod telemetry_metrics_series;
mod telemetry_opentelemetry;
mod telemetry_pages;
mod telemetry_process;
mod telemetry_syslog;
mod url_query;
pub(crate) mod validation_cel;
mod validation_json_schema;
pub mod websocket;

pub use auth_keys::RemoteSets;
pub use auth_revoker::{Revocations, RevokeError};
pub(crate) use notes::{Note, Weight};
pub use notes::{Notes, OptionNames, ReadFile, enterprise_only, ignored_by_community_edition};
use options::Options;
pub use retained::RetainedStates;
pub use telemetry_access_log::{Failures, Unlogged};
pub use telemetry_logging::{LOG_TARGET, Log, NamedLog};
pub use telemetry_measure::{Meters, route};
pub use telemetry_opentelemetry::{Exchanges, Underway};
pub use telemetry_pages::Stands;

use std::sync::Arc;

use krakend_document::SyntaxVersion;
use serde_json::Value;

use crate::config::{Backend, Endpoint, ServiceConfig};
use crate::engine::{HttpClient, NextProxy, NextResponder};
use crate::statistics::Statistics;

/// Where a layer is being built, and what it may use.
#[derive(Clone, Copy)]
pub struct Place<'p> {
    pub service: &'p ServiceConfig,
    pub endpoint: Option<&'p Endpoint>,
    pub backend: Option<&'p Backend>,
    pub client: &'p HttpClient,
    pub statistics: &'p Arc<Statistics>,
    pub key_sets: &'p RemoteSets,
    pub revocations: &'p Revocations,
    /// KrakenD's own log.
    pub log: &'p Arc<Log>,
    pub meters: &'p Meters,
    pub states: &'p RetainedStates,
    pub caches: &'p qos_http_cache::SharedCaches,
}

impl Place<'_> {
    /// The method and path of the endpoint, if the layer belongs to one.
    fn route(&self) -> Option<(&str, &str)> {
        self.endpoint
            .map(|it| (it.method.as_str(), it.endpoint.as_str()))
    }

    /// KrakenD's log for a layer that is being built here, by the name that KrakenD gives it.
    pub fn log_of(&self, layer: &str) -> NamedLog {
        let prefix = match (self.endpoint, self.backend) {
            (Some(endpoint), Some(backend)) if endpoint.syntax == SyntaxVersion::V4 => format!(
                "[BACKEND: {} {} -> {} {}]",
                endpoint.method,
                route(&endpoint.endpoint),
                backend.method,
                telemetry_measure::template(&backend.url_pattern)
            ),
            (Some(endpoint), _) => log_prefix(endpoint),
            (None, _) => "[SERVICE: Gin]".to_owned(),
        };
        NamedLog::new(self.log, format!("{prefix}[{layer}]"))
    }
}

/// The beginning of an endpoint's log lines. KrakenD 3.0 includes the method.
pub fn log_prefix(endpoint: &Endpoint) -> String {
    let path = route(&endpoint.endpoint);
    match endpoint.syntax {
        SyntaxVersion::V3 => format!("[ENDPOINT: {path}]"),
        SyntaxVersion::V4 => format!("[ENDPOINT: {} {path}]", endpoint.method),
    }
}

/// One feature at one level. `W` puts its layer around the next one, or says why it cannot.
pub struct Feature<W: 'static> {
    /// The short name of its namespace.
    pub namespace: &'static str,
    /// Notes whatever is wrong with the options.
    pub check: Check,
    pub wrap: W,
}

type Check = fn(&Value, &mut Notes);
type Wrap<N> = fn(&Value, N, &Place<'_>) -> Result<N, String>;

/// In front of the router, innermost first.
pub static ENTRY: &[Feature<Wrap<NextResponder>>] = &[
    // The access log, which every service has.
    Feature {
        namespace: "router",
        check: telemetry_access_log::check,
        wrap: telemetry_access_log::wrap,
    },
    Feature {
        namespace: telemetry_opentelemetry::NAMESPACE,
        check: telemetry_opentelemetry::check,
        wrap: telemetry_opentelemetry::wrap,
    },
    Feature {
        namespace: "security/cors",
        check: security_cors::check,
        wrap: security_cors::wrap,
    },
    Feature {
        namespace: modifier_response_headers::NAMESPACE,
        check: modifier_response_headers::check,
        wrap: modifier_response_headers::wrap,
    },
    // What follows has its place elsewhere, and its options here.
    Feature {
        namespace: failover::NAMESPACE,
        check: failover::check,
        wrap: unlayered,
    },
    Feature {
        namespace: "telemetry/logging",
        check: telemetry_logging::check,
        wrap: telemetry_logging::wrap,
    },
    Feature {
        namespace: "telemetry/metrics",
        check: telemetry_metrics::check,
        wrap: telemetry_metrics::wrap,
    },
];

/// Behind the router, around all that the service answers but redirects and its health; innermost first.
pub static SERVICE: &[Feature<Wrap<NextResponder>>] = &[
    // Innermost, so that bots use up nobody's tokens and its refusals get the security headers.
    Feature {
        namespace: "qos/ratelimit/service",
        check: qos_ratelimit_service::check,
        wrap: qos_ratelimit_service::wrap,
    },
    Feature {
        namespace: "security/bot-detector",
        check: security_bot_detector::check,
        wrap: security_bot_detector::wrap,
    },
    Feature {
        namespace: "modifier/lua-endpoint",
        check: modifier_lua::check_entry,
        wrap: modifier_lua::wrap_responder,
    },
    Feature {
        namespace: "security/http",
        check: security_http::check,
        wrap: security_http::wrap,
    },
    Feature {
        namespace: "auth/revoker",
        check: auth_revoker::check,
        wrap: auth_revoker::wrap,
    },
    Feature {
        namespace: "auth/validator",
        check: auth_validator::check_service,
        wrap: auth_validator::wrap_service,
    },
];

/// Around an endpoint, innermost first.
pub static ENDPOINT: &[Feature<Wrap<NextResponder>>] = &[
    Feature {
        namespace: websocket::NAMESPACE,
        check: websocket::check,
        wrap: unlayered,
    },
    Feature {
        namespace: telemetry_opentelemetry::NAMESPACE,
        check: telemetry_opentelemetry::check_own,
        wrap: unlayered,
    },
    Feature {
        namespace: "auth/signer",
        check: auth_signer::unchecked,
        wrap: auth_signer::wrap_answer,
    },
    Feature {
        namespace: "qos/ratelimit/router",
        check: qos_ratelimit_router::check,
        wrap: qos_ratelimit_router::wrap,
    },
    Feature {
        namespace: "modifier/lua-endpoint",
        check: modifier_lua::check_entry,
        wrap: modifier_lua::wrap_responder,
    },
    Feature {
        namespace: "auth/validator",
        check: auth_validator::check,
        wrap: auth_validator::wrap,
    },
    Feature {
        namespace: "security/bot-detector",
        check: security_bot_detector::check,
        wrap: security_bot_detector::wrap,
    },
];

/// Around the backends of an endpoint together, innermost first.
pub static PIPE: &[Feature<Wrap<NextProxy>>] = &[
    Feature {
        namespace: proxy::NAMESPACE,
        check: proxy::check,
        wrap: proxy_static::wrap,
    },
    Feature {
        namespace: "validation/json-schema",
        check: validation_json_schema::check,
        wrap: validation_json_schema::wrap,
    },
    Feature {
        namespace: "validation/cel",
        check: validation_cel::check,
        wrap: validation_cel::wrap,
    },
    Feature {
        namespace: "modifier/lua-proxy",
        check: modifier_lua::check,
        wrap: modifier_lua::wrap_proxy,
    },
    Feature {
        namespace: "auth/signer",
        check: auth_signer::check,
        wrap: auth_signer::wrap,
    },
];

/// Around one backend, innermost first.
pub static BACKEND: &[Feature<Wrap<NextProxy>>] = &[
    Feature {
        namespace: "auth/client-credentials",
        check: auth_client_credentials::check,
        wrap: auth_client_credentials::wrap,
    },
    Feature {
        namespace: failover::NAMESPACE,
        check: failover::check,
        wrap: unlayered,
    },
    Feature {
        namespace: "backend/http",
        check: backend_http::check,
        wrap: unlayered,
    },
    Feature {
        namespace: "backend/http/client",
        check: backend_http_client::check,
        wrap: unlayered,
    },
    Feature {
        namespace: proxy::NAMESPACE,
        check: proxy::check_backend,
        wrap: unlayered,
    },
    Feature {
        namespace: "modifier/martian",
        check: modifier_martian::check,
        wrap: modifier_martian::wrap,
    },
    Feature {
        namespace: "validation/cel",
        check: validation_cel::check,
        wrap: validation_cel::wrap,
    },
    Feature {
        namespace: "modifier/lua-backend",
        check: modifier_lua::check,
        wrap: modifier_lua::wrap_proxy,
    },
    Feature {
        namespace: telemetry_opentelemetry::NAMESPACE,
        check: telemetry_opentelemetry::check_own,
        wrap: unlayered,
    },
    Feature {
        namespace: qos_http_cache::NAMESPACE,
        check: qos_http_cache::check,
        wrap: unlayered,
    },
    Feature {
        namespace: "qos/ratelimit/proxy",
        check: qos_ratelimit_proxy::check,
        wrap: qos_ratelimit_proxy::wrap,
    },
    Feature {
        namespace: "qos/circuit-breaker",
        check: qos_circuit_breaker::check,
        wrap: qos_circuit_breaker::wrap,
    },
    Feature {
        namespace: backend_graphql::NAMESPACE,
        check: backend_graphql::check,
        wrap: backend_graphql::wrap,
    },
];

/// Whether a level asks for any of these.
pub fn are_asked_for<W>(features: &[Feature<W>], extra: &crate::config::Extra) -> bool {
    features.iter().any(|it| extra.get(it.namespace).is_some())
}

/// For features that have their place elsewhere.
fn unlayered<N>(_: &Value, next: N, _: &Place<'_>) -> Result<N, String> {
    Ok(next)
}

/// Puts the layers that a level asks for around what it has.
pub fn wrap<N>(
    features: &[Feature<Wrap<N>>],
    extra: &crate::config::Extra,
    mut inner: N,
    place: &Place<'_>,
) -> Result<N, String> {
    for feature in features {
        if let Some(options) = extra.get(feature.namespace) {
            inner = (feature.wrap)(options, inner, place)
                .map_err(|why| format!("{}: {why}", feature.namespace))?;
        }
    }
    Ok(inner)
}

/// The readers of a namespace's options at a level, with its name; `None` where the engine does not have it.
pub fn feature(level: Level, namespace: &str) -> Option<(&'static str, Vec<Check>)> {
    fn of<W>(features: &'static [Feature<W>]) -> Vec<(&'static str, Check)> {
        let all = features.iter();
        all.map(|it| (it.namespace, it.check)).collect()
    }
    let features = match level {
        Level::Service => [of(ENTRY), of(SERVICE)].concat(),
        Level::Endpoint => [of(ENDPOINT), of(PIPE)].concat(),
        Level::Backend => of(BACKEND),
    };
    let found: Vec<_> = features
        .into_iter()
        .filter(|it| it.0 == namespace)
        .collect();
    let (name, _) = *found.first()?;
    Some((name, found.into_iter().map(|(_, check)| check).collect()))
}

/// Notes the missing and broken files that the options of a namespace name.
pub fn check_files(namespace: &str, options: &Value, read: ReadFile<'_>, notes: &mut Notes) {
    match namespace {
        "auth/signer" => auth_signer::check_files(options, read, notes),
        "auth/validator" => auth_validator::check_files(options, read, notes),
        backend_graphql::NAMESPACE => backend_graphql::check_files(options, read, notes),
        "modifier/lua-backend" | "modifier/lua-endpoint" | "modifier/lua-proxy" => {
            modifier_lua::check_files(options, read, notes)
        }
        _ => {}
    }
}

/// Where an `extra_config` stands.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Level {
    Service,
    Endpoint,
    Backend,
}

impl Level {
    /// How messages name the level.
    pub fn name(self) -> &'static str {
        match self {
            Level::Service => "the service",
            Level::Endpoint => "an endpoint",
            Level::Backend => "a backend",
        }
    }
}
