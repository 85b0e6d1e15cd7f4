//! The public port of a gateway. It follows each configuration: its address, its TLS, its time limits.

use std::net::SocketAddr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use krakend_gateway::{
    BindError, ConnectionLimits, PortSettings, RequestHandler, Server, TlsError, TrustedNetwork,
    listen,
};
use serde_json::{Map, Value};
use tokio::net::TcpListener;
use tokio::sync::OwnedMutexGuard;
use tokio_util::task::TaskTracker;

use super::options::Moves;
use super::{ApplyError, Refusal, RuntimeOptions, StartError};
use crate::disk::aside;
use crate::listen::address_of;

/// See the module.
pub(super) struct PublicPort<H> {
    handler: H,
    moves: Moves,
    limits: ConnectionLimits,
    proxy_protocol_from: Vec<TrustedNetwork>,
    /// How long requests may run on an address that is given up.
    drain_timeout: Duration,
    serving: Mutex<Serving>,
    /// Addresses that are given up.
    leaving: TaskTracker,
    /// One change at a time.
    changing: Arc<tokio::sync::Mutex<()>>,
}

struct Serving {
    address: SocketAddr,
    /// Bound, and not yet accepting; see [`RuntimeOptions::queues_until_configured`].
    queueing: Option<TcpListener>,
    /// Absent while queueing, and after the end.
    server: Option<Server>,
}

/// What a configuration needs of the port, held ready until its gateway serves. Dropping it changes nothing.
pub(super) struct Ready {
    port: PortSettings,
    /// Where nothing listens yet.
    listener: Option<TcpListener>,
    _alone: OwnedMutexGuard<()>,
}

impl<H: RequestHandler> PublicPort<H> {
    /// Takes the port.
    pub(super) fn open(options: &RuntimeOptions, handler: H) -> Result<Self, StartError> {
        let failed = |source| StartError::Listen {
            listen: options.listen,
            source,
        };
        let listener = listen(options.listen).map_err(|error| failed(source_of(error)))?;
        let limits = options.connection_limits;
        let mut serving = Serving {
            address: listener.local_addr().map_err(failed)?,
            queueing: Some(listener),
            server: None,
        };
        if let Some(listener) = serving
            .queueing
            .take_if(|_| !options.queues_until_configured)
        {
            let server = Server::start(
                listener,
                handler.clone(),
                PortSettings::default().with_proxy_protocol_from(&options.proxy_protocol_from),
                limits,
            );
            serving.server = Some(server.map_err(failed)?);
        }
        Ok(Self {
            handler,
            moves: options.moves,
            limits,
            proxy_protocol_from: options.proxy_protocol_from.clone(),
            drain_timeout: options.drain_timeout,
            serving: Mutex::new(serving),
            leaving: TaskTracker::new(),
            changing: Arc::default(),
        })
    }

    pub(super) fn address(&self) -> SocketAddr {
        self.serving().address
    }

    pub(super) fn is_queueing(&self) -> bool {
        self.serving().queueing.is_some()
    }

    pub(super) fn is_open(&self) -> bool {
        self.serving().server.is_some()
    }

    /// Whether the port could be served as the configuration wants it, apart from the address.
    pub(super) fn check(&self, document: &[u8]) -> Result<(), ApplyError> {
        load(document).map(|_port| ())
    }

    /// Takes the address that `document` names, where that is another one, and serves nobody there.
    pub(super) fn try_address(&self, document: &[u8]) -> Result<Option<TcpListener>, Refusal> {
        let now = self.address();
        let mut wanted = self.moves.address(now, address_of(Some(document)));
        if wanted == now {
            return Ok(None);
        }
        let overlaps = wanted.ip().is_unspecified() || now.ip().is_unspecified();
        if overlaps && wanted.port() == now.port() {
            // A listener there would get clients of the one that serves. So only the IP is tried.
            wanted.set_port(0);
        }
        listen(wanted).map(Some).map_err(|error| Refusal {
            text: error.to_string(),
        })
    }

    /// Reads the certificates that `document` names, and takes its address where that is another one.
    pub(super) async fn prepare(&self, document: &[u8]) -> Result<Ready, ApplyError> {
        let alone = self.changing.clone().lock_owned().await;
        let port = load(document)?.with_proxy_protocol_from(&self.proxy_protocol_from);
        let serving = self.serving();
        if serving.server.is_none() && serving.queueing.is_none() {
            return Err(ApplyError::Stopping);
        }
        let listen_also = |address| match &serving.server {
            Some(server) => server.listen_also(address),
            None => listen(address),
        };
        let wanted = self
            .moves
            .address(serving.address, address_of(Some(document)));
        let listener = match wanted == serving.address {
            true => None,
            false => Some(listen_also(wanted).map_err(|error| Refusal {
                text: format!(
                    "{error}. Until then the gateway stays at {}",
                    serving.address
                ),
            })?),
        };
        Ok(Ready {
            port,
            listener,
            _alone: alone,
        })
    }

    /// Serves the port as the configuration wants it. Requests on an address that is given up end first.
    pub(super) fn take(&self, ready: Ready) {
        let mut serving = self.serving();
        let queueing = serving.queueing.take();
        if serving.server.is_none() && queueing.is_none() {
            return;
        }
        let Some(listener) = ready.listener.or(queueing) else {
            if let Some(server) = &serving.server {
                server.set_port_settings(ready.port);
            }
            return;
        };
        let handler = self.handler.clone();
        let server = match Server::start(listener, handler, ready.port, self.limits) {
            Ok(server) => server,
            Err(error) => {
                tracing::error!(target: "gateway", %error, "the gateway stays at {}", serving.address);
                return;
            }
        };
        let before = std::mem::replace(&mut serving.address, server.local_addr());
        if let Some(old) = serving.server.replace(server) {
            tracing::info!(target: "gateway", "the gateway serves at {}, as configured; draining open requests at {before}", serving.address);
            let grace = self.drain_timeout;
            self.leaving
                .spawn(async move { say(old.shutdown(grace).await.unfinished) });
        }
    }

    /// Reads the certificates of the configuration that serves anew.
    pub(super) async fn renew(&self) -> Result<(), ApplyError> {
        let renewing = self
            .serving()
            .server
            .as_ref()
            .map(Server::reload_certificates);
        match renewing {
            Some(renewing) => Ok(renewing.await.map_err(refusal)?),
            None => Err(ApplyError::Stopping),
        }
    }

    /// Stops accepting, ends what is open, at the latest after `grace`.
    pub(super) async fn close(&self, grace: Duration) {
        self.serving().queueing = None;
        let server = self.serving().server.take();
        self.leaving.close();
        let closing = async {
            if let Some(server) = server {
                say(server.shutdown(grace).await.unfinished);
            }
        };
        let leaving = tokio::time::timeout(grace, self.leaving.wait());
        let ((), _late) = tokio::join!(closing, leaving);
    }

    fn serving(&self) -> MutexGuard<'_, Serving> {
        self.serving.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn say(unfinished: usize) {
    if unfinished > 0 {
        tracing::warn!(target: "gateway", open = unfinished, "connections did not close within the grace period");
    }
}

/// What is no JSON object is for the gateway's own check to judge.
fn load(document: &[u8]) -> Result<PortSettings, ApplyError> {
    let root: Map<String, Value> = serde_json::from_slice(document).unwrap_or_default();
    Ok(aside(|| PortSettings::load(&root)).map_err(refusal)?)
}

fn refusal(error: TlsError) -> Refusal {
    Refusal {
        text: error.to_string(),
    }
}

fn source_of(error: BindError) -> std::io::Error {
    match error {
        BindError::InUse { .. } => std::io::ErrorKind::AddrInUse.into(),
        BindError::Denied { .. } => std::io::ErrorKind::PermissionDenied.into(),
        BindError::Other { source, .. } => source,
    }
}
