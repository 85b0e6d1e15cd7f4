//! Decides which headers and query parameters are forwarded, and adds the headers that identify the gateway.

use std::net::IpAddr;

use http::header::{self, Entry, HeaderMap, HeaderName, HeaderValue};
use krakend_document::SyntaxVersion;
use krakend_routing::escape;

use crate::config::{AllowList, ServiceConfig};
use crate::protocol::header_values;

/// The embedded gateway's real version, as shown to operators.
pub const GATEWAY_VERSION: &str = concat!("krakend-node/", env!("CARGO_PKG_VERSION"));

/// The release of KrakenD that the engine behaves as, for a document of this syntax version.
pub fn gateway_version(syntax: SyntaxVersion) -> &'static str {
    match syntax {
        SyntaxVersion::V3 => "2.13.8",
        SyntaxVersion::V4 => "3.0.8",
    }
}

/// The header values that name [`gateway_version`]. Some clients and backends compare them.
#[derive(Clone)]
pub struct VersionHeaders {
    /// `X-Krakend` of responses.
    pub response: HeaderValue,
    /// `User-Agent` or `X-Forwarded-Via` of backend requests.
    pub user_agent: HeaderValue,
}

impl VersionHeaders {
    pub fn from_config(config: &ServiceConfig) -> Self {
        // Static values, because each request clones them.
        let (mut response, user_agent) = match config.syntax {
            SyntaxVersion::V3 => ("Version 2.13.8", "KrakenD Version 2.13.8"),
            SyntaxVersion::V4 => ("Version 3.0.8", "KrakenD Version 3.0.8"),
        };
        if config.router.hide_version_header {
            response = "Version undefined";
        }
        VersionHeaders {
            response: HeaderValue::from_static(response),
            user_agent: HeaderValue::from_static(user_agent),
        }
    }
}

const X_KRAKEND: HeaderName = HeaderName::from_static("x-krakend");
const X_KRAKEND_COMPLETED: HeaderName = HeaderName::from_static("x-krakend-completed");
const X_FORWARDED_FOR: HeaderName = HeaderName::from_static("x-forwarded-for");
const X_FORWARDED_HOST: HeaderName = HeaderName::from_static("x-forwarded-host");
const X_FORWARDED_VIA: HeaderName = HeaderName::from_static("x-forwarded-via");
const KEEP_ALIVE: HeaderName = HeaderName::from_static("keep-alive");
const PROXY_CONNECTION: HeaderName = HeaderName::from_static("proxy-connection");

const UNKNOWN_ADDRESS: HeaderValue = HeaderValue::from_static("unknown");

/// These headers apply to a single connection (RFC 9110, section 7.6.1), and are never forwarded.
static HOP_BY_HOP: [HeaderName; 9] = [
    header::CONNECTION,
    KEEP_ALIVE,
    PROXY_CONNECTION,
    header::PROXY_AUTHENTICATE,
    header::PROXY_AUTHORIZATION,
    header::TE,
    header::TRAILER,
    header::TRANSFER_ENCODING,
    header::UPGRADE,
];

/// Writes `X-Krakend` and `X-Krakend-Completed`, before those that a backend may have sent.
pub fn add_krakend_headers(headers: &mut HeaderMap, version: &VersionHeaders, complete: bool) {
    prepend(headers, X_KRAKEND, version.response.clone());
    let complete = HeaderValue::from_static(if complete { "true" } else { "false" });
    prepend(headers, X_KRAKEND_COMPLETED, complete);
}

/// Sets the `X-Krakend` response header, which names the KrakenD version.
pub fn set_version(headers: &mut HeaderMap, version: &VersionHeaders) {
    headers.insert(X_KRAKEND, version.response.clone());
}

/// Adds a value in front of a header's existing values, because in KrakenD outer layers write theirs first.
pub fn prepend(headers: &mut HeaderMap, name: HeaderName, value: HeaderValue) {
    match headers.entry(name) {
        Entry::Occupied(mut entry) => {
            let others: Vec<HeaderValue> = entry.iter().cloned().collect();
            entry.insert(value);
            others.into_iter().for_each(|it| entry.append(it));
        }
        Entry::Vacant(entry) => drop(entry.insert(value)),
    }
}

/// A header's name as Go writes it, such as `X-Request-Id`.
pub fn canonical_name(name: &str) -> String {
    let mut is_word_start = true;
    let letters = name.chars().map(|c| {
        let converted = if is_word_start {
            c.to_ascii_uppercase()
        } else {
            c.to_ascii_lowercase()
        };
        is_word_start = c == '-';
        converted
    });
    letters.collect()
}

/// The request headers that are forwarded (`input_headers`).
pub enum HeaderAllowList {
    All,
    Only(Vec<HeaderName>),
}

impl HeaderAllowList {
    /// The allow list of an endpoint. By default, only `Content-Type` is forwarded.
    pub fn for_endpoint(allowed: &AllowList) -> Self {
        match allowed {
            AllowList::Unset => HeaderAllowList::Only(vec![header::CONTENT_TYPE]),
            allowed => Self::for_backend(allowed),
        }
    }

    /// The allow list of a backend. By default, it gets all headers that its endpoint forwards.
    pub fn for_backend(allowed: &AllowList) -> Self {
        let AllowList::Only(configured) = allowed else {
            return HeaderAllowList::All;
        };
        let mut names: Vec<HeaderName> = Vec::with_capacity(configured.len());
        for name in configured.iter().filter_map(|name| name.parse().ok()) {
            if !names.contains(&name) {
                names.push(name);
            }
        }
        HeaderAllowList::Only(names)
    }

    /// Removes the headers that are not allowed. The map keeps its memory for those that are added.
    pub fn retain_allowed(&self, headers: &mut HeaderMap) {
        let HeaderAllowList::Only(names) = self else {
            return;
        };
        let mut allowed = Vec::new();
        for name in names {
            allowed.extend(
                headers
                    .get_all(name)
                    .iter()
                    .map(|value| (name, value.clone())),
            );
        }
        headers.clear();
        for (name, value) in allowed {
            headers.append(name, value);
        }
    }
}

/// Turns a client's headers into those for backend requests: the ones that the endpoint allows, and those that the gateway adds.
pub fn prepare_for_backends(
    headers: &mut HeaderMap,
    allow_list: &HeaderAllowList,
    address: IpAddr,
    version: &VersionHeaders,
) {
    let host = headers.remove(header::HOST);
    allow_list.retain_allowed(headers);
    remove_hop_by_hop(headers);
    header_values::remove(headers, &header::EXPECT);
    let agent_header = if header_values::contains(headers, &header::USER_AGENT) {
        X_FORWARDED_VIA
    } else {
        header::USER_AGENT
    };
    headers.insert(X_FORWARDED_FOR, ip_header_value(address));
    if let Some(host) = host {
        headers.insert(X_FORWARDED_HOST, host);
    }
    headers.insert(agent_header, version.user_agent.clone());
}

/// Formats an IP address as a header value. Nearly all are IPv4, which has a fast path without `fmt`.
fn ip_header_value(address: IpAddr) -> HeaderValue {
    let mut text = [0_u8; 16];
    let mut length = 0;
    let IpAddr::V4(address) = address else {
        return HeaderValue::try_from(address.to_string()).unwrap_or(UNKNOWN_ADDRESS);
    };
    for octet in address.octets() {
        for place in [100, 10, 1] {
            if octet >= place || place == 1 {
                text[length] = b'0' + octet / place % 10;
                length += 1;
            }
        }
        text[length] = b'.';
        length += 1;
    }
    HeaderValue::from_bytes(&text[..length - 1]).unwrap_or(UNKNOWN_ADDRESS)
}

/// Removes the headers that `Connection` names. It must run on arrival: later, a client could name a header that the gateway wrote.
///
/// `Host` and the standard hop-by-hop headers stay for scripts and checks to read.
pub fn remove_connection_options(headers: &mut HeaderMap) {
    if !header_values::contains(headers, &header::CONNECTION) {
        return;
    }
    let is_standard = |name: &&[u8]| matches!(*name, b"keep-alive" | b"close");
    let named =
        header_values::items(headers, header::CONNECTION, b',').filter(|it| !is_standard(it));
    let named = named.filter_map(|name| HeaderName::from_bytes(name).ok());
    let named = named.filter(|name| *name != header::HOST && !HOP_BY_HOP.contains(name));
    for name in named.collect::<Vec<_>>() {
        headers.remove(name);
    }
}

/// Removes the standard hop-by-hop headers.
pub fn remove_hop_by_hop(headers: &mut HeaderMap) {
    // Scan the keys instead of removing each name, because most messages have at most one such header.
    while let Some(name) = headers.keys().find(|name| HOP_BY_HOP.contains(name)) {
        let name = name.clone();
        headers.remove(name);
    }
}

/// The client's query parameters that are forwarded, sorted by name. Values of the same name keep the client's order.
pub fn query(query: Option<&str>, allowed: &AllowList) -> Vec<(String, String)> {
    let (Some(query), true) = (query, *allowed != AllowList::Unset) else {
        return Vec::new();
    };
    let is_allowed = |name: &String| match allowed {
        AllowList::Only(names) => names.contains(name),
        AllowList::All | AllowList::Unset => true,
    };
    let pairs = escape::query_pairs(query).filter(|(name, _)| is_allowed(name));
    let mut pairs: Vec<(String, String)> = pairs.collect();
    pairs.sort_by(|a, b| a.0.cmp(&b.0));
    pairs
}
