use std::sync::atomic::AtomicBool;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use krakend_gossip::ClusterHint;
use tokio::sync::watch;
use uuid::Uuid;

use super::exchange::Exchange;
use super::{End, Said};
use crate::applier::Applier;
use crate::cluster::{BackOff, Membership, Route};
use crate::desk::Desk;
use crate::enroll::enroll;
use crate::join_token;
use crate::lease::LeaseKeeper;
use crate::runtime::Runtime;
use crate::settings::Settings;
use crate::statistics::Spool;
use crate::status::{Connection as Shown, StatusBoard};
use crate::store::{ENROL_ANEW, Enrolled, Store};
use crate::trust::{
    ConnectError, GroupTime, ManagerConnection, RenewError, connect, renew, session_tls,
};

/// The words of the documents of 2017, letter for letter.
const NO_SEAT: &str = "Your current subscription does not allow more nodes running. Please upgrade to add more nodes.";

/// What came of leaving.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Farewell {
    /// The leader has committed it.
    Confirmed,
    /// No leader has answered.
    Unconfirmed,
    /// There was no place to give up.
    NeverJoined,
}

/// Whether the node runs or ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Phase {
    Running,
    /// The gateway has ended and its last statistics are spooled; until then, goodbye is tried.
    Leaving {
        until: Instant,
        /// The seat is given back at once.
        for_good: bool,
    },
}

/// Finds the leader and stays with it, for as long as the program runs.
pub struct Follower {
    pub settings: Settings,
    pub store: Arc<Store>,
    pub store_id: Uuid,
    pub runtime: Arc<dyn Runtime>,
    pub spool: Arc<Spool>,
    pub applier: Arc<Applier>,
    pub status: Arc<StatusBoard>,
    pub lease: Arc<LeaseKeeper>,
    pub phase: watch::Receiver<Phase>,
    /// Changes where somebody wants a new session.
    pub again: watch::Receiver<()>,
    /// In this run, in whatever session: the leader may have heard it.
    pub said_goodbye: AtomicBool,
    pub desk: Arc<Desk>,
    pub said: Mutex<Said>,
    /// For how old a manager's certificate may be.
    pub time: GroupTime,
}

impl Follower {
    /// Ends only when the node leaves; what came of that. Its place in gossip is for the caller to give up.
    pub async fn run(&self) -> Farewell {
        let Some(mut enrolled) = self.enrolled().await else {
            return Farewell::NeverJoined;
        };
        let mut route = Route::new(&self.settings.seeds, &enrolled.managers);
        let mut back_off = BackOff::new(self.settings.retry_max);
        let mut membership: Option<Membership> = None;
        let mut unanswered = false;
        while !self.is_over() {
            match self.lease.check() {
                true if membership.is_none() && *self.phase.borrow() == Phase::Running => {
                    membership = self.join_gossip(&enrolled, route.managers()).await;
                }
                true => {}
                false => self.leave_pool(membership.take()).await,
            }
            // Certificate and trust change while the node runs.
            if let Ok(Some(newest)) = self.store.change_enrolled(|_| {}) {
                enrolled = newest;
            }
            let mut hint = self.hint(membership.as_ref()).borrow().clone();
            if unanswered && membership.is_none() {
                hint = self.hint_from_outside(&enrolled, route.managers()).await;
            }
            let Some(address) = route.next(&hint) else {
                self.say("no manager is known: set `seed`".into());
                self.pause(back_off.pause(rand::random())).await;
                continue;
            };
            let (is_member, managers) = (membership.is_some(), route.managers().to_vec());
            let session = self.session(&enrolled, membership.as_ref(), &mut route, &address);
            let (end, joined) = tokio::select! {
                end = session => (end, None),
                () = self.lease_ends(is_member) => (End::Ended, None),
                joined = self.join_gossip_late(&enrolled, &managers), if !is_member => {
                    (End::Granted, Some(joined))
                }
            };
            membership = joined.or(membership);
            unanswered = matches!(end, End::Lost(_));
            let was_joined = self.status.leave_manager();
            if was_joined {
                self.said().forget();
            }
            // A refusal is an answer, but no reason to ask again at once.
            if was_joined && !matches!(end, End::Refused { .. }) {
                back_off.reset();
            }
            if end == End::Left {
                tracing::info!("left the cluster");
                return Farewell::Confirmed;
            }
            // Whom the leader does not know has nothing to say goodbye to.
            if matches!(end, End::Refused { .. }) && *self.phase.borrow() != Phase::Running {
                return Farewell::NeverJoined;
            }
            if let End::Refused { code, .. } = &end {
                match code.as_str() {
                    "certificate-expired" => self.exchange_certificate(&enrolled, &address).await,
                    "certificate-unknown" | "certificate-outlived" => {
                        self.enroll_again(&enrolled, &address).await;
                    }
                    "id-in-use" => self.become_another(&enrolled, &address).await,
                    _ => {}
                }
            }
            self.after(end, &address, &mut route, &mut back_off).await;
        }
        Farewell::Unconfirmed
    }

    /// Comes back when a member's lease ends; never for a node that is no member.
    async fn lease_ends(&self, is_member: bool) {
        let mut valid = self.lease.valid();
        if !is_member || valid.wait_for(|valid| !valid).await.is_err() {
            std::future::pending::<()>().await;
        }
    }

    /// This data directory is a copy, and the node that it is a copy of runs: with a join token this machine becomes a
    /// node of its own. Without the certainty of being the copy it stays who it is, and is refused.
    async fn become_another(&self, enrolled: &Enrolled, address: &str) {
        // Two with one id in the pool would push each other out.
        self.lease
            .give_up("another machine runs with this node's id");
        if !self.store.is_copy() {
            self.say(format!(
                "another machine runs with this node's id. If this data directory was copied, {ENROL_ANEW}"
            ));
            return;
        }
        let token = match join_token::find(&self.settings) {
            Ok(token) => token,
            Err(error) => {
                self.say(format!(
                    "this data directory was copied from the machine of {}, which runs; to become a node of its own \
                     this machine needs a join token: {error}",
                    enrolled.node_id.to_prefixed_string()
                ));
                return;
            }
        };
        match enroll(&self.store, &token, address, None).await {
            Ok(fresh) => {
                tracing::warn!(
                    "this data directory was copied from the machine of {}, which runs: this one is {} from now on",
                    enrolled.node_id.to_prefixed_string(),
                    fresh.node_id.to_prefixed_string()
                );
                self.store.is_no_copy();
                self.accept_identity(&fresh);
            }
            Err(error) => self.say(format!("not enrolled as a node of its own: {error}")),
        }
    }

    fn accept_identity(&self, enrolled: &Enrolled) {
        self.lease.enrolled(enrolled);
        self.status.enrolled(enrolled);
    }

    async fn session(
        &self,
        enrolled: &Enrolled,
        membership: Option<&Membership>,
        route: &mut Route,
        address: &str,
    ) -> End {
        let connection = match self.connect(enrolled, address).await {
            Ok(connection) => connection,
            Err(end) => return end,
        };
        let exchange = Exchange {
            follower: self,
            enrolled: enrolled.clone(),
            membership,
            route,
            address,
            connection,
        };
        exchange.run().await
    }

    async fn connect(&self, enrolled: &Enrolled, address: &str) -> Result<ManagerConnection, End> {
        let lost = |reason: String| End::Lost(reason);
        let key = self.store.private_key(&enrolled.key_file);
        let key = key.map_err(|error| lost(error.to_string()))?;
        let key = key.ok_or_else(|| {
            lost(format!(
                "{} is missing; to enrol again, {ENROL_ANEW}",
                enrolled.key_file
            ))
        })?;
        let tls = session_tls(enrolled, &key, self.time.trusted());
        let tls = tls.map_err(|error| lost(error.to_string()))?;
        match connect(address, tls).await {
            Ok(connection) => Ok(connection),
            Err(error @ ConnectError::OtherGroup { .. }) => {
                self.enroll_again(enrolled, address).await;
                Err(lost(error.to_string()))
            }
            Err(error) => Err(lost(error.to_string())),
        }
    }

    /// A certificate that has run out is good for one thing: the next.
    async fn exchange_certificate(&self, enrolled: &Enrolled, address: &str) {
        let connection = match self.connect(enrolled, address).await {
            Ok(connection) => connection,
            Err(_) => return,
        };
        match renew(&self.store, connection.client).await {
            Ok(_) => tracing::info!("renewed the expired certificate"),
            Err(RenewError::Refused(reason)) => {
                self.say(reason);
                self.enroll_again(enrolled, address).await;
            }
            Err(error) => self.say(error.to_string()),
        }
    }

    /// With another join token than those that were tried, this node may come back as who it was.
    async fn enroll_again(&self, enrolled: &Enrolled, address: &str) {
        let Ok(token) = join_token::find(&self.settings) else {
            return;
        };
        let enrolling = enroll(&self.store, &token, address, Some(enrolled.node_id));
        match enrolling.await {
            Ok(enrolled) => {
                tracing::info!(
                    "enrolled again as {}",
                    enrolled.node_id.to_prefixed_string()
                );
                self.accept_identity(&enrolled);
            }
            Err(error) => tracing::debug!("not enrolled again: {error}"),
        }
    }

    async fn after(&self, end: End, address: &str, route: &mut Route, back_off: &mut BackOff) {
        match end {
            End::Redirect { leader, managers } => {
                route.learn(&managers);
                if !route.redirected(&leader) {
                    let jitter = rand::random_range(200..500);
                    self.pause(Duration::from_millis(jitter)).await;
                }
            }
            End::Moved => tracing::info!("gossip names a newer leader than {address}"),
            End::Refused { code, message } => {
                self.refused(&code, &message);
                self.pause(back_off.pause(rand::random())).await;
            }
            End::Lost(reason) => {
                // Who was not reached is in the reason.
                self.say(match reason.contains(address) {
                    true => reason,
                    false => {
                        format!("the session with the manager at {address} has ended: {reason}")
                    }
                });
                self.pause(back_off.pause(rand::random())).await;
            }
            // Until the next session neither that nor gossip shows the leader a sign of life.
            End::Granted | End::Anew => route.again(address),
            End::Unrenewed => {
                tracing::info!("registering again to renew the lease");
                route.again(address);
            }
            End::Left | End::Ended => {}
        }
    }

    fn refused(&self, code: &str, message: &str) {
        let again = self.status.refuse(message);
        if code == "no-seat" {
            if !again {
                // Plainly as well: this line is looked for by its words.
                krakend_log::print_stderr!("{NO_SEAT}");
                tracing::warn!("{NO_SEAT}");
                tracing::info!("the gateway keeps serving; retrying the join automatically");
            }
        } else {
            self.say(format!("the leader refuses this node ({code}): {message}"));
        }
    }

    /// Who this node is; enrols first where it must.
    async fn enrolled(&self) -> Option<Enrolled> {
        let mut back_off = BackOff::new(self.settings.retry_max);
        let mut route = Route::new(&self.settings.seeds, &[]);
        loop {
            match self.store.identity() {
                Ok(identity) => {
                    if let Some(enrolled) = identity.enrolled {
                        self.accept_identity(&enrolled);
                        return Some(enrolled);
                    }
                }
                Err(error) => self.say(error.to_string()),
            }
            if *self.phase.borrow() != Phase::Running {
                return None;
            }
            self.status
                .update(|status| status.connection = Shown::Enrolling);
            match self.try_to_enroll(&mut route).await {
                Ok(enrolled) => tracing::info!(
                    "enrolled as {} in fleet {}",
                    enrolled.node_id.to_prefixed_string(),
                    enrolled.fleet
                ),
                Err(reason) => {
                    self.say(reason);
                    self.pause(back_off.pause(rand::random())).await;
                }
            }
        }
    }

    async fn try_to_enroll(&self, route: &mut Route) -> Result<Enrolled, String> {
        let token = join_token::find(&self.settings).map_err(|error| error.to_string())?;
        route.learn(token.managers());
        let address = route
            .next(&ClusterHint::default())
            .ok_or("no manager is known: set `seed`")?;
        let wanted = self.store.lost_node_id();
        let enrolling = enroll(&self.store, &token, &address, wanted);
        enrolling.await.map_err(|error| error.to_string())
    }

    /// For the next start, when the seeds may be gone.
    pub(super) fn remember_managers(&self, managers: &[String]) {
        let remembered = self.store.change_enrolled(|enrolled| {
            if !managers.is_empty() {
                enrolled.managers = managers.iter().take(16).cloned().collect();
            }
        });
        if let Err(error) = remembered {
            tracing::warn!("cannot save the managers' addresses: {error}");
        }
    }

    fn is_over(&self) -> bool {
        matches!(*self.phase.borrow(), Phase::Leaving { until, .. } if Instant::now() > until)
    }

    /// Sleeps, but not through the end, nor through that of the lease.
    async fn pause(&self, pause: Duration) {
        let mut phase = self.phase.clone();
        let mut valid = self.lease.valid();
        valid.mark_unchanged();
        let now = *phase.borrow_and_update();
        match now {
            Phase::Leaving { .. } => {
                tokio::time::sleep(pause.min(Duration::from_millis(200))).await
            }
            Phase::Running => tokio::select! {
                () = tokio::time::sleep(pause) => {}
                _ = phase.changed() => {}
                _ = valid.changed() => {}
            },
        }
    }

    /// Warns of a trouble, and seldom while it lasts.
    pub(super) fn say(&self, text: String) {
        self.status.trouble(&text);
        match self.said().is_due(&text, Instant::now()) {
            true => tracing::warn!("{text}"),
            false => tracing::debug!("{text}"),
        }
    }

    fn said(&self) -> MutexGuard<'_, Said> {
        self.said.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
