//! Records when a connection last received bytes. On a slow link a heartbeat waits behind a download, and the download's bytes
//! show just as well that the manager is alive.

use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use tokio_util::io::InspectReader;

use super::ByteStream;

/// The time of a connection's last read.
#[derive(Clone, Debug)]
pub struct ReadActivity(Arc<Mutex<Instant>>);

impl ReadActivity {
    pub(super) fn new() -> Self {
        Self(Arc::new(Mutex::new(Instant::now())))
    }

    pub(super) fn observe<S: ByteStream + Unpin>(
        &self,
        stream: S,
    ) -> impl ByteStream + Unpin + use<S> {
        let last_read = self.0.clone();
        InspectReader::new(stream, move |_: &[u8]| *last_read.lock() = Instant::now())
    }

    /// The time since the last bytes arrived.
    pub fn idle_time(&self) -> Duration {
        self.0.lock().elapsed()
    }
}
