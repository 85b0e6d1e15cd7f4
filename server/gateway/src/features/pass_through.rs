//! `krakend-node/pass-through`: lets a `no-op` endpoint behave like its backend, as a reverse proxy does. It passes redirects on
//! under its public path, serves HEAD, and lets a response stream beyond the endpoint's `timeout`.

use std::time::Duration;

use http::header::{CONTENT_LOCATION, LOCATION};
use http::{HeaderMap, HeaderValue, Uri};
use serde_json::Value;

use super::{Diagnostics, OptionReader};
use crate::config::EndpointConfig;
use crate::upstream::dns;

pub use crate::config::model::PASS_THROUGH_NAMESPACE as NAMESPACE;

const DEFAULT_STREAM_TIMEOUT: Duration = Duration::from_hours(1);

#[derive(Debug)]
pub struct PassThrough {
    /// The backend's path that clients reach under `public_path`. Neither ends in a slash.
    backend_path: String,
    public_path: String,
    /// How long a response's body may take after its head.
    pub stream_timeout: Duration,
}

pub fn check(options: &Value, diagnostics: &mut Diagnostics) {
    PassThrough::parse(options, diagnostics);
}

impl PassThrough {
    pub fn for_endpoint(endpoint: &EndpointConfig) -> Option<Self> {
        if !endpoint.passes_through() {
            return None;
        }
        Some(Self::parse(
            endpoint.extra.get(NAMESPACE)?,
            &mut Diagnostics::default(),
        ))
    }

    fn parse(options: &Value, diagnostics: &mut Diagnostics) -> Self {
        let mut options = OptionReader::strict(options, diagnostics);
        let mut path = |key| {
            let path = options.read_strictly(key, r#"a path such as "/orders""#, |value| {
                let path = value.as_str()?.trim_end_matches('/');
                let is_path = path.starts_with('/') && !path.contains(char::is_control);
                (path.is_empty() || is_path).then_some(path)
            });
            path.unwrap_or_default().to_owned()
        };
        let parsed = Self {
            backend_path: path("backend_path"),
            public_path: path("public_path"),
            stream_timeout: options
                .duration("stream_timeout")
                .unwrap_or(DEFAULT_STREAM_TIMEOUT),
        };
        options.finish();
        parsed
    }

    /// Makes the references of a response to its own backend lead through the gateway. `called` is the backend request's URL.
    pub fn rewrite_locations(&self, headers: &mut HeaderMap, called: &Uri) {
        for name in [LOCATION, CONTENT_LOCATION] {
            if let Some(value) = headers.get_mut(name)
                && let Ok(location) = str::from_utf8(value.as_bytes())
                && let Some(public) = self.public_location(location, called)
                && let Ok(public) = HeaderValue::try_from(public)
            {
                *value = public;
            }
        }
    }

    /// A location without a host, because only the client knows under which name and scheme it reaches the gateway.
    fn public_location(&self, location: &str, called: &Uri) -> Option<String> {
        let target = own_target(location, called)?;
        let below_backend_path = target
            .strip_prefix(&self.backend_path)
            .filter(|rest| rest.is_empty() || rest.starts_with(['/', '?', '#']));
        let public = match below_backend_path {
            Some(rest) => format!("{}{rest}", self.public_path),
            None => target.to_owned(),
        };
        Some(match public.as_bytes() {
            // Browsers would read a host from these.
            [b'/', b'/' | b'\\' | b'\t', ..] => format!("/.{public}"),
            [b'/', ..] => public,
            _ => format!("/{public}"),
        })
    }
}

/// The path and query of a location on the called host. `None` for another host, and for a relative path.
fn own_target<'l>(location: &'l str, called: &Uri) -> Option<&'l str> {
    if location.starts_with('/') && !location.starts_with("//") {
        return Some(location);
    }
    let (scheme, rest) = location.split_once("//")?;
    let (authority, target) = rest.split_at(rest.find(['/', '?', '#']).unwrap_or(rest.len()));
    let scheme = match scheme {
        "" => called.scheme_str()?,
        _ => scheme.strip_suffix(':')?,
    };
    let origin: Uri = format!("{scheme}://{authority}").parse().ok()?;
    let is_own = origin.host()?.eq_ignore_ascii_case(called.host()?)
        && dns::port(&origin) == dns::port(called);
    is_own.then_some(target)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_locations_on_the_backend_are_rewritten_and_none_leads_to_another_host() {
        let called = Uri::from_static("http://orders/v1/login");
        for (public_path, location, expected) in [
            (
                "/shop",
                "http://Orders:80/v1/home?a=1#b",
                Some("/shop/home?a=1#b"),
            ),
            ("/shop", "//orders/v1", Some("/shop")),
            ("/shop", "/v1/home", Some("/shop/home")),
            ("/shop", "http://orders/v10/home", Some("/v10/home")),
            ("/shop", "http://orders:81/v1/home", None),
            (
                "/shop",
                "https://id.example.com/v1/?next=http://orders/",
                None,
            ),
            ("/shop", "next?url=//orders/v1", None),
            ("/", "http://orders/v1?a", Some("/?a")),
            ("/", "/v1//example.com", Some("/.//example.com")),
            ("/", "http://orders/\\example.com", Some("/./\\example.com")),
        ] {
            let options = json!({"backend_path": "/v1/", "public_path": public_path});
            let options = PassThrough::parse(&options, &mut Diagnostics::default());
            assert_eq!(
                options.public_location(location, &called).as_deref(),
                expected,
                "{location}"
            );
        }
    }
}
