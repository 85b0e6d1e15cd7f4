//! Handlers that list, export and verify the audit trail.

use std::{borrow::Cow, cmp::Reverse, sync::Arc};

use axum::{
    body::Body,
    extract::{Query, State},
    http::{HeaderValue, header},
    response::{IntoResponse, Response},
};
use bytes::Bytes;
use krakend_api as api;
use krakend_domain::{
    AuditChain, AuditRecord, AuditTrail, AuditedEdit, ClusterState, FleetName, ServedChange,
    WatchTopic,
};
use serde::Deserialize;
use utoipa::{IntoParams, ToSchema};

use super::incidents::parse_time;
use crate::{
    clock::{self, rfc3339},
    http::{
        ApiContext,
        auth::caller::ApiCaller,
        openapi::common,
        problem::ApiError,
        read::{ReadOptions, json_response, read_state},
        server::workers::run_blocking,
        to_api,
    },
};

const MAX_PAGE_SIZE: usize = 1_000;

/// Number of records scanned for each chunk of an export.
const EXPORT_CHUNK_RECORDS: usize = 500;

/// Query parameters for filtering audit records.
#[derive(Debug, Default, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
pub struct AuditQuery {
    /// Only return records of this fleet
    fleet: Option<String>,
    /// Only return records by this actor: a token's name or id, or a manager's name
    actor: Option<String>,
    /// Only return records of this action, for example `publish`. `serve` finds all that have `served_changes`. An
    /// action or a fleet also finds the records that have it among their `edits`
    action: Option<String>,
    /// Start of the time range, inclusive
    #[param(format = DateTime)]
    from: Option<String>,
    /// End of the time range, exclusive
    #[param(format = DateTime)]
    to: Option<String>,
    /// Text to search for in any field of a record, or a record's log index
    q: Option<String>,
    /// The trail: `access` has reads of secrets, backup downloads and sign-ins. Defaults to `all` with `fleet`, `actor`, `action`
    /// or `q`, and else to `writes`, so that a whole export is one chain
    #[param(inline)]
    trail: Option<TrailSelection>,
    #[param(ignore)]
    limit: Option<usize>,
    /// The `next_cursor` of the page before; for an export, the log index to start after
    cursor: Option<u64>,
}

#[derive(Clone, Copy, Debug, Deserialize, ToSchema)]
#[serde(rename_all = "lowercase")]
enum TrailSelection {
    Writes,
    Access,
    Refusals,
    All,
}

impl AuditQuery {
    fn trails(&self) -> &'static [AuditTrail] {
        let is_search = [&self.fleet, &self.actor, &self.action, &self.q]
            .iter()
            .any(|filter| filter.is_some());
        match self.trail {
            Some(TrailSelection::Access) => &[AuditTrail::Access],
            Some(TrailSelection::Refusals) => &[AuditTrail::Refusals],
            Some(TrailSelection::All) => &AuditTrail::ALL,
            None if is_search => &AuditTrail::ALL,
            Some(TrailSelection::Writes) | None => &[AuditTrail::Writes],
        }
    }
}

struct AuditFilter {
    trails: &'static [AuditTrail],
    caller: ApiCaller,
    fleet: Option<String>,
    actor: Option<String>,
    action: Option<String>,
    from_ms: u64,
    to_ms: u64,
    text: Option<String>,
    /// The search text parsed as a log index, if it is a number.
    index: Option<u64>,
}

impl AuditFilter {
    fn from_query(query: &AuditQuery, caller: &ApiCaller) -> Result<Self, ApiError> {
        Ok(Self {
            trails: query.trails(),
            caller: caller.clone(),
            fleet: query.fleet.clone(),
            actor: query.actor.clone(),
            action: query.action.clone(),
            from_ms: parse_time("from", query.from.as_deref())?.unwrap_or(0),
            to_ms: parse_time("to", query.to.as_deref())?.unwrap_or(u64::MAX),
            text: query.q.as_ref().map(|text| text.to_lowercase()),
            index: (query.q.as_ref()).and_then(|text| text.replace(',', "").parse().ok()),
        })
    }

    /// The number of retained records that the caller may see in the selected trails.
    fn visible_count(&self, state: &ClusterState) -> usize {
        let chains = self.trails.iter().map(|trail| state.audit_chain(*trail));
        if self
            .caller
            .grants_that_see(None)
            .any(|grant| grant.team.is_none())
        {
            return chains.map(AuditChain::record_count).sum();
        }
        let records = chains.flat_map(|chain| chain.records_from(0));
        records
            .filter(|record| visible_part(&self.caller, record).is_some())
            .count()
    }

    /// Returns what the caller may see of the record, if that matches.
    fn select<'r>(&self, record: &'r AuditRecord) -> Option<Cow<'r, AuditRecord>> {
        visible_part(&self.caller, record).filter(|record| self.matches(record))
    }

    fn matches(&self, record: &AuditRecord) -> bool {
        let is_wanted = |action: &str, fleet: &Option<FleetName>| {
            let fleet = fleet.as_ref().map(FleetName::as_str);
            self.action.as_deref().is_none_or(|wanted| wanted == action)
                && self
                    .fleet
                    .as_deref()
                    .is_none_or(|wanted| Some(wanted) == fleet)
        };
        let has_action = is_wanted(&record.action, &record.fleet)
            || (!record.served.is_empty() && is_wanted(AuditRecord::SERVE_ACTION, &record.fleet))
            || record.edits.iter().any(|edit| {
                is_wanted(&edit.action, &edit.fleet) || is_wanted(&record.action, &edit.fleet)
            });
        let actor = |wanted: &String| {
            let id = record.actor.token_id.map(|id| id.to_string());
            *wanted == record.actor.name || Some(wanted) == id.as_ref()
        };
        has_action
            && self.actor.as_ref().is_none_or(actor)
            && (self.from_ms..self.to_ms).contains(&record.time_ms)
            && (self.index == Some(record.index)
                || self
                    .text
                    .as_ref()
                    .is_none_or(|text| contains_text(record, text)))
    }
}

/// A team's grant sees only the records and edits that concern that team.
pub fn visible_part<'r>(
    caller: &ApiCaller,
    record: &'r AuditRecord,
) -> Option<Cow<'r, AuditRecord>> {
    let sees = |fleet: &Option<FleetName>, teams: &[String]| {
        let mut grants = caller.grants_that_see(fleet.as_ref().map(FleetName::as_str));
        grants.any(|grant| grant.team.as_ref().is_none_or(|team| teams.contains(team)))
    };
    if sees(&record.fleet, &[]) || (record.edits.is_empty() && sees(&record.fleet, &record.teams)) {
        return Some(Cow::Borrowed(record));
    }
    let edits = record.edits.iter();
    let edits = Vec::from_iter(
        edits
            .filter(|edit| sees(&edit.fleet, edit.team.as_slice()))
            .cloned(),
    );
    if edits.is_empty() {
        return None;
    }
    let mut part = record.clone();
    part.teams
        .retain(|team| edits.iter().any(|edit| edit.team.as_ref() == Some(team)));
    if edits.len() < record.edits.len() {
        // The message may speak of the others.
        part.after = None;
    }
    part.edits = edits;
    Some(Cow::Owned(part))
}

fn contains_text(record: &AuditRecord, text: &str) -> bool {
    let texts = [
        Some(&record.action),
        Some(&record.subject),
        Some(&record.actor.name),
        Some(&record.actor.request),
        record.actor.address.as_ref(),
        record.before.as_ref(),
        record.after.as_ref(),
    ];
    let of_edits = record.edits.iter().flat_map(|edit| {
        [
            Some(&edit.action),
            Some(&edit.subject),
            edit.before.as_ref(),
            edit.after.as_ref(),
        ]
    });
    let mut texts = texts.into_iter().chain(of_edits).flatten();
    texts.any(|it| it.to_lowercase().contains(text))
}

/// List the audit trail, newest first
///
/// The trail `writes` has every write by a user or program, and the group's automatic admissions, removals and address changes. It
/// retains 100,000 records, `access` 20,000 and `refusals` 5,000. The last two lag by a second.
#[utoipa::path(
    get,
    path = "/v1/audit",
    operation_id = "list_audit",
    params(AuditQuery, common::Limit, common::Read),
    responses((status = 200, body = api::AuditList)),
)]
pub async fn list(
    State(api): State<Arc<ApiContext>>,
    caller: ApiCaller,
    Query(query): Query<AuditQuery>,
    read: ReadOptions,
) -> Result<Response, ApiError> {
    let filter = AuditFilter::from_query(&query, &caller)?;
    let limit = query.limit.unwrap_or(100).clamp(1, MAX_PAGE_SIZE);
    let view = read_state(&api, &read, &[WatchTopic::Audit]).await?;
    let state = &view.state;
    let before = query.cursor.unwrap_or(u64::MAX);
    let chains = filter.trails.iter().map(|trail| state.audit_chain(*trail));
    let oldest_index = chains
        .filter_map(|chain| Some(chain.records_from(0).next()?.index))
        .min();
    let searched = state.clone();
    let search = move || {
        let mut found = Vec::new();
        for &trail in filter.trails {
            let records = searched.audit_chain(trail).records_before(before);
            let matching = records
                .filter_map(|record| filter.select(record))
                .take(limit + 1);
            found.extend(matching.map(|record| to_api_record(&searched, trail, &record)));
        }
        found.sort_by_key(|record| Reverse(record.index));
        (found, filter.visible_count(&searched))
    };
    let (mut records, total) = run_blocking(search).await?;
    let more = records.len() > limit;
    records.truncate(limit);
    let body = api::AuditList {
        next_cursor: records
            .last()
            .filter(|_| more)
            .map(|it| it.index.to_string()),
        total: total as u64,
        oldest_index,
        records,
    };
    Ok(json_response(&view, body))
}

/// Export the audit trail as JSON lines, oldest first
///
/// `hash` is the SHA-256 over netstrings (`length:text,`; a single `-` if the field is absent) of previous_hash, index, time in
/// milliseconds, action, subject, fleet, actor.token_id, actor.name, actor.role, actor.address, actor.via, request,
/// idempotency_key, before, after, the number of teams, each team, the number of served_changes, and the id, team, version and
/// commit of each, the number of edits, and the action, subject, fleet, team, before and after of each. For a
/// record from below feature level 15, the input ends with `after`.
#[utoipa::path(
    get,
    path = "/v1/audit/export",
    operation_id = "export_audit",
    params(AuditQuery, common::ReadAlways),
    responses(
        (status = 200, body = String, content_type = "application/x-ndjson", description = "One AuditRecord per line"),
    ),
)]
pub async fn export(
    State(api): State<Arc<ApiContext>>,
    caller: ApiCaller,
    Query(query): Query<AuditQuery>,
    read: ReadOptions,
) -> Result<Response, ApiError> {
    let filter = AuditFilter::from_query(&query, &caller)?;
    let view = read_state(&api, &read, &[WatchTopic::Audit]).await?;
    let state = view.state;
    let after = query.cursor.map_or(0, |cursor| cursor.saturating_add(1));
    let filter = Arc::new(filter);
    let stream = async_stream::stream! {
        let mut next = after;
        loop {
            let (state, filter) = (state.clone(), filter.clone());
            let Ok((chunk, last)) = run_blocking(move || export_chunk(&state, &filter, next)).await else {
                break;
            };
            let Some(last) = last else { break };
            next = last + 1;
            yield Ok::<_, std::convert::Infallible>(Bytes::from(chunk));
        }
    };
    let mut response = Body::from_stream(stream).into_response();
    let headers = response.headers_mut();
    let mut set = |name, value| headers.insert(name, HeaderValue::from_static(value));
    set(header::CONTENT_TYPE, "application/x-ndjson");
    set(
        header::CONTENT_DISPOSITION,
        "attachment; filename=\"krakend-audit.jsonl\"",
    );
    Ok(response)
}

/// Returns the next chunk of matching records as JSON lines, and the index of the last record scanned.
fn export_chunk(state: &ClusterState, filter: &AuditFilter, from: u64) -> (Vec<u8>, Option<u64>) {
    let mut records = Vec::new();
    for &trail in filter.trails {
        let next = state
            .audit_chain(trail)
            .records_from(from)
            .take(EXPORT_CHUNK_RECORDS);
        records.extend(next.map(|record| (trail, record)));
    }
    records.sort_by_key(|(_, record)| record.index);
    records.truncate(EXPORT_CHUNK_RECORDS);
    let mut lines = Vec::new();
    for (trail, record) in &records {
        let Some(record) = filter.select(record) else {
            continue;
        };
        // These types always serialise.
        lines
            .extend(serde_json::to_vec(&to_api_record(state, *trail, &record)).unwrap_or_default());
        lines.push(b'\n');
    }
    (lines, records.last().map(|(_, record)| record.index))
}

/// Verify the audit trails by recomputing their hash chains
///
/// The figures in the response describe the trail of writes.
#[utoipa::path(
    get,
    path = "/v1/audit/verify",
    operation_id = "verify_audit",
    params(common::Read),
    responses((status = 200, body = api::AuditVerification), (status = 500)),
)]
pub async fn verify(
    State(api): State<Arc<ApiContext>>,
    read: ReadOptions,
) -> Result<Response, ApiError> {
    let view = read_state(&api, &read, &[WatchTopic::Audit]).await?;
    let state = view.state.clone();
    let verified = run_blocking(move || {
        AuditTrail::ALL
            .iter()
            .try_for_each(|trail| state.audit_chain(*trail).verify().map(drop))
    })
    .await?;
    let state = &view.state;
    let writes = state.audit_chain(AuditTrail::Writes);
    let records = writes.record_count() as u64;
    let body = api::AuditVerification {
        ok: verified.is_ok(),
        records,
        from_index: state.audit().next().map(|it| it.index),
        to_index: state.audit().next_back().map(|it| it.index),
        head: (records > 0).then(|| writes.head().to_string()),
        verified_at: rfc3339(clock::now_ms()),
        problem: verified.err().map(|broken| broken.to_string()),
    };
    Ok(json_response(&view, body))
}

pub fn to_api_record(
    state: &ClusterState,
    trail: AuditTrail,
    record: &AuditRecord,
) -> api::AuditRecord {
    let actor = &record.actor;
    api::AuditRecord {
        index: record.index,
        time: rfc3339(record.time_ms),
        action: record.action.clone(),
        subject: record.subject.clone(),
        fleet: record.fleet.as_ref().map(ToString::to_string),
        actor: api::AuditActor {
            token_id: actor.token_id.map(|id| id.to_string()),
            name: actor.name.clone(),
            role: actor.role.map(to_api::role),
            address: actor.address.clone(),
            via: actor.via.as_str().into(),
        },
        request: actor.request.clone(),
        idempotency_key: record.idempotency_key.clone(),
        before: record.before.clone(),
        after: record.after.clone(),
        previous_hash: state
            .audit_chain(trail)
            .hash_before(record.index)
            .to_string(),
        trail: (trail != AuditTrail::Writes).then(|| trail.name().into()),
        hash: record.hash.to_string(),
        teams: record.teams.clone(),
        served_changes: record.served.iter().map(to_api_served).collect(),
        edits: record.edits.iter().map(to_api_edit).collect(),
    }
}

fn to_api_served(change: &ServedChange) -> api::ServedChange {
    api::ServedChange {
        id: change.id.to_string(),
        team: change.team.clone(),
        version: change.version,
        commit: change.commit.clone(),
    }
}

fn to_api_edit(edit: &AuditedEdit) -> api::AuditedEdit {
    api::AuditedEdit {
        action: edit.action.clone(),
        subject: edit.subject.clone(),
        fleet: edit.fleet.as_ref().map(ToString::to_string),
        team: edit.team.clone(),
        before: edit.before.clone(),
        after: edit.after.clone(),
    }
}
