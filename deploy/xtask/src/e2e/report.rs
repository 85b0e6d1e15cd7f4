//! Reports a scenario's steps and measurements: as text on standard error, and optionally as JSON on standard output.

use std::time::Instant;

use anyhow::{Context, Result};
use serde_json::{Map, Value, json};

#[derive(Default)]
pub struct ScenarioReport {
    steps: Vec<Value>,
    measurements: Map<String, Value>,
}

impl ScenarioReport {
    /// Runs and times a step.
    ///
    /// # Errors
    /// Returns the step's error, with the step's name as context.
    pub fn step<T>(&mut self, name: &str, step: impl FnOnce() -> Result<T>) -> Result<T> {
        let start = Instant::now();
        let outcome = step();
        let seconds = rounded_seconds(start);
        let verdict = if outcome.is_ok() { "ok" } else { "FAILED" };
        eprintln!("{verdict:6} {seconds:6.1} s  {name}");
        self.steps
            .push(json!({"name": name, "passed": outcome.is_ok(), "seconds": seconds}));
        outcome.with_context(|| name.to_owned())
    }

    pub fn measure(&mut self, name: &str, value: impl Into<Value>) {
        self.measurements.insert(name.to_owned(), value.into());
    }

    pub fn print(&self, outcome: &Result<()>, as_json: bool) {
        for (name, value) in &self.measurements {
            eprintln!("{name}: {value}");
        }
        let error = outcome.as_ref().err().map(|error| format!("{error:#}"));
        if as_json {
            let report = json!({"passed": error.is_none(), "error": error, "steps": self.steps, "measurements": self.measurements});
            println!("{report}");
        }
    }
}

/// Seconds since `start`, to a tenth.
pub fn rounded_seconds(start: Instant) -> f64 {
    (start.elapsed().as_secs_f64() * 10.0).round() / 10.0
}
