//! Removes API keys from the query on every endpoint, because clients add their key to all calls, and errors quote a backend's URL.

use std::sync::Arc;

use futures::future::BoxFuture;
use http::Response;
use krakend_routing::escape;

use super::{KnownKeys, QueryRedactor};
use crate::exchange::{ClientRequest, GatewayBody, NextResponder, Responder};
use crate::features::{BuildContext, url_query};

struct QueryKeyFilter {
    parameters: QueryRedactor,
    keys: KnownKeys,
    next: NextResponder,
}

/// Belongs inside the key check. Only known keys are removed, because another endpoint may use the parameter for something else.
pub fn filter_query_keys(next: NextResponder, context: &BuildContext<'_>) -> NextResponder {
    if context.auth.key_redactor.is_empty() {
        return next;
    }
    Arc::new(QueryKeyFilter {
        parameters: context.auth.key_redactor.clone(),
        keys: KnownKeys::new(context),
        next,
    })
}

impl QueryKeyFilter {
    fn is_key(&self, pair: &str) -> bool {
        self.parameters.names_key(pair)
            && escape::query_pairs(pair).any(|it| self.keys.find(it.1.as_bytes()).is_some())
    }
}

impl Responder for QueryKeyFilter {
    fn respond(&self, mut request: Box<ClientRequest>) -> BoxFuture<'_, Response<GatewayBody>> {
        let pairs = request.parts.uri.query().unwrap_or_default().split('&');
        if pairs.clone().any(|it| self.is_key(it)) {
            let others: Vec<_> = pairs.filter(|it| !self.is_key(it)).collect();
            if let Some(uri) = url_query::replace_in(&request.parts.uri, &others.join("&")) {
                request.parts.uri = uri;
            }
        }
        self.next.respond(request)
    }
}
