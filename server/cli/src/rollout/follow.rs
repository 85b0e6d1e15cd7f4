//! Follows a staged rollout until it ends.

use std::time::{Duration, Instant};

use anyhow::Context;
use krakend_api::{self as api, RolloutPhase as Phase};
use krakend_log::print_stderr;
use krakend_settings::parse_duration;

use super::{describe, lookup::find};
use crate::{
    client::ApiClient,
    follow::is_permanent,
    hint::fleet_flag,
    output::{
        EXIT_REFUSED, EXIT_SUPERSEDED, EXIT_TIMEOUT, ExitCodeError, OutputFormat, print_line,
    },
    seatless,
    tables::format_duration,
};

const TIME_FORMAT: &str = "%H:%M:%SZ";
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// How long to keep polling while no manager responds. Elections and restarts take far less, and a pipeline must not hang on
/// managers that are gone.
const UNREACHABLE_TIMEOUT: Duration = Duration::from_secs(300);

/// The `--wait` flags of the commands that start or advance a rollout.
#[derive(Clone, Copy, Debug, clap::Args)]
pub struct WaitArgs {
    /// Wait until the rollout ends. Exits with 0 when it is complete, 3 if it is refused, rolled back, halted or aborted, 4 on
    /// timeout, and 5 if another publication supersedes it
    #[arg(long)]
    wait: bool,
    /// Stop waiting after this time, for example 30m; the rollout continues [default: no limit for a staged rollout, otherwise 5m]
    #[arg(long, value_name = "TIME", requires = "wait", value_parser = parse_duration)]
    timeout: Option<u64>,
}

/// The start time and optional timeout of a wait for a rollout.
#[derive(Clone, Copy, Debug)]
pub struct WaitDeadline {
    pub started: Instant,
    /// The value of `--timeout`, if it was given.
    pub timeout: Option<Duration>,
}

impl WaitDeadline {
    pub fn from_now(timeout_s: Option<u64>) -> Self {
        Self {
            started: Instant::now(),
            timeout: timeout_s.map(Duration::from_secs),
        }
    }

    pub fn has_expired(self) -> bool {
        self.timeout.is_some_and(|it| self.started.elapsed() > it)
    }
}

impl WaitArgs {
    pub fn is_enabled(self) -> bool {
        self.wait
    }

    /// Returns a deadline counted from now, or `None` without `--wait`.
    pub fn deadline(self) -> Option<WaitDeadline> {
        self.wait.then(|| WaitDeadline::from_now(self.timeout))
    }

    /// With `--wait`, follows the rollout to its end. The command's response is already printed, so scripts get the outcome from
    /// the exit code.
    pub async fn follow(
        self,
        client: &ApiClient,
        fleet: &str,
        id: u64,
        output: OutputFormat,
    ) -> anyhow::Result<()> {
        let Some(deadline) = self.deadline() else {
            return Ok(());
        };
        let last = follow(client, fleet, id, deadline, output).await?;
        print_verdict(verdict(&last.summary, deadline), output)
    }
}

/// Polls until the rollout ends or the deadline expires. With table output, prints each new status message.
pub async fn follow(
    client: &ApiClient,
    fleet: &str,
    id: u64,
    deadline: WaitDeadline,
    output: OutputFormat,
) -> anyhow::Result<api::StagedRollout> {
    let (mut last_printed, mut last_window) = (String::new(), String::new());
    let mut last_response = Instant::now();
    loop {
        let mut window = String::new();
        let status = match find(client, fleet, Some(id)).await {
            Ok(staged) if has_ended(staged.summary.phase) || deadline.has_expired() => {
                if staged.summary.phase == Phase::Complete {
                    seatless::wait_for_version(client, fleet, staged.summary.version, deadline)
                        .await?;
                }
                return Ok(staged);
            }
            Ok(staged) => {
                last_response = Instant::now();
                window = window_end_suffix(&staged).unwrap_or_default();
                describe::with_advice(describe::status_message(&staged.summary), &staged.summary)
            }
            Err(error) if is_permanent(&error) => return Err(error),
            Err(error) if deadline.has_expired() => {
                let text = format!("the time is over, and rollout {id} may go on: {error:#}");
                return Err(ExitCodeError::with_code(EXIT_TIMEOUT, text));
            }
            Err(error) if last_response.elapsed() > UNREACHABLE_TIMEOUT => {
                let (outage, fleet) = (
                    format_duration(UNREACHABLE_TIMEOUT.as_secs()),
                    fleet_flag(fleet),
                );
                return Err(error).context(format!(
                    "no answer for {outage}; `rollout watch {id}{fleet}` follows the rollout again"
                ));
            }
            // Keep polling: a leader election must not fail a pipeline.
            Err(_) => "no manager answers at the moment; still waiting".into(),
        };
        // With JSON or YAML output, standard error is reserved for problem documents.
        // A new leader starts the window again, under the same status.
        let has_new_window = !window.is_empty() && window != last_window;
        if (status != last_printed || has_new_window) && output == OutputFormat::Table {
            let now = jiff::Timestamp::now().strftime(TIME_FORMAT);
            print_stderr!("{now}  {}{window}", status.replace('\n', "\n           "));
        }
        (last_printed, last_window) = (status, window);
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Returns a suffix such as `, until 10:05:00Z` during a verification window, to explain why no progress is printed.
fn window_end_suffix(staged: &api::StagedRollout) -> Option<String> {
    let is_running = !describe::waits_for_traffic(&staged.summary);
    let until: jiff::Timestamp = staged.verifying_until.as_ref()?.parse().ok()?;
    (staged.summary.phase == Phase::Verifying && is_running && until > jiff::Timestamp::now())
        .then(|| format!(", until {}", until.strftime(TIME_FORMAT)))
}

/// Whether to stop waiting. A halted rollout may still be resumed, but a pipeline should not wait for that.
fn has_ended(phase: Phase) -> bool {
    phase.is_over() || phase == Phase::Halted
}

/// Returns the final message of a complete rollout, or else an error with the exit code for its phase.
pub fn verdict(rollout: &api::RolloutSummary, deadline: WaitDeadline) -> anyhow::Result<String> {
    let mut cause = describe::with_notes(describe::status_line(rollout), rollout);
    let text = describe::with_advice(cause.clone(), rollout);
    let (code, next_step) = match rollout.phase {
        Phase::Complete => return Ok(text + &watch_period_hint(rollout).unwrap_or_default()),
        Phase::RolledBack | Phase::Halted => {
            let show = describe::suggested_command("show", rollout);
            (EXIT_REFUSED, format!("{show} has the details"))
        }
        Phase::Superseded => {
            let fleet = fleet_flag(&rollout.fleet);
            let next_step = format!("`config wait{fleet}` follows the version that took its place");
            (EXIT_SUPERSEDED, next_step)
        }
        _ => {
            let timeout = format_duration(deadline.timeout.unwrap_or_default().as_secs());
            let watch = describe::suggested_command("watch", rollout);
            let next_step =
                format!("stopped waiting after {timeout}; the rollout is not over: {watch}");
            cause = format!("{cause}\nstopped waiting after {timeout}");
            (EXIT_TIMEOUT, next_step)
        }
    };
    let (text, cause) = (format!("{text}\n{next_step}"), Some(cause));
    Err(ExitCodeError {
        code,
        message: text,
        cause,
    }
    .into())
}

/// Explains how to roll back a complete rollout that has no findings and is still being watched.
fn watch_period_hint(rollout: &api::RolloutSummary) -> Option<String> {
    let until: jiff::Timestamp = rollout.watched_until.as_ref()?.parse().ok()?;
    let can_abort = rollout.actions.contains(&api::RolloutAction::Abort);
    (can_abort && rollout.reason.is_none()).then(|| {
        let (until, abort) = (
            until.strftime(TIME_FORMAT),
            describe::suggested_command("abort", rollout),
        );
        format!("\nit is watched until {until}; until then {abort} goes back")
    })
}

/// Prints the message of a successful verdict (table output only), or returns its error.
pub fn print_verdict(verdict: anyhow::Result<String>, output: OutputFormat) -> anyhow::Result<()> {
    let text = verdict?;
    if output == OutputFormat::Table {
        print_line(&text)?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use api::RolloutAction as Action;

    use super::*;
    use crate::test_support::{self, summary};

    fn exit_code_and_message(phase: Phase, actions: &[Action]) -> (u8, String) {
        match verdict(&summary(phase, actions), WaitDeadline::from_now(Some(90))) {
            Ok(text) => (0, text),
            Err(error) => {
                let exit: ExitCodeError = error.downcast().expect("an exit code");
                (exit.code, exit.message)
            }
        }
    }

    #[test]
    fn each_final_phase_has_an_exit_code_and_other_phases_are_awaited() {
        for (phase, code) in [
            (Phase::Complete, 0),
            (Phase::RolledBack, 3),
            (Phase::Halted, 3),
            (Phase::Superseded, 5),
            (Phase::Verifying, 4),
            (Phase::Paused, 4),
            (Phase::AwaitingApproval, 4),
            (Phase::RollingBack, 4),
        ] {
            assert_eq!(exit_code_and_message(phase, &[]).0, code, "{phase:?}");
            assert_eq!(has_ended(phase), code != 4, "{phase:?}");
        }
    }

    #[test]
    fn a_bad_end_says_why_and_what_to_do() {
        let (_, halted) = exit_code_and_message(Phase::Halted, &[Action::Resume, Action::Abort]);
        for part in ["its sentence", "`rollout abort 7 --fleet edge`", "resume 7"] {
            assert!(halted.contains(part), "{halted}");
        }
        let (_, timed_out) = exit_code_and_message(Phase::Verifying, &[]);
        assert!(timed_out.contains("after 1m30s") && timed_out.contains("watch 7"));
    }

    #[test]
    fn the_cause_that_precedes_an_abort_names_no_command() {
        for phase in [Phase::Halted, Phase::Verifying] {
            let rollout = summary(phase, &[Action::Resume, Action::Abort]);
            let error =
                verdict(&rollout, WaitDeadline::from_now(Some(90))).expect_err("unfinished");
            let exit: ExitCodeError = error.downcast().expect("an exit code");
            let cause = exit.cause.expect("a cause");
            assert!(
                cause.contains("its sentence") && !cause.contains('`'),
                "{cause}"
            );
        }
    }

    #[tokio::test]
    async fn an_election_is_waited_out_and_a_revoked_token_is_not() {
        let complete = serde_json::to_string(&test_support::staged(Phase::Complete)).expect("JSON");
        let not_found = r#"{"type": "not-found", "title": "", "status": 404, "detail": ""}"#;
        let (client, _requests) = test_support::mock_manager(vec![
            ("503 Service Unavailable", String::new()),
            ("200 OK", complete),
            ("404 Not Found", not_found.into()),
            ("401 Unauthorized", "revoked".into()),
        ])
        .await;
        let once = || {
            follow(
                &client,
                "edge",
                7,
                WaitDeadline::from_now(None),
                OutputFormat::Json,
            )
        };
        assert_eq!(once().await.expect("an end").summary.phase, Phase::Complete);
        let error = once().await.expect_err("refused").to_string();
        assert!(error.contains("revoked"), "{error}");
    }
}
