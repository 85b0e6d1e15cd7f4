//! The headers that say who a client is. A rate limit may rely on one only where a key or token check has set it.

use std::collections::HashSet;
use std::sync::Arc;

use http::header::{AUTHORIZATION, COOKIE, HeaderMap, HeaderName};

use super::api_keys::{self, ApiKeyOptions, QueryRedactor};
use super::{forward, validator};
use crate::config::{EndpointConfig, ServiceConfig};
use crate::features::{Diagnostics, FeatureError};

/// The authentication of a whole configuration.
pub struct ServiceAuthentication {
    pub api_keys: Arc<ApiKeyOptions>,
    /// The headers in which clients send API keys.
    pub key_headers: Vec<HeaderName>,
    pub key_redactor: QueryRedactor,
    /// The headers in which clients send tokens.
    pub token_headers: HashSet<HeaderName>,
    /// The headers that the check of any endpoint sets.
    identity_headers: Vec<HeaderName>,
}

impl ServiceAuthentication {
    pub fn new(service: &ServiceConfig) -> Result<Self, FeatureError> {
        let mut diagnostics = Diagnostics::default();
        let options = service.extra.get(api_keys::NAMESPACE);
        let options = options.map(|it| ApiKeyOptions::parse(it, &mut diagnostics));
        diagnostics
            .ensure_no_errors()
            .map_err(|reason| FeatureError {
                namespace: api_keys::NAMESPACE,
                reason,
            })?;
        let api_keys = Arc::new(options.unwrap_or_default());
        let (key_headers, key_redactor) = api_keys.sources(service);
        let claims = service.endpoints.iter().flat_map(headers_set_by_checks);
        let mut identity_headers: Vec<_> = claims
            .chain(api_keys.propagated_headers().cloned())
            .collect();
        identity_headers.sort_unstable_by(|a, b| a.as_str().cmp(b.as_str()));
        identity_headers.dedup();
        Ok(Self {
            api_keys,
            key_headers,
            key_redactor,
            token_headers: service
                .endpoints
                .iter()
                .filter_map(validator::token_header)
                .collect(),
            identity_headers,
        })
    }

    /// The headers that may contain an API key. Some repeat a URL, and with it a key in the query.
    pub fn headers_with_keys(&self) -> impl Iterator<Item = String> {
        let with_url = [
            "referer",
            "x-forwarded-uri",
            "x-original-uri",
            "x-original-url",
        ];
        let with_url = with_url
            .into_iter()
            .filter(|_| !self.key_redactor.is_empty());
        self.key_headers
            .iter()
            .map(HeaderName::as_str)
            .chain(with_url)
            .map(str::to_owned)
    }

    pub fn is_identity_header(&self, name: &HeaderName) -> bool {
        self.identity_headers.contains(name)
    }

    /// Whether other endpoints set this header and `endpoint` does not, so that there it comes from the client.
    pub fn is_forgeable(&self, name: &HeaderName, endpoint: Option<&EndpointConfig>) -> bool {
        let sets_header = |it: &EndpointConfig| {
            let sets_role = self
                .api_keys
                .propagated_headers()
                .any(|header| header == name)
                && it.extra.get(api_keys::NAMESPACE).is_some();
            sets_role || headers_set_by_checks(it).contains(name)
        };
        self.is_identity_header(name) && !endpoint.is_some_and(sets_header)
    }
}

/// The headers that an endpoint fills from a token or from its authentication service. Credentials
/// that the service exchanges are left out, because elsewhere they still identify their client.
fn headers_set_by_checks(endpoint: &EndpointConfig) -> Vec<HeaderName> {
    let mut headers = forward::response_headers(endpoint);
    headers.retain(|name| ![AUTHORIZATION, COOKIE].contains(name));
    headers.extend(validator::claim_headers(endpoint));
    headers
}

/// Removes a header with any punctuation in the place of its hyphens, because CGI, PHP and WSGI backends read `X_Role` or
/// `X.Role` as `X-Role`.
pub fn remove_in_any_spelling(headers: &mut HeaderMap, name: &HeaderName) {
    let normalized = |byte: u8| {
        if byte.is_ascii_alphanumeric() {
            byte
        } else {
            b'-'
        }
    };
    let name = name.as_str();
    let spellings = headers.keys().filter(|it| {
        let other = it.as_str();
        other.len() == name.len()
            && other
                .bytes()
                .map(normalized)
                .eq(name.bytes().map(normalized))
    });
    for spelling in spellings.cloned().collect::<Vec<_>>() {
        headers.remove(spelling);
    }
}
