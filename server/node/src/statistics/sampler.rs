//! Periodically takes statistics samples from the gateway and spools them.

use std::sync::Arc;
use std::time::Duration;

use krakend_domain::{Millis, StatisticsSample, WINDOW_MS};
use krakend_proto::{encode_sample_usage, node::ApiKeyUsage};
use tokio::sync::Mutex;
use uuid::Uuid;

use super::boundary::{interval, next_boundary};
use super::key_usage::{MAX_FINAL_USAGE_PARTS, take_usage};
use super::{CrashCounter, SampleSpool, TrafficTotals, convert, size_limit};
use crate::applier::{OrderApplier, StablePeriodId};
use crate::clock;
use crate::runtime::GatewayRuntime;
use crate::runtime::process::read_usage;

/// Each endpoint samples the names of one request in this time.
const INPUT_ROUND: Duration = Duration::from_secs(1);

/// Turns the gateway's counters into samples. Empty samples are produced too, because they prove that there was no traffic.
pub struct StatisticsSampler {
    runtime: Arc<dyn GatewayRuntime>,
    applier: Arc<OrderApplier>,
    spool: Arc<SampleSpool>,
    should_spool: Box<dyn Fn() -> bool + Send + Sync>,
    totals: Arc<TrafficTotals>,
    period_ms: u64,
    state: Mutex<SamplerState>,
}

struct SamplerState {
    /// Identifies the samples of this run of the node.
    stream: Uuid,
    seq: u64,
    start_ms: Millis,
    usage: NodeResourceUsage,
    crashes: CrashCounter,
    /// The stable generation just before the counters were last read. It starts as `None`, because the first counters include
    /// requests from before any version was served.
    stable: Option<StablePeriodId>,
}

/// The current memory usage, and the CPU time and restarts since the node started.
#[derive(Clone, Copy, Default)]
struct NodeResourceUsage {
    memory_bytes: u64,
    cpu_ms: u64,
    restarts: u32,
}

impl StatisticsSampler {
    /// `should_spool` is called for each sample. If it returns false, as on a node without managers or with an expired lease, the
    /// sample only updates the local totals.
    pub fn new(
        runtime: Arc<dyn GatewayRuntime>,
        applier: Arc<OrderApplier>,
        spool: Arc<SampleSpool>,
        period: Duration,
        totals: Arc<TrafficTotals>,
        crashes: CrashCounter,
        should_spool: impl Fn() -> bool + Send + Sync + 'static,
    ) -> Self {
        let state = SamplerState {
            stream: Uuid::new_v4(),
            seq: 0,
            start_ms: clock::wall_ms(),
            usage: total_usage(runtime.as_ref()),
            crashes,
            stable: None,
        };
        Self {
            runtime,
            applier,
            spool,
            should_spool: Box::new(should_spool),
            totals,
            period_ms: u64::try_from(period.as_millis()).unwrap_or(10_000),
            state: Mutex::new(state),
        }
    }

    /// Takes a sample at every period boundary, until the future is dropped.
    pub async fn run(&self) {
        self.state.lock().await.crashes.begin_run();
        tokio::join!(self.sample_periodically(), self.begin_input_rounds());
    }

    async fn begin_input_rounds(&self) {
        loop {
            self.runtime.sampler().begin_input_round();
            tokio::time::sleep(INPUT_ROUND).await;
        }
    }

    async fn sample_periodically(&self) {
        loop {
            let boundary = next_boundary(clock::wall_ms(), self.period_ms);
            // Sleep for at most one period at a time, because the wall clock may be set meanwhile.
            while let Some(remaining) = boundary
                .checked_sub(clock::wall_ms())
                .filter(|remaining| *remaining > 0)
            {
                tokio::time::sleep(Duration::from_millis(remaining.min(self.period_ms))).await;
                if clock::wall_ms() + self.period_ms < boundary {
                    break;
                }
            }
            self.sample().await;
        }
    }

    /// Takes the last sample of a clean stop, after the gateway has stopped. Usage that does not fit
    /// into it follows in further samples.
    pub async fn finish(&self) {
        for part in 0..MAX_FINAL_USAGE_PARTS {
            let usage = self.take_usage();
            if part > 0 && usage.is_empty() {
                break;
            }
            self.sample_with(|| usage).await;
        }
        self.state.lock().await.crashes.end_run();
    }

    /// Takes a sample of the counts since the previous one.
    pub async fn sample(&self) {
        // The gateway sums usage, whereas each sample repeats the keys. In a long outage they would
        // push the oldest samples out of the spool.
        let usage = || {
            if self.spool.is_half_full() {
                return Vec::new();
            }
            self.take_usage()
        };
        self.sample_with(usage).await;
    }

    /// Leaves the usage to the session if no leader would accept the sample.
    fn take_usage(&self) -> Vec<ApiKeyUsage> {
        if self.spool.is_seatless() || !(self.should_spool)() {
            return Vec::new();
        }
        take_usage(self.runtime.access())
    }

    /// Calls `usage` after the last await, so that a cancellation loses none.
    async fn sample_with(&self, usage: impl FnOnce() -> Vec<ApiKeyUsage>) {
        let mut state = self.state.lock().await;
        let stable_at_start =
            std::mem::replace(&mut state.stable, self.applier.stable_generation());
        let mut snapshot = self.runtime.take_statistics().await;
        let stable_throughout =
            stable_at_start.filter(|_| stable_at_start == self.applier.stable_generation());
        let generation = stable_throughout.map_or(0, |stable| stable.generation);
        self.totals.add(&snapshot);
        self.runtime.sampler().expire();
        let read_ms = clock::wall_ms();
        let current = total_usage(self.runtime.as_ref());
        let (start_ms, end_ms) = interval(state.start_ms, read_ms);
        let restarts = current.restarts.saturating_sub(state.usage.restarts);
        let mut sample = StatisticsSample {
            seq: state.seq + 1,
            start_ms,
            end_ms,
            endpoints: Vec::new(),
            backends: Vec::new(),
            connections: 0,
            memory_bytes: current.memory_bytes,
            cpu_ms: current.cpu_ms.saturating_sub(state.usage.cpu_ms),
            restarts: restarts.saturating_add(state.crashes.unreported()),
        };
        let inputs = convert::take_inputs(&mut snapshot);
        convert::fill(&mut sample, snapshot);
        state.seq += 1;
        state.usage = current;
        // After a very late reading, the skipped windows are not covered by any sample.
        state.start_ms = end_ms.max(read_ms - read_ms % WINDOW_MS);
        if !(self.should_spool)() {
            return;
        }
        self.spool.inputs.lock().add(inputs);
        let usage = encode_sample_usage(usage());
        let summed = size_limit::fit(&mut sample, usage.len());
        if summed > 0 {
            tracing::debug!(
                "sample {} is too large: its {summed} least busy series count as (other)",
                sample.seq
            );
        }
        match self.spool.put(state.stream, &sample, generation, &usage) {
            Ok(()) => state.crashes.mark_reported(),
            Err(error) => tracing::error!("statistics sample {} is lost: {error}", sample.seq),
        }
    }
}

/// Returns the combined resource usage of the node and its gateway.
fn total_usage(runtime: &dyn GatewayRuntime) -> NodeResourceUsage {
    let processes = read_usage(runtime.process_id());
    NodeResourceUsage {
        memory_bytes: processes.own.memory_bytes + processes.descendants.memory_bytes,
        cpu_ms: processes.own.cpu_ms + processes.descendants.cpu_ms,
        restarts: runtime.restarts(),
    }
}
