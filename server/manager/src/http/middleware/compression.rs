//! Compresses responses with gzip for clients that accept it: a list of a thousand nodes is a megabyte of JSON.
//!
//! Only buffered responses to reads are compressed; streams pass through unchanged. Responses to writes are never compressed,
//! because they can hold a secret next to caller-chosen text (a login, or a new token and its name), and the compressed length
//! would reveal how much the two have in common (BREACH).
//!
//! tower-http's compression layer would change the responses: it drops `Content-Length`, keeps a strong ETag on both encodings,
//! and compresses on the thread that serves other connections.

use std::io::Write;

use axum::{
    body::{Bytes, HttpBody, to_bytes},
    extract::Request,
    http::{HeaderMap, HeaderValue, Method, StatusCode, header},
    middleware::Next,
    response::{IntoResponse, Response},
};
use flate2::{Compression, write::GzEncoder};

use crate::http::problem::ApiError;

/// A connection can send this much in one burst, so compressing a smaller body would not make it arrive sooner.
const MIN_COMPRESS_BYTES: u64 = 8 << 10;
/// Bodies of at least this size are compressed on the blocking pool, so that the thread's other connections are not delayed.
const MIN_OFFLOAD_BYTES: usize = 64 << 10;

/// Middleware that compresses large text responses to GET requests, if the client accepts gzip.
pub async fn compress(request: Request, next: Next) -> Response {
    let is_get = request.method() == Method::GET;
    let accepted = accepts_gzip(request.headers());
    let mut response = next.run(request).await;
    if !is_get || !is_text(response.headers()) {
        return response;
    }
    if response.status() == StatusCode::NOT_MODIFIED && accepted {
        // A 304 must carry the ETag that the compressed response would have had.
        weaken_etag(response.headers_mut());
    }
    if response.headers().contains_key(header::CONTENT_ENCODING) || !is_large(&response) {
        return response;
    }
    let vary = HeaderValue::from_static("accept-encoding");
    let entry = response.headers_mut().entry(header::VARY);
    entry.or_insert(vary);
    if accepted {
        compress_response(response).await
    } else {
        response
    }
}

/// Whether the request's `Accept-Encoding` allows gzip.
pub fn accepts_gzip(headers: &HeaderMap) -> bool {
    let lines = headers.get_all(header::ACCEPT_ENCODING).iter();
    let mut codings = lines
        .filter_map(|line| line.to_str().ok())
        .flat_map(|line| line.split(','));
    codings.any(|coding| {
        let (name, weight) = coding.split_once(';').unwrap_or((coding, ""));
        let weight = weight.trim().trim_start_matches("q=").parse::<f32>();
        name.trim().eq_ignore_ascii_case("gzip") && weight != Ok(0.0)
    })
}

fn is_text(headers: &HeaderMap) -> bool {
    let content_type = headers.get(header::CONTENT_TYPE);
    let content_type = content_type
        .and_then(|content_type| content_type.to_str().ok())
        .unwrap_or_default();
    ["text/", "application/json", "application/openmetrics-text"]
        .iter()
        .any(|text| content_type.starts_with(text))
}

/// Whether the body is large enough to compress. A stream has no known length, so it never is.
fn is_large(response: &Response) -> bool {
    let length = response.body().size_hint().exact();
    length.is_some_and(|length| length >= MIN_COMPRESS_BYTES)
}

async fn compress_response(response: Response) -> Response {
    let (mut parts, body) = response.into_parts();
    // The body is already a single buffer, so this does not copy it.
    let plain = match to_bytes(body, usize::MAX).await {
        Ok(plain) => plain,
        Err(error) => {
            let status = StatusCode::INTERNAL_SERVER_ERROR;
            return ApiError::new(status, "unexpected", error.to_string()).into_response();
        }
    };
    let Some(gzipped) = gzip(&plain).await else {
        return Response::from_parts(parts, plain.into());
    };
    let headers = &mut parts.headers;
    headers.insert(header::CONTENT_ENCODING, HeaderValue::from_static("gzip"));
    headers.insert(header::CONTENT_LENGTH, HeaderValue::from(gzipped.len()));
    weaken_etag(headers);
    Response::from_parts(parts, gzipped.into())
}

async fn gzip(plain: &Bytes) -> Option<Vec<u8>> {
    let encode = |plain: &[u8]| {
        let buffer = Vec::with_capacity(plain.len() / 8);
        let mut encoder = GzEncoder::new(buffer, Compression::fast());
        encoder.write_all(plain).ok()?;
        encoder.finish().ok()
    };
    if plain.len() < MIN_OFFLOAD_BYTES {
        return encode(plain);
    }
    let plain = plain.clone();
    let task = tokio::task::spawn_blocking(move || encode(&plain));
    task.await.ok().flatten()
}

/// Makes the ETag weak, because a strong ETag promises identical bytes and the response now has two encodings. `If-Match` and
/// `If-None-Match` accept both weak and strong tags, because compressing proxies also weaken them.
fn weaken_etag(headers: &mut HeaderMap) {
    let tag = headers.get(header::ETAG).and_then(|tag| tag.to_str().ok());
    let strong = tag.filter(|tag| !tag.starts_with("W/"));
    let weak = strong.and_then(|tag| format!("W/{tag}").parse().ok());
    if let Some(weak) = weak {
        headers.insert(header::ETAG, weak);
    }
}

#[cfg(test)]
mod tests {
    use std::io::Read;

    use axum::{Json, Router, body::Body, middleware, routing::get};
    use flate2::read::GzDecoder;
    use tower::ServiceExt;

    use super::*;

    /// A compressible JSON body of about `bytes` bytes.
    fn json_body(bytes: usize) -> Json<String> {
        Json("node ".repeat(bytes / 5))
    }

    fn router() -> Router {
        let tagged = || async { ([(header::ETAG, "\"v1\"")], json_body(200_000)) };
        let not_modified = || async {
            let headers = [
                (header::ETAG, "\"v1\""),
                (header::CONTENT_TYPE, "application/json"),
            ];
            (StatusCode::NOT_MODIFIED, headers)
        };
        let stream = || async {
            let chunks =
                futures::stream::iter([Ok::<_, std::io::Error>("data: {}\n\n".repeat(9_000))]);
            let content_type = [(header::CONTENT_TYPE, "text/event-stream")];
            (content_type, Body::from_stream(chunks))
        };
        let gzipped = || async { ([(header::CONTENT_ENCODING, "gzip")], json_body(20_000)) };
        let backup = || async { vec![0_u8; 20_000] };
        Router::new()
            .route("/tagged", get(tagged))
            .route("/known", get(not_modified))
            .route(
                "/list",
                get(|| async { json_body(20_000) }).post(|| async { json_body(20_000) }),
            )
            .route("/small", get(|| async { json_body(1_000) }))
            .route("/stream", get(stream))
            .route("/packed", get(gzipped))
            .route("/backup", get(backup))
            .layer(middleware::from_fn(compress))
    }

    async fn send(method: Method, path: &str, accepted: &str) -> (HeaderMap, Bytes) {
        let request = Request::builder().method(method).uri(path);
        let request = request.header(header::ACCEPT_ENCODING, accepted);
        let request = request.body(Body::empty()).expect("a request");
        let response = router().oneshot(request).await.expect("an answer");
        let (parts, body) = response.into_parts();
        let body = to_bytes(body, usize::MAX).await.expect("a body");
        (parts.headers, body)
    }

    fn value<'h>(headers: &'h HeaderMap, name: &str) -> &'h str {
        let value = headers.get(name).map(|value| value.to_str());
        value.unwrap_or(Ok("")).expect("text")
    }

    #[tokio::test]
    async fn a_large_response_is_gzipped_if_accepted_and_gets_a_weak_etag() {
        for path in ["/list", "/tagged"] {
            let (headers, gzipped) = send(Method::GET, path, "br, gzip;q=0.8").await;
            let (plain_headers, plain) = send(Method::GET, path, "identity").await;
            assert!(
                gzipped.len() * 10 < plain.len(),
                "{path}: {}",
                gzipped.len()
            );
            assert_eq!(value(&headers, "content-encoding"), "gzip");
            assert_eq!(value(&headers, "content-length"), gzipped.len().to_string());
            for headers in [&headers, &plain_headers] {
                assert_eq!(value(headers, "vary"), "accept-encoding");
            }
            let mut text = Vec::new();
            let mut decoder = GzDecoder::new(&gzipped[..]);
            decoder.read_to_end(&mut text).expect("gzip");
            assert_eq!(text, plain, "{path}");
        }
        let (headers, _) = send(Method::GET, "/tagged", "gzip").await;
        assert_eq!(value(&headers, "etag"), "W/\"v1\"");
        let (headers, _) = send(Method::GET, "/known", "gzip").await;
        assert_eq!(value(&headers, "etag"), "W/\"v1\"");
        let (headers, _) = send(Method::GET, "/tagged", "").await;
        assert_eq!(value(&headers, "etag"), "\"v1\"");
    }

    #[tokio::test]
    async fn writes_streams_backups_and_what_is_short_or_compressed_stay_as_they_are() {
        let cases = [
            (Method::POST, "/list", "gzip"),
            (Method::GET, "/list", "gzip;q=0, br"),
            (Method::GET, "/small", "gzip"),
            (Method::GET, "/stream", "gzip"),
            (Method::GET, "/backup", "gzip"),
            (Method::GET, "/packed", "gzip"),
        ];
        for (method, path, accepted) in cases {
            let (_, plain) = send(method.clone(), path, "").await;
            let (headers, body) = send(method, path, accepted).await;
            assert_eq!(body, plain, "{path}");
            let encoded = headers.contains_key(header::CONTENT_ENCODING);
            assert_eq!(encoded, path == "/packed", "{path}");
        }
    }
}
