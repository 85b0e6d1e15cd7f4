//! Measures the noise and the misses of paging: seeded traffic runs through the real state machine,
//! alarm rules and notifier in virtual time.

mod cluster;
mod episode;
mod fleet;
mod leader;
mod outage;
mod report;
mod responses;
mod simulation;
mod teams;
mod traffic;

use std::sync::atomic::{AtomicUsize, Ordering};

use outage::Outage;
pub use outage::OutageKind;
pub use report::IncidentBenchReport;

/// The size and the seeds of a run.
#[derive(Clone, Copy, Debug, clap::Args)]
pub struct IncidentBenchOptions {
    /// The first seed. The rules are tuned on seeds below the default, and reported on the others
    #[arg(long, default_value_t = 9_000_000)]
    pub seed: u64,
    /// Fleets with ordinary traffic
    #[arg(long, default_value_t = 30)]
    pub fleets: u64,
    /// How long each of these fleets runs
    #[arg(long, default_value_t = 168)]
    pub hours: u64,
    /// Outages of each kind and extent
    #[arg(long, default_value_t = 100)]
    pub outages: usize,
    /// Only outages of this kind
    #[arg(long)]
    pub kind: Option<OutageKind>,
}

pub fn measure(options: IncidentBenchOptions) -> IncidentBenchReport {
    let seeds: Vec<u64> = (options.seed..options.seed + options.fleets).collect();
    let ordinary = map_in_parallel(&seeds, |seed| {
        simulation::run_ordinary(*seed, options.hours)
    });
    let mut outages = Vec::new();
    for kind in OutageKind::ALL {
        if options.kind.is_some_and(|wanted| wanted != kind) {
            continue;
        }
        for extent in kind.extents() {
            let drawn = (options.seed..).filter_map(|seed| Outage::draw(seed, kind, *extent));
            outages.extend(drawn.take(options.outages));
        }
    }
    let results = map_in_parallel(&outages, simulation::run_outage);
    IncidentBenchReport::new(options, &ordinary, &outages, &results)
}

/// Uses all cores, and retains the order of the inputs.
fn map_in_parallel<T: Sync, R: Send>(inputs: &[T], run: impl Fn(&T) -> R + Sync) -> Vec<R> {
    let next = AtomicUsize::new(0);
    let work = || {
        let indexes = std::iter::repeat_with(|| next.fetch_add(1, Ordering::Relaxed));
        let results = indexes.map_while(|index| Some((index, run(inputs.get(index)?))));
        results.collect::<Vec<_>>()
    };
    let cores = std::thread::available_parallelism().map_or(1, usize::from);
    let mut results = Vec::new();
    std::thread::scope(|scope| {
        let workers: Vec<_> = (0..cores).map(|_| scope.spawn(work)).collect();
        for worker in workers {
            let done = worker.join();
            results.extend(done.unwrap_or_else(|panic| std::panic::resume_unwind(panic)));
        }
    });
    results.sort_by_key(|(index, _)| *index);
    results.into_iter().map(|(_, result)| result).collect()
}
