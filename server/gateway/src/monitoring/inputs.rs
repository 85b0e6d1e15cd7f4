//! Finds the names of forwarded headers and query parameters, and those that CORS allows, in a sample of the requests of both
//! gateways. A manager uses their counts to say what a change takes away from clients.
//!
//! Each endpoint contributes one request to a round, which the node begins every second.

use std::collections::VecDeque;
use std::hash::{BuildHasher, RandomState};
use std::net::IpAddr;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use http::header::{ACCESS_CONTROL_REQUEST_HEADERS, ACCESS_CONTROL_REQUEST_METHOD, ORIGIN};
use http::request::Parts;
use http::{HeaderName, Method};
use krakend_routing::escape;
use krakend_usage::{InputCounts, InputKind, InputName, NameCount, NameList, NameMatch};
use parking_lot::Mutex;

use super::samples::RequestSampler;
use super::statistics::GatewayStatistics;
use crate::config::{AllowList, EndpointConfig, ServiceConfig};
use crate::protocol::header_values;

/// Bounds the work for a request with thousands of names.
const MAX_NAMES_OF_A_KIND: usize = 64;
const MAX_CANDIDATES: usize = 128;
/// Backends get the gateway's value of these headers, or none, whatever an endpoint lists.
const REPLACED_HEADERS: [&str; 11] = [
    "connection",
    "expect",
    "host",
    "keep-alive",
    "proxy-connection",
    "te",
    "trailer",
    "upgrade",
    "x-forwarded-for",
    "x-forwarded-host",
    "x-forwarded-via",
];

/// Samples the requests of one endpoint.
#[derive(Debug)]
pub struct InputSampler {
    headers: NameList,
    query: NameList,
    slot: RoundSlot,
    candidates: Mutex<WildcardCandidates>,
}

/// Samples the cross-origin requests of all endpoints.
#[derive(Debug)]
pub struct CorsSampler {
    origins: NameList,
    methods: NameList,
    headers: NameList,
    /// Browsers cache their preflights, so other requests would crowd them out.
    preflight_slot: RoundSlot,
    request_slot: RoundSlot,
    candidates: Mutex<WildcardCandidates>,
}

/// The last round to which a request was contributed.
#[derive(Debug, Default)]
struct RoundSlot(AtomicU64);

/// The hashes of recent names that matched a wildcard, least recent first. A name that only one client sends may be its data.
#[derive(Debug, Default)]
struct WildcardCandidates {
    hasher: RandomState,
    recent: VecDeque<Candidate>,
}

#[derive(Debug)]
struct Candidate {
    name: u64,
    /// `None` once a second client has sent the name.
    only_client: Option<u64>,
}

/// The names of one request.
struct SampledRequest<'a> {
    counts: InputCounts,
    client: IpAddr,
    /// `None` if request samples are off.
    candidates: Option<&'a Mutex<WildcardCandidates>>,
}

impl RoundSlot {
    #[inline]
    fn is_free(&self, sampler: &RequestSampler) -> bool {
        self.0.load(Relaxed) != sampler.input_round()
    }

    fn take(&self, sampler: &RequestSampler) -> bool {
        let round = sampler.input_round();
        self.0.swap(round, Relaxed) != round
    }
}

impl WildcardCandidates {
    /// Records that a client has sent the name, and returns whether another client has too.
    fn recurs(&mut self, name: &InputName, client: IpAddr) -> bool {
        let name = self.hasher.hash_one(name);
        let client = self.hasher.hash_one(client);
        let position = self.recent.iter().position(|known| known.name == name);
        let only_client = match position.and_then(|position| self.recent.remove(position)) {
            Some(known) => known.only_client.filter(|first| *first == client),
            None => Some(client),
        };
        if self.recent.len() == MAX_CANDIDATES {
            self.recent.pop_front();
        }
        self.recent.push_back(Candidate { name, only_client });
        only_client.is_none()
    }
}

impl<'a> SampledRequest<'a> {
    fn new(
        sampler: &RequestSampler,
        candidates: &'a Mutex<WildcardCandidates>,
        client: IpAddr,
    ) -> Self {
        Self {
            counts: InputCounts {
                requests: 1,
                ..InputCounts::default()
            },
            client,
            candidates: (!sampler.is_off()).then_some(candidates),
        }
    }

    /// Counts the names that the list accepts, and returns whether it accepts all.
    fn add(&mut self, list: &NameList, texts: impl IntoIterator<Item = impl AsRef<str>>) -> bool {
        let mut accepts_all = true;
        for text in texts.into_iter().take(MAX_NAMES_OF_A_KIND) {
            let name = InputName::new(list.kind(), text.as_ref());
            let Some(matched) = list.find(&name.text) else {
                accepts_all = false;
                continue;
            };
            let is_countable = matched == NameMatch::Listed || self.is_common(&name);
            if is_countable && !self.counts.names.contains_key(&name) {
                let requests = 1;
                self.counts.add(name, NameCount { matched, requests });
            }
        }
        accepts_all
    }

    fn is_common(&self, name: &InputName) -> bool {
        let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"-_.:/[]$".contains(&byte);
        let Some(candidates) = self.candidates else {
            return false;
        };
        name.text.bytes().all(is_plain) && candidates.lock().recurs(name, self.client)
    }
}

impl InputSampler {
    pub fn new(endpoint: &EndpointConfig) -> Self {
        let list = |kind, allowed: &AllowList| match allowed {
            AllowList::Unset => NameList::new(kind, []),
            AllowList::All => NameList::new(kind, ["*"]),
            AllowList::Only(names) => NameList::new(kind, names.iter().map(String::as_str)),
        };
        Self {
            headers: list(InputKind::Header, &endpoint.input_headers),
            query: list(InputKind::Query, &endpoint.input_query_strings),
            slot: RoundSlot::default(),
            candidates: Mutex::default(),
        }
    }

    /// Returns the request's names if it is the endpoint's first in this round.
    #[inline]
    pub fn sample(
        &self,
        sampler: &RequestSampler,
        head: &Parts,
        client: IpAddr,
    ) -> Option<Box<InputCounts>> {
        if self.slot.is_free(sampler) && self.slot.take(sampler) {
            return Some(self.names(sampler, head, client));
        }
        None
    }

    #[cold]
    fn names(&self, sampler: &RequestSampler, head: &Parts, client: IpAddr) -> Box<InputCounts> {
        let mut request = SampledRequest::new(sampler, &self.candidates, client);
        let query = escape::query_pairs(head.uri.query().unwrap_or_default());
        request.add(&self.query, query.map(|(name, _)| name));
        let headers = head.headers.keys().map(HeaderName::as_str);
        let headers = headers.filter(|name| !REPLACED_HEADERS.contains(name));
        request.add(&self.headers, headers);
        Box::new(request.counts)
    }
}

impl CorsSampler {
    /// `None` if the service has no CORS.
    pub fn new(service: &ServiceConfig) -> Option<Self> {
        let options = service.extra.get("security/cors")?.as_object()?;
        let list = |kind, option: &str| {
            let entries = options.get(option).and_then(|entries| entries.as_array());
            let entries = entries.into_iter().flatten();
            NameList::new(kind, entries.filter_map(|entry| entry.as_str()))
        };
        Some(Self {
            origins: list(InputKind::CorsOrigin, "allow_origins"),
            methods: list(InputKind::CorsMethod, "allow_methods"),
            headers: list(InputKind::CorsHeader, "allow_headers"),
            preflight_slot: RoundSlot::default(),
            request_slot: RoundSlot::default(),
            candidates: Mutex::default(),
        })
    }

    /// Counts the request's names if CORS allows it, and it is the first of its kind in this round.
    #[inline]
    pub fn sample(&self, statistics: &GatewayStatistics, head: &Parts, client: IpAddr) {
        let slot = if head.method == Method::OPTIONS {
            &self.preflight_slot
        } else {
            &self.request_slot
        };
        let sampler = statistics.sampler();
        if slot.is_free(sampler)
            && head.headers.contains_key(ORIGIN)
            && slot.take(sampler)
            && let Some(counts) = self.names(sampler, head, client)
        {
            statistics.add_cors_inputs(counts);
        }
    }

    #[cold]
    fn names(&self, sampler: &RequestSampler, head: &Parts, client: IpAddr) -> Option<InputCounts> {
        let text = |name| head.headers.get(name)?.to_str().ok();
        let mut request = SampledRequest::new(sampler, &self.candidates, client);
        let mut method = head.method.as_str();
        let mut is_allowed = request.add(&self.origins, [text(ORIGIN)?]);
        if head.method == Method::OPTIONS {
            method = text(ACCESS_CONTROL_REQUEST_METHOD)?;
            let headers = header_values::items(&head.headers, ACCESS_CONTROL_REQUEST_HEADERS, b',');
            let headers = headers.filter(|name| !name.is_empty());
            is_allowed &= request.add(&self.headers, headers.map(String::from_utf8_lossy));
        }
        is_allowed &= request.add(&self.methods, [method]);
        is_allowed.then_some(request.counts)
    }
}
