//! Sends backend requests through the backend's HTTP cache.

use std::sync::Arc;
use std::time::SystemTime;

use bytes::Bytes;
use futures::FutureExt as _;
use futures::future::BoxFuture;
use http::{HeaderMap, Response, StatusCode};
use hyper::body::Body as _;

use crate::features::qos::http_cache::{
    BackendCache, CacheFreshness, CacheKey, CachedResponse, HttpCache, has_directive,
};
use crate::protocol::body_buffer::BodyBuffer;
use crate::protocol::content_coding;
use crate::upstream::client::{
    BackendBody, BackendCallError, BodyObserver, ClientBody, HttpClient, RequestHop,
    RequestInterceptor, is_gzip,
};

/// Marks a response that the cache produced, and which therefore says nothing about the health of the backend's host.
#[derive(Clone, Copy, Debug)]
pub struct ServedByCache;

pub struct CacheInterceptor {
    pub cache: BackendCache,
    pub next: HttpClient,
}

impl RequestInterceptor for CacheInterceptor {
    fn send<'h>(
        &'h self,
        hop: &'h mut RequestHop,
        body: ClientBody,
    ) -> BoxFuture<'h, Result<Response<BackendBody>, BackendCallError>> {
        self.send_cached(&self.cache, hop, body).boxed()
    }
}

impl CacheInterceptor {
    /// Returns a cached response if there is a usable one.
    async fn send_cached(
        &self,
        cache: &BackendCache,
        hop: &mut RequestHop,
        body: ClientBody,
    ) -> Result<Response<BackendBody>, BackendCallError> {
        let Some(key) = cache.store.key(&hop.method, &hop.uri, &hop.headers) else {
            let response = self.next.dispatch(hop, body).await?;
            if !hop.method.is_safe() && response.status().as_u16() < 400 {
                cache.store.invalidate(&hop.uri);
            }
            return Ok(response);
        };
        let cached = cache.store.get(&key, &hop.headers);
        let cached = cached.filter(|it| it.scope == cache.scope);
        let (memory, cached) = cached.and_then(|it| Some((it.reserve_body()?, it))).unzip();
        let response = self.reuse_or_send(cache, key, cached, hop, body).await?;
        Ok(response.map(|body| match (body, memory) {
            (BackendBody::Cached(Some(data)), Some(memory)) => {
                BackendBody::Cached(Some(memory.attach_shared(data)))
            }
            (body, _) => body,
        }))
    }

    async fn reuse_or_send(
        &self,
        cache: &BackendCache,
        key: CacheKey,
        cached: Option<Arc<CachedResponse>>,
        hop: &mut RequestHop,
        body: ClientBody,
    ) -> Result<Response<BackendBody>, BackendCallError> {
        let now = SystemTime::now();
        let cached = cached.map(|it| (it.freshness(&hop.headers, now), it));
        let stale = match cached {
            Some((CacheFreshness::Fresh, it)) => return Ok(without_validation(&it, now)),
            Some((CacheFreshness::Stale, it)) => Some(it),
            Some((CacheFreshness::Bypass, _)) | None => None,
        };
        if has_directive(&hop.headers, "only-if-cached") {
            let mut response = Response::new(BackendBody::Cached(None));
            *response.status_mut() = StatusCode::GATEWAY_TIMEOUT;
            response.extensions_mut().insert(ServedByCache);
            return Ok(response);
        }
        let Some(stale) = stale else {
            let response = self.next.dispatch(hop, body).await?;
            return Ok(store(cache, key, &hop.headers, response));
        };
        let unconditional = hop.headers.clone();
        stale.add_validators(&mut hop.headers);
        let result = self.next.dispatch(hop, body).await;
        hop.headers = unconditional;
        let has_failed = !result
            .as_ref()
            .is_ok_and(|it| !it.status().is_server_error());
        if has_failed && stale.is_usable_on_error(&hop.headers, now) {
            return Ok(without_validation(&stale, now));
        }
        let mut response = result?;
        if response.status() == StatusCode::NOT_MODIFIED {
            // The revalidated response must pass the same checks as a new one before it is stored: the 304 may set a cookie, or
            // make it private.
            response = from_cache(&stale, stale.validated_headers(response.headers()));
        }
        Ok(store(cache, key, &hop.headers, response))
    }
}

fn without_validation(cached: &CachedResponse, now: SystemTime) -> Response<BackendBody> {
    let mut response = from_cache(cached, cached.headers_at(now));
    response.extensions_mut().insert(ServedByCache);
    response
}

fn from_cache(cached: &CachedResponse, headers: HeaderMap) -> Response<BackendBody> {
    let body = Some(cached.body.clone()).filter(|body| !body.is_empty());
    let mut response = Response::new(BackendBody::Cached(body));
    *response.status_mut() = cached.status;
    *response.headers_mut() = headers;
    response
}

/// Stores a cacheable response once its whole body has been streamed.
fn store(
    cache: &BackendCache,
    key: CacheKey,
    request: &HeaderMap,
    response: Response<BackendBody>,
) -> Response<BackendBody> {
    let (mut parts, mut body) = response.into_parts();
    // Do not decompress or cache this response: range requests bypass the cache and return compressed bytes, and many clients
    // resume a download without comparing validators.
    if is_gzip(&parts.headers) && content_coding::offers_ranges(&parts.headers) {
        cache.store.remove(&key);
        return Response::from_parts(parts, body);
    }
    // The body is stored decompressed, so that it can be served to every client.
    if is_gzip(&parts.headers) {
        content_coding::mark_decompressed(&mut parts.headers);
        body = body.decompressed();
    }
    if !CachedResponse::is_storable(request, parts.status, &parts.headers, cache.credentials) {
        cache.store.remove(&key);
        return Response::from_parts(parts, body);
    }
    let mut entry = CachedResponse::new(request, parts.status, &parts.headers, cache.credentials);
    entry.scope = cache.scope.clone();
    entry.vary_by_identity(request, &cache.identity_headers);
    if let BackendBody::Cached(Some(validated)) = &body {
        entry.body = validated.clone();
    }
    if !entry.body.is_empty() || body.is_end_stream() {
        cache.store.insert(key, Arc::new(entry));
        return Response::from_parts(parts, body);
    }
    let recorder = BodyRecorder {
        cache: cache.store.clone(),
        pending: Some((key, entry, BodyBuffer::default())),
    };
    Response::from_parts(parts, body.observed(Box::new(recorder)))
}

/// Copies a body for the cache while it streams.
struct BodyRecorder {
    cache: Arc<HttpCache>,
    /// The cache entry under construction. `None` once it is stored, or if there is no memory to spare for it.
    pending: Option<(CacheKey, CachedResponse, BodyBuffer)>,
}

impl BodyObserver for BodyRecorder {
    fn on_data(&mut self, data: &Bytes) {
        if let Some((_, _, body)) = &mut self.pending
            && (!self.cache.has_room(body.as_slice().len() + data.len())
                || !body.has_spare_room(data.len())
                || body.push(data).is_err())
        {
            self.pending = None;
        }
    }

    fn on_end(&mut self, is_complete: bool) {
        if let Some((key, mut entry, body)) = self.pending.take().filter(|_| is_complete) {
            // The copy has no spare capacity, and counts against the cache instead of the budget.
            entry.body = Bytes::copy_from_slice(body.as_slice());
            self.cache.insert(key, Arc::new(entry));
        }
    }
}

impl std::fmt::Debug for BodyRecorder {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("BodyRecorder").finish_non_exhaustive()
    }
}
