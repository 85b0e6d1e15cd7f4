//! The gateway's public port, whose address, TLS settings and timeouts follow the configuration.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use krakend_forwarded::IpNet;
use krakend_gateway::{
    BindError, ConnectionLimits, PortSettings, RequestHandler, Server, TlsError, listen,
};
use parking_lot::Mutex;
use serde_json::{Map, Value};
use tokio::net::TcpListener;
use tokio::sync::OwnedMutexGuard;
use tokio_util::task::TaskTracker;

use super::options::RebindPolicy;
use super::{ApplyError, ConfigRefusedError, RuntimeOptions, RuntimeStartError};
use crate::disk::run_blocking;
use crate::listen::listen_address;

/// The server on the public port, which can be reconfigured without losing requests.
pub(super) struct PublicPort<H> {
    handler: H,
    rebind: RebindPolicy,
    limits: ConnectionLimits,
    proxy_protocol_from: Vec<IpNet>,
    /// How long in-flight requests may continue on the old address after the address changes.
    drain_timeout: Duration,
    state: Mutex<PublicPortState>,
    /// The tasks that drain the servers on old addresses.
    draining: TaskTracker,
    /// Serializes changes to the port.
    change_lock: Arc<tokio::sync::Mutex<()>>,
}

struct PublicPortState {
    address: SocketAddr,
    /// The listener while it is bound but not yet accepting; see [`RuntimeOptions::queues_until_configured`].
    queueing: Option<TcpListener>,
    /// The running server, or `None` while queueing and after shutdown.
    server: Option<Server>,
}

/// The port settings of a new configuration, to be committed once its gateway is ready. Dropping the value cancels the change.
pub(super) struct PreparedPort {
    port: PortSettings,
    /// The listener on the new address, if the address changes.
    listener: Option<TcpListener>,
    _guard: OwnedMutexGuard<()>,
}

impl<H: RequestHandler> PublicPort<H> {
    /// Binds the public port.
    pub(super) fn open(options: &RuntimeOptions, handler: H) -> Result<Self, RuntimeStartError> {
        let listen_error = |source| RuntimeStartError::Listen {
            listen: options.listen,
            source,
        };
        let listener =
            listen(options.listen).map_err(|error| listen_error(into_io_error(error)))?;
        let limits = options.connection_limits;
        let mut state = PublicPortState {
            address: listener.local_addr().map_err(listen_error)?,
            queueing: Some(listener),
            server: None,
        };
        if let Some(listener) = state.queueing.take_if(|_| !options.queues_until_configured) {
            let server = Server::start(
                listener,
                handler.clone(),
                PortSettings::default().with_proxy_protocol_from(&options.proxy_protocol_from),
                limits,
            );
            state.server = Some(server.map_err(listen_error)?);
        }
        Ok(Self {
            handler,
            rebind: options.rebind,
            limits,
            proxy_protocol_from: options.proxy_protocol_from.clone(),
            drain_timeout: options.drain_timeout,
            state: Mutex::new(state),
            draining: TaskTracker::new(),
            change_lock: Arc::default(),
        })
    }

    pub(super) fn address(&self) -> SocketAddr {
        self.state.lock().address
    }

    pub(super) fn is_queueing(&self) -> bool {
        self.state.lock().queueing.is_some()
    }

    pub(super) fn is_open(&self) -> bool {
        self.state.lock().server.is_some()
    }

    /// Checks the configuration's port settings, such as TLS, without binding its address.
    pub(super) fn check(&self, document: &[u8]) -> Result<(), ApplyError> {
        load(document).map(|_port| ())
    }

    /// Test-binds the address in `document` if it differs from the current one. No connections are accepted on it.
    pub(super) fn try_address(
        &self,
        document: &[u8],
    ) -> Result<Option<TcpListener>, ConfigRefusedError> {
        let current = self.address();
        let mut target = self.rebind.address(current, listen_address(Some(document)));
        if target == current {
            return Ok(None);
        }
        let overlaps = target.ip().is_unspecified() || current.ip().is_unspecified();
        if overlaps && target.port() == current.port() {
            // An overlapping listener would take connections from the serving one, so test only the IP address.
            target.set_port(0);
        }
        listen(target)
            .map(Some)
            .map_err(|error| ConfigRefusedError {
                text: error.to_string(),
            })
    }

    /// Loads the certificates that `document` references, and binds its address if that differs from the current one.
    pub(super) async fn prepare(&self, document: &[u8]) -> Result<PreparedPort, ApplyError> {
        let guard = self.change_lock.clone().lock_owned().await;
        let port = load(document)?.with_proxy_protocol_from(&self.proxy_protocol_from);
        let state = self.state.lock();
        if state.server.is_none() && state.queueing.is_none() {
            return Err(ApplyError::Stopping);
        }
        let listen_also = |address| match &state.server {
            Some(server) => server.listen_also(address),
            None => listen(address),
        };
        let target = self
            .rebind
            .address(state.address, listen_address(Some(document)));
        let listener = if target == state.address {
            None
        } else {
            Some(listen_also(target).map_err(|error| ConfigRefusedError {
                text: format!("{error}. Until then the gateway stays at {}", state.address),
            })?)
        };
        Ok(PreparedPort {
            port,
            listener,
            _guard: guard,
        })
    }

    /// Activates the prepared settings. If the address changes, the old server drains its requests before it closes.
    pub(super) fn commit(&self, prepared: PreparedPort) {
        let mut state = self.state.lock();
        let queueing = state.queueing.take();
        if state.server.is_none() && queueing.is_none() {
            return;
        }
        let Some(listener) = prepared.listener.or(queueing) else {
            if let Some(server) = &state.server {
                server.set_port_settings(prepared.port);
            }
            return;
        };
        let handler = self.handler.clone();
        let server = match Server::start(listener, handler, prepared.port, self.limits) {
            Ok(server) => server,
            Err(error) => {
                tracing::error!(target: "gateway", %error, "the gateway stays at {}", state.address);
                return;
            }
        };
        let previous = std::mem::replace(&mut state.address, server.local_addr());
        if let Some(old) = state.server.replace(server) {
            tracing::info!(target: "gateway", "the gateway serves at {}, as configured; draining open requests at {previous}", state.address);
            let grace = self.drain_timeout;
            self.draining
                .spawn(async move { log_unfinished(old.shutdown(grace).await.unfinished) });
        }
    }

    pub(super) fn certificate_validity(&self) -> Option<krakend_gateway::CertificateValidity> {
        self.state.lock().server.as_ref()?.certificate_validity()
    }

    /// Reloads the certificates of the current configuration.
    pub(super) async fn reload_certificates(&self) -> Result<(), ApplyError> {
        let reloading = self
            .state
            .lock()
            .server
            .as_ref()
            .map(Server::reload_certificates);
        match reloading {
            Some(reloading) => Ok(reloading.await.map_err(refusal)?),
            None => Err(ApplyError::Stopping),
        }
    }

    /// Stops accepting, and gives open connections up to `grace` to finish.
    pub(super) async fn close(&self, grace: Duration) {
        self.state.lock().queueing = None;
        let server = self.state.lock().server.take();
        self.draining.close();
        let closing = async {
            if let Some(server) = server {
                log_unfinished(server.shutdown(grace).await.unfinished);
            }
        };
        let draining = tokio::time::timeout(grace, self.draining.wait());
        let ((), _result) = tokio::join!(closing, draining);
    }
}

fn log_unfinished(unfinished: usize) {
    if unfinished > 0 {
        tracing::warn!(target: "gateway", open = unfinished, "connections did not close within the grace period");
    }
}

/// Loads the port settings. A document that is not a JSON object yields the defaults, and is left for the gateway's check to
/// reject.
fn load(document: &[u8]) -> Result<PortSettings, ApplyError> {
    let root: Map<String, Value> = serde_json::from_slice(document).unwrap_or_default();
    Ok(run_blocking(|| PortSettings::load(&root)).map_err(refusal)?)
}

fn refusal(error: TlsError) -> ConfigRefusedError {
    ConfigRefusedError {
        text: error.to_string(),
    }
}

fn into_io_error(error: BindError) -> std::io::Error {
    match error {
        BindError::InUse { .. } => std::io::ErrorKind::AddrInUse.into(),
        BindError::Denied { .. } => std::io::ErrorKind::PermissionDenied.into(),
        BindError::Other { source, .. } => source,
    }
}
