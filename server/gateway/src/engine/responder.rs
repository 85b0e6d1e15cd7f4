//! The core of an endpoint: passes the client's request to the backends, and renders their data as the response.

use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt as _;
use futures::future::BoxFuture;
use http::header::{CACHE_CONTROL, CONTENT_TYPE, HeaderValue, RETRY_AFTER};
use http::{Response, StatusCode};
use krakend_routing::escape;

use super::websocket::WebSocketHandshake;
use crate::access::{AccessStore, Credentials};
use crate::base::json::LazyJson;
use crate::config::{AllowList, EndpointConfig, OutputEncoding};
use crate::exchange::encoding::render;
use crate::exchange::headers::{self, HeaderAllowList, VersionHeaders};
use crate::exchange::offload::Workers;
use crate::exchange::{
    ClientRequest, GatewayBody, NextProxy, NextResponder, ProxyRequest, ProxyResponse, Responder,
};
use crate::features::websocket::WebSocketOptions;
use crate::features::{
    AccessLogErrors, BuildContext, GatewayLog, PrefixedLog, log_prefix, without_query_credentials,
};
use crate::monitoring::samples::RequestTrace;
use crate::protocol::upload::UploadMonitor;
use crate::upstream::client::{BackendCallError, ClientBody, client_message, error_message};

/// A response extension that marks a decoded response as lacking some backend's data.
#[derive(Clone, Copy)]
pub(super) struct IncompleteResponse;

/// The innermost responder of an endpoint.
pub struct EndpointResponder {
    pipeline: NextProxy,
    timeout: Duration,
    input_headers: HeaderAllowList,
    input_query_strings: AllowList,
    encoding: OutputEncoding,
    workers: Workers,
    cache_control: Option<HeaderValue>,
    version: VersionHeaders,
    returns_error_messages: bool,
    websocket: Option<WebSocketOptions>,
    /// The prefix of this endpoint's log lines.
    log_prefix: String,
    log: Arc<GatewayLog>,
    access: Arc<AccessStore>,
}

impl EndpointResponder {
    pub fn layer(
        endpoint: &EndpointConfig,
        context: &BuildContext<'_>,
        pipeline: NextProxy,
    ) -> NextResponder {
        let BuildContext {
            service,
            log,
            access,
            ..
        } = *context;
        Arc::new(EndpointResponder {
            pipeline,
            timeout: endpoint.timeout,
            input_headers: HeaderAllowList::for_endpoint(&endpoint.input_headers),
            input_query_strings: endpoint.input_query_strings.clone(),
            encoding: endpoint.output_encoding,
            workers: Workers::default(),
            cache_control: endpoint.cache_control(),
            version: VersionHeaders::from_config(service),
            returns_error_messages: service.router.return_error_msg,
            websocket: WebSocketOptions::for_endpoint(endpoint),
            log_prefix: log_prefix(endpoint),
            log: log.clone(),
            access: access.clone(),
        })
    }

    async fn handle(&self, mut client_request: Box<ClientRequest>) -> Response<GatewayBody> {
        let handshake = match &self.websocket {
            Some(options) => match WebSocketHandshake::from_request(&mut client_request, options) {
                Ok(handshake) => handshake,
                Err(error) => return error.response(),
            },
            None => None,
        };
        let encoding = match self.encoding {
            OutputEncoding::Negotiate => render::negotiate_encoding(&client_request.parts.headers),
            encoding => encoding,
        };
        let query = headers::query(client_request.parts.uri.query(), &self.input_query_strings);
        headers::prepare_for_backends(
            &mut client_request.parts.headers,
            &self.input_headers,
            client_request.client_ip,
            &self.version,
        );
        let credentials = client_request.credentials;
        let request = Box::new(ProxyRequest {
            headers: client_request.parts.headers,
            method: client_request.parts.method,
            path: escape::decode(client_request.parts.uri.path())
                .unwrap_or_default()
                .into_owned(),
            params: client_request.params,
            query,
            body: self.monitor_upload(client_request.body, client_request.trace.as_deref()),
            url: None,
            assignment: None,
            deadline: tokio::time::Instant::now() + self.timeout,
            progress: None,
            trace: client_request.trace,
        });
        let mut proxy_response = match self.pipeline.call(request).await {
            Ok(proxy_response) => proxy_response,
            Err(error) => return self.error_response(&error),
        };
        if proxy_response.status == StatusCode::SWITCHING_PROTOCOLS {
            return match handshake {
                Some(handshake) => self.switch_protocols(*handshake, proxy_response, credentials),
                None => self.error_response(&BackendCallError::BadHandshake),
            };
        }
        let has_data = proxy_response.data.has_members();
        let data = std::mem::replace(&mut proxy_response.data, LazyJson::null());
        let mut response = match encoding {
            OutputEncoding::NoOp => {
                let mut body = proxy_response
                    .body
                    .take()
                    .unwrap_or_else(|| GatewayBody::full(""));
                if body.deadline().is_some() {
                    body.set_revocation(credentials.watch(&self.access));
                }
                let mut response = Response::new(body);
                *response.status_mut() = proxy_response.status;
                response
            }
            _ if render::needs_worker(encoding, &data) => {
                let raw = proxy_response.raw_text.take();
                let rendering = render::offloaded(&self.workers, encoding, data, raw);
                let rendering = Box::pin(tokio::time::timeout(self.timeout, rendering));
                match rendering.await.unwrap_or(Err(BackendCallError::Timeout)) {
                    Ok(response) => response,
                    Err(error) => return self.error_response(&error),
                }
            }
            _ => render::data(encoding, data, proxy_response.raw_text.take()),
        };
        let forwards_headers = has_data || encoding == OutputEncoding::NoOp;
        if !forwards_headers {
            proxy_response.headers.clear();
        }
        proxy_response.is_complete &= has_data;
        if !proxy_response.is_complete && encoding != OutputEncoding::NoOp {
            response.extensions_mut().insert(IncompleteResponse);
        }
        self.with_headers(response, proxy_response)
    }

    fn monitor_upload(&self, body: ClientBody, trace: Option<&RequestTrace>) -> ClientBody {
        match (body, trace) {
            (ClientBody::Stream(body), Some(trace)) if body.may_stall() => {
                let (monitor, body) = UploadMonitor::start(body, self.timeout, None);
                trace.set_upload(monitor);
                ClientBody::Stream(body)
            }
            (body, _) => body,
        }
    }

    fn switch_protocols(
        &self,
        handshake: WebSocketHandshake,
        mut proxy_response: ProxyResponse,
        credentials: Credentials,
    ) -> Response<GatewayBody> {
        let log = PrefixedLog::new(&self.log, format!("{}[WebSocket]", self.log_prefix));
        let on_upgrade =
            match handshake.accept(&mut proxy_response, credentials.watch(&self.access), log) {
                Ok(on_upgrade) => on_upgrade,
                Err(error) => return self.error_response(&error),
            };
        let mut response = render::empty(StatusCode::SWITCHING_PROTOCOLS);
        response.extensions_mut().insert(on_upgrade);
        proxy_response.is_complete = false;
        self.with_headers(response, proxy_response)
    }

    fn with_headers(
        &self,
        mut response: Response<GatewayBody>,
        proxy_response: ProxyResponse,
    ) -> Response<GatewayBody> {
        let mut headers = proxy_response.headers;
        if headers.is_empty() {
            std::mem::swap(&mut headers, response.headers_mut());
        }
        headers::add_krakend_headers(&mut headers, &self.version, proxy_response.is_complete);
        if let Some(value) = self
            .cache_control
            .as_ref()
            .filter(|_| proxy_response.is_complete)
        {
            headers::prepend(&mut headers, CACHE_CONTROL, value.clone());
        }
        if response.status() == StatusCode::NOT_MODIFIED {
            // Like Go's server, omit `Content-Type` from a 304: the client knows the type of its cached copy.
            headers.remove(CONTENT_TYPE);
        }
        for (name, value) in response.headers() {
            headers.insert(name, value.clone());
        }
        *response.headers_mut() = headers;
        if !proxy_response.errors.is_empty() {
            self.log_errors(&proxy_response.errors)
                .attach_to(&mut response);
        }
        response
    }

    /// Logs the errors of several backends, and returns them for the access log.
    fn log_errors(&self, errors: &[BackendCallError]) -> AccessLogErrors {
        let errors: Vec<_> = errors.iter().map(logged_message).collect();
        for (number, message) in errors.iter().enumerate() {
            let line = format_args!("{} Error #{number}: {message}", self.log_prefix);
            self.log.error(line);
        }
        AccessLogErrors::new(errors)
    }

    fn error_response(&self, error: &BackendCallError) -> Response<GatewayBody> {
        let failures = match error {
            BackendCallError::Multiple(errors) => self.log_errors(errors),
            error => {
                let message = logged_message(error);
                self.log
                    .error(format_args!("{} {message}", self.log_prefix));
                AccessLogErrors::new([message])
            }
        };
        let rejection = match error {
            BackendCallError::Rejected(rejection) => Some(rejection),
            _ => None,
        };
        let status = match error {
            BackendCallError::Rejected(rejection) => rejection.status,
            BackendCallError::PathTraversal => StatusCode::BAD_REQUEST,
            _ => error
                .limit_status()
                .unwrap_or(StatusCode::INTERNAL_SERVER_ERROR),
        };
        // These messages name a limit of the gateway, and reveal nothing about its backends.
        let is_public = matches!(
            error,
            BackendCallError::BodyTooLarge(_)
                | BackendCallError::RequestBody(_)
                | BackendCallError::ResponseTooLarge(_)
                | BackendCallError::ResponseTooDeep(_)
                | BackendCallError::Overloaded
        );
        let has_text = self.returns_error_messages || is_public;
        let text = if has_text {
            client_message(error)
        } else {
            String::new()
        };
        let mut response = Response::new(GatewayBody::full(text));
        *response.status_mut() = status;
        failures.attach_to(&mut response);
        if let Some(reason) = error.rejection_reason() {
            response = reason.mark(response);
        }
        let headers = response.headers_mut();
        headers::add_krakend_headers(headers, &self.version, false);
        if let Some(rejection) = rejection {
            for (name, value) in &rejection.headers {
                headers.append(name, value.clone());
            }
        }
        if error.limit_status() == Some(StatusCode::SERVICE_UNAVAILABLE) {
            headers.insert(RETRY_AFTER, HeaderValue::from_static("1"));
        }
        if has_text && status != StatusCode::NOT_MODIFIED {
            let content_type = rejection.and_then(|it| it.content_type.clone());
            headers.insert(CONTENT_TYPE, content_type.unwrap_or(render::TEXT));
        }
        response
    }
}

/// An error may quote the backend's URL, with the query that the client has sent.
fn logged_message(error: &BackendCallError) -> String {
    without_query_credentials(&error_message(error)).into_owned()
}

impl Responder for EndpointResponder {
    fn respond(&self, client_request: Box<ClientRequest>) -> BoxFuture<'_, Response<GatewayBody>> {
        self.handle(client_request).boxed()
    }
}
