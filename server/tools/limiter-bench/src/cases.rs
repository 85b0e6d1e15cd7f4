//! The cases that are simulated, and their goals.

use krakend_limiter::{LimiterConfig, MILLISECOND, SECOND};

use crate::fleet::{self, NETWORK_DELAY};
use crate::outcome::Outcome;
use crate::report::{LimiterReport, ReportRow};
use crate::scenario::{FAULT_TIME, Fault, Scenario};

const FAULT_SECOND: usize = (FAULT_TIME / SECOND) as usize;
/// The seconds after which a fleet must be back to normal.
const RECOVERY_SECONDS: usize = 5;

#[derive(Clone, Copy, Debug, clap::Args)]
pub struct LimiterBenchOptions {
    #[arg(long, default_value_t = 1)]
    pub seed: u64,
    /// Stop at 30 nodes, 20 times the limit and 20,000 keys
    #[arg(long)]
    pub quick: bool,
}

/// The outcomes of one case's runs.
struct CaseRuns<'a> {
    case: &'static str,
    outcomes: Vec<Outcome>,
    rows: &'a mut Vec<ReportRow>,
}

impl CaseRuns<'_> {
    /// Reports the highest value of any run.
    fn row(&mut self, measure: &'static str, goal: Option<f64>, value: impl Fn(&Outcome) -> f64) {
        let value = max(self.outcomes.iter().map(value));
        self.rows.push(ReportRow {
            case: self.case,
            measure,
            value,
            goal,
        });
    }

    fn accuracy(&mut self, max_above: f64, max_below: f64) {
        self.row("% above the ideal, over 10 s", Some(max_above), |it| {
            max(it.deviations(10))
        });
        self.row("% below the ideal, over 10 s", Some(max_below), |it| {
            max(it.deviations(10).map(|it| -it))
        });
    }

    fn longest_wait(&mut self, goal_ms: f64) {
        self.row("longest wait, ms", Some(goal_ms), |it| match it.undecided {
            0 => max(it.waits.iter().map(|it| *it as f64 / MILLISECOND as f64)),
            _ => f64::INFINITY,
        });
    }

    fn excess_requests(&mut self, goal: f64) {
        self.row("requests more or fewer than the ideal", Some(goal), |it| {
            it.total().admitted.abs_diff(it.total().ideal) as f64
        });
    }
}

fn max(values: impl Iterator<Item = f64>) -> f64 {
    values.fold(0.0, f64::max)
}

struct LimiterBench {
    options: LimiterBenchOptions,
    rows: Vec<ReportRow>,
}

pub fn measure(options: LimiterBenchOptions) -> LimiterReport {
    let mut bench = LimiterBench {
        options,
        rows: Vec::new(),
    };
    bench.healthy();
    bench.faults();
    bench.partitions();
    bench.flood();
    LimiterReport {
        seed: options.seed,
        rows: bench.rows,
    }
}

impl LimiterBench {
    /// Every fleet size with each load, spread evenly and on one node.
    fn grid(&self, loads: &[f64]) -> Vec<Scenario> {
        let sizes: &[usize] = if self.options.quick {
            &[3, 30]
        } else {
            &[3, 10, 100, 1_000]
        };
        let mut scenarios = Vec::new();
        for (&nodes, &load) in sizes
            .iter()
            .flat_map(|it| loads.iter().map(move |load| (it, load)))
        {
            for is_on_one_node in [false, true] {
                let seed = self
                    .options
                    .seed
                    .wrapping_mul(1_000)
                    .wrapping_add(scenarios.len() as u64);
                scenarios.push(Scenario {
                    load,
                    is_on_one_node,
                    ..Scenario::new(seed, nodes)
                });
            }
        }
        scenarios
    }

    fn overloads(&self) -> Vec<Scenario> {
        self.grid(if self.options.quick {
            &[2.0, 20.0]
        } else {
            &[2.0, 10.0, 100.0]
        })
    }

    fn run(
        &mut self,
        case: &'static str,
        scenarios: impl IntoIterator<Item = Scenario>,
    ) -> CaseRuns<'_> {
        let outcomes = scenarios.into_iter().map(fleet::run).collect();
        CaseRuns {
            case,
            outcomes,
            rows: &mut self.rows,
        }
    }

    fn healthy(&mut self) {
        let round_trip_ms = (2 * NETWORK_DELAY.end) as f64 / MILLISECOND as f64;
        let mut runs = self.run("1,000 a second", self.overloads());
        runs.accuracy(1.0, 3.0);
        runs.longest_wait(round_trip_ms);
        runs.row("packets a second, whole fleet", None, |it| {
            it.packets as f64 / (it.seconds.len() + 1) as f64
        });

        let small = self.overloads().into_iter().map(five_a_minute);
        self.run("5 a minute", small).excess_requests(0.0);

        let below = self
            .grid(&[0.5, 0.9])
            .into_iter()
            .map(|it| Scenario { seconds: 60, ..it });
        let mut runs = self.run("50 and 90 % of the limit", below);
        runs.row("% rejected", Some(0.01), |it| {
            100.0 - 100.0 * it.total().admitted as f64 / it.total().offered as f64
        });

        let is_busy =
            |it: &Scenario| it.is_on_one_node || it.per_second * it.load / it.nodes as f64 >= 100.0;
        let busy = self.grid(&[0.9, 2.0, 20.0]).into_iter().filter(is_busy);
        let mut runs = self.run("100 a second on a node", busy);
        runs.row("% that wait, after the first second", Some(0.1), |it| {
            let counts = it.sum(1..it.seconds.len());
            100.0 * counts.waited as f64 / counts.offered as f64
        });
    }

    fn faults(&mut self) {
        let cases = [
            ("owner killed", Fault::OwnerKilled),
            ("all pods replaced in 4 s", Fault::PodsReplaced),
            ("20 % packet loss", Fault::PacketLoss),
        ];
        for (case, fault) in cases {
            let scenarios = self.grid(&[0.9, 2.0, 20.0]).into_iter().map(|it| Scenario {
                fault,
                seconds: 20,
                ..it
            });
            let mut runs = self.run(case, scenarios);
            runs.accuracy(10.0, 10.0);
            runs.longest_wait(50.0);
            if fault != Fault::PacketLoss {
                let deviation = |it: &Outcome| {
                    max(it
                        .deviations(10)
                        .skip(FAULT_SECOND + RECOVERY_SECONDS)
                        .map(f64::abs))
                };
                runs.row(
                    "% off the ideal, from 5 s after it began",
                    Some(3.0),
                    deviation,
                );
            }
            let small = self.grid(&[20.0]).into_iter().map(|it| Scenario {
                fault,
                ..five_a_minute(it)
            });
            let mut runs = self.run(case, small);
            runs.row(
                "5 a minute: % off the ideal, over 5 minutes",
                Some(10.0),
                |it| max(it.deviations(it.seconds.len()).map(f64::abs)),
            );
        }
    }

    fn partitions(&mut self) {
        for (case, fault, max_above) in [
            ("a third cut off", Fault::Partition, 50.0),
            ("UDP blocked", Fault::UdpBlocked, 10.0),
        ] {
            let scenarios = self.grid(&[2.0, 20.0]).into_iter().map(|it| Scenario {
                fault,
                seconds: 20,
                ..it
            });
            let mut runs = self.run(case, scenarios);
            runs.row(
                "% above the ideal, over the first 10 s",
                Some(100.0),
                |it| max(it.deviations(10)),
            );
            let later = |it: &Outcome| max(it.deviations(10).skip(FAULT_SECOND + RECOVERY_SECONDS));
            runs.row(
                "% above the ideal, from 5 s after it began",
                Some(max_above),
                later,
            );
            runs.longest_wait(50.0);
            runs.row("runs in which no node reports it", Some(0.0), |it| {
                f64::from(it.degraded_nodes == 0)
            });
        }
    }

    /// The tables are much smaller than the flood, and no flooded bucket is full again before the end.
    fn flood(&mut self) {
        let (case, keys) = if self.options.quick {
            ("20,000 new keys", 20_000)
        } else {
            ("a million new keys", 1_000_000)
        };
        let config = LimiterConfig {
            max_buckets: keys / 20,
            max_keys: keys / 100,
            ..LimiterConfig::default()
        };
        let scenario = Scenario {
            per_second: 5.0 / 600.0,
            capacity: 5,
            load: 1_000.0,
            seconds: 20,
            flood_per_second: keys as f64 / 20.0,
            config,
            ..Scenario::new(self.options.seed, 3)
        };
        let mut runs = self.run(case, [scenario]);
        runs.excess_requests(0.0);
        runs.row(
            "entries on a node",
            Some((config.max_buckets + config.max_keys) as f64),
            |it| it.max_entries as f64,
        );
    }
}

/// The run ends between two tokens, so that the network's delay cannot move one across its end.
fn five_a_minute(scenario: Scenario) -> Scenario {
    Scenario {
        per_second: 5.0 / 60.0,
        capacity: 5,
        seconds: 306,
        ..scenario
    }
}
