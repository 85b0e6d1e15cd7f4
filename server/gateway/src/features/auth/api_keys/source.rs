//! Finds the API key in a request, and keeps one in the query out of logs.

use std::borrow::Cow;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD_NO_PAD;
use http::HeaderName;
use http::header::AUTHORIZATION;
use http::request::Parts;
use krakend_routing::escape;
use serde_json::Value;

use crate::features::{Diagnostics, OptionReader, url_query};

/// The managers' keys begin with this, and are hidden under any parameter's name.
const GENERATED_KEY_PREFIX: &str = "kcmk_";

/// The options `strategy` and `identifier` of one level.
#[derive(Default)]
pub(super) struct KeyLocation {
    is_in_query: Option<bool>,
    identifier: Option<String>,
}

pub(super) enum KeySource {
    Header(HeaderName),
    Query(String),
}

impl KeyLocation {
    pub fn read(reader: &mut OptionReader<'_, '_>) -> Self {
        let is_in_query = reader.read_strictly("strategy", r#""header" or "query_string""#, |it| {
            match it.as_str()?.to_lowercase().as_str() {
                "header" | "" => Some(false),
                "query_string" => Some(true),
                _ => None,
            }
        });
        let identifier = reader.read_strictly("identifier", "a string", Value::as_str);
        let identifier = identifier.filter(|it| !it.is_empty());
        if is_in_query != Some(true)
            && identifier.is_some_and(|it| it.parse::<HeaderName>().is_err())
        {
            reader.error("identifier", r#""identifier" must be a header's name"#);
        }
        Self {
            is_in_query,
            identifier: identifier.map(str::to_owned),
        }
    }
}

impl KeySource {
    /// Each option of the endpoint overrides the service's.
    pub fn resolve(
        service: &KeyLocation,
        endpoint: &KeyLocation,
        diagnostics: &mut Diagnostics,
    ) -> Self {
        let identifier = endpoint
            .identifier
            .as_deref()
            .or(service.identifier.as_deref());
        if endpoint.is_in_query.or(service.is_in_query) == Some(true) {
            return Self::Query(identifier.unwrap_or("key").into());
        }
        let header = identifier.map_or(Ok(AUTHORIZATION), str::parse);
        Self::Header(header.unwrap_or_else(|_| {
            diagnostics.error("/identifier", r#""identifier" must be a header's name"#);
            AUTHORIZATION
        }))
    }

    /// A key in the query is removed, because errors and traces quote a backend's URL.
    pub fn take_key<'p>(&self, head: &'p mut Parts) -> Option<Cow<'p, [u8]>> {
        let name = match self {
            Self::Header(name) => return key_in_header(head.headers.get(name)?.as_bytes()),
            Self::Query(name) => name,
        };
        let pairs = head.uri.query()?.split('&');
        let (own, others): (Vec<_>, Vec<_>) = pairs.partition(|it| parameter_name(it) == *name);
        let (_, key) = escape::query_pairs(own.first()?).next()?;
        head.uri = url_query::replace_in(&head.uri, &others.join("&"))?;
        (!key.is_empty()).then(|| key.into_bytes().into())
    }
}

/// Reads `Bearer KEY`, `Basic` with the key as the user's name, or the bare key.
pub fn key_in_header(value: &[u8]) -> Option<Cow<'_, [u8]>> {
    let after = |scheme: &[u8]| {
        let (start, rest) = value.split_at_checked(scheme.len())?;
        start
            .eq_ignore_ascii_case(scheme)
            .then(|| rest.trim_ascii())
    };
    let key = match (after(b"bearer "), after(b"basic ")) {
        (Some(key), _) => Cow::Borrowed(key),
        (_, Some(encoded)) => {
            let unpadded = encoded.split(|it| *it == b'=').next()?;
            let decoded = STANDARD_NO_PAD.decode(unpadded).ok()?;
            Cow::Owned(decoded.split(|it| *it == b':').next()?.trim_ascii().into())
        }
        _ => Cow::Borrowed(value.trim_ascii()),
    };
    Some(key).filter(|it| !it.is_empty())
}

fn parameter_name(pair: &str) -> String {
    let name = pair.split('=').next().unwrap_or_default();
    escape::query_pairs(name).next().unwrap_or_default().0
}

/// Hides the values of the query parameters that carry API keys.
#[derive(Clone, Debug, Default)]
pub struct QueryRedactor(Vec<String>);

impl QueryRedactor {
    pub(super) fn add(&mut self, name: String) {
        if !self.0.contains(&name) {
            self.0.push(name);
        }
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(super) fn names_key(&self, pair: &str) -> bool {
        let name = parameter_name(pair);
        self.0.iter().any(|it| it.eq_ignore_ascii_case(&name))
    }

    /// Ignores case, because a client that misspells the name has still sent its key.
    pub fn redact<'q>(&self, query: &'q str) -> Cow<'q, str> {
        if self.0.is_empty() {
            return query.into();
        }
        let pairs = query.split('&').map(|pair| {
            let name = parameter_name(pair);
            match self.0.iter().find(|it| it.eq_ignore_ascii_case(&name)) {
                Some(name) => format!("{name}=REDACTED"),
                None => match pair.split_once(GENERATED_KEY_PREFIX) {
                    Some((before, _)) => format!("{before}REDACTED"),
                    None => pair.to_owned(),
                },
            }
        });
        pairs.collect::<Vec<_>>().join("&").into()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_header_may_have_the_key_in_three_forms() {
        for value in [
            "abc",
            "Bearer abc",
            "bEARER  abc ",
            "Basic YWJjOg==",
            "basic YWJjOgo=",
            "Basic YWJj",
        ] {
            assert_eq!(
                key_in_header(value.as_bytes()).as_deref(),
                Some(&b"abc"[..]),
                "{value}"
            );
        }
        for value in ["", "Bearer ", "Basic Og==", "Basic !"] {
            assert_eq!(key_in_header(value.as_bytes()), None, "{value}");
        }
    }

    #[test]
    fn a_key_in_the_query_reaches_neither_a_backend_nor_a_log() {
        let query = "a=%20&k%65y=a%2Bb&b&key=other";
        let request = http::Request::get(format!("/p?{query}")).body(());
        let mut head = request.expect("a request").into_parts().0;
        let key = KeySource::Query("key".into()).take_key(&mut head);
        assert_eq!(key.as_deref(), Some(&b"a+b"[..]));
        assert_eq!(head.uri, "/p?a=%20&b");
        let redactor = QueryRedactor(vec!["Key".into()]);
        assert_eq!(redactor.redact(query), "a=%20&Key=REDACTED&b&Key=REDACTED");
        assert_eq!(redactor.redact("a=1;key=kcmk_x&b"), "a=1;key=REDACTED&b");
    }
}
