//! Derives a node's progress in applying a version from its log.

use krakend_api::{GatewayKind, NodeLogLine};

use super::clock;

/// The state of one step of applying a version.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ApplyStepState {
    Done,
    Running,
    Waiting,
    Refused,
}

/// One step of applying a version on a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct VersionApplyStep {
    pub label: &'static str,
    pub state: ApplyStepState,
    /// The time at which the step finished, in Unix milliseconds.
    pub at: Option<i64>,
    /// The time since the previous step finished.
    pub took_ms: Option<u64>,
}

/// Parses the steps of applying `version` from log lines, oldest first. The result is empty if the log does not contain the first
/// step.
///
/// The expected messages are logged by `server/node/src/applier.rs` and by the gateway supervisor.
#[must_use]
pub fn from_log(
    lines: &[NodeLogLine],
    version: u64,
    gateway: GatewayKind,
) -> Vec<VersionApplyStep> {
    let starts_with = |line: &NodeLogLine, template: &str| line.message.starts_with(template);
    let received = format!("version {version} is received");
    let Some(start) = lines.iter().rposition(|l| starts_with(l, &received)) else {
        return Vec::new();
    };
    let lines = &lines[start..];
    let template = |text: &str| text.replace("{}", &version.to_string());
    let mut expected: Vec<(&'static str, String)> = vec![
        ("Received", received),
        (
            "Checked by the gateway",
            template("the gateway has checked version {}"),
        ),
    ];
    if gateway == GatewayKind::Krakend {
        expected.push((
            "New gateway healthy, taking requests",
            "a gateway took over".to_owned(),
        ));
    }
    expected.push(("Serving", template("serving version {}")));
    // A node's first gateway has no predecessor to drain.
    if lines
        .iter()
        .any(|l| starts_with(l, "the old gateway drains"))
    {
        expected.push((
            "Old gateway drained",
            "the old gateway has stopped".to_owned(),
        ));
    }
    let refused = lines
        .iter()
        .any(|l| starts_with(l, &template("the gateway refuses version {}")));
    let mut previous_at = None;
    let mut out: Vec<VersionApplyStep> = Vec::new();
    let mut previous_done = true;
    for (name, text) in expected {
        let found = lines.iter().find(|l| starts_with(l, &text));
        let at = found.and_then(|l| clock::parse(&l.time));
        let state = match (found, previous_done) {
            (Some(_), _) => ApplyStepState::Done,
            (None, true) if refused => ApplyStepState::Refused,
            (None, true) => ApplyStepState::Running,
            (None, false) => ApplyStepState::Waiting,
        };
        previous_done = previous_done && found.is_some();
        let took_ms = at
            .zip(previous_at)
            .and_then(|(at, b): (i64, i64)| u64::try_from(at - b).ok());
        previous_at = at.or(previous_at);
        out.push(VersionApplyStep {
            label: name,
            state,
            at,
            took_ms,
        });
    }
    out
}

#[cfg(test)]
mod tests {
    use super::*;

    fn lines(all: &[(&str, &str)]) -> Vec<NodeLogLine> {
        all.iter()
            .map(|(time, message)| NodeLogLine {
                time: format!("2026-11-17T13:32:{time}Z"),
                level: "INFO".to_owned(),
                source: "krakend-node".to_owned(),
                message: (*message).to_owned(),
            })
            .collect()
    }

    fn states(steps: &[VersionApplyStep]) -> Vec<ApplyStepState> {
        steps.iter().map(|s| s.state).collect()
    }

    #[test]
    fn a_running_apply_has_what_is_done_what_runs_and_what_waits() {
        use ApplyStepState::{Done, Running, Waiting};
        let log = lines(&[
            ("01.000", "version 41 is received, 612 bytes"),
            ("01.500", "serving version 41"),
            ("08.000", "version 42 is received, 620 bytes"),
            ("08.300", "the gateway has checked version 42"),
            ("10.200", "a gateway took over pid=4127 port=18081"),
            ("10.201", "the old gateway drains"),
            ("10.202", "serving version 42"),
        ]);
        let steps = from_log(&log, 42, GatewayKind::Krakend);
        assert_eq!(states(&steps), [Done, Done, Done, Done, Running]);
        assert_eq!(steps[1].took_ms, Some(300));
        assert_eq!(steps[2].took_ms, Some(1_900));
        let early = from_log(&log[..3], 42, GatewayKind::Embedded);
        assert_eq!(states(&early), [Done, Running, Waiting]);
        assert!(from_log(&log[..2], 42, GatewayKind::Krakend).is_empty());
    }

    #[test]
    fn a_refusal_stands_where_the_steps_ended() {
        let log = lines(&[
            ("08.000", "version 42 is received, 620 bytes"),
            ("08.300", "the gateway refuses version 42: unknown key"),
        ]);
        let steps = from_log(&log, 42, GatewayKind::Embedded);
        assert_eq!(
            states(&steps),
            [
                ApplyStepState::Done,
                ApplyStepState::Refused,
                ApplyStepState::Waiting
            ]
        );
    }
}
