//! Removes hop-by-hop headers, and adds the forwarding headers that KrakenD needs.

use http::header::{
    CONNECTION, EXPECT, PROXY_AUTHENTICATE, TE, TRAILER, TRANSFER_ENCODING, UPGRADE,
};
use http::{HeaderMap, HeaderName, HeaderValue};

use super::tls_termination::FORWARDED_PROTO;

pub(crate) const CLIENT_ADDRESS: &str = "x-krakend-node-client";
const CLIENT_ADDRESS_NAME: HeaderName = HeaderName::from_static(CLIENT_ADDRESS);
const X_FORWARDED_FOR: HeaderName = HeaderName::from_static("x-forwarded-for");
static HOP_BY_HOP: [HeaderName; 8] = [
    CONNECTION,
    TE,
    TRAILER,
    TRANSFER_ENCODING,
    UPGRADE,
    PROXY_AUTHENTICATE,
    HeaderName::from_static("keep-alive"),
    HeaderName::from_static("proxy-connection"),
];

/// Removes the headers that an intermediary must not forward (RFC 9110, 7.6.1).
pub(super) fn strip_hop_by_hop(headers: &mut HeaderMap) {
    krakend_gateway::remove_connection_options(headers);
    while let Some(name) = headers.keys().find(|it| HOP_BY_HOP.contains(it)).cloned() {
        headers.remove(name);
    }
}

/// Prepares a client's headers for KrakenD, which reads the client's address only from [`CLIENT_ADDRESS`]. An existing
/// `X-Forwarded-For` is left unchanged, because rate limits and scripts read it. `needs_forwarded_proto` marks the request as
/// received over TLS.
pub(super) fn prepare_request(
    headers: &mut HeaderMap,
    client: std::net::IpAddr,
    needs_forwarded_proto: bool,
) {
    strip_hop_by_hop(headers);
    // The front proxy has already sent `100 Continue` itself.
    headers.remove(EXPECT);
    if let Ok(value) = HeaderValue::try_from(client.to_string()) {
        headers.insert(CLIENT_ADDRESS_NAME, value.clone());
        headers.entry(X_FORWARDED_FOR).or_insert(value);
    }
    if needs_forwarded_proto {
        headers.insert(FORWARDED_PROTO, HeaderValue::from_static("https"));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn headers_that_connection_names_go_with_it() {
        let mut headers = HeaderMap::new();
        headers.insert("connection", "close, X-Private".parse().expect("a value"));
        headers.insert("x-private", "1".parse().expect("a value"));
        headers.insert("x-public", "2".parse().expect("a value"));
        prepare_request(&mut headers, [192, 0, 2, 1].into(), false);
        assert!(headers.get("x-private").is_none() && headers.get("connection").is_none());
        assert_eq!(headers["x-public"], "2");
        assert_eq!(headers["x-forwarded-for"], "192.0.2.1");
    }

    #[test]
    fn a_chain_of_proxies_stays_and_a_client_cannot_name_its_own_address() {
        let mut headers = HeaderMap::new();
        for name in ["x-forwarded-for", CLIENT_ADDRESS] {
            headers.insert(name, HeaderValue::from_static("198.51.100.7, 192.0.2.1"));
        }
        prepare_request(&mut headers, [192, 0, 2, 1].into(), false);
        assert_eq!(headers["x-forwarded-for"], "198.51.100.7, 192.0.2.1");
        assert_eq!(headers[CLIENT_ADDRESS], "192.0.2.1");
    }
}
