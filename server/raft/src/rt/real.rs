//! The production runtime: tokio and the operating system.

use std::{future::Future, io};

use tokio::{
    net::TcpStream,
    time::{Timeout, timeout_at as tokio_timeout_at},
};
use uuid::Uuid;

/// The async runtime for openraft's tasks.
pub(crate) use openraft::impls::TokioRuntime as Runtime;
pub(crate) use std::time::Instant;
pub(crate) use tokio::{
    fs::File,
    spawn,
    task::{spawn_blocking, yield_now},
    time::{interval, sleep, timeout},
};

pub(crate) fn timeout_at<F: Future>(deadline: Instant, future: F) -> Timeout<F> {
    tokio_timeout_at(deadline.into(), future)
}

/// Returns a new random id.
pub(crate) fn new_id() -> Uuid {
    Uuid::new_v4()
}

/// Checks that `address` accepts TCP connections.
pub(crate) async fn dial(address: &str) -> io::Result<()> {
    TcpStream::connect(address).await.map(drop)
}

/// Runs long work on a detached thread.
pub(crate) fn spawn_thread(name: &str, work: impl FnOnce() + Send + 'static) -> io::Result<()> {
    let thread = std::thread::Builder::new().name(name.into());
    thread.spawn(work).map(drop)
}

/// Runs long, non-urgent work on a low-priority thread, and awaits its result.
pub(crate) async fn spawn_background<T: Send + 'static>(
    name: &str,
    work: impl FnOnce() -> T + Send + 'static,
) -> io::Result<T> {
    let (sender, receiver) = tokio::sync::oneshot::channel();
    spawn_thread(name, move || {
        krakend_storage::lower_thread_priority();
        drop(sender.send(work()));
    })?;
    receiver.await.map_err(io::Error::other)
}

/// A tokio runtime dedicated to Raft.
pub(crate) struct RaftThreadPool(tokio::runtime::Runtime);

impl RaftThreadPool {
    pub(crate) fn new(threads: usize, name: &str) -> io::Result<Self> {
        tokio::runtime::Builder::new_multi_thread()
            .worker_threads(threads)
            .thread_name(name)
            .enable_all()
            .build()
            .map(Self)
    }

    pub(crate) fn spawn<F>(&self, future: F) -> tokio::task::JoinHandle<F::Output>
    where
        F: Future + Send + 'static,
        F::Output: Send + 'static,
    {
        self.0.spawn(future)
    }

    /// Returns a handle that a caller can enter, so that tasks spawned by libraries run on this pool.
    pub(crate) fn handle(&self) -> Option<tokio::runtime::Handle> {
        Some(self.0.handle().clone())
    }

    pub(crate) fn shutdown_background(self) {
        self.0.shutdown_background();
    }
}
