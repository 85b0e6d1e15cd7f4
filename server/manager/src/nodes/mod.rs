//! The node service on 7000/tcp: enrolment, sessions, downloads.

mod ask;
mod candidates;
mod certified;
mod documents;
mod enroll;
mod goodbye;
mod join_secret;
mod labels;
mod last_minutes;
mod lease;
mod moves;
mod operate;
mod orders;
mod profiles;
mod questions;
mod refusals;
mod registration;
mod rollouts;
mod seat_waiters;
mod serving;
mod session;
mod sessions;
mod statistics;
mod turns;
mod waiting;

use std::{
    pin::Pin,
    sync::Arc,
    time::{Duration, Instant},
};

use anyhow::Context;
use bytes::Bytes;
use futures::Stream;
use krakend_domain::ClusterState;
use krakend_proto::{
    node as wire,
    node::node_service_server::{NodeService, NodeServiceServer},
    tls::accept,
};
use krakend_raft::GroupHandle;
use tokio::net::TcpListener;
use tokio_util::sync::CancellationToken;
use tonic::{Request, Response, Status, Streaming, transport::Server};

use crate::{
    epoch::NewestObeyed, limits::Limits, provision::Provision, settings::Settings, trust::Trust,
    watch::Watch,
};
use certified::Unfit;

pub use ask::{answer_relayed, ask_node};
pub use candidates::{answer as answer_candidate, heard};
pub use orders::prepare;
pub use profiles::required_capabilities;
pub use refusals::RefusalReporter;
pub use seat_waiters::SeatWaiter;
pub use sessions::{Sessions, Twins};

const MAX_MESSAGE_BYTES: usize = 4 << 20;
const CHUNK_BYTES: usize = 256 << 10;
const MAX_DOCUMENT_BYTES: usize = 64 << 20;
/// A connection whose other end is gone without a word ends after twice that.
const STILL_THERE_EVERY: Duration = Duration::from_secs(60);
/// Less than a node waits for its answer.
const FIND_WITHIN: Duration = Duration::from_secs(5);

/// What the service for nodes works with.
pub struct NodePort {
    pub settings: Arc<Settings>,
    pub group: GroupHandle,
    pub trust: Arc<Trust>,
    pub sessions: Arc<Sessions>,
    pub watch: Arc<Watch>,
    pub newest_obeyed: NewestObeyed,
    /// Apart from the API's limits: nodes that show a wrong join token again and again keep no person out.
    pub joining: Limits,
    pub refusals: RefusalReporter,
    pub provision: Arc<Provision>,
    pub stop: CancellationToken,
}

/// Serves the node port until the manager stops.
pub async fn serve(port: Arc<NodePort>, listener: TcpListener) -> anyhow::Result<()> {
    let stop = port.stop.clone();
    // Sessions end with a word, so their connections are not cut with the manager.
    let incoming = accept(
        listener,
        port.trust.nodes().clone(),
        "the nodes' port",
        CancellationToken::new(),
    );
    let service =
        NodeServiceServer::new(Service { port }).max_decoding_message_size(MAX_MESSAGE_BYTES);
    Server::builder()
        .http2_keepalive_interval(Some(STILL_THERE_EVERY))
        .http2_keepalive_timeout(Some(STILL_THERE_EVERY))
        .add_service(service)
        .serve_with_incoming_shutdown(incoming, stop.cancelled_owned())
        .await
        .context("the node port failed")
}

/// A sign of life. Nodes of the first release ask for the level.
fn heartbeat(port: &NodePort) -> wire::Heartbeat {
    wire::Heartbeat {
        ready: true,
        sent_ms: 0,
        feature_level: port.group.stale().state.meta().feature_level,
        ejected_hosts: Vec::new(),
    }
}

/// Looks in this manager's state, then in the group's newest: another manager may have made the thing a moment ago.
async fn find<T>(
    port: &NodePort,
    within: Duration,
    look: impl Fn(&ClusterState) -> Option<T>,
) -> Result<Option<T>, Status> {
    if let Some(found) = port.group.inspect(&look) {
        return Ok(Some(found));
    }
    let newest = port.group.linearizable(Instant::now() + within).await;
    let newest = newest.map_err(|error| Status::unavailable(error.to_string()))?;
    Ok(look(&newest.state))
}

struct Service {
    port: Arc<NodePort>,
}

type Outgoing<T> = Pin<Box<dyn Stream<Item = Result<T, Status>> + Send>>;

#[tonic::async_trait]
impl NodeService for Service {
    type SessionStream = Outgoing<wire::ManagerMessage>;
    type DownloadStream = Outgoing<wire::DocumentChunk>;

    async fn enroll(
        &self,
        request: Request<wire::EnrollRequest>,
    ) -> Result<Response<wire::EnrollResponse>, Status> {
        let peer = request.remote_addr().map(|peer| peer.ip());
        let enrolled = enroll::enroll(&self.port, peer, request.into_inner()).await;
        refusals::reported(&self.port, peer, enrolled)
            .await
            .map(Response::new)
    }

    async fn discover(
        &self,
        request: Request<wire::DiscoverRequest>,
    ) -> Result<Response<wire::DiscoverResponse>, Status> {
        join_secret::discover(&self.port, &request.get_ref().nonce).map(Response::new)
    }

    async fn report_unknown_secret(
        &self,
        request: Request<wire::UnknownSecret>,
    ) -> Result<Response<wire::UnknownSecret>, Status> {
        let peer = request.remote_addr().map(|peer| peer.ip());
        refusals::report(&self.port, peer, join_secret::UNKNOWN_SECRET).await;
        Ok(Response::new(wire::UnknownSecret {}))
    }

    async fn enroll_manager(
        &self,
        request: Request<wire::EnrollManagerRequest>,
    ) -> Result<Response<wire::EnrollManagerResponse>, Status> {
        let peer = request.remote_addr().map(|peer| peer.ip());
        let enrolled = enroll::enroll_manager(&self.port, peer, request.into_inner()).await;
        refusals::reported(&self.port, peer, enrolled)
            .await
            .map(Response::new)
    }

    async fn session(
        &self,
        request: Request<Streaming<wire::NodeMessage>>,
    ) -> Result<Response<Self::SessionStream>, Status> {
        let certified = match certified::certified(&self.port, &request) {
            Ok(certified) => certified,
            Err(Unfit::Status(status)) => return Err(status),
            Err(Unfit::Refused(refused)) => {
                tracing::warn!(peer = ?request.remote_addr(), "refused a node: {}", refused.message);
                let message = Some(wire::manager_message::Message::Refused(refused));
                let last = futures::stream::iter([Ok(wire::ManagerMessage { message })]);
                return Ok(Response::new(Box::pin(last)));
            }
        };
        let messages = request.into_inner();
        let stream = session::run(self.port.clone(), certified, messages);
        Ok(Response::new(Box::pin(stream)))
    }

    async fn renew(
        &self,
        request: Request<wire::RenewRequest>,
    ) -> Result<Response<wire::RenewResponse>, Status> {
        let certified = certified::certified_once(&self.port, &request)?;
        certified::renew(&self.port, &certified, request.get_ref())
            .await
            .map(Response::new)
    }

    async fn download(
        &self,
        request: Request<wire::DownloadRequest>,
    ) -> Result<Response<Self::DownloadStream>, Status> {
        let certified = certified::certified(&self.port, &request)?;
        let node_id = certified.node_id;
        let digest = krakend_proto::digest_from("digest", &request.get_ref().digest)
            .map_err(|error| Status::invalid_argument(error.to_string()))?;
        if let Some(body) = candidates::download(&self.port, node_id, &digest) {
            return Ok(Response::new(in_chunks(body)));
        }
        // A node without a seat has no record.
        let fleet = self
            .port
            .group
            .inspect(|state| state.node(node_id).map(|node| node.fleet.clone()));
        let fleet = fleet.unwrap_or(certified.fleet);
        // A node that asks for a file has the document that names it, so this manager has the file, too.
        if let Some(file) = (self.port.group).inspect(|state| state.file(&fleet, &digest).cloned())
        {
            let file = self
                .port
                .sessions
                .rollouts
                .documents
                .file(digest, &file)
                .await;
            let file =
                file.map_err(|error| Status::data_loss(format!("file {digest}: {error}")))?;
            return Ok(Response::new(in_chunks(file.body)));
        }
        let version = find(&self.port, FIND_WITHIN, |state| {
            state.version_by_digest(&fleet, &digest).cloned()
        });
        let version = version
            .await?
            .ok_or_else(|| Status::not_found(format!("fleet {fleet} has no version {digest}")))?;
        if !version.has_document() {
            let text = format!("the document of version {} was dropped", version.number);
            return Err(Status::not_found(text));
        }
        let document = self.port.sessions.rollouts.documents.get(&version).await;
        let document = document
            .map_err(|error| Status::data_loss(format!("version {}: {error}", version.number)))?;
        Ok(Response::new(in_chunks(document.body)))
    }
}

fn in_chunks(body: Bytes) -> Outgoing<wire::DocumentChunk> {
    let chunks = (0..body.len()).step_by(CHUNK_BYTES).map(move |at| {
        let data = body.slice(at..body.len().min(at + CHUNK_BYTES));
        Ok(wire::DocumentChunk { data })
    });
    Box::pin(futures::stream::iter(chunks))
}
