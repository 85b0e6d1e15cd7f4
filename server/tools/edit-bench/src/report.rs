//! Compares the outcomes of a suite's edits with the goals.

use std::fmt;

use serde::Serialize;

use crate::simulation::{EditOutcome, Ending};

const MIN_STOPPED_PERCENT: usize = 85;
const MAX_HARMLESS_STOPPED_PERCENT: usize = 5;

#[derive(Debug, Serialize)]
pub struct JudgedEdit {
    pub name: String,
    pub kind: String,
    pub is_bad: bool,
    #[serde(flatten)]
    pub outcome: EditOutcome,
}

/// The result of one suite on one gateway.
#[derive(Debug, Default, Serialize)]
pub struct EditBenchReport {
    pub gateway: &'static str,
    pub bad: usize,
    /// Before or in the canary.
    pub bad_stopped: usize,
    /// Those of them that no node has served.
    pub bad_refused: usize,
    /// Those of them that were refused, or of which `config check` has warned.
    pub bad_named: usize,
    pub harmless: usize,
    pub harmless_stopped: usize,
    pub edits: Vec<JudgedEdit>,
}

impl EditBenchReport {
    pub fn add(&mut self, edit: JudgedEdit) {
        let ending = edit.outcome.ending;
        if edit.is_bad {
            self.bad += 1;
        } else {
            self.harmless += 1;
            self.harmless_stopped += usize::from(ending != Ending::Completed);
        }
        if edit.is_bad && matches!(ending, Ending::Refused | Ending::StoppedInCanary) {
            let is_refused = ending == Ending::Refused;
            self.bad_stopped += 1;
            self.bad_refused += usize::from(is_refused);
            self.bad_named += usize::from(is_refused || !edit.outcome.warnings.is_empty());
        }
        self.edits.push(edit);
    }

    pub fn meets_goals(&self) -> bool {
        100 * self.bad_stopped >= MIN_STOPPED_PERCENT * self.bad
            && 2 * self.bad_named >= self.bad_stopped
            && 100 * self.harmless_stopped <= MAX_HARMLESS_STOPPED_PERCENT * self.harmless
    }
}

impl fmt::Display for JudgedEdit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let label = if self.is_bad { "bad" } else { "harmless" };
        let EditOutcome {
            ending,
            reason,
            warnings,
        } = &self.outcome;
        write!(f, "{label}, {}: {}: {ending:?}", self.kind, self.name)?;
        let lines = reason.lines().chain(warnings.iter().map(String::as_str));
        lines
            .into_iter()
            .try_for_each(|line| write!(f, "\n    {line}"))
    }
}

impl fmt::Display for EditBenchReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut row = |label: &str, count: usize, total: usize| {
            let percent = 100.0 * count as f64 / total.max(1) as f64;
            writeln!(
                f,
                "{:<9} {label:<45} {count} of {total} ({percent:.0} %)",
                self.gateway
            )
        };
        row("bad edits stopped (goal: 85 %)", self.bad_stopped, self.bad)?;
        row(
            "  named before any node changed (goal: half)",
            self.bad_named,
            self.bad_stopped,
        )?;
        row(
            "  refused before any node changed",
            self.bad_refused,
            self.bad_stopped,
        )?;
        row(
            "harmless edits stopped (goal: 5 %)",
            self.harmless_stopped,
            self.harmless,
        )
    }
}
