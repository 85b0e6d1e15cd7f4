//! The runtime for unit tests. It has the same interface as `real`, but uses the simulator if the current thread is running a
//! simulation.

use std::{
    fmt,
    future::Future,
    io,
    path::Path,
    pin::Pin,
    task::{Context, Poll},
    time::Duration,
};

use tokio::{
    io::{AsyncRead, ReadBuf},
    net::TcpStream,
    sync::oneshot,
};
use uuid::Uuid;

pub(crate) use super::raft::Runtime;
use crate::simulation::{self, is_running, world};

super::raft::instant! {
    /// An instant of the monotonic clock, real or simulated.
    Instant
}

impl Instant {
    pub(crate) fn now() -> Self {
        if is_running() {
            Self(world().now())
        } else {
            Self(std::time::Instant::now())
        }
    }

    pub(crate) fn elapsed(&self) -> Duration {
        Self::now().saturating_duration_since(*self)
    }

    pub(crate) fn saturating_duration_since(&self, earlier: Self) -> Duration {
        self.0.saturating_duration_since(earlier.0)
    }

    pub(crate) fn checked_sub(&self, duration: Duration) -> Option<Self> {
        self.0.checked_sub(duration).map(Self)
    }
}

/// A future that completes after a real or simulated delay.
pub(crate) enum Sleep {
    Real(Pin<Box<tokio::time::Sleep>>),
    Simulated(simulation::SimulatedSleep),
}

impl Future for Sleep {
    type Output = ();

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<()> {
        match &mut *self {
            Self::Real(sleep) => sleep.as_mut().poll(context),
            Self::Simulated(sleep) => Pin::new(sleep).poll(context),
        }
    }
}

pub(crate) fn sleep(duration: Duration) -> Sleep {
    if is_running() {
        Sleep::Simulated(world().sleep(duration))
    } else {
        Sleep::Real(Box::pin(tokio::time::sleep(duration)))
    }
}

pub(crate) fn sleep_until(deadline: Instant) -> Sleep {
    if is_running() {
        Sleep::Simulated(world().sleep_until_instant(deadline.0))
    } else {
        Sleep::Real(Box::pin(tokio::time::sleep_until(deadline.0.into())))
    }
}

/// Yields to other tasks.
pub(crate) async fn yield_now() {
    if is_running() {
        sleep(Duration::ZERO).await
    } else {
        tokio::task::yield_now().await
    }
}

/// The error returned when a timeout expires.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct TimeoutError;

impl fmt::Display for TimeoutError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("the time is over")
    }
}

/// Wraps a future and cancels it when a timeout expires.
pub(crate) struct Timeout<F> {
    future: Pin<Box<F>>,
    sleep: Sleep,
}

impl<F: Future> Future for Timeout<F> {
    type Output = Result<F::Output, TimeoutError>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        if let Poll::Ready(output) = self.future.as_mut().poll(context) {
            return Poll::Ready(Ok(output));
        }
        Pin::new(&mut self.sleep)
            .poll(context)
            .map(|()| Err(TimeoutError))
    }
}

pub(crate) fn timeout<F: Future>(duration: Duration, future: F) -> Timeout<F> {
    Timeout {
        future: Box::pin(future),
        sleep: sleep(duration),
    }
}

pub(crate) fn timeout_at<F: Future>(deadline: Instant, future: F) -> Timeout<F> {
    Timeout {
        future: Box::pin(future),
        sleep: sleep_until(deadline),
    }
}

/// Ticks immediately, and then once per period.
pub(crate) struct Interval {
    period: Duration,
    has_ticked: bool,
}

pub(crate) fn interval(period: Duration) -> Interval {
    Interval {
        period,
        has_ticked: false,
    }
}

impl Interval {
    pub(crate) async fn tick(&mut self) {
        if std::mem::replace(&mut self.has_ticked, true) {
            sleep(self.period).await;
        }
    }
}

/// A handle for awaiting the result of a real or simulated task.
pub(crate) enum JoinHandle<T> {
    Real(tokio::task::JoinHandle<T>),
    Simulated(oneshot::Receiver<T>),
}

/// The task panicked or was cancelled before it completed.
#[derive(Debug)]
pub(crate) struct JoinError {
    pub panicked: bool,
    reason: String,
}

impl fmt::Display for JoinError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.reason)
    }
}

impl std::error::Error for JoinError {}

impl<T> Future for JoinHandle<T> {
    type Output = Result<T, JoinError>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        match &mut *self {
            Self::Real(handle) => Pin::new(handle).poll(context).map_err(|error| JoinError {
                panicked: error.is_panic(),
                reason: error.to_string(),
            }),
            Self::Simulated(receiver) => {
                Pin::new(receiver).poll(context).map_err(|error| JoinError {
                    panicked: false,
                    reason: error.to_string(),
                })
            }
        }
    }
}

pub(crate) fn spawn<F>(future: F) -> JoinHandle<F::Output>
where
    F: Future + Send + 'static,
    F::Output: Send + 'static,
{
    if is_running() {
        JoinHandle::Simulated(simulation::spawn(future))
    } else {
        JoinHandle::Real(tokio::spawn(future))
    }
}

/// In a simulation, runs the work inline and then sleeps for a random simulated time.
pub(crate) async fn spawn_blocking<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T, JoinError> {
    if !is_running() {
        return JoinHandle::Real(tokio::task::spawn_blocking(work)).await;
    }
    let output = work();
    sleep(world().random(|random| random.micros(50..3_000))).await;
    Ok(output)
}

/// Unlike in production, runs at normal priority, so that parallel tests do not starve each other.
pub(crate) async fn spawn_background<T: Send + 'static>(
    _: &str,
    work: impl FnOnce() -> T + Send + 'static,
) -> io::Result<T> {
    spawn_blocking(work).await.map_err(io::Error::other)
}

pub(crate) fn spawn_thread(name: &str, work: impl FnOnce() + Send + 'static) -> io::Result<()> {
    if is_running() {
        work();
        return Ok(());
    }
    let thread = std::thread::Builder::new().name(name.into());
    thread.spawn(work).map(drop)
}

pub(crate) fn new_id() -> Uuid {
    if !is_running() {
        return Uuid::new_v4();
    }
    let (high, low) = world().random(|random| (random.next(), random.next()));
    uuid::Builder::from_random_bytes((u128::from(high) << 64 | u128::from(low)).to_be_bytes())
        .into_uuid()
}

pub(crate) async fn dial(address: &str) -> io::Result<()> {
    if is_running() {
        return simulation::dial(address).await;
    }
    TcpStream::connect(address).await.map(drop)
}

/// A file that is read synchronously on the calling thread.
pub(crate) struct File(std::fs::File);

impl File {
    pub(crate) async fn open(path: impl AsRef<Path>) -> io::Result<Self> {
        std::fs::File::open(path).map(Self)
    }
}

impl AsyncRead for File {
    fn poll_read(
        mut self: Pin<&mut Self>,
        _: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let read = io::Read::read(&mut self.0, buffer.initialize_unfilled());
        Poll::Ready(read.map(|bytes| buffer.advance(bytes)))
    }
}

/// A tokio runtime dedicated to Raft. In a simulation, tasks run in the manager's simulated process instead.
pub(crate) enum RaftThreadPool {
    Real(tokio::runtime::Runtime),
    Simulated,
}

impl RaftThreadPool {
    pub(crate) fn new(threads: usize, name: &str) -> io::Result<Self> {
        if is_running() {
            return Ok(Self::Simulated);
        }
        tokio::runtime::Builder::new_multi_thread()
            .worker_threads(threads)
            .thread_name(name)
            .enable_all()
            .build()
            .map(Self::Real)
    }

    pub(crate) fn spawn<F>(&self, future: F) -> JoinHandle<F::Output>
    where
        F: Future + Send + 'static,
        F::Output: Send + 'static,
    {
        match self {
            Self::Real(runtime) => JoinHandle::Real(runtime.spawn(future)),
            Self::Simulated => spawn(future),
        }
    }

    pub(crate) fn handle(&self) -> Option<tokio::runtime::Handle> {
        match self {
            Self::Real(runtime) => Some(runtime.handle().clone()),
            Self::Simulated => None,
        }
    }

    pub(crate) fn shutdown_background(self) {
        if let Self::Real(runtime) = self {
            runtime.shutdown_background();
        }
    }
}
