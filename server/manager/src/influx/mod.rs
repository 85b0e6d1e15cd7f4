//! Exports completed minutes of statistics to InfluxDB. The leader exports, and records its progress in the replicated state so
//! that a new leader resumes there. A minute changed by a late sample is exported again. InfluxDB replaces a point with the same
//! time and tags, so nothing is counted twice.

mod client;
mod line_protocol;

use std::time::Duration;

use anyhow::{Context, Result};
use krakend_domain::{ClusterState, Command, MINUTE_MS, Millis, WindowTier};
use krakend_raft::GroupHandle;
use tokio_util::sync::CancellationToken;

use crate::{propose::propose, settings::InfluxSettings};
use client::{InfluxClient, RetryAfterError};

const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// Maximum number of new minutes in one batch. The same limit applies separately to minutes changed by late samples.
const MAX_MINUTES_PER_BATCH: usize = 10;
/// How far back the first export starts.
const INITIAL_BACKFILL_MS: Millis = 60 * MINUTE_MS;

/// Exports statistics whenever this manager is the leader.
pub async fn run(
    settings: Option<InfluxSettings>,
    group: GroupHandle,
    stop: CancellationToken,
) -> Result<()> {
    let Some(settings) = settings else {
        stop.cancelled().await;
        return Ok(());
    };
    let interval = settings.interval;
    let mut client = InfluxClient::new(settings)?;
    let mut delay = POLL_INTERVAL;
    let mut failing = false;
    loop {
        tokio::select! {
            () = tokio::time::sleep(delay) => {}
            () = stop.cancelled() => return Ok(()),
        }
        delay = POLL_INTERVAL;
        if !group.leadership().borrow().is_me {
            continue;
        }
        let result = tokio::select! {
            result = export_batch(&group, &mut client) => result,
            () = stop.cancelled() => return Ok(()),
        };
        match result {
            Ok(true) => delay = Duration::ZERO,
            Ok(false) => delay = interval,
            Err(error) => {
                // Log once per outage. The metric shows whether it continues.
                if !failing {
                    tracing::warn!("cannot send statistics to InfluxDB, retrying: {error:#}");
                }
                failing = true;
                let retry = error.downcast_ref::<RetryAfterError>();
                delay = retry.map_or(interval, |it| it.after.max(interval));
                continue;
            }
        }
        if failing {
            tracing::info!("statistics reach InfluxDB again");
            failing = false;
        }
    }
}

/// The next batch to export: the minutes changed by late samples, then the new minutes in order, and the export position
/// afterwards.
struct ExportPlan {
    minutes: Vec<Millis>,
    late: Vec<Millis>,
    until_ms: Millis,
}

fn plan(state: &ClusterState) -> Option<ExportPlan> {
    let meta = state.series_meta();
    let folded = meta.folded_until_ms;
    let from = match meta.exported_until_ms {
        0 => folded.saturating_sub(INITIAL_BACKFILL_MS),
        until => until,
    };
    let late = meta.late.iter().take(MAX_MINUTES_PER_BATCH);
    let late: Vec<_> = late.map(|(minute, _)| *minute).collect();
    let windows = state.windows_from(WindowTier::FleetMinute, from);
    let starts = windows.map(|(key, _)| key.start_ms);
    let mut minutes: Vec<_> = starts.take_while(|start| *start < folded).collect();
    minutes.dedup();
    minutes.truncate(MAX_MINUTES_PER_BATCH);
    let until_ms = if minutes.len() == MAX_MINUTES_PER_BATCH {
        minutes.last().map_or(folded, |last| last + MINUTE_MS)
    } else {
        folded
    };
    // Record the first export even if it is empty, because that makes the state start tracking late samples.
    let is_first_export = meta.exported_until_ms == 0 && folded > 0;
    let has_work = !late.is_empty() || !minutes.is_empty() || is_first_export;
    has_work.then_some(ExportPlan {
        minutes,
        late,
        until_ms,
    })
}

/// Exports one batch. Returns whether there was one, in which case more may be pending.
async fn export_batch(group: &GroupHandle, client: &mut InfluxClient) -> Result<bool> {
    let view = group.stale();
    let state = view.state;
    let Some(plan) = plan(&state) else {
        return Ok(false);
    };
    let mut text = String::new();
    for minute in plan.late.iter().chain(&plan.minutes) {
        text.push_str(&line_protocol::format_minute(&state, *minute));
    }
    client.send(&text).await?;
    let command = Command::ReportExport {
        until_ms: plan.until_ms,
        late: plan.late,
        exported_index: view.applied_index,
    };
    propose(group, command)
        .await
        .context("recording the export's progress")?;
    Ok(true)
}

#[cfg(test)]
mod tests;
