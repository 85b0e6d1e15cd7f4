//! The listeners that serve metrics pages. They outlive the configurations that define them.

use std::io;
use std::net::{SocketAddr, ToSocketAddrs};
use std::sync::Arc;

use http::header::{ALLOW, HeaderValue};
use http::{Method, Request, Response, StatusCode};
use parking_lot::{Mutex, RwLock};

use crate::exchange::GatewayBody;
use crate::exchange::encoding::render;
use crate::features::{GatewayLog, MetricsPage, MetricsPages};
use crate::monitoring::statistics::GatewayStatistics;
use crate::protocol::incoming::IncomingBody;
use crate::server::{ConnectionLimits, PortSettings, RequestHandler, Server, dual_stack, listen};

/// Maximum number of concurrent connections on each listener.
const MAX_CONNECTIONS: usize = 64;

/// All open telemetry listeners.
#[derive(Default)]
pub struct TelemetryListeners(Mutex<Vec<TelemetryListener>>);

struct TelemetryListener {
    address: String,
    handler: MetricsPageHandler,
    _server: Server,
}

#[derive(Clone)]
struct MetricsPageHandler {
    page: Arc<RwLock<Arc<dyn MetricsPage>>>,
    statistics: Arc<GatewayStatistics>,
}

impl TelemetryListeners {
    /// Serves exactly these pages, and closes all other listeners. A port that cannot be bound is logged, as in KrakenD, and
    /// retried with the next configuration.
    pub fn serve(&self, pages: MetricsPages, log: &GatewayLog) {
        let mut listeners = self.0.lock();
        listeners.retain(|listener| {
            pages
                .iter()
                .any(|(address, _)| *address == listener.address)
        });
        for (address, page) in pages {
            if let Some(listener) = listeners
                .iter()
                .find(|listener| listener.address == address)
            {
                listener.handler.replace(page);
                continue;
            }
            let handler = MetricsPageHandler {
                page: Arc::new(RwLock::new(page)),
                statistics: GatewayStatistics::new(),
            };
            match start_server(&address, handler.clone()) {
                Ok(server) => listeners.push(TelemetryListener {
                    address,
                    handler,
                    _server: server,
                }),
                Err(error) => log.error(format_args!(
                    "[SERVICE: Stats] listen tcp {address}: {error}"
                )),
            }
        }
    }
}

fn start_server(address: &str, handler: MetricsPageHandler) -> io::Result<Server> {
    // The port cannot be served without a Tokio runtime.
    tokio::runtime::Handle::try_current().map_err(io::Error::other)?;
    let addresses: Vec<SocketAddr> = match address.strip_prefix(':').map(str::parse::<u16>) {
        Some(Ok(port)) => vec![(std::net::Ipv4Addr::UNSPECIFIED, port).into()],
        _ => address.to_socket_addrs()?.collect(),
    };
    let limits = ConnectionLimits {
        max_connections: MAX_CONNECTIONS,
        ..ConnectionLimits::DEFAULT
    };
    let mut error = io::Error::other("no such address");
    for address in addresses {
        match listen(dual_stack(address)) {
            Ok(listener) => {
                return Server::start(listener, handler, PortSettings::default(), limits);
            }
            Err(cause) => error = io::Error::other(cause),
        }
    }
    Err(error)
}

impl MetricsPageHandler {
    fn replace(&self, page: Arc<dyn MetricsPage>) {
        *self.page.write() = page;
    }

    fn respond(&self, method: &Method, path: &str) -> Response<GatewayBody> {
        let page = self.page.read();
        let page = page.clone();
        if path.strip_suffix('/') == Some(page.path()) {
            let location = HeaderValue::from_static(page.path());
            return render::redirect(StatusCode::MOVED_PERMANENTLY, location, method);
        }
        if path != page.path() {
            return render::text(StatusCode::NOT_FOUND, "404 page not found");
        }
        if method != Method::GET {
            let rejection = render::text(StatusCode::METHOD_NOT_ALLOWED, "405 method not allowed");
            let (mut parts, body) = rejection.into_parts();
            parts.headers.insert(ALLOW, HeaderValue::from_static("GET"));
            return Response::from_parts(parts, body);
        }
        let (content_type, text) = page.render();
        let mut response = Response::new(GatewayBody::full(text));
        let headers = response.headers_mut();
        headers.insert(http::header::CONTENT_TYPE, content_type);
        response
    }
}

impl RequestHandler for MetricsPageHandler {
    type Body = GatewayBody;

    async fn handle(&self, request: Request<IncomingBody>, _: SocketAddr) -> Response<GatewayBody> {
        self.respond(request.method(), request.uri().path())
    }

    fn statistics(&self) -> &Arc<GatewayStatistics> {
        &self.statistics
    }

    fn is_draining(&self) -> bool {
        false
    }

    fn is_health_path(&self, _: &str) -> bool {
        false
    }

    fn deadline(body: &GatewayBody) -> Option<tokio::time::Instant> {
        body.deadline()
    }
}
