//! Keeps a configuration's extra listeners open at their configured addresses, and relays their connections to the current
//! KrakenD process.

mod engine;
mod forward;
mod revocations;
mod rpc;

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{Mutex, RwLockWriteGuard, Semaphore, watch};
use tokio::task::JoinHandle;
use tokio_util::sync::{CancellationToken, DropGuard};

use super::instance::KrakendInstance;
use super::listeners::ExtraListener;
pub(crate) use engine::EmbeddedRevokerListener;
use revocations::RevocationLog;

/// The limit on concurrent connections for each listener. Further ones wait in the kernel's backlog.
const MAX_CONNECTIONS: usize = 1_000;
const RETRY_INTERVAL: Duration = Duration::from_secs(1);
/// How many times a failed bind is retried during the first second.
const FAST_RETRIES: u32 = 20;

/// The open relays, one for each extra listener of the configuration.
pub(crate) struct ListenerRelays {
    open: Mutex<HashMap<ListenAddress, ListenerRelay>>,
    revocations: Arc<RevocationLog>,
    cancel: CancellationToken,
}

type ListenAddress = (String, u16);
/// The serving KrakenD instance, and its internal port for a listener.
type RelayTarget = (Arc<KrakendInstance>, u16);

struct ListenerRelay {
    target: watch::Sender<RelayTarget>,
    is_revoker: bool,
    is_bound: watch::Receiver<bool>,
    /// The accept loop, which owns the listening socket.
    accept_task: JoinHandle<()>,
    close_guard: DropGuard,
}

impl ListenerRelays {
    pub(crate) fn new(cancel: CancellationToken) -> Self {
        Self {
            open: Mutex::default(),
            revocations: Arc::default(),
            cancel,
        }
    }

    /// Replays the revoked tokens to a new gateway, if it has `auth/revoker`. Further revocations are blocked until the guard is
    /// dropped, so that the caller can switch to that gateway first.
    ///
    /// # Errors
    /// The gateway's revocation filter cannot be reached.
    pub(crate) async fn replay_revocations(
        &self,
        listeners: &[(ExtraListener, u16)],
    ) -> std::io::Result<Option<RwLockWriteGuard<'_, ()>>> {
        let revoker = listeners.iter().find(|(it, _)| it.is_revoker());
        match revoker {
            Some((listener, port)) => {
                let replay = self.revocations.replay(*port, listener.revocation_ttl);
                replay.await.map(Some)
            }
            None => Ok(None),
        }
    }

    /// Points the relays at `instance`: opens those that its configuration needs, and closes all others.
    pub(crate) async fn retarget(&self, instance: &Arc<KrakendInstance>) {
        let listeners = &instance.listeners;
        let mut open = self.open.lock().await;
        open.retain(|address, relay| {
            let same = |it: &ExtraListener| {
                it.address() == *address && it.is_revoker() == relay.is_revoker
            };
            listeners.iter().any(|(it, _)| same(it))
        });
        for (listener, port) in listeners {
            match open.get(&listener.address()) {
                Some(relay) => drop(relay.target.send_replace((Arc::clone(instance), *port))),
                None => {
                    let relay = self
                        .start_relay(listener, (Arc::clone(instance), *port))
                        .await;
                    open.insert(listener.address(), relay);
                }
            }
        }
    }

    /// Waits until all relays have bound their ports. Times out if another process holds one.
    pub(crate) async fn wait_until_bound(&self) {
        let mut open = self.open.lock().await;
        let binding = async {
            for relay in open.values_mut() {
                let _closed = relay.is_bound.wait_for(|it| *it).await.is_err();
            }
        };
        // After a timeout, `bind_with_retry` logs the failure and keeps retrying.
        let _result = tokio::time::timeout(RETRY_INTERVAL, binding).await;
    }

    /// Closes all relays, and waits until their ports are free.
    pub(crate) async fn close(&self) {
        for (_, relay) in self.open.lock().await.drain() {
            drop(relay.close_guard);
            let _result = relay.accept_task.await;
        }
    }

    async fn start_relay(&self, listener: &ExtraListener, target: RelayTarget) -> ListenerRelay {
        let (target, targets) = watch::channel(target);
        let (bound_sender, is_bound) = watch::channel(false);
        let closing = self.cancel.child_token();
        let close_guard = closing.clone().drop_guard();
        let first = listener.bind().await;
        let is_revoker = listener.is_revoker();
        let revocations = is_revoker.then(|| Arc::clone(&self.revocations));
        let listener = listener.clone();
        let serving = closing.clone().run_until_cancelled_owned(async move {
            let bound = match first {
                Ok(bound) => bound,
                Err(_) => bind_with_retry(&listener).await,
            };
            bound_sender.send_replace(true);
            accept(bound, targets, revocations, closing).await;
        });
        let accept_task = tokio::spawn(async move { serving.await.unwrap_or_default() });
        ListenerRelay {
            target,
            is_revoker,
            is_bound,
            accept_task,
            close_guard,
        }
    }
}

/// Retries until the port is bound. The first retries are fast, because the port's holder, such as the previous version's relay,
/// may be about to close it.
async fn bind_with_retry(listener: &ExtraListener) -> TcpListener {
    let mut failures = 1;
    loop {
        tokio::time::sleep(if failures < FAST_RETRIES {
            RETRY_INTERVAL / FAST_RETRIES
        } else {
            RETRY_INTERVAL
        })
        .await;
        match listener.bind().await {
            Ok(bound) => {
                tracing::info!(target: "gateway", "listening on {listener}");
                return bound;
            }
            Err(error) if failures == FAST_RETRIES => {
                tracing::error!(target: "gateway", "cannot listen on {listener}: {error}; trying again until it is free");
            }
            Err(_) => {}
        }
        failures += 1;
    }
}

async fn accept(
    bound: TcpListener,
    target: watch::Receiver<RelayTarget>,
    revocations: Option<Arc<RevocationLog>>,
    closing: CancellationToken,
) {
    let permits = Arc::new(Semaphore::new(MAX_CONNECTIONS));
    while let Ok(permit) = Arc::clone(&permits).acquire_owned().await {
        let client = match bound.accept().await {
            Ok((client, _)) => client,
            Err(error) => {
                tracing::warn!(target: "gateway", %error, "a connection to the gateway's own listener was not accepted");
                tokio::time::sleep(RETRY_INTERVAL).await;
                continue;
            }
        };
        let (target, revocations) = (target.clone(), revocations.clone());
        tokio::spawn(closing.clone().run_until_cancelled_owned(async move {
            let _permit = permit;
            if let Err(error) = serve_connection(client, target, revocations).await {
                tracing::debug!(target: "gateway", %error, "a connection to the gateway's own listener ended");
            }
        }));
    }
}

async fn serve_connection(
    client: TcpStream,
    target: watch::Receiver<RelayTarget>,
    revocations: Option<Arc<RevocationLog>>,
) -> std::io::Result<()> {
    client.set_nodelay(true)?;
    match revocations {
        Some(revocations) => {
            rpc::serve(client, rpc::RevocationFilter::relayed(target, revocations)).await
        }
        None => forward::forward(client, target).await,
    }
}
