//! Scrapes KrakenD's backend metrics, rarely enough that the cost for KrakenD is negligible.

use std::collections::HashMap;
use std::time::{Duration, Instant};

use http::StatusCode;
use http_body_util::{BodyExt, Limited};
use krakend_gateway::GatewayStatistics;
use tokio::sync::Mutex;

use super::counters::{BackendCalls, CounterBaseline, MetricsSource};
use super::document::BackendName;
use super::instance::KrakendInstance;
use super::upload_timeouts::UploadTimeouts;

/// The timeout for a scrape, including the response body.
const SCRAPE_TIMEOUT: Duration = Duration::from_secs(5);
/// KrakenD needs about a tenth of a second for each megabyte of metrics, so this delay limits scraping to half a percent of one
/// CPU.
const DELAY_PER_MEGABYTE: Duration = Duration::from_secs(18);
const MAX_SCRAPE_DELAY: Duration = Duration::from_secs(60);
/// Delays up to this length are not enforced, because the periodic scrapes are that far apart anyway.
const NEGLIGIBLE_DELAY: Duration = Duration::from_secs(2);
/// This is enough for the metrics of a hundred thousand backends.
const MAX_RESPONSE_BYTES: usize = 64 << 20;
/// The delay between the final scrapes. KrakenD may count a call shortly after it has sent the response.
const SETTLE_DELAY: Duration = Duration::from_millis(50);
const MAX_SETTLE_READS: usize = 20;

/// The metrics endpoint of one KrakenD process, and the values scraped from it so far.
pub(crate) struct MetricsScraper {
    port: u16,
    source: MetricsSource,
    names: HashMap<String, BackendName>,
    state: Mutex<ScrapeState>,
}

struct ScrapeState {
    baseline: CounterBaseline,
    /// The earliest time for the next scrape, which limits the load on the gateway.
    not_before: Option<Instant>,
}

impl MetricsScraper {
    pub(crate) fn new(
        source: MetricsSource,
        port: u16,
        names: HashMap<String, BackendName>,
    ) -> Self {
        let state = ScrapeState {
            baseline: CounterBaseline::new(source),
            not_before: None,
        };
        Self {
            port,
            source,
            names,
            state: Mutex::new(state),
        }
    }

    fn record(
        &self,
        statistics: &GatewayStatistics,
        uploads: &UploadTimeouts,
        delta: Vec<BackendCalls>,
    ) -> u64 {
        let mut total = 0;
        for delta in delta {
            let name = delta.names.iter().find_map(|name| self.names.get(name));
            let unknown = delta.names.last().map_or("", String::as_str);
            let host = name.map_or("", |n| n.host.as_str());
            let pattern = name.map_or(unknown, |n| n.url_pattern.as_str());
            let errors = if delta.error { delta.calls } else { 0 };
            let errors = errors - uploads.take_expected_errors(pattern, errors);
            for index in 0..delta.calls {
                let latency = delta.latency.estimate(index, delta.calls);
                statistics.record_backend(host, pattern, index < errors, false, latency);
            }
            total += delta.calls;
        }
        total
    }
}

impl KrakendInstance {
    /// Adds the calls since the last scrape to `statistics`, unless that scrape was too recent.
    pub(crate) async fn collect(&self, statistics: &GatewayStatistics) {
        self.read_counters(statistics, false).await;
    }

    /// Scrapes until no new calls appear, to get the final counters of a drained gateway.
    pub(crate) async fn collect_settled(&self, statistics: &GatewayStatistics) {
        for _ in 0..MAX_SETTLE_READS {
            let new_calls = self.read_counters(statistics, true).await;
            tokio::time::sleep(SETTLE_DELAY).await;
            if new_calls == 0 || self.process.has_exited() {
                self.read_counters(statistics, true).await;
                return;
            }
        }
    }

    /// Scrapes once, and returns the number of new backend calls.
    async fn read_counters(&self, statistics: &GatewayStatistics, force: bool) -> u64 {
        let Some(counters) = &self.counters else {
            return 0;
        };
        // The lock is held during the request, so that concurrent scrapes do not count a call twice.
        let mut state = counters.state.lock().await;
        let too_early = state
            .not_before
            .is_some_and(|not_before| not_before > Instant::now());
        if too_early && !force {
            return 0;
        }
        let (path, accept) = counters.source.path_and_accept();
        let reading = async {
            let response = self.get(counters.port, path, accept).await?;
            let body = (response.status() == StatusCode::OK).then(|| response.into_body())?;
            let body = Limited::new(body, MAX_RESPONSE_BYTES).collect().await;
            Some(body.ok()?.to_bytes())
        };
        let response = tokio::time::timeout(SCRAPE_TIMEOUT, reading).await;
        let delay = match &response {
            Ok(Some(bytes)) => DELAY_PER_MEGABYTE.mul_f64(bytes.len() as f64 / 1e6),
            // The metrics endpoint is not up yet, or the process has exited.
            Ok(None) => Duration::ZERO,
            Err(_) => MAX_SCRAPE_DELAY,
        };
        state.not_before =
            (delay > NEGLIGIBLE_DELAY).then(|| Instant::now() + delay.min(MAX_SCRAPE_DELAY));
        let response = response.ok().flatten().unwrap_or_default();
        let deltas = state.baseline.read_deltas(&response);
        counters.record(statistics, &self.upload_timeouts, deltas)
    }
}
