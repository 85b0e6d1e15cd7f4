//! `qos/http-cache`: keeps a backend's answers as long as their headers allow.
//!
//! The cache stands between the calls and the network, where an answer still has its headers: see `engine::client`.

use std::sync::{Arc, OnceLock};
use std::time::{Duration, SystemTime};

use bytes::Bytes;
use http::header::{self, HeaderMap, HeaderName, HeaderValue};
use http::{Method, StatusCode, Uri};
use quick_cache::Weighter;
use quick_cache::sync::Cache;
use serde_json::Value;

use super::{Notes, Place, RetainedStates};
use crate::config::{Backend, ServiceConfig};

pub const NAMESPACE: &str = "qos/http-cache";

/// Of a cache without a size of its own, which KrakenD lets grow until memory ends.
const MAX_BYTES: u64 = 256 * 1024 * 1024;

pub fn check(options: &Value, notes: &mut Notes) {
    for name in ["max_size", "max_items"] {
        let number = options.get(name);
        if number.is_some_and(|number| number.as_u64().is_none()) {
            let message = format!("{name} must be a whole number; otherwise it has no effect");
            notes.warn(format!("/{name}"), message);
        }
    }
    if options
        .get("shared")
        .is_some_and(|shared| !shared.is_boolean())
    {
        let message = "shared must be true or false; otherwise the backend gets its own cache";
        notes.warn("/shared", message);
    }
}

/// The caches that the backends of a configuration have in common.
#[derive(Default)]
pub struct SharedCaches {
    plain: OnceLock<Arc<HttpCache>>,
    sized: OnceLock<Arc<HttpCache>>,
}

impl SharedCaches {
    /// They last for as long as all endpoints that use them stay the same.
    pub fn of(config: &ServiceConfig, states: &RetainedStates) -> Arc<Self> {
        let shares = |it: &Backend| it.extra.get(NAMESPACE).is_some_and(is_shared);
        let users = config.endpoints.iter();
        let users: Vec<_> = users.filter(|it| it.backends.iter().any(shares)).collect();
        states.take((users, &config.transport), Self::default)
    }
}

fn is_shared(options: &Value) -> bool {
    options.get("shared").and_then(Value::as_bool) == Some(true)
}

/// The cache of the backend that is being built, if it has one. Its own lasts for as long as the endpoint stays the same.
pub fn cache(place: &Place<'_>) -> Option<Arc<HttpCache>> {
    let options = place.backend?.extra.get(NAMESPACE)?;
    let number = |name: &str| options.get(name).and_then(Value::as_u64).unwrap_or(0);
    let size = Some((number("max_size"), number("max_items")));
    // As with KrakenD, one of them alone is no bound.
    let size = size.filter(|(bytes, items)| *bytes > 0 && *items > 0);
    if !is_shared(options) {
        let settings = (place.endpoint, &place.service.transport);
        return Some(place.states.take(settings, || HttpCache::new(size)));
    }
    let shared = if size.is_some() {
        &place.caches.sized
    } else {
        &place.caches.plain
    };
    Some(
        shared
            .get_or_init(|| Arc::new(HttpCache::new(size)))
            .clone(),
    )
}

/// Answers by what was asked.
pub struct HttpCache {
    kept: Cache<String, Arc<Kept>, Weight>,
    max_bytes: u64,
}

/// In bytes, of which each answer counts for so many at least: that bounds their number.
#[derive(Clone)]
struct Weight(u64);

impl Weighter<String, Arc<Kept>> for Weight {
    fn weight(&self, key: &String, kept: &Arc<Kept>) -> u64 {
        ((key.len() + kept.size()) as u64).max(self.0)
    }
}

/// An answer.
pub struct Kept {
    pub status: StatusCode,
    pub headers: HeaderMap,
    pub body: Bytes,
    /// What the request had in the headers that the answer depends on.
    varied: Vec<(HeaderName, Option<HeaderValue>)>,
}

#[derive(Debug, PartialEq, Eq)]
pub enum Freshness {
    Fresh,
    /// It may still be good: the backend is asked.
    Stale,
    /// The client wants a new one.
    Unwanted,
}

impl HttpCache {
    fn new(size: Option<(u64, u64)>) -> Self {
        let (max_bytes, max_items) = size.unwrap_or((MAX_BYTES, MAX_BYTES));
        let weight = Weight((max_bytes / max_items).max(1));
        HttpCache {
            // Whoever expects more than one gets a cache in parts, none of which takes a large answer.
            kept: Cache::with_weighter(1, max_bytes, weight),
            max_bytes,
        }
    }

    /// Under which name an answer is kept; `None` where it is not.
    pub fn key(method: &Method, uri: &Uri, headers: &HeaderMap) -> Option<String> {
        let is_read = matches!(*method, Method::GET | Method::HEAD);
        let is_whole = !headers.contains_key(header::RANGE);
        (is_read && is_whole).then(|| format!("{method} {uri}"))
    }

    /// An answer to the same request.
    pub fn get(&self, key: &str, request: &HeaderMap) -> Option<Arc<Kept>> {
        let kept = self.kept.get(key)?;
        let mut varied = kept.varied.iter();
        let is_same = varied.all(|(name, value)| request.get(name) == value.as_ref());
        is_same.then_some(kept)
    }

    pub fn forget(&self, key: &str) {
        self.kept.remove(key);
    }

    pub fn keep(&self, key: String, kept: Arc<Kept>) {
        self.kept.insert(key, kept);
    }

    /// Whether a body of this length can be kept.
    pub fn has_room(&self, bytes: usize) -> bool {
        (bytes as u64) < self.max_bytes
    }
}

impl Kept {
    /// `None` where one side forbids it.
    pub fn new(request: &HeaderMap, status: StatusCode, headers: &HeaderMap) -> Option<Self> {
        let is_allowed = |headers| directive(headers, "no-store").is_none();
        if !is_allowed(request) || !is_allowed(headers) {
            return None;
        }
        let names = headers.get_all(header::VARY).iter();
        let names = names.flat_map(|line| line.as_bytes().split(|byte| *byte == b','));
        let names = names.filter_map(|name| HeaderName::from_bytes(name.trim_ascii()).ok());
        let varied = names.map(|name| {
            let value = request.get(&name).cloned();
            (name, value)
        });
        Some(Kept {
            varied: varied.collect(),
            status,
            headers: headers.clone(),
            body: Bytes::new(),
        })
    }

    /// The same after the backend has said that nothing changed.
    pub fn renewed(&self, headers: &HeaderMap) -> Self {
        let mut renewed = self.headers.clone();
        for name in headers.keys() {
            let is_of_body = [header::CONTENT_LENGTH, header::TRANSFER_ENCODING].contains(name);
            if !is_of_body {
                renewed.remove(name);
                for value in headers.get_all(name) {
                    renewed.append(name, value.clone());
                }
            }
        }
        Kept {
            status: self.status,
            headers: renewed,
            body: self.body.clone(),
            varied: self.varied.clone(),
        }
    }

    fn size(&self) -> usize {
        let headers = self.headers.iter();
        let headers: usize = headers
            .map(|(name, value)| name.as_str().len() + value.len())
            .sum();
        headers + self.body.len()
    }

    /// Whether it can be given for a request without asking the backend.
    pub fn freshness(&self, request: &HeaderMap, now: SystemTime) -> Freshness {
        if directive(request, "no-cache").is_some() {
            return Freshness::Unwanted;
        }
        if directive(&self.headers, "no-cache").is_some() {
            return Freshness::Stale;
        }
        if directive(request, "only-if-cached").is_some() {
            return Freshness::Fresh;
        }
        let Some(date) = self.date(header::DATE) else {
            return Freshness::Stale;
        };
        let lifetime = match seconds(&self.headers, "max-age") {
            Some(max_age) => max_age,
            None => {
                let expires = self.date(header::EXPIRES);
                let lifetime = expires.and_then(|expires| expires.duration_since(date).ok());
                lifetime.unwrap_or_default()
            }
        };
        let lifetime = seconds(request, "max-age").unwrap_or(lifetime);
        let age = now.duration_since(date).unwrap_or_default();
        let age = age.saturating_add(seconds(request, "min-fresh").unwrap_or_default());
        let age = match directive(request, "max-stale") {
            Some("") => return Freshness::Fresh,
            Some(_) => age.saturating_sub(seconds(request, "max-stale").unwrap_or_default()),
            None => age,
        };
        match lifetime > age {
            true => Freshness::Fresh,
            false => Freshness::Stale,
        }
    }

    /// Whether it is good enough while the backend fails.
    pub fn is_for_errors(&self, request: &HeaderMap, now: SystemTime) -> bool {
        let wishes = [&self.headers, request].map(|it| directive(it, "stale-if-error"));
        if wishes.contains(&Some("")) {
            return true;
        }
        let wishes = [request, &self.headers].map(|it| seconds(it, "stale-if-error"));
        let lifetime = wishes.into_iter().flatten().next();
        let age = self
            .date(header::DATE)
            .map(|date| now.duration_since(date).unwrap_or_default());
        lifetime
            .zip(age)
            .is_some_and(|(lifetime, age)| lifetime > age)
    }

    /// Adds the questions whether it is still good.
    pub fn ask_whether_changed(&self, request: &mut HeaderMap) {
        for (answered, asked) in [
            (header::ETAG, header::IF_NONE_MATCH),
            (header::LAST_MODIFIED, header::IF_MODIFIED_SINCE),
        ] {
            if let Some(value) = self.headers.get(answered) {
                request.insert(asked, value.clone());
            }
        }
    }

    fn date(&self, name: HeaderName) -> Option<SystemTime> {
        let text = self.headers.get(name)?.to_str().ok()?;
        httpdate::parse_http_date(text).ok()
    }
}

/// What `Cache-Control` says of a name; empty where that is all.
pub fn directive<'h>(headers: &'h HeaderMap, name: &str) -> Option<&'h str> {
    let line = headers.get(header::CACHE_CONTROL)?.to_str().ok()?;
    let mut found = line.split(',').filter_map(|part| {
        let (found, value) = part.split_once('=').unwrap_or((part, ""));
        (found.trim() == name).then_some(value.trim())
    });
    found.next_back()
}

/// Of a directive that is there; nothing is zero.
fn seconds(headers: &HeaderMap, name: &str) -> Option<Duration> {
    let number = directive(headers, name)?.parse();
    Some(number.map_or(Duration::ZERO, Duration::from_secs))
}

#[cfg(test)]
mod tests {
    use std::time::UNIX_EPOCH;

    use super::*;

    fn headers(lines: &[(HeaderName, &str)]) -> HeaderMap {
        let lines = lines.iter().map(|(name, value)| {
            let value = HeaderValue::from_str(value).expect("a value");
            (name.clone(), value)
        });
        lines.collect()
    }

    #[test]
    fn an_answer_is_fresh_as_long_as_both_sides_want() {
        let now = UNIX_EPOCH + Duration::from_secs(1_000_000);
        let at = |age| httpdate::fmt_http_date(now - Duration::from_secs(age));
        let cache = |text| (header::CACHE_CONTROL, text);
        let (date, expires) = (at(30), at(0));
        let expires = (header::EXPIRES, expires.as_str());
        for (answer, request, expected) in [
            (vec![cache("public, max-age=31")], "", Freshness::Fresh),
            (vec![cache("max-age=30")], "", Freshness::Stale),
            (vec![], "", Freshness::Stale),
            (vec![expires.clone()], "max-stale=1", Freshness::Fresh),
            (vec![expires, cache("max-age=5")], "", Freshness::Stale),
            (vec![cache("max-age=90")], "no-cache", Freshness::Unwanted),
            (vec![cache("max-age=90")], "max-age=9", Freshness::Stale),
            (vec![cache("max-age=90")], "min-fresh=70", Freshness::Stale),
            (vec![cache("max-age=9")], "max-stale", Freshness::Fresh),
            (vec![cache("max-age=90, no-cache")], "", Freshness::Stale),
        ] {
            let mut lines = headers(&answer);
            lines.insert(header::DATE, date.parse().expect("a date"));
            let kept = Kept::new(&HeaderMap::new(), StatusCode::OK, &lines).expect("kept");
            let request = headers(&[cache(request)]);
            assert_eq!(
                kept.freshness(&request, now),
                expected,
                "{answer:?} {request:?}"
            );
        }
    }

    #[test]
    fn what_depends_on_a_header_is_for_equal_ones() {
        let cache = HttpCache::new(None);
        let english = headers(&[(header::ACCEPT_LANGUAGE, "en")]);
        let answer = headers(&[(header::VARY, "Accept, accept-language")]);
        let kept = Kept::new(&english, StatusCode::OK, &answer).expect("kept");
        cache.keep("k".to_owned(), Arc::new(kept));
        assert!(cache.get("k", &english).is_some());
        assert!(cache.get("k", &HeaderMap::new()).is_none());
        let secret = headers(&[(header::CACHE_CONTROL, "private, no-store")]);
        assert!(Kept::new(&english, StatusCode::OK, &secret).is_none());
    }

    #[test]
    fn a_cache_holds_as_many_as_it_should() {
        let cache = HttpCache::new(Some((10_000, 5)));
        for key in 0..50 {
            let kept = Kept::new(&HeaderMap::new(), StatusCode::OK, &HeaderMap::new());
            cache.keep(key.to_string(), Arc::new(kept.expect("kept")));
        }
        assert_eq!(cache.kept.len(), 5);
        assert!(cache.get("49", &HeaderMap::new()).is_some());
    }
}
