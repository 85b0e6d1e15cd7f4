//! Waits until a fleet's nodes have applied a version.

use std::{collections::BTreeSet, time::Duration};

use krakend_api as api;

use crate::{
    api_path::percent_encode,
    client::ApiClient,
    output::{EXIT_REFUSED, EXIT_SUPERSEDED, EXIT_TIMEOUT, ExitCodeError, OutputFormat},
    response_error::ApiResponseError,
    rollout::{
        WaitDeadline, abort_and_wait,
        follow::{self as staged, print_verdict},
    },
    tables::plural,
};

const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// The default timeout for a version that goes to all nodes at once.
const UNSTAGED_TIMEOUT: Duration = Duration::from_secs(300);

/// Runs `config wait`. With JSON or YAML output, prints the rollout whatever its outcome.
pub async fn run(
    client: &ApiClient,
    fleet: &str,
    number: u64,
    deadline: WaitDeadline,
    output: OutputFormat,
) -> anyhow::Result<()> {
    let mut rollout = poll(client, fleet, number, deadline, output).await?;
    let outcome = final_verdict(client, &mut rollout, deadline, output).await?;
    if output != OutputFormat::Table {
        output.print(&rollout, |_| String::new())?;
    }
    print_verdict(outcome, output)
}

/// Waits like [`run`] after publishing. The publish response is already printed, so scripts get the outcome from the exit code.
pub async fn after_publishing(
    client: &ApiClient,
    fleet: &str,
    number: u64,
    deadline: WaitDeadline,
    output: OutputFormat,
) -> anyhow::Result<()> {
    let mut rollout = poll(client, fleet, number, deadline, output).await?;
    print_verdict(
        final_verdict(client, &mut rollout, deadline, output).await?,
        output,
    )
}

/// Returns the outcome of the wait. A staged rollout is first followed to its end, and `rollout` is refreshed.
async fn final_verdict(
    client: &ApiClient,
    rollout: &mut api::Rollout,
    deadline: WaitDeadline,
    output: OutputFormat,
) -> anyhow::Result<anyhow::Result<String>> {
    let Some(id) = staged_id(rollout) else {
        warn_about_uncounted_nodes(rollout, output);
        let timeout = deadline.timeout.unwrap_or(UNSTAGED_TIMEOUT);
        return Ok(ensure_not_undone(rollout).and_then(|()| verdict(rollout, timeout)));
    };
    let last = staged::follow(client, &rollout.fleet, id, deadline, output).await?;
    if let Ok(newer) = client
        .get(&rollout_path(&rollout.fleet, rollout.version))
        .await
    {
        *rollout = newer;
    }
    let outcome = staged::verdict(&last.summary, deadline)
        .and_then(|text| ensure_not_undone(rollout).map(|()| text));
    if outcome.is_ok() {
        warn_about_uncounted_nodes(rollout, output);
    }
    rollout.staged = Some(last.summary);
    Ok(outcome)
}

/// Fails as superseded rather than refused, because a pipeline would react to a refusal with another rollback.
fn ensure_not_undone(rollout: &api::Rollout) -> anyhow::Result<()> {
    if rollout.outcome != Some(api::RolloutOutcome::Superseded) {
        return Ok(());
    }
    let text = format!("v{} was replaced by a rollback", rollout.version);
    Err(ExitCodeError::with_code(EXIT_SUPERSEDED, text))
}

/// Aborts the rollout of this version, never another's. Returns how it ended, or `None` if there was nothing to abort.
pub async fn abort_unfinished(
    client: &ApiClient,
    fleet: &str,
    number: u64,
    output: OutputFormat,
) -> anyhow::Result<Option<String>> {
    let rollout: api::Rollout = client.get(&rollout_path(fleet, number)).await?;
    let can_abort = |it: &api::RolloutSummary| {
        !it.phase.is_over() && it.actions.contains(&api::RolloutAction::Abort)
    };
    let Some(staged) = rollout.staged.as_ref().filter(|staged| can_abort(staged)) else {
        return Ok(None);
    };
    match staged_id(&rollout) {
        Some(id) if may_abort(client, &staged.author, output).await? => {
            abort_and_wait(client, fleet, id, output).await.map(Some)
        }
        _ => Ok(None),
    }
}

/// A job whose content somebody else has submitted only waits for that change.
pub async fn may_abort(
    client: &ApiClient,
    author: &str,
    output: OutputFormat,
) -> anyhow::Result<bool> {
    let session: api::Session = client.get("/v1/session").await?;
    if session.name != author && output == OutputFormat::Table {
        krakend_log::print_stderr!("the change is not aborted, because {author} has submitted it");
    }
    Ok(session.name == author)
}

/// Warns about nodes that keep serving an older version because they are cut off.
pub async fn report_uncounted_nodes(
    client: &ApiClient,
    fleet: &str,
    number: u64,
    output: OutputFormat,
) {
    if output == OutputFormat::Table
        && let Ok(rollout) = client.get(&rollout_path(fleet, number)).await
    {
        warn_about_uncounted_nodes(&rollout, output);
    }
}

fn warn_about_uncounted_nodes(rollout: &api::Rollout, output: OutputFormat) {
    if output == OutputFormat::Table && !rollout.cut_off.is_empty() {
        krakend_log::print_stderr!(
            "warning: without v{} until there is contact again: {}",
            rollout.version,
            rollout.cut_off.join(", ")
        );
    }
}

/// Returns the id of the staged rollout that deploys this version. A restart rollout is ignored, because it says nothing about
/// the version.
fn staged_id(rollout: &api::Rollout) -> Option<u64> {
    let staged = rollout.staged.as_ref()?;
    (staged.change == api::RolloutChange::Version).then_some(staged.id)
}

fn rollout_path(fleet: &str, number: u64) -> String {
    format!(
        "/v1/fleets/{}/rollout?version={number}",
        percent_encode(fleet)
    )
}

/// Polls until all nodes have the version, a node refuses it, the timeout expires, or the rollout turns out to be staged.
async fn poll(
    client: &ApiClient,
    fleet: &str,
    number: u64,
    deadline: WaitDeadline,
    output: OutputFormat,
) -> anyhow::Result<api::Rollout> {
    let path = rollout_path(fleet, number);
    let timeout = deadline.timeout.unwrap_or(UNSTAGED_TIMEOUT);
    let mut last_printed = String::new();
    loop {
        let response = client.get::<api::Rollout>(&path).await;
        let timed_out = deadline.started.elapsed() > timeout;
        match response {
            Ok(rollout) if timed_out || is_decided(&rollout) || staged_id(&rollout).is_some() => {
                return Ok(rollout);
            }
            Ok(rollout) => {
                let line = progress_line(&rollout);
                if line != last_printed {
                    // With JSON or YAML output, standard error is reserved for problem documents.
                    if output == OutputFormat::Table {
                        krakend_log::print_stderr!("{line}");
                        // Without a node this wait fails, and only after minutes.
                        if rollout.progress.total == 0 {
                            crate::empty_fleet::report(client, fleet).await;
                        }
                    }
                    last_printed = line;
                }
            }
            Err(error) if is_not_published_yet(&error) => {
                if timed_out {
                    return Err(ExitCodeError::with_code(EXIT_TIMEOUT, format!("{error:#}")));
                }
            }
            Err(error) if timed_out || is_permanent(&error) => return Err(error),
            // Keep polling: a leader election must not fail a pipeline.
            Err(_) => {}
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Whether the version does not exist yet. Another client may be about to publish it.
fn is_not_published_yet(error: &anyhow::Error) -> bool {
    let api_error = error.downcast_ref::<ApiResponseError>();
    api_error.is_some_and(|it| it.kind() == "not-found")
}

fn is_permanent(error: &anyhow::Error) -> bool {
    let api_error = error.downcast_ref::<ApiResponseError>();
    api_error.is_some_and(|it| it.status.is_client_error())
}

/// Whether a node refused the version or all nodes have it. With no node up, the version is untested and a node may still return,
/// so the outcome is open.
fn is_decided(rollout: &api::Rollout) -> bool {
    let progress = &rollout.progress;
    // A manager of release 0.4 names the nodes without a seat, and does not count them.
    let is_everywhere = progress.pending == 0 && rollout.waiting_for_seat.is_empty();
    rollout.outcome.is_some() || progress.refused > 0 || (is_everywhere && progress.total > 0)
}

fn progress_line(rollout: &api::Rollout) -> String {
    let progress = &rollout.progress;
    let nodes = plural(progress.total, "node");
    let line = format!("v{} on {} of {nodes}", rollout.version, progress.applied);
    if progress.total == 0 {
        return format!("{line}: waiting for a node to come up");
    }
    line
}

/// Returns the final progress line on success, or an error with the exit code for a refusal or a timeout.
fn verdict(rollout: &api::Rollout, timeout: Duration) -> anyhow::Result<String> {
    let refusing = rollout.nodes.iter().find_map(|node| {
        let refusal = node.refusal.as_ref()?;
        Some((&node.name, refusal))
    });
    if let Some((name, reason)) = refusing {
        let count = plural(rollout.progress.refused, "node");
        let text = format!(
            "{count} refused v{}; {name} says:\n{reason}",
            rollout.version
        );
        return Err(ExitCodeError::with_code(EXIT_REFUSED, text));
    }
    if rollout.outcome == Some(api::RolloutOutcome::Failed) {
        let text = format!("the nodes that tried v{} refused it", rollout.version);
        return Err(ExitCodeError::with_code(EXIT_REFUSED, text));
    }
    let line = progress_line(rollout);
    if is_decided(rollout) {
        return Ok(line);
    }
    if rollout.progress.total == 0 && rollout.waiting_for_seat.is_empty() {
        let (number, fleet) = (rollout.version, &rollout.fleet);
        let text = format!(
            "no node of fleet {fleet} came up within {} s, so v{number} is untested: see `nodes --fleet {fleet}`",
            timeout.as_secs()
        );
        return Err(ExitCodeError::with_code(EXIT_TIMEOUT, text));
    }
    let pending = rollout
        .nodes
        .iter()
        .filter(|it| it.state == api::NodeRolloutState::Pending);
    let mut names: BTreeSet<_> = pending.map(|it| it.name.as_str()).collect();
    names.extend(rollout.waiting_for_seat.iter().map(String::as_str));
    let names = Vec::from_iter(names).join(", ");
    let timeout = timeout.as_secs();
    let text = format!("{line} after {timeout} s; without it: {names}");
    Err(ExitCodeError::with_code(EXIT_TIMEOUT, text))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_version_that_no_node_could_try_is_not_taken_for_done() {
        let rollout = |total, applied| api::Rollout {
            fleet: "shop".into(),
            version: 5,
            digest: String::new(),
            state: api::RolloutState::InProgress,
            outcome: None,
            published_at: String::new(),
            superseded_by: None,
            progress: api::RolloutProgress {
                total,
                applied,
                ..api::RolloutProgress::default()
            },
            nodes: Vec::new(),
            staged: None,
            waiting_for_seat: Vec::new(),
            sent_without_seat: Vec::new(),
            cut_off: Vec::new(),
        };
        let timeout = Duration::from_secs(30);
        let error = verdict(&rollout(0, 0), timeout).expect_err("nobody has it");
        assert!(!is_decided(&rollout(0, 0)));
        assert_eq!(
            progress_line(&rollout(0, 0)),
            "v5 on 0 of 0 nodes: waiting for a node to come up"
        );
        assert!(
            error.to_string().contains("no node of fleet shop"),
            "{error}"
        );
        let seatless = api::Rollout {
            waiting_for_seat: vec!["pod".into()],
            ..rollout(2, 2)
        };
        let error = verdict(&seatless, timeout).expect_err("one is behind");
        assert!(error.to_string().ends_with("without it: pod"), "{error}");
        assert_eq!(
            verdict(&rollout(2, 2), timeout).expect("done"),
            "v5 on 2 of 2 nodes"
        );
    }
}
