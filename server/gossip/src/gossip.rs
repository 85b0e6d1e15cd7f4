//! Runs the gossip engine on a UDP socket in a background task.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use parking_lot::Mutex;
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

/// How many events are buffered for a slow receiver before it gets a lag error.
const EVENT_CAPACITY: usize = 4_096;
/// How many queued packets are handled before the timers fire. Packets go first, because an ack that is still unread in the
/// socket must not count as missing.
const MAX_PACKETS_PER_POLL: usize = 512;
/// The engine's clock starts at one year, so that it can represent the times at which members went down in an earlier run.
const CLOCK_OFFSET: Duration = Duration::from_secs(31_536_000);
/// The task reads the clock at least this often.
const MAX_SLEEP: Duration = Duration::from_millis(100);

/// Handle to a running gossip member. Cheap to clone. Dropping the last clone stops the member without notice, as in a crash;
/// [`GossipHandle::leave`] leaves gracefully.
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
    /// `advertise` is the address that other members send to; the socket itself may be bound to the wildcard address. Fails if
    /// the configuration is invalid, if `advertise` is unusable, or if the socket fails.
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
        // Packets are sent with `try_send_to`, which fails unless Tokio already knows that the socket is writable.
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

    /// Contacts the seeds now, and keeps retrying those that are not active members. At most 64 seeds are retained.
    pub fn join(&self, seeds: &[SocketAddr]) {
        self.driver().step(|engine, now| engine.join(now, seeds));
    }

    /// Offers a hint. Each newer part is stored and spread: leader and managers are ordered by term, and the generation
    /// separately. Only the leader may set leader and managers; a change within its term counts as newer. Managers that do not
    /// fit into 512 bytes are dropped.
    pub fn set_hint(&self, hint: ClusterHint) {
        self.driver().step(|engine, now| engine.set_hint(now, hint));
    }

    /// Returns up to 64 members that went down, newest first, to be passed to [`GossipHandle::restore_down_members`] after a
    /// restart.
    pub fn down_members(&self) -> Vec<DownMember> {
        self.driver().engine.lock().down_members()
    }

    /// Restores the members that went down in an earlier run, and resumes contacting them. After a partition they are the way to
    /// reach the other side.
    pub fn restore_down_members(&self, members: &[DownMember]) {
        self.driver()
            .step(|engine, now| engine.restore_down_members(now, members));
    }

    /// Subscribes to the current hint and its changes.
    pub fn hint(&self) -> watch::Receiver<ClusterHint> {
        self.driver().hint.subscribe()
    }

    /// Returns all known members (at most 20,000) except the local one, in no particular order.
    pub fn members(&self) -> Vec<GossipMember> {
        self.driver().engine.lock().members()
    }

    /// Subscribes to membership changes. A receiver that lags should resynchronise with [`GossipHandle::members`].
    pub fn events(&self) -> broadcast::Receiver<MemberEvent> {
        self.driver().events.subscribe()
    }

    /// Broadcasts that a member stopped on purpose, for a caller that knows this from another source. Does nothing for an unknown
    /// id. If the member is still running, it refutes the claim within a second or two.
    pub fn announce_left(&self, id: Uuid) {
        self.driver()
            .step(|engine, now| engine.announce_left(now, id));
    }

    /// Leaves the pool and stops the member, also for clones of this handle. Repeats the announcement until three members (or
    /// all, if there are fewer) have acked it or `timeout` expires. Returns true if any member acked, or if there was none to
    /// notify.
    pub async fn leave(self, timeout: Duration) -> bool {
        self.leave_and_stop(timeout, GossipEngine::begin_leave)
            .await
    }

    /// Like [`Self::leave`], for a member that will not return.
    pub async fn leave_permanently(self, timeout: Duration) -> bool {
        self.leave_and_stop(timeout, GossipEngine::begin_permanent_leave)
            .await
    }

    /// Like [`Self::leave`], for a member that keeps running outside the pool and will rejoin. Other members see it as withdrawn;
    /// those of earlier releases see it as left or down.
    pub async fn withdraw(self, timeout: Duration) -> bool {
        self.leave_and_stop(timeout, GossipEngine::begin_withdrawal)
            .await
    }

    async fn leave_and_stop(self, timeout: Duration, begin: fn(&mut GossipEngine, u64)) -> bool {
        let driver = self.driver();
        let deadline = Instant::now() + timeout;
        driver.step(begin);
        while !driver.engine.lock().has_left() && Instant::now() < deadline {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
        self.inner.task.abort();
        let engine = driver.engine.lock();
        engine.has_left() || engine.leave_acks().is_some_and(|acks| acks > 0)
    }

    /// Probes a member now, indirectly if necessary, for a caller that needs fresh proof that it is alive. If the member is down
    /// or unknown, its record is requested from other members, because it may have left while we were away.
    pub fn check_liveness(&self, id: Uuid) {
        self.driver()
            .step(|engine, now| engine.check_liveness(now, id));
    }

    /// Returns the start time of the latest probe that the member acked. Available only for members that were passed to
    /// `check_liveness` within the last minute.
    pub fn confirmed_alive_at(&self, id: Uuid) -> Option<std::time::Instant> {
        let driver = self.driver();
        let confirmed_ms = driver.engine.lock().confirmed_alive_ms(id)?;
        Some(driver.instant(confirmed_ms).into_std())
    }

    /// Whether this member has left and announced that it will not return.
    pub fn has_left_permanently(&self, id: Uuid) -> bool {
        self.driver().engine.lock().has_left_permanently(id)
    }

    /// Returns the ids that two running processes were seen to share in the last 30 seconds.
    pub fn duplicates(&self) -> Vec<DuplicateMemberId> {
        self.driver().engine.lock().duplicates()
    }

    /// Returns a member's state, incarnation and latest round-trip time, if the member is known.
    pub fn member_details(&self, id: Uuid) -> Option<MemberDetails> {
        self.driver().engine.lock().member_details(id)
    }

    /// Returns the round-trip times of the latest probes whose first ping was acked: at most 1,024, oldest first.
    pub fn round_trips(&self) -> Vec<Duration> {
        let round_trips_us = self.driver().engine.lock().round_trips_us();
        round_trips_us
            .into_iter()
            .map(Duration::from_micros)
            .collect()
    }

    /// Replaces the key ring, from the next packet on.
    pub fn set_keys(&self, keys: KeyRing) {
        self.driver().engine.lock().set_keys(keys);
    }

    /// Changes the advertised address and announces it to the pool.
    pub fn set_address(&self, addr: SocketAddr) {
        self.driver()
            .step(|engine, now| engine.set_address(now, addr));
    }

    /// Returns the counts of packets sent, received and rejected since startup.
    pub fn counters(&self) -> GossipCounters {
        self.driver().engine.lock().counters()
    }

    /// Returns the local member's identity with its current incarnation.
    pub fn identity(&self) -> MemberIdentity {
        self.driver().engine.lock().identity()
    }

    fn driver(&self) -> &GossipDriver {
        &self.inner.driver
    }
}

impl GossipDriver {
    /// Returns the current time on the engine's clock.
    fn now(&self) -> Duration {
        CLOCK_OFFSET + self.origin.elapsed()
    }

    /// Converts a time on the engine's clock to an `Instant`.
    fn instant(&self, engine_ms: u64) -> Instant {
        self.origin + Duration::from_millis(engine_ms).saturating_sub(CLOCK_OFFSET)
    }

    /// Runs `action` on the engine and delivers the output. Events are sent under the lock so that they arrive in order.
    fn step(&self, action: impl FnOnce(&mut GossipEngine, u64)) {
        let mut engine = self.engine.lock();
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
            // It is fine if there is no receiver, because `members()` gives the same information.
            let _ = self.events.send(event);
        }
        drop(engine);
        if output.hint.is_some() {
            self.publish_hint();
        }
    }

    /// Publishes the current hint. Must be called without the engine's lock: this waits for readers that borrow the hint, and
    /// they may call into the engine. Hints stay in order, because the newest one is read under the channel's write lock.
    fn publish_hint(&self) {
        self.hint
            .send_modify(|hint| *hint = self.engine.lock().hint());
    }

    fn handle_datagram(&self, buffer: &[u8], received: Option<(usize, SocketAddr)>) {
        if let Some(packet) = received.and_then(|(length, _)| buffer.get(..length)) {
            self.step(|engine, now| engine.handle_packet(now, packet));
        }
    }

    fn next_deadline(&self) -> Instant {
        let at = self.instant(self.engine.lock().next_deadline_ms());
        at.min(Instant::now() + MAX_SLEEP)
    }
}

async fn run(driver: Arc<GossipDriver>) {
    // The extra byte makes an oversized datagram detectable.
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
