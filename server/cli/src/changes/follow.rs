//! Waits for a change's outcome.

use std::time::{Duration, Instant};

use krakend_api::PublicationStatus;
use krakend_log::print_stderr;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use super::ChangeId;
use crate::{
    client::ApiClient,
    configuration::may_abort,
    follow::{POLL_INTERVAL, is_permanent},
    hint::fleet_flag,
    output::{EXIT_REFUSED, EXIT_SUPERSEDED, EXIT_TIMEOUT, ExitCodeError, OutputFormat},
    rollout::WaitDeadline,
    seatless,
};

/// A wait outlasts a failover, but not managers that stay away.
const MAX_OUTAGE: Duration = Duration::from_secs(300);

/// The fields that the API's `Change` and `Publication` share.
#[derive(Serialize, Deserialize)]
pub struct ChangeProgress {
    #[serde(flatten)]
    others: Map<String, Value>,
    pub status: PublicationStatus,
    pub description: String,
    version: Option<u64>,
    position: Option<u32>,
    waits_for: Option<String>,
}

pub fn status_line(description: &str, position: Option<u32>, waits_for: Option<&str>) -> String {
    let mut line = description.to_owned();
    if let Some(position) = position {
        line.push_str(&format!("; position {position}"));
    }
    if let Some(blocker) = waits_for {
        line.push_str(&format!(", and {blocker}"));
    }
    line
}

impl ChangeProgress {
    pub async fn fetch(client: &ApiClient, fleet: &str, id: ChangeId) -> anyhow::Result<Self> {
        client.get(&id.released_path(fleet, "")).await
    }

    pub fn status_line(&self) -> String {
        status_line(&self.description, self.position, self.waits_for.as_deref())
    }

    /// Fails with the exit code for a change that does not serve.
    pub fn verdict(&self, fleet: &str, id: ChangeId) -> anyhow::Result<()> {
        use PublicationStatus::{
            AwaitingApproval, Cancelled, Failed, Queued, Reverted, RollingOut, Served, Superseded,
        };
        let mut message = self.status_line();
        let code = match self.status {
            Served => return Ok(()),
            Failed | Cancelled | Reverted => EXIT_REFUSED,
            Superseded => EXIT_SUPERSEDED,
            AwaitingApproval | Queued | RollingOut => {
                let fleet = fleet_flag(fleet);
                message =
                    format!("the wait timed out, and {message}: see `queue wait {id}{fleet}`");
                EXIT_TIMEOUT
            }
        };
        Err(ExitCodeError::with_code(code, message))
    }
}

/// Polls until the change has an outcome or the deadline expires, and prints each status that differs from `last_line`.
pub async fn follow(
    client: &ApiClient,
    fleet: &str,
    id: ChangeId,
    mut last_line: String,
    deadline: WaitDeadline,
    output: OutputFormat,
) -> anyhow::Result<ChangeProgress> {
    let mut last_response = Instant::now();
    loop {
        let line = match ChangeProgress::fetch(client, fleet, id).await {
            Ok(change) if !change.status.is_pending() || deadline.has_expired() => {
                if let (PublicationStatus::Served, Some(version)) = (change.status, change.version)
                {
                    seatless::wait_for_version(client, fleet, version, deadline).await?;
                }
                return Ok(change);
            }
            Ok(change) => {
                last_response = Instant::now();
                change.status_line()
            }
            Err(error)
                if is_permanent(&error)
                    || deadline.has_expired()
                    || last_response.elapsed() > MAX_OUTAGE =>
            {
                return Err(error.context(format!("the outcome of change {id} is unknown")));
            }
            Err(_) => "no manager responds; the change stays in the queue".into(),
        };
        if output == OutputFormat::Table && line != last_line {
            print_stderr!("{line}");
        }
        last_line = line;
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// A change that the caller has just submitted.
pub struct AwaitedChange<'a> {
    pub fleet: &'a str,
    pub id: ChangeId,
    pub author: &'a str,
    /// The status that has been printed.
    pub shown: String,
}

impl AwaitedChange<'_> {
    /// Ends with the change's outcome. With `cancels`, the caller's own change does not outlast the deadline.
    pub async fn wait(
        self,
        client: &ApiClient,
        deadline: WaitDeadline,
        cancels: bool,
        output: OutputFormat,
    ) -> anyhow::Result<()> {
        let Self { fleet, id, .. } = self;
        let mut last = follow(client, fleet, id, self.shown.clone(), deadline, output).await?;
        if last.status.is_pending() && cancels && may_abort(client, self.author, output).await? {
            if output == OutputFormat::Table {
                print_stderr!("the wait timed out, and {}", last.status_line());
            }
            last = super::act(client, fleet, id, "/cancel").await?;
        }
        last.verdict(fleet, id)?;
        if output == OutputFormat::Table && last.status_line() != self.shown {
            output.print(&last, ChangeProgress::status_line)?;
        }
        Ok(())
    }
}
