use std::sync::Arc;
use std::time::Duration;

use krakend_domain::{Millis, StatisticsSample, WINDOW_MS};
use tokio::sync::Mutex;
use uuid::Uuid;

use super::boundary::{interval, next_boundary};
use super::{Spool, Totals, convert};
use crate::applier::{Applier, Calm};
use crate::clock;
use crate::runtime::Runtime;
use crate::runtime::process::read_use;

/// Turns the gateway's counters into samples. Empty ones too: they prove that nothing happened.
pub struct Sampler {
    runtime: Arc<dyn Runtime>,
    applier: Arc<Applier>,
    spool: Arc<Spool>,
    wanted: Box<dyn Fn() -> bool + Send + Sync>,
    totals: Arc<Totals>,
    period_ms: u64,
    state: Mutex<State>,
}

struct State {
    /// One run of the program.
    stream: Uuid,
    seq: u64,
    start_ms: Millis,
    used: Used,
    /// Before the counters were last read. At first `None`: they have requests from before a version served.
    calm: Option<Calm>,
}

/// Sums since the start of the processes.
#[derive(Clone, Copy, Default)]
struct Used {
    memory_bytes: u64,
    cpu_ms: u64,
    restarts: u32,
}

impl Sampler {
    /// `wanted` is asked for each sample: without managers, or with none of ours, samples only count here.
    pub fn new(
        runtime: Arc<dyn Runtime>,
        applier: Arc<Applier>,
        spool: Arc<Spool>,
        period: Duration,
        totals: Arc<Totals>,
        wanted: impl Fn() -> bool + Send + Sync + 'static,
    ) -> Self {
        let state = State {
            stream: Uuid::new_v4(),
            seq: 0,
            start_ms: clock::wall_ms(),
            used: used(runtime.as_ref()),
            calm: None,
        };
        Self {
            runtime,
            applier,
            spool,
            wanted: Box::new(wanted),
            totals,
            period_ms: u64::try_from(period.as_millis()).unwrap_or(10_000),
            state: Mutex::new(state),
        }
    }

    /// Samples until it is dropped.
    pub async fn run(&self) {
        loop {
            let boundary = next_boundary(clock::wall_ms(), self.period_ms);
            // The clock may be set while we sleep: never for longer than a period at a time.
            while let Some(left) = boundary
                .checked_sub(clock::wall_ms())
                .filter(|left| *left > 0)
            {
                tokio::time::sleep(Duration::from_millis(left.min(self.period_ms))).await;
                if clock::wall_ms() + self.period_ms < boundary {
                    break;
                }
            }
            self.sample().await;
        }
    }

    /// Takes what was counted since the last sample. After the gateway's end: the final one.
    pub async fn sample(&self) {
        let mut state = self.state.lock().await;
        let began = std::mem::replace(&mut state.calm, self.applier.calm());
        let counted = self.runtime.take_statistics().await;
        let throughout = began.filter(|_| began == self.applier.calm());
        let generation = throughout.map_or(0, |calm| calm.generation);
        self.totals.add(&counted);
        let read_ms = clock::wall_ms();
        let now = used(self.runtime.as_ref());
        let (start_ms, end_ms) = interval(state.start_ms, read_ms);
        let mut sample = StatisticsSample {
            seq: state.seq + 1,
            start_ms,
            end_ms,
            endpoints: Vec::new(),
            backends: Vec::new(),
            connections: 0,
            memory_bytes: now.memory_bytes,
            cpu_ms: now.cpu_ms.saturating_sub(state.used.cpu_ms),
            restarts: now.restarts.saturating_sub(state.used.restarts),
        };
        convert::fill(&mut sample, counted);
        state.seq += 1;
        state.used = now;
        // What lies between the edge and a much later reading stays uncovered.
        state.start_ms = end_ms.max(read_ms - read_ms % WINDOW_MS);
        if !(self.wanted)() {
            return;
        }
        if let Err(error) = self.spool.put(state.stream, &sample, generation) {
            tracing::error!("statistics sample {} is lost: {error}", sample.seq);
        }
    }
}

/// Node and gateway together.
fn used(runtime: &dyn Runtime) -> Used {
    let read = read_use(runtime.process_id());
    Used {
        memory_bytes: read.own.memory_bytes + read.started.memory_bytes,
        cpu_ms: read.own.cpu_ms + read.started.cpu_ms,
        restarts: runtime.restarts(),
    }
}
