//! Passes closed minutes on to InfluxDB. The leader does it, and how far it is stands in the state: a new leader goes on
//! there. A minute that a late sample changed is passed on again; InfluxDB replaces a point with the same time and tags,
//! so nothing is counted twice there either.

mod line;
mod send;

use std::time::Duration;

use anyhow::{Context, Result};
use krakend_domain::{ClusterState, Command, MINUTE_MS, Millis, WindowTier};
use krakend_raft::GroupHandle;
use tokio_util::sync::CancellationToken;

use crate::{propose::propose, settings::InfluxSettings};
use send::{Later, Sender};

const LOOK_EVERY: Duration = Duration::from_secs(1);
/// Minutes in one request, and late ones.
const MINUTES_AT_ONCE: usize = 10;
/// Where it begins when nothing was passed on yet.
const FIRST_BACK_MS: Millis = 60 * MINUTE_MS;

/// Passes on whenever this manager leads.
pub async fn run(
    settings: Option<InfluxSettings>,
    group: GroupHandle,
    stop: CancellationToken,
) -> Result<()> {
    let Some(settings) = settings else {
        stop.cancelled().await;
        return Ok(());
    };
    let every = settings.every;
    let mut sender = Sender::new(settings)?;
    let mut wait = LOOK_EVERY;
    let mut failing = false;
    loop {
        tokio::select! {
            () = tokio::time::sleep(wait) => {}
            () = stop.cancelled() => return Ok(()),
        }
        wait = LOOK_EVERY;
        if !group.leadership().borrow().is_me {
            continue;
        }
        let done = tokio::select! {
            done = step(&group, &mut sender) => done,
            () = stop.cancelled() => return Ok(()),
        };
        match done {
            Ok(true) => wait = Duration::ZERO,
            Ok(false) => wait = every,
            Err(error) => {
                // Once for each outage; the metric tells the rest.
                if !failing {
                    tracing::warn!("cannot send statistics to InfluxDB, retrying: {error:#}");
                }
                failing = true;
                let later = error.downcast_ref::<Later>();
                wait = later.map_or(every, |it| it.after.max(every));
                continue;
            }
        }
        if failing {
            tracing::info!("statistics reach InfluxDB again");
            failing = false;
        }
    }
}

/// What is to be passed on next: minutes in order, late ones first, and up to where it is done afterwards.
struct Plan {
    minutes: Vec<Millis>,
    late: Vec<Millis>,
    until_ms: Millis,
}

fn plan(state: &ClusterState) -> Option<Plan> {
    let meta = state.series_meta();
    let folded = meta.folded_until_ms;
    let from = match meta.exported_until_ms {
        0 => folded.saturating_sub(FIRST_BACK_MS),
        until => until,
    };
    let late = meta.late.iter().take(MINUTES_AT_ONCE);
    let late: Vec<_> = late.map(|(minute, _)| *minute).collect();
    let windows = state.windows_from(WindowTier::FleetMinute, from);
    let starts = windows.map(|(key, _)| key.start_ms);
    let mut minutes: Vec<_> = starts.take_while(|start| *start < folded).collect();
    minutes.dedup();
    minutes.truncate(MINUTES_AT_ONCE);
    let until_ms = match minutes.len() == MINUTES_AT_ONCE {
        true => minutes.last().map_or(folded, |last| last + MINUTE_MS),
        false => folded,
    };
    // The first word also makes the group remember what comes late.
    let begins = meta.exported_until_ms == 0 && folded > 0;
    let news = !late.is_empty() || !minutes.is_empty() || begins;
    news.then_some(Plan {
        minutes,
        late,
        until_ms,
    })
}

/// Whether there was something, so that more may wait.
async fn step(group: &GroupHandle, sender: &mut Sender) -> Result<bool> {
    let view = group.stale();
    let state = view.state;
    let Some(plan) = plan(&state) else {
        return Ok(false);
    };
    let mut text = String::new();
    for minute in plan.late.iter().chain(&plan.minutes) {
        text.push_str(&line::minute(&state, *minute));
    }
    sender.send(&text).await?;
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
