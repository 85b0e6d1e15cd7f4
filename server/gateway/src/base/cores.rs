//! Runs one Tokio runtime per CPU core. A client connection stays on one core, together with the backend connections that its
//! requests use, so no request moves between threads. [`set_thread_count`] overrides the number of cores.

use std::cell::Cell;
use std::future::Future;
use std::io;
use std::num::NonZeroUsize;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use tokio::net::TcpStream;
use tokio::runtime::{Builder, Handle};

use crate::base::event_loop;

/// The maximum number of blocking threads per core. Every running Lua script occupies one.
pub const MAX_BLOCKING_THREADS: usize = 2_048;
/// A core that has had no pause for this long has more work than it can do.
const SATURATION_TIME: Duration = Duration::from_millis(250);

struct CoreRuntime {
    runtime: Handle,
    connections: AtomicUsize,
    /// When the core last had nothing to do. `None` while it waits.
    busy_since: Arc<Mutex<Option<Instant>>>,
}

thread_local!(static CURRENT_CORE: Cell<Option<usize>> = const { Cell::new(None) });

/// The index of the core whose runtime runs on this thread, if any. It is less than [`count`].
pub fn current() -> Option<usize> {
    CURRENT_CORE.get()
}

static CONFIGURED_COUNT: OnceLock<NonZeroUsize> = OnceLock::new();

/// Sets the number of threads that serve connections. Call it before the first engine or server is
/// created, because their pools are sized by it. Only the first call has an effect.
pub fn set_thread_count(threads: NonZeroUsize) {
    let _ = CONFIGURED_COUNT.set(threads);
}

pub fn count() -> usize {
    // A container's CPU limit can change later, but the started runtimes remain.
    if let Some(cores) = CORES.get() {
        return cores.len();
    }
    match CONFIGURED_COUNT.get() {
        Some(threads) => threads.get(),
        None => std::thread::available_parallelism().map_or(1, usize::from),
    }
}

/// The per-core runtimes. They live as long as the process, and all its servers share them.
static CORES: OnceLock<Vec<CoreRuntime>> = OnceLock::new();

/// Serves a connection on the core that has the fewest open connections.
pub fn serve<F>(
    stream: TcpStream,
    serve: impl FnOnce(TcpStream) -> F + Send + 'static,
) -> io::Result<()>
where
    F: Future<Output = ()> + Send,
{
    let cores = match CORES.get() {
        Some(cores) => cores,
        None => start_runtimes()?,
    };
    let least_loaded = cores
        .iter()
        .min_by_key(|core| core.connections.load(Ordering::Relaxed));
    let core = least_loaded.ok_or_else(|| io::Error::other("no CPU core is available"))?;
    let stream = stream.into_std()?;
    let guard = ConnectionCountGuard::new(core);
    core.runtime.spawn(async move {
        let _guard = guard;
        match TcpStream::from_std(stream) {
            Ok(stream) => serve(stream).await,
            Err(error) => tracing::warn!(%error, "a client connection could not be served"),
        }
    });
    Ok(())
}

/// Whether a new connection may have to wait for its core.
pub fn are_saturated() -> bool {
    CORES.get().into_iter().flatten().any(|core| {
        let busy_since = *core.busy_since.lock();
        busy_since.is_some_and(|since| since.elapsed() >= SATURATION_TIME)
    })
}

/// Queues `task` on the thread of every core that has been started.
pub fn run_on_every_core(task: fn()) {
    for core in CORES.get().into_iter().flatten() {
        core.runtime.spawn(async move { task() });
    }
}

/// Counts one connection towards a core's load until it is dropped.
struct ConnectionCountGuard(&'static CoreRuntime);

impl ConnectionCountGuard {
    fn new(core: &'static CoreRuntime) -> Self {
        core.connections.fetch_add(1, Ordering::Relaxed);
        ConnectionCountGuard(core)
    }
}

impl Drop for ConnectionCountGuard {
    fn drop(&mut self) {
        self.0.connections.fetch_sub(1, Ordering::Relaxed);
    }
}

fn start_runtimes() -> io::Result<&'static Vec<CoreRuntime>> {
    let cores = (0..count()).map(|core| {
        let busy_since = Arc::new(Mutex::new(None));
        let on_wake = busy_since.clone();
        let on_pause = busy_since.clone();
        let runtime = Builder::new_current_thread()
            .max_blocking_threads(MAX_BLOCKING_THREADS)
            .on_thread_unpark(move || {
                event_loop::begin_turn();
                *on_wake.lock() = event_loop::turn_started();
            })
            .on_thread_park(move || *on_pause.lock() = None)
            .enable_all()
            .build()?;
        let handle = runtime.handle().clone();
        std::thread::Builder::new()
            .name("gateway".into())
            .spawn(move || {
                CURRENT_CORE.set(Some(core));
                runtime.block_on(std::future::pending::<()>());
            })?;
        Ok(CoreRuntime {
            runtime: handle,
            connections: AtomicUsize::new(0),
            busy_since,
        })
    });
    let cores = cores.collect::<io::Result<Vec<_>>>()?;
    // If another server has initialised `CORES` meanwhile, its runtimes are used, and the ones just started stay idle.
    Ok(CORES.get_or_init(|| cores))
}
