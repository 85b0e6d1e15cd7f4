//! Limits the size of request bodies. A request whose `Content-Length` exceeds the limit is rejected before its body is sent.

use axum::{
    Router,
    extract::{DefaultBodyLimit, Request},
    http::{StatusCode, header},
    middleware::{self, Next},
    response::{IntoResponse, Response},
};

use crate::http::problem::ApiError;

const MIB: usize = 1 << 20;

/// Limits the request bodies of `routes` to `max` bytes.
pub fn with_max_body_size<S: Clone + Send + Sync + 'static>(
    routes: Router<S>,
    max: usize,
) -> Router<S> {
    routes
        .layer(DefaultBodyLimit::max(max))
        .layer(middleware::from_fn(move |request, next| {
            enforce_limit(request, next, max)
        }))
}

async fn enforce_limit(request: Request, next: Next, max: usize) -> Response {
    let declared = request.headers().get(header::CONTENT_LENGTH);
    let declared = declared.and_then(|value| value.to_str().ok()?.parse::<u64>().ok());
    if let Some(bytes) = declared.filter(|bytes| *bytes > max as u64) {
        return too_large_response(&format!("{bytes} bytes"), max);
    }
    let response = next.run(request).await;
    let passes_through = response.status() != StatusCode::PAYLOAD_TOO_LARGE
        || response.headers().contains_key(header::CONTENT_TYPE)
            && response.headers()[header::CONTENT_TYPE] == krakend_api::PROBLEM_CONTENT_TYPE;
    if passes_through {
        response
    } else {
        // A body without `Content-Length` exceeded the limit while it was being read.
        too_large_response("more", max)
    }
}

fn too_large_response(actual_size: &str, max: usize) -> Response {
    let detail = format!(
        "the body has {actual_size}: at most {} MiB ({max} bytes) are allowed",
        max / MIB
    );
    ApiError::new(StatusCode::PAYLOAD_TOO_LARGE, "too-large", detail).into_response()
}

#[cfg(test)]
mod tests {
    use axum::{
        body::{Body, Bytes},
        routing::post,
    };
    use http_body_util::BodyExt;
    use tower::ServiceExt;

    use super::*;

    async fn send(request: Request) -> (StatusCode, String) {
        let handler = |body: Bytes| async move { body.len().to_string() };
        let routes = Router::new().route("/", post(handler));
        let response = with_max_body_size(routes, MIB).oneshot(request).await;
        let response = response.expect("an answer");
        let status = response.status();
        let body = response.into_body().collect().await.expect("a body");
        let text = String::from_utf8_lossy(&body.to_bytes()).into_owned();
        (status, text)
    }

    #[tokio::test]
    async fn a_declared_gigabyte_is_refused_before_it_is_sent_and_the_limit_is_named() {
        let stalled_body =
            Body::from_stream(futures::stream::pending::<Result<Bytes, std::io::Error>>());
        let declared = Request::post("/").header(header::CONTENT_LENGTH, 1 << 30);
        let (status, text) = send(declared.body(stalled_body).expect("a request")).await;
        assert_eq!(status, StatusCode::PAYLOAD_TOO_LARGE);
        assert!(
            text.contains("1073741824 bytes") && text.contains("at most 1 MiB"),
            "{text}"
        );

        // A body without `Content-Length` is limited too.
        let chunks = (0..3).map(|_| Ok::<_, std::io::Error>(Bytes::from(vec![0; MIB / 2])));
        let body = Body::from_stream(futures::stream::iter(chunks));
        let (status, text) = send(Request::post("/").body(body).expect("a request")).await;
        assert_eq!(status, StatusCode::PAYLOAD_TOO_LARGE);
        assert!(text.contains("at most 1 MiB"), "{text}");

        let at_limit = Request::post("/").body(Body::from(vec![0; MIB]));
        let (status, text) = send(at_limit.expect("a request")).await;
        assert_eq!((status, text), (StatusCode::OK, MIB.to_string()));
    }
}
