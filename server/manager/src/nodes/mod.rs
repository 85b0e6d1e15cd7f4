//! The node service on 7000/tcp: enrolment, sessions, downloads.

mod access_reports;
mod access_sender;
mod access_status;
mod address_change;
mod candidates;
mod certificates;
mod document_cache;
mod downloads;
mod duplicate_id;
mod enroll;
mod goodbye;
mod join_secret;
mod labels;
mod lease;
mod limited_clients;
mod limiter_peers;
mod live_statistics;
mod node_relay;
mod operations;
mod orders;
mod pending_usage;
mod profiles;
mod refused_nodes;
mod registration;
mod rejections;
mod removed_endpoints;
mod request_queue;
mod request_search;
mod rollouts;
mod rpc;
mod sample_archives;
mod seat_queue;
mod seat_waiters;
mod serving;
mod session;
mod session_messages;
mod session_registry;
mod state_sender;
mod statistics;
mod trials;
mod upload_schedule;
mod usage_cursors;

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use anyhow::Context;
use futures::{StreamExt, stream::BoxStream};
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
    epoch::NewestAppliedOrder, provision::Provisioner, rate_limit::RateLimiter,
    settings::ManagerConfig, trust::CredentialStore, watch::TopicWatch,
};
use certificates::NodeCaller;

pub use access_reports::{access_command, expire_confirmations};
pub use access_status::{AccessQuery, handle_relayed_query as handle_access_query, query_access};
pub use candidates::{check_with_krakend, handle_relayed_check as handle_candidate_check};
pub use node_relay::install_relay_handler;
pub use orders::{PrepareError, has_unenforced_features, prepare};
pub use rejections::RejectionReporter;
pub use request_search::{
    FleetSearch, FleetSearchResult, SampleOrigin, handle_relayed_search as handle_request_search,
    search_requests,
};
pub use rpc::{call_node, handle_relayed};
pub use seat_waiters::SeatWaiter;
#[cfg(test)]
pub use seat_waiters::WaiterRefusal;
pub use session_registry::{DuplicateNodeId, SessionRegistry};
pub use trials::{Trial, handle_relayed_trial, run_trial};

const MAX_MESSAGE_BYTES: usize = 4 << 20;
const MAX_DOCUMENT_BYTES: usize = 64 << 20;
/// The HTTP/2 keepalive interval and timeout. A connection to a dead peer closes after twice this time.
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(60);
/// The timeout of a state lookup. It is shorter than the node's own request timeout.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(5);
const SAMPLE_EXPIRY_INTERVAL: Duration = Duration::from_secs(60);

/// The shared dependencies of the node service.
pub struct NodeServiceContext {
    pub settings: Arc<ManagerConfig>,
    pub group: GroupHandle,
    pub trust: Arc<CredentialStore>,
    pub sessions: Arc<SessionRegistry>,
    pub watch: Arc<TopicWatch>,
    pub newest_applied: NewestAppliedOrder,
    /// Separate from the API's rate limiter, so that nodes that keep retrying a wrong join token do not lock out operators.
    pub join_limiter: RateLimiter,
    pub rejections: RejectionReporter,
    pub provision: Arc<Provisioner>,
    pub stop: CancellationToken,
}

/// Serves the node port until the manager stops.
pub async fn serve(context: Arc<NodeServiceContext>, listener: TcpListener) -> anyhow::Result<()> {
    let stop = context.stop.clone();
    tokio::spawn(
        stop.clone()
            .run_until_cancelled_owned(expire_samples(context.sessions.clone())),
    );
    // Sessions send a final message at shutdown, so the manager's stop token must not cut their connections.
    let incoming = accept(
        listener,
        context.trust.node_tls().clone(),
        "the nodes' port",
        CancellationToken::new(),
    );
    let service = NodeServiceServer::new(NodeGrpcService { context })
        .max_decoding_message_size(MAX_MESSAGE_BYTES);
    Server::builder()
        .http2_keepalive_interval(Some(KEEPALIVE_INTERVAL))
        .http2_keepalive_timeout(Some(KEEPALIVE_INTERVAL))
        .add_service(service)
        .serve_with_incoming_shutdown(incoming, stop.cancelled_owned())
        .await
        .context("the node port failed")
}

async fn expire_samples(sessions: Arc<SessionRegistry>) {
    loop {
        tokio::time::sleep(SAMPLE_EXPIRY_INTERVAL).await;
        sessions.sample_archives.expire(crate::clock::now_ms());
    }
}

/// Builds a heartbeat message. Nodes of 0.4.0 read its feature level.
fn heartbeat(context: &NodeServiceContext) -> wire::Heartbeat {
    wire::Heartbeat {
        ready: true,
        sent_ms: 0,
        feature_level: context.group.inspect(|state| state.meta().feature_level),
        ..wire::Heartbeat::default()
    }
}

/// Looks in the local state first, then with a linearizable read, because the item may have just been created through another
/// manager.
async fn find_in_state<T>(
    context: &NodeServiceContext,
    timeout: Duration,
    lookup: impl Fn(&ClusterState) -> Option<T>,
) -> Result<Option<T>, Status> {
    if let Some(found) = context.group.inspect(&lookup) {
        return Ok(Some(found));
    }
    let newest = context.group.linearizable(Instant::now() + timeout).await;
    let newest = newest.map_err(|error| Status::unavailable(error.to_string()))?;
    Ok(lookup(&newest.state))
}

struct NodeGrpcService {
    context: Arc<NodeServiceContext>,
}

#[tonic::async_trait]
impl NodeService for NodeGrpcService {
    type SessionStream = BoxStream<'static, Result<wire::ManagerMessage, Status>>;
    type RelayedSessionStream = node_relay::FrameStream;
    type DownloadStream = downloads::ChunkStream;

    async fn enroll(
        &self,
        request: Request<wire::EnrollRequest>,
    ) -> Result<Response<wire::EnrollResponse>, Status> {
        let peer = request.remote_addr().map(|peer| peer.ip());
        let enrolled = enroll::enroll(&self.context, peer, request.into_inner()).await;
        rejections::report_if_denied(&self.context, peer, enrolled)
            .await
            .map(Response::new)
    }

    async fn discover(
        &self,
        request: Request<wire::DiscoverRequest>,
    ) -> Result<Response<wire::DiscoverResponse>, Status> {
        join_secret::discover(&self.context, &request.get_ref().nonce).map(Response::new)
    }

    async fn report_unknown_secret(
        &self,
        request: Request<wire::UnknownSecret>,
    ) -> Result<Response<wire::UnknownSecret>, Status> {
        let peer = request.remote_addr().map(|peer| peer.ip());
        rejections::report(&self.context, peer, join_secret::UNKNOWN_SECRET).await;
        Ok(Response::new(wire::UnknownSecret {}))
    }

    async fn enroll_manager(
        &self,
        request: Request<wire::EnrollManagerRequest>,
    ) -> Result<Response<wire::EnrollManagerResponse>, Status> {
        let peer = request.remote_addr().map(|peer| peer.ip());
        let enrolled = enroll::enroll_manager(&self.context, peer, request.into_inner()).await;
        rejections::report_if_denied(&self.context, peer, enrolled)
            .await
            .map(Response::new)
    }

    async fn session(
        &self,
        request: Request<Streaming<wire::NodeMessage>>,
    ) -> Result<Response<Self::SessionStream>, Status> {
        let caller = NodeCaller::of(&request)?;
        session::open(self.context.clone(), &caller, request.into_inner().boxed())
            .map(Response::new)
    }

    async fn relayed_session(
        &self,
        request: Request<Streaming<wire::Frame>>,
    ) -> Result<Response<Self::RelayedSessionStream>, Status> {
        let caller = NodeCaller::of(&request)?;
        let frames = request.into_inner().boxed();
        node_relay::session(&self.context, caller, frames)
            .await
            .map(Response::new)
    }

    async fn renew(
        &self,
        request: Request<wire::RenewRequest>,
    ) -> Result<Response<wire::RenewResponse>, Status> {
        let caller = NodeCaller::of(&request)?;
        let identity = certificates::authenticated_node_allow_expired(&self.context, &caller)?;
        certificates::renew(&self.context, &identity, request.get_ref())
            .await
            .map(Response::new)
    }

    async fn download(
        &self,
        request: Request<wire::DownloadRequest>,
    ) -> Result<Response<Self::DownloadStream>, Status> {
        let caller = NodeCaller::of(&request)?;
        let identity = certificates::authenticated_node(&self.context, &caller)?;
        if let Some(chunks) = node_relay::download(&self.context, &caller, request.get_ref()).await
        {
            return Ok(Response::new(chunks));
        }
        downloads::download(&self.context, &identity, request.get_ref())
            .await
            .map(Response::new)
    }
}
