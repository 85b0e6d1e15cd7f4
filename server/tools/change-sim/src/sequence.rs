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

#[derive(Clone, Debug)]
pub struct Sequence {
    planted: Option<PlantedFault>,
    steps: Vec<Step>,
}

#[derive(Default)]
pub struct RunResult {
    /// The first violation of each broken promise.
    pub violations: BTreeMap<Promise, String>,
    pub log_entries: u64,
}

impl Sequence {
    pub fn generate(seed: u64, planted: Option<PlantedFault>) -> Self {
        let mut generator = StepGenerator::new(seed);
        let mut steps = generator.preamble();
        // The seeds that have found faults depend on this draw.
        generator.random.random_range(0..16_usize);
        let length = generator.random.random_range(20..70);
        steps.extend((0..length).map(|_| generator.step()));
        Self { planted, steps }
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
        runner.bootstrap();
        let mut result = RunResult::default();
        for step in self.steps.iter().chain(&Runner::DRAIN) {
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
            let broken = result.violations.entry(violation.promise);
            broken.or_insert(violation.detail);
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
        runner.bootstrap();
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
        self.steps
            .iter()
            .try_for_each(|step| writeln!(f, "  {step:?}"))
    }
}
