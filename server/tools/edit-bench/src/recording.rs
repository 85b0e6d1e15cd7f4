//! Records what a node reports for each request of each client, through a real gateway.

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result};
use krakend_domain::{InputReport, StatisticsSample};
use krakend_gateway::samples::{SampleDetail, SampleOptions};
use krakend_node::runtime::{self, ApplyError, EngineSelection, GatewayRuntime, RuntimeOptions};
use krakend_node::statistics::convert;
use tempfile::TempDir;

use crate::clients::visit;
use crate::suite::Client;

/// Enough for each of two or three hosts to get its share.
const VISITS: usize = 6;
const COUNT_TIMEOUT: Duration = Duration::from_secs(30);

/// The statistics of one request, and of its preflight.
#[derive(Default)]
pub struct RecordedVisit {
    pub samples: Vec<StatisticsSample>,
    pub inputs: Vec<InputReport>,
}

/// The visits of each client, in the suite's order.
pub type Recording = Vec<Vec<RecordedVisit>>;

pub struct Recorder {
    runtime: Arc<dyn GatewayRuntime>,
    _work_dir: TempDir,
}

impl Recorder {
    pub async fn start(engine: EngineSelection) -> Result<Self> {
        let work_dir = tempfile::tempdir()?;
        let listen = ([127, 0, 0, 1], 0).into();
        let options = RuntimeOptions::new(engine, listen, work_dir.path().into());
        let runtime = runtime::start(options).await?;
        runtime.sampler().enable(SampleOptions {
            detail: SampleDetail::Full,
            slow_threshold: Duration::MAX,
        });
        Ok(Self {
            runtime,
            _work_dir: work_dir,
        })
    }

    pub async fn stop(self) {
        self.runtime.shutdown(Duration::ZERO).await;
    }

    /// Returns `None` if the gateway refuses the document.
    pub async fn record(&self, document: &[u8], clients: &[Client]) -> Result<Option<Recording>> {
        match self.runtime.apply(document).await {
            Err(ApplyError::Refused(_) | ApplyError::NotHealthy { .. }) => return Ok(None),
            applied => applied?,
        };
        let mut recording = Vec::new();
        for client in clients {
            // The first visit opens connections and fetches keys.
            self.record_visit(client, VISITS).await?;
            let mut visits = Vec::new();
            for instance in 0..VISITS {
                visits.push(self.record_visit(client, instance).await?);
            }
            recording.push(visits);
        }
        Ok(Some(recording))
    }

    async fn record_visit(&self, client: &Client, instance: usize) -> Result<RecordedVisit> {
        self.runtime.sampler().begin_input_round();
        let mut uncounted = visit(client, instance, self.runtime.local_addr()).await?;
        let mut recorded = RecordedVisit::default();
        // A gateway may count a request just after its client has the response.
        let collect = async {
            while uncounted > 0 {
                let mut snapshot = self.runtime.take_statistics().await;
                recorded.inputs.extend(convert::take_inputs(&mut snapshot));
                let mut sample = empty_sample();
                convert::fill(&mut sample, snapshot);
                uncounted = uncounted.saturating_sub(sample.summary().requests);
                if !sample.endpoints.is_empty() || !sample.backends.is_empty() {
                    recorded.samples.push(sample);
                }
                tokio::task::yield_now().await;
            }
        };
        let collected = tokio::time::timeout(COUNT_TIMEOUT, collect).await;
        collected.with_context(|| format!("the gateway does not count {}", client.request))?;
        Ok(recorded)
    }
}

pub fn empty_sample() -> StatisticsSample {
    StatisticsSample {
        seq: 0,
        start_ms: 0,
        end_ms: 0,
        endpoints: Vec::new(),
        backends: Vec::new(),
        connections: 0,
        memory_bytes: 0,
        cpu_ms: 0,
        restarts: 0,
    }
}

/// Adds the requests and calls of `part`, with one row for each endpoint and backend, as a node reports them.
pub fn add_sample(sample: &mut StatisticsSample, part: &StatisticsSample) {
    for endpoint in &part.endpoints {
        let mut rows = sample.endpoints.iter_mut();
        let Some(row) =
            rows.find(|row| row.endpoint == endpoint.endpoint && row.method == endpoint.method)
        else {
            sample.endpoints.push(endpoint.clone());
            continue;
        };
        row.latency.merge(&endpoint.latency);
        for (code, count) in &endpoint.status {
            match row.status.iter_mut().find(|(known, _)| known == code) {
                Some((_, sum)) => *sum += count,
                None => row.status.push((*code, *count)),
            }
        }
    }
    for backend in &part.backends {
        let mut rows = sample.backends.iter_mut();
        let Some(row) =
            rows.find(|row| row.host == backend.host && row.url_pattern == backend.url_pattern)
        else {
            sample.backends.push(backend.clone());
            continue;
        };
        row.calls += backend.calls;
        row.errors += backend.errors;
        row.timeouts += backend.timeouts;
        row.latency.merge(&backend.latency);
    }
}
