//! The exchange with a backend, and what its answer means.

use std::sync::Arc;

use bytes::Bytes;
use futures::FutureExt as _;
use futures::future::BoxFuture;
use http::{HeaderValue, Response, StatusCode, Uri, header};
use http_body_util::{BodyExt, Limited};

use super::body::Body;
use super::client::{AnswerBody, CallError, HttpClient, exchange, is_packed, without_credentials};
use super::decode;
use super::exchange::{Answer, NextProxy, Proxy, Request};
use super::headers;
use super::manipulate::Manipulation;
use crate::config::{Backend, Encoding, UrlPattern};
use crate::json::Json;
use crate::layers::backend_http::OnError;
use crate::layers::backend_http_client;
use crate::layers::modifier_martian::{Modifier, NewBody};

/// Largest answer of a backend that is decoded.
const MAX_DECODED_BYTES: usize = 64 * 1024 * 1024;

/// A larger one has a thread of its own: its core has other requests to answer.
const LARGE_BYTES: usize = 512 * 1024;

const CHUNKED: HeaderValue = HeaderValue::from_static("chunked");

/// The innermost layer of a backend.
pub struct Fetch {
    client: HttpClient,
    encoding: Encoding,
    is_collection: bool,
    manipulation: Manipulation,
    on_error: OnError,
    /// Method and pattern, as errors name them.
    name: String,
    modifier: Option<Arc<Modifier>>,
}

impl Fetch {
    pub fn layer(backend: &Backend, client: &HttpClient) -> NextProxy {
        let pattern = UrlPattern::compile(&backend.url_pattern);
        let mut client = client.clone();
        client.sends_again = backend_http_client::sends_again(backend);
        Arc::new(Fetch {
            client,
            encoding: backend.encoding,
            is_collection: backend.is_collection,
            manipulation: Manipulation::new(backend),
            on_error: OnError::of(backend),
            name: format!("[{} {}]:", backend.method, pattern.templated()),
            modifier: Modifier::of(backend),
        })
    }

    async fn fetch(&self, mut request: Request) -> Result<Answer, CallError> {
        let deadline = request.deadline;
        // As in Go, only a Martian modifier can replace the host.
        request.headers.remove(header::HOST);
        let modifier = self.modifier.as_ref();
        let sent = modifier.and_then(|it| Some((it, it.change_request(&mut request)?)));
        let url = request.url.take().ok_or(CallError::NoAddress)?;
        let Request {
            method,
            mut headers,
            mut body,
            ..
        } = request;
        let asked = url.clone();
        let is_read = self.client.sends_again;
        if is_read {
            body.read(deadline).await?;
        }
        // As with KrakenD, a body goes in chunks unless it was read or the client's `Content-Length` may pass.
        if headers.remove(header::CONTENT_LENGTH).is_none() && !body.is_none() && !is_read {
            headers.insert(header::TRANSFER_ENCODING, CHUNKED);
        }
        let mut response = exchange(&self.client, method, url, headers, body).await?;
        if let Some((modifier, sent)) = sent {
            modifier.change_answer(&mut response, &sent);
        }
        match self.encoding == Encoding::NoOp {
            true => Ok(passed_through(response, deadline)),
            false => self.decoded(response, &asked).await,
        }
    }

    async fn decoded(
        &self,
        response: Response<AnswerBody>,
        asked: &Uri,
    ) -> Result<Answer, CallError> {
        if !matches!(response.status(), StatusCode::OK | StatusCode::CREATED) {
            let (parts, body) = response.into_parts();
            let text = match self.on_error {
                OnError::Hide => Bytes::new(),
                _ => read(body).await.unwrap_or_default(),
            };
            let asked = || format!("{} {}", self.name, without_credentials(asked));
            let head = (parts.status, &parts.headers);
            return self.on_error.answer(head, &text, asked);
        }
        let (mut parts, body) = response.into_parts();
        let text = match parts.extensions.remove() {
            Some(NewBody(text)) => text,
            // Packed for a client that wanted it so.
            None if is_packed(&parts.headers) => read(body.unpacked()).await?,
            None => read(body).await?,
        };
        let (encoding, is_collection) = (self.encoding, self.is_collection);
        let data = match text.len() > LARGE_BYTES {
            true => {
                let text = text.clone();
                let decoding = move || decode::data(encoding, is_collection, &text);
                let decoded = tokio::task::spawn_blocking(decoding).await;
                decoded.map_err(|error| CallError::Decode(error.to_string()))??
            }
            false => decode::data(encoding, is_collection, &text)?,
        };
        let mut answer = Answer::of(self.manipulation.apply(data));
        if self.encoding == Encoding::String && std::str::from_utf8(&text).is_err() {
            answer.raw_text = Some(text);
        }
        Ok(answer)
    }
}

impl Proxy for Fetch {
    fn call(&self, request: Request) -> BoxFuture<'_, Result<Answer, CallError>> {
        self.fetch(request).boxed()
    }
}

async fn read(body: AnswerBody) -> Result<Bytes, CallError> {
    let collected = Limited::new(body, MAX_DECODED_BYTES).collect();
    Ok(collected.await.map_err(CallError::Body)?.to_bytes())
}

fn passed_through(response: Response<AnswerBody>, deadline: tokio::time::Instant) -> Answer {
    let (mut parts, body) = response.into_parts();
    headers::strip_hop_by_hop(&mut parts.headers);
    let mut answer = Answer::of(Json::empty_object());
    answer.status = parts.status;
    answer.headers = parts.headers;
    answer.body = Some(match parts.extensions.remove() {
        Some(NewBody(body)) => Body::full(body),
        None => Body::stream(body, deadline),
    });
    answer
}
