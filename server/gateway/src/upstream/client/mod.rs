//! The HTTP client for backends. Like Go's client, it follows redirects and replays a request that was sent on a stale
//! connection.

mod assignment;
pub mod attempt;
mod backend_body;
pub mod call_context;
mod call_error;
mod client_body;
mod connect;
mod connection;
mod credentials;
mod failure;
mod outgoing;
mod pins;
mod pool;
mod redirect;
mod request_head;
mod tcp;
mod tls;
mod transport_headers;

#[cfg(test)]
mod tests;

use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use futures::future::BoxFuture;
use http::{HeaderMap, Method, Response, Uri};
use hyper::body::Body as _;
use krakend_connect::ForwardProxies;
use tokio::sync::oneshot;

pub use assignment::HostAssignment;
pub use backend_body::{BackendBody, BodyError, BodyObserver, is_gzip};
pub use call_error::{
    BackendCallError, PayloadTooLargeError, RejectionError, attribute_to_client, client_message,
    error_message,
};
pub use client_body::ClientBody;
pub use connect::BackendConnector;
pub use connection::ResponseBody;
pub use credentials::without_credentials;
pub use pool::{ConnectionPool, ConnectionReuse, HttpExchangeError, RequestBody};
pub use redirect::RequestHop;

use self::outgoing::OutgoingBody;
use self::pool::ConnectOptions;
use self::redirect::MAX_REQUESTS;
use self::request_head::RequestHead;
use self::transport_headers::TransportHeaders;
use crate::config::TransportConfig;
use crate::config::tls::FileChangeStamps;
use crate::protocol::content_coding;
use crate::upstream::dns::Destination;

/// Sees each HTTP request of a client, also those that follow redirects. It passes them on to a client of its own.
pub trait RequestInterceptor: Send + Sync {
    fn send<'h>(
        &'h self,
        hop: &'h mut RequestHop,
        body: ClientBody,
    ) -> BoxFuture<'h, Result<Response<BackendBody>, BackendCallError>>;
}

/// The client for the backends of a configuration. Clones share its connections.
#[derive(Clone)]
pub struct HttpClient {
    state: Arc<HttpClientState>,
    /// Handles the requests instead of the connection pool.
    interceptor: Option<Arc<dyn RequestInterceptor>>,
    /// Whether the request body is sent again after a redirect. If so, the caller has buffered it.
    pub resends_body_on_redirect: bool,
    pub follows_redirects: bool,
}

struct HttpClientState {
    pool: ConnectionPool<OutgoingBody>,
    transport: TransportConfig,
    tls_file_stamps: FileChangeStamps,
    tls_description: Arc<str>,
    proxies: Arc<ForwardProxies>,
}

impl HttpClientState {
    fn new(
        transport: &TransportConfig,
        tls_file_stamps: FileChangeStamps,
        proxies: Arc<ForwardProxies>,
    ) -> Self {
        let connector = BackendConnector::new(transport, proxies.clone());
        let pool = ConnectionPool::new(transport, connector);
        HttpClientState {
            pool,
            transport: transport.clone(),
            tls_description: format!("{:?}{tls_file_stamps:?}", transport.tls).into(),
            tls_file_stamps,
            proxies,
        }
    }
}

impl HttpClient {
    /// Creates a client with these settings. Reuses the connections of `previous` if neither the settings nor the TLS files that
    /// they name have changed.
    pub fn new(transport: &TransportConfig, previous: Option<&Self>) -> Self {
        let tls_file_stamps = tls_file_stamps(transport);
        let is_same = |it: &&Arc<HttpClientState>| {
            it.transport == *transport && it.tls_file_stamps == tls_file_stamps
        };
        let state = match previous.map(|it| &it.state).filter(is_same) {
            Some(same) => same.clone(),
            None => Arc::new(HttpClientState::new(
                transport,
                tls_file_stamps,
                ForwardProxies::from_environment(),
            )),
        };
        HttpClient {
            state,
            interceptor: None,
            resends_body_on_redirect: false,
            follows_redirects: true,
        }
    }

    pub fn close_idle_connections(&self) {
        self.state.pool.close_idle();
    }

    /// The addresses behind a URL. `None` if its host is an address, or a proxy resolves it.
    pub fn destination(&self, uri: &Uri) -> Option<Arc<Destination>> {
        self.state.pool.connector.destination(uri)
    }

    pub fn dns_max_age(&self) -> Duration {
        self.state.transport.dns_max_age
    }

    /// A text that is equal for clients with the same `client_tls` and the same versions of its files.
    pub fn tls_description(&self) -> Arc<str> {
        self.state.tls_description.clone()
    }

    /// Returns a clone of this client whose requests go to `interceptor`.
    pub fn with_interceptor(&self, interceptor: impl RequestInterceptor + 'static) -> Self {
        HttpClient {
            interceptor: Some(Arc::new(interceptor)),
            ..self.clone()
        }
    }

    /// Sends a single request. Following redirects is left to the caller.
    pub async fn send_once(
        &self,
        method: Method,
        uri: Uri,
        headers: HeaderMap,
        body: ClientBody,
    ) -> Result<Response<BackendBody>, BackendCallError> {
        let mut hop = RequestHop::new(method, uri, headers);
        self.dispatch(&mut hop, body).await
    }

    /// Sends a single request, through the interceptor.
    pub async fn dispatch(
        &self,
        hop: &mut RequestHop,
        body: ClientBody,
    ) -> Result<Response<BackendBody>, BackendCallError> {
        match &self.interceptor {
            Some(interceptor) => interceptor.send(hop, body).await,
            None if hop.assignment.is_some() => Box::pin(self.send_assigned(hop, body)).await,
            None => self.send(hop, body, None).await,
        }
    }

    async fn send(
        &self,
        hop: &RequestHop,
        mut body: ClientBody,
        waits_for_client: Option<&Arc<AtomicBool>>,
    ) -> Result<Response<BackendBody>, BackendCallError> {
        let is_repeatable = body.is_none() && (hop.method.is_safe() || hop.is_read_only);
        let added = TransportHeaders::new(&self.state, hop, !body.is_none());
        let head = RequestHead {
            method: &hop.method,
            uri: &hop.uri,
            headers: &hop.headers,
            overrides: &added.overrides,
        };
        let options = ConnectOptions {
            preferred_address: hop.preferred_address,
            deadline: hop
                .assignment
                .as_ref()
                .and_then(|assignment| assignment.connect_deadline),
        };
        let mut reuse = ConnectionReuse::Pooled;
        let mut response = loop {
            let mut body = OutgoingBody {
                body: std::mem::replace(&mut body, ClientBody::Empty),
                sent: None,
                waits_for_client: waits_for_client.cloned(),
            };
            let pool = &self.state.pool;
            let result = match self.state.transport.response_header_timeout {
                None => pool.send(&head, body, options, reuse).await,
                Some(timeout) => {
                    let (sent, was_sent) = oneshot::channel();
                    body.sent = Some(sent);
                    let sending = Box::pin(pool.send(&head, body, options, reuse));
                    Box::pin(with_header_timeout(sending, was_sent, timeout)).await?
                }
            };
            // The backend may have closed a pooled connection while the request was in transit. But the
            // request may also have crashed its worker, so it is replayed only once.
            if !(is_repeatable && matches!(result, Err(HttpExchangeError::Stale(_)))) {
                break result?;
            }
            reuse = ConnectionReuse::New;
        };
        if !added.requests_gzip || !is_gzip(response.headers()) || response.body().is_end_stream() {
            return Ok(response.map(BackendBody::Plain));
        }
        content_coding::mark_decompressed(response.headers_mut());
        Ok(response.map(BackendBody::from_gzip))
    }
}

/// Fails unless the response head arrives within `timeout` after the request has been sent completely.
async fn with_header_timeout<F: Future>(
    sending: F,
    was_sent: oneshot::Receiver<()>,
    timeout: Duration,
) -> Result<F::Output, BackendCallError> {
    let timed_out = async {
        let _ = was_sent.await;
        tokio::time::sleep(timeout).await;
    };
    tokio::select! {
        response = sending => Ok(response),
        () = timed_out => Err(BackendCallError::Timeout),
    }
}

/// Sends a request and follows redirects. The response is returned as the backend sent it, but is decompressed if the gateway
/// itself requested gzip.
///
/// A `Host` header replaces the host of `uri` in the request.
pub async fn exchange(
    client: &HttpClient,
    method: Method,
    uri: Uri,
    headers: HeaderMap,
    body: ClientBody,
) -> Result<Response<BackendBody>, BackendCallError> {
    exchange_hop(client, &mut RequestHop::new(method, uri, headers), body).await
}

/// Like [`exchange`], for a request that may prefer one of its host's addresses.
pub async fn exchange_hop(
    client: &HttpClient,
    hop: &mut RequestHop,
    body: ClientBody,
) -> Result<Response<BackendBody>, BackendCallError> {
    let body_copy = if client.resends_body_on_redirect {
        body.copy()
    } else {
        ClientBody::Empty
    };
    let is_body_consumed = !body.is_none() && body_copy.is_none();
    let response = client.dispatch(hop, body).await?;
    match redirect::location(response.status(), response.headers(), is_body_consumed) {
        Some(_) if client.follows_redirects => {
            let followed = Box::pin(follow_redirects(
                client,
                hop.clone(),
                response,
                is_body_consumed,
                body_copy,
            ))
            .await;
            followed.map_err(|error| match error {
                BackendCallError::Exchange(error) => BackendCallError::AfterRedirect(error),
                other => other,
            })
        }
        _ => Ok(response),
    }
}

async fn follow_redirects(
    client: &HttpClient,
    mut hop: RequestHop,
    mut response: Response<BackendBody>,
    is_body_consumed: bool,
    mut body: ClientBody,
) -> Result<Response<BackendBody>, BackendCallError> {
    let original_uri = hop.uri.clone();
    for _ in 1..MAX_REQUESTS {
        let status = response.status();
        let Some(location) = redirect::location(status, response.headers(), is_body_consumed)
        else {
            return Ok(response);
        };
        hop = hop.follow(status, location, &original_uri)?;
        if !redirect::keeps_body(status) {
            body = ClientBody::Empty;
        }
        response = client.dispatch(&mut hop, body.copy()).await?;
    }
    match redirect::location(response.status(), response.headers(), is_body_consumed) {
        Some(_) => Err(BackendCallError::TooManyRedirects),
        None => Ok(response),
    }
}

fn tls_file_stamps(transport: &TransportConfig) -> FileChangeStamps {
    let tls = transport.tls.iter();
    FileChangeStamps::read(tls.flat_map(|tls| {
        let client_cert_files = tls.certificates.iter().flat_map(|(a, b)| [a, b]);
        tls.ca_certs.iter().chain(client_cert_files)
    }))
}
