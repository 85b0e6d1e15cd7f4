//! The options of `krakend-node/forward-auth`.

use std::time::Duration;

use http::header::{self, HeaderName};
use http::{Method, Uri};
use serde_json::Value;

use crate::features::{Diagnostics, OptionReader};

const DEFAULT_TIMEOUT: Duration = Duration::from_secs(2);
const METHODS: [Method; 3] = [Method::GET, Method::HEAD, Method::POST];
/// Services choose between a redirect and 401 by `Accept`.
const DEFAULT_REQUEST_HEADERS: [HeaderName; 3] =
    [header::ACCEPT, header::AUTHORIZATION, header::COOKIE];
/// These describe one message or its connection, and so cannot be copied to another.
const FRAMING_HEADERS: [HeaderName; 5] = [
    header::CONNECTION,
    header::CONTENT_LENGTH,
    header::HOST,
    header::TRANSFER_ENCODING,
    header::UPGRADE,
];

/// A part of the client's request that the gateway describes to the service.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ForwardedDetail {
    Method,
    Scheme,
    Host,
    Uri,
    Client,
}

#[derive(Clone, Debug)]
pub struct ForwardAuthOptions {
    pub url: Uri,
    pub method: Method,
    /// The client's headers that the service gets.
    pub request_headers: Vec<HeaderName>,
    pub details: Vec<ForwardedDetail>,
    /// The service's headers that the backends get.
    pub response_headers: Vec<HeaderName>,
    pub passes_cookies: bool,
    pub timeout: Duration,
    pub cache_ttl: Option<Duration>,
}

impl ForwardedDetail {
    const ALL: [Self; 5] = [
        Self::Method,
        Self::Scheme,
        Self::Host,
        Self::Uri,
        Self::Client,
    ];

    /// The names are those of Traefik, which authentication services expect.
    pub fn header(self) -> HeaderName {
        HeaderName::from_static(match self {
            Self::Method => "x-forwarded-method",
            Self::Scheme => "x-forwarded-proto",
            Self::Host => "x-forwarded-host",
            Self::Uri => "x-forwarded-uri",
            Self::Client => "x-forwarded-for",
        })
    }

    fn from_header(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|detail| detail.header() == name)
    }
}

impl ForwardAuthOptions {
    /// Returns `None` after reporting an error if there is no usable `url`.
    pub fn parse(options: &Value, diagnostics: &mut Diagnostics) -> Option<Self> {
        let mut reader = OptionReader::strict(options, diagnostics);
        let url = reader.require(
            "url",
            r#"a URL such as "http://auth:4180/oauth2/auth""#,
            |value| {
                let url: Uri = value.as_str()?.trim().parse().ok()?;
                matches!(url.scheme_str(), Some("http" | "https")).then_some(url)
            },
        );
        let method = reader.read_strictly("method", "GET, HEAD or POST", |value| {
            let name = value.as_str()?;
            METHODS
                .into_iter()
                .find(|method| method.as_str().eq_ignore_ascii_case(name))
        });
        let mut request_headers = read_headers(&mut reader, "request_headers")
            .unwrap_or_else(|| DEFAULT_REQUEST_HEADERS.to_vec());
        // The client's own values of these must never reach the service.
        request_headers.retain(|name| ForwardedDetail::from_header(name.as_str()).is_none());
        let expected = "a list of X-Forwarded-Method, X-Forwarded-Proto, X-Forwarded-Host, X-Forwarded-Uri or X-Forwarded-For";
        let omitted = reader.list("omit_headers", expected, ForwardedDetail::from_header);
        let mut details = ForwardedDetail::ALL.to_vec();
        details.retain(|detail| !omitted.iter().flatten().any(|other| other == detail));
        let response_headers = read_headers(&mut reader, "response_headers");
        let passes_cookies = reader.read_strictly("pass_cookies", "true or false", Value::as_bool);
        let timeout = reader.duration("timeout");
        let cache_ttl = reader.duration("cache_ttl");
        reader.finish_with_restricting(&["response_headers"]);
        Some(Self {
            url: url?,
            method: method.unwrap_or(Method::GET),
            request_headers,
            details,
            response_headers: response_headers.unwrap_or_default(),
            passes_cookies: passes_cookies.unwrap_or(false),
            timeout: timeout.unwrap_or(DEFAULT_TIMEOUT),
            cache_ttl,
        })
    }
}

fn read_headers(reader: &mut OptionReader<'_, '_>, key: &'static str) -> Option<Vec<HeaderName>> {
    let expected = "a list of header names, without *, Host or the headers of a connection";
    let mut names = reader.list(key, expected, |text| {
        let name: HeaderName = text.parse().ok()?;
        (name != "*" && !FRAMING_HEADERS.contains(&name)).then_some(name)
    })?;
    names.sort_by(|a, b| a.as_str().cmp(b.as_str()));
    names.dedup();
    Some(names)
}
