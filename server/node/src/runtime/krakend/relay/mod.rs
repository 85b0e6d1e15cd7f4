//! The listeners of a configuration, kept open at the addresses that it names while gateways come and go.

mod engine;
mod forward;
mod gob;
mod revocations;
mod rpc;

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{Mutex, RwLockWriteGuard, Semaphore, watch};
use tokio::task::JoinHandle;
use tokio_util::sync::{CancellationToken, DropGuard};

use super::listeners::Listener;
use super::live::Live;
pub(crate) use engine::EngineRevoker;
use revocations::Revocations;

/// Of one listener at a time; more wait in the kernel's queue.
const MAX_CONNECTIONS: usize = 1_000;
const RETRY: Duration = Duration::from_secs(1);
/// So many times in the first second.
const SOON: u32 = 20;

/// See the module.
pub(crate) struct Relays {
    open: Mutex<HashMap<Address, Relay>>,
    revocations: Arc<Revocations>,
    abandon: CancellationToken,
}

type Address = (String, u16);
/// The gateway that serves, and its own port for a listener.
type Target = (Arc<Live>, u16);

struct Relay {
    target: watch::Sender<Target>,
    is_revoker: bool,
    is_bound: watch::Receiver<bool>,
    /// It has the port.
    accepting: JoinHandle<()>,
    closes: DropGuard,
}

impl Relays {
    pub(crate) fn new(abandon: CancellationToken) -> Self {
        Self {
            open: Mutex::default(),
            revocations: Arc::default(),
            abandon,
        }
    }

    /// Tells a new gateway which tokens are revoked; nothing when it has no `auth/revoker`. No other is revoked until the
    /// guard is dropped: time to let that gateway take over.
    ///
    /// # Errors
    /// Its filter cannot be reached.
    pub(crate) async fn hand_over(
        &self,
        listeners: &[(Listener, u16)],
    ) -> std::io::Result<Option<RwLockWriteGuard<'_, ()>>> {
        let revoker = listeners.iter().find(|(it, _)| it.is_revoker());
        match revoker {
            Some((listener, port)) => {
                let handed = self.revocations.hand_over(*port, listener.remembers);
                handed.await.map(Some)
            }
            None => Ok(None),
        }
    }

    /// From now on the listeners of this gateway's configuration lead to it, and no others are open.
    pub(crate) async fn follow(&self, live: &Arc<Live>) {
        let listeners = &live.listeners;
        let mut open = self.open.lock().await;
        open.retain(|address, relay| {
            let same =
                |it: &Listener| it.address() == *address && it.is_revoker() == relay.is_revoker;
            listeners.iter().any(|(it, _)| same(it))
        });
        for (listener, port) in listeners {
            match open.get(&listener.address()) {
                Some(relay) => drop(relay.target.send_replace((Arc::clone(live), *port))),
                None => {
                    let relay = self.begin(listener, (Arc::clone(live), *port)).await;
                    open.insert(listener.address(), relay);
                }
            }
        }
    }

    /// Comes back when all have their ports, or somebody else evidently keeps one.
    pub(crate) async fn listen(&self) {
        let mut open = self.open.lock().await;
        let binding = async {
            for relay in open.values_mut() {
                let _closed = relay.is_bound.wait_for(|it| *it).await.is_err();
            }
        };
        // `bind_later` tells of it, and goes on trying.
        let _in_time = tokio::time::timeout(RETRY, binding).await;
    }

    /// Closes all, and comes back when their ports are free.
    pub(crate) async fn close(&self) {
        for (_, relay) in self.open.lock().await.drain() {
            drop(relay.closes);
            let _ended = relay.accepting.await;
        }
    }

    async fn begin(&self, listener: &Listener, target: Target) -> Relay {
        let (target, targets) = watch::channel(target);
        let (binds, is_bound) = watch::channel(false);
        let closing = self.abandon.child_token();
        let closes = closing.clone().drop_guard();
        let first = listener.bind().await;
        let is_revoker = listener.is_revoker();
        let revocations = is_revoker.then(|| Arc::clone(&self.revocations));
        let listener = listener.clone();
        let serving = closing.clone().run_until_cancelled_owned(async move {
            let bound = match first {
                Ok(bound) => bound,
                Err(_) => bind_later(&listener).await,
            };
            binds.send_replace(true);
            accept(bound, targets, revocations, closing).await;
        });
        let accepting = tokio::spawn(async move { serving.await.unwrap_or_default() });
        Relay {
            target,
            is_revoker,
            is_bound,
            accepting,
            closes,
        }
    }
}

/// Whoever has the port may be about to close it: the relay of another version does.
async fn bind_later(listener: &Listener) -> TcpListener {
    let mut failures = 1;
    loop {
        tokio::time::sleep(if failures < SOON { RETRY / SOON } else { RETRY }).await;
        match listener.bind().await {
            Ok(bound) => {
                tracing::info!(target: "gateway", "listening on {listener}");
                return bound;
            }
            Err(error) if failures == SOON => {
                tracing::error!(target: "gateway", "cannot listen on {listener}: {error}; trying again until it is free");
            }
            Err(_) => {}
        }
        failures += 1;
    }
}

async fn accept(
    bound: TcpListener,
    target: watch::Receiver<Target>,
    revocations: Option<Arc<Revocations>>,
    closing: CancellationToken,
) {
    let room = Arc::new(Semaphore::new(MAX_CONNECTIONS));
    while let Ok(place) = Arc::clone(&room).acquire_owned().await {
        let client = match bound.accept().await {
            Ok((client, _)) => client,
            Err(error) => {
                tracing::warn!(target: "gateway", %error, "a connection to the gateway's own listener was not accepted");
                tokio::time::sleep(RETRY).await;
                continue;
            }
        };
        let (target, revocations) = (target.clone(), revocations.clone());
        tokio::spawn(closing.clone().run_until_cancelled_owned(async move {
            let _place = place;
            if let Err(error) = connect(client, target, revocations).await {
                tracing::debug!(target: "gateway", %error, "a connection to the gateway's own listener ended");
            }
        }));
    }
}

async fn connect(
    client: TcpStream,
    target: watch::Receiver<Target>,
    revocations: Option<Arc<Revocations>>,
) -> std::io::Result<()> {
    client.set_nodelay(true)?;
    match revocations {
        Some(revocations) => rpc::serve(client, rpc::Filter::relayed(target, revocations)).await,
        None => forward::forward(client, target).await,
    }
}
