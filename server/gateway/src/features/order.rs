//! The features at each level of a configuration, in KrakenD's order.

use serde_json::Value;

use super::qos::ratelimit::{shared, tiered};
use super::{
    BuildContext, LayerBuildError, LayerFeature, WrapFn, auth, backend, balancing, concurrency,
    failover, modifier, pass_through, proxy, qos, security, telemetry, validation, websocket,
};
use crate::exchange::{NextProxy, NextResponder};

/// The layers in front of the router, innermost first.
pub static ENTRY: &[LayerFeature<WrapFn<NextResponder>>] = &[
    // The access log, which every service has.
    LayerFeature {
        namespace: "router",
        check: telemetry::access_log::check,
        wrap: telemetry::access_log::wrap,
    },
    LayerFeature {
        namespace: telemetry::opentelemetry::NAMESPACE,
        check: telemetry::opentelemetry::check,
        wrap: telemetry::opentelemetry::wrap,
    },
    LayerFeature {
        namespace: "security/cors",
        check: security::cors::check,
        wrap: security::cors::wrap,
    },
    LayerFeature {
        namespace: modifier::response_headers::NAMESPACE,
        check: modifier::response_headers::check,
        wrap: modifier::response_headers::wrap,
    },
    // The remaining features add no layer here. They are listed so that their options are validated.
    LayerFeature {
        namespace: failover::NAMESPACE,
        check: failover::check,
        wrap: no_layer,
    },
    LayerFeature {
        namespace: balancing::NAMESPACE,
        check: balancing::check,
        wrap: no_layer,
    },
    LayerFeature {
        namespace: "telemetry/logging",
        check: telemetry::logging::check,
        wrap: telemetry::logging::wrap,
    },
    LayerFeature {
        namespace: telemetry::logging::LOGSTASH_NAMESPACE,
        check: telemetry::logging::check_logstash,
        wrap: no_layer,
    },
    LayerFeature {
        namespace: "telemetry/metrics",
        check: telemetry::metrics::check,
        wrap: telemetry::metrics::wrap,
    },
];

/// The layers behind the router, innermost first. They wrap all of the service's responses except redirects and the health
/// endpoint.
pub static SERVICE: &[LayerFeature<WrapFn<NextResponder>>] = &[
    // The rate limits are innermost, so that bots do not consume their tokens and so that their rejections get the security headers.
    LayerFeature {
        namespace: shared::SERVICE_NAMESPACE,
        check: shared::check,
        wrap: shared::wrap_service,
    },
    LayerFeature {
        namespace: tiered::NAMESPACE,
        check: tiered::check,
        wrap: tiered::wrap_service,
    },
    LayerFeature {
        namespace: "qos/ratelimit/service",
        check: qos::ratelimit::service::check,
        wrap: qos::ratelimit::service::wrap,
    },
    LayerFeature {
        namespace: "security/bot-detector",
        check: security::bot_detector::check,
        wrap: security::bot_detector::wrap,
    },
    LayerFeature {
        namespace: "modifier/lua-endpoint",
        check: modifier::lua::check_endpoint,
        wrap: modifier::lua::wrap_responder,
    },
    LayerFeature {
        namespace: "security/http",
        check: security::http::check,
        wrap: security::http::wrap,
    },
    LayerFeature {
        namespace: "auth/revoker",
        check: auth::revoker::check,
        wrap: auth::revoker::wrap,
    },
    LayerFeature {
        namespace: "auth/validator",
        check: auth::validator::check_service,
        wrap: auth::validator::wrap_service,
    },
    LayerFeature {
        namespace: auth::api_keys::NAMESPACE,
        check: auth::api_keys::check_service,
        wrap: auth::api_keys::wrap_service,
    },
    LayerFeature {
        namespace: auth::basic::NAMESPACE,
        check: auth::basic::check,
        wrap: no_layer,
    },
    LayerFeature {
        namespace: security::ip_filter::NAMESPACE,
        check: security::ip_filter::check,
        wrap: security::ip_filter::wrap,
    },
];

/// The inner layers around an endpoint, innermost first.
pub static ENDPOINT: &[LayerFeature<WrapFn<NextResponder>>] = &[
    LayerFeature {
        namespace: pass_through::NAMESPACE,
        check: pass_through::check,
        wrap: no_layer,
    },
    LayerFeature {
        namespace: websocket::NAMESPACE,
        check: websocket::check,
        wrap: no_layer,
    },
    LayerFeature {
        namespace: telemetry::opentelemetry::NAMESPACE,
        check: telemetry::opentelemetry::check_overrides,
        wrap: no_layer,
    },
    LayerFeature {
        namespace: "auth/signer",
        check: auth::signer::skip_check,
        wrap: auth::signer::wrap_responder,
    },
    LayerFeature {
        namespace: tiered::NAMESPACE,
        check: tiered::check,
        wrap: tiered::wrap_endpoint,
    },
    LayerFeature {
        namespace: shared::ENDPOINT_NAMESPACE,
        check: shared::check,
        wrap: shared::wrap_endpoint,
    },
    LayerFeature {
        namespace: "qos/ratelimit/router",
        check: qos::ratelimit::router::check,
        wrap: qos::ratelimit::router::wrap,
    },
];

/// The service's limits that may need to know the client, and so wrap each endpoint between its own limits and its checks.
pub static SERVICE_IN_ENDPOINT: &[LayerFeature<WrapFn<NextResponder>>] = &[
    LayerFeature {
        namespace: tiered::NAMESPACE,
        check: tiered::check,
        wrap: tiered::wrap_service,
    },
    LayerFeature {
        namespace: shared::SERVICE_NAMESPACE,
        check: shared::check,
        wrap: shared::wrap_service,
    },
];

/// The outer layers around an endpoint, which identify its clients, innermost first.
pub static ENDPOINT_CHECKS: &[LayerFeature<WrapFn<NextResponder>>] = &[
    LayerFeature {
        namespace: "modifier/lua-endpoint",
        check: modifier::lua::check_endpoint,
        wrap: modifier::lua::wrap_responder,
    },
    // The gateway's own checks come first, because they cost no call.
    LayerFeature {
        namespace: auth::forward::NAMESPACE,
        check: auth::forward::check,
        wrap: auth::forward::wrap,
    },
    LayerFeature {
        namespace: auth::alternatives::NAMESPACE,
        check: auth::alternatives::check,
        wrap: no_layer,
    },
    LayerFeature {
        namespace: "auth/validator",
        check: auth::validator::check,
        wrap: auth::validator::wrap,
    },
    LayerFeature {
        namespace: auth::api_keys::NAMESPACE,
        check: auth::api_keys::check,
        wrap: auth::api_keys::wrap,
    },
    LayerFeature {
        namespace: auth::basic::NAMESPACE,
        check: auth::basic::check,
        wrap: auth::basic::wrap,
    },
    LayerFeature {
        namespace: "security/bot-detector",
        check: security::bot_detector::check,
        wrap: security::bot_detector::wrap,
    },
    LayerFeature {
        namespace: security::ip_filter::NAMESPACE,
        check: security::ip_filter::check,
        wrap: security::ip_filter::wrap,
    },
];

/// The layers around an endpoint's pipe (all of its backends together), innermost first.
pub static PIPE: &[LayerFeature<WrapFn<NextProxy>>] = &[
    LayerFeature {
        namespace: proxy::NAMESPACE,
        check: proxy::check,
        wrap: proxy::static_response::wrap,
    },
    LayerFeature {
        namespace: "validation/json-schema",
        check: validation::json_schema::check,
        wrap: validation::json_schema::wrap,
    },
    LayerFeature {
        namespace: "validation/cel",
        check: validation::cel::check,
        wrap: validation::cel::wrap,
    },
    LayerFeature {
        namespace: "modifier/lua-proxy",
        check: modifier::lua::check,
        wrap: modifier::lua::wrap_proxy,
    },
    LayerFeature {
        namespace: "auth/signer",
        check: auth::signer::check,
        wrap: auth::signer::wrap,
    },
];

/// The layers around a single backend, innermost first.
pub static BACKEND: &[LayerFeature<WrapFn<NextProxy>>] = &[
    LayerFeature {
        namespace: "auth/client-credentials",
        check: auth::client_credentials::check,
        wrap: auth::client_credentials::wrap,
    },
    LayerFeature {
        namespace: failover::NAMESPACE,
        check: failover::check,
        wrap: no_layer,
    },
    LayerFeature {
        namespace: balancing::NAMESPACE,
        check: balancing::check,
        wrap: no_layer,
    },
    LayerFeature {
        namespace: concurrency::NAMESPACE,
        check: concurrency::check,
        wrap: no_layer,
    },
    LayerFeature {
        namespace: "backend/http",
        check: backend::http::check,
        wrap: no_layer,
    },
    LayerFeature {
        namespace: "backend/http/client",
        check: backend::http_client::check,
        wrap: no_layer,
    },
    LayerFeature {
        namespace: proxy::NAMESPACE,
        check: proxy::check_backend,
        wrap: no_layer,
    },
    LayerFeature {
        namespace: "modifier/martian",
        check: modifier::martian::check,
        wrap: modifier::martian::wrap,
    },
    LayerFeature {
        namespace: "validation/cel",
        check: validation::cel::check,
        wrap: validation::cel::wrap,
    },
    LayerFeature {
        namespace: "modifier/lua-backend",
        check: modifier::lua::check,
        wrap: modifier::lua::wrap_proxy,
    },
    LayerFeature {
        namespace: telemetry::opentelemetry::NAMESPACE,
        check: telemetry::opentelemetry::check_overrides,
        wrap: no_layer,
    },
    LayerFeature {
        namespace: qos::http_cache::NAMESPACE,
        check: qos::http_cache::check,
        wrap: no_layer,
    },
    LayerFeature {
        namespace: "qos/ratelimit/proxy",
        check: qos::ratelimit::proxy::check,
        wrap: qos::ratelimit::proxy::wrap,
    },
    LayerFeature {
        namespace: "qos/circuit-breaker",
        check: qos::circuit_breaker::check,
        wrap: qos::circuit_breaker::wrap,
    },
    LayerFeature {
        namespace: "qos/circuit-breaker/http",
        check: qos::circuit_breaker::check_http,
        wrap: qos::circuit_breaker::wrap_http,
    },
    LayerFeature {
        namespace: backend::graphql::NAMESPACE,
        check: backend::graphql::check,
        wrap: backend::graphql::wrap,
    },
];

/// The `wrap` function of features that are implemented elsewhere and add no layer.
fn no_layer<N>(_: &Value, next: N, _: &BuildContext<'_>) -> Result<N, LayerBuildError> {
    Ok(next)
}
