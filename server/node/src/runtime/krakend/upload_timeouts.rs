//! Keeps the timeouts that slow uploads cause in a KrakenD process out of its backends' failures.
//!
//! KrakenD logs and counts them like any other timeout, but only once it receives more of the body, or its end. So the front
//! proxy has seen the overdue upload first.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use krakend_gateway::{OverdueUploadListener, url_pattern_label};
use parking_lot::Mutex;

use super::document::KrakendDocument;

/// KrakenD's log line is read within this time.
const LOG_DELAY: Duration = Duration::from_millis(500);
/// KrakenD's counters are scraped within this time.
const SCRAPE_DELAY: Duration = Duration::from_secs(90);

/// The recent overdue uploads to one KrakenD process.
#[derive(Debug, Default)]
pub(crate) struct UploadTimeouts {
    /// The `url_pattern`s of the backends, by their endpoint's path.
    patterns: HashMap<String, Vec<String>>,
    state: Mutex<RecentUploads>,
}

#[derive(Debug, Default)]
struct RecentUploads {
    /// When an overdue upload was last seen, by its endpoint's path.
    last_seen: HashMap<String, Instant>,
    /// By `url_pattern`.
    expected_errors: HashMap<String, ExpectedErrors>,
}

#[derive(Debug)]
struct ExpectedErrors {
    count: u64,
    until: Instant,
}

/// Reports one request's upload to its [`UploadTimeouts`].
#[derive(Debug)]
pub(super) struct UploadListener {
    timeouts: Arc<UploadTimeouts>,
    endpoint: String,
    is_counted: bool,
}

impl OverdueUploadListener for UploadListener {
    fn on_overdue(&mut self) {
        let (now, mut state) = (Instant::now(), self.timeouts.state.lock());
        state.last_seen.insert(self.endpoint.clone(), now);
        if std::mem::replace(&mut self.is_counted, true) {
            return;
        }
        let until = now + SCRAPE_DELAY;
        let patterns = self.timeouts.patterns.get(&self.endpoint);
        for pattern in patterns.into_iter().flatten() {
            let earlier = state.expected_errors.get(pattern);
            let count = 1 + earlier.filter(|it| it.until > now).map_or(0, |it| it.count);
            let expected = ExpectedErrors { count, until };
            state.expected_errors.insert(pattern.clone(), expected);
        }
    }
}

impl UploadTimeouts {
    pub(super) fn new(document: &KrakendDocument) -> Arc<Self> {
        let mut timeouts = Self::default();
        for (parent, backend) in document.backends() {
            if let (Some(path), Some(pattern)) =
                (parent["endpoint"].as_str(), backend["url_pattern"].as_str())
            {
                let path = format!("/{}", path.strip_prefix('/').unwrap_or(path));
                let patterns = timeouts.patterns.entry(path).or_default();
                patterns.push(url_pattern_label(pattern));
            }
        }
        Arc::new(timeouts)
    }

    pub(super) fn listener(self: &Arc<Self>, endpoint: &str) -> UploadListener {
        UploadListener {
            timeouts: self.clone(),
            endpoint: endpoint.to_owned(),
            is_counted: false,
        }
    }

    /// Whether an overdue upload explains a timeout that was just logged for this endpoint.
    pub(super) fn explains_logged_timeout(&self, endpoint: &str) -> bool {
        let last_seen = self.state.lock().last_seen.get(endpoint).copied();
        last_seen.is_some_and(|it| it.elapsed() <= LOG_DELAY)
    }

    /// Returns how many of a backend's newly scraped errors are those of overdue uploads. Each upload explains one.
    pub(super) fn take_expected_errors(&self, url_pattern: &str, errors: u64) -> u64 {
        let mut state = self.state.lock();
        let expected = state.expected_errors.get_mut(url_pattern);
        let Some(expected) = expected.filter(|it| it.until > Instant::now()) else {
            return 0;
        };
        let taken = expected.count.min(errors);
        expected.count -= taken;
        taken
    }
}
