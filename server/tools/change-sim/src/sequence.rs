//! Generates a sequence from a seed, runs it, and shrinks it if it breaks a promise.

mod runner;

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::{collections::BTreeMap, fmt};

use rand::RngExt as _;

use crate::model::require;
use crate::recording::LogItem;
use crate::step::{Step, StepGenerator};
use crate::{PlantedFault, Promise};
use runner::Runner;

const RELEASED_LEVEL: u32 = 13;

#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum Levels {
    /// The newest feature level. Every fourth sequence begins at the released one, and raises it.
    Newest,
    Released,
}

#[derive(Clone, Debug)]
pub struct Sequence {
    first_level: u32,
    /// Whether the faults of the released level end the sequence without counting.
    excuses_released: bool,
    planted: Option<PlantedFault>,
    steps: Vec<Step>,
}

#[derive(Default)]
pub struct RunResult {
    /// The first violation of each broken promise.
    pub violations: BTreeMap<Promise, String>,
    pub log_entries: u64,
    /// Whether it ended at a fault of the released level, before that was raised.
    pub is_cut_short: bool,
}

impl Sequence {
    pub fn generate(seed: u64, levels: Levels, planted: Option<PlantedFault>) -> Self {
        let mut generator = StepGenerator::new(seed);
        let mut steps = generator.preamble();
        let raise_at = steps.len() + generator.random.random_range(0..16);
        let length = generator.random.random_range(20..70);
        steps.extend((0..length).map(|_| generator.step()));
        let mut first_level = RELEASED_LEVEL;
        if levels == Levels::Newest && seed % 4 == 3 {
            steps.insert(raise_at, Step::RaiseLevel);
        } else if levels == Levels::Newest {
            first_level = krakend_domain::FEATURE_LEVEL;
        }
        Self {
            first_level,
            excuses_released: levels == Levels::Newest,
            planted,
            steps,
        }
    }

    fn runner(&self) -> Runner {
        Runner::new(self.planted)
    }

    pub fn run(&self) -> RunResult {
        self.run_with(self.runner())
    }

    /// Like [`Self::run`], and prints what happens at each step.
    pub fn trace(&self) -> RunResult {
        self.run_with(self.runner().with_trace())
    }

    fn run_with(&self, mut runner: Runner) -> RunResult {
        runner.bootstrap(self.first_level);
        let mut result = RunResult::default();
        for step in self.steps.iter().chain(&Runner::DRAIN) {
            let is_released = runner.level() <= RELEASED_LEVEL;
            let taken = catch_unwind(AssertUnwindSafe(|| runner.take(*step)));
            let panicked = |_| {
                require(false, Promise::NothingPanics, || {
                    format!("{step:?} has panicked")
                })
            };
            let Err(violation) = taken.unwrap_or_else(panicked) else {
                continue;
            };
            let can_go_on = violation.promise.is_about_refusals();
            if self.excuses_released && is_released {
                result.is_cut_short = !can_go_on;
            } else {
                result
                    .violations
                    .entry(violation.promise)
                    .or_insert(violation.detail);
            }
            if !can_go_on {
                break;
            }
        }
        result.log_entries = runner.log_entries();
        result
    }

    /// The whole log, whatever the model says of it.
    pub fn record(&self) -> Vec<LogItem> {
        let mut runner = self.runner().with_recording();
        runner.bootstrap(self.first_level);
        for step in &self.steps {
            let _ = runner.take(*step);
        }
        runner.into_log()
    }

    /// Leaves out steps for as long as the same promise is broken.
    #[must_use]
    pub fn shrink(mut self, promise: Promise) -> Self {
        let mut chunk = self.steps.len().div_ceil(2).max(1);
        loop {
            let length = self.steps.len();
            let mut start = 0;
            while start < self.steps.len() {
                let mut shorter = self.clone();
                shorter
                    .steps
                    .drain(start..self.steps.len().min(start + chunk));
                if shorter.run().violations.contains_key(&promise) {
                    self = shorter;
                } else {
                    start += chunk;
                }
            }
            if chunk == 1 && self.steps.len() == length {
                return self;
            }
            chunk = chunk.div_ceil(2);
        }
    }

    pub fn step_count(&self) -> usize {
        self.steps.len()
    }
}

impl fmt::Display for Sequence {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "from feature level {}:", self.first_level)?;
        self.steps
            .iter()
            .try_for_each(|step| writeln!(f, "  {step:?}"))
    }
}
