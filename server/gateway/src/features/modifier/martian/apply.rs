//! Applies the modifiers to requests and responses.

use bytes::Bytes;
use http::header::{CONTENT_ENCODING, CONTENT_LENGTH, CONTENT_RANGE, CONTENT_TYPE, HOST};
use http::uri::Authority;
use http::{HeaderMap, HeaderValue, Response, Uri};
use krakend_routing::escape;

use super::{
    BackendRequestHead, FilterCondition, MartianModifier, ModifierAction, ReplacementBody, UrlParts,
};
use crate::exchange::ProxyRequest;
use crate::features::url_query;
use crate::upstream::client::ClientBody;

impl MartianModifier {
    /// Modifies the backend request. Returns its URL and headers if they are needed to modify the response.
    pub fn modify_request(&self, request: &mut ProxyRequest) -> Option<BackendRequestHead> {
        let url = request.url.take()?;
        let mut request_head = BackendRequestHead {
            url,
            headers: std::mem::take(&mut request.headers),
        };
        let mut body = None;
        self.apply_to_request(&mut request_head, &mut body);
        if request_head
            .headers
            .get(HOST)
            .is_some_and(HeaderValue::is_empty)
        {
            request_head.headers.remove(HOST);
        }
        if let Some(body) = body {
            request.body = ClientBody::full(body);
        }
        request.url = Some(request_head.url.clone());
        request.headers = request_head.headers.clone();
        self.on_response.then_some(request_head)
    }

    fn apply_to_request(
        &self,
        request_head: &mut BackendRequestHead,
        new_body: &mut Option<Bytes>,
    ) {
        if !self.on_request {
            return;
        }
        match &self.action {
            ModifierAction::SetQuery(name, value) => {
                let mut query = url_query::from_uri(&request_head.url);
                url_query::set(&mut query, name.clone(), value.clone());
                let changed = url_query::replace_in(&request_head.url, &url_query::encode(&query));
                request_head.url = changed.unwrap_or_else(|| request_head.url.clone());
            }
            ModifierAction::CopyHeader { from, to } if from == HOST => {
                let host = request_head.host();
                request_head.headers.insert(to, host);
            }
            ModifierAction::SetUrl(parts) => {
                let changed = parts.apply_to(&request_head.url);
                request_head.url = changed.unwrap_or_else(|| request_head.url.clone());
            }
            ModifierAction::SetPort(port) => {
                let host = request_head.url.host().unwrap_or_default();
                let parts = UrlParts {
                    scheme: String::new(),
                    host: format!("{host}:{port}"),
                    path: String::new(),
                    query: String::new(),
                };
                let changed = parts.apply_to(&request_head.url);
                request_head.url = changed.unwrap_or_else(|| request_head.url.clone());
            }
            ModifierAction::Stash(name) => {
                if let Ok(url) = HeaderValue::from_str(&request_head.url.to_string()) {
                    request_head.headers.insert(name, url);
                }
            }
            ModifierAction::SetBody { content_type, body } => {
                request_head
                    .headers
                    .insert(CONTENT_TYPE, content_type.clone());
                request_head.headers.remove(CONTENT_ENCODING);
                request_head
                    .headers
                    .insert(CONTENT_LENGTH, body.len().into());
                *new_body = Some(body.clone());
            }
            ModifierAction::Group(modifiers) => modifiers
                .iter()
                .for_each(|it| it.apply_to_request(request_head, new_body)),
            ModifierAction::Filter(condition, then, otherwise) => {
                if condition.matches(&request_head.headers, request_head) {
                    then.apply_to_request(request_head, new_body)
                } else {
                    otherwise
                        .iter()
                        .for_each(|it| it.apply_to_request(request_head, new_body))
                }
            }
            action => action.modify_headers(&mut request_head.headers),
        }
    }

    /// Modifies the backend's response. A new body is attached as a [`ReplacementBody`] extension, and the original stays in
    /// place.
    pub fn modify_response<B>(
        &self,
        response: &mut Response<B>,
        request_head: &BackendRequestHead,
    ) {
        if !self.on_response {
            return;
        }
        match &self.action {
            ModifierAction::SetBody { content_type, body } => {
                let headers = response.headers_mut();
                headers.insert(CONTENT_TYPE, content_type.clone());
                for stale_header in [CONTENT_ENCODING, CONTENT_LENGTH, CONTENT_RANGE] {
                    headers.remove(stale_header);
                }
                response
                    .extensions_mut()
                    .insert(ReplacementBody(body.clone()));
            }
            ModifierAction::Stash(name) => {
                let url = request_head.headers.get(name).cloned();
                let url = url.unwrap_or(HeaderValue::from_static(""));
                response.headers_mut().insert(name, url);
            }
            ModifierAction::SetStatus(status) => *response.status_mut() = *status,
            ModifierAction::Group(modifiers) => modifiers
                .iter()
                .for_each(|it| it.modify_response(response, request_head)),
            ModifierAction::Filter(condition, then, otherwise) => {
                if condition.matches(response.headers(), request_head) {
                    then.modify_response(response, request_head)
                } else {
                    otherwise
                        .iter()
                        .for_each(|it| it.modify_response(response, request_head))
                }
            }
            action => action.modify_headers(response.headers_mut()),
        }
    }
}

impl BackendRequestHead {
    /// The `Host` header that the backend gets.
    fn host(&self) -> HeaderValue {
        let authority = self.url.authority().map_or("", Authority::as_str);
        let from_url = || HeaderValue::from_str(authority.rsplit('@').next()?).ok();
        let host = self.headers.get(HOST).cloned().or_else(from_url);
        host.unwrap_or(HeaderValue::from_static(""))
    }
}

impl ModifierAction {
    fn modify_headers(&self, headers: &mut HeaderMap) {
        match self {
            ModifierAction::SetHeader(name, value) => {
                headers.insert(name, value.clone());
            }
            ModifierAction::AddHeader(name, value) if name == HOST => {
                headers.entry(name).or_insert(value.clone());
            }
            ModifierAction::AddHeader(name, value) => {
                headers.append(name, value.clone());
            }
            ModifierAction::CopyHeader { from, to } => {
                let value = headers.get(from).cloned();
                headers.insert(to, value.unwrap_or(HeaderValue::from_static("")));
            }
            ModifierAction::SetId(name) if headers.get(name).is_none_or(HeaderValue::is_empty) => {
                if let Ok(id) = HeaderValue::try_from(random_uuid()) {
                    headers.insert(name, id);
                }
            }
            ModifierAction::DropHeaders(names) => names.iter().for_each(|name| {
                // `Host` is never removed, because every request needs one.
                if *name != HOST {
                    headers.remove(name);
                }
            }),
            _ => {}
        }
    }
}

impl FilterCondition {
    /// Evaluates the condition. `headers` belong to the request or response that is being modified.
    fn matches(&self, headers: &HeaderMap, request_head: &BackendRequestHead) -> bool {
        match self {
            FilterCondition::Header(name, value) if name == HOST => {
                request_head.host() == value.as_str()
            }
            FilterCondition::Header(name, value) => {
                let mut values = headers.get_all(name).iter();
                values.any(|it| it.as_bytes() == value.as_bytes())
            }
            FilterCondition::HeaderMatches(name, regex) => {
                let value = request_head.headers.get(name).map(HeaderValue::as_bytes);
                let value = String::from_utf8_lossy(value.unwrap_or_default());
                !value.is_empty() && regex.is_match(&value)
            }
            FilterCondition::Query(name, value) => {
                let mut query = url_query::from_uri(&request_head.url).into_iter();
                query.any(|it| it.0 == *name && (value.is_empty() || it.1 == *value))
            }
            FilterCondition::Url(parts) => parts.matches(&request_head.url),
            FilterCondition::UrlMatches(regex) => regex.is_match(&request_head.url.to_string()),
        }
    }
}

impl UrlParts {
    fn apply_to(&self, url: &Uri) -> Option<Uri> {
        let or = |configured: &str, current: Option<&str>| {
            if configured.is_empty() {
                current.unwrap_or_default().to_owned()
            } else {
                configured.to_owned()
            }
        };
        let mut parts = url.clone().into_parts();
        let authority = url.authority().map(Authority::as_str);
        parts.scheme = Some(or(&self.scheme, url.scheme_str()).parse().ok()?);
        parts.authority = Some(or(&self.host, authority).parse().ok()?);
        let path = if self.path.is_empty() {
            url.path().to_owned()
        } else {
            encoded_path(&self.path)
        };
        let path = match or(&self.query, url.query()) {
            query if query.is_empty() => path,
            query => format!("{path}?{query}"),
        };
        parts.path_and_query = Some(path.parse().ok()?);
        Uri::from_parts(parts).ok()
    }

    fn matches(&self, url: &Uri) -> bool {
        let authority = url.authority().map(Authority::as_str);
        [
            (&self.scheme, url.scheme_str()),
            (&self.host, authority),
            (&self.path, Some(url.path())),
            (&self.query, url.query()),
        ]
        .into_iter()
        .all(|(expected, actual)| expected.is_empty() || Some(expected.as_str()) == actual)
    }
}

/// A version 4 UUID (RFC 9562).
fn random_uuid() -> String {
    const FIXED_BITS: u128 = 0xf << 76 | 0x3 << 62;
    const VERSION_AND_VARIANT: u128 = 0x4 << 76 | 0x2 << 62;
    let hex = format!(
        "{:032x}",
        rand::random::<u128>() & !FIXED_BITS | VERSION_AND_VARIANT
    );
    [
        &hex[..8],
        &hex[8..12],
        &hex[12..16],
        &hex[16..20],
        &hex[20..],
    ]
    .join("-")
}

/// Percent-encodes a configured path, because Go's URLs store the path decoded.
fn encoded_path(path: &str) -> String {
    let mut encoded = String::with_capacity(path.len() + 1);
    if !path.starts_with('/') {
        encoded.push('/');
    }
    escape::push_path(&mut encoded, path);
    encoded
}

#[cfg(test)]
mod tests {
    use http::Method;
    use serde_json::{Value, json};

    use super::*;

    fn request(url: &str) -> ProxyRequest {
        let mut headers = HeaderMap::new();
        headers.insert("x-a", HeaderValue::from_static("1"));
        ProxyRequest {
            method: Method::GET,
            path: "/".to_owned(),
            params: Vec::new(),
            query: Vec::new(),
            headers,
            body: ClientBody::Empty,
            url: url.parse().ok(),
            assignment: None,
            deadline: tokio::time::Instant::now(),
            progress: None,
            trace: None,
        }
    }

    /// Applies the modifier to a sample request, and returns the resulting URL and the headers as one string.
    fn modified_request(options: Value) -> (String, String) {
        let modifier =
            MartianModifier::parse(&options).unwrap_or_else(|error| panic!("{options}: {error}"));
        let mut request = request("http://h:1/a%20b?q=1&p=2");
        modifier.modify_request(&mut request);
        let headers = request.headers.iter();
        let headers = headers.map(|(name, value)| format!("{name}={}", value.to_str().unwrap()));
        let headers: Vec<_> = headers.collect();
        (request.url.unwrap().to_string(), headers.join(" "))
    }

    #[test]
    fn requests_are_changed_as_google_s_martian_does() {
        let url = "http://h:1/a%20b?q=1&p=2";
        let set = |value: &str| json!({"header.Modifier": {"name": "X-B", "value": value}});
        for (options, expected_url, headers) in [
            (set("2"), url, "x-a=1 x-b=2"),
            (
                json!({"header.Modifier": {"scope": ["response"], "name": "X-B", "value": "2"}}),
                url,
                "x-a=1",
            ),
            (
                json!({"header.Append": {"name": "X-A", "value": "2"}}),
                url,
                "x-a=1 x-a=2",
            ),
            (
                json!({"header.Copy": {"from": "X-A", "to": "X-C"}}),
                url,
                "x-a=1 x-c=1",
            ),
            (json!({"header.Blacklist": {"names": ["X-A"]}}), url, ""),
            (
                json!({"querystring.Modifier": {"name": "q", "value": "a b"}}),
                "http://h:1/a%20b?p=2&q=a+b",
                "x-a=1",
            ),
            (
                json!({"url.Modifier": {"host": "g", "path": "/x y"}}),
                "http://g/x%20y?q=1&p=2",
                "x-a=1",
            ),
            (
                json!({"port.Modifier": {"port": 2}}),
                "http://h:2/a%20b?q=1&p=2",
                "x-a=1",
            ),
            (
                json!({"priority.Group": {"modifiers": [
                    {"priority": 0, "modifier": set("low")},
                    {"priority": 9, "modifier": set("high")}
                ]}}),
                url,
                "x-a=1 x-b=low",
            ),
            (
                json!({"fifo.Group": {"modifiers": [
                    {"header.Filter": {"name": "X-A", "value": "1", "modifier": set("filter")}},
                    {"header.RegexFilter": {"header": "X-A", "regex": "^2", "modifier": set("regex")}},
                    {"querystring.Filter": {"name": "z", "modifier": set("query")}},
                    {"url.RegexFilter": {"regex": "/z", "modifier": set("url"), "else":
                        {"header.Append": {"name": "X-B", "value": "else"}}}}
                ]}}),
                url,
                "x-a=1 x-b=filter x-b=else",
            ),
        ] {
            let label = options.to_string();
            let expected = (expected_url.to_owned(), headers.to_owned());
            assert_eq!(modified_request(options), expected, "{label}");
        }
    }

    #[test]
    fn a_request_without_an_id_gets_a_random_uuid() {
        let id = || modified_request(json!({"header.Id": {"scope": ["request"]}})).1;
        let uuid = "^x-a=1 x-krakend-id=[0-9a-f]{8}-[0-9a-f]{4}-4[0-9a-f]{3}-[89ab][0-9a-f]{3}-[0-9a-f]{12}$";
        assert!(regex::Regex::new(uuid).unwrap().is_match(&id()), "{}", id());
        assert_ne!(id(), id());
        assert_eq!(
            modified_request(json!({"header.Id": {"header": "X-A"}})).1,
            "x-a=1"
        );
        assert!(
            modified_request(json!({"header.Id": {"header": "X-B"}}))
                .1
                .starts_with("x-a=1 x-b=")
        );
    }

    #[test]
    fn an_unsupported_modifier_is_rejected_by_name() {
        for (options, expected) in [
            (json!({"cookie.Modifier": {}}), "cookie.Modifier"),
            (json!({"fifo.Group": {}, "header.Id": {}}), "not 2"),
            (
                json!({"querystring.Modifier": {"scope": ["response"]}}),
                "scope",
            ),
            (
                json!({"fifo.Group": {"modifiers": [{"port.Filter": {}}]}}),
                "port.Filter",
            ),
        ] {
            let result = MartianModifier::parse(&options);
            assert!(
                result.is_err_and(|error| error.to_string().contains(expected)),
                "{options}"
            );
        }
    }
}
