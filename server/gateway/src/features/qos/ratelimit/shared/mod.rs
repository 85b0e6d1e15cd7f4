//! `qos/ratelimit/router/redis` and `qos/ratelimit/service/redis`: limits that the nodes of a fleet enforce together.
//!
//! The options are those of KrakenD Enterprise, but no Redis is contacted. A limit's buckets are named after its endpoint or
//! tier, so they survive new versions, and nodes on different versions share them.

mod client;
mod options;
mod quota;
mod rule;

use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt as _;
use futures::future::BoxFuture;
use http::Response;
use serde_json::Value;

use crate::config::EndpointConfig;
use crate::exchange::{ClientRequest, GatewayBody, NextResponder, Responder};
use crate::features::limits::LimitScope;
use crate::features::{BuildContext, Diagnostics, LayerBuildError};
use client::ClientStrategy;
pub(super) use options::LimitOptions;
use quota::Quota;
use rule::DeferredRules;
pub(super) use rule::{LimitRule, LimitStage, respond_within};

pub const ENDPOINT_NAMESPACE: &str = "qos/ratelimit/router/redis";
pub const SERVICE_NAMESPACE: &str = "qos/ratelimit/service/redis";
/// The name of the service's limits, as an endpoint's are named by its method and path.
pub(super) const SERVICE_NAME: &str = "service";

struct SharedLimitLayer {
    rules: [Arc<LimitRule>; 1],
    next: NextResponder,
}

/// Applies the limits for all clients that the outer layers have deferred.
struct OverallLimitLayer {
    next: NextResponder,
}

pub fn check(options: &Value, diagnostics: &mut Diagnostics) {
    LimitOptions::parse(options, LimitScope::Fleet, diagnostics);
}

fn parse(options: &Value) -> Result<LimitOptions, LayerBuildError> {
    let mut diagnostics = Diagnostics::default();
    let options = LimitOptions::parse(options, LimitScope::Fleet, &mut diagnostics);
    diagnostics.ensure_no_errors().map(|()| options)
}

pub(super) fn endpoint_name(context: &BuildContext<'_>) -> String {
    let (method, path) = context.route().unwrap_or_default();
    format!("{method} {path}")
}

fn layer(
    options: LimitOptions,
    name: String,
    next: NextResponder,
    context: &BuildContext<'_>,
) -> NextResponder {
    let rules = [LimitRule::new(options, name, context)];
    Arc::new(SharedLimitLayer { rules, next })
}

pub fn wrap_endpoint(
    options: &Value,
    next: NextResponder,
    context: &BuildContext<'_>,
) -> Result<NextResponder, LayerBuildError> {
    Ok(layer(
        parse(options)?,
        endpoint_name(context),
        next,
        context,
    ))
}

/// It is called for the service and for each endpoint. A limit by a header that a key or token check sets must run inside the
/// endpoints, after those checks. Any other limit for each client also counts the requests that they reject.
pub fn wrap_service(
    options: &Value,
    next: NextResponder,
    context: &BuildContext<'_>,
) -> Result<NextResponder, LayerBuildError> {
    let options = parse(options)?;
    let needs_identity = matches!(&options.per_client, Some((_, ClientStrategy::Header(name))) if context.auth.is_identity_header(name));
    if needs_identity != context.endpoint.is_some() {
        return Ok(next);
    }
    Ok(layer(options, SERVICE_NAME.into(), next, context))
}

/// Must be inside all other limits of the endpoint.
pub fn wrap_overall_limits(
    endpoint: &EndpointConfig,
    next: NextResponder,
    context: &BuildContext<'_>,
) -> NextResponder {
    let (service, tiers) = (&context.service.extra, super::tiered::NAMESPACE);
    let limits = [
        service.get(SERVICE_NAMESPACE),
        service.get(tiers),
        endpoint.extra.get(ENDPOINT_NAMESPACE),
        endpoint.extra.get(tiers),
    ];
    if limits.iter().all(Option::is_none) {
        return next;
    }
    Arc::new(OverallLimitLayer { next })
}

/// The `client_max_rate` of `auth/api-keys`, which holds for each node, as in KrakenD Enterprise.
pub fn limit_each_api_key(
    rate: f64,
    every: Duration,
    next: NextResponder,
    context: &BuildContext<'_>,
) -> NextResponder {
    let Some(quota) = Quota::new(rate, every, 0, false) else {
        return next;
    };
    let options = LimitOptions {
        scope: LimitScope::Node,
        is_shadow: false,
        overall: None,
        per_client: Some((quota, ClientStrategy::ApiKey)),
    };
    layer(
        options,
        format!("{}, API key", endpoint_name(context)),
        next,
        context,
    )
}

impl Responder for SharedLimitLayer {
    fn respond(&self, request: Box<ClientRequest>) -> BoxFuture<'_, Response<GatewayBody>> {
        respond_within(&self.rules, LimitStage::PerClient, request, &*self.next).boxed()
    }
}

impl Responder for OverallLimitLayer {
    fn respond(&self, mut request: Box<ClientRequest>) -> BoxFuture<'_, Response<GatewayBody>> {
        let Some(DeferredRules(mut rules)) = request.parts.extensions.remove() else {
            return self.next.respond(request);
        };
        // The narrowest limit comes first.
        rules.reverse();
        async move { respond_within(&rules, LimitStage::Overall, request, &*self.next).await }
            .boxed()
    }
}
