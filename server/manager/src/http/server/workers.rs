//! Runs HTTP on worker threads, each with its own single-threaded runtime. A connection stays on its thread, so an event that a
//! request awaits wakes only that thread. With work stealing, each message on an idle manager would wake two threads, and
//! requests would migrate between them. Slow work must therefore go through [`run_blocking`].

use std::{net::SocketAddr, num::NonZero, thread};

use anyhow::Context;
use axum::serve::Listener;
use tokio::{
    net::{TcpListener, TcpStream},
    sync::{
        mpsc::{self, error::TrySendError},
        oneshot,
    },
};
use tokio_util::sync::CancellationToken;

use crate::{http::problem::ApiError, memory::GENERAL_QUEUE};

/// Maximum number of worker threads. More would only contend for Raft.
const MAX_WORKERS: usize = 8;
/// Maximum number of accepted connections that are queued for one worker.
const ACCEPT_QUEUE_CAPACITY: usize = 64;

/// Runs slow work, such as a scan of much of the state, on the blocking pool, where it delays only other slow work.
///
/// # Errors
/// Fails if the work panics or the manager is shutting down.
pub async fn run_blocking<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T, ApiError> {
    Ok(GENERAL_QUEUE.run(work).await?)
}

type AcceptedSocket = (std::net::TcpStream, SocketAddr);

/// Yields the connections that are dispatched to one worker thread.
pub struct WorkerListener {
    connections: mpsc::Receiver<AcceptedSocket>,
    address: SocketAddr,
}

impl WorkerListener {
    pub async fn accept(&mut self) -> (TcpStream, SocketAddr) {
        loop {
            match self.connections.recv().await {
                Some((stream, address)) => match TcpStream::from_std(stream) {
                    Ok(stream) => return (stream, address),
                    Err(error) => tracing::debug!("a connection is not taken: {error}"),
                },
                // The manager is shutting down.
                None => std::future::pending().await,
            }
        }
    }

    pub fn address(&self) -> SocketAddr {
        self.address
    }
}

/// Runs `serve` on each worker thread with its share of the listener's connections, until all workers have exited.
///
/// # Errors
/// Fails if a thread cannot be started, or with the first error that a worker returns.
pub async fn run<F, Fut>(
    listener: TcpListener,
    stop: CancellationToken,
    serve: F,
) -> anyhow::Result<()>
where
    F: Fn(WorkerListener) -> Fut + Clone + Send + 'static,
    Fut: Future<Output = anyhow::Result<()>>,
{
    let address = listener.local_addr()?;
    let threads = thread::available_parallelism().map_or(1, NonZero::get);
    let (mut queues, mut exit_receivers) = (Vec::new(), Vec::new());
    for number in 0..threads.min(MAX_WORKERS) {
        let (queue, connections) = mpsc::channel(ACCEPT_QUEUE_CAPACITY);
        let (exit_sender, exit_receiver) = oneshot::channel();
        let incoming = WorkerListener {
            connections,
            address,
        };
        let serve = serve.clone();
        thread::Builder::new()
            .name(format!("http-{number}"))
            .spawn(move || {
                // The receiver is gone if the manager has already stopped.
                let _ = exit_sender.send(run_worker(|| serve(incoming)));
            })
            .context("start a thread for HTTP")?;
        queues.push(queue);
        exit_receivers.push(exit_receiver);
    }
    tokio::spawn(dispatch_connections(listener, queues, stop));
    for exit_receiver in exit_receivers {
        exit_receiver.await.context("a thread for HTTP ended")??;
    }
    Ok(())
}

fn run_worker<Fut>(serve: impl FnOnce() -> Fut) -> anyhow::Result<()>
where
    Fut: Future<Output = anyhow::Result<()>>,
{
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .context("start a thread for HTTP")?;
    let result = runtime.block_on(async { serve().await });
    runtime.shutdown_background();
    result
}

/// Dispatches connections round-robin, skipping workers whose queue is full. If all queues are full, new clients wait in the
/// kernel's backlog.
async fn dispatch_connections(
    mut listener: TcpListener,
    queues: Vec<mpsc::Sender<AcceptedSocket>>,
    stop: CancellationToken,
) {
    let mut worker_index = 0;
    loop {
        let (stream, address) = tokio::select! {
            accepted = Listener::accept(&mut listener) => accepted,
            () = stop.cancelled() => return,
        };
        let stream = match stream.into_std() {
            Ok(stream) => stream,
            Err(error) => {
                tracing::debug!("a connection is not taken: {error}");
                continue;
            }
        };
        let Some(pending) = try_dispatch((stream, address), &queues, &mut worker_index) else {
            continue;
        };
        tokio::select! {
            sent = queues[worker_index].send(pending) => if sent.is_err() { return },
            () = stop.cancelled() => return,
        }
    }
}

/// Offers the connection to each worker in turn, and returns it if all queues are full.
fn try_dispatch(
    mut accepted: AcceptedSocket,
    queues: &[mpsc::Sender<AcceptedSocket>],
    worker_index: &mut usize,
) -> Option<AcceptedSocket> {
    for _ in 0..queues.len() {
        *worker_index = (*worker_index + 1) % queues.len();
        match queues[*worker_index].try_send(accepted) {
            Ok(()) => return None,
            Err(TrySendError::Full(returned) | TrySendError::Closed(returned)) => {
                accepted = returned
            }
        }
    }
    Some(accepted)
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    use super::*;

    /// A worker that accepts nothing must not block the others' connections, and `run` returns once all workers have exited.
    #[tokio::test]
    async fn connections_are_distributed_over_all_workers() {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("bound");
        let address = listener.local_addr().expect("an address");
        let stop = CancellationToken::new();
        let worker_stop = stop.clone();
        let running = tokio::spawn(run(
            listener,
            stop.clone(),
            move |mut incoming: WorkerListener| {
                let worker_stop = worker_stop.clone();
                async move {
                    loop {
                        let (mut stream, _) = tokio::select! {
                            accepted = incoming.accept() => accepted,
                            () = worker_stop.cancelled() => return Ok(()),
                        };
                        let name = thread::current().name().unwrap_or_default().to_owned();
                        stream.write_all(name.as_bytes()).await?;
                    }
                }
            },
        ));
        let mut names = std::collections::BTreeSet::new();
        for _ in 0..MAX_WORKERS {
            let mut stream = TcpStream::connect(address).await.expect("connected");
            let mut name = String::new();
            stream.read_to_string(&mut name).await.expect("a name");
            names.insert(name);
        }
        let threads = thread::available_parallelism().map_or(1, NonZero::get);
        assert_eq!(names.len(), threads.min(MAX_WORKERS), "{names:?}");
        stop.cancel();
        running.await.expect("it ends").expect("without an error");
    }
}
