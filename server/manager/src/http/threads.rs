//! HTTP runs on threads with a scheduler each. A connection stays on its thread, and what a request waits for wakes that
//! thread alone: where threads share their tasks, each message of a quiet manager wakes two of them, and a request
//! changes places on its way. What takes long therefore belongs to [`blocking`].

use std::{net::SocketAddr, num::NonZero, thread};

use anyhow::Context;
use axum::{http::StatusCode, serve::Listener};
use tokio::{
    net::{TcpListener, TcpStream},
    sync::{
        mpsc::{self, error::TrySendError},
        oneshot,
    },
};
use tokio_util::sync::CancellationToken;

use super::problem::Failure;

/// More would only wait for each other at Raft.
const AT_MOST: usize = 8;
/// Connections that wait for their thread to take them.
const WAITING: usize = 64;

/// Does what takes a moment, such as work on much of the state, on a thread that answers nobody else.
///
/// # Errors
/// The work panicked, or the manager stops.
pub(super) async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T, Failure> {
    let done = tokio::task::spawn_blocking(work).await;
    done.map_err(|error| {
        let said = format!("the request failed: {error}");
        Failure::new(StatusCode::INTERNAL_SERVER_ERROR, "unexpected", said)
    })
}

type Accepted = (std::net::TcpStream, SocketAddr);

/// The connections that one thread gets.
pub(super) struct Dealt {
    connections: mpsc::Receiver<Accepted>,
    address: SocketAddr,
}

impl Dealt {
    pub(super) async fn accept(&mut self) -> (TcpStream, SocketAddr) {
        loop {
            match self.connections.recv().await {
                Some((stream, address)) => match TcpStream::from_std(stream) {
                    Ok(stream) => return (stream, address),
                    Err(error) => tracing::debug!("a connection is not taken: {error}"),
                },
                // The manager stops.
                None => std::future::pending().await,
            }
        }
    }

    pub(super) fn address(&self) -> SocketAddr {
        self.address
    }
}

/// Runs `serve` on each thread with its share of the listener's connections, until all of them have ended.
///
/// # Errors
/// A thread cannot be started, or the first that one of them ended with.
pub(super) async fn run<F, Fut>(
    listener: TcpListener,
    stop: CancellationToken,
    serve: F,
) -> anyhow::Result<()>
where
    F: Fn(Dealt) -> Fut + Clone + Send + 'static,
    Fut: Future<Output = anyhow::Result<()>>,
{
    let address = listener.local_addr()?;
    let threads = thread::available_parallelism().map_or(1, NonZero::get);
    let (mut places, mut ends) = (Vec::new(), Vec::new());
    for number in 0..threads.min(AT_MOST) {
        let (place, connections) = mpsc::channel(WAITING);
        let (told, end) = oneshot::channel();
        let dealt = Dealt {
            connections,
            address,
        };
        let serve = serve.clone();
        thread::Builder::new()
            .name(format!("http-{number}"))
            .spawn(move || {
                // Nobody listens any more where the manager has ended already.
                let _ = told.send(on_this_thread(|| serve(dealt)));
            })
            .context("start a thread for HTTP")?;
        places.push(place);
        ends.push(end);
    }
    tokio::spawn(deal(listener, places, stop));
    for end in ends {
        end.await.context("a thread for HTTP ended")??;
    }
    Ok(())
}

fn on_this_thread<Fut>(serve: impl FnOnce() -> Fut) -> anyhow::Result<()>
where
    Fut: Future<Output = anyhow::Result<()>>,
{
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .context("start a thread for HTTP")?;
    let ended = runtime.block_on(async { serve().await });
    runtime.shutdown_background();
    ended
}

/// Gives each connection to the next thread that takes one at once; where none does, callers wait in the kernel.
async fn deal(
    mut listener: TcpListener,
    places: Vec<mpsc::Sender<Accepted>>,
    stop: CancellationToken,
) {
    let mut turn = 0;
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
        let Some(waiting) = offer((stream, address), &places, &mut turn) else {
            continue;
        };
        tokio::select! {
            taken = places[turn].send(waiting) => if taken.is_err() { return },
            () = stop.cancelled() => return,
        }
    }
}

/// Gives it back where all threads have enough that they did not take yet.
fn offer(
    mut accepted: Accepted,
    places: &[mpsc::Sender<Accepted>],
    turn: &mut usize,
) -> Option<Accepted> {
    for _ in 0..places.len() {
        *turn = (*turn + 1) % places.len();
        match places[*turn].try_send(accepted) {
            Ok(()) => return None,
            Err(TrySendError::Full(back) | TrySendError::Closed(back)) => accepted = back,
        }
    }
    Some(accepted)
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    use super::*;

    /// Who takes nothing does not keep the others from their connections, and the end comes when all have ended.
    #[tokio::test]
    async fn connections_are_dealt_to_threads_that_take_them() {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("bound");
        let address = listener.local_addr().expect("an address");
        let stop = CancellationToken::new();
        let until = stop.clone();
        let running = tokio::spawn(run(listener, stop.clone(), move |mut dealt: Dealt| {
            let until = until.clone();
            async move {
                loop {
                    let (mut stream, _) = tokio::select! {
                        accepted = dealt.accept() => accepted,
                        () = until.cancelled() => return Ok(()),
                    };
                    let name = thread::current().name().unwrap_or_default().to_owned();
                    stream.write_all(name.as_bytes()).await?;
                }
            }
        }));
        let mut names = std::collections::BTreeSet::new();
        for _ in 0..AT_MOST {
            let mut stream = TcpStream::connect(address).await.expect("connected");
            let mut name = String::new();
            stream.read_to_string(&mut name).await.expect("a name");
            names.insert(name);
        }
        let threads = thread::available_parallelism().map_or(1, NonZero::get);
        assert_eq!(names.len(), threads.min(AT_MOST), "{names:?}");
        stop.cancel();
        running.await.expect("it ends").expect("without an error");
    }
}
