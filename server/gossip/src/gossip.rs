use std::net::SocketAddr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use tokio::net::UdpSocket;
use tokio::sync::{broadcast, watch};
use tokio::task::JoinHandle;
use tokio::time::Instant;
use uuid::Uuid;

use crate::config::GossipConfig;
use crate::counters::GossipCounters;
use crate::engine::{GossipEngine, GossipEngineOptions};
use crate::error::GossipError;
use crate::hint::ClusterHint;
use crate::identity::{MemberIdentity, MemberRole};
use crate::keys::KeyRing;
use crate::member::{DownMember, DuplicateMemberId, GossipMember, MemberDetails, MemberEvent};
use crate::packet_codec::MAX_PACKET_BYTES;

/// Events kept for a slow receiver; beyond, it sees a lag.
const EVENT_CAPACITY: usize = 4_096;
/// Packets that are taken in a row before the timers have their turn: what lies
/// unread in the socket must not count as missing.
const MAX_PACKETS_PER_POLL: usize = 512;
/// The engine's clock when it begins: a year, so that members which went down in
/// an earlier run have their time on it.
const CLOCK_OFFSET: Duration = Duration::from_secs(31_536_000);
/// The task looks at the clock at least this often.
const MAX_SLEEP: Duration = Duration::from_millis(100);

/// Handle to a running member. Cheap to clone; when the last clone is dropped
/// the member falls silent, as in a crash. [`Gossip::leave`] says goodbye.
#[derive(Debug, Clone)]
pub struct GossipHandle {
    inner: Arc<GossipTask>,
}

#[derive(Debug)]
struct GossipTask {
    driver: Arc<GossipDriver>,
    task: JoinHandle<()>,
}

impl Drop for GossipTask {
    fn drop(&mut self) {
        self.task.abort();
    }
}

#[derive(Debug)]
struct GossipDriver {
    socket: UdpSocket,
    /// Locked for one step at a time, never across an await.
    engine: Mutex<GossipEngine>,
    origin: Instant,
    events: broadcast::Sender<MemberEvent>,
    hint: watch::Sender<ClusterHint>,
}

impl GossipHandle {
    /// Starts a member on a bound socket.
    ///
    /// `advertise` is the address that others send to; the socket itself may be
    /// bound to all addresses. Fails when settings do not fit, when nobody
    /// could reach `advertise`, or when the socket fails.
    pub async fn start(
        socket: UdpSocket,
        advertise: SocketAddr,
        id: Uuid,
        role: MemberRole,
        keys: KeyRing,
        config: GossipConfig,
    ) -> Result<GossipHandle, GossipError> {
        let identity = MemberIdentity {
            id,
            role,
            addr: advertise,
            incarnation: unix_ms(),
        };
        let engine = GossipEngine::new(GossipEngineOptions {
            identity,
            keys,
            config,
            seed: rand::random(),
            instance: rand::random(),
            now_ms: to_millis(CLOCK_OFFSET),
        })?;
        // Sending later never waits, so the socket must be known as ready.
        socket.writable().await?;
        let driver = Arc::new(GossipDriver {
            socket,
            engine: Mutex::new(engine),
            origin: Instant::now(),
            events: broadcast::Sender::new(EVENT_CAPACITY),
            hint: watch::Sender::new(ClusterHint::default()),
        });
        let task = tokio::spawn(run(driver.clone()));
        let inner = Arc::new(GossipTask { driver, task });
        Ok(GossipHandle { inner })
    }

    /// Contacts the seeds now, and again by itself as long as they are not
    /// living members. At most 64 seeds are kept.
    pub fn join(&self, seeds: &[SocketAddr]) {
        self.driver().step(|engine, now| engine.join(now, seeds));
    }

    /// Offers a hint: each newer part (leader and managers by term, generation)
    /// is kept and spread. Leader and managers are for the leader to set; a
    /// change within its term counts as newer. Managers that do not fit into
    /// 512 bytes are cut off.
    pub fn set_hint(&self, hint: ClusterHint) {
        self.driver().step(|engine, now| engine.set_hint(now, hint));
    }

    /// Members that went down, the newest first, at most 64: for
    /// [`Gossip::recall`] after a restart.
    pub fn down_members(&self) -> Vec<DownMember> {
        self.driver().lock().down_members()
    }

    /// Remembers members that went down in an earlier run, and greets them as if
    /// it had gone on: after a partition they are the way to its other side.
    pub fn restore_down_members(&self, members: &[DownMember]) {
        self.driver()
            .step(|engine, now| engine.restore_down_members(now, members));
    }

    /// The newest hint, now and as it changes.
    pub fn hint(&self) -> watch::Receiver<ClusterHint> {
        self.driver().hint.subscribe()
    }

    /// Everybody ever seen (at most 20,000) but ourselves, in no order.
    pub fn members(&self) -> Vec<GossipMember> {
        self.driver().lock().members()
    }

    /// Changes from now on. A receiver that lags calls [`Gossip::members`].
    pub fn events(&self) -> broadcast::Receiver<MemberEvent> {
        self.driver().events.subscribe()
    }

    /// Spreads that this member ended on purpose, for one who knows it from
    /// elsewhere. Does nothing for an id never seen. If it lives after all, it
    /// is alive again within a second or two.
    pub fn announce_left(&self, id: Uuid) {
        self.driver()
            .step(|engine, now| engine.announce_left(now, id));
    }

    /// Says goodbye and stops, also for clones of this handle. Repeats itself
    /// until three members (or all, when fewer) have confirmed or `timeout` is
    /// over; true when somebody has confirmed or nobody was ever there.
    pub async fn leave(self, timeout: Duration) -> bool {
        self.leave_and_stop(timeout, GossipEngine::begin_leave)
            .await
    }

    /// The same for a member that is not to be expected back.
    pub async fn leave_permanently(self, timeout: Duration) -> bool {
        self.leave_and_stop(timeout, GossipEngine::begin_permanent_leave)
            .await
    }

    /// The same for a member that runs on outside of the pool and will come
    /// back: others see it as withdrawn. Members of earlier versions see one
    /// that left, or one that is down.
    pub async fn withdraw(self, timeout: Duration) -> bool {
        self.leave_and_stop(timeout, GossipEngine::begin_withdrawal)
            .await
    }

    async fn leave_and_stop(self, timeout: Duration, begin: fn(&mut GossipEngine, u64)) -> bool {
        let driver = self.driver();
        let deadline = Instant::now() + timeout;
        driver.step(begin);
        while !driver.lock().has_left() && Instant::now() < deadline {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
        self.inner.task.abort();
        let engine = driver.lock();
        engine.has_left() || engine.leave_acks().is_some_and(|acks| acks > 0)
    }

    /// Asks a member now, through others where it does not answer itself. For
    /// one who must know, and not only believe, that it lives. Of one that is
    /// down or unknown, others are asked what they have heard: it may have said
    /// goodbye while we were away.
    pub fn check_liveness(&self, id: Uuid) {
        self.driver()
            .step(|engine, now| engine.check_liveness(now, id));
    }

    /// When the newest question was asked that the member has answered. Only of
    /// members that were asked within the last minute.
    pub fn confirmed_alive_at(&self, id: Uuid) -> Option<std::time::Instant> {
        let driver = self.driver();
        let confirmed_ms = driver.lock().confirmed_alive_ms(id)?;
        Some(driver.instant(confirmed_ms).into_std())
    }

    /// Whether this member has left, and said that it is not to be expected back.
    pub fn has_left_permanently(&self, id: Uuid) -> bool {
        self.driver().lock().has_left_permanently(id)
    }

    /// Ids that two living processes use, seen in the last half minute.
    pub fn duplicates(&self) -> Vec<DuplicateMemberId> {
        self.driver().lock().duplicates()
    }

    /// How gossip stands with one member, if it has ever heard of it.
    pub fn member_details(&self, id: Uuid) -> Option<MemberDetails> {
        self.driver().lock().member_details(id)
    }

    /// From our newest pings that were answered at once to their answers: at
    /// most 1,024, oldest first.
    pub fn round_trips(&self) -> Vec<Duration> {
        let round_trips_us = self.driver().lock().round_trips_us();
        round_trips_us
            .into_iter()
            .map(Duration::from_micros)
            .collect()
    }

    /// Replaces the key ring, from the next packet on.
    pub fn set_keys(&self, keys: KeyRing) {
        self.driver().lock().set_keys(keys);
    }

    /// Tells all that this member is reached at another address from now on.
    pub fn set_address(&self, addr: SocketAddr) {
        self.driver()
            .step(|engine, now| engine.set_address(now, addr));
    }

    /// What was sent, received and refused since the start.
    pub fn counters(&self) -> GossipCounters {
        self.driver().lock().counters()
    }

    /// Our own identity in its present life.
    pub fn identity(&self) -> MemberIdentity {
        self.driver().lock().identity()
    }

    fn driver(&self) -> &GossipDriver {
        &self.inner.driver
    }
}

impl GossipDriver {
    fn lock(&self) -> MutexGuard<'_, GossipEngine> {
        self.engine.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The engine's clock.
    fn now(&self) -> Duration {
        CLOCK_OFFSET + self.origin.elapsed()
    }

    /// When the engine's clock shows this.
    fn instant(&self, engine_ms: u64) -> Instant {
        self.origin + Duration::from_millis(engine_ms).saturating_sub(CLOCK_OFFSET)
    }

    /// One step of the engine and what follows from it. Events are sent under
    /// the lock so that they come in order.
    fn step(&self, action: impl FnOnce(&mut GossipEngine, u64)) {
        let mut engine = self.lock();
        let now = self.now();
        engine.set_clock_us(u64::try_from(now.as_micros()).unwrap_or(u64::MAX));
        action(&mut engine, to_millis(now));
        let output = engine.take_output();
        for (to, packet) in output.packets {
            if let Err(error) = self.socket.try_send_to(&packet, to) {
                engine.count_send_failure();
                tracing::trace!(%error, %to, "gossip packet not sent");
            }
        }
        for event in output.events {
            // No receiver is fine: members() tells the same.
            let _ = self.events.send(event);
        }
        drop(engine);
        if output.hint.is_some() {
            self.publish_hint();
        }
    }

    /// Without the engine's lock: this waits for whoever looks at the hint, and who does may ask the engine
    /// something. Hints come in order, because the newest is looked up when it is its turn.
    fn publish_hint(&self) {
        self.hint.send_modify(|hint| *hint = self.lock().hint());
    }

    fn handle_datagram(&self, buffer: &[u8], received: Option<(usize, SocketAddr)>) {
        if let Some(packet) = received.and_then(|(length, _)| buffer.get(..length)) {
            self.step(|engine, now| engine.handle_packet(now, packet));
        }
    }

    fn next_deadline(&self) -> Instant {
        let at = self.instant(self.lock().next_deadline_ms());
        at.min(Instant::now() + MAX_SLEEP)
    }
}

async fn run(driver: Arc<GossipDriver>) {
    // One byte more than allowed shows that a datagram was too long.
    let mut buffer = vec![0; MAX_PACKET_BYTES + 1];
    loop {
        let deadline = driver.next_deadline();
        tokio::select! {
            biased;
            received = driver.socket.recv_from(&mut buffer) => {
                if let Err(error) = &received {
                    tracing::debug!(%error, "gossip socket");
                    tokio::time::sleep(Duration::from_millis(20)).await;
                }
                driver.handle_datagram(&buffer, received.ok());
                for _ in 0..MAX_PACKETS_PER_POLL {
                    let Ok(more) = driver.socket.try_recv_from(&mut buffer) else {
                        break;
                    };
                    driver.handle_datagram(&buffer, Some(more));
                }
            }
            () = tokio::time::sleep_until(deadline) => {}
        }
        driver.step(|engine, now| engine.poll(now));
    }
}

fn to_millis(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}

fn unix_ms() -> u64 {
    let since = SystemTime::now().duration_since(UNIX_EPOCH);
    since.map_or(1, |age| u64::try_from(age.as_millis()).unwrap_or(1))
}
