//! How far a node is with a version, by what it writes into its log.

use krakend_api::{GatewayKind, NodeLogLine};

use super::clock;

/// Where one step stands.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum State {
    Done,
    Running,
    Waiting,
    Refused,
}

/// One step.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Step {
    pub words: &'static str,
    pub state: State,
    /// When it was done, Unix milliseconds.
    pub at: Option<i64>,
    /// Milliseconds since the step before.
    pub took: Option<u64>,
}

/// The steps of `version`, from the log's lines (oldest first). Nothing where the log no longer, or not yet, has their begin.
///
/// The words that are looked for are those of `server/node/src/applier.rs` and of the supervisor of gateways.
#[must_use]
pub fn of_version(lines: &[NodeLogLine], version: u64, gateway: GatewayKind) -> Vec<Step> {
    let is = |line: &NodeLogLine, words: &str| line.message.starts_with(words);
    let received = format!("version {version} is received");
    let Some(begin) = lines.iter().rposition(|l| is(l, &received)) else {
        return Vec::new();
    };
    let lines = &lines[begin..];
    let words = |text: &str| text.replace("{}", &version.to_string());
    let mut wanted: Vec<(&'static str, String)> = vec![
        ("Received", received),
        (
            "Checked by the gateway",
            words("the gateway has checked version {}"),
        ),
    ];
    if gateway == GatewayKind::Krakend {
        wanted.push((
            "New gateway healthy, taking requests",
            "a gateway took over".to_owned(),
        ));
    }
    wanted.push(("Serving", words("serving version {}")));
    // The first gateway of a node replaces none.
    if lines.iter().any(|l| is(l, "the old gateway drains")) {
        wanted.push((
            "Old gateway drained",
            "the old gateway has stopped".to_owned(),
        ));
    }
    let refused = lines
        .iter()
        .any(|l| is(l, &words("the gateway refuses version {}")));
    let mut before = None;
    let mut out: Vec<Step> = Vec::new();
    let mut open = true;
    for (name, text) in wanted {
        let found = lines.iter().find(|l| is(l, &text));
        let at = found.and_then(|l| clock::parse(&l.time));
        let state = match (found, open) {
            (Some(_), _) => State::Done,
            (None, true) if refused => State::Refused,
            (None, true) => State::Running,
            (None, false) => State::Waiting,
        };
        open = open && found.is_some();
        let took = at
            .zip(before)
            .and_then(|(at, b): (i64, i64)| u64::try_from(at - b).ok());
        before = at.or(before);
        out.push(Step {
            words: name,
            state,
            at,
            took,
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

    fn states(steps: &[Step]) -> Vec<State> {
        steps.iter().map(|s| s.state).collect()
    }

    #[test]
    fn a_running_apply_has_what_is_done_what_runs_and_what_waits() {
        use State::{Done, Running, Waiting};
        let log = lines(&[
            ("01.000", "version 41 is received, 612 bytes"),
            ("01.500", "serving version 41"),
            ("08.000", "version 42 is received, 620 bytes"),
            ("08.300", "the gateway has checked version 42"),
            ("10.200", "a gateway took over pid=4127 port=18081"),
            ("10.201", "the old gateway drains"),
            ("10.202", "serving version 42"),
        ]);
        let steps = of_version(&log, 42, GatewayKind::Krakend);
        assert_eq!(states(&steps), [Done, Done, Done, Done, Running]);
        assert_eq!(steps[1].took, Some(300));
        assert_eq!(steps[2].took, Some(1_900));
        let early = of_version(&log[..3], 42, GatewayKind::Embedded);
        assert_eq!(states(&early), [Done, Running, Waiting]);
        assert!(of_version(&log[..2], 42, GatewayKind::Krakend).is_empty());
    }

    #[test]
    fn a_refusal_stands_where_the_steps_ended() {
        let log = lines(&[
            ("08.000", "version 42 is received, 620 bytes"),
            ("08.300", "the gateway refuses version 42: unknown key"),
        ]);
        let steps = of_version(&log, 42, GatewayKind::Embedded);
        assert_eq!(
            states(&steps),
            [State::Done, State::Refused, State::Waiting]
        );
    }
}
