//! Following a staged rollout to its end.

use std::time::{Duration, Instant};

use anyhow::Context;
use krakend_api::{self as api, RolloutPhase as Phase};
use krakend_log::print_stderr;
use krakend_settings::parse_duration;

use super::{find, words};
use crate::{
    Output,
    client::ApiClient,
    fleets::flag,
    follow::is_lasting,
    output::{Ended, LATE, REFUSED, SUPERSEDED, say},
    tables::span,
};

const CLOCK: &str = "%H:%M:%SZ";
const POLL: Duration = Duration::from_millis(500);
/// Elections and restarts are over long before; a pipeline must not hang on managers that are gone.
const SILENT_FOR: Duration = Duration::from_secs(300);

/// `--wait` of whatever starts a rollout or moves it on.
#[derive(Clone, Copy, Debug, clap::Args)]
pub struct Wait {
    /// Follow it to its end. Exits with 0 when it is complete, 3 when it is refused, rolled back, halted or aborted, 4 when the
    /// time is over, 5 when another publication takes its place
    #[arg(long)]
    wait: bool,
    /// Stop waiting after this time, for example 30m; the rollout goes on [default: no limit for a staged rollout, else 5m]
    #[arg(long, value_name = "TIME", requires = "wait", value_parser = parse_duration)]
    timeout: Option<u64>,
}

/// How long somebody waits.
#[derive(Clone, Copy, Debug)]
pub struct Patience {
    pub since: Instant,
    /// As it was asked for.
    pub limit: Option<Duration>,
}

impl Patience {
    pub fn from_now(limit_s: Option<u64>) -> Self {
        Self {
            since: Instant::now(),
            limit: limit_s.map(Duration::from_secs),
        }
    }

    fn is_over(self) -> bool {
        self.limit.is_some_and(|it| self.since.elapsed() > it)
    }
}

impl Wait {
    pub fn is_wanted(self) -> bool {
        self.wait
    }

    /// Nothing without `--wait`.
    pub fn patience(self) -> Option<Patience> {
        self.wait.then(|| Patience::from_now(self.timeout))
    }

    /// Where that is wanted. The command's answer is printed already, so programs go by the exit code.
    pub async fn follow(
        self,
        client: &ApiClient,
        rollout: (&str, u64),
        output: Output,
    ) -> anyhow::Result<()> {
        let Some(patience) = self.patience() else {
            return Ok(());
        };
        let last = follow(client, rollout, patience, output).await?;
        conclude(verdict(&last.summary, patience), output)
    }
}

/// Looks until it has ended or the time is over, and tells people each new sentence.
pub async fn follow(
    client: &ApiClient,
    (fleet, id): (&str, u64),
    patience: Patience,
    output: Output,
) -> anyhow::Result<api::StagedRollout> {
    let mut told = String::new();
    let mut heard = Instant::now();
    loop {
        let mut window = String::new();
        let news = match find(client, fleet, Some(id)).await {
            Ok(found) if has_ended(found.summary.phase) || patience.is_over() => return Ok(found),
            Ok(found) => {
                heard = Instant::now();
                window = until(&found).unwrap_or_default();
                words::with_advice(words::sentence(&found.summary), &found.summary)
            }
            Err(error) if is_lasting(&error) => return Err(error),
            Err(error) if patience.is_over() => {
                let text = format!("the time is over, and rollout {id} may go on: {error:#}");
                return Err(Ended::with(LATE, text));
            }
            Err(error) if heard.elapsed() > SILENT_FOR => {
                let (silent, fleet) = (span(SILENT_FOR.as_secs()), flag(fleet));
                return Err(error).context(format!(
                    "no answer for {silent}; `rollout watch {id}{fleet}` follows the rollout again"
                ));
            }
            // A leader that is being elected is no reason to fail a pipeline.
            Err(_) => "no manager answers at the moment; still waiting".into(),
        };
        // Programs read problems there, and nothing else.
        if news != told && output == Output::Table {
            let now = jiff::Timestamp::now().strftime(CLOCK);
            print_stderr!("{now}  {}{window}", news.replace('\n', "\n           "));
        }
        told = news;
        tokio::time::sleep(POLL).await;
    }
}

/// `, until 10:05:00Z` while a window runs, so that nobody wonders at the silence.
fn until(staged: &api::StagedRollout) -> Option<String> {
    let is_running = !words::waits_for_traffic(&staged.summary);
    let until: jiff::Timestamp = staged.verifying_until.as_ref()?.parse().ok()?;
    (staged.summary.phase == Phase::Verifying && is_running && until > jiff::Timestamp::now())
        .then(|| format!(", until {}", until.strftime(CLOCK)))
}

/// A halted one may be resumed, but no pipeline should wait for that.
fn has_ended(phase: Phase) -> bool {
    phase.is_over() || phase == Phase::Halted
}

/// The last words, or the end that a program tells by its exit code.
pub fn verdict(rollout: &api::RolloutSummary, patience: Patience) -> anyhow::Result<String> {
    let mut cause = words::with_notes(words::line(rollout), rollout);
    let text = words::with_advice(cause.clone(), rollout);
    let (code, then) = match rollout.phase {
        Phase::Complete => return Ok(text + &watched(rollout).unwrap_or_default()),
        Phase::RolledBack | Phase::Halted => {
            let show = words::command("show", rollout);
            (REFUSED, format!("{show} has the details"))
        }
        Phase::Superseded => {
            let fleet = flag(&rollout.fleet);
            let then = format!("`config wait{fleet}` follows the version that took its place");
            (SUPERSEDED, then)
        }
        _ => {
            let limit = span(patience.limit.unwrap_or_default().as_secs());
            let watch = words::command("watch", rollout);
            let then = format!("stopped waiting after {limit}; the rollout is not over: {watch}");
            cause = format!("{cause}\nstopped waiting after {limit}");
            (LATE, then)
        }
    };
    let (text, cause) = (format!("{text}\n{then}"), Some(cause));
    Err(Ended { code, text, cause }.into())
}

/// The way back, while a rollout without findings is watched.
fn watched(rollout: &api::RolloutSummary) -> Option<String> {
    let until: jiff::Timestamp = rollout.watched_until.as_ref()?.parse().ok()?;
    let goes_back = rollout.actions.contains(&api::RolloutAction::Abort);
    (goes_back && rollout.reason.is_none()).then(|| {
        let (until, abort) = (until.strftime(CLOCK), words::command("abort", rollout));
        format!("\nit is watched until {until}; until then {abort} goes back")
    })
}

/// Ends as the verdict says; its words are for people.
pub fn conclude(verdict: anyhow::Result<String>, output: Output) -> anyhow::Result<()> {
    let text = verdict?;
    if output == Output::Table {
        say(&text)?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use api::RolloutAction as Action;

    use super::*;
    use crate::made::{self, summary};

    fn ended(phase: Phase, actions: &[Action]) -> (u8, String) {
        match verdict(&summary(phase, actions), Patience::from_now(Some(90))) {
            Ok(text) => (0, text),
            Err(error) => {
                let ended: Ended = error.downcast().expect("an exit code");
                (ended.code, ended.text)
            }
        }
    }

    #[test]
    fn each_end_has_its_exit_code_and_whatever_else_is_waited_for() {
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
            assert_eq!(ended(phase, &[]).0, code, "{phase:?}");
            assert_eq!(has_ended(phase), code != 4, "{phase:?}");
        }
    }

    #[test]
    fn a_bad_end_says_why_and_what_to_do() {
        let (_, halted) = ended(Phase::Halted, &[Action::Resume, Action::Abort]);
        for part in ["its sentence", "`rollout abort 7 --fleet edge`", "resume 7"] {
            assert!(halted.contains(part), "{halted}");
        }
        let (_, late) = ended(Phase::Verifying, &[]);
        assert!(late.contains("after 1m30s") && late.contains("watch 7"));
    }

    #[test]
    fn the_cause_that_precedes_an_abort_names_no_command() {
        for phase in [Phase::Halted, Phase::Verifying] {
            let rollout = summary(phase, &[Action::Resume, Action::Abort]);
            let error = verdict(&rollout, Patience::from_now(Some(90))).expect_err("unfinished");
            let ended: Ended = error.downcast().expect("an exit code");
            let cause = ended.cause.expect("a cause");
            assert!(
                cause.contains("its sentence") && !cause.contains('`'),
                "{cause}"
            );
        }
    }

    #[tokio::test]
    async fn an_election_is_waited_out_and_a_revoked_token_is_not() {
        let complete = serde_json::to_string(&made::staged(Phase::Complete)).expect("JSON");
        let (client, _asked) = made::manager(vec![
            ("503 Service Unavailable", String::new()),
            ("200 OK", complete),
            ("401 Unauthorized", "revoked".into()),
        ])
        .await;
        let once = || follow(&client, ("edge", 7), Patience::from_now(None), Output::Json);
        assert_eq!(once().await.expect("an end").summary.phase, Phase::Complete);
        let error = once().await.expect_err("refused").to_string();
        assert!(error.contains("revoked"), "{error}");
    }
}
