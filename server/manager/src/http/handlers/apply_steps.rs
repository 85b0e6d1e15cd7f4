//! Works out a node's progress in applying a version from the steps that its log lines are tagged with.

use krakend_api as api;
use krakend_domain::GatewayKind;
use krakend_proto::node::{ApplyStep, LogLine};

use crate::clock::rfc3339;

/// The progress of the last version that `lines` show the node receiving.
pub fn progress(lines: &[LogLine], gateway: GatewayKind) -> Option<api::ApplyProgress> {
    let is_start = |line: &LogLine| line.apply_step() == ApplyStep::Received;
    let lines = &lines[lines.iter().rposition(is_start)?..];
    let find = |step| lines.iter().find(|it| it.apply_step() == step);
    let is_refused = find(ApplyStep::Refused).is_some();
    let is_serving = find(ApplyStep::Serving).is_some();
    let mut expected = vec![
        (ApplyStep::Received, "received", "Received"),
        (ApplyStep::Checked, "checked", "Checked by the gateway"),
    ];
    if gateway == GatewayKind::Krakend {
        let title = "New gateway healthy, taking requests";
        expected.push((ApplyStep::TookOver, "took-over", title));
    }
    expected.push((ApplyStep::Serving, "serving", "Serving"));
    // A change of engine skips steps.
    expected.retain(|it| !is_serving || find(it.0).is_some());
    // A node's first gateway has no predecessor to drain.
    if find(ApplyStep::Draining).is_some() {
        expected.push((ApplyStep::Drained, "drained", "Old gateway drained"));
    }
    let (mut previous_ms, mut is_next) = (None, true);
    let steps = expected.into_iter().map(|(step, name, title)| {
        let done_ms = find(step).map(|it| it.time_ms);
        let state = match done_ms {
            Some(_) => api::ApplyStepState::Done,
            None if !is_next => api::ApplyStepState::Waiting,
            None if is_refused => api::ApplyStepState::Refused,
            None => api::ApplyStepState::Running,
        };
        let took_ms = done_ms.and_then(|it| it.checked_sub(previous_ms?));
        (previous_ms, is_next) = (done_ms.or(previous_ms), is_next && done_ms.is_some());
        api::ApplyStep {
            name: name.into(),
            title: title.into(),
            state,
            done_at: done_ms.map(rfc3339),
            took_ms,
        }
    });
    Some(api::ApplyProgress {
        version: lines[0].apply_version,
        steps: steps.collect(),
    })
}

#[cfg(test)]
mod tests {
    use api::ApplyStepState::{Done, Refused, Running, Waiting};

    use super::*;

    fn lines(steps: &[(u64, ApplyStep)]) -> Vec<LogLine> {
        let line = |(time_ms, step): &(u64, ApplyStep)| LogLine {
            time_ms: *time_ms,
            apply_step: (*step).into(),
            apply_version: time_ms / 1_000,
            ..LogLine::default()
        };
        steps.iter().map(line).collect()
    }

    fn states(lines: &[LogLine], gateway: GatewayKind) -> Vec<api::ApplyStepState> {
        let steps = progress(lines, gateway).into_iter().flat_map(|it| it.steps);
        steps.map(|it| it.state).collect()
    }

    #[test]
    fn the_newest_version_has_finished_running_and_waiting_steps() {
        let log = lines(&[
            (1_000, ApplyStep::Received),
            (1_500, ApplyStep::Serving),
            (8_000, ApplyStep::Received),
            (8_300, ApplyStep::Checked),
            (10_200, ApplyStep::TookOver),
            (10_201, ApplyStep::Draining),
            (10_202, ApplyStep::Serving),
        ]);
        let krakend = GatewayKind::Krakend;
        assert_eq!(states(&log, krakend), [Done, Done, Done, Done, Running]);
        let progress = progress(&log, krakend).expect("a version");
        assert_eq!(progress.version, 8);
        assert_eq!(progress.steps[2].took_ms, Some(1_900));
        let early = states(&log[..3], GatewayKind::Embedded);
        assert_eq!(early, [Done, Running, Waiting]);
        assert_eq!(states(&log[..2], krakend), [Done, Done]);
        assert_eq!(states(&log[3..], krakend), []);
    }

    #[test]
    fn a_refusal_marks_the_first_unfinished_step() {
        let log = lines(&[(1, ApplyStep::Received), (2, ApplyStep::Refused)]);
        let states = states(&log, GatewayKind::Embedded);
        assert_eq!(states, [Done, Refused, Waiting]);
    }
}
