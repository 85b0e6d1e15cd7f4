//! Measures how often the judge of rollouts is wrong: seeded traffic runs through the real state machine, planner and judge in
//! virtual time.

mod cluster;
mod documents;
mod random;
mod report;
mod scenario;
mod simulation;
mod traffic;

pub use cluster::{SimulatedCluster, bootstrap};
pub use random::SeededRng;
pub use report::JudgeBenchReport;
use scenario::RolloutScenario;
use simulation::{RolloutEnding, ScenarioOutcome, simulate};

/// Which rollouts to run.
#[derive(Clone, Copy, Debug, clap::Args)]
pub struct JudgeBenchOptions {
    /// The first seed. The judge is tuned on seeds below the default, and reported on the others
    #[arg(long, default_value_t = 6_000_000)]
    pub seed: u64,
    /// Harmless rollouts, and as many severely bad ones
    #[arg(long, default_value_t = 1_000)]
    pub rollouts: usize,
    /// Skip the scenarios with larger fleets
    #[arg(long, default_value_t = 200)]
    pub max_nodes: usize,
}

/// Runs harmless and bad versions side by side.
pub fn measure(options: JudgeBenchOptions) -> JudgeBenchReport {
    std::thread::scope(|scope| {
        let harmless = scope.spawn(|| run(options, false));
        let bad = run(options, true);
        let harmless = harmless.join();
        let harmless = harmless.unwrap_or_else(|panic| std::panic::resume_unwind(panic));
        JudgeBenchReport::new(options.seed, &harmless, &bad)
    })
}

/// Whether the harmless version of this seed completes, or its bad version is rolled back.
pub fn is_judged_rightly(seed: u64, is_bad: bool) -> bool {
    let ending = simulate(&RolloutScenario::draw(seed, is_bad)).ending;
    ending
        == if is_bad {
            RolloutEnding::RolledBack
        } else {
            RolloutEnding::Completed
        }
}

/// Bad versions are drawn until enough of them are severe.
fn run(options: JudgeBenchOptions, is_bad: bool) -> Vec<(RolloutScenario, ScenarioOutcome)> {
    let scenarios = (options.seed..).map(|seed| RolloutScenario::draw(seed, is_bad));
    let (mut results, mut counted) = (Vec::new(), 0);
    for scenario in scenarios.filter(|it| it.nodes.len() <= options.max_nodes) {
        if counted == options.rollouts {
            break;
        }
        let outcome = simulate(&scenario);
        counted += usize::from(!is_bad || outcome.is_severe);
        results.push((scenario, outcome));
    }
    results
}
