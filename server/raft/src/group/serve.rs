//! Runs the gRPC server for the other managers.

use std::{
    future::{Future, poll_fn},
    pin::pin,
    sync::Arc,
    time::Duration,
};

use krakend_proto::{
    manager::manager_peer_server::ManagerPeerServer,
    tls::{CancellableStream, accept},
};
use tokio::{net::TcpListener, runtime::Handle};
use tokio_stream::{StreamExt, wrappers::TcpListenerStream};
use tokio_util::sync::CancellationToken;
use tonic::transport::Server;

use super::GroupInner;
use crate::{
    error::ServeError,
    network::{MAX_MESSAGE_BYTES, PeerCertVerifier, PeerService},
};

/// Interval and timeout of HTTP/2 pings. A connection whose peer vanished silently is closed after twice this time.
const KEEP_ALIVE_INTERVAL: Duration = Duration::from_secs(60);

pub(super) fn service(
    inner: &Arc<GroupInner>,
    verify: Option<PeerCertVerifier>,
) -> ManagerPeerServer<PeerService> {
    ManagerPeerServer::new(PeerService::new(inner.clone(), verify))
        .max_decoding_message_size(MAX_MESSAGE_BYTES)
        .max_encoding_message_size(MAX_MESSAGE_BYTES)
}

pub(super) async fn serve(
    inner: &Arc<GroupInner>,
    listener: TcpListener,
    verify: Option<PeerCertVerifier>,
    shutdown: impl Future<Output = ()> + Send,
) -> Result<(), ServeError> {
    let stop = CancellationToken::new();
    // Close connections instead of draining them, because append streams stay open for as long as the peer runs.
    let _close_guard = stop.clone().drop_guard();
    let mut server = Server::builder()
        .http2_keepalive_interval(Some(KEEP_ALIVE_INTERVAL))
        .http2_keepalive_timeout(Some(KEEP_ALIVE_INTERVAL));
    let router = server.add_service(service(inner, verify));
    let Some(tls) = inner.tls.clone() else {
        let incoming = TcpListenerStream::new(listener).map(move |io| {
            // tonic's `tcp_nodelay` setting does not apply to connections that were accepted externally.
            let io = io.and_then(|io| io.set_nodelay(true).map(|()| io))?;
            Ok::<_, std::io::Error>(CancellableStream::new(io, stop.child_token()))
        });
        let server_future = router.serve_with_incoming(incoming);
        return run_until(
            in_runtime(inner.runtime_handle.clone(), server_future),
            shutdown,
        )
        .await;
    };
    let incoming = {
        let _entered = inner.runtime_handle.as_ref().map(Handle::enter);
        accept(listener, tls, "the managers' port", stop)
    };
    let server_future = router.serve_with_incoming(incoming);
    run_until(
        in_runtime(inner.runtime_handle.clone(), server_future),
        shutdown,
    )
    .await
}

async fn run_until(
    server_future: impl Future<Output = Result<(), tonic::transport::Error>>,
    shutdown: impl Future<Output = ()> + Send,
) -> Result<(), ServeError> {
    tokio::select! {
        () = shutdown => Ok(()),
        server_future = server_future => server_future.map_err(|error| ServeError::Transport(error.to_string())),
    }
}

/// Makes the tasks that `future` spawns, mainly connections, run on `runtime`. Raft's messages then need no hop through another
/// thread, and API load cannot delay them.
async fn in_runtime<F: Future>(runtime: Option<Handle>, future: F) -> F::Output {
    let mut future = pin!(future);
    poll_fn(|context| {
        let _entered = runtime.as_ref().map(Handle::enter);
        future.as_mut().poll(context)
    })
    .await
}
