//! On the leader, fetches the nodes' counts of causes for the fleets whose requests fail, so that an
//! incident can be stored with its cause.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use futures::future::join_all;
use krakend_alerting::{
    AlarmKind, CallFailure, EVIDENCE_PERIOD_MS, FailureEvidence, FailureSource,
};
use krakend_domain::FleetName;
use krakend_gateway::samples::{BackendCall, FailureKind, SampleQuery};
use tokio_util::sync::CancellationToken;

use super::{AlarmContext, health};
use crate::{
    clock,
    nodes::{FleetSearch, FleetSearchResult, search_requests},
};

/// With the search's own timeout, well within the time for which an alarm waits.
const REFRESH_INTERVAL: Duration = Duration::from_secs(6);

/// Runs until the manager stops.
pub async fn collect_evidence(
    context: Arc<AlarmContext>,
    stop: CancellationToken,
) -> anyhow::Result<()> {
    stop.run_until_cancelled(async {
        loop {
            tokio::time::sleep(REFRESH_INTERVAL).await;
            let fleets = failing_fleets(context.clone()).await;
            let searches = fleets.into_iter().map(|fleet| search(&context, fleet));
            let evidence = join_all(searches).await.into_iter().flatten().collect();
            *context.health.evidence.lock() = evidence;
        }
    })
    .await;
    Ok(())
}

async fn failing_fleets(context: Arc<AlarmContext>) -> BTreeSet<FleetName> {
    if !context.group.leadership().borrow().is_me {
        return BTreeSet::new();
    }
    let alarms =
        tokio::task::spawn_blocking(move || health::alarms(&context, &context.group.stale().state));
    let keys = alarms
        .await
        .unwrap_or_default()
        .into_iter()
        .map(|alarm| alarm.observation.key);
    keys.filter(|key| AlarmKind::of(key).is_some_and(AlarmKind::measures_requests))
        .filter_map(|key| key.fleet)
        .collect()
}

async fn search(
    context: &AlarmContext,
    fleet: FleetName,
) -> Option<(FleetName, Arc<[FailureEvidence]>)> {
    let search = FleetSearch {
        fleet,
        node: None,
        query: SampleQuery {
            from_ms: clock::now_ms().saturating_sub(EVIDENCE_PERIOD_MS),
            ..SampleQuery::default()
        },
    };
    let result = search_requests(&context.nodes, &search).await.ok()?;
    Some((search.fleet, to_evidence(result).collect()))
}

/// Leaves out the errors' texts, which may quote a request.
fn to_evidence(result: FleetSearchResult) -> impl Iterator<Item = FailureEvidence> {
    let calls = result
        .failures
        .into_iter()
        .map(|(failure, _)| FailureEvidence {
            path: failure.endpoint,
            count: failure.count,
            source: FailureSource::Call {
                failure: call_failure(&failure.cause),
                host: (!failure.cause.host.is_empty()).then_some(failure.cause.host),
            },
        });
    let rejections = result
        .rejections
        .into_iter()
        .map(|(rejection, _)| FailureEvidence {
            path: rejection.endpoint,
            count: rejection.count,
            source: FailureSource::Rejection {
                reason: rejection.cause.reason.name(),
                title: rejection.cause.reason.title().into(),
                status: rejection.cause.status,
            },
        });
    calls.chain(rejections)
}

fn call_failure(call: &BackendCall) -> CallFailure {
    match (call.failure, call.status) {
        (Some(FailureKind::Refused), _) => CallFailure::Refused,
        (Some(FailureKind::Dns), _) => CallFailure::Dns,
        (Some(FailureKind::Tls), _) => CallFailure::Tls,
        (Some(FailureKind::Timeout), _) => CallFailure::Timeout,
        (Some(FailureKind::Status), Some(status)) => CallFailure::Status(status),
        (Some(FailureKind::Shed), _) => CallFailure::Shed,
        (Some(FailureKind::ConcurrencyLimit), _) => CallFailure::ConcurrencyLimit,
        _ => CallFailure::Other,
    }
}
