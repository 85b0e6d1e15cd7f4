//! Caches an expiring value from an external server, such as a key set or an access token.
//!
//! Only one fetch runs at a time, and all waiting callers share it. It runs in its own task, so it completes even if the client
//! that triggered it disconnects.

use std::future::Future;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use arc_swap::{ArcSwapOption, Guard};
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep_until, timeout};

use crate::features::PrefixedLog;

/// Timeout for a whole fetch, including the response body.
const FETCH_TIMEOUT: Duration = Duration::from_secs(10);

pub struct RefreshableValue<T> {
    current: ArcSwapOption<FetchedValue<T>>,
    /// When the last fetch started. Only the holder of this lock may fetch.
    last_fetch: tokio::sync::Mutex<Option<Instant>>,
    /// Whether a background refresh is in progress.
    is_refreshing: AtomicBool,
    /// Minimum time between the starts of two fetches.
    min_interval: Duration,
}

/// A value, and the time at which its fetch started.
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

    /// Returns the most recently fetched value without waiting.
    pub fn current(&self) -> Guard<Option<Arc<FetchedValue<T>>>> {
        self.current.load()
    }

    /// Starts a background fetch, unless one is already in progress.
    pub fn refresh_in_background(
        self: &Arc<Self>,
        fetch: impl Future<Output = Result<T, String>> + Send + 'static,
        log: &PrefixedLog,
    ) {
        if !self.is_refreshing.swap(true, Ordering::Relaxed) {
            self.fetch(Instant::now(), fetch, log);
        }
    }

    /// Waits for the fetch in progress, if there is one.
    pub async fn wait_for_fetch(&self) {
        drop(self.last_fetch.lock().await);
    }

    /// Returns a task that completes when a fetch that started after `requested_at` has finished, whichever caller started it.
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
