//! `qos/http-cache`: stores a backend's responses by the rules of RFC 9111 for a shared cache.
//!
//! The cache sits in the HTTP client, just above the network, where a response still has its headers.

mod cache_control;
mod interceptor;
mod response;

use std::hash::BuildHasher as _;
use std::sync::atomic::{AtomicU32, Ordering::SeqCst};
use std::sync::{Arc, OnceLock};

use http::header::{self, HeaderMap, HeaderName};
use http::{Method, Uri};
use serde_json::Value;

pub use self::cache_control::has_directive;
pub use self::interceptor::{CacheInterceptor, ServedByCache};
pub use self::response::{CacheFreshness, CachedResponse, CredentialSource};
use crate::base::cache_budget::{BudgetedCache, CACHE_BUDGET};
use crate::config::{BackendConfig, ServiceConfig};
use crate::features::auth::{forward, validator};
use crate::features::modifier::lua;
use crate::features::{BuildContext, Diagnostics, RetainedLayerStates};

pub const NAMESPACE: &str = "qos/http-cache";

/// The capacity of a cache without a configured size. KrakenD lets such a cache grow until memory runs out.
const DEFAULT_MAX_BYTES: u64 = 256 * 1024 * 1024;
/// URLs share these counters by their hash. A collision only keeps one response from being stored.
const INVALIDATION_COUNTERS: usize = 1_024;
/// These namespaces can add credentials to a backend's requests, so backends share responses only if they configure them
/// identically.
const MODIFIERS: [&str; 3] = [
    "modifier/martian",
    "modifier/lua-backend",
    "auth/client-credentials",
];
/// The headers that can identify a client on any endpoint.
const CREDENTIAL_HEADERS: [&str; 3] = ["authorization", "cookie", "x-api-key"];

pub fn check(options: &Value, diagnostics: &mut Diagnostics) {
    for name in ["max_size", "max_items"] {
        let number = options.get(name);
        if number.is_some_and(|number| number.as_u64().is_none()) {
            let message = format!("{name} must be a whole number; otherwise it has no effect");
            diagnostics.warn(format!("/{name}"), message);
        }
    }
    if options
        .get("shared")
        .is_some_and(|shared| !shared.is_boolean())
    {
        let message = "shared must be true or false; otherwise the backend gets its own cache";
        diagnostics.warn("/shared", message);
    }
}

/// The caches that the backends of a configuration have in common.
#[derive(Default)]
pub struct SharedCaches {
    default_sized: OnceLock<Arc<HttpCache>>,
    sized: OnceLock<Arc<HttpCache>>,
}

impl SharedCaches {
    /// Returns the shared caches, which are retained across configurations while all endpoints that use them are unchanged.
    pub fn for_config(config: &ServiceConfig, states: &RetainedLayerStates) -> Arc<Self> {
        let shares = |it: &BackendConfig| it.extra.get(NAMESPACE).is_some_and(is_shared);
        let users = config.endpoints.iter();
        let users: Vec<_> = users.filter(|it| it.backends.iter().any(shares)).collect();
        states.reuse_or_create((users, &config.transport), Self::default)
    }
}

fn is_shared(options: &Value) -> bool {
    options.get("shared").and_then(Value::as_bool) == Some(true)
}

/// Returns the cache of the backend that is being built, if it has one. An unshared cache is retained while the endpoint is
/// unchanged.
pub fn backend_cache(context: &BuildContext<'_>) -> Option<BackendCache> {
    let credentials = match context.backend?.extra.get("auth/client-credentials") {
        Some(_) => CredentialSource::Gateway,
        None => CredentialSource::Client,
    };
    let store = store(context)?;
    let mut identity_headers = validator::token_headers(context.endpoint?);
    if let Some(options) = forward::options_of(context.endpoint?) {
        identity_headers.extend(options.request_headers);
        identity_headers.extend(options.response_headers);
    }
    identity_headers.extend(CREDENTIAL_HEADERS.map(HeaderName::from_static));
    identity_headers.extend(
        context
            .auth
            .key_headers
            .iter()
            .chain(context.auth.api_keys.propagated_headers())
            .cloned(),
    );
    identity_headers.sort_by(|a, b| a.as_str().cmp(b.as_str()));
    identity_headers.dedup();
    let extra = &context.backend?.extra;
    let modifiers = MODIFIERS.map(|it| extra.get(it));
    let scripts = extra.get("modifier/lua-backend").map(lua::sources_hash);
    Some(BackendCache {
        store,
        credentials,
        scope: format!("{modifiers:?}{scripts:?}{identity_headers:?}").into(),
        identity_headers: identity_headers.into(),
    })
}

fn store(context: &BuildContext<'_>) -> Option<Arc<HttpCache>> {
    let options = context.backend?.extra.get(NAMESPACE)?;
    let number = |name: &str| options.get(name).and_then(Value::as_u64).unwrap_or(0);
    let size = Some((number("max_size"), number("max_items")));
    // As in KrakenD, the limits apply only if both `max_size` and `max_items` are set.
    let size = size.filter(|(bytes, items)| *bytes > 0 && *items > 0);
    if !is_shared(options) {
        let settings = (context.endpoint, &context.service.transport);
        return Some(
            context
                .states
                .reuse_or_create(settings, || HttpCache::new(size)),
        );
    }
    let shared = if size.is_some() {
        &context.caches.sized
    } else {
        &context.caches.default_sized
    };
    Some(
        shared
            .get_or_init(|| Arc::new(HttpCache::new(size)))
            .clone(),
    )
}

/// A backend's access to a cache, which it may share with others.
#[derive(Clone)]
pub struct BackendCache {
    pub store: Arc<HttpCache>,
    pub credentials: CredentialSource,
    /// Identifies the backend's [`MODIFIERS`], script files and `identity_headers`. A backend gets only the responses that were stored with the
    /// same scope.
    pub scope: Arc<str>,
    /// The request headers that can identify the client to the backend.
    pub identity_headers: Arc<[HeaderName]>,
}

/// Cached responses, keyed by method and URL.
pub struct HttpCache {
    responses: Arc<BudgetedCache<String, Arc<CachedResponse>>>,
    invalidations: Box<[AtomicU32]>,
}

/// A request's key, and the count of its invalidations before the request was sent.
pub struct CacheKey {
    text: String,
    invalidations: u32,
}

impl HttpCache {
    fn new(size: Option<(u64, u64)>) -> Self {
        let (max_bytes, max_items) = size.unwrap_or((DEFAULT_MAX_BYTES, DEFAULT_MAX_BYTES));
        HttpCache {
            responses: BudgetedCache::new(&CACHE_BUDGET, max_bytes, max_items),
            invalidations: (0..INVALIDATION_COUNTERS)
                .map(|_| AtomicU32::new(0))
                .collect(),
        }
    }

    /// `None` for a request that bypasses the cache.
    pub fn key(&self, method: &Method, uri: &Uri, headers: &HeaderMap) -> Option<CacheKey> {
        let is_read = matches!(*method, Method::GET | Method::HEAD);
        let is_whole = !headers.contains_key(header::RANGE);
        let text = (is_read && is_whole).then(|| format!("{method} {uri}"))?;
        let invalidations = self.invalidations(&text).load(SeqCst);
        Some(CacheKey {
            text,
            invalidations,
        })
    }

    fn invalidations(&self, key: &str) -> &AtomicU32 {
        &self.invalidations
            [rustc_hash::FxBuildHasher.hash_one(key) as usize % INVALIDATION_COUNTERS]
    }

    pub fn get(&self, key: &CacheKey, request: &HeaderMap) -> Option<Arc<CachedResponse>> {
        self.responses
            .get(&key.text)
            .filter(|it| it.matches(request))
    }

    pub fn remove(&self, key: &CacheKey) {
        self.responses.remove(&key.text);
    }

    /// Removes the responses of a resource that a request has changed (RFC 9111, 4.4).
    pub fn invalidate(&self, uri: &Uri) {
        let keys = [Method::GET, Method::HEAD].map(|it| self.key(&it, uri, &HeaderMap::new()));
        for key in keys.iter().flatten() {
            self.invalidations(&key.text).fetch_add(1, SeqCst);
            self.remove(key);
        }
    }

    /// Stores a response, unless a write invalidated its key after the request was sent.
    pub fn insert(&self, key: CacheKey, response: Arc<CachedResponse>) {
        let is_current = || self.invalidations(&key.text).load(SeqCst) == key.invalidations;
        if is_current() {
            let bytes = key.text.len() + response.size();
            self.responses.insert(key.text.clone(), response, bytes);
            // Another core may have invalidated the key in between.
            if !is_current() {
                self.remove(&key);
            }
        }
    }

    /// Whether a body of this length can be stored.
    pub fn has_room(&self, bytes: usize) -> bool {
        self.responses.has_room(bytes)
    }
}

#[cfg(test)]
mod tests {
    use http::StatusCode;

    use super::*;

    fn key(cache: &HttpCache, number: u32) -> CacheKey {
        let uri = format!("/{number}").parse().unwrap();
        cache.key(&Method::GET, &uri, &HeaderMap::new()).unwrap()
    }

    fn response() -> Arc<CachedResponse> {
        let none = HeaderMap::new();
        CachedResponse::new(&none, StatusCode::OK, &none, CredentialSource::Client).into()
    }

    #[test]
    fn a_cache_holds_as_many_as_it_should() {
        let cache = HttpCache::new(Some((10_000, 5)));
        for number in 0..50 {
            cache.insert(key(&cache, number), response());
        }
        assert_eq!(cache.responses.entry_count(), 5);
        assert!(cache.get(&key(&cache, 49), &HeaderMap::new()).is_some());
    }

    #[test]
    fn a_response_whose_request_a_write_has_overtaken_is_not_stored() {
        let cache = HttpCache::new(None);
        let overtaken = key(&cache, 1);
        cache.invalidate(&Uri::from_static("/1"));
        cache.insert(overtaken, response());
        assert_eq!(cache.responses.entry_count(), 0);
        cache.insert(key(&cache, 1), response());
        assert_eq!(cache.responses.entry_count(), 1);
    }
}
