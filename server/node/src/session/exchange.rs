use std::sync::LazyLock;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use krakend_bundle::TemplateLayout;
use krakend_domain::NodeCapability;
use krakend_proto::node::manager_message::Message as In;
use krakend_proto::node::node_message::Message as Out;
use krakend_proto::node::question::Question as Asked;
use krakend_proto::node::{self as wire, ManagerMessage, NodeMessage};
use krakend_proto::uuid_from;
use tokio::sync::mpsc;
use tokio::task::JoinHandle;
use tokio_stream::wrappers::ReceiverStream;
use tonic::Streaming;
use uuid::Uuid;

use super::follow::{Follower, Phase};
use super::state::State;
use super::{End, check};
use crate::applier::acknowledgement;
use crate::cluster::{Membership, Route, should_move};
use crate::orders::Order;
use crate::runtime::RuntimeKind;
use crate::status::Connection as Shown;
use crate::store::{Enrolled, GossipKeys};
use crate::trust::{ManagerConnection, renew};

const HEARTBEAT: Duration = Duration::from_secs(1);
/// Managers send a heartbeat each second.
pub(super) const SILENT_AFTER: Duration = Duration::from_secs(3);
/// The registration is committed before the first answer.
const WELCOME_WITHIN: Duration = Duration::from_secs(8);
/// How long the end waits for acknowledged statistics, then for the farewell.
const STATISTICS_WITHIN: Duration = Duration::from_secs(3);
const FAREWELL_WITHIN: Duration = Duration::from_secs(2);
const OUTGOING: usize = 64;

/// Tells this process from another one with the same store, on a cloned machine.
static RUN: LazyLock<Uuid> = LazyLock::new(Uuid::new_v4);

/// One session with one manager.
pub struct Exchange<'a> {
    pub follower: &'a Follower,
    pub enrolled: Enrolled,
    pub membership: Option<&'a Membership>,
    pub route: &'a mut Route,
    pub address: &'a str,
    pub connection: ManagerConnection,
}

impl Exchange<'_> {
    /// Lives until the session ends.
    pub async fn run(mut self) -> End {
        match self.live().await {
            Ok(never) => match never {},
            Err(end) => end,
        }
    }

    async fn live(&mut self) -> Result<std::convert::Infallible, End> {
        let (out, outgoing) = mpsc::channel(OUTGOING);
        let mut state = State::new(out, self.follower.lease.boot_ms());
        let follower = self.follower;
        // Before the greeting, so that nothing falls between the two.
        let mut answers = follower.applier.answers();
        let mut again = follower.again.clone();
        again.mark_unchanged();
        let gateway = || (follower.runtime.local_addr(), follower.runtime.kind());
        let greeted_with = gateway();
        state.send(Out::Hello(self.hello()))?;
        let mut incoming = self.open(ReceiverStream::new(outgoing)).await?;
        let mut beat = tokio::time::interval(HEARTBEAT);
        let mut waiting = follower.spool.waiting();
        let mut phase = follower.phase.clone();
        let mut hint = follower.hint(self.membership);
        let mut file = follower.desk.file_state();
        loop {
            state.turn(follower.lease.boot_ms());
            tokio::select! {
                message = incoming.message() => {
                    let message = message.map_err(|status| End::Lost(why(&status)))?;
                    let message = message.ok_or_else(|| End::Lost("the manager ended it".into()))?;
                    state.heard = Instant::now();
                    state.turn(follower.lease.boot_ms());
                    if let Some(message) = message.message {
                        self.handle(message, &mut state)?;
                    }
                }
                _ = beat.tick() => self.beat(&state)?,
                Ok(()) = waiting.changed() => {}
                Ok(()) = phase.changed() => {}
                Ok(()) = again.changed() => return Err(End::Anew),
                Ok(()) = file.changed() => {}
                Ok(()) = answers.changed() => {
                    let answer = answers.borrow_and_update().clone();
                    // A changed engine is told first: the next greeting has it, with what serves.
                    if let Some(answer) = answer.filter(|_| gateway().1 == greeted_with.1) {
                        state.send(Out::Acknowledgement(answer))?;
                    }
                }
                Ok(()) = hint.changed() => {
                    let newest = hint.borrow_and_update().clone();
                    if state.term.is_some_and(|term| should_move(term, self.address, &newest)) {
                        return Err(End::Moved);
                    }
                }
            }
            if state.kept && self.is_leaving() {
                return Err(End::unseated());
            }
            // A restart onto another KrakenD release is answered first; each open question holds a sender.
            if gateway() != greeted_with && state.out.strong_count() == 1 {
                return Err(End::Anew);
            }
            if state.term.is_some() {
                self.tell_file(&file.borrow_and_update(), &mut state)?;
                self.send_statistics(&mut state)?;
                self.leave_when_done(&mut state)?;
            }
        }
    }

    fn is_leaving(&self) -> bool {
        *self.follower.phase.borrow() != Phase::Running
    }

    async fn open(
        &mut self,
        outgoing: ReceiverStream<NodeMessage>,
    ) -> Result<Streaming<ManagerMessage>, End> {
        let opening = self.connection.client.session(outgoing);
        match tokio::time::timeout(SILENT_AFTER, opening).await {
            Ok(Ok(answer)) => Ok(answer.into_inner()),
            Ok(Err(status)) => Err(End::Lost(why(&status))),
            Err(_) => Err(End::Lost("the manager does not answer".into())),
        }
    }

    fn hello(&self) -> wire::Hello {
        let follower = self.follower;
        let mut gateway = follower.runtime.local_addr();
        if gateway.ip().is_unspecified() {
            gateway.set_ip(self.connection.local_ip);
        }
        let (kind, version) = match follower.runtime.kind() {
            RuntimeKind::Krakend { version } => ("krakend", version),
            RuntimeKind::Embedded => ("embedded", krakend_gateway::GATEWAY_VERSION.to_owned()),
        };
        let gossip = self
            .membership
            .map(|membership| membership.advertise().to_string());
        let mut metrics = follower.settings.api_listen;
        if metrics.ip().is_unspecified() {
            metrics.set_ip(self.connection.local_ip);
        }
        let mut overrides = follower.runtime.overrides().shown();
        overrides.extend(TemplateLayout::is_enabled().then(|| ("FC_ENABLE".into(), "1".into())));
        let group = self.enrolled.group.clone();
        wire::Hello {
            lease_epoch: group.as_ref().map_or(0, |it| it.epoch),
            lease_group_id: group.map(|it| it.id).unwrap_or_default(),
            metrics_address: metrics.to_string(),
            store_id: follower.store_id.as_bytes().to_vec().into(),
            name: follower.settings.name.clone(),
            gateway_address: gateway.to_string(),
            gossip_address: gossip.unwrap_or_default(),
            gateway_kind: kind.into(),
            gateway_version: version,
            version: env!("CARGO_PKG_VERSION").into(),
            applied: follower.applier.applied().as_ref().map(acknowledgement),
            ready: follower.runtime.is_ready(),
            sent_ms: follower.lease.boot_ms(),
            run_id: RUN.as_bytes().to_vec().into(),
            said_goodbye: follower.said_goodbye.load(Ordering::Relaxed),
            checks_documents: true,
            labels: follower.settings.labels.clone().into_iter().collect(),
            prepares: true,
            ephemeral: follower.settings.ephemeral,
            takes_serving: true,
            capabilities: NodeCapability::ALL.map(|it| it.name().to_owned()).into(),
            overrides: overrides.into_iter().collect(),
        }
    }

    fn handle(&mut self, message: In, state: &mut State) -> Result<(), End> {
        match message {
            In::Welcome(welcome) => self.welcome(&welcome, state),
            // The free version gets no orders, except for the serving version.
            In::Desired(_) if !self.follower.lease.check() => {}
            In::Desired(desired) | In::Serving(desired) => match Order::from_wire(&desired) {
                Ok(order) => {
                    let client = self.connection.client.clone();
                    self.follower.applier.order(order, client);
                }
                Err(error) => return Err(End::Lost(error.to_string())),
            },
            In::Lease(lease) => self.take_lease(&lease, state)?,
            In::StatisticsAcknowledged(said) => {
                let stream = uuid_from("stream", &said.stream);
                let stream = stream.map_err(|error| End::Lost(error.to_string()))?;
                self.follower.spool.acknowledge(stream, said.through_seq);
                // One that committed less than it got would get the same batch for ever, without a pause.
                if let Some((sent, through)) = state.in_flight.take()
                    && (sent != stream || said.through_seq < through)
                {
                    return Err(End::Lost("the manager did not take the statistics".into()));
                }
            }
            In::Redirect(redirect) => {
                return Err(End::Redirect {
                    leader: redirect.leader,
                    managers: redirect.managers,
                });
            }
            In::Refused(refused) => {
                return Err(End::Refused {
                    code: refused.code,
                    message: refused.message,
                });
            }
            In::GossipKeys(ring) => return self.take_keys(&ring, state),
            In::Trust(trust) => self.take_trust(&trust, state),
            In::Heartbeat(_) => state.kept = state.term.is_none(),
            In::Drain(drain) => self.follower.desk.obey(&drain),
            In::Question(question) => self.answer(question, state),
            In::Farewell(_) => return Err(End::Left),
        }
        Ok(())
    }

    /// Answered when it is done; meanwhile the session goes on.
    fn answer(&self, question: wire::Question, state: &State) {
        let (desk, out) = (self.follower.desk.clone(), state.out.clone());
        let applier = self.follower.applier.clone();
        let manager = self.connection.client.clone();
        tokio::spawn(async move {
            let answer = match &question.question {
                Some(Asked::CheckDocument(asked)) => {
                    check::answer(question.id, asked, manager, &applier).await
                }
                // A pod that is being replaced may lack the version's variables, and must not become its canary. Without a
                // response, the rollout waits until it has left.
                Some(Asked::Prepare(_)) if desk.is_stopping() => return,
                Some(Asked::Prepare(asked)) => {
                    check::prepare(question.id, asked, manager, &applier).await
                }
                _ => desk.answer(question).await,
            };
            let message = Some(Out::Answer(answer));
            // Who has hung up asks again over the next session.
            let _ = out.send(NodeMessage { message }).await;
        });
    }

    fn tell_file(&self, file: &wire::FileState, state: &mut State) -> Result<(), End> {
        if state.file_told.as_ref() == Some(file) {
            return Ok(());
        }
        state.file_told = Some(file.clone());
        state.send(Out::FileState(file.clone()))
    }

    fn welcome(&mut self, welcome: &wire::Welcome, state: &mut State) {
        state.term = Some(welcome.term);
        self.route.welcomed();
        self.follower.store.is_no_copy();
        self.route.learn(&welcome.managers);
        self.follower.remember_managers(&welcome.managers);
        if let Some(membership) = self.membership {
            membership.learn_managers(&welcome.managers);
        }
        let (address, term) = (self.address.to_owned(), welcome.term);
        tracing::info!("joined: the manager at {address} leads in term {term}");
        self.follower
            .status
            .update(|status| status.connection = Shown::Joined { address, term });
    }

    fn take_lease(&mut self, lease: &wire::Lease, state: &State) -> Result<(), End> {
        let boot_ms = self.follower.lease.boot_ms();
        let heard_ms = state.lease_heard_ms(lease.heard_ms, boot_ms);
        // The group that it names may be another since the last one.
        if let Ok(Some(enrolled)) = self.follower.store.change_enrolled(|_| {}) {
            self.enrolled = enrolled;
        }
        match self.follower.lease.accept(&self.enrolled, lease, heard_ms) {
            Ok(valid) => {
                let phase = *self.follower.phase.borrow();
                match joins_gossip(valid, self.membership.is_some(), phase) {
                    true => Err(End::Granted),
                    false => Ok(()),
                }
            }
            Err(error) => {
                tracing::error!("the lease from {} is not accepted: {error}", self.address);
                Ok(())
            }
        }
    }

    /// Authorities that are no longer sent are no longer believed.
    fn take_trust(&mut self, trust: &wire::Trust, state: &mut State) {
        let first = self.follower.time.set(trust.time_ms);
        if first || !self.follower.lease.is_valid() {
            self.follower.lease.told_time(trust.time_ms);
        }
        let keys = trust.lease_verifying_keys.iter();
        let keys: Option<Vec<_>> = keys.map(|key| key.as_ref().try_into().ok()).collect();
        let Some(keys) = keys.filter(|keys| !keys.is_empty() && !trust.ca_pem.is_empty()) else {
            tracing::error!("the manager at {} sent no usable authorities", self.address);
            return;
        };
        let changed = self.follower.store.change_enrolled(|enrolled| {
            enrolled.ca_pem.clone_from(&trust.ca_pem);
            enrolled.lease_verifying_key = keys[0];
            enrolled.lease_verifying_keys = keys;
        });
        match changed {
            Ok(Some(enrolled)) => self.enrolled = enrolled,
            Ok(None) => {}
            Err(error) => tracing::error!("cannot save the group's CA certificates: {error}"),
        }
        let busy = state.renewing.as_ref().is_some_and(|it| !it.is_finished());
        if trust.renew && !busy {
            state.renewing = Some(self.renew(trust.spread_ms, state.out.clone()));
        }
    }

    /// Fetches a new certificate over this session's connection; the manager then asks for a new session, which uses it.
    fn renew(&self, spread_ms: u64, out: mpsc::Sender<NodeMessage>) -> JoinHandle<()> {
        let (store, client) = (self.follower.store.clone(), self.connection.client.clone());
        let pause = Duration::from_millis(rand::random_range(0..=spread_ms));
        tokio::spawn(async move {
            tokio::time::sleep(pause).await;
            match renew(&store, client).await {
                Ok(certificate_pem) => {
                    tracing::info!("the node's certificate is renewed");
                    let kept = wire::CertificateKept { certificate_pem };
                    let message = Some(Out::CertificateKept(kept));
                    let _ = out.send(NodeMessage { message }).await;
                }
                Err(error) => tracing::warn!("cannot renew the node's certificate: {error}"),
            }
        })
    }

    /// Acknowledged once it is on disk and in use: then the others may rely on it.
    fn take_keys(&self, ring: &wire::KeyRing, state: &State) -> Result<(), End> {
        let Some(keys) = GossipKeys::from_wire(ring) else {
            tracing::error!(
                "the manager at {} sent an unusable gossip key ring",
                self.address
            );
            return Ok(());
        };
        if let (Some(membership), Some(ring)) = (self.membership, keys.ring()) {
            membership.gossip().set_keys(ring);
        }
        if let Err(error) = self.follower.store.set_gossip_keys(&keys) {
            tracing::error!("cannot save the gossip keys: {error}");
            return Ok(());
        }
        let revision = ring.revision;
        state.send(Out::KeyringHeld(wire::KeyringHeld { revision }))
    }

    fn beat(&self, state: &State) -> Result<(), End> {
        let (since, limit) = match state.term {
            Some(_) => (state.heard, SILENT_AFTER),
            None => (state.heard, WELCOME_WITHIN),
        };
        if since.elapsed() > limit {
            return Err(End::Lost(format!("no word for {} s", limit.as_secs())));
        }
        // A manager of an older version gives a lease with each registration, and none later.
        let session_ms = state.began.elapsed().as_millis() as u64;
        let runs_out = self.follower.lease.runs_out(session_ms);
        if state.term.is_some() && runs_out && !self.is_leaving() {
            return Err(End::Unrenewed);
        }
        let ready = self.follower.runtime.is_ready();
        let sent_ms = self.follower.lease.boot_ms();
        match state.term {
            Some(_) => {
                let beat = wire::Heartbeat {
                    ready,
                    sent_ms,
                    ejected_hosts: ejected_hosts(self.follower.runtime.ejected_hosts()),
                    ..Default::default()
                };
                state.send(Out::Heartbeat(beat))
            }
            None => Ok(()),
        }
    }

    fn send_statistics(&self, state: &mut State) -> Result<(), End> {
        let busy = state.in_flight.is_some() || state.goodbye_at.is_some();
        if busy || !self.follower.lease.is_valid() {
            return Ok(());
        }
        let Some(batch) = self.follower.spool.next_batch() else {
            return Ok(());
        };
        state.in_flight = Some((batch.stream, batch.through_seq));
        state.send(Out::Statistics(wire::StatisticsBatch {
            stream: batch.stream.as_bytes().to_vec().into(),
            samples: batch.samples.into_iter().map(Into::into).collect(),
        }))
    }

    /// Says goodbye once the final statistics are committed, or have had their time.
    fn leave_when_done(&self, state: &mut State) -> Result<(), End> {
        let Phase::Leaving { for_good, .. } = *self.follower.phase.borrow() else {
            return Ok(());
        };
        if let Some(said) = state.goodbye_at {
            return match said.elapsed() > FAREWELL_WITHIN {
                true => Err(End::Lost("no farewell came".into())),
                false => Ok(()),
            };
        }
        let since = *state.leaving_since.get_or_insert_with(Instant::now);
        let done = *self.follower.spool.waiting().borrow() == 0;
        if done || since.elapsed() > STATISTICS_WITHIN {
            state.goodbye_at = Some(Instant::now());
            self.follower.said_goodbye.store(true, Ordering::Relaxed);
            state.send(Out::Goodbye(wire::Goodbye { for_good }))?;
        }
        Ok(())
    }
}

fn ejected_hosts(hosts: Vec<krakend_gateway::EjectedHost>) -> Vec<wire::EjectedHost> {
    let hosts = hosts.into_iter().take(krakend_domain::MAX_EJECTED_HOSTS);
    let on_wire = hosts.map(|it| wire::EjectedHost {
        since_ms: it
            .since
            .duration_since(std::time::UNIX_EPOCH)
            .unwrap_or_default()
            .as_millis() as u64,
        host: it.host,
        reason: it.reason,
    });
    on_wire.collect()
}

/// What the manager said, or that the connection broke: the protocol's words for that tell nobody more.
fn why(status: &tonic::Status) -> String {
    match std::error::Error::source(status) {
        Some(_) => "the connection broke".into(),
        None => status.message().into(),
    }
}

/// Gossip first: the next session tells the manager where this node is. Who is leaving has no use for it, and would register
/// once more after its goodbye: the history would tell of a return that was none.
fn joins_gossip(has_lease: bool, is_member: bool, phase: Phase) -> bool {
    has_lease && !is_member && phase == Phase::Running
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_that_leaves_does_not_join_gossip_first() {
        let leaving = Phase::Leaving {
            until: Instant::now(),
            for_good: false,
        };
        assert!(joins_gossip(true, false, Phase::Running));
        assert!(!joins_gossip(true, true, Phase::Running));
        assert!(!joins_gossip(false, false, Phase::Running));
        assert!(!joins_gossip(true, false, leaving));
    }
}
