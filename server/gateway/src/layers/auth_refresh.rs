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

use super::PrefixedLog;

/// For a whole fetch.
const FETCH_TIMEOUT: Duration = Duration::from_secs(10);

pub struct RefreshableValue<T> {
    current: ArcSwapOption<FetchedValue<T>>,
    /// When the last fetch began. Who holds it may fetch.
    last_fetch: tokio::sync::Mutex<Option<Instant>>,
    /// Whether somebody fetches beside the requests.
    is_refreshing: AtomicBool,
    /// Between the beginnings of two fetches.
    min_interval: Duration,
}

/// The value, and when it was asked for.
pub struct FetchedValue<T> {
    pub value: T,
    pub fetched_at: Instant,
}

impl<T: Send + Sync + 'static> RefreshableValue<T> {
    pub fn new(min_interval: Duration) -> Arc<Self> {
        Arc::new(RefreshableValue {
            current: ArcSwapOption::empty(),
            last_fetch: tokio::sync::Mutex::new(None),
            is_refreshing: AtomicBool::new(false),
            min_interval,
        })
    }

    /// Whatever was fetched last; never waits.
    pub fn current(&self) -> Guard<Option<Arc<FetchedValue<T>>>> {
        self.current.load()
    }

    /// Fetches beside the requests, unless that is being done.
    pub fn refresh_in_background(
        self: &Arc<Self>,
        fetch: impl Future<Output = Result<T, String>> + Send + 'static,
        log: &PrefixedLog,
    ) {
        if !self.is_refreshing.swap(true, Ordering::Relaxed) {
            self.fetch(Instant::now(), fetch, log);
        }
    }

    /// Waits for a fetch that is under way, if one is.
    pub async fn wait_for_fetch(&self) {
        drop(self.last_fetch.lock().await);
    }

    /// Ends when a fetch has that began after `asked`, whoever made it.
    pub fn fetch(
        self: &Arc<Self>,
        requested_at: Instant,
        fetch: impl Future<Output = Result<T, String>> + Send + 'static,
        log: &PrefixedLog,
    ) -> JoinHandle<()> {
        let (this, log) = (self.clone(), log.clone());
        tokio::spawn(async move {
            let mut last_fetch = this.last_fetch.lock().await;
            if last_fetch.is_none_or(|started| started < requested_at) {
                if let Some(started) = *last_fetch {
                    sleep_until(started + this.min_interval).await;
                }
                let fetched_at = Instant::now();
                *last_fetch = Some(fetched_at);
                match timeout(FETCH_TIMEOUT, fetch).await {
                    Ok(Ok(value)) => this
                        .current
                        .store(Some(Arc::new(FetchedValue { value, fetched_at }))),
                    Ok(Err(reason)) => log.warning(format_args!("cannot fetch {reason}")),
                    Err(_) => log.warning("the server timed out"),
                }
            }
            this.is_refreshing.store(false, Ordering::Relaxed);
        })
    }
}
