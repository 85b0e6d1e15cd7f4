//! Reads what a gateway counts about its backends, seldom enough to cost it next to nothing.

use std::collections::HashMap;
use std::time::{Duration, Instant};

use http::StatusCode;
use http_body_util::{BodyExt, Limited};
use krakend_gateway::GatewayStatistics;
use tokio::sync::Mutex;

use super::counters::{BackendCalls, Ledger, Source};
use super::document::BackendName;
use super::live::Live;

/// For a whole answer.
const WITHIN: Duration = Duration::from_secs(5);
/// KrakenD works about a tenth of a second for each megabyte of figures: half a percent of one processor's time.
const PAUSE_PER_MEGABYTE: Duration = Duration::from_secs(18);
const LONGEST_PAUSE: Duration = Duration::from_secs(60);
/// Those who ask regularly pause that long anyway.
const NO_PAUSE: Duration = Duration::from_secs(2);
/// The figures of a hundred thousand backends.
const MAX_BYTES: usize = 64 << 20;
/// KrakenD may count a call shortly after it has answered.
const SETTLE_PAUSE: Duration = Duration::from_millis(50);
const SETTLE_READS: usize = 20;

/// What is known of one gateway's counters.
pub(crate) struct Counters {
    port: u16,
    source: Source,
    names: HashMap<String, BackendName>,
    state: Mutex<State>,
}

struct State {
    ledger: Ledger,
    /// Asking earlier would cost the gateway too much.
    next: Option<Instant>,
}

impl Counters {
    pub(crate) fn new((source, port): (Source, u16), names: HashMap<String, BackendName>) -> Self {
        let state = State {
            ledger: Ledger::new(source),
            next: None,
        };
        Self {
            port,
            source,
            names,
            state: Mutex::new(state),
        }
    }

    fn record(&self, statistics: &GatewayStatistics, new: Vec<BackendCalls>) -> u64 {
        let mut total = 0;
        for new in new {
            let name = new.names.iter().find_map(|name| self.names.get(name));
            let unknown = new.names.last().map_or("", String::as_str);
            let host = name.map_or("", |n| n.host.as_str());
            let pattern = name.map_or(unknown, |n| n.url_pattern.as_str());
            for index in 0..new.calls {
                let latency = new.latency.at(index, new.calls);
                statistics.record_backend(host, pattern, new.error, false, latency);
            }
            total += new.calls;
        }
        total
    }
}

impl Live {
    /// Adds what the gateway counted since the last time, unless that is too short ago.
    pub(crate) async fn collect(&self, statistics: &GatewayStatistics) {
        self.read_counters(statistics, false).await;
    }

    /// Collects until nothing new appears: for the last counters of a gateway without traffic.
    pub(crate) async fn collect_settled(&self, statistics: &GatewayStatistics) {
        for _ in 0..SETTLE_READS {
            let before = self.read_counters(statistics, true).await;
            tokio::time::sleep(SETTLE_PAUSE).await;
            if before == 0 || self.process.has_exited() {
                self.read_counters(statistics, true).await;
                return;
            }
        }
    }

    /// How many calls were new.
    async fn read_counters(&self, statistics: &GatewayStatistics, at_once: bool) -> u64 {
        let Some(counters) = &self.counters else {
            return 0;
        };
        // Held over the request: two readers must not count one call twice.
        let mut state = counters.state.lock().await;
        let too_early = state.next.is_some_and(|next| next > Instant::now());
        if too_early && !at_once {
            return 0;
        }
        let (path, accept) = counters.source.question();
        let reading = async {
            let answer = self.get(counters.port, path, accept).await?;
            let body = (answer.status() == StatusCode::OK).then(|| answer.into_body())?;
            let body = Limited::new(body, MAX_BYTES).collect().await;
            Some(body.ok()?.to_bytes())
        };
        let answer = tokio::time::timeout(WITHIN, reading).await;
        let pause = match &answer {
            Ok(Some(bytes)) => PAUSE_PER_MEGABYTE.mul_f64(bytes.len() as f64 / 1e6),
            // Not there yet, or gone.
            Ok(None) => Duration::ZERO,
            Err(_) => LONGEST_PAUSE,
        };
        state.next = (pause > NO_PAUSE).then(|| Instant::now() + pause.min(LONGEST_PAUSE));
        let answer = answer.ok().flatten().unwrap_or_default();
        counters.record(statistics, state.ledger.read(&answer))
    }
}
