//! A cached response, and the rules for storing and reusing it.

use std::sync::{Arc, Weak};
use std::time::{Duration, SystemTime};

use bytes::Bytes;
use http::StatusCode;
use http::header::{self, HeaderMap, HeaderName, HeaderValue};
use parking_lot::Mutex;

use super::cache_control::{directive, has_directive, parse_seconds, seconds};
use crate::base::memory_budget::{MemoryReservation, UNCOUNTED_BYTES};
use crate::protocol::content_coding;
use crate::protocol::header_values::{self, detached};

/// Estimated memory overhead of an entry and of each of its headers, in addition to their bytes.
const ENTRY_OVERHEAD_BYTES: usize = 300;
const HEADER_OVERHEAD_BYTES: usize = 150;
/// The statuses that may be stored without an explicit permission (RFC 9110, 15.1).
const CACHEABLE_BY_DEFAULT: [u16; 11] = [200, 203, 204, 300, 301, 308, 404, 405, 410, 414, 501];

/// Whether the `Authorization` header that a backend gets comes from the client or from the gateway.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CredentialSource {
    Client,
    /// The gateway's credentials are the same for all clients, so the responses are not private to one client.
    Gateway,
}

#[derive(Debug, PartialEq, Eq)]
pub enum CacheFreshness {
    Fresh,
    /// The cached response must be revalidated with the backend.
    Stale,
    /// The client demands a new response.
    Bypass,
}

/// A stored response. It owns all its data, because a slice of a received message head would keep that whole buffer alive without
/// being counted.
pub struct CachedResponse {
    pub status: StatusCode,
    headers: HeaderMap,
    pub body: Bytes,
    /// The scope of the backend that stored this response: see [`super::BackendCache::scope`].
    pub scope: Arc<str>,
    /// The request's values of the headers that the response depends on.
    varied: Vec<(HeaderName, Vec<HeaderValue>)>,
    received: SystemTime,
    /// The body's memory reservation, shared by all responses that are currently sending the body.
    in_use: Mutex<Weak<MemoryReservation>>,
}

impl CachedResponse {
    /// Whether a shared cache may store the response (RFC 9111, 3 and 3.5). Like nginx and Varnish, this cache also does not
    /// store responses that set cookies.
    pub fn is_storable(
        request: &HeaderMap,
        status: StatusCode,
        headers: &HeaderMap,
        credentials: CredentialSource,
    ) -> bool {
        let has_any = |names: &[&str]| names.iter().any(|it| has_directive(headers, it));
        let is_forbidden = has_directive(request, "no-store")
            || has_any(&["no-store", "private"])
            || headers.contains_key(header::SET_COOKIE)
            || header_values::is_event_stream(headers)
            || header_values::items(headers, header::VARY, b',').any(|it| it == b"*")
            || matches!(status.as_u16(), ..200 | 206 | 304 | 412);
        let is_personal = credentials == CredentialSource::Client
            && request.contains_key(header::AUTHORIZATION)
            && !has_any(&["public", "s-maxage", "must-revalidate"]);
        let is_permitted = CACHEABLE_BY_DEFAULT.contains(&status.as_u16())
            || has_any(&["public", "max-age", "s-maxage"])
            || headers.contains_key(header::EXPIRES);
        is_permitted && !is_forbidden && !is_personal
    }

    /// An entry with an empty body.
    pub fn new(
        request: &HeaderMap,
        status: StatusCode,
        headers: &HeaderMap,
        credentials: CredentialSource,
    ) -> Self {
        let names = header_values::items(headers, header::VARY, b',');
        let names = names.filter_map(|name| HeaderName::from_bytes(name).ok());
        // Another backend of a shared cache may call the same URL without these credentials.
        let implied = (credentials == CredentialSource::Gateway).then_some(header::AUTHORIZATION);
        let varied = names.chain(implied).map(|it| with_values(it, request));
        let headers = headers.iter();
        Self {
            status,
            headers: headers
                .map(|(name, it)| (name.clone(), detached(it)))
                .collect(),
            body: Bytes::new(),
            scope: Arc::default(),
            varied: varied.collect(),
            received: SystemTime::now(),
            in_use: Mutex::default(),
        }
    }

    /// Restricts the entry to requests with the same `Host`, which a modifier can set, and to the same client unless the response
    /// is marked as shareable. RFC 9111 requires that only for `Authorization`, but backends seldom know that a shared cache is
    /// in front of them.
    pub fn vary_by_identity(&mut self, request: &HeaderMap, identity_headers: &[HeaderName]) {
        let is_shared = ["public", "s-maxage"]
            .iter()
            .any(|it| has_directive(&self.headers, it));
        let identity = identity_headers.iter().filter(|_| !is_shared).cloned();
        self.varied.extend(
            identity
                .chain([header::HOST])
                .map(|it| with_values(it, request)),
        );
    }

    /// Counts the body against the buffer budget, once for all its clients: they keep it in memory even if the cache evicts it.
    /// `None` if there is no memory to spare.
    pub fn reserve_body(&self) -> Option<Arc<MemoryReservation>> {
        let mut in_use = self.in_use.lock();
        in_use.upgrade().or_else(|| {
            let bytes = self.body.len();
            if bytes > UNCOUNTED_BYTES && !MemoryReservation::default().has_spare_room(bytes) {
                return None;
            }
            let reservation = Arc::new(MemoryReservation::try_new(bytes).ok()?);
            *in_use = Arc::downgrade(&reservation);
            Some(reservation)
        })
    }

    /// Returns the stored headers, updated with those of a 304 response.
    pub fn validated_headers(&self, not_modified: &HeaderMap) -> HeaderMap {
        let mut updates = not_modified.clone();
        // The stored body may have been decompressed, so ignore headers that describe the encoded bytes.
        content_coding::remove_byte_references(&mut updates);
        if self
            .headers
            .get(header::ETAG)
            .is_some_and(content_coding::is_weak)
        {
            updates.remove(header::ETAG);
        }
        let mut headers = self.headers.clone();
        headers.remove(header::AGE);
        headers.extend(updates);
        headers
    }

    /// Returns the headers for a cache hit, with the current `Age`.
    pub fn headers_at(&self, now: SystemTime) -> HeaderMap {
        let mut headers = self.headers.clone();
        headers.insert(header::AGE, self.age(now).as_secs().into());
        headers
    }

    pub(super) fn matches(&self, request: &HeaderMap) -> bool {
        let mut varied = self.varied.iter();
        varied.all(|(name, values)| request.get_all(name).iter().eq(values))
    }

    pub(super) fn size(&self) -> usize {
        let varied = self.varied.iter();
        let varied = varied.flat_map(|(name, values)| values.iter().map(move |it| (name, it)));
        let headers = self.headers.iter().chain(varied);
        let sizes =
            headers.map(|(name, it)| HEADER_OVERHEAD_BYTES + name.as_str().len() + it.len());
        ENTRY_OVERHEAD_BYTES + sizes.sum::<usize>() + self.body.len()
    }

    /// Decides whether this response can be served for a request without calling the backend.
    pub fn freshness(&self, request: &HeaderMap, now: SystemTime) -> CacheFreshness {
        if has_directive(request, "no-cache") {
            return CacheFreshness::Bypass;
        }
        let age = self.age(now);
        let is_too_old = seconds(request, "max-age").is_some_and(|it| age >= it);
        let tolerated = match directive(request, "max-stale") {
            Some(_) if self.must_revalidate() || !self.was_ever_fresh() => Duration::ZERO,
            Some(b"") => Duration::MAX,
            argument => argument.map(parse_seconds).unwrap_or_default(),
        };
        let needed = age.saturating_add(seconds(request, "min-fresh").unwrap_or_default());
        let is_fresh = self.lifetime().saturating_add(tolerated) > needed;
        if is_fresh && !is_too_old && !has_directive(&self.headers, "no-cache") {
            CacheFreshness::Fresh
        } else {
            CacheFreshness::Stale
        }
    }

    /// Whether this response may be served when the backend fails (`stale-if-error`, RFC 5861).
    pub fn is_usable_on_error(&self, request: &HeaderMap, now: SystemTime) -> bool {
        let tolerates = |headers| {
            directive(headers, "stale-if-error").is_some_and(|it| {
                it.is_empty() || self.lifetime().saturating_add(parse_seconds(it)) > self.age(now)
            })
        };
        !self.must_revalidate()
            && ((self.was_ever_fresh() && tolerates(request)) || tolerates(&self.headers))
    }

    /// Makes the request conditional on a change of this response.
    pub fn add_validators(&self, request: &mut HeaderMap) {
        for (validator, condition) in [
            (header::ETAG, header::IF_NONE_MATCH),
            (header::LAST_MODIFIED, header::IF_MODIFIED_SINCE),
        ] {
            // A 304 to the client's own condition would not be about this response.
            request.remove(&condition);
            if let Some(value) = self.headers.get(validator) {
                request.insert(condition, value.clone());
            }
        }
    }

    /// If the response was never fresh, the backend never allowed it to be shared, and a client's directive must not override
    /// that.
    fn was_ever_fresh(&self) -> bool {
        !self.lifetime().is_zero()
    }

    fn must_revalidate(&self) -> bool {
        let names = [
            "no-cache",
            "must-revalidate",
            "proxy-revalidate",
            "s-maxage",
        ];
        names.iter().any(|it| has_directive(&self.headers, it))
    }

    /// As in KrakenD, a response without a `Date` is never fresh.
    fn lifetime(&self) -> Duration {
        let Some(date) = self.date(header::DATE) else {
            return Duration::ZERO;
        };
        seconds(&self.headers, "s-maxage")
            .or_else(|| seconds(&self.headers, "max-age"))
            .or_else(|| self.date(header::EXPIRES)?.duration_since(date).ok())
            .unwrap_or_default()
    }

    /// The response's current age (RFC 9111, 4.2.3).
    fn age(&self, now: SystemTime) -> Duration {
        let since = |time| now.duration_since(time).unwrap_or_default();
        let upstream = header_values::items(&self.headers, header::AGE, b',').next();
        let upstream = upstream.map(parse_seconds).unwrap_or_default();
        let apparent = self.date(header::DATE).map(since).unwrap_or_default();
        apparent.max(upstream.saturating_add(since(self.received)))
    }

    fn date(&self, name: HeaderName) -> Option<SystemTime> {
        httpdate::parse_http_date(&header_values::first_text(&self.headers, name)).ok()
    }
}

fn with_values(name: HeaderName, request: &HeaderMap) -> (HeaderName, Vec<HeaderValue>) {
    let values = request.get_all(&name).iter().map(detached).collect();
    (name, values)
}

#[cfg(test)]
mod tests {
    use std::time::UNIX_EPOCH;

    use super::CacheFreshness::{Bypass, Fresh, Stale};
    use super::CredentialSource::{Client, Gateway};
    use super::*;

    /// Parses header lines that are separated by `|`. A line without a name is a `Cache-Control` value.
    fn headers(lines: &str) -> HeaderMap {
        let lines = lines.split('|').filter(|it| !it.is_empty()).map(|line| {
            let (name, value) = line.split_once(": ").unwrap_or(("cache-control", line));
            let value = HeaderValue::from_bytes(value.as_bytes());
            (name.parse().expect("a name"), value.expect("a value"))
        });
        lines
            .collect::<Vec<(HeaderName, HeaderValue)>>()
            .into_iter()
            .collect()
    }

    /// A response that is 30 seconds old at the returned time.
    fn aged(lines: &str) -> (CachedResponse, SystemTime) {
        let lines = headers(&format!("{lines}|date: Thu, 01 Jan 1970 00:01:00 GMT"));
        let response = CachedResponse::new(&HeaderMap::new(), StatusCode::OK, &lines, Client);
        (response, UNIX_EPOCH + Duration::from_secs(90))
    }

    #[test]
    fn no_response_is_stored_that_may_belong_to_one_client() {
        let login = "authorization: alice";
        for (request, status, response, credentials, expected) in [
            ("", 200, "max-age=9", Client, true),
            ("", 200, "max-age=9|Private", Client, false),
            ("", 200, "private=\"x\", city=Zürich", Client, false),
            ("", 200, "public|set-cookie: s=1", Client, false),
            ("", 200, "max-age=9|vary: a, *", Client, false),
            ("", 200, "content-type: text/event-stream", Client, false),
            ("", 200, "no-store", Client, false),
            ("no-store", 200, "max-age=9", Client, false),
            ("", 304, "max-age=9", Client, false),
            ("", 500, "", Client, false),
            ("", 500, "max-age=9", Client, true),
            (login, 200, "max-age=9", Client, false),
            (login, 200, "public, max-age=9", Client, true),
            (login, 200, "s-maxage=9", Client, true),
            (login, 200, "max-age=9", Gateway, true),
        ] {
            let status = StatusCode::from_u16(status).expect("a status");
            let (sent, received) = (headers(request), headers(response));
            let found = CachedResponse::is_storable(&sent, status, &received, credentials);
            assert_eq!(found, expected, "{request} {status} {response}");
        }
    }

    #[test]
    fn a_response_is_fresh_as_long_as_both_sides_allow() {
        let expires = "expires: Thu, 01 Jan 1970 00:01:30 GMT";
        for (response, request, expected) in [
            ("public, Max-Age=\"31\"", "", Fresh),
            ("max-age=30", "", Stale),
            ("", "", Stale),
            ("", "only-if-cached", Stale),
            (expires, "max-stale=1", Fresh),
            (expires, "", Stale),
            ("max-age=90", "no-cache", Bypass),
            ("max-age=90", "max-age=9", Stale),
            ("max-age=9", "max-age=90", Stale),
            ("max-age=90", "min-fresh=70", Stale),
            ("max-age=9", "max-stale", Fresh),
            ("", "max-stale", Stale),
            ("max-age=0", "max-stale=90", Stale),
            ("max-age=9, must-revalidate", "max-stale", Stale),
            ("max-age=90|no-cache", "", Stale),
            ("max-age=90, s-maxage=9", "", Stale),
            ("max-age=90|age: 90", "", Stale),
        ] {
            let (cached, now) = aged(response);
            let found = cached.freshness(&headers(request), now);
            assert_eq!(found, expected, "{response}; {request}");
        }
    }

    #[test]
    fn a_stale_response_hides_an_error_only_where_that_is_allowed() {
        for (response, expected) in [
            ("max-age=20, stale-if-error=20", true),
            ("max-age=5, stale-if-error=20", false),
            ("stale-if-error=90, must-revalidate", false),
            ("max-age=20", false),
        ] {
            let (cached, now) = aged(response);
            let found = cached.is_usable_on_error(&HeaderMap::new(), now);
            assert_eq!(found, expected, "{response}");
        }
    }

    #[test]
    fn a_client_s_stale_if_error_gets_no_response_that_was_never_fresh() {
        for (response, expected) in [("max-age=9", true), ("", false)] {
            let (cached, now) = aged(response);
            let found = cached.is_usable_on_error(&headers("stale-if-error=90"), now);
            assert_eq!(found, expected, "{response}");
        }
    }

    #[test]
    fn a_response_is_only_for_requests_with_the_headers_that_it_depends_on() {
        let request = "accept-language: en|authorization: gateway";
        let vary = headers("vary: Accept, accept-language");
        let cached = CachedResponse::new(&headers(request), StatusCode::OK, &vary, Gateway);
        assert!(cached.matches(&headers(request)));
        for other in [
            "accept-language: en",
            &format!("{request}|accept-language: de"),
        ] {
            assert!(!cached.matches(&headers(other)), "{other}");
        }
    }

    #[test]
    fn an_entry_keeps_no_head_alive() {
        let head = Bytes::from("accept".to_owned());
        let value = HeaderValue::from_maybe_shared(head.clone()).expect("a value");
        let lines: HeaderMap = [(header::VARY, value.clone()), (header::ACCEPT, value)]
            .into_iter()
            .collect();
        let cached = CachedResponse::new(&lines, StatusCode::OK, &lines, Client);
        drop(lines);
        assert!(head.is_unique() && cached.varied.len() == 1);
    }
}
