//! Follows redirects by the rules of Go's client.

use std::net::IpAddr;

use http::header::{self, HeaderMap, HeaderName, HeaderValue};
use http::{Method, StatusCode, Uri};
use percent_encoding::{AsciiSet, percent_encode};
use url::Url;

use super::{BackendCallError, HostAssignment};

/// The maximum number of requests in one backend call, including those that follow redirects.
pub const MAX_REQUESTS: usize = 10;

/// Headers that describe the request body, and are removed when a redirect drops the body.
const BODY_HEADERS: [HeaderName; 5] = [
    header::TRANSFER_ENCODING,
    header::CONTENT_TYPE,
    header::CONTENT_ENCODING,
    header::CONTENT_LANGUAGE,
    header::CONTENT_LOCATION,
];
/// Headers with credentials, which are sent only to the original host and its subdomains.
const SENSITIVE_HEADERS: [HeaderName; 6] = [
    header::AUTHORIZATION,
    header::WWW_AUTHENTICATE,
    header::COOKIE,
    HeaderName::from_static("cookie2"),
    header::PROXY_AUTHORIZATION,
    header::PROXY_AUTHENTICATE,
];

/// One request of a backend call, without its body: either the first, or one that follows a redirect.
#[derive(Clone, Debug)]
pub struct RequestHop {
    pub method: Method,
    pub uri: Uri,
    pub headers: HeaderMap,
    /// Takes the request if it is one of the host's addresses.
    pub preferred_address: Option<IpAddr>,
    /// `None` unless a balancer has chosen the host.
    pub assignment: Option<HostAssignment>,
    /// Whether the request may be replayed whatever its method.
    pub is_read_only: bool,
}

/// Whether a redirect with this status repeats the request with its body. Otherwise the body is dropped for all later hops too.
pub fn keeps_body(status: StatusCode) -> bool {
    matches!(status.as_u16(), 307 | 308)
}

/// The `Location` of a redirect that can be followed. `is_body_consumed` means that the request had a body that cannot be sent
/// again.
pub fn location(
    status: StatusCode,
    headers: &HeaderMap,
    is_body_consumed: bool,
) -> Option<&HeaderValue> {
    let is_followable =
        matches!(status.as_u16(), 301..=303) || keeps_body(status) && !is_body_consumed;
    if !is_followable {
        return None;
    }
    let location = headers.get(header::LOCATION)?;
    (!location.is_empty()).then_some(location)
}

impl RequestHop {
    pub fn new(method: Method, uri: Uri, headers: HeaderMap) -> Self {
        Self {
            method,
            uri,
            headers,
            preferred_address: None,
            assignment: None,
            is_read_only: false,
        }
    }

    /// Builds the request that follows a redirect. `original_uri` is the URI of the call's first request.
    pub fn follow(
        mut self,
        status: StatusCode,
        location: &HeaderValue,
        original_uri: &Uri,
    ) -> Result<Self, BackendCallError> {
        let from = Url::parse(&self.uri.to_string()).ok();
        let text = encode_non_ascii(location);
        let to = from.as_ref().and_then(|from| from.join(&text).ok());
        let uri = to.as_ref().and_then(|to| {
            let mut to = to.clone();
            to.set_fragment(None);
            to.as_str().parse::<Uri>().ok()
        });
        let is_http = |uri: &Uri| matches!(uri.scheme_str(), Some("http" | "https"));
        let Some(uri) = uri.filter(is_http) else {
            return Err(BackendCallError::BadRedirect(text));
        };
        if matches!(status.as_u16(), 301..=303) {
            if self.method != Method::HEAD {
                self.method = Method::GET;
            }
            BODY_HEADERS
                .iter()
                .for_each(|name| drop(self.headers.remove(name)));
        }
        if !is_same_or_subdomain(uri.host(), original_uri.host()) {
            SENSITIVE_HEADERS
                .iter()
                .for_each(|name| drop(self.headers.remove(name)));
        }
        if uri.authority() != self.uri.authority() {
            self.headers.remove(header::HOST);
        }
        self.set_referer(from, &uri);
        self.uri = uri;
        Ok(self)
    }

    /// Sets `Referer` to the URL that redirected, unless the header exists or the redirect goes from HTTPS to HTTP.
    fn set_referer(&mut self, from: Option<Url>, to: &Uri) {
        if self.uri.scheme_str() == Some("https") && to.scheme_str() == Some("http") {
            return;
        }
        let Some(mut from) = from.filter(|_| !self.headers.contains_key(header::REFERER)) else {
            return;
        };
        // Removing the credentials cannot fail for an HTTP URL.
        let _ = from.set_username("");
        let _ = from.set_password(None);
        if let Ok(from) = HeaderValue::from_str(from.as_str()) {
            self.headers.insert(header::REFERER, from);
        }
    }
}

/// Percent-encodes non-ASCII bytes one by one, so that the backend gets them back in whichever character encoding it used.
fn encode_non_ascii(location: &HeaderValue) -> String {
    percent_encode(location.as_bytes(), &AsciiSet::EMPTY).to_string()
}

/// Whether `host` equals `domain` or is a subdomain of it.
fn is_same_or_subdomain(host: Option<&str>, domain: Option<&str>) -> bool {
    let (Some(host), Some(domain)) = (host, domain) else {
        return false;
    };
    let is_subdomain = host
        .strip_suffix(domain)
        .is_some_and(|rest| rest.ends_with('.'));
    host == domain || (is_subdomain && !host.contains([':', '%']))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn follow(from: &str, location: &[u8], status: u16) -> Result<RequestHop, BackendCallError> {
        let mut headers = HeaderMap::new();
        for name in [header::AUTHORIZATION, header::CONTENT_TYPE] {
            headers.insert(name, HeaderValue::from_static("x"));
        }
        let uri: Uri = from.parse().expect("an address");
        let hop = RequestHop {
            preferred_address: None,
            assignment: None,
            is_read_only: false,
            method: Method::POST,
            uri: uri.clone(),
            headers,
        };
        let status = StatusCode::from_u16(status).expect("a status");
        let location = HeaderValue::from_bytes(location).expect("a value");
        hop.follow(status, &location, &uri)
    }

    #[test]
    fn locations_resolve_against_the_address_they_came_from() {
        for (location, to) in [
            ("/c", "http://h:1/c"),
            ("c?y=2#f", "http://h:1/a/c?y=2"),
            ("../c", "http://h:1/c"),
            ("//g/c", "http://g/c"),
            ("https://g:2/", "https://g:2/"),
            ("/caf\u{e9}", "http://h:1/caf%C3%A9"),
        ] {
            let hop = follow("http://h:1/a/b?x=1", location.as_bytes(), 302).expect(location);
            assert_eq!(hop.uri.to_string(), to);
        }
        let latin1 = follow("http://h/", b"/caf\xe9", 302).expect("an address");
        assert_eq!(latin1.uri.path(), "/caf%E9");
        assert!(follow("http://h/", b"ftp://g/", 302).is_err());
    }

    #[test]
    fn a_redirect_drops_headers_that_do_not_apply_to_its_target() {
        for (from, to, status, expected) in [
            ("http://a.com/", "http://b.a.com/", 301, (true, false, true)),
            ("http://a.com/", "http://xa.com/", 307, (false, true, true)),
            ("https://a.com/", "http://a.com/", 308, (true, true, false)),
        ] {
            let hop = follow(from, to.as_bytes(), status).expect(to);
            let has = |name| hop.headers.contains_key(name);
            let actual = (
                has(header::AUTHORIZATION),
                has(header::CONTENT_TYPE),
                has(header::REFERER),
            );
            assert_eq!(actual, expected, "{from} {to}");
            let method = if status == 301 {
                Method::GET
            } else {
                Method::POST
            };
            assert_eq!(hop.method, method);
        }
    }
}
