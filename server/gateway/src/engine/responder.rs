//! An endpoint: the client's request goes to its backends, and what they gave is written for the client.

use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt as _;
use futures::future::BoxFuture;
use http::header::{CACHE_CONTROL, CONTENT_TYPE, HeaderValue, RETRY_AFTER};
use http::{Response, StatusCode};

use super::body::Body;
use super::client::CallError;
use super::exchange::{Answer, NextProxy, NextResponder, Request, Responder, Visit};
use super::headers::{Passing, VersionHeaders};
use super::websocket::{self, Handshake};
use super::{escape, headers, render};
use crate::config::{AllowList, Endpoint, OutputEncoding, ServiceConfig};
use crate::json::Json;
use crate::layers::websocket::WebSocketOptions;
use crate::layers::{Failures, Log, log_prefix};

/// The innermost responder of an endpoint.
pub struct EndpointResponder {
    pipe: NextProxy,
    timeout: Duration,
    input_headers: Passing,
    input_query_strings: AllowList,
    encoding: OutputEncoding,
    cache_control: Option<HeaderValue>,
    version: VersionHeaders,
    tells_errors: bool,
    websocket: Option<WebSocketOptions>,
    /// Begins what the log has of this endpoint.
    name: String,
    log: Arc<Log>,
}

impl EndpointResponder {
    pub fn layer(
        endpoint: &Endpoint,
        service: &ServiceConfig,
        log: &Arc<Log>,
        pipe: NextProxy,
    ) -> NextResponder {
        let max_age = endpoint.cache_ttl.as_secs();
        let cache_control = HeaderValue::from_str(&format!("public, max-age={max_age}"));
        Arc::new(EndpointResponder {
            pipe,
            timeout: endpoint.timeout,
            input_headers: Passing::endpoint(&endpoint.input_headers),
            input_query_strings: endpoint.input_query_strings.clone(),
            encoding: endpoint.output_encoding,
            cache_control: cache_control.ok().filter(|_| !endpoint.cache_ttl.is_zero()),
            version: VersionHeaders::of(service),
            tells_errors: service.router.return_error_msg,
            websocket: WebSocketOptions::of(endpoint),
            name: log_prefix(endpoint),
            log: log.clone(),
        })
    }

    async fn answer(&self, mut visit: Box<Visit>) -> Response<Body> {
        let handshake = match self
            .websocket
            .as_ref()
            .map(|it| Handshake::read(&mut visit, it))
        {
            Some(None) => return websocket::upgrade_required(),
            handshake => handshake.flatten().map(Box::new),
        };
        let encoding = match self.encoding {
            OutputEncoding::Negotiate => render::negotiated(&visit.parts.headers),
            encoding => encoding,
        };
        let query = headers::query(visit.parts.uri.query(), &self.input_query_strings);
        let request = Box::new(Request {
            headers: headers::for_backends(
                &visit.parts.headers,
                &self.input_headers,
                visit.client,
                &self.version,
            ),
            method: visit.parts.method,
            path: escape::decode(visit.parts.uri.path())
                .unwrap_or_default()
                .into_owned(),
            params: visit.params,
            query,
            body: visit.body,
            url: None,
            deadline: tokio::time::Instant::now() + self.timeout,
            progress: None,
        });
        let mut answer = match self.pipe.call(request).await {
            Ok(answer) => answer,
            Err(error) => return self.fail(&error),
        };
        if answer.status == StatusCode::SWITCHING_PROTOCOLS {
            return match handshake {
                Some(handshake) => self.switch_protocols(*handshake, answer),
                None => self.fail(&CallError::BadHandshake),
            };
        }
        let has_data = answer.data.has_members();
        let data = std::mem::replace(&mut answer.data, Json::null());
        let response = match encoding {
            OutputEncoding::NoOp => {
                let body = answer.body.take().unwrap_or_else(|| Body::full(""));
                let mut response = Response::new(body);
                *response.status_mut() = answer.status;
                response
            }
            OutputEncoding::Xml | OutputEncoding::Yaml => {
                match Box::pin(render::markup(encoding, data)).await {
                    Ok(response) => response,
                    Err(error) => return self.fail(&error),
                }
            }
            _ => render::data(encoding, data, answer.raw_text.take()),
        };
        let forwards_headers = has_data || encoding == OutputEncoding::NoOp;
        if !forwards_headers {
            answer.headers.clear();
        }
        answer.is_complete &= has_data;
        self.with_headers(response, answer)
    }

    fn switch_protocols(&self, handshake: Handshake, mut answer: Answer) -> Response<Body> {
        let on_upgrade = match handshake.accept(&mut answer) {
            Ok(on_upgrade) => on_upgrade,
            Err(error) => return self.fail(&error),
        };
        let mut response = render::empty(StatusCode::SWITCHING_PROTOCOLS);
        response.extensions_mut().insert(on_upgrade);
        answer.is_complete = false;
        self.with_headers(response, answer)
    }

    fn with_headers(&self, mut response: Response<Body>, answer: Answer) -> Response<Body> {
        let mut headers = answer.headers;
        headers::mark(&mut headers, &self.version, answer.is_complete);
        if let Some(value) = self.cache_control.as_ref().filter(|_| answer.is_complete) {
            headers::put_first(&mut headers, CACHE_CONTROL, value.clone());
        }
        if response.status() == StatusCode::NOT_MODIFIED {
            // As Go's server: the client knows the type of its own copy.
            headers.remove(CONTENT_TYPE);
        }
        for (name, value) in response.headers() {
            headers.insert(name, value.clone());
        }
        *response.headers_mut() = headers;
        if !answer.errors.is_empty() {
            self.log(&answer.errors).travel_with(&mut response);
        }
        response
    }

    /// Writes what several backends did wrong, and gives it for the access log.
    fn log(&self, errors: &[CallError]) -> Failures {
        let errors: Vec<_> = errors.iter().map(told).collect();
        for (number, why) in errors.iter().enumerate() {
            let line = format_args!("{} Error #{number}: {why}", self.name);
            self.log.error(line);
        }
        Failures::of(errors)
    }

    fn fail(&self, error: &CallError) -> Response<Body> {
        let failures = match error {
            CallError::Several(errors) => self.log(errors),
            error => {
                let why = told(error);
                self.log.error(format_args!("{} {why}", self.name));
                Failures::of([why])
            }
        };
        let refusal = match error {
            CallError::Refused(refusal) => Some(refusal),
            _ => None,
        };
        let status = match error {
            CallError::Refused(refusal) => refusal.status,
            CallError::StepUp => StatusCode::BAD_REQUEST,
            _ => error
                .limit_status()
                .unwrap_or(StatusCode::INTERNAL_SERVER_ERROR),
        };
        // These messages name a limit of the gateway, and reveal nothing about its backends.
        let is_public = matches!(
            error,
            CallError::BodyTooLarge(_)
                | CallError::RequestBody(_)
                | CallError::ResponseTooLarge(_)
                | CallError::ResponseTooDeep(_)
                | CallError::Overloaded
        );
        let has_text = self.tells_errors || is_public;
        let text = if has_text { told(error) } else { String::new() };
        let mut response = Response::new(Body::full(text));
        *response.status_mut() = status;
        failures.travel_with(&mut response);
        let headers = response.headers_mut();
        headers::mark(headers, &self.version, false);
        if let Some(refusal) = refusal {
            for (name, value) in &refusal.headers {
                headers.append(name, value.clone());
            }
        }
        if error.limit_status() == Some(StatusCode::SERVICE_UNAVAILABLE) {
            headers.insert(RETRY_AFTER, HeaderValue::from_static("1"));
        }
        if has_text && status != StatusCode::NOT_MODIFIED {
            let content_type = refusal.and_then(|it| it.content_type.clone());
            headers.insert(CONTENT_TYPE, content_type.unwrap_or(render::TEXT));
        }
        response
    }
}

/// An error in the words that KrakenD's clients know.
pub fn told(error: &CallError) -> String {
    match error {
        CallError::Timeout => "context deadline exceeded".to_owned(),
        CallError::Several(errors) => errors.iter().map(told).collect::<Vec<_>>().join("\n"),
        other => other.to_string(),
    }
}

impl Responder for EndpointResponder {
    fn respond(&self, visit: Box<Visit>) -> BoxFuture<'_, Response<Body>> {
        self.answer(visit).boxed()
    }
}
