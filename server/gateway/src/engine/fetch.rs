//! The exchange with a backend, and what its answer means.

use std::sync::Arc;

use bytes::Bytes;
use futures::FutureExt as _;
use futures::future::BoxFuture;
use http::{HeaderValue, Response, StatusCode, Uri, header};

use super::body::Body;
use super::client::{
    AnswerBody, CallError, HttpClient, ServedByCache, exchange, is_packed, without_credentials,
};
use super::decode;
use super::exchange::{Answer, NextProxy, Proxy, Request};
use super::failover::Stage;
use super::manipulate::Manipulation;
use super::{headers, payload_limit, websocket};
use crate::body_buffer::{ReadBodyError, read_body};
use crate::config::{Backend, Encoding, Endpoint, UrlPattern};
use crate::json::Json;
use crate::layers::backend_http::OnError;
use crate::layers::backend_http_client;
use crate::layers::modifier_martian::{Modifier, NewBody};
use crate::layers::websocket::WebSocketOptions;
use crate::memory_budget::Reservation;
use crate::offload;

/// A larger response is decoded on another thread. JSON needs no tree, and is far cheaper than markup.
const INLINE_JSON_BYTES: usize = 256 * 1024;
const INLINE_MARKUP_BYTES: usize = 16 * 1024;
/// An estimate of the memory for one XML tag in the tree.
const TAG_BYTES: usize = 200;

const CHUNKED: HeaderValue = HeaderValue::from_static("chunked");

/// The innermost layer of a backend.
pub struct Fetch {
    client: HttpClient,
    encoding: Encoding,
    is_collection: bool,
    manipulation: Arc<Manipulation>,
    on_error: OnError,
    /// Method and pattern, as errors name them.
    name: String,
    modifier: Option<Arc<Modifier>>,
    is_websocket: bool,
}

impl Fetch {
    pub fn layer(endpoint: &Endpoint, backend: &Backend, client: &HttpClient) -> NextProxy {
        let pattern = UrlPattern::compile(&backend.url_pattern);
        let mut client = client.clone();
        client.sends_again = backend_http_client::sends_again(backend);
        client.follows_redirects = backend_http_client::follows_redirects(backend);
        Arc::new(Fetch {
            client,
            encoding: backend.encoding,
            is_collection: backend.is_collection,
            manipulation: Arc::new(Manipulation::new(backend)),
            on_error: OnError::of(backend),
            name: format!("[{} {}]:", backend.method, pattern.templated()),
            modifier: Modifier::of(backend),
            is_websocket: WebSocketOptions::of(endpoint).is_some(),
        })
    }

    async fn fetch(&self, mut request: Box<Request>) -> Result<Answer, CallError> {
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
            progress,
            ..
        } = *request;
        let asked = url.clone();
        let is_read = self.client.sends_again;
        if is_read {
            body.read(deadline).await?;
        }
        // As with KrakenD, a body goes in chunks unless it was read or the client's `Content-Length` may pass.
        if headers.remove(header::CONTENT_LENGTH).is_none() && !body.is_none() && !is_read {
            headers.insert(header::TRANSFER_ENCODING, CHUNKED);
        }
        if self.is_websocket {
            websocket::request_upgrade(&mut headers);
        }
        let set_stage = |stage| progress.iter().for_each(|it| it.set(stage));
        if let Some(progress) = &progress {
            progress.begin_exchange(&method, &body);
        }
        let mut response = match exchange(&self.client, method, url, headers, body).await {
            Ok(response) => response,
            Err(error) => {
                let error = payload_limit::attribute(error);
                match &error {
                    CallError::Exchange(cause) if cause.is_unsent() => set_stage(Stage::Unsent),
                    CallError::Exchange(_) => set_stage(Stage::Broken),
                    _ => {}
                }
                return Err(error);
            }
        };
        set_stage(match response.extensions().get() {
            Some(ServedByCache) => Stage::NotStarted,
            None => Stage::Responded(response.status().as_u16()),
        });
        if let Some((modifier, sent)) = sent {
            modifier.change_answer(&mut response, &sent);
        }
        if self.encoding == Encoding::NoOp {
            return Ok(passed_through(response, deadline));
        }
        let decoded = self.decoded(response, &asked).await;
        if let Err(CallError::Body(_)) = decoded {
            set_stage(Stage::Broken);
        }
        decoded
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
        let inline_bytes = if self.is_markup() {
            INLINE_MARKUP_BYTES
        } else {
            INLINE_JSON_BYTES
        };
        let data = if text.len() > inline_bytes {
            Box::pin(self.decode_large(text.clone())).await?
        } else {
            let data = decode::data(self.encoding, self.is_collection, &text)?;
            self.manipulation.apply(data)
        };
        let mut answer = Answer::of(data);
        if self.encoding == Encoding::String && std::str::from_utf8(&text).is_err() {
            answer.raw_text = Some(text);
        }
        Ok(answer)
    }

    fn is_markup(&self) -> bool {
        matches!(self.encoding, Encoding::Xml | Encoding::Rss)
    }

    async fn decode_large(&self, text: Bytes) -> Result<Json, CallError> {
        let (encoding, is_collection) = (self.encoding, self.is_collection);
        let (manipulation, is_markup) = (self.manipulation.clone(), self.is_markup());
        let decoding = offload::run(move || {
            let tags = is_markup.then(|| memchr::memchr_iter(b'<', &text).count());
            let working_memory = Reservation::of(text.len() + tags.unwrap_or(0) * TAG_BYTES);
            let _reservation = working_memory.map_err(CallError::from_response_budget)?;
            Ok(manipulation.apply(decode::data(encoding, is_collection, &text)?))
        });
        decoding.await
    }
}

impl Proxy for Fetch {
    fn call(&self, request: Box<Request>) -> BoxFuture<'_, Result<Answer, CallError>> {
        self.fetch(request).boxed()
    }
}

async fn read(body: AnswerBody) -> Result<Bytes, CallError> {
    read_body(body).await.map_err(|error| match error {
        ReadBodyError::Budget(error) => CallError::from_response_budget(error),
        ReadBodyError::Read(error) => CallError::Body(error),
    })
}

fn passed_through(response: Response<AnswerBody>, deadline: tokio::time::Instant) -> Answer {
    let (mut parts, body) = response.into_parts();
    headers::remove_connection_options(&mut parts.headers);
    headers::remove_hop_by_hop(&mut parts.headers);
    let mut answer = Answer::of(Json::empty_object());
    answer.status = parts.status;
    answer.headers = parts.headers;
    answer.body = Some(match parts.extensions.remove() {
        Some(NewBody(body)) => Body::full(body),
        None => Body::stream(body, deadline),
    });
    answer
}
