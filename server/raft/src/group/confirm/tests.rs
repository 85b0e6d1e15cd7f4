//! Tests leadership confirmation with voters whose release lacks the `Confirm` RPC.

use std::{
    convert::Infallible,
    sync::atomic::AtomicBool,
    task::{Context, Poll},
};

use futures::future::BoxFuture;
use krakend_proto::manager::manager_peer_server::ManagerPeerServer;
use tokio::net::TcpListener;
use tokio_stream::wrappers::TcpListenerStream;
use tonic::{Status, body::Body, server::NamedService, transport::Server};
use tower::Service;

use super::*;
use crate::{group::GroupConfig, network::PeerService, types::ManagerNode};

const TEST_TIMEOUT: Duration = Duration::from_secs(30);

/// A peer service that, while `is_old` is set, behaves like a release without the `Confirm` RPC.
#[derive(Clone)]
struct LegacyPeerService {
    service: ManagerPeerServer<PeerService>,
    is_old: Arc<AtomicBool>,
}

impl NamedService for LegacyPeerService {
    const NAME: &'static str = <ManagerPeerServer<PeerService> as NamedService>::NAME;
}

impl Service<http::Request<Body>> for LegacyPeerService {
    type Response = http::Response<Body>;
    type Error = Infallible;
    type Future = BoxFuture<'static, Result<Self::Response, Infallible>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: http::Request<Body>) -> Self::Future {
        if self.is_old.load(Ordering::Relaxed) && request.uri().path().ends_with("/Confirm") {
            return Box::pin(async { Ok(Status::unimplemented("").into_http()) });
        }
        Box::pin(self.service.call(request))
    }
}

async fn start(dir: &std::path::Path, is_old: &Arc<AtomicBool>) -> (Arc<GroupInner>, String) {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let address = listener.local_addr().expect("bound").to_string();
    let node = ManagerNode {
        name: address.clone(),
        raft_address: address.clone(),
        node_address: String::new(),
        http_address: String::new(),
    };
    let config = GroupConfig::new(dir.join(&address), node);
    let inner = GroupInner::open(config, None, Arc::new(|| 0)).await;
    let inner = inner.expect("opened");
    let legacy = LegacyPeerService {
        service: ManagerPeerServer::new(PeerService::new(inner.clone(), None)),
        is_old: is_old.clone(),
    };
    let server = Server::builder().add_service(legacy);
    tokio::spawn(server.serve_with_incoming(TcpListenerStream::new(listener)));
    (inner, address)
}

/// Repeats linearizable reads until the leader's `has_unsupported_voter()` equals `has_unsupported`.
async fn read_until(managers: &[Arc<GroupInner>], has_unsupported: bool) {
    let deadline = Instant::now() + TEST_TIMEOUT;
    loop {
        let leader = managers.iter().find(|it| it.is_leader());
        if let Some(leader) = leader
            && leader.linearizable(deadline).await.is_ok()
            && leader.voter_connections.has_unsupported_voter() == has_unsupported
        {
            return;
        }
        assert!(Instant::now() < deadline, "lacking: {has_unsupported}");
        rt::sleep(Duration::from_millis(10)).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_voter_that_was_upgraded_is_asked_for_its_vote() {
    let dir = tempfile::tempdir().expect("a directory");
    let is_old = Arc::new(AtomicBool::new(true));
    let (one, first) = start(dir.path(), &is_old).await;
    let (other, second) = start(dir.path(), &is_old).await;
    let peers = [first, second];
    let formed = futures::join!(one.form(&peers, 2), other.form(&peers, 2));
    formed.0.and(formed.1).expect("formed");
    let managers = [one, other];
    read_until(&managers, true).await;
    is_old.store(false, Ordering::Relaxed);
    read_until(&managers, false).await;
    for manager in managers {
        manager.stop().await;
    }
}
