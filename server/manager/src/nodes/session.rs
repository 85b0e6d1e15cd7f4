//! One node's life with the leader.

use std::{
    net::SocketAddr,
    sync::Arc,
    time::{Duration, Instant},
};

use futures::Stream;
use krakend_domain::{
    Command, Digest, NodeCapability, NodeCertificate, NodeId, NodeLabels, NodeProfile, WatchTopic,
};
use krakend_proto::{
    digest_from, node as wire,
    node::{manager_message::Message as Out, node_message::Message as In},
    uuid_from,
};
use krakend_raft::ProposeError;
use krakend_redact::without_secrets;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tokio_util::sync::CancellationToken;
use tonic::{Status, Streaming};

use super::{
    NodePort,
    certified::{Certified, is_due, record as record_certificate, trust},
    enroll::{gossip_keys, managers},
    goodbye, labels,
    lease::Leases,
    operate,
    orders::Standing,
    profiles,
    questions::Questions,
    registration::{Admission, expect_registered, register},
    serving::ServingOffer,
    sessions::{Place, SessionGuard, SessionInfo},
    statistics::Statistics,
    turns,
    waiting::{self, Kept},
};
use crate::propose::propose;

pub(super) const HEARTBEAT: Duration = Duration::from_secs(1);
const HELLO_WITHIN: Duration = Duration::from_secs(5);
pub(super) const MAX_TEXT: usize = 4_000;

fn message(message: Out) -> wire::ManagerMessage {
    wire::ManagerMessage {
        message: Some(message),
    }
}

/// Messages to one node that wait to be sent.
const OUTGOING: usize = 64;

pub(super) type Outgoing = mpsc::Sender<Result<wire::ManagerMessage, Status>>;

/// The manager's side of a session, as the stream of what it says. It ends when the node hangs up.
pub fn run(
    port: Arc<NodePort>,
    certified: Certified,
    messages: Streaming<wire::NodeMessage>,
) -> impl Stream<Item = Result<wire::ManagerMessage, Status>> {
    let (out, answers) = mpsc::channel(OUTGOING);
    tokio::spawn(async move {
        let node_id = certified.node_id;
        if let Err(status) = drive(&port, certified, messages, &out).await {
            tracing::debug!(
                "the session of {} ended: {status}",
                node_id.to_prefixed_string()
            );
            let _ = out.send(Err(status)).await;
        }
    });
    ReceiverStream::new(answers)
}

pub(super) async fn say(out: &Outgoing, text: Out) -> Result<(), Status> {
    out.send(Ok(message(text)))
        .await
        .map_err(|_| Status::cancelled("the node hung up"))
}

async fn drive(
    port: &NodePort,
    certified: Certified,
    mut messages: Streaming<wire::NodeMessage>,
    out: &Outgoing,
) -> Result<(), Status> {
    let leadership = *port.group.leadership().borrow();
    let has_leader = port.group.stale().leader.is_some();
    if !leadership.is_me && has_leader {
        return say(out, redirect(port)).await;
    }
    let (node_id, fleet) = (certified.node_id, certified.fleet.clone());
    let hello = first_message(&mut messages).await?;
    let mut offer = ServingOffer::new(node_id, fleet.clone(), &hello);
    if !has_leader {
        offer.start_without_leader(port, out).await?;
    }
    if !leadership.is_me {
        return say(out, redirect(port)).await;
    }
    let kept = waiting::for_seat(port, &certified, &mut offer, &mut messages, out).await;
    if kept.is_err() {
        port.sessions.hung_up(node_id);
    }
    if let Kept::AskAnew = kept? {
        return say(out, waiting::ask_anew(port)).await;
    }
    if let Ok(run) = uuid_from("run_id", &hello.run_id) {
        turns::wait(port, node_id, run, &mut messages, out).await?;
    }
    let admission = match hello.said_goodbye {
        true => goodbye::unanswered(port, node_id).await?,
        false => register(port, leadership.term, (node_id, fleet), &hello).await?,
    };
    let (epoch, until_ms) = match admission {
        Admission::Admitted { epoch, until_ms } => (epoch, until_ms),
        Admission::Ended(word) => return say(out, word).await,
        Admission::NoSeat(refusal) => {
            offer.update_waiter(port, out).await?;
            return say(out, Out::Refused(refusal)).await;
        }
    };
    crate::epoch::compare(
        &port.group,
        &port.newest_obeyed,
        node_id,
        hello.applied.as_ref(),
    );
    watch_for_twins(port, node_id, &hello, certified.peer);
    let cancel = CancellationToken::new();
    let profile = profiles::of(&hello);
    let info = SessionInfo {
        ready: hello.ready,
        checks_documents: hello.checks_documents,
        prepares: hello.prepares,
        foreign_epoch: port
            .group
            .inspect(|state| crate::epoch::foreign_epoch(state, &hello)),
        capabilities: NodeCapability::ALL
            .map(|it| profile.capabilities.contains(it.name()).then_some(it)),
    };
    let (guard, questions) = port.sessions.begin(node_id, info, cancel.clone());
    guard.said(hello.sent_ms);
    let labels = labels::of(&hello);
    let welcome = wire::Welcome {
        manager_id: port.group.identity().manager_id.to_string(),
        term: leadership.term,
        epoch,
        managers: managers(port),
    };
    say(out, Out::Welcome(welcome)).await?;
    record_certificate(port, node_id, certified.certificate).await?;
    super::certified::metrics_address(port, node_id, &hello.metrics_address).await;
    if let Some(applied) = hello.applied {
        acknowledge(port, node_id, applied).await?;
    }
    let node = SessionNode {
        node_id,
        certificate: certified.certificate,
        labels,
        profile,
    };
    let leases = Leases::new(node_id, until_ms);
    let talk = talk(port, node, messages, out, (&guard, questions, leases));
    tokio::select! {
        over = talk => over,
        () = cancel.cancelled() => Err(Status::aborted("the node opened a newer session")),
        () = port.stop.cancelled() => Err(Status::unavailable("this manager is stopping")),
    }
}

/// A cloned machine has the same id, store and certificate; its process is another.
fn watch_for_twins(port: &NodePort, node: NodeId, hello: &wire::Hello, peer: Option<SocketAddr>) {
    let Ok(run) = uuid_from("run_id", &hello.run_id) else {
        return;
    };
    let gateway = short(&hello.gateway_address, 255);
    if port.sessions.note_run(node, run, &Place { gateway, peer })
        && let Some(twins) = port.sessions.twins_of(node)
    {
        let (node, [newest, other]) = (node.to_prefixed_string(), twins.addresses);
        tracing::warn!(
            "two processes hold sessions as {node} in turn, at {newest} and at {other}: was a machine cloned?"
        );
    }
}

/// The node at the other end of a session.
struct SessionNode {
    node_id: NodeId,
    certificate: NodeCertificate,
    labels: NodeLabels,
    profile: NodeProfile,
}

/// Everything after the welcome: orders as they come to stand, answers to what the node says.
async fn talk(
    port: &NodePort,
    node: SessionNode,
    mut messages: Streaming<wire::NodeMessage>,
    out: &Outgoing,
    (guard, mut questions, mut leases): (&SessionGuard<'_>, Questions, Leases),
) -> Result<(), Status> {
    let SessionNode {
        node_id,
        certificate,
        labels,
        mut profile,
    } = node;
    // With thousands of nodes not every entry may wake every session. What else an order depends on, its fleet above
    // all, is looked at with the next heartbeat.
    let mut fleets = port.watch.receiver(WatchTopic::Fleets);
    let mut versions = port.watch.receiver(WatchTopic::Versions);
    let mut license = port.watch.receiver(WatchTopic::License);
    let mut drains = port.watch.drains();
    let mut leader = port.group.leadership();
    let mut heartbeat = tokio::time::interval(HEARTBEAT);
    let mut sent = None;
    let mut ring = port.trust.changes();
    let mut told: Option<Instant> = None;
    let mut keys_told = 0;
    let mut drain_told = None;
    let mut statistics = Statistics::new(node_id);
    loop {
        if !leader.borrow_and_update().is_me {
            return say(out, redirect(port)).await;
        }
        let changed = ring.has_changed().unwrap_or(false);
        let repeat = told.is_some_and(|at| at.elapsed() > repeat_after(port));
        if told.is_none() || changed || (repeat && is_due(port, &certificate)) {
            ring.mark_unchanged();
            told = Some(Instant::now());
            say(out, Out::Trust(trust(port, &certificate))).await?;
            keys_told = u64::MAX;
            leases.key_changed();
        }
        // After the keys that it is verified with.
        if let Some(lease) = leases.next(port, guard.last_said()).await? {
            say(out, Out::Lease(lease)).await?;
        }
        if keys_told != port.group.stale().state.keyring().revision {
            let keys = gossip_keys(port);
            keys_told = keys.revision;
            say(out, Out::GossipKeys(keys)).await?;
        }
        let drain = operate::drain(port, node_id);
        if drain_told != Some(drain) {
            drain_told = Some(drain);
            say(out, Out::Drain(drain)).await?;
        }
        let order = port.group.inspect(|state| Standing::of(state, node_id));
        if let Some(order) = order.filter(|order| sent != Some(order.key())) {
            sent = Some(order.key());
            if let Some(refusal) = order.beyond(port, &guard.announced).await {
                acknowledge(port, node_id, refusal).await?;
                continue;
            }
            match order.on_the_wire(port).await {
                Ok(desired) => say(out, Out::Desired(desired)).await?,
                Err(error) => {
                    tracing::error!(
                        "cannot read the version for {}: {error}",
                        node_id.to_prefixed_string()
                    )
                }
            }
        }
        tokio::select! {
            _ = leader.changed() => {}
            _ = fleets.changed() => {}
            _ = versions.changed() => {}
            _ = license.changed() => {}
            _ = drains.changed() => {}
            _ = ring.changed() => ring.mark_changed(),
            question = questions.next() => say(out, Out::Question(question)).await?,
            _ = heartbeat.tick() => {
                expect_registered(port, node_id)?;
                labels::record(port, node_id, &labels).await;
                profiles::record(port, node_id, &profile).await;
                let beat = super::heartbeat(port);
                say(out, Out::Heartbeat(beat)).await?;
                if let Some(taken) = statistics.try_again(port).await? {
                    say(out, taken).await?;
                }
            }
            incoming = messages.message() => {
                let Some(incoming) = incoming? else { return Ok(()) };
                let Some(incoming) = incoming.message else { continue };
                if let In::CertificateKept(kept) = &incoming {
                    if let Some(newer) = super::certified::kept(port, node_id, &kept.certificate_pem) {
                        record_certificate(port, node_id, newer).await?;
                        // Downloads are judged by this connection's certificate, which will expire or lose its authority.
                        return say(out, waiting::ask_anew(port)).await;
                    }
                    continue;
                }
                if let In::Answer(answer) = incoming {
                    guard.heard(None);
                    questions.answered(answer);
                    continue;
                }
                if let In::Statistics(batch) = incoming {
                    guard.heard(None);
                    if let Some(taken) = statistics.take(port, batch).await? {
                        say(out, taken).await?;
                    }
                    continue;
                }
                if let In::Goodbye(said) = incoming {
                    goodbye::leave(port, node_id, leases.until_ms(), said.for_good).await?;
                    return say(out, Out::Farewell(wire::Farewell {})).await;
                }
                if let In::Heartbeat(beat) = &incoming {
                    profile.ejected_hosts = profiles::ejected_hosts(beat);
                }
                handle(port, node_id, guard, incoming).await?;
            }
        }
    }
}

/// A node that has not fetched a certificate which is due is told again.
fn repeat_after(port: &NodePort) -> Duration {
    Duration::from_millis(port.trust.life.lifetime_ms / 12).min(Duration::from_secs(600))
}

pub(super) fn redirect(port: &NodePort) -> Out {
    let leader = port.group.leadership().borrow().leader;
    let members = port.group.status().members;
    let leader = members
        .into_iter()
        .find(|member| {
            Some(member.id) == leader && leader != Some(port.group.identity().manager_id)
        })
        .map(|member| member.node.node_address);
    Out::Redirect(wire::Redirect {
        leader: leader.unwrap_or_default(),
        managers: managers(port),
    })
}

async fn first_message(messages: &mut Streaming<wire::NodeMessage>) -> Result<wire::Hello, Status> {
    let first = tokio::time::timeout(HELLO_WITHIN, messages.message())
        .await
        .map_err(|_| Status::deadline_exceeded("no Hello came"))??;
    match first.and_then(|first| first.message) {
        Some(In::Hello(hello)) => Ok(hello),
        _ => Err(Status::invalid_argument("a session begins with Hello")),
    }
}

pub(super) fn short(text: &str, limit: usize) -> String {
    text.chars()
        .filter(|c| !c.is_control())
        .take(limit)
        .collect()
}

async fn handle(
    port: &NodePort,
    node_id: NodeId,
    guard: &SessionGuard<'_>,
    incoming: In,
) -> Result<(), Status> {
    match incoming {
        In::Heartbeat(heartbeat) => {
            guard.heard(Some(heartbeat.ready));
            guard.said(heartbeat.sent_ms);
            Ok(())
        }
        In::Acknowledgement(acknowledgement) => {
            guard.heard(None);
            acknowledge(port, node_id, acknowledgement).await
        }
        In::FileState(file) => {
            guard.heard(None);
            operate::file_state(port, node_id, &file).await
        }
        In::KeyringHeld(held) => {
            guard.heard(None);
            operate::keyring_held(port, node_id, held.revision).await
        }
        // The others are handled before.
        _ => Err(Status::invalid_argument("a session has one Hello")),
    }
}

async fn acknowledge(
    port: &NodePort,
    node_id: NodeId,
    said: wire::Acknowledgement,
) -> Result<(), Status> {
    let digest = |field, bytes: &[u8]| -> Result<Digest, Status> {
        digest_from(field, bytes).map_err(|error| Status::invalid_argument(error.to_string()))
    };
    if said.number == 0 {
        return Ok(());
    }
    let refused = !said.refusal.is_empty();
    let command = Command::AcknowledgeVersion {
        node_id,
        epoch: said.epoch,
        generation: said.generation,
        number: said.number,
        digest: digest("digest", &said.digest)?,
        rendered: match refused {
            true => Digest([0; 32]),
            false => digest("rendered_digest", &said.rendered_digest)?,
        },
        // The gateway's own words may quote an address with its password, and everybody reads them.
        refusal: refused.then(|| {
            let text = without_secrets(&said.refusal);
            text.chars().take(MAX_TEXT).collect()
        }),
    };
    match propose(&port.group, command).await {
        Ok(_) => Ok(()),
        // An older order's acknowledgement tells nothing new.
        Err(ProposeError::Rejected { .. }) => Ok(()),
        Err(error) => Err(Status::unavailable(error.to_string())),
    }
}
