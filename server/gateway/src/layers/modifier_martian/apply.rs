//! What the modifiers do.

use bytes::Bytes;
use http::header::{CONTENT_ENCODING, CONTENT_LENGTH, CONTENT_RANGE, CONTENT_TYPE, HOST};
use http::uri::Authority;
use http::{HeaderMap, HeaderValue, Response, Uri};

use super::{Condition, Modifier, NewBody, Sent, Step, UrlParts};
use crate::engine::{ClientBody, Request, escape};
use crate::layers::url_query;

impl Modifier {
    /// Changes what goes to the backend. What answers need to know of it comes back.
    pub fn change_request(&self, request: &mut Request) -> Option<Sent> {
        let url = request.url.take()?;
        let mut sent = Sent {
            url,
            headers: std::mem::take(&mut request.headers),
        };
        let mut body = None;
        self.request(&mut sent, &mut body);
        if sent.headers.get(HOST).is_some_and(HeaderValue::is_empty) {
            sent.headers.remove(HOST);
        }
        if let Some(body) = body {
            request.body = ClientBody::full(body);
        }
        request.url = Some(sent.url.clone());
        request.headers = sent.headers.clone();
        self.on_answer.then_some(sent)
    }

    fn request(&self, sent: &mut Sent, new_body: &mut Option<Bytes>) {
        if !self.on_request {
            return;
        }
        match &self.step {
            Step::SetQuery(name, value) => {
                let mut query = url_query::of(&sent.url);
                url_query::set(&mut query, name.clone(), value.clone());
                let changed = url_query::with(&sent.url, &url_query::encoded(&query));
                sent.url = changed.unwrap_or_else(|| sent.url.clone());
            }
            Step::CopyHeader { from, to } if from == HOST => {
                let host = sent.host();
                sent.headers.insert(to, host);
            }
            Step::SetUrl(parts) => {
                let changed = parts.put_into(&sent.url);
                sent.url = changed.unwrap_or_else(|| sent.url.clone());
            }
            Step::SetPort(port) => {
                let host = sent.url.host().unwrap_or_default();
                let parts = UrlParts {
                    scheme: String::new(),
                    host: format!("{host}:{port}"),
                    path: String::new(),
                    query: String::new(),
                };
                let changed = parts.put_into(&sent.url);
                sent.url = changed.unwrap_or_else(|| sent.url.clone());
            }
            Step::Stash(name) => {
                if let Ok(url) = HeaderValue::from_str(&sent.url.to_string()) {
                    sent.headers.insert(name, url);
                }
            }
            Step::SetBody { content_type, body } => {
                sent.headers.insert(CONTENT_TYPE, content_type.clone());
                sent.headers.remove(CONTENT_ENCODING);
                sent.headers.insert(CONTENT_LENGTH, body.len().into());
                *new_body = Some(body.clone());
            }
            Step::Group(all) => all.iter().for_each(|it| it.request(sent, new_body)),
            Step::Filter(condition, then, otherwise) => {
                match condition.holds(&sent.headers, sent) {
                    true => then.request(sent, new_body),
                    false => otherwise.iter().for_each(|it| it.request(sent, new_body)),
                }
            }
            step => step.change_headers(&mut sent.headers),
        }
    }

    /// Changes what came back; a new body lies beside the old one, as [`NewBody`].
    pub fn change_answer<B>(&self, answer: &mut Response<B>, sent: &Sent) {
        if !self.on_answer {
            return;
        }
        match &self.step {
            Step::SetBody { content_type, body } => {
                let headers = answer.headers_mut();
                headers.insert(CONTENT_TYPE, content_type.clone());
                for of_the_old_one in [CONTENT_ENCODING, CONTENT_LENGTH, CONTENT_RANGE] {
                    headers.remove(of_the_old_one);
                }
                answer.extensions_mut().insert(NewBody(body.clone()));
            }
            Step::SetStatus(status) => *answer.status_mut() = *status,
            Step::Group(all) => all.iter().for_each(|it| it.change_answer(answer, sent)),
            Step::Filter(condition, then, otherwise) => {
                match condition.holds(answer.headers(), sent) {
                    true => then.change_answer(answer, sent),
                    false => otherwise
                        .iter()
                        .for_each(|it| it.change_answer(answer, sent)),
                }
            }
            step => step.change_headers(answer.headers_mut()),
        }
    }
}

impl Sent {
    /// The `Host` header that the backend gets.
    fn host(&self) -> HeaderValue {
        let authority = self.url.authority().map_or("", Authority::as_str);
        let of_url = || HeaderValue::from_str(authority.rsplit('@').next()?).ok();
        let host = self.headers.get(HOST).cloned().or_else(of_url);
        host.unwrap_or(HeaderValue::from_static(""))
    }
}

impl Step {
    fn change_headers(&self, headers: &mut HeaderMap) {
        match self {
            Step::SetHeader(name, value) => {
                headers.insert(name, value.clone());
            }
            Step::AddHeader(name, value) if name == HOST => {
                headers.entry(name).or_insert(value.clone());
            }
            Step::AddHeader(name, value) => {
                headers.append(name, value.clone());
            }
            Step::CopyHeader { from, to } => {
                let value = headers.get(from).cloned();
                headers.insert(to, value.unwrap_or(HeaderValue::from_static("")));
            }
            Step::SetId(name) if headers.get(name).is_none_or(HeaderValue::is_empty) => {
                if let Ok(id) = HeaderValue::try_from(random_uuid()) {
                    headers.insert(name, id);
                }
            }
            Step::DropHeaders(names) => names.iter().for_each(|name| {
                // There is no request without a host.
                if *name != HOST {
                    headers.remove(name);
                }
            }),
            _ => {}
        }
    }
}

impl Condition {
    /// `headers` are those of the message that is changed.
    fn holds(&self, headers: &HeaderMap, sent: &Sent) -> bool {
        match self {
            Condition::Header(name, value) if name == HOST => sent.host() == value.as_str(),
            Condition::Header(name, value) => {
                let mut values = headers.get_all(name).iter();
                values.any(|it| it.as_bytes() == value.as_bytes())
            }
            Condition::HeaderMatches(name, regex) => {
                let value = sent.headers.get(name).map(HeaderValue::as_bytes);
                let value = String::from_utf8_lossy(value.unwrap_or_default());
                !value.is_empty() && regex.is_match(&value)
            }
            Condition::Query(name, value) => {
                let mut query = url_query::of(&sent.url).into_iter();
                query.any(|it| it.0 == *name && (value.is_empty() || it.1 == *value))
            }
            Condition::Url(parts) => parts.are_in(&sent.url),
            Condition::UrlMatches(regex) => regex.is_match(&sent.url.to_string()),
        }
    }
}

impl UrlParts {
    fn put_into(&self, url: &Uri) -> Option<Uri> {
        let or = |given: &str, present: Option<&str>| match given.is_empty() {
            true => present.unwrap_or_default().to_owned(),
            false => given.to_owned(),
        };
        let mut parts = url.clone().into_parts();
        let authority = url.authority().map(Authority::as_str);
        parts.scheme = Some(or(&self.scheme, url.scheme_str()).parse().ok()?);
        parts.authority = Some(or(&self.host, authority).parse().ok()?);
        let path = match self.path.is_empty() {
            true => url.path().to_owned(),
            false => encoded_path(&self.path),
        };
        let path = match or(&self.query, url.query()) {
            query if query.is_empty() => path,
            query => format!("{path}?{query}"),
        };
        parts.path_and_query = Some(path.parse().ok()?);
        Uri::from_parts(parts).ok()
    }

    fn are_in(&self, url: &Uri) -> bool {
        let authority = url.authority().map(Authority::as_str);
        [
            (&self.scheme, url.scheme_str()),
            (&self.host, authority),
            (&self.path, Some(url.path())),
            (&self.query, url.query()),
        ]
        .into_iter()
        .all(|(wanted, found)| wanted.is_empty() || Some(wanted.as_str()) == found)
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

/// A path as it is sent; Go's URLs hold it without its encoding.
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

    fn request(url: &str) -> Request {
        let mut headers = HeaderMap::new();
        headers.insert("x-a", HeaderValue::from_static("1"));
        Request {
            method: Method::GET,
            path: "/".to_owned(),
            params: Vec::new(),
            query: Vec::new(),
            headers,
            body: ClientBody::Empty,
            url: url.parse().ok(),
            deadline: tokio::time::Instant::now(),
            progress: None,
        }
    }

    /// The address, and the headers as one text.
    fn changed(options: Value) -> (String, String) {
        let modifier = Modifier::read(&options).unwrap_or_else(|why| panic!("{options}: {why}"));
        let mut request = request("http://h:1/a%20b?q=1&p=2");
        modifier.change_request(&mut request);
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
            let told = options.to_string();
            let expected = (expected_url.to_owned(), headers.to_owned());
            assert_eq!(changed(options), expected, "{told}");
        }
    }

    #[test]
    fn a_request_without_an_id_gets_a_random_uuid() {
        let id = || changed(json!({"header.Id": {"scope": ["request"]}})).1;
        let uuid = "^x-a=1 x-krakend-id=[0-9a-f]{8}-[0-9a-f]{4}-4[0-9a-f]{3}-[89ab][0-9a-f]{3}-[0-9a-f]{12}$";
        assert!(regex::Regex::new(uuid).unwrap().is_match(&id()), "{}", id());
        assert_ne!(id(), id());
        assert_eq!(changed(json!({"header.Id": {"header": "X-A"}})).1, "x-a=1");
        assert!(
            changed(json!({"header.Id": {"header": "X-B"}}))
                .1
                .starts_with("x-a=1 x-b=")
        );
    }

    #[test]
    fn what_is_not_there_is_refused_by_its_name() {
        for (options, words) in [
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
            let refused = Modifier::read(&options);
            assert!(
                refused.is_err_and(|why| why.to_string().contains(words)),
                "{options}"
            );
        }
    }
}
