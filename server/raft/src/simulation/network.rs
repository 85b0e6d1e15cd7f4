//! The network between simulated machines. Each call is a separate connection: its messages stay in order, as with TCP, but may
//! overtake those of other calls. No message is lost silently. On a cut link it waits until the link heals, or until the
//! connection breaks as it would after a keep-alive timeout.

use std::{
    collections::{BTreeMap, BTreeSet},
    io,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll},
    time::Duration,
};

use bytes::Bytes;
use futures::{Stream, stream};
use http_body::Frame;
use http_body_util::{BodyExt, StreamBody};
use krakend_proto::manager::manager_peer_server::ManagerPeerServer;
use parking_lot::Mutex;
use tokio::sync::{mpsc, oneshot, watch};
use tokio_util::sync::{CancellationToken, DropGuard};
use tonic::{Status, body::Body, transport::Channel};
use tower::{BoxError, Service};

use super::world::{ProcessId, SimulatedWorld, world};
use crate::network::PeerService;

/// A connection breaks once its link has been cut for this long.
const KEEP_ALIVE_TIMEOUT: Duration = Duration::from_secs(4);
const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);

/// Identifies a machine. It stays the same when the machine's manager restarts.
pub(super) type MachineId = u64;
type PeerServer = ManagerPeerServer<PeerService>;

pub(super) struct SimulatedNetwork {
    state: Mutex<NetworkState>,
    changed: watch::Sender<u64>,
}

#[derive(Default)]
struct NetworkState {
    /// The machine at each address, and its server if one is running.
    listeners: BTreeMap<String, (MachineId, Option<(ProcessId, PeerServer)>)>,
    machines: BTreeMap<ProcessId, MachineId>,
    /// The directed links that are cut, and deliver nothing.
    cut: BTreeSet<(MachineId, MachineId)>,
    /// Machines without power. Connections to them time out instead of being refused.
    powered_off: BTreeSet<MachineId>,
    /// The directed links with high latency.
    slow: BTreeSet<(MachineId, MachineId)>,
    /// Latency added to every message, to model the distance between the machines.
    base_latency: Duration,
    /// How many times the connections on each link were reset.
    resets: BTreeMap<(MachineId, MachineId), u64>,
}

impl Default for SimulatedNetwork {
    fn default() -> Self {
        Self {
            state: Mutex::default(),
            changed: watch::Sender::new(0),
        }
    }
}

impl SimulatedNetwork {
    fn change(&self, change: impl FnOnce(&mut NetworkState)) {
        change(&mut self.state.lock());
        self.changed.send_modify(|count| *count += 1);
    }

    pub(super) fn register_process(&self, process: ProcessId, machine: MachineId) {
        self.state.lock().machines.insert(process, machine);
    }

    pub(super) fn listen(
        &self,
        address: &str,
        machine: MachineId,
        server: Option<(ProcessId, PeerServer)>,
    ) {
        let old = self
            .state
            .lock()
            .listeners
            .insert(address.into(), (machine, server));
        drop(old);
    }

    pub(super) fn set_cut(&self, cut: BTreeSet<(MachineId, MachineId)>) {
        self.change(|state| state.cut = cut);
    }

    pub(super) fn set_slow(&self, slow: BTreeSet<(MachineId, MachineId)>) {
        self.change(|state| state.slow = slow);
    }

    pub(super) fn set_base_latency(&self, base_latency: Duration) {
        self.change(|state| state.base_latency = base_latency);
    }

    pub(super) fn set_powered_off(&self, machine: MachineId, powered_off: bool) {
        self.change(|state| {
            if powered_off {
                state.powered_off.insert(machine);
            } else {
                state.powered_off.remove(&machine);
            }
        });
    }

    pub(super) fn reset(&self, one: MachineId, other: MachineId) {
        self.change(|state| {
            *state.resets.entry((one, other)).or_default() += 1;
            *state.resets.entry((other, one)).or_default() += 1;
        });
    }
}

/// A directed link between two machines.
#[derive(Clone, Copy, Debug)]
struct NetworkLink {
    from: MachineId,
    to: MachineId,
}

impl NetworkLink {
    fn reverse(self) -> Self {
        Self {
            from: self.to,
            to: self.from,
        }
    }

    fn is_cut(self, state: &NetworkState) -> bool {
        state.cut.contains(&(self.from, self.to))
            || state.powered_off.contains(&self.from)
            || state.powered_off.contains(&self.to)
    }

    fn latency(self, world: &SimulatedWorld) -> Duration {
        let (slow, base_latency) = {
            let state = world.net().state.lock();
            (
                state.slow.contains(&(self.from, self.to)),
                state.base_latency,
            )
        };
        let latency = world.random(|random| match (slow, random.in_range(0..100)) {
            (true, _) => random.millis(10..400),
            (false, 0) => random.millis(2..60),
            (false, _) => random.micros(60..1_200),
        });
        base_latency + latency
    }

    /// Waits until a message that is due at `at` is delivered. Returns `true` if a cut delayed it.
    async fn deliver(self, world: &SimulatedWorld, at: Duration) -> bool {
        world.sleep_until(at).await;
        let mut changed = world.net().changed.subscribe();
        let mut was_delayed = false;
        while self.is_cut(&world.net().state.lock()) {
            was_delayed = true;
            if changed.changed().await.is_err() {
                break;
            }
        }
        was_delayed
    }

    /// Resolves when a connection on this link breaks, by a reset or a keep-alive timeout.
    async fn broken(self, world: &SimulatedWorld) {
        let key = (self.from, self.to);
        let mut changed = world.net().changed.subscribe();
        let resets = |state: &NetworkState| state.resets.get(&key).copied().unwrap_or(0);
        let initial_resets = resets(&world.net().state.lock());
        let mut cut_since = None;
        loop {
            {
                let state = world.net().state.lock();
                if resets(&state) != initial_resets {
                    return;
                }
                if self.is_cut(&state) || self.reverse().is_cut(&state) {
                    cut_since.get_or_insert(world.elapsed());
                } else {
                    cut_since = None;
                }
            }
            let timeout = async {
                match cut_since {
                    Some(since) => world.sleep_until(since + KEEP_ALIVE_TIMEOUT).await,
                    None => std::future::pending().await,
                }
            };
            tokio::select! {
                biased;
                _ = changed.changed() => {}
                () = timeout => return,
            }
        }
    }
}

/// Carries requests to another manager, over a real connection or the simulated network.
#[derive(Clone, Debug)]
pub(crate) enum Transport {
    Real(Channel),
    Simulated(PeerAddressFn),
}

#[derive(Clone)]
pub(crate) struct PeerAddressFn(Arc<dyn Fn() -> String + Send + Sync>);

impl std::fmt::Debug for PeerAddressFn {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&(self.0)())
    }
}

impl Transport {
    pub(crate) fn simulated(address: impl Fn() -> String + Send + Sync + 'static) -> Self {
        Self::Simulated(PeerAddressFn(Arc::new(address)))
    }

    pub(crate) async fn connected(address: String) -> Result<Self, BoxError> {
        dial(&address).await?;
        Ok(Self::simulated(move || address.clone()))
    }
}

impl Service<http::Request<Body>> for Transport {
    type Response = http::Response<Body>;
    type Error = BoxError;
    type Future = Pin<Box<dyn Future<Output = Result<Self::Response, BoxError>> + Send>>;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), BoxError>> {
        match self {
            Self::Real(channel) => channel.poll_ready(context).map_err(Into::into),
            Self::Simulated(_) => Poll::Ready(Ok(())),
        }
    }

    fn call(&mut self, request: http::Request<Body>) -> Self::Future {
        match self {
            Self::Real(channel) => {
                let response = channel.call(request);
                Box::pin(async move { response.await.map_err(Into::into) })
            }
            Self::Simulated(address) => Box::pin(send_request((address.0)(), request)),
        }
    }
}

/// Returns the link to `address` and the server there. A refused connection takes one round trip.
async fn find_listener(
    world: &SimulatedWorld,
    address: &str,
    is_new_connection: bool,
) -> io::Result<(NetworkLink, ProcessId, PeerServer)> {
    let (link, server) = {
        let state = world.net().state.lock();
        let from = state
            .machines
            .get(&world.current_process())
            .copied()
            .unwrap_or(0);
        let (to, server) = match state.listeners.get(address) {
            Some((to, server)) => (*to, server.clone()),
            None => return Err(io::ErrorKind::NotFound.into()),
        };
        (NetworkLink { from, to }, server)
    };
    let is_cut = {
        let state = world.net().state.lock();
        link.is_cut(&state) || link.reverse().is_cut(&state)
    };
    if is_cut && is_new_connection {
        world.sleep(CONNECT_TIMEOUT).await;
        return Err(io::ErrorKind::TimedOut.into());
    }
    match server {
        Some((process, server)) => Ok((link, process, server)),
        None => {
            world
                .sleep(link.latency(world) + link.reverse().latency(world))
                .await;
            Err(io::ErrorKind::ConnectionRefused.into())
        }
    }
}

/// Checks that `address` accepts connections.
pub(crate) async fn dial(address: &str) -> io::Result<()> {
    let world = world();
    let (link, ..) = find_listener(&world, address, true).await?;
    world
        .sleep(link.latency(&world) + link.reverse().latency(&world))
        .await;
    Ok(())
}

fn broken() -> Status {
    Status::unavailable("the connection broke")
}

type ResponseHead = (http::response::Parts, Duration, PipeReceiver);

async fn send_request(
    address: String,
    request: http::Request<Body>,
) -> Result<http::Response<Body>, BoxError> {
    let world = world();
    let caller = world.current_process();
    // Half of the calls model an established connection, which does not notice a cut immediately.
    let is_new_connection = world.random(|random| random.percent(50));
    let found = find_listener(&world, &address, is_new_connection).await;
    let (link, process, server) = found.map_err(|error| tonic::ConnectError(error.into()))?;
    let cancelled = CancellationToken::new();
    let guard = cancelled.clone().drop_guard();
    let (parts, body) = request.into_parts();
    let (sender, receiver) = pipe(link);
    let sending = pump(sender, body);
    let stopped = cancelled.clone();
    world.spawn(caller, async move {
        tokio::select! {
            biased;
            () = stopped.cancelled() => {}
            () = sending => {}
        }
    });
    let (responder, response) = oneshot::channel();
    let request = http::Request::from_parts(parts, receiver.body(None));
    let arrival = world.elapsed() + link.latency(&world);
    world.spawn(
        process,
        serve(link, server, request, arrival, cancelled, responder),
    );
    let waited = async {
        match response.await {
            Ok((parts, arrival, receiver)) => {
                link.reverse().deliver(&world, arrival).await;
                Ok((parts, receiver))
            }
            // The remote process has exited, and its kernel resets the connection.
            Err(_) => {
                let arrival = world.elapsed() + link.reverse().latency(&world);
                link.reverse().deliver(&world, arrival).await;
                Err(broken())
            }
        }
    };
    tokio::select! {
        biased;
        result = waited => {
            let (parts, receiver) = result?;
            Ok(http::Response::from_parts(parts, receiver.body(Some(guard))))
        }
        () = link.broken(&world) => Err(broken().into()),
    }
}

/// Handles a request on the receiving machine.
async fn serve(
    link: NetworkLink,
    mut server: PeerServer,
    request: http::Request<Body>,
    arrival: Duration,
    cancelled: CancellationToken,
    responder: oneshot::Sender<ResponseHead>,
) {
    let world = world();
    let work = async {
        link.deliver(&world, arrival).await;
        world.record(
            "call",
            &[link.from, link.to, request.uri().path().len() as u64],
        );
        let Ok(response) = server.call(request).await;
        let (parts, body) = response.into_parts();
        let (sender, receiver) = pipe(link.reverse());
        let arrival = world.elapsed() + link.reverse().latency(&world);
        if responder.send((parts, arrival, receiver)).is_ok() {
            pump(sender, body).await;
        }
    };
    let ends = async {
        tokio::select! {
            biased;
            () = cancelled.cancelled() => {
                link.deliver(&world, world.elapsed() + link.latency(&world)).await;
            }
            () = link.broken(&world) => {}
        }
    };
    tokio::select! {
        biased;
        () = work => {}
        () = ends => {}
    }
}

enum SimulatedStreamFrame {
    Frame(Frame<Bytes>),
    End,
}

struct PipeSender {
    link: NetworkLink,
    last: Duration,
    items: mpsc::UnboundedSender<(Duration, SimulatedStreamFrame)>,
}

struct PipeReceiver {
    link: NetworkLink,
    /// The earliest time of the next delivery. After a cut, TCP retransmits the first segment and waits for its acknowledgement
    /// before sending the rest.
    not_before: Duration,
    items: mpsc::UnboundedReceiver<(Duration, SimulatedStreamFrame)>,
}

fn pipe(link: NetworkLink) -> (PipeSender, PipeReceiver) {
    let (sender, receiver) = mpsc::unbounded_channel();
    let sender = PipeSender {
        link,
        last: Duration::ZERO,
        items: sender,
    };
    let receiver = PipeReceiver {
        link,
        not_before: Duration::ZERO,
        items: receiver,
    };
    (sender, receiver)
}

/// Sends the whole body through the pipe. If cancelled, the receiver sees a broken connection.
async fn pump(mut sender: PipeSender, mut body: Body) {
    let world = world();
    loop {
        let (item, ends) = match body.frame().await {
            Some(Ok(frame)) => (SimulatedStreamFrame::Frame(frame), false),
            Some(Err(_)) => return,
            None => (SimulatedStreamFrame::End, true),
        };
        let at = world.elapsed() + sender.link.latency(&world);
        sender.last = sender.last.max(at);
        if sender.items.send((sender.last, item)).is_err() || ends {
            return;
        }
    }
}

impl PipeReceiver {
    fn body(self, guard: Option<DropGuard>) -> Body {
        Body::new(StreamBody::new(Box::pin(self.frames(guard))))
    }

    fn frames(
        self,
        guard: Option<DropGuard>,
    ) -> impl Stream<Item = Result<Frame<Bytes>, Status>> + Send {
        stream::unfold(Some((self, guard)), |state| async move {
            let (mut receiver, guard) = state?;
            let world = world();
            let link = receiver.link;
            let (items, not_before) = (&mut receiver.items, &mut receiver.not_before);
            let next = async {
                let item = items.recv().await;
                let (arrival, item) = match item {
                    Some((arrival, item)) => (arrival, Some(item)),
                    None => (world.elapsed() + link.latency(&world), None),
                };
                if link.deliver(&world, arrival.max(*not_before)).await {
                    let round_trip = link.reverse().latency(&world) + link.latency(&world);
                    *not_before = world.elapsed() + round_trip;
                }
                item
            };
            let item = tokio::select! {
                biased;
                item = next => item,
                () = link.broken(&world) => None,
            };
            match item {
                Some(SimulatedStreamFrame::Frame(frame)) => {
                    let bytes = frame.data_ref().map_or(0, |it| it.len() as u64);
                    world.record("frame", &[link.from, link.to, bytes]);
                    Some((Ok(frame), Some((receiver, guard))))
                }
                Some(SimulatedStreamFrame::End) => None,
                None => Some((Err(broken()), None)),
            }
        })
    }
}
