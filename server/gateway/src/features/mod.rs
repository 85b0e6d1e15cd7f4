//! The features of `extra_config`, one module each, at the path of its namespace: `security/cors` is `security::cors`.
//!
//! Each module has a parser for its options, which is the only part that configuration validation calls, and a layer that wraps the
//! next one. To add a feature, copy the smallest file and add an entry to the table for its level in `order.rs`.

pub mod auth;
pub mod backend;
pub mod balancing;
mod build_error;
pub mod concurrency;
mod diagnostics;
pub mod failing;
pub mod failover;
mod go_names;
pub mod limits;
pub mod modifier;
mod option_reader;
mod order;
pub mod pass_through;
pub mod proxy;
pub mod qos;
mod retained;
pub mod security;
mod telemetry;
mod url_query;
pub mod validation;
pub mod websocket;

pub(crate) use auth::api_keys::NAMESPACE as API_KEYS_NAMESPACE;
pub use auth::identity_headers::ServiceAuthentication;
pub use auth::keys::RemoteKeySets;
pub use auth::revoker::{RevocationStore, RevokeError};
pub use build_error::{FeatureError, LayerBuildError};
pub(crate) use diagnostics::{Diagnostic, DiagnosticSeverity};
pub use diagnostics::{
    Diagnostics, OptionNames, ReadFileFn, enterprise_only, ignored_by_community_edition,
};
pub use krakend_document::ConfigLevel;
use option_reader::OptionReader;
pub use option_reader::lowercased;
pub use order::{BACKEND, ENTRY, PIPE, SERVICE};
use order::{ENDPOINT, ENDPOINT_CHECKS, SERVICE_IN_ENDPOINT};
use parking_lot::Mutex;
pub use retained::RetainedLayerStates;
pub use telemetry::access_format::FormattedAccessLog;
pub use telemetry::access_log::{AccessLogErrors, SkipAccessLog};
pub use telemetry::logging::{GatewayLog, LOG_TARGET, PrefixedLog};
pub use telemetry::measure::{ServiceTelemetry, gin_route};
pub use telemetry::metrics_page::{MetricsPage, MetricsPages};
pub use telemetry::opentelemetry::HttpClientTelemetry;
pub use telemetry::opentelemetry::interceptor::{CallContextLayer, TelemetryInterceptor};
pub use telemetry::query_credentials::without_query_credentials;

use std::collections::BTreeSet;
use std::sync::Arc;

use krakend_document::SyntaxVersion;
use serde_json::Value;

use crate::access::AccessStore;
use crate::config::{BackendConfig, EndpointConfig, ServiceConfig};
use crate::exchange::NextResponder;
use crate::features::limits::SharedLimiter;
use crate::monitoring::statistics::GatewayStatistics;
use crate::upstream::balancer::Balancer;
use crate::upstream::client::HttpClient;
use crate::upstream::host_record::HostRecords;

/// The service, endpoint and backend that a layer is being built for, and the shared resources that it may use.
#[derive(Clone, Copy)]
pub struct BuildContext<'p> {
    pub service: &'p ServiceConfig,
    pub endpoint: Option<&'p EndpointConfig>,
    pub backend: Option<&'p BackendConfig>,
    pub client: &'p HttpClient,
    pub host_records: &'p Arc<HostRecords>,
    /// Collects the balancers of all backends.
    pub balancers: &'p Mutex<Vec<Arc<Balancer>>>,
    pub statistics: &'p Arc<GatewayStatistics>,
    pub key_sets: &'p RemoteKeySets,
    pub revocations: &'p RevocationStore,
    pub auth: &'p ServiceAuthentication,
    pub access: &'p Arc<AccessStore>,
    pub limiter: &'p Arc<SharedLimiter>,
    /// The KrakenD-compatible log, configured by `telemetry/logging`.
    pub log: &'p Arc<GatewayLog>,
    pub meters: &'p ServiceTelemetry,
    pub states: &'p RetainedLayerStates,
    pub caches: &'p qos::http_cache::SharedCaches,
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
                telemetry::measure::go_template(&backend.url_pattern)
            ),
            (Some(endpoint), _) => log_prefix(endpoint),
            (None, _) => "[SERVICE: Gin]".to_owned(),
        };
        PrefixedLog::new(self.log, format!("{prefix}[{layer}]"))
    }
}

/// The service's options for a namespace, each of which the backend may override. `None` if neither has the namespace.
fn merged_options(
    namespace: &str,
    service: &ServiceConfig,
    backend: &BackendConfig,
) -> Option<Value> {
    let levels = [service.extra.get(namespace), backend.extra.get(namespace)];
    let mut levels = levels
        .into_iter()
        .flatten()
        .filter_map(Value::as_object)
        .peekable();
    levels.peek()?;
    Some(Value::Object(levels.flat_map(Clone::clone).collect()))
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
type WrapFn<N> = fn(&Value, N, &BuildContext<'_>) -> Result<N, LayerBuildError>;

/// Whether `extra` configures any of these features.
pub fn is_any_configured<W>(
    features: &[LayerFeature<W>],
    extra: &crate::config::ExtraConfig,
) -> bool {
    features.iter().any(|it| extra.get(it.namespace).is_some())
}

/// Wraps `inner` in the layer of each feature that `extra` configures.
pub fn wrap<N>(
    features: &[LayerFeature<WrapFn<N>>],
    extra: &crate::config::ExtraConfig,
    mut inner: N,
    context: &BuildContext<'_>,
) -> Result<N, FeatureError> {
    for feature in features {
        if let Some(options) = extra.get(feature.namespace) {
            inner = (feature.wrap)(options, inner, context).map_err(|reason| FeatureError {
                namespace: feature.namespace,
                reason,
            })?;
        }
    }
    Ok(inner)
}

/// Wraps an endpoint in the layers that handle the client's request.
pub fn wrap_endpoint(
    endpoint: &EndpointConfig,
    inner: NextResponder,
    context: &BuildContext<'_>,
) -> Result<NextResponder, FeatureError> {
    let inner = qos::ratelimit::shared::wrap_overall_limits(endpoint, inner, context);
    let inner = wrap(ENDPOINT, &endpoint.extra, inner, context)?;
    let inner = wrap(SERVICE_IN_ENDPOINT, &context.service.extra, inner, context)?;
    let inner = auth::api_keys::filter_query_keys(inner, context);
    wrap(ENDPOINT_CHECKS, &endpoint.extra, inner, context)
}

/// The namespace and the validation function of each feature at `level`.
fn checks_at(level: ConfigLevel) -> Vec<(&'static str, CheckFn)> {
    fn checks_of<W>(features: &'static [LayerFeature<W>]) -> Vec<(&'static str, CheckFn)> {
        let all = features.iter();
        all.map(|it| (it.namespace, it.check)).collect()
    }
    match level {
        ConfigLevel::Service => [checks_of(ENTRY), checks_of(SERVICE)].concat(),
        ConfigLevel::Endpoint => [
            checks_of(ENDPOINT),
            checks_of(ENDPOINT_CHECKS),
            checks_of(PIPE),
        ]
        .concat(),
        ConfigLevel::Backend => checks_of(BACKEND),
        ConfigLevel::Agent => Vec::new(),
    }
}

/// The namespaces that the engine supports at `level`.
pub fn namespaces(level: ConfigLevel) -> BTreeSet<&'static str> {
    checks_at(level).into_iter().map(|it| it.0).collect()
}

/// Returns a namespace's name and the functions that validate its options at `level`, or `None` if the engine does not support it
/// at that level.
pub fn find_checks(level: ConfigLevel, namespace: &str) -> Option<(&'static str, Vec<CheckFn>)> {
    let found: Vec<_> = checks_at(level)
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
        auth::basic::NAMESPACE => auth::basic::check_files(options, read_file, diagnostics),
        "auth/signer" => auth::signer::check_files(options, read_file, diagnostics),
        "auth/validator" => auth::validator::check_files(options, read_file, diagnostics),
        backend::graphql::NAMESPACE => {
            backend::graphql::check_files(options, read_file, diagnostics)
        }
        "modifier/lua-backend" | "modifier/lua-endpoint" | "modifier/lua-proxy" => {
            modifier::lua::check_files(options, read_file, diagnostics)
        }
        _ => {}
    }
}

/// Whether a namespace with these options may decide about a request by its path or parameters.
pub fn reads_path(namespace: &str, options: &Value) -> bool {
    match namespace {
        auth::forward::NAMESPACE => auth::forward::reads_path(options),
        "validation/cel" | "security/policies" => {
            let rules = options.to_string();
            rules.contains("req_path") || rules.contains("req_params")
        }
        "modifier/lua-endpoint" | "modifier/lua-proxy" | "modifier/lua-backend" => {
            modifier::lua::reads_path(options)
        }
        _ => false,
    }
}
