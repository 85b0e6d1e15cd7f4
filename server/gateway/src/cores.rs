//! A runtime for each processor core. A connection stays with one, and with it the backends' connections that its requests use: no
//! request is handed from one thread to another.

use std::cell::Cell;
use std::future::Future;
use std::io;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicUsize, Ordering};

use tokio::net::TcpStream;
use tokio::runtime::{Builder, Handle};

/// For each core. Every running Lua script needs one.
pub const MAX_BLOCKING_THREADS: usize = 2_048;

struct Core {
    runtime: Handle,
    connections: AtomicUsize,
}

thread_local!(static OWN: Cell<Option<usize>> = const { Cell::new(None) });

/// Which core this thread serves, if any; below [`number`].
pub fn own() -> Option<usize> {
    OWN.get()
}

pub fn number() -> usize {
    std::thread::available_parallelism().map_or(1, usize::from)
}

/// They last as long as the process: all its servers share them.
static CORES: OnceLock<Vec<Core>> = OnceLock::new();

/// Serves a connection on the core that has the fewest.
pub fn serve<F>(
    stream: TcpStream,
    serve: impl FnOnce(TcpStream) -> F + Send + 'static,
) -> io::Result<()>
where
    F: Future<Output = ()> + Send,
{
    let cores = match CORES.get() {
        Some(cores) => cores,
        None => start()?,
    };
    let fewest = cores
        .iter()
        .min_by_key(|core| core.connections.load(Ordering::Relaxed));
    let core = fewest.ok_or_else(|| io::Error::other("no CPU core is available"))?;
    let stream = stream.into_std()?;
    let place = Place::on(core);
    core.runtime.spawn(async move {
        let _place = place;
        match TcpStream::from_std(stream) {
            Ok(stream) => serve(stream).await,
            Err(error) => tracing::warn!(%error, "a client connection could not be served"),
        }
    });
    Ok(())
}

/// One connection of a core's.
struct Place(&'static Core);

impl Place {
    fn on(core: &'static Core) -> Self {
        core.connections.fetch_add(1, Ordering::Relaxed);
        Place(core)
    }
}

impl Drop for Place {
    fn drop(&mut self) {
        self.0.connections.fetch_sub(1, Ordering::Relaxed);
    }
}

fn start() -> io::Result<&'static Vec<Core>> {
    let cores = (0..number()).map(|core| {
        let runtime = Builder::new_current_thread()
            .max_blocking_threads(MAX_BLOCKING_THREADS)
            .enable_all()
            .build()?;
        let handle = runtime.handle().clone();
        std::thread::Builder::new()
            .name("gateway".into())
            .spawn(move || {
                OWN.set(Some(core));
                runtime.block_on(std::future::pending::<()>());
            })?;
        Ok(Core {
            runtime: handle,
            connections: AtomicUsize::new(0),
        })
    });
    let cores = cores.collect::<io::Result<Vec<_>>>()?;
    // Another server may have been quicker: its cores count, and these have nothing to do.
    Ok(CORES.get_or_init(|| cores))
}
