//! Applies limits to one request.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use http::{Response, StatusCode};
use krakend_limiter::Decision;

use super::client::{ClientId, ClientIdentifier};
use super::options::LimitOptions;
use super::quota::Quota;
use crate::exchange::{ClientRequest, GatewayBody, Responder};
use crate::features::BuildContext;
use crate::features::limits::{LimitScope, LimitedClient, SharedLimiter, TokenOrigin};
use crate::features::qos::ratelimit::bucket::{RateLimited, limit_response};

/// A limit for each client, one for all of them, or both.
pub struct LimitRule {
    name: String,
    bucket_name: String,
    scope: LimitScope,
    is_shadow: bool,
    overall: Option<Quota>,
    per_client: Option<(Quota, ClientIdentifier)>,
    limiter: Arc<SharedLimiter>,
}

impl LimitRule {
    pub fn new(options: LimitOptions, name: String, context: &BuildContext<'_>) -> Arc<Self> {
        let is_for_fleet = usize::from(options.scope == LimitScope::Fleet);
        context
            .limiter
            .fleet_limits
            .fetch_add(is_for_fleet, Ordering::Relaxed);
        // During a rollout, a trial on the canary must not empty the buckets that the other nodes enforce.
        let mode = if options.is_shadow { ", shadow" } else { "" };
        Arc::new(Self {
            bucket_name: without_parameter_names(&name) + mode,
            name,
            scope: options.scope,
            is_shadow: options.is_shadow,
            overall: options.overall,
            per_client: options
                .per_client
                .map(|(quota, strategy)| (quota, strategy.resolve(context))),
            limiter: context.limiter.clone(),
        })
    }

    /// Takes a token from the bucket of a client, or from the one for all clients, and adds it to `taken`.
    async fn take(
        &self,
        quota: &Quota,
        identifier: Option<&ClientIdentifier>,
        request: &mut ClientRequest,
        taken: &mut Vec<TokenOrigin>,
    ) -> Option<Decision> {
        let bytes = match identifier.map(|it| it.identify(request)) {
            None => Some(Vec::new()),
            Some(client) => client.map(|it| it.to_bytes()),
        };
        let key = self
            .limiter
            .bucket_key(&self.bucket_name, bytes.as_deref().unwrap_or(b"?"));
        let mut decision = None;
        if bytes.is_some() {
            let waited = &mut request.limiter_wait;
            let (decided, origin) = self
                .limiter
                .take(self.scope, key, quota.limit, waited)
                .await;
            taken.extend(decided.is_allowed().then_some(origin));
            decision = Some(decided);
        }
        if !decision.is_some_and(Decision::is_allowed) {
            self.limiter
                .limited
                .record(key, self.is_shadow, || self.describe(identifier, request));
        }
        decision
    }

    fn describe(
        &self,
        identifier: Option<&ClientIdentifier>,
        request: &ClientRequest,
    ) -> LimitedClient {
        let client = identifier.map(|it| it.identify(request));
        LimitedClient {
            limit: self.name.clone(),
            is_personal: matches!(client, Some(Some(ClientId::Address(_) | ClientId::Text(_)))),
            client: match client {
                None => String::new(),
                Some(None) => "(not identified)".into(),
                Some(Some(client)) => client.label(),
            },
            is_shadow: self.is_shadow,
            requests: 0,
        }
    }
}

/// Renaming a parameter of the path must not refill the buckets.
fn without_parameter_names(name: &str) -> String {
    let segments =
        name.split('/').map(
            |it| match it.strip_prefix('{').and_then(|it| it.split_once('}')) {
                Some((_, rest)) => format!("{{}}{rest}"),
                None => it.to_owned(),
            },
        );
    segments.collect::<Vec<_>>().join("/")
}

impl Drop for LimitRule {
    fn drop(&mut self) {
        let is_for_fleet = usize::from(self.scope == LimitScope::Fleet);
        self.limiter
            .fleet_limits
            .fetch_sub(is_for_fleet, Ordering::Relaxed);
    }
}

/// The rules whose limit for all clients a request has yet to pass, outermost first.
#[derive(Clone, Default)]
pub(super) struct DeferredRules(pub Vec<Arc<LimitRule>>);

/// A token is missing until its refund arrives, so a flood that one limit rejects must not even borrow from the buckets of all
/// clients. Those come last, after every other limit of the endpoint.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum LimitStage {
    /// Also applies the whole of a rule in shadow mode, which rejects nobody.
    PerClient,
    Overall,
}

/// Passes the request on if all rules admit it. As in KrakenD, a client over its limit or without an identity gets 429, and a
/// request over the limit for all clients gets 503. A rejected request uses up no limit, or one client could empty the bucket of all.
pub async fn respond_within(
    rules: &[Arc<LimitRule>],
    stage: LimitStage,
    mut request: Box<ClientRequest>,
    next: &dyn Responder,
) -> Response<GatewayBody> {
    let mut tightest: Option<(&Quota, u64)> = None;
    let mut taken = Vec::new();
    let refund = |taken: &[TokenOrigin]| taken.iter().for_each(|it| rules[0].limiter.refund(*it));
    for rule in rules {
        let per_client = rule
            .per_client
            .as_ref()
            .filter(|_| stage == LimitStage::PerClient);
        let per_client = per_client.map(|it| (&it.0, Some(&it.1)));
        let mut overall = rule.overall.as_ref().map(|it| (it, None));
        if stage == LimitStage::PerClient && !rule.is_shadow && overall.take().is_some() {
            let deferred = request
                .parts
                .extensions
                .get_or_insert_default::<DeferredRules>();
            deferred.0.push(rule.clone());
        }
        for (quota, identifier) in [per_client, overall].into_iter().flatten() {
            match rule.take(quota, identifier, &mut request, &mut taken).await {
                Some(Decision::Allow { .. }) if rule.is_shadow => {}
                _ if rule.is_shadow => break,
                Some(Decision::Allow { remaining }) => {
                    tightest = tightest
                        .filter(|it| it.1 <= remaining)
                        .or(Some((quota, remaining)));
                }
                decision => {
                    refund(&taken);
                    if let Some(identifier) = identifier {
                        identifier.count_rejection(&request);
                    }
                    return rejection(quota, decision, identifier.is_some());
                }
            }
        }
    }
    let mut response = next.respond(request).await;
    if response.extensions().get::<RateLimited>().is_some() {
        refund(&taken);
    } else if let Some((quota, remaining)) = tightest {
        quota.add_headers(Decision::Allow { remaining }, response.headers_mut());
    }
    response
}

fn rejection(
    quota: &Quota,
    decision: Option<Decision>,
    is_per_client: bool,
) -> Response<GatewayBody> {
    let mut response = limit_response(if is_per_client {
        StatusCode::TOO_MANY_REQUESTS
    } else {
        StatusCode::SERVICE_UNAVAILABLE
    });
    // Waiting does not help a request that lacks an identity.
    if let Some(decision) = decision {
        quota.add_headers(decision, response.headers_mut());
    }
    response
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_bucket_s_name_keeps_everything_but_the_names_of_parameters() {
        assert_eq!(
            without_parameter_names("GET /a/{id}/b/{c}, tier gold"),
            "GET /a/{}/b/{}, tier gold"
        );
    }
}
