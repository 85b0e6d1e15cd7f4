//! Conditional reads (RFC 9110, section 13): what a caller has already is not sent again. Who answers a read says by a tag what it
//! is, `read::answer` for all that is state in JSON; whether the caller has that is looked up here alone.

use axum::{
    body::Body,
    extract::Request,
    http::{HeaderValue, Method, StatusCode, header},
    middleware::Next,
    response::Response,
};
use krakend_domain::Digest;
use sha2::{Digest as _, Sha256};

/// Answers 304 to a read whose caller has what the answer's tag names. The other headers stay: they say how old that is.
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

/// Whether the caller has what this tag names. One that a proxy or we ourselves weakened for compressing counts as well.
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

/// The tag of a document that never changes.
pub fn etag_for_digest(digest: &Digest) -> String {
    format!("\"{digest}\"")
}

/// The tag of an answer that changes with whatever it shows.
pub fn etag_for_body(body: &[u8]) -> String {
    format!("\"{:.16}\"", Digest(Sha256::digest(body).into()))
}

/// The digest in a tag of ours.
pub fn digest_from_etag(tag: &str) -> &str {
    let tag = tag.trim().trim_start_matches("W/").trim_matches('"');
    tag.split_once('-').map_or(tag, |(digest, _)| digest)
}

pub fn set_etag(response: &mut Response, tag: &str) {
    if let Ok(value) = tag.parse() {
        response.headers_mut().insert(header::ETAG, value);
    }
}

/// The answer under a tag that begins with a version's digest, so that it may go into the `If-Match` of a publication. The rest of
/// the tag stays, because more than the version changes: how far the nodes are, what was pruned, and a version published again has
/// the digest that it had before. Without a version there is no tag: the first publication names none.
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
