//! Sends the HTTP request to a backend, and decodes the response or passes it through.

use std::sync::Arc;

use bytes::Bytes;
use futures::FutureExt as _;
use futures::future::BoxFuture;
use http::{HeaderValue, Response, StatusCode, Uri, header};

use super::manipulate::ResponseManipulation;
use super::websocket;
use crate::base::json::LazyJson;
use crate::base::working_memory;
use crate::config::{BackendConfig, BackendEncoding, EndpointConfig, UrlPattern};
use crate::exchange::encoding::decode;
use crate::exchange::offload::{MAX_INLINE_SCAN_BYTES, MAX_INLINE_TRANSFORM_BYTES, Workers};
use crate::exchange::{GatewayBody, NextProxy, Proxy, ProxyRequest, ProxyResponse, headers};
use crate::features::backend::http::BackendErrorPolicy;
use crate::features::backend::http_client;
use crate::features::modifier::martian::{MartianModifier, ReplacementBody};
use crate::features::pass_through::PassThrough;
use crate::features::qos::http_cache::ServedByCache;
use crate::features::websocket::WebSocketOptions;
use crate::protocol::body_buffer::{ReadBodyError, read_body};
use crate::protocol::{content_coding, header_values};
use crate::upstream::client::attempt::AttemptStage;
use crate::upstream::client::{
    BackendBody, BackendCallError, HostAssignment, HttpClient, RequestHop, attribute_to_client,
    exchange_hop, is_gzip, without_credentials,
};

/// A larger XML document or feed is decoded on another thread.
const INLINE_MARKUP_BYTES: usize = 16 * 1024;
/// An estimate of the memory for one XML tag or attribute in the tree.
const MARKUP_NODE_BYTES: usize = 200;

const CHUNKED: HeaderValue = HeaderValue::from_static("chunked");

/// The innermost layer of a backend.
pub struct BackendFetcher {
    client: HttpClient,
    encoding: BackendEncoding,
    is_collection: bool,
    manipulation: Arc<ResponseManipulation>,
    workers: Workers,
    on_error: Arc<BackendErrorPolicy>,
    /// The backend's method and URL pattern, for error messages.
    name: String,
    modifier: Option<Arc<MartianModifier>>,
    is_websocket: bool,
    pass_through: Option<PassThrough>,
}

impl BackendFetcher {
    pub fn layer(
        endpoint: &EndpointConfig,
        backend: &BackendConfig,
        client: &HttpClient,
    ) -> NextProxy {
        let pattern = UrlPattern::compile(&backend.url_pattern);
        let mut client = client.clone();
        client.resends_body_on_redirect = http_client::sends_body_on_redirect(backend);
        client.follows_redirects =
            http_client::follows_redirects(backend) && !endpoint.passes_through();
        Arc::new(BackendFetcher {
            client,
            encoding: backend.encoding,
            is_collection: backend.is_collection,
            manipulation: Arc::new(ResponseManipulation::new(backend)),
            workers: Workers::default(),
            on_error: Arc::new(BackendErrorPolicy::for_backend(backend)),
            name: format!("[{} {}]:", backend.method, pattern.to_go_template()),
            modifier: MartianModifier::for_backend(backend),
            is_websocket: WebSocketOptions::for_endpoint(endpoint).is_some(),
            pass_through: PassThrough::for_endpoint(endpoint),
        })
    }

    async fn fetch(
        &self,
        mut request: Box<ProxyRequest>,
    ) -> Result<ProxyResponse, BackendCallError> {
        let deadline = request.deadline;
        // As in Go, only a Martian modifier can replace the host.
        header_values::remove(&mut request.headers, &header::HOST);
        let modifier = self.modifier.as_ref();
        let sent_request = modifier.and_then(|it| Some((it, it.modify_request(&mut request)?)));
        let url = request.url.take().ok_or(BackendCallError::NoAddress)?;
        let ProxyRequest {
            method,
            mut headers,
            mut body,
            progress,
            assignment,
            ..
        } = *request;
        let is_buffered = self.client.resends_body_on_redirect;
        if is_buffered {
            body.read(deadline).await?;
        }
        // As in KrakenD, the body is sent chunked unless it was buffered or the client's `Content-Length` is forwarded.
        if header_values::remove(&mut headers, &header::CONTENT_LENGTH).is_none()
            && !body.is_none()
            && !is_buffered
        {
            headers.insert(header::TRANSFER_ENCODING, CHUNKED);
        }
        if self.is_websocket && headers.contains_key(header::SEC_WEBSOCKET_KEY) {
            websocket::request_upgrade(&mut headers);
        }
        if self.encoding != BackendEncoding::NoOp {
            content_coding::offer_only_gzip(&mut headers);
        }
        let set_stage = |stage| progress.iter().for_each(|it| it.set(stage));
        if let Some(progress) = &progress {
            progress.begin_exchange(&method, &body);
        }
        let mut hop = RequestHop {
            preferred_address: assignment
                .as_ref()
                .and_then(|assignment| assignment.target.ip),
            assignment: assignment.map(|assignment| HostAssignment {
                progress: progress.clone(),
                ..assignment
            }),
            ..RequestHop::new(method, url, headers)
        };
        let mut response = match exchange_hop(&self.client, &mut hop, body).await {
            Ok(response) => response,
            Err(error) => {
                let error = attribute_to_client(error);
                match &error {
                    BackendCallError::Exchange(cause) if cause.is_local_shortage() => {
                        set_stage(AttemptStage::NotStarted)
                    }
                    BackendCallError::Exchange(cause) if cause.is_unsent() => {
                        set_stage(AttemptStage::Unsent)
                    }
                    BackendCallError::Exchange(_) => set_stage(AttemptStage::Broken),
                    _ => {}
                }
                return Err(error);
            }
        };
        set_stage(match response.extensions().get() {
            Some(ServedByCache) => AttemptStage::NotStarted,
            None => AttemptStage::Responded(response.status().as_u16()),
        });
        if let Some((modifier, sent_request)) = sent_request {
            modifier.modify_response(&mut response, &sent_request);
        }
        if let Some(options) = &self.pass_through {
            options.rewrite_locations(response.headers_mut(), &hop.uri);
            let stream_deadline = tokio::time::Instant::now() + options.stream_timeout;
            return Ok(stream_response(response, stream_deadline));
        }
        if self.encoding == BackendEncoding::NoOp {
            return Ok(stream_response(response, deadline));
        }
        let decoded = self.decode_response(response, &hop.uri).await;
        if let Err(BackendCallError::Body(_)) = decoded {
            set_stage(AttemptStage::Broken);
        }
        decoded
    }

    async fn decode_response(
        &self,
        response: Response<BackendBody>,
        target: &Uri,
    ) -> Result<ProxyResponse, BackendCallError> {
        if !matches!(response.status(), StatusCode::OK | StatusCode::CREATED) {
            return Box::pin(self.error_response(response, target)).await;
        }
        let (mut parts, body) = response.into_parts();
        let text = match parts.extensions.remove() {
            Some(ReplacementBody(text)) => text,
            // The body is still compressed if the client's own `Accept-Encoding` was forwarded.
            None if is_gzip(&parts.headers) => buffer_body(body.decompressed()).await?,
            None => buffer_body(body).await?,
        };
        let data = self.decode(&text).await?;
        // Any other body is dropped here, which leaves its part of the budget to the manipulation.
        let raw_text = Some(text).filter(|it| {
            self.encoding == BackendEncoding::String && std::str::from_utf8(it).is_err()
        });
        let data = if self.manipulation.expands_data() {
            let apply = |manipulation: &ResponseManipulation, data| Ok(manipulation.apply(data));
            (self.workers.transform(&self.manipulation, data, apply)).await?
        } else {
            self.manipulation.apply(data)
        };
        let mut proxy_response = ProxyResponse::from_data(data);
        proxy_response.raw_text = raw_text;
        Ok(proxy_response)
    }

    async fn error_response(
        &self,
        response: Response<BackendBody>,
        target: &Uri,
    ) -> Result<ProxyResponse, BackendCallError> {
        let (parts, body) = response.into_parts();
        let text = match *self.on_error {
            BackendErrorPolicy::Hide => Bytes::new(),
            _ => buffer_body(body).await.unwrap_or_default(),
        };
        let target = format!("{} {}", self.name, without_credentials(target));
        let (policy, length) = (self.on_error.clone(), text.len());
        let convert = move || {
            working_memory::charge(length);
            policy.error_response(parts.status, &parts.headers, &text, || target)
        };
        if length > MAX_INLINE_TRANSFORM_BYTES {
            self.workers.process_response(convert).await
        } else {
            convert()
        }
    }

    async fn decode(&self, text: &Bytes) -> Result<LazyJson, BackendCallError> {
        let (encoding, is_collection) = (self.encoding, self.is_collection);
        let is_markup = matches!(encoding, BackendEncoding::Xml | BackendEncoding::Rss);
        let inline_bytes = if is_markup {
            INLINE_MARKUP_BYTES
        } else {
            MAX_INLINE_SCAN_BYTES
        };
        if text.len() <= inline_bytes {
            return decode::data(encoding, is_collection, text);
        }
        let text = text.clone();
        let decoding = self.workers.process_response(move || {
            let nodes = is_markup.then(|| memchr::memchr2_iter(b'<', b'=', &text).count());
            working_memory::charge(text.len() + nodes.unwrap_or(0) * MARKUP_NODE_BYTES);
            let data = decode::data(encoding, is_collection, &text)?;
            Ok(if is_markup { data.compact() } else { data })
        });
        Box::pin(decoding).await
    }
}

impl Proxy for BackendFetcher {
    fn call(
        &self,
        request: Box<ProxyRequest>,
    ) -> BoxFuture<'_, Result<ProxyResponse, BackendCallError>> {
        self.fetch(request).boxed()
    }
}

async fn buffer_body(body: BackendBody) -> Result<Bytes, BackendCallError> {
    read_body(body).await.map_err(|error| match error {
        ReadBodyError::Budget(error) => BackendCallError::from_response_budget(error),
        ReadBodyError::Read(error) => BackendCallError::Body(error),
    })
}

fn stream_response(
    response: Response<BackendBody>,
    deadline: tokio::time::Instant,
) -> ProxyResponse {
    let (mut parts, body) = response.into_parts();
    headers::remove_connection_options(&mut parts.headers);
    headers::remove_hop_by_hop(&mut parts.headers);
    let mut proxy_response = ProxyResponse::from_data(LazyJson::empty_object());
    proxy_response.status = parts.status;
    proxy_response.headers = parts.headers;
    proxy_response.body = Some(match parts.extensions.remove() {
        Some(ReplacementBody(body)) => GatewayBody::full(body),
        None => GatewayBody::stream(body, deadline),
    });
    proxy_response
}
