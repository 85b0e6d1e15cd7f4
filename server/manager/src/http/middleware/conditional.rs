//! Conditional reads (RFC 9110, section 13), which avoid resending a response that the client has cached. Handlers set the ETag
//! (`read::json_response` does so for all JSON views of the state), and only this module compares it with `If-None-Match`.

use axum::{
    body::Body,
    extract::Request,
    http::{HeaderValue, Method, StatusCode, header},
    middleware::Next,
    response::Response,
};
use krakend_domain::Digest;
use sha2::{Digest as _, Sha256};

/// Middleware that responds with 304 if a read's `If-None-Match` matches the response's ETag. The other headers are kept, because
/// they report how stale the data is.
pub async fn handle_if_none_match(request: Request, next: Next) -> Response {
    let is_read = [Method::GET, Method::HEAD].contains(request.method());
    let if_none_match = request.headers().get_all(header::IF_NONE_MATCH);
    let if_none_match: Vec<_> = if_none_match.iter().cloned().collect();
    let mut response = next.run(request).await;
    let tag = response.headers().get(header::ETAG);
    let tag = tag.and_then(|tag| tag.to_str().ok());
    if is_read
        && response.status() == StatusCode::OK
        && tag.is_some_and(|tag| etag_matches(&if_none_match, tag))
    {
        *response.status_mut() = StatusCode::NOT_MODIFIED;
        *response.body_mut() = Body::empty();
        response.headers_mut().remove(header::CONTENT_LENGTH);
    }
    response
}

/// Whether any `If-None-Match` value matches `tag`. Weak tags match too, because compression, here or in a proxy, weakens them.
fn etag_matches(if_none_match: &[HeaderValue], tag: &str) -> bool {
    let mut tags = if_none_match
        .iter()
        .filter_map(|line| line.to_str().ok())
        .flat_map(|line| line.split(','));
    tags.any(|if_none_match| {
        let if_none_match = if_none_match.trim().trim_start_matches("W/");
        if_none_match == tag || if_none_match == "*"
    })
}

/// The ETag of an immutable document.
pub fn etag_for_digest(digest: &Digest) -> String {
    format!("\"{digest}\"")
}

/// An ETag computed from the hash of a response body.
pub fn etag_for_body(body: &[u8]) -> String {
    format!("\"{:.16}\"", Digest(Sha256::digest(body).into()))
}

/// Extracts the version digest from an ETag that this API issued.
pub fn digest_from_etag(tag: &str) -> &str {
    let tag = tag.trim().trim_start_matches("W/").trim_matches('"');
    tag.split_once('-').map_or(tag, |(digest, _)| digest)
}

pub fn set_etag(response: &mut Response, tag: &str) {
    if let Ok(value) = tag.parse() {
        response.headers_mut().insert(header::ETAG, value);
    }
}

/// Prefixes the response's ETag with a version's digest, so that it can be used in a publication's `If-Match`. The body hash
/// stays in the tag, because the response can change while the digest does not: nodes make progress, versions are pruned, and a
/// republished version keeps its digest. Without a version the ETag is removed, because the first publication has no parent.
pub fn with_version_etag(mut response: Response, version: Option<Digest>) -> Response {
    let tag = response.headers_mut().remove(header::ETAG);
    let tag = tag.as_ref().and_then(|tag| tag.to_str().ok());
    if let (Some(digest), Some(tag)) = (version, tag) {
        let rest = tag.trim_start_matches('"');
        set_etag(&mut response, &format!("\"{digest}-{rest}"));
    }
    response
}

#[cfg(test)]
mod tests {
    use axum::{Router, body::to_bytes, middleware, routing::get};
    use tower::ServiceExt;

    use super::*;

    fn header_matches(lines: &[&'static str], tag: &str) -> bool {
        let lines = lines.iter().map(|line| HeaderValue::from_static(line));
        etag_matches(&lines.collect::<Vec<_>>(), tag)
    }

    #[test]
    fn a_tag_is_known_in_every_form_that_a_caller_may_send() {
        for lines in [
            &["\"a\""][..],
            &["W/\"a\""],
            &["\"b\", W/\"a\""],
            &["\"b\"", "\"a\""],
            &["*"],
        ] {
            assert!(header_matches(lines, "\"a\""), "{lines:?}");
        }
        for lines in [&[][..], &["\"b\""], &["a"], &["\"a-1\""]] {
            assert!(!header_matches(lines, "\"a\""), "{lines:?}");
        }
    }

    #[test]
    fn the_digest_is_found_in_a_tag_of_either_kind() {
        let digest = Digest([7; 32]);
        let text = digest.to_string();
        assert_eq!(digest_from_etag(&etag_for_digest(&digest)), text);
        assert_eq!(
            digest_from_etag(&format!(" W/\"{text}-0123456789abcdef\"")),
            text
        );
    }

    #[test]
    fn a_tag_with_a_version_names_it_and_still_changes_with_the_answer() {
        let tag = |body: &str, version| {
            let mut response = Response::new(Body::empty());
            set_etag(&mut response, &etag_for_body(body.as_bytes()));
            let response = with_version_etag(response, version);
            let tag = response.headers().get(header::ETAG);
            tag.map(|tag| tag.to_str().expect("text").to_owned())
        };
        let version = Digest([7; 32]);
        let one = tag("one", Some(version)).expect("a tag");
        assert_eq!(digest_from_etag(&one), version.to_string());
        assert_ne!(tag("two", Some(version)), Some(one));
        assert_eq!(tag("none", None), None);
    }

    async fn send(method: Method, path: &str, if_none_match: &str) -> (StatusCode, usize) {
        let tagged = || async { ([(header::ETAG, "\"a\""), (header::AGE, "7")], "a body") };
        let not_found = move || async move { (StatusCode::NOT_FOUND, tagged().await) };
        let router = Router::new()
            .route("/tagged", get(tagged).post(tagged))
            .route("/refused", get(not_found))
            .route("/plain", get(|| async { "a body" }))
            .layer(middleware::from_fn(handle_if_none_match));
        let request = Request::builder().method(method).uri(path);
        let request = request.header(header::IF_NONE_MATCH, if_none_match);
        let request = request.body(Body::empty()).expect("a request");
        let response = router.oneshot(request).await.expect("an answer");
        let (parts, body) = response.into_parts();
        assert_eq!(parts.headers.contains_key(header::AGE), path != "/plain");
        let body = to_bytes(body, usize::MAX).await.expect("a body");
        (parts.status, body.len())
    }

    #[tokio::test]
    async fn only_a_successful_read_with_a_matching_etag_gets_304() {
        let not_modified = (StatusCode::NOT_MODIFIED, 0);
        assert_eq!(send(Method::GET, "/tagged", "W/\"a\"").await, not_modified);
        assert_eq!(send(Method::HEAD, "/tagged", "\"a\"").await, not_modified);
        let full = (StatusCode::OK, 6);
        assert_eq!(send(Method::GET, "/tagged", "\"b\"").await, full);
        assert_eq!(send(Method::POST, "/tagged", "*").await, full);
        assert_eq!(send(Method::GET, "/plain", "*").await, full);
        let not_found = (StatusCode::NOT_FOUND, 6);
        assert_eq!(send(Method::GET, "/refused", "*").await, not_found);
    }
}
