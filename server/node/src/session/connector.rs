//! The loop that enrols the node, connects it to the leader, and reconnects when a session ends.

use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use tokio::sync::watch;
use uuid::Uuid;

use super::gossip::Membership;
use super::manager_session::ManagerSession;
use super::{LogThrottle, SessionEndReason};
use crate::access::NodeAccess;
use crate::applier::OrderApplier;
use crate::cluster::{ConnectionPlan, ManagerSelector, RetryBackoff, dial_first};
use crate::lease::LeaseTracker;
use crate::limiter::LimiterService;
use crate::operations::NodeOperations;
use crate::runtime::GatewayRuntime;
use crate::settings::NodeSettings;
use crate::statistics::SampleSpool;
use crate::status::StatusReporter;
use crate::store::{NodeEnrollment, NodeStore, REENROLL_ADVICE};
use crate::trust::{
    ClusterClock, ConnectError, ManagerConnection, connect, handshake, session_tls,
};

/// This message is quoted verbatim from the product's documentation of 2017.
const NO_SEAT_MESSAGE: &str = "Your current subscription does not allow more nodes running. Please upgrade to add more nodes.";

/// The outcome of the node's attempt to leave the cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LeaveOutcome {
    /// The leader has committed the node's goodbye.
    Confirmed,
    /// No leader responded in time.
    Unconfirmed,
    /// The node had no seat to release.
    NeverJoined,
}

/// Whether the node is running or shutting down.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NodePhase {
    Running,
    /// The gateway has stopped and its last statistics are spooled. The node tries to send its goodbye until `deadline`.
    Leaving {
        deadline: Instant,
        /// Whether the node leaves permanently, which releases its seat at once.
        is_permanent: bool,
    },
}

/// Finds the leader and maintains a session with it for as long as the node runs.
pub struct LeaderConnector {
    pub settings: NodeSettings,
    pub store: Arc<NodeStore>,
    pub store_id: Uuid,
    pub runtime: Arc<dyn GatewayRuntime>,
    pub spool: Arc<SampleSpool>,
    pub applier: Arc<OrderApplier>,
    pub access: Arc<NodeAccess>,
    pub limiter: Arc<LimiterService>,
    pub status: Arc<StatusReporter>,
    pub lease: Arc<LeaseTracker>,
    pub phase: watch::Receiver<NodePhase>,
    /// Signals that a new session is requested, as after SIGHUP.
    pub reconnect: watch::Receiver<()>,
    /// Whether any session of this run has sent a goodbye, which the leader may have received.
    pub sent_goodbye: AtomicBool,
    pub operations: Arc<NodeOperations>,
    pub log_throttle: Mutex<LogThrottle>,
    /// The group's time, against which the validity of a manager's certificate is checked.
    pub time: ClusterClock,
    /// This machine's IP address on its last connection to a manager.
    pub local_ip: Mutex<Option<IpAddr>>,
}

impl LeaderConnector {
    /// Runs sessions until the node leaves, and returns the outcome. The caller is responsible for leaving gossip.
    pub async fn run(&self) -> LeaveOutcome {
        let Some(mut enrollment) = self.enrollment().await else {
            return LeaveOutcome::NeverJoined;
        };
        let mut selector = ManagerSelector::new(&self.settings.seeds, &enrollment.managers);
        let mut backoff = RetryBackoff::new(self.settings.retry_max);
        let mut membership: Option<Membership> = None;
        let mut was_lost = false;
        while !self.is_past_leave_deadline() {
            if !self.lease.check() {
                self.withdraw(membership.take()).await;
            } else if membership.is_none() && *self.phase.borrow() == NodePhase::Running {
                membership = self.join(&enrollment, selector.managers()).await;
            }
            // Reload the enrolment, because the certificate and the trusted CAs change at run time.
            if let Ok(Some(newest)) = self.store.update_enrollment(|_| {}) {
                enrollment = newest;
            }
            let mut hint = self.hint(membership.as_ref()).borrow().clone();
            if was_lost && membership.is_none() && self.settings.gossip {
                hint = self.query_hint(&enrollment, selector.managers()).await;
            }
            let Some(plan) = selector.next(&hint) else {
                self.warn_throttled("no manager is known: set `seed`".into());
                self.delay(backoff.next_delay(rand::random())).await;
                continue;
            };
            let (is_member, managers) = (membership.is_some(), selector.managers().to_vec());
            let mut address = plan.first.clone();
            let session = self.run_session(
                &enrollment,
                membership.as_ref(),
                &mut selector,
                &plan,
                &mut address,
            );
            let (end, joined) = tokio::select! {
                end = session => (end, None),
                () = self.wait_for_lease_expiry(is_member) => (SessionEndReason::LeaseExpired, None),
                joined = self.retry_join(&enrollment, &managers), if !is_member => {
                    (SessionEndReason::LeaseGranted, Some(joined))
                }
            };
            membership = joined.or(membership);
            was_lost = matches!(end, SessionEndReason::Lost(_));
            let was_joined = self.status.end_session();
            if was_joined {
                self.log_throttle.lock().reset();
            }
            // After a rejection the backoff is not reset, although the manager was reachable.
            if was_joined && !matches!(end, SessionEndReason::Rejected { .. }) {
                backoff.reset();
            }
            if end == SessionEndReason::Left {
                tracing::info!("left the cluster");
                return LeaveOutcome::Confirmed;
            }
            // A node that the leader rejects is not registered, so it needs no goodbye.
            if matches!(end, SessionEndReason::Rejected { .. })
                && *self.phase.borrow() != NodePhase::Running
            {
                return LeaveOutcome::NeverJoined;
            }
            if let SessionEndReason::Rejected { code, .. } = &end {
                match code.as_str() {
                    "certificate-expired" => {
                        self.renew_expired_certificate(&enrollment, &address).await
                    }
                    "certificate-unknown" | "certificate-outlived" => {
                        self.reenroll(&enrollment, &address).await;
                    }
                    "id-in-use" => self.enroll_as_new_node(&enrollment, &address).await,
                    _ => {}
                }
            }
            self.handle_session_end(end, &address, &mut selector, &mut backoff)
                .await;
        }
        LeaveOutcome::Unconfirmed
    }

    /// Returns when the lease expires. Never returns if the node is not a gossip member.
    async fn wait_for_lease_expiry(&self, is_member: bool) {
        let mut valid = self.lease.watch_valid();
        if !is_member || valid.wait_for(|valid| !valid).await.is_err() {
            std::future::pending::<()>().await;
        }
    }

    /// Sets `address` to that of the manager that accepts the connection.
    async fn run_session(
        &self,
        enrollment: &NodeEnrollment,
        membership: Option<&Membership>,
        selector: &mut ManagerSelector,
        plan: &ConnectionPlan,
        address: &mut String,
    ) -> SessionEndReason {
        let connection = match self.connect_to_first(enrollment, plan, address).await {
            Ok(connection) => connection,
            Err(end) => return end,
        };
        *self.local_ip.lock() = Some(connection.local_ip);
        let mut is_relayed = false;
        loop {
            let session = ManagerSession {
                node: self,
                enrollment: enrollment.clone(),
                membership,
                selector,
                address,
                is_relayed,
                connection: connection.clone(),
            };
            match session.run().await {
                // Stay on this connection, because a balancer may give the next one to a manager that hangs.
                SessionEndReason::Redirect { leader, .. }
                    if !is_relayed && selector.needs_relay(&leader) =>
                {
                    is_relayed = true;
                }
                end => return end,
            }
        }
    }

    async fn connect_to_first(
        &self,
        enrollment: &NodeEnrollment,
        plan: &ConnectionPlan,
        address: &mut String,
    ) -> Result<ManagerConnection, SessionEndReason> {
        let tls = self.tls(enrollment)?;
        let dialed = dial_first(&self.settings.dialer, &plan.first, &plan.others).await;
        let dialed = dialed.map_err(|error| SessionEndReason::Lost(error.to_string()))?;
        *address = dialed.address;
        let connection = handshake(dialed.stream, address, tls).await;
        if let Err(ConnectError::OtherGroup { .. }) = &connection {
            self.reenroll(enrollment, address).await;
        }
        connection.map_err(|error| SessionEndReason::Lost(error.to_string()))
    }

    /// Opens a connection besides the session's.
    pub(super) async fn connect(
        &self,
        enrollment: &NodeEnrollment,
        address: &str,
    ) -> Result<ManagerConnection, SessionEndReason> {
        let connection = connect(&self.settings.dialer, address, self.tls(enrollment)?).await;
        connection.map_err(|error| SessionEndReason::Lost(error.to_string()))
    }

    fn tls(
        &self,
        enrollment: &NodeEnrollment,
    ) -> Result<Arc<rustls::ClientConfig>, SessionEndReason> {
        let lost = |reason: String| SessionEndReason::Lost(reason);
        let key = self.store.private_key(&enrollment.key_file);
        let key = key.map_err(|error| lost(error.to_string()))?;
        let key = key.ok_or_else(|| {
            lost(format!(
                "{} is missing; to enrol again, {REENROLL_ADVICE}",
                enrollment.key_file
            ))
        })?;
        let tls = session_tls(enrollment, &key, self.time.trusted());
        tls.map_err(|error| lost(error.to_string()))
    }

    async fn handle_session_end(
        &self,
        end: SessionEndReason,
        address: &str,
        selector: &mut ManagerSelector,
        backoff: &mut RetryBackoff,
    ) {
        match end {
            SessionEndReason::Redirect { leader, managers } => {
                selector.update_managers(&managers);
                if !selector.on_redirect(address, &leader) {
                    let jitter = rand::random_range(200..500);
                    self.delay(Duration::from_millis(jitter)).await;
                }
            }
            SessionEndReason::LeaderReachable(leader) => {
                tracing::info!(
                    "the leader at {leader} is within reach: ending the relayed session"
                );
                selector.prefer(&leader);
            }
            SessionEndReason::NewLeader => {
                tracing::info!("gossip names a newer leader than {address}")
            }
            SessionEndReason::Rejected { code, message } => {
                self.report_rejection(&code, &message);
                selector.on_rejection(address);
                self.delay(backoff.next_delay(rand::random())).await;
            }
            SessionEndReason::Lost(reason) => {
                // Connection errors already include the manager's address.
                self.warn_throttled(if reason.contains(address) {
                    reason
                } else {
                    format!("the session with the manager at {address} has ended: {reason}")
                });
                if !selector.on_failure(address) {
                    self.delay(backoff.next_delay(rand::random())).await;
                }
            }
            // Reconnect to the same leader at once. Until then, neither a session nor gossip shows it that this node is alive.
            SessionEndReason::LeaseGranted | SessionEndReason::Reconnect => {
                selector.prefer(address)
            }
            SessionEndReason::RenewalDue => {
                tracing::info!("registering again to renew the lease");
                selector.prefer(address);
            }
            SessionEndReason::Left | SessionEndReason::LeaseExpired => {}
        }
    }

    fn report_rejection(&self, code: &str, message: &str) {
        let is_repeated = self.status.set_rejected(message);
        if code == "no-seat" {
            if !is_repeated {
                // Also print the message without log formatting, because it is searched for verbatim.
                krakend_log::print_stderr!("{NO_SEAT_MESSAGE}");
                tracing::warn!("{NO_SEAT_MESSAGE}");
                tracing::info!("the gateway keeps serving; retrying the join automatically");
            }
        } else {
            self.warn_throttled(format!("the leader refuses this node ({code}): {message}"));
        }
    }

    /// Persists the managers' addresses for the next start, when the seeds may be gone.
    pub(super) fn save_managers(&self, managers: &[String]) {
        let saved = self.store.update_enrollment(|enrollment| {
            if !managers.is_empty() {
                enrollment.managers = managers.iter().take(16).cloned().collect();
            }
        });
        if let Err(error) = saved {
            tracing::warn!("cannot save the managers' addresses: {error}");
        }
    }

    fn is_past_leave_deadline(&self) -> bool {
        matches!(*self.phase.borrow(), NodePhase::Leaving { deadline, .. } if Instant::now() > deadline)
    }

    /// Sleeps, but wakes early if the node starts to shut down or the lease's validity changes.
    pub(super) async fn delay(&self, delay: Duration) {
        let mut phase = self.phase.clone();
        let mut valid = self.lease.watch_valid();
        valid.mark_unchanged();
        let current = *phase.borrow_and_update();
        match current {
            NodePhase::Leaving { .. } => {
                tokio::time::sleep(delay.min(Duration::from_millis(200))).await
            }
            NodePhase::Running => tokio::select! {
                () = tokio::time::sleep(delay) => {}
                _ = phase.changed() => {}
                _ = valid.changed() => {}
            },
        }
    }

    /// Records an error in the status and logs it, throttling repeated warnings.
    pub(super) fn warn_throttled(&self, text: String) {
        self.status.set_error(&text);
        if self.log_throttle.lock().should_log(&text, Instant::now()) {
            tracing::warn!("{text}")
        } else {
            tracing::debug!("{text}")
        }
    }
}
