//! Waits for what a completed rollout does not prove: that a node has come up at all, and that the
//! nodes without a seat have its version, which they get at the end.

use std::time::{Duration, Instant};

use krakend_api as api;

use crate::{
    api_path::percent_encode,
    client::ApiClient,
    follow::{POLL_INTERVAL, is_permanent},
    output::{EXIT_REFUSED, EXIT_TIMEOUT, ExitCodeError},
    response_error::ApiResponseError,
    rollout::WaitDeadline,
};

const DEFAULT_TIMEOUT: Duration = Duration::from_secs(300);

/// Returns once the fleet has a node, and every node without a seat serves this version or a later one.
///
/// # Errors
/// One of them refuses the version, or lacks it at the deadline.
pub async fn wait_for_version(
    client: &ApiClient,
    fleet: &str,
    version: u64,
    deadline: WaitDeadline,
) -> anyhow::Result<()> {
    let fleet = percent_encode(fleet);
    let path = format!("/v1/fleets/{fleet}/rollout?version={version}");
    let started = Instant::now();
    loop {
        let has_expired = match deadline.timeout {
            Some(_) => deadline.has_expired(),
            None => started.elapsed() > DEFAULT_TIMEOUT,
        };
        match client.get::<api::Rollout>(&path).await {
            Ok(rollout) => {
                if let Some(outcome) = verdict(&rollout, has_expired) {
                    return outcome;
                }
            }
            // The version of an old change may have left the history.
            Err(error) if is_not_found(&error) => return Ok(()),
            Err(error) if has_expired || is_permanent(&error) => return Err(error),
            // Keep polling: a leader election must not fail a pipeline.
            Err(_) => {}
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

fn is_not_found(error: &anyhow::Error) -> bool {
    let response = error.downcast_ref::<ApiResponseError>();
    response.is_some_and(|response| response.kind() == "not-found")
}

/// Returns `None` while the outcome is open.
fn verdict(rollout: &api::Rollout, has_expired: bool) -> Option<anyhow::Result<()>> {
    let version = rollout.version;
    if rollout.waiting_for_seat.is_empty() {
        if rollout.progress.total > 0 || rollout.outcome.is_some() {
            return Some(Ok(()));
        }
        let fleet = &rollout.fleet;
        let text = format!(
            "the wait timed out, and no node of fleet {fleet} came up, so v{version} is untested: see `nodes --fleet {fleet}`"
        );
        return has_expired.then(|| Err(ExitCodeError::with_code(EXIT_TIMEOUT, text)));
    }
    for node in &rollout.nodes {
        if let Some(refusal) = &node.refusal
            && rollout.waiting_for_seat.contains(&node.name)
        {
            let name = &node.name;
            let text = format!(
                "v{version} is the fleet's version, but {name}, which has no seat, refused it:\n{refusal}"
            );
            return Some(Err(ExitCodeError::with_code(EXIT_REFUSED, text)));
        }
    }
    if !has_expired {
        return None;
    }
    let names = rollout.waiting_for_seat.join(", ");
    let text = format!(
        "the wait timed out, and nodes without a seat do not serve v{version}: {names}; run `krakend-node status` there"
    );
    Some(Err(ExitCodeError::with_code(EXIT_TIMEOUT, text)))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn exit_code(waiting: &[&str], refusal: Option<&str>, has_expired: bool) -> Option<u8> {
        exit_code_with_nodes(1, waiting, refusal, has_expired)
    }

    fn exit_code_with_nodes(
        total: u32,
        waiting: &[&str],
        refusal: Option<&str>,
        has_expired: bool,
    ) -> Option<u8> {
        let progress = api::RolloutProgress {
            total,
            ..api::RolloutProgress::default()
        };
        let rollout = json!({
            "fleet": "shop", "version": 2, "digest": "", "state": "complete", "published_at": "",
            "progress": progress, "waiting_for_seat": waiting,
            "nodes": [{"id": "", "name": "a", "node_state": "active", "state": "pending", "refusal": refusal}],
        });
        let rollout = serde_json::from_value(rollout).expect("a rollout");
        Some(match verdict(&rollout, has_expired)? {
            Ok(()) => 0,
            Err(error) => error.downcast_ref::<ExitCodeError>().expect("a code").code,
        })
    }

    #[test]
    fn a_wait_succeeds_only_when_no_node_without_a_seat_is_behind() {
        assert_eq!(exit_code(&[], None, false), Some(0));
        assert_eq!(exit_code(&["a"], None, false), None);
        assert_eq!(exit_code(&["a"], None, true), Some(EXIT_TIMEOUT));
        assert_eq!(exit_code(&["a"], Some("no"), false), Some(EXIT_REFUSED));
        assert_eq!(exit_code(&["b"], Some("no"), false), None);
    }

    #[test]
    fn a_wait_in_a_fleet_without_nodes_times_out() {
        assert_eq!(exit_code_with_nodes(0, &[], None, false), None);
        assert_eq!(exit_code_with_nodes(0, &[], None, true), Some(EXIT_TIMEOUT));
    }
}
