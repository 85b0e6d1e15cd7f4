//! The feed from which a collector reads all audit trails, resuming at its stored position.

use std::{borrow::Cow, fmt, sync::Arc};

use axum::{
    extract::{Query, State},
    response::Response,
};
use krakend_api as api;
use krakend_domain::{AuditRecord, AuditTrail, ClusterState, WatchTopic};
use serde::Deserialize;
use utoipa::IntoParams;
use uuid::Uuid;

use super::audit::{to_api_record, visible_part};
use crate::http::{
    ApiContext,
    auth::caller::ApiCaller,
    openapi::common,
    problem::ApiError,
    read::{ReadOptions, json_response, read_state},
    server::workers::run_blocking,
};

const MAX_PAGE_SIZE: usize = 1_000;

#[derive(Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
pub struct FeedQuery {
    /// The `position` of the response before. Without it, the feed begins at the oldest record
    position: Option<String>,
    #[param(ignore)]
    limit: Option<usize>,
}

/// How far a collector has read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct FeedPosition {
    group_id: Uuid,
    index: u64,
    /// The number of records that each trail has had up to `index`, including pruned ones.
    counts: [u64; 3],
}

impl FeedPosition {
    fn parse(text: &str) -> Option<Self> {
        let (group_id, numbers) = text.trim().split_once('.')?;
        let numbers: Option<Vec<u64>> = numbers
            .split('.')
            .map(|number| number.parse().ok())
            .collect();
        let [index, writes, access, refusals] = numbers?.try_into().ok()?;
        Some(Self {
            group_id: group_id.parse().ok()?,
            index,
            counts: [writes, access, refusals],
        })
    }

    fn at(state: &ClusterState, index: u64) -> Self {
        let counts = AuditTrail::ALL.map(|trail| {
            let chain = state.audit_chain(trail);
            let unread = chain.records_from(index.saturating_add(1)).count();
            chain.pruned_count() + (chain.record_count() - unread) as u64
        });
        Self {
            group_id: state.meta().group_id.unwrap_or_default(),
            index,
            counts,
        }
    }

    fn gaps(&self, state: &ClusterState) -> Vec<api::AuditGap> {
        let mut gaps = Vec::new();
        if state.meta().group_id != Some(self.group_id) {
            gaps.push(api::AuditGap {
                gap: "restored".into(),
                ..api::AuditGap::default()
            });
        }
        for (trail, read) in AuditTrail::ALL.into_iter().zip(self.counts) {
            let pruned = state.audit_chain(trail).pruned_count();
            if pruned > read {
                gaps.push(api::AuditGap {
                    gap: "pruned".into(),
                    trail: Some(trail.name().into()),
                    missed: Some(pruned - read),
                });
            }
        }
        gaps
    }

    /// Another group's indexes say nothing of the records that this one has added.
    fn last_read_index(&self, state: &ClusterState) -> u64 {
        if state.meta().group_id == Some(self.group_id) {
            return self.index;
        }
        self.index.min(state.epoch_start_index().saturating_sub(1))
    }
}

impl fmt::Display for FeedPosition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let [writes, access, refusals] = self.counts;
        write!(
            f,
            "{}.{}.{writes}.{access}.{refusals}",
            self.group_id.simple(),
            self.index
        )
    }
}

fn page(
    state: &ClusterState,
    position: Option<FeedPosition>,
    limit: usize,
    select: impl Fn(&AuditRecord) -> Option<Cow<'_, AuditRecord>>,
) -> api::AuditFeed {
    let after = position.map_or(0, |position| position.last_read_index(state));
    let mut scanned = Vec::new();
    for trail in AuditTrail::ALL {
        let unread = state
            .audit_chain(trail)
            .records_from(after.saturating_add(1));
        scanned.extend(unread.take(limit + 1).map(|record| (trail, record)));
    }
    scanned.sort_by_key(|(_, record)| record.index);
    let has_more = scanned.len() > limit;
    scanned.truncate(limit);
    let last = scanned.last().map_or(after, |(_, record)| record.index);

    let records = scanned
        .into_iter()
        .filter_map(|(trail, record)| Some(to_api_record(state, trail, &*select(record)?)));
    api::AuditFeed {
        gaps: position
            .map(|position| position.gaps(state))
            .unwrap_or_default(),
        records: records.collect(),
        position: FeedPosition::at(state, last).to_string(),
        has_more,
    }
}

/// Read all audit trails from a stored position, oldest first
///
/// A position is valid on every manager, and after a restore. `gaps` names the records that the collector has missed.
#[utoipa::path(
    get,
    path = "/v1/audit/feed",
    operation_id = "get_audit_feed",
    params(FeedQuery, common::LongLimit, common::Read),
    responses((status = 200, body = api::AuditFeed), (status = 500)),
)]
pub async fn feed(
    State(api): State<Arc<ApiContext>>,
    caller: ApiCaller,
    Query(query): Query<FeedQuery>,
    read: ReadOptions,
) -> Result<Response, ApiError> {
    let position = query.position.map(|text| {
        FeedPosition::parse(&text).ok_or_else(|| {
            let detail = "`position` must be that of an earlier response: leave it out to begin at the oldest record";
            ApiError::bad_request("bad-cursor", detail)
        })
    });
    let position = position.transpose()?;
    let limit = query.limit.unwrap_or(MAX_PAGE_SIZE).clamp(1, MAX_PAGE_SIZE);
    let view = read_state(&api, &read, &[WatchTopic::Audit]).await?;
    let state = view.state.clone();
    let body = run_blocking(move || {
        page(&state, position, limit, |record| {
            visible_part(&caller, record)
        })
    })
    .await?;
    Ok(json_response(&view, body))
}

#[cfg(test)]
mod tests {
    use krakend_domain::{Command, GatewayKind, NewEpoch, NewEpochReason, ObservedRequest};

    use super::*;
    use crate::{http::auth::caller::RequestOrigin, test_support::TestGroup};

    fn record(group: &mut TestGroup, trail: AuditTrail, subject: &str) {
        group.apply(Command::RecordRequest(
            ObservedRequest {
                trail,
                time_ms: 0,
                actor: RequestOrigin::default().audit_actor("maria"),
                action: "test".into(),
                subject: subject.into(),
                fleet: None,
                detail: None,
            }
            .into(),
        ));
    }

    fn next(group: &TestGroup, before: Option<&api::AuditFeed>, limit: usize) -> api::AuditFeed {
        let position = before.map(|feed| FeedPosition::parse(&feed.position).expect("a position"));
        page(&group.state, position, limit, |record| {
            Some(Cow::Borrowed(record)).filter(|record| record.action == "test")
        })
    }

    fn subjects(feed: &api::AuditFeed) -> Vec<&str> {
        feed.records
            .iter()
            .map(|record| record.subject.as_str())
            .collect()
    }

    #[test]
    fn a_collector_gets_each_record_once_and_learns_of_pruning_and_of_a_restore() {
        let mut group = TestGroup::bootstrapped(GatewayKind::Embedded);
        let start = next(&group, None, MAX_PAGE_SIZE);
        for (trail, subject) in AuditTrail::ALL.into_iter().zip(["a", "b", "c"]).rev() {
            record(&mut group, trail, subject);
        }
        let first = next(&group, Some(&start), 2);
        assert_eq!((subjects(&first), first.has_more), (vec!["c", "b"], true));
        let second = next(&group, Some(&first), 2);
        assert_eq!((subjects(&second), second.has_more), (vec!["a"], false));

        for _ in 0..AuditTrail::Refusals.max_records() {
            record(&mut group, AuditTrail::Refusals, "d");
        }
        assert_eq!(next(&group, Some(&second), 1).gaps, []);
        record(&mut group, AuditTrail::Refusals, "d");
        let late = next(&group, Some(&second), 1);
        assert_eq!(late.gaps[0].missed, Some(1));
        assert_eq!(next(&group, Some(&late), 1).gaps, []);

        group.apply(Command::BeginEpoch(NewEpoch {
            group_id: Uuid::from_u128(99),
            epoch: 2,
            cause: NewEpochReason::Restored,
            manager_id: Uuid::nil(),
            message: String::new(),
        }));
        let restored = next(&group, Some(&late), 1);
        assert_eq!(restored.gaps[0].gap, "restored");
        assert_eq!(next(&group, Some(&restored), 1).gaps, []);
    }
}
