//! The ports on which telemetry is read. They outlive the configurations that ask for them.

use std::io;
use std::net::{SocketAddr, ToSocketAddrs};
use std::sync::{Arc, Mutex, PoisonError, RwLock};

use http::header::{ALLOW, HeaderValue};
use http::{Method, Request, Response, StatusCode};

use super::telemetry_logging::Log;
use crate::engine::{Body, render};
use crate::server::{ConnectionLimits, Handler, Incoming, Port, Server, dual_stack, listen};
use crate::statistics::Statistics;

/// Readers at a time, on each port.
const MAX_READERS: usize = 64;

/// What is read on a port.
pub trait Page: Send + Sync {
    fn path(&self) -> &'static str;
    /// The type of the text, and the text.
    fn text(&self) -> (HeaderValue, String);
}

/// Addresses as the configuration has them, such as `:8090`, with what is read there.
pub type Pages = Vec<(String, Arc<dyn Page>)>;

/// All ports that are open.
#[derive(Default)]
pub struct Stands(Mutex<Vec<Stand>>);

struct Stand {
    address: String,
    page: Shown,
    _server: Server,
}

#[derive(Clone)]
struct Shown {
    page: Arc<RwLock<Arc<dyn Page>>>,
    statistics: Arc<Statistics>,
}

impl Stands {
    /// Shows these pages and no others. A port that cannot be had is told in the log, as KrakenD does, and tried again with the
    /// next configuration.
    pub fn show(&self, pages: Pages, log: &Log) {
        let mut stands = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        stands.retain(|stand| pages.iter().any(|(address, _)| *address == stand.address));
        for (address, page) in pages {
            if let Some(stand) = stands.iter().find(|stand| stand.address == address) {
                stand.page.replace(page);
                continue;
            }
            let shown = Shown {
                page: Arc::new(RwLock::new(page)),
                statistics: Statistics::new(),
            };
            match open(&address, shown.clone()) {
                Ok(server) => stands.push(Stand {
                    address,
                    page: shown,
                    _server: server,
                }),
                Err(error) => log.error(format_args!(
                    "[SERVICE: Stats] listen tcp {address}: {error}"
                )),
            }
        }
    }
}

fn open(address: &str, shown: Shown) -> io::Result<Server> {
    // Nobody could serve the port.
    tokio::runtime::Handle::try_current().map_err(io::Error::other)?;
    let addresses: Vec<SocketAddr> = match address.strip_prefix(':').map(str::parse::<u16>) {
        Some(Ok(port)) => vec![(std::net::Ipv4Addr::UNSPECIFIED, port).into()],
        _ => address.to_socket_addrs()?.collect(),
    };
    let limits = ConnectionLimits {
        max_connections: MAX_READERS,
        ..ConnectionLimits::DEFAULT
    };
    let mut error = io::Error::other("no such address");
    for address in addresses {
        match listen(dual_stack(address)) {
            Ok(listener) => return Server::start(listener, shown, Port::default(), limits),
            Err(refused) => error = io::Error::other(refused),
        }
    }
    Err(error)
}

impl Shown {
    fn replace(&self, page: Arc<dyn Page>) {
        *self.page.write().unwrap_or_else(PoisonError::into_inner) = page;
    }

    fn answer(&self, method: &Method, path: &str) -> Response<Body> {
        let page = self.page.read().unwrap_or_else(PoisonError::into_inner);
        let page = page.clone();
        if path.strip_suffix('/') == Some(page.path()) {
            let to = HeaderValue::from_static(page.path());
            return render::redirect(StatusCode::MOVED_PERMANENTLY, to, method);
        }
        if path != page.path() {
            return render::text(StatusCode::NOT_FOUND, "404 page not found");
        }
        if method != Method::GET {
            let refused = render::text(StatusCode::METHOD_NOT_ALLOWED, "405 method not allowed");
            let (mut parts, body) = refused.into_parts();
            parts.headers.insert(ALLOW, HeaderValue::from_static("GET"));
            return Response::from_parts(parts, body);
        }
        let (content_type, text) = page.text();
        let mut response = Response::new(Body::full(text));
        let headers = response.headers_mut();
        headers.insert(http::header::CONTENT_TYPE, content_type);
        response
    }
}

impl Handler for Shown {
    type Body = Body;

    async fn handle(&self, request: Request<Incoming>, _: SocketAddr) -> Response<Body> {
        self.answer(request.method(), request.uri().path())
    }

    fn statistics(&self) -> &Arc<Statistics> {
        &self.statistics
    }

    fn is_draining(&self) -> bool {
        false
    }

    fn is_health_path(&self, _: &str) -> bool {
        false
    }

    fn deadline(body: &Body) -> Option<tokio::time::Instant> {
        body.deadline()
    }
}
