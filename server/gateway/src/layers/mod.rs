//! The features of `extra_config`, one file each, named after its namespace.
//!
//! Each file has a parser for its options, which is the only part that configuration validation calls, and a layer that wraps the
//! next one. To add a feature, copy the smallest file and add an entry to the table for its level. The tables are in KrakenD's
//! order.

mod auth_client_credentials;
mod auth_keys;
mod auth_refresh;
mod auth_revoker;
mod auth_signer;
mod auth_validator;
mod backend_graphql;
pub mod backend_http;
pub mod backend_http_client;
mod diagnostics;
pub mod failing;
pub mod failover;
mod go_names;
mod modifier_lua;
pub(crate) mod modifier_martian;
mod modifier_response_headers;
mod option_reader;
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
mod telemetry_listeners;
mod telemetry_log_pattern;
mod telemetry_logging;
mod telemetry_measure;
mod telemetry_metrics;
mod telemetry_metrics_series;
mod telemetry_opentelemetry;
mod telemetry_process;
mod telemetry_syslog;
mod url_query;
pub(crate) mod validation_cel;
mod validation_json_schema;
pub mod websocket;

pub use auth_keys::RemoteKeySets;
pub use auth_revoker::{RevocationStore, RevokeError};
pub(crate) use diagnostics::{Diagnostic, DiagnosticSeverity};
pub use diagnostics::{
    Diagnostics, OptionNames, ReadFileFn, enterprise_only, ignored_by_community_edition,
};
use option_reader::OptionReader;
pub use retained::RetainedLayerStates;
pub use telemetry_access_log::{AccessLogErrors, SkipAccessLog};
pub use telemetry_listeners::TelemetryListeners;
pub use telemetry_logging::{GatewayLog, LOG_TARGET, PrefixedLog};
pub use telemetry_measure::{ServiceTelemetry, gin_route};
pub use telemetry_opentelemetry::{BackendCallContext, HttpClientTelemetry};

use std::sync::Arc;

use krakend_document::SyntaxVersion;
use serde_json::Value;

use crate::config::{BackendConfig, EndpointConfig, ServiceConfig};
use crate::engine::{HttpClient, NextProxy, NextResponder};
use crate::statistics::GatewayStatistics;

/// The service, endpoint and backend that a layer is being built for, and the shared resources that it may use.
#[derive(Clone, Copy)]
pub struct BuildContext<'p> {
    pub service: &'p ServiceConfig,
    pub endpoint: Option<&'p EndpointConfig>,
    pub backend: Option<&'p BackendConfig>,
    pub client: &'p HttpClient,
    pub statistics: &'p Arc<GatewayStatistics>,
    pub key_sets: &'p RemoteKeySets,
    pub revocations: &'p RevocationStore,
    /// The KrakenD-compatible log, configured by `telemetry/logging`.
    pub log: &'p Arc<GatewayLog>,
    pub meters: &'p ServiceTelemetry,
    pub states: &'p RetainedLayerStates,
    pub caches: &'p qos_http_cache::SharedCaches,
}

impl BuildContext<'_> {
    /// The method and path of the endpoint, if the layer belongs to one.
    fn route(&self) -> Option<(&str, &str)> {
        self.endpoint
            .map(|it| (it.method.as_str(), it.endpoint.as_str()))
    }

    /// Returns the log for a layer built in this context, with the line prefix that KrakenD uses for that layer.
    pub fn layer_log(&self, layer: &str) -> PrefixedLog {
        let prefix = match (self.endpoint, self.backend) {
            (Some(endpoint), Some(backend)) if endpoint.syntax == SyntaxVersion::V4 => format!(
                "[BACKEND: {} {} -> {} {}]",
                endpoint.method,
                gin_route(&endpoint.endpoint),
                backend.method,
                telemetry_measure::go_template(&backend.url_pattern)
            ),
            (Some(endpoint), _) => log_prefix(endpoint),
            (None, _) => "[SERVICE: Gin]".to_owned(),
        };
        PrefixedLog::new(self.log, format!("{prefix}[{layer}]"))
    }
}

/// The prefix of an endpoint's log lines. KrakenD 3.0 includes the method.
pub fn log_prefix(endpoint: &EndpointConfig) -> String {
    let path = gin_route(&endpoint.endpoint);
    match endpoint.syntax {
        SyntaxVersion::V3 => format!("[ENDPOINT: {path}]"),
        SyntaxVersion::V4 => format!("[ENDPOINT: {} {path}]", endpoint.method),
    }
}

/// One feature at one configuration level. `W` is the function that wraps the next layer in this feature's layer, or returns an
/// error.
pub struct LayerFeature<W: 'static> {
    /// The short name of the feature's namespace.
    pub namespace: &'static str,
    /// Validates the options and reports any problems.
    pub check: CheckFn,
    pub wrap: W,
}

type CheckFn = fn(&Value, &mut Diagnostics);
type WrapFn<N> = fn(&Value, N, &BuildContext<'_>) -> Result<N, String>;

/// The layers in front of the router, innermost first.
pub static ENTRY: &[LayerFeature<WrapFn<NextResponder>>] = &[
    // The access log, which every service has.
    LayerFeature {
        namespace: "router",
        check: telemetry_access_log::check,
        wrap: telemetry_access_log::wrap,
    },
    LayerFeature {
        namespace: telemetry_opentelemetry::NAMESPACE,
        check: telemetry_opentelemetry::check,
        wrap: telemetry_opentelemetry::wrap,
    },
    LayerFeature {
        namespace: "security/cors",
        check: security_cors::check,
        wrap: security_cors::wrap,
    },
    LayerFeature {
        namespace: modifier_response_headers::NAMESPACE,
        check: modifier_response_headers::check,
        wrap: modifier_response_headers::wrap,
    },
    // The remaining features add no layer here. They are listed so that their options are validated.
    LayerFeature {
        namespace: failover::NAMESPACE,
        check: failover::check,
        wrap: no_layer,
    },
    LayerFeature {
        namespace: "telemetry/logging",
        check: telemetry_logging::check,
        wrap: telemetry_logging::wrap,
    },
    LayerFeature {
        namespace: "telemetry/metrics",
        check: telemetry_metrics::check,
        wrap: telemetry_metrics::wrap,
    },
];

/// The layers behind the router, innermost first. They wrap all of the service's responses except redirects and the health
/// endpoint.
pub static SERVICE: &[LayerFeature<WrapFn<NextResponder>>] = &[
    // Innermost, so that bots do not consume rate limit tokens and so that its rejections get the security headers.
    LayerFeature {
        namespace: "qos/ratelimit/service",
        check: qos_ratelimit_service::check,
        wrap: qos_ratelimit_service::wrap,
    },
    LayerFeature {
        namespace: "security/bot-detector",
        check: security_bot_detector::check,
        wrap: security_bot_detector::wrap,
    },
    LayerFeature {
        namespace: "modifier/lua-endpoint",
        check: modifier_lua::check_endpoint,
        wrap: modifier_lua::wrap_responder,
    },
    LayerFeature {
        namespace: "security/http",
        check: security_http::check,
        wrap: security_http::wrap,
    },
    LayerFeature {
        namespace: "auth/revoker",
        check: auth_revoker::check,
        wrap: auth_revoker::wrap,
    },
    LayerFeature {
        namespace: "auth/validator",
        check: auth_validator::check_service,
        wrap: auth_validator::wrap_service,
    },
];

/// The layers around an endpoint, innermost first.
pub static ENDPOINT: &[LayerFeature<WrapFn<NextResponder>>] = &[
    LayerFeature {
        namespace: websocket::NAMESPACE,
        check: websocket::check,
        wrap: no_layer,
    },
    LayerFeature {
        namespace: telemetry_opentelemetry::NAMESPACE,
        check: telemetry_opentelemetry::check_overrides,
        wrap: no_layer,
    },
    LayerFeature {
        namespace: "auth/signer",
        check: auth_signer::skip_check,
        wrap: auth_signer::wrap_responder,
    },
    LayerFeature {
        namespace: "qos/ratelimit/router",
        check: qos_ratelimit_router::check,
        wrap: qos_ratelimit_router::wrap,
    },
    LayerFeature {
        namespace: "modifier/lua-endpoint",
        check: modifier_lua::check_endpoint,
        wrap: modifier_lua::wrap_responder,
    },
    LayerFeature {
        namespace: "auth/validator",
        check: auth_validator::check,
        wrap: auth_validator::wrap,
    },
    LayerFeature {
        namespace: "security/bot-detector",
        check: security_bot_detector::check,
        wrap: security_bot_detector::wrap,
    },
];

/// The layers around an endpoint's pipe (all of its backends together), innermost first.
pub static PIPE: &[LayerFeature<WrapFn<NextProxy>>] = &[
    LayerFeature {
        namespace: proxy::NAMESPACE,
        check: proxy::check,
        wrap: proxy_static::wrap,
    },
    LayerFeature {
        namespace: "validation/json-schema",
        check: validation_json_schema::check,
        wrap: validation_json_schema::wrap,
    },
    LayerFeature {
        namespace: "validation/cel",
        check: validation_cel::check,
        wrap: validation_cel::wrap,
    },
    LayerFeature {
        namespace: "modifier/lua-proxy",
        check: modifier_lua::check,
        wrap: modifier_lua::wrap_proxy,
    },
    LayerFeature {
        namespace: "auth/signer",
        check: auth_signer::check,
        wrap: auth_signer::wrap,
    },
];

/// The layers around a single backend, innermost first.
pub static BACKEND: &[LayerFeature<WrapFn<NextProxy>>] = &[
    LayerFeature {
        namespace: "auth/client-credentials",
        check: auth_client_credentials::check,
        wrap: auth_client_credentials::wrap,
    },
    LayerFeature {
        namespace: failover::NAMESPACE,
        check: failover::check,
        wrap: no_layer,
    },
    LayerFeature {
        namespace: "backend/http",
        check: backend_http::check,
        wrap: no_layer,
    },
    LayerFeature {
        namespace: "backend/http/client",
        check: backend_http_client::check,
        wrap: no_layer,
    },
    LayerFeature {
        namespace: proxy::NAMESPACE,
        check: proxy::check_backend,
        wrap: no_layer,
    },
    LayerFeature {
        namespace: "modifier/martian",
        check: modifier_martian::check,
        wrap: modifier_martian::wrap,
    },
    LayerFeature {
        namespace: "validation/cel",
        check: validation_cel::check,
        wrap: validation_cel::wrap,
    },
    LayerFeature {
        namespace: "modifier/lua-backend",
        check: modifier_lua::check,
        wrap: modifier_lua::wrap_proxy,
    },
    LayerFeature {
        namespace: telemetry_opentelemetry::NAMESPACE,
        check: telemetry_opentelemetry::check_overrides,
        wrap: no_layer,
    },
    LayerFeature {
        namespace: qos_http_cache::NAMESPACE,
        check: qos_http_cache::check,
        wrap: no_layer,
    },
    LayerFeature {
        namespace: "qos/ratelimit/proxy",
        check: qos_ratelimit_proxy::check,
        wrap: qos_ratelimit_proxy::wrap,
    },
    LayerFeature {
        namespace: "qos/circuit-breaker",
        check: qos_circuit_breaker::check,
        wrap: qos_circuit_breaker::wrap,
    },
    LayerFeature {
        namespace: backend_graphql::NAMESPACE,
        check: backend_graphql::check,
        wrap: backend_graphql::wrap,
    },
];

/// Whether `extra` configures any of these features.
pub fn is_any_configured<W>(
    features: &[LayerFeature<W>],
    extra: &crate::config::ExtraConfig,
) -> bool {
    features.iter().any(|it| extra.get(it.namespace).is_some())
}

/// The `wrap` function of features that are implemented elsewhere and add no layer.
fn no_layer<N>(_: &Value, next: N, _: &BuildContext<'_>) -> Result<N, String> {
    Ok(next)
}

/// Wraps `inner` in the layer of each feature that `extra` configures.
pub fn wrap<N>(
    features: &[LayerFeature<WrapFn<N>>],
    extra: &crate::config::ExtraConfig,
    mut inner: N,
    context: &BuildContext<'_>,
) -> Result<N, String> {
    for feature in features {
        if let Some(options) = extra.get(feature.namespace) {
            inner = (feature.wrap)(options, inner, context)
                .map_err(|reason| format!("{}: {reason}", feature.namespace))?;
        }
    }
    Ok(inner)
}

/// Returns a namespace's name and the functions that validate its options at `level`, or `None` if the engine does not support it
/// at that level.
pub fn find_checks(level: ConfigLevel, namespace: &str) -> Option<(&'static str, Vec<CheckFn>)> {
    fn checks_of<W>(features: &'static [LayerFeature<W>]) -> Vec<(&'static str, CheckFn)> {
        let all = features.iter();
        all.map(|it| (it.namespace, it.check)).collect()
    }
    let features = match level {
        ConfigLevel::Service => [checks_of(ENTRY), checks_of(SERVICE)].concat(),
        ConfigLevel::Endpoint => [checks_of(ENDPOINT), checks_of(PIPE)].concat(),
        ConfigLevel::Backend => checks_of(BACKEND),
    };
    let found: Vec<_> = features
        .into_iter()
        .filter(|it| it.0 == namespace)
        .collect();
    let (name, _) = *found.first()?;
    Some((name, found.into_iter().map(|(_, check)| check).collect()))
}

/// Reports missing and invalid files that a namespace's options refer to.
pub fn check_files(
    namespace: &str,
    options: &Value,
    read_file: ReadFileFn<'_>,
    diagnostics: &mut Diagnostics,
) {
    match namespace {
        "auth/signer" => auth_signer::check_files(options, read_file, diagnostics),
        "auth/validator" => auth_validator::check_files(options, read_file, diagnostics),
        backend_graphql::NAMESPACE => backend_graphql::check_files(options, read_file, diagnostics),
        "modifier/lua-backend" | "modifier/lua-endpoint" | "modifier/lua-proxy" => {
            modifier_lua::check_files(options, read_file, diagnostics)
        }
        _ => {}
    }
}

/// The level of the configuration at which an `extra_config` appears.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ConfigLevel {
    Service,
    Endpoint,
    Backend,
}

impl ConfigLevel {
    /// The name of the level in messages.
    pub fn name(self) -> &'static str {
        match self {
            ConfigLevel::Service => "the service",
            ConfigLevel::Endpoint => "an endpoint",
            ConfigLevel::Backend => "a backend",
        }
    }
}
