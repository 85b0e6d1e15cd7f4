//! The message loop of one session with a manager.

mod access;
mod credentials;
mod hello;
mod transport;

use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use futures::{FutureExt, TryStreamExt};
use krakend_proto::node::manager_message::Message as Inbound;
use krakend_proto::node::node_message::Message as Outbound;
use krakend_proto::node::question::Question as OperationRequest;
use krakend_proto::node::{self as wire, NodeMessage};
use krakend_proto::{encode_inputs, time_until_upload, uuid_from};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;

use super::backend_reports::{ejected_hosts, stale_names};
use super::connector::{LeaderConnector, NodePhase};
use super::gossip::Membership;
use super::state::SessionState;
use super::{SessionEndReason, check};
use crate::cluster::{ManagerSelector, has_newer_leader};
use crate::operations::request_samples;
use crate::orders::NodeOrder;
use crate::status::ConnectionStatus as SessionStatus;
use crate::store::NodeEnrollment;
use crate::trust::ManagerConnection;
use transport::{ManagerMessages, describe_status, wait_until_reachable};

const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(1);
/// The session is lost after this much silence. Managers send a heartbeat every second.
pub(super) const HEARTBEAT_TIMEOUT: Duration = Duration::from_secs(3);
/// The first response takes longer, because the leader commits the registration first.
const WELCOME_TIMEOUT: Duration = Duration::from_secs(8);
/// How long shutdown waits for the last statistics to be acknowledged.
const STATISTICS_TIMEOUT: Duration = Duration::from_secs(3);
const FAREWELL_TIMEOUT: Duration = Duration::from_secs(2);
const OUTGOING_CAPACITY: usize = 64;

/// One session with one manager.
pub struct ManagerSession<'a> {
    pub node: &'a LeaderConnector,
    pub enrollment: NodeEnrollment,
    pub membership: Option<&'a Membership>,
    pub selector: &'a mut ManagerSelector,
    pub address: &'a str,
    pub is_relayed: bool,
    pub connection: ManagerConnection,
}

impl ManagerSession<'_> {
    /// Runs the session, and returns the reason why it ended.
    pub async fn run(mut self) -> SessionEndReason {
        match self.event_loop().await {
            Ok(never) => match never {},
            Err(end) => end,
        }
    }

    async fn event_loop(&mut self) -> Result<std::convert::Infallible, SessionEndReason> {
        let (out, outgoing) = mpsc::channel(OUTGOING_CAPACITY);
        let mut state = SessionState::new(out, self.node.lease.boot_ms());
        let node = self.node;
        // Subscribe before sending `Hello`, so that no change in between is missed.
        let mut acks = node.applier.acknowledgements();
        let mut reconnect = node.reconnect.clone();
        reconnect.mark_unchanged();
        let gateway = || (node.runtime.local_addr(), node.runtime.kind());
        let registered = gateway();
        state.send(Outbound::Hello(self.hello()))?;
        let mut incoming = self.open(ReceiverStream::new(outgoing)).await?;
        let mut ticks = tokio::time::interval(HEARTBEAT_INTERVAL);
        let mut spooled = node.spool.pending();
        let mut phase = node.phase.clone();
        let mut hint = node.hint(self.membership);
        let mut file = node.operations.file_state();
        let mut saved_access = node.access.saved();
        let mut leader_reachable = std::future::pending().boxed();
        loop {
            state.tick(node.lease.boot_ms());
            if let Some(leader) = state.leader_to_probe.take() {
                leader_reachable = wait_until_reachable(node, leader).boxed();
            }
            let upload_wait = self.upload_wait(&state);
            tokio::select! {
                message = incoming.try_next() => {
                    let message = message.map_err(|status| SessionEndReason::Lost(describe_status(&status)))?;
                    let message = message.ok_or_else(|| SessionEndReason::Lost("the manager ended it".into()))?;
                    state.tick(node.lease.boot_ms());
                    if let Some(message) = message.message {
                        self.handle(message, &mut state)?;
                    }
                }
                leader = &mut leader_reachable, if !self.is_leaving() => return Err(SessionEndReason::LeaderReachable(leader)),
                _ = ticks.tick() => self.heartbeat(&state)?,
                Ok(()) = spooled.changed() => {}
                () = tokio::time::sleep(upload_wait), if !upload_wait.is_zero() => {}
                Ok(()) = phase.changed() => {}
                Ok(()) = reconnect.changed() => return Err(SessionEndReason::Reconnect),
                Ok(()) = file.changed() => {}
                Ok(()) = saved_access.changed() => {}
                () = state.replied.notified() => {}
                Ok(()) = acks.changed() => {
                    let ack = acks.borrow_and_update().clone();
                    // After an engine change, the next `Hello` reports engine and version instead.
                    if let Some(ack) = ack.filter(|_| gateway().1 == registered.1) {
                        state.send(Outbound::Acknowledgement(ack))?;
                    }
                }
                Ok(()) = hint.changed() => {
                    let newest = hint.borrow_and_update().clone();
                    if state.term.is_some_and(|term| has_newer_leader(term, self.address, &newest)) {
                        return Err(SessionEndReason::NewLeader);
                    }
                }
            }
            if state.awaits_seat && self.is_leaving() {
                self.flush_reports(&state)?;
                close_gracefully(state, incoming).await;
                return Err(SessionEndReason::no_seat());
            }
            // Before reconnecting, reply to open requests, such as a restart onto another KrakenD release. Each of them holds a
            // sender.
            if gateway() != registered && state.out.strong_count() == 1 {
                close_gracefully(state, incoming).await;
                return Err(SessionEndReason::Reconnect);
            }
            if (state.term.is_some() || state.awaits_seat) && state.goodbye_at.is_none() {
                let saved = saved_access.borrow_and_update().clone();
                self.send_access_state(&saved, &mut state)?;
            }
            if state.term.is_some() {
                self.send_file_state(&file.borrow_and_update(), &mut state)?;
                self.send_statistics(&mut state)?;
                self.leave_when_done(&mut state)?;
            }
        }
    }

    fn is_leaving(&self) -> bool {
        *self.node.phase.borrow() != NodePhase::Running
    }

    fn handle(
        &mut self,
        message: Inbound,
        state: &mut SessionState,
    ) -> Result<(), SessionEndReason> {
        match message {
            Inbound::Welcome(welcome) => self.handle_welcome(&welcome, state),
            Inbound::Desired(desired) | Inbound::Serving(desired) => {
                match NodeOrder::from_wire(&desired) {
                    Ok(order) => {
                        let client = self.connection.client.clone();
                        self.node.applier.new_order(order, client);
                    }
                    Err(error) => return Err(SessionEndReason::Lost(error.to_string())),
                }
            }
            Inbound::Lease(lease) => self.on_lease(&lease, state)?,
            Inbound::StatisticsAcknowledged(ack) => {
                let stream = uuid_from("stream", &ack.stream);
                let stream = stream.map_err(|error| SessionEndReason::Lost(error.to_string()))?;
                self.node.spool.acknowledge(stream, ack.through_seq);
                // End the session if the ack covers only part of the batch; otherwise the same batch would be resent in a busy
                // loop.
                if let Some((sent, through)) = state.in_flight.take()
                    && (sent != stream || ack.through_seq < through)
                {
                    return Err(SessionEndReason::Lost(
                        "the manager did not take the statistics".into(),
                    ));
                }
                self.send_unread_usage(state)?;
            }
            Inbound::Redirect(redirect) => {
                return Err(SessionEndReason::Redirect {
                    leader: redirect.leader,
                    managers: redirect.managers,
                });
            }
            Inbound::Refused(refused) => {
                self.node.spool.set_seatless(refused.code == "no-seat");
                return Err(SessionEndReason::Rejected {
                    code: refused.code,
                    message: refused.message,
                });
            }
            Inbound::GossipKeys(ring) => return self.on_keys(&ring, state),
            Inbound::Trust(trust) => self.on_trust(&trust, state),
            Inbound::Heartbeat(heartbeat) => {
                state.awaits_seat = state.term.is_none();
                self.node.spool.set_seatless(state.awaits_seat);
                state.upload_delay_ms = heartbeat.upload_delay_ms;
                self.node.access.record_manager_contact();
            }
            Inbound::Drain(drain) => self.node.operations.apply_drain(&drain),
            Inbound::Question(request) => self.reply(request, state),
            Inbound::AccessChanges(changes) => self.on_access_changes(changes, state),
            Inbound::LimiterPeers(peers) => self.node.limiter.update_peers(&peers),
            Inbound::RemovedEndpoints(removed) => {
                let endpoints = removed.endpoints.into_iter().map(|it| (it.method, it.path));
                self.node.runtime.set_removed_endpoints(endpoints.collect());
            }
            Inbound::Farewell(_) => return Err(SessionEndReason::Left),
        }
        Ok(())
    }

    /// Handles a request in its own task, so that the session continues meanwhile.
    fn reply(&self, request: wire::Question, state: &SessionState) {
        let (operations, out) = (self.node.operations.clone(), state.out.clone());
        let applier = self.node.applier.clone();
        let (manager, replied) = (self.connection.client.clone(), state.replied.clone());
        tokio::spawn(async move {
            let reply = match &request.question {
                Some(OperationRequest::CheckDocument(params)) => {
                    check::check_document(request.id, params, manager, &applier).await
                }
                Some(OperationRequest::TryDocument(params)) => {
                    check::try_document(request.id, params, manager, &applier).await
                }
                // A pod that is being replaced may lack the version's variables, and must not become its canary. Without a
                // response, the rollout waits until it has left.
                Some(OperationRequest::Prepare(_)) if operations.is_stopping() => return,
                Some(OperationRequest::Prepare(params)) => {
                    check::prepare(request.id, params, manager, &applier).await
                }
                _ => operations.reply(request).await,
            };
            let message = Some(Outbound::Answer(reply));
            // If the session has ended, the manager repeats the request in the next one.
            let _ = out.send(NodeMessage { message }).await;
            drop(out);
            replied.notify_one();
        });
    }

    fn send_file_state(
        &self,
        file: &wire::FileState,
        state: &mut SessionState,
    ) -> Result<(), SessionEndReason> {
        if state.sent_file_state.as_ref() == Some(file) {
            return Ok(());
        }
        state.sent_file_state = Some(file.clone());
        state.send(Outbound::FileState(file.clone()))
    }

    fn handle_welcome(&mut self, welcome: &wire::Welcome, state: &mut SessionState) {
        (state.term, state.confirmed_access) = (Some(welcome.term), None);
        state.counts_sample_usage = welcome.counts_sample_usage;
        self.node.spool.set_seatless(false);
        self.node.spool.inputs.lock().begin_session();
        self.node.store.clear_copied_flag();
        self.selector.update_managers(&welcome.managers);
        self.selector.on_welcome(self.address, &welcome.leader);
        self.node.save_managers(&welcome.managers);
        if let Some(membership) = self.membership.and_then(Membership::gossip) {
            membership.update_managers(&welcome.managers);
        }
        let mut address = self.address.to_owned();
        let mut relayed_by = None;
        let term = welcome.term;
        if welcome.relayed_by.is_empty() {
            tracing::info!("joined: the manager at {address} leads in term {term}");
        } else {
            tracing::info!(
                "joined: {} at {address} relays the session, because the leader at {} is out of reach; term {term}",
                welcome.relayed_by,
                welcome.leader
            );
            state.leader_to_probe = Some(welcome.leader.clone());
            address.clone_from(&welcome.leader);
            relayed_by = Some(welcome.relayed_by.clone());
        }
        self.node.status.update(|status| {
            status.connection = SessionStatus::Joined {
                address,
                term,
                relayed_by,
            }
        });
    }

    fn on_lease(
        &mut self,
        lease: &wire::Lease,
        state: &SessionState,
    ) -> Result<(), SessionEndReason> {
        let boot_ms = self.node.lease.boot_ms();
        let issued_ms = state.earliest_issue_ms(lease.heard_ms, boot_ms);
        // Reload the enrolment, because the previous lease may have changed its group.
        if let Ok(Some(enrollment)) = self.node.store.update_enrollment(|_| {}) {
            self.enrollment = enrollment;
        }
        match self.node.lease.accept(&self.enrollment, lease, issued_ms) {
            Ok(valid) => {
                let phase = *self.node.phase.borrow();
                if should_join_gossip(valid, self.membership.is_some(), phase) {
                    Err(SessionEndReason::LeaseGranted)
                } else {
                    Ok(())
                }
            }
            Err(error) => {
                tracing::error!("the lease from {} is not accepted: {error}", self.address);
                Ok(())
            }
        }
    }

    fn heartbeat(&self, state: &SessionState) -> Result<(), SessionEndReason> {
        let timeout = match state.term {
            Some(_) => HEARTBEAT_TIMEOUT,
            None => WELCOME_TIMEOUT,
        };
        if self.connection.activity.idle_time() > timeout {
            return Err(SessionEndReason::Lost(format!(
                "no word for {} s",
                timeout.as_secs()
            )));
        }
        // A new session gets a lease at once.
        let session_ms = state.started.elapsed().as_millis() as u64;
        let is_overdue = self.node.lease.is_renewal_overdue(session_ms);
        if state.term.is_some() && is_overdue && !self.is_leaving() {
            return Err(SessionEndReason::RenewalDue);
        }
        let ready = self.node.runtime.is_ready();
        let sent_ms = self.node.lease.boot_ms();
        match state.term {
            Some(_) => {
                let certificate = self.node.runtime.certificate_validity();
                let heartbeat = wire::Heartbeat {
                    ready,
                    sent_ms,
                    wall_ms: crate::clock::wall_ms(),
                    ejected_hosts: ejected_hosts(self.node.runtime.ejected_hosts()),
                    stale_names: stale_names(),
                    accept_error: krakend_gateway::accept_error().unwrap_or_default(),
                    limiter_status: self.node.limiter.status().into(),
                    gateway_certificate: certificate.map(|it| wire::CertificateValidity {
                        not_before_ms: it.not_before_ms,
                        not_after_ms: it.not_after_ms,
                    }),
                    ..Default::default()
                };
                state.send(Outbound::Heartbeat(heartbeat))
            }
            None => Ok(()),
        }
    }

    /// A node that is stopping uploads its last statistics at once.
    fn upload_wait(&self, state: &SessionState) -> Duration {
        if self.is_leaving() {
            return Duration::ZERO;
        }
        time_until_upload(crate::clock::wall_ms(), state.upload_delay_ms)
    }

    fn send_statistics(&self, state: &mut SessionState) -> Result<(), SessionEndReason> {
        let busy = state.in_flight.is_some() || state.goodbye_at.is_some();
        if busy || !self.node.lease.is_valid() || !self.upload_wait(state).is_zero() {
            return Ok(());
        }
        let Some(batch) = self.node.spool.next_batch() else {
            return Ok(());
        };
        state.in_flight = Some((batch.stream, batch.through_seq));
        if !state.counts_sample_usage {
            state.unread_usage = access::batch_usage(&batch);
        }
        let inputs = self.node.spool.inputs.lock().take_due(Instant::now());
        let batch = wire::StatisticsBatch {
            inputs: encode_inputs(&inputs).into(),
            stream: batch.stream.as_bytes().to_vec().into(),
            samples: batch.samples.into_iter().map(Into::into).collect(),
        };
        let mut messages = batch.into_messages().into_iter();
        messages.try_for_each(|message| state.send(message))
    }

    /// Sends the goodbye once the final statistics are committed or have timed out.
    fn leave_when_done(&self, state: &mut SessionState) -> Result<(), SessionEndReason> {
        let NodePhase::Leaving {
            is_permanent: for_good,
            ..
        } = *self.node.phase.borrow()
        else {
            return Ok(());
        };
        if let Some(sent_at) = state.goodbye_at {
            return if sent_at.elapsed() > FAREWELL_TIMEOUT {
                Err(SessionEndReason::Lost("no farewell came".into()))
            } else {
                Ok(())
            };
        }
        let since = *state.leaving_since.get_or_insert_with(Instant::now);
        let done = *self.node.spool.pending().borrow() == 0;
        if done || since.elapsed() > STATISTICS_TIMEOUT {
            self.flush_reports(state)?;
            state.goodbye_at = Some(Instant::now());
            self.node.sent_goodbye.store(true, Ordering::Relaxed);
            let request_samples = request_samples::archive(self.node.runtime.sampler()).into();
            state.send(Outbound::Goodbye(wire::Goodbye {
                for_good,
                request_samples,
            }))?;
        }
        Ok(())
    }
}

/// Ends the outgoing stream and waits until the manager has read it to its end. Dropping `incoming` resets the HTTP/2 stream, which
/// would discard a reply that is still queued.
async fn close_gracefully(state: SessionState, mut incoming: ManagerMessages) {
    drop(state);
    let closed = async { while let Ok(Some(_)) = incoming.try_next().await {} };
    // The next session starts whether or not the manager responds.
    let _ = tokio::time::timeout(HEARTBEAT_TIMEOUT, closed).await;
}

/// Whether to end the session and join gossip, so that the next `Hello` has the gossip address. A leaving node must not:
/// registering after its goodbye would record a false return.
fn should_join_gossip(has_lease: bool, is_member: bool, phase: NodePhase) -> bool {
    has_lease && !is_member && phase == NodePhase::Running
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_that_leaves_does_not_join_gossip_first() {
        let leaving = NodePhase::Leaving {
            deadline: Instant::now(),
            is_permanent: false,
        };
        assert!(should_join_gossip(true, false, NodePhase::Running));
        assert!(!should_join_gossip(true, true, NodePhase::Running));
        assert!(!should_join_gossip(false, false, NodePhase::Running));
        assert!(!should_join_gossip(true, false, leaving));
    }
}
