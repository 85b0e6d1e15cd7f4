//! A value that somebody else's server gives out for a time: keys, or a token.
//!
//! One fetch at a time, shared by all who wait for it, and a task of its own: it ends although its client may be gone.

use std::future::Future;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use arc_swap::{ArcSwapOption, Guard};
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep_until, timeout};

use super::NamedLog;

/// For a whole fetch.
const FETCH_TIMEOUT: Duration = Duration::from_secs(10);

pub struct Renewed<T> {
    current: ArcSwapOption<Fetched<T>>,
    /// When the last fetch began. Who holds it may fetch.
    last: tokio::sync::Mutex<Option<Instant>>,
    /// Whether somebody fetches beside the requests.
    is_renewed: AtomicBool,
    /// Between the beginnings of two fetches.
    pause: Duration,
}

/// The value, and when it was asked for.
pub struct Fetched<T> {
    pub value: T,
    pub at: Instant,
}

impl<T: Send + Sync + 'static> Renewed<T> {
    pub fn new(pause: Duration) -> Arc<Self> {
        Arc::new(Renewed {
            current: ArcSwapOption::empty(),
            last: tokio::sync::Mutex::new(None),
            is_renewed: AtomicBool::new(false),
            pause,
        })
    }

    /// Whatever was fetched last; never waits.
    pub fn current(&self) -> Guard<Option<Arc<Fetched<T>>>> {
        self.current.load()
    }

    /// Fetches beside the requests, unless that is being done.
    pub fn renew(
        self: &Arc<Self>,
        fetch: impl Future<Output = Result<T, String>> + Send + 'static,
        log: &NamedLog,
    ) {
        if !self.is_renewed.swap(true, Ordering::Relaxed) {
            self.fetch(Instant::now(), fetch, log);
        }
    }

    /// Waits for a fetch that is under way, if one is.
    pub async fn settled(&self) {
        drop(self.last.lock().await);
    }

    /// Ends when a fetch has that began after `asked`, whoever made it.
    pub fn fetch(
        self: &Arc<Self>,
        asked: Instant,
        fetch: impl Future<Output = Result<T, String>> + Send + 'static,
        log: &NamedLog,
    ) -> JoinHandle<()> {
        let (this, log) = (self.clone(), log.clone());
        tokio::spawn(async move {
            let mut last = this.last.lock().await;
            if last.is_none_or(|began| began < asked) {
                if let Some(began) = *last {
                    sleep_until(began + this.pause).await;
                }
                let at = Instant::now();
                *last = Some(at);
                match timeout(FETCH_TIMEOUT, fetch).await {
                    Ok(Ok(value)) => this.current.store(Some(Arc::new(Fetched { value, at }))),
                    Ok(Err(why)) => log.warning(format_args!("cannot fetch {why}")),
                    Err(_) => log.warning("the server timed out"),
                }
            }
            this.is_renewed.store(false, Ordering::Relaxed);
        })
    }
}
