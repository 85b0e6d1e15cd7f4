//! The table of results.

use std::fmt;

use serde::Serialize;

/// One measurement: the worst value of a case's runs, and its goal.
#[derive(Clone, Debug, Serialize)]
pub struct ReportRow {
    pub case: &'static str,
    pub measure: &'static str,
    pub value: f64,
    /// The highest acceptable value, if the measurement has one.
    pub goal: Option<f64>,
}

#[derive(Clone, Debug, Serialize)]
pub struct LimiterReport {
    pub seed: u64,
    pub rows: Vec<ReportRow>,
}

impl ReportRow {
    fn meets_goal(&self) -> bool {
        self.goal.is_none_or(|goal| self.value <= goal)
    }
}

impl LimiterReport {
    pub fn meets_goals(&self) -> bool {
        self.rows.iter().all(ReportRow::meets_goal)
    }
}

impl fmt::Display for LimiterReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(
            f,
            "Simulated fleets against one ideal token bucket, seed {}",
            self.seed
        )?;
        writeln!(
            f,
            "{:<26} {:<48} {:>11} {:>9}",
            "case", "measure", "worst run", "goal"
        )?;
        for row in &self.rows {
            let goal = row.goal.map(|it| it.to_string()).unwrap_or_default();
            let missed = if row.meets_goal() { "" } else { "  MISSED" };
            let value = (row.value * 1_000.0).round() / 1_000.0;
            writeln!(
                f,
                "{:<26} {:<48} {value:>11} {goal:>9}{missed}",
                row.case, row.measure
            )?;
        }
        Ok(())
    }
}
