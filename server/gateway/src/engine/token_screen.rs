//! Rejects revoked tokens in front of a real KrakenD.
//!
//! The signature is not verified: a forged token with a revoked claim deserves its 401 too. But every spelling of a token that
//! KrakenD accepts must be recognized. Its library drops white space, ignores the spare bits of Base64, and also reads the JSON
//! serialization.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use http::header::{AUTHORIZATION, COOKIE};
use http::request::Parts;
use http::{HeaderMap, HeaderName};
use krakend_routing::Router;

use crate::access::unverified_token::is_any_revoked;
use crate::access::{AccessStore, Credentials, RevocationWatch};
use crate::check::read_leniently;
use crate::features::lowercased;
use crate::protocol::header_values;

/// A request has a revoked token.
#[derive(Debug, PartialEq, Eq)]
pub struct TokenRevokedError;

/// The places from which a configuration's endpoints take tokens.
#[derive(Debug, Default)]
pub struct TokenScreen {
    /// The sources of each endpoint with `auth/validator`, by method and path. An endpoint may be listed twice.
    protected: HashMap<String, HashSet<TokenSource>>,
    /// The sources of all endpoints, for a request whose endpoint is unknown.
    all: HashSet<TokenSource>,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct TokenSource {
    header: HeaderName,
    cookie: String,
}

impl TokenSource {
    /// KrakenD reads the cookie only if the header has no token.
    fn texts<'h>(&self, headers: &'h HeaderMap) -> Vec<&'h [u8]> {
        let values = headers.get_all(&self.header).iter();
        let mut texts: Vec<_> = values.map(|it| it.as_bytes()).collect();
        if !texts.first().is_some_and(|it| it.contains(&b'.')) {
            texts.extend(
                header_values::items(headers, COOKIE, b';').filter_map(|pair| {
                    let (name, value) = pair.split_at(pair.iter().position(|it| *it == b'=')?);
                    (str::from_utf8(name).ok()?.trim() == self.cookie).then_some(value)
                }),
            );
        }
        texts
    }
}

impl TokenScreen {
    /// Returns `None` if no endpoint checks tokens.
    pub fn for_document(document: &[u8]) -> Option<Self> {
        let mut screen = Self::default();
        for endpoint in &read_leniently(document)?.endpoints {
            let Some(options) = endpoint.extra.get("auth/validator").map(lowercased) else {
                continue;
            };
            let text = |name: &str| options[name].as_str().filter(|it| !it.is_empty());
            let header = text("auth_header_name").and_then(|it| it.parse().ok());
            let source = TokenSource {
                header: header.unwrap_or(AUTHORIZATION),
                cookie: text("cookie_key").unwrap_or("access_token").into(),
            };
            screen.all.insert(source.clone());
            let route = format!("{} {}", endpoint.method, endpoint.endpoint);
            screen.protected.entry(route).or_default().insert(source);
        }
        (!screen.protected.is_empty()).then_some(screen)
    }

    /// Returns a watch for the response if the request has a token. An endpoint without a token check stays open to a revoked
    /// token, so that its holder can sign in again. `head` must have the headers that KrakenD gets, without those of one hop.
    ///
    /// # Errors
    /// The request must get 401.
    pub fn check(
        &self,
        store: &Arc<AccessStore>,
        routes: Option<&Router>,
        head: &Parts,
    ) -> Result<Option<Box<RevocationWatch>>, TokenRevokedError> {
        let mut headers = self.all.iter().map(|it| &it.header);
        if !head.headers.contains_key(COOKIE) && !headers.any(|it| head.headers.contains_key(it)) {
            return Ok(None);
        }
        let method = head.method.as_str();
        let sources = match routes.and_then(|it| it.endpoint_of(method, head.uri.path())) {
            Some(path) => self.protected.get(&format!("{method} {path}")),
            None => Some(&self.all),
        };
        let texts = sources
            .into_iter()
            .flatten()
            .flat_map(|it| it.texts(&head.headers));
        let texts: Vec<_> = texts.map(<[u8]>::to_vec).collect();
        if texts.is_empty() {
            return Ok(None);
        }
        let generation = store.generation();
        if is_any_revoked(store, &texts) {
            return Err(TokenRevokedError);
        }
        Ok(Credentials::unverified(texts, generation).watch(store))
    }

    /// Removes every header from which any endpoint could take a token.
    pub fn remove_tokens(&self, headers: &mut HeaderMap) {
        for name in self
            .all
            .iter()
            .map(|it| &it.header)
            .chain([&AUTHORIZATION, &COOKIE])
        {
            headers.remove(name);
        }
    }
}

#[cfg(test)]
mod tests {
    use base64::Engine as _;
    use base64::engine::general_purpose::URL_SAFE_NO_PAD;

    use super::*;
    use crate::parse_routes;

    #[test]
    fn every_spelling_of_a_revoked_token_is_rejected_where_tokens_are_checked() {
        let document = br#"{"version": 3, "host": ["http://b"], "endpoints": [
            {"endpoint": "/login", "backend": [{"url_pattern": "/"}]},
            {"endpoint": "/a/{id}", "backend": [{"url_pattern": "/"}], "extra_config": {"auth/validator":
                {"alg": "HS256", "jwk_url": "https://k", "cookie_key": "session", "auth_header_name": "X-Token"}}}]}"#;
        let screen = TokenScreen::for_document(document).expect("a token check");
        let (routes, store) = (parse_routes(document), Arc::<AccessStore>::default());
        store.set_revocation("sub", "eve", Some(u64::MAX));
        let is_rejected = |path: &str, name: &str, value: &str| {
            let request = http::Request::get(path)
                .header(name, value.as_bytes())
                .body(());
            let mut head = request.expect("a request").into_parts().0;
            let is_rejected = screen.check(&store, routes.as_ref(), &head).is_err();
            screen.remove_tokens(&mut head.headers);
            assert!(head.headers.is_empty(), "{name}");
            is_rejected
        };
        // The payload is {"sub":"eve"}.
        for (name, value) in [
            ("x-token", "Bearer h.eyJzdWIiOiJldmUifQ.s"),
            ("x-token", "h.eyJzdWIiOiJldmUifQ==.s"),
            ("x-token", "h.eyJzdW IiOiJl\u{a0}dmUifR.s"),
            ("x-token", r#"Bearer {"payload":"eyJzdWIiOiJldmUifQ"}"#),
            ("cookie", "a=b.c; session=\"h.eyJzdWIiOiJldmUifQ.s\""),
        ] {
            assert!(is_rejected("/a/1", name, value), "{value}");
            assert!(is_rejected("/unknown", name, value), "{value}");
            assert!(!is_rejected("/login", name, value), "{value}");
        }
        for (header, is_revoked) in [("h.e30.s", false), ("", true), ("Bearer", true)] {
            let request = http::Request::get("/a/1")
                .header("x-token", header)
                .header("authorization", "h.eyJzdWIiOiJldmUifQ.s")
                .header("cookie", "session=h.eyJzdWIiOiJldmUifQ.s");
            let head = request.body(()).expect("a request").into_parts().0;
            let result = screen.check(&store, routes.as_ref(), &head);
            assert_eq!(result.is_err(), is_revoked, "{header}");
        }
        store.set_revocation("uid", "42", Some(u64::MAX));
        let nested = format!(
            r#"{{"sub":"eve","d":{}{}}}"#,
            "[".repeat(200),
            "]".repeat(200)
        );
        for (claims, is_revoked) in [
            (r#"{"sub":"bob","name":"\ud83d"}"#, false),
            (r#"{"sub":"eve","name":"\ud83d"}"#, true),
            (r#"{"uid":4.2e1}"#, true),
            (&nested, true),
        ] {
            let token = format!("h.{}.s", URL_SAFE_NO_PAD.encode(claims));
            assert_eq!(
                is_rejected("/a/1", "x-token", &token),
                is_revoked,
                "{claims}"
            );
        }
    }
}
