//! How long a request's body may be. Who declares a longer one is told before any of it is sent.

use axum::{
    Router,
    extract::{DefaultBodyLimit, Request},
    http::{StatusCode, header},
    middleware::{self, Next},
    response::{IntoResponse, Response},
};

use super::problem::Failure;

const MIB: usize = 1 << 20;

/// These routes take bodies of at most `max` bytes.
pub fn at_most<S: Clone + Send + Sync + 'static>(routes: Router<S>, max: usize) -> Router<S> {
    routes
        .layer(DefaultBodyLimit::max(max))
        .layer(middleware::from_fn(move |request, next| {
            bounded(request, next, max)
        }))
}

async fn bounded(request: Request, next: Next, max: usize) -> Response {
    let declared = request.headers().get(header::CONTENT_LENGTH);
    let declared = declared.and_then(|value| value.to_str().ok()?.parse::<u64>().ok());
    if let Some(bytes) = declared.filter(|bytes| *bytes > max as u64) {
        return too_long(&format!("{bytes} bytes"), max);
    }
    let response = next.run(request).await;
    let is_ours = response.status() != StatusCode::PAYLOAD_TOO_LARGE
        || response.headers().contains_key(header::CONTENT_TYPE)
            && response.headers()[header::CONTENT_TYPE] == krakend_api::PROBLEM_CONTENT_TYPE;
    match is_ours {
        true => response,
        // One that did not declare its length.
        false => too_long("more", max),
    }
}

fn too_long(has: &str, max: usize) -> Response {
    let detail = format!(
        "the body has {has}: at most {} MiB ({max} bytes) are allowed",
        max / MIB
    );
    Failure::new(StatusCode::PAYLOAD_TOO_LARGE, "too-large", detail).into_response()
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

    async fn ask(request: Request) -> (StatusCode, String) {
        let taken = |body: Bytes| async move { body.len().to_string() };
        let routes = Router::new().route("/", post(taken));
        let answer = at_most(routes, MIB).oneshot(request).await;
        let answer = answer.expect("an answer");
        let status = answer.status();
        let body = answer.into_body().collect().await.expect("a body");
        let text = String::from_utf8_lossy(&body.to_bytes()).into_owned();
        (status, text)
    }

    #[tokio::test]
    async fn a_declared_gigabyte_is_refused_before_it_is_sent_and_the_limit_is_named() {
        let never = Body::from_stream(futures::stream::pending::<Result<Bytes, std::io::Error>>());
        let declared = Request::post("/").header(header::CONTENT_LENGTH, 1 << 30);
        let (status, text) = ask(declared.body(never).expect("a request")).await;
        assert_eq!(status, StatusCode::PAYLOAD_TOO_LARGE);
        assert!(
            text.contains("1073741824 bytes") && text.contains("at most 1 MiB"),
            "{text}"
        );

        // Without a declared length.
        let pieces = (0..3).map(|_| Ok::<_, std::io::Error>(Bytes::from(vec![0; MIB / 2])));
        let body = Body::from_stream(futures::stream::iter(pieces));
        let (status, text) = ask(Request::post("/").body(body).expect("a request")).await;
        assert_eq!(status, StatusCode::PAYLOAD_TOO_LARGE);
        assert!(text.contains("at most 1 MiB"), "{text}");

        let whole = Request::post("/").body(Body::from(vec![0; MIB]));
        let (status, text) = ask(whole.expect("a request")).await;
        assert_eq!((status, text), (StatusCode::OK, MIB.to_string()));
    }
}
