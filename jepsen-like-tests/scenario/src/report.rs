//! The results of a scenario run: one human-readable line per step, and a final line of JSON.

use serde::Serialize;
use serde_json::Value;

/// The result of a whole scenario run.
#[derive(Debug, Serialize)]
pub struct ScenarioReport {
    pub ok: bool,
    pub steps: Vec<StepReport>,
    /// The number of generated requests that did not get the expected response.
    pub failed_requests: u64,
    pub gateway: crate::GatewayKind,
    pub duration_ms: u64,
}

/// The result of one scenario step.
#[derive(Clone, Debug, Serialize)]
pub struct StepReport {
    pub number: u8,
    pub name: &'static str,
    pub ok: bool,
    /// The step's measurements. A failed step has `error` instead, and a step that could not be attempted has `{"skipped":
    /// reason}`.
    pub figures: Value,
    pub took_ms: u64,
}

impl ScenarioReport {
    /// Formats the report as the final line of JSON.
    pub fn json(&self) -> String {
        serde_json::to_string(self)
            .unwrap_or_else(|error| format!("{{\"ok\":false,\"error\":\"{error}\"}}"))
    }

    /// Describes the failures, for a test's assertion message.
    pub fn failure_message(&self) -> String {
        let failed = self.steps.iter().filter(|step| !step.ok);
        let texts: Vec<String> = failed
            .map(|step| {
                format!(
                    "step {} ({}): {}",
                    step.number,
                    step.name,
                    step.figures["error"].as_str().unwrap_or("not reached")
                )
            })
            .collect();
        format!(
            "failed requests: {}\n{}",
            self.failed_requests,
            texts.join("\n")
        )
    }
}

impl StepReport {
    /// Formats the step's number, verdict, name and measurements as a human-readable line.
    pub fn format_line(&self) -> String {
        let verdict = if !self.ok {
            "FAILED "
        } else if self.figures.get("skipped").is_some() {
            "skipped"
        } else {
            "ok     "
        };
        let measurements = if self.ok {
            format_measurements(&self.figures)
        } else {
            String::new()
        };
        format!(
            "{}. {verdict} {:<52} {:>6.1} s  {measurements}",
            self.number,
            self.name,
            self.took_ms as f64 / 1000.0
        )
    }
}

fn format_measurements(value: &Value) -> String {
    let Some(map) = value.as_object() else {
        return String::new();
    };
    let format_pair = |(key, value): (&String, &Value)| match value {
        Value::String(text) => format!("{key}={text}"),
        Value::Array(items) if items.iter().any(Value::is_object) => {
            format!("{key}={}", items.len())
        }
        other => format!("{key}={other}"),
    };
    map.iter().map(format_pair).collect::<Vec<_>>().join(" ")
}
