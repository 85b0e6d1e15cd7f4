//! Hands a client's connection over to another protocol, after a response with status 101.

use std::sync::Arc;

use bytes::BytesMut;
use futures::future::BoxFuture;
use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio_util::sync::CancellationToken;

use crate::base::open_files::SocketGuard;

pub trait DuplexIo: AsyncRead + AsyncWrite + Send + Unpin {}

impl<S: AsyncRead + AsyncWrite + Send + Unpin> DuplexIo for S {}

pub type UpgradedStream = Box<dyn DuplexIo>;

/// A connection that has switched from HTTP to another protocol.
pub struct UpgradedConnection {
    pub stream: UpgradedStream,
    /// The bytes that were already received after the HTTP head.
    pub buffer: BytesMut,
    /// `None` for a client's connection, which its server counts.
    pub socket: Option<SocketGuard>,
}

/// Serves the connection. The token is cancelled when it must be closed.
pub(crate) type UpgradeTask =
    Box<dyn FnOnce(UpgradedConnection, CancellationToken) -> BoxFuture<'static, ()> + Send>;

/// An extension of a 101 response. Extensions must be `Clone`, so clones share the one task.
#[derive(Clone)]
pub struct OnUpgrade(Arc<Mutex<Option<UpgradeTask>>>);

impl OnUpgrade {
    pub fn new(
        task: impl FnOnce(UpgradedConnection, CancellationToken) -> BoxFuture<'static, ()>
        + Send
        + 'static,
    ) -> Self {
        Self(Arc::new(Mutex::new(Some(Box::new(task)))))
    }

    /// Keeps `guard` alive until the connection has been served.
    pub(crate) fn hold(&self, guard: impl Send + 'static) {
        let mut slot = self.0.lock();
        let Some(task) = slot.take() else { return };
        *slot = Some(Box::new(move |connection, closing| {
            Box::pin(async move {
                let _guard = guard;
                task(connection, closing).await;
            })
        }));
    }

    pub(crate) fn into_task(self) -> Option<UpgradeTask> {
        self.0.lock().take()
    }
}
