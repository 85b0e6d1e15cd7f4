//! Handlers that list, export and verify the audit trail.

use std::sync::Arc;

use axum::{
    body::Body,
    extract::{Query, State},
    http::{HeaderValue, header},
    response::{IntoResponse, Response},
};
use bytes::Bytes;
use krakend_api as api;
use krakend_domain::{AuditRecord, ClusterState, Digest, WatchTopic};
use serde::Deserialize;
use utoipa::IntoParams;

use super::incidents::parse_time;
use crate::{
    clock::{self, rfc3339},
    http::{
        ApiContext,
        auth::access::RequireOperator,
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
    /// Only return records of this action, for example `publish`
    action: Option<String>,
    /// Start of the time range, inclusive
    #[param(format = DateTime)]
    from: Option<String>,
    /// End of the time range, exclusive
    #[param(format = DateTime)]
    to: Option<String>,
    /// Text to search for in any field of a record, or a record's log index
    q: Option<String>,
    #[param(ignore)]
    limit: Option<usize>,
    /// The `next_cursor` of the page before; for an export, the log index to start after
    cursor: Option<u64>,
}

struct AuditFilter {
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
    fn from_query(query: &AuditQuery) -> Result<Self, ApiError> {
        Ok(Self {
            fleet: query.fleet.clone(),
            actor: query.actor.clone(),
            action: query.action.clone(),
            from_ms: parse_time("from", query.from.as_deref())?.unwrap_or(0),
            to_ms: parse_time("to", query.to.as_deref())?.unwrap_or(u64::MAX),
            text: query.q.as_ref().map(|text| text.to_lowercase()),
            index: (query.q.as_ref()).and_then(|text| text.replace(',', "").parse().ok()),
        })
    }

    fn matches(&self, record: &AuditRecord) -> bool {
        let field_matches =
            |wanted: &Option<String>, actual: &str| wanted.as_ref().is_none_or(|it| it == actual);
        let actor = |wanted: &String| {
            let id = record.actor.token_id.map(|id| id.to_string());
            *wanted == record.actor.name || Some(wanted) == id.as_ref()
        };
        field_matches(&self.action, &record.action)
            && self.actor.as_ref().is_none_or(actor)
            && match (&self.fleet, &record.fleet) {
                (None, _) => true,
                (Some(wanted), Some(actual)) => wanted == actual.as_str(),
                (Some(_), None) => false,
            }
            && (self.from_ms..self.to_ms).contains(&record.time_ms)
            && (self.index == Some(record.index)
                || self
                    .text
                    .as_ref()
                    .is_none_or(|text| contains_text(record, text)))
    }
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
    let mut texts = texts.into_iter().flatten();
    texts.any(|it| it.to_lowercase().contains(text))
}

/// List the audit trail, newest first
///
/// Records every write by a user or program, and the group's automatic admissions, removals and address changes. Rejected requests
/// change nothing and are not recorded. The newest 100,000 records are retained. Needs feature level 5.
#[utoipa::path(
    get,
    path = "/v1/audit",
    operation_id = "list_audit",
    params(AuditQuery, common::Limit, common::Read),
    responses((status = 200, body = api::AuditList)),
    security(("bearer" = ["operator"])),
)]
pub async fn list(
    State(api): State<Arc<ApiContext>>,
    RequireOperator(_): RequireOperator,
    Query(query): Query<AuditQuery>,
    read: ReadOptions,
) -> Result<Response, ApiError> {
    let filter = AuditFilter::from_query(&query)?;
    let limit = query.limit.unwrap_or(100).clamp(1, MAX_PAGE_SIZE);
    let view = read_state(&api, &read, &[WatchTopic::Audit]).await?;
    let state = &view.state;
    let before = query.cursor.unwrap_or(u64::MAX);
    let searched = state.clone();
    let search = move || {
        let matching = searched
            .audit_before(before)
            .filter(|it| filter.matches(it));
        let found = matching
            .take(limit + 1)
            .map(|it| to_api_record(&searched, it));
        found.collect::<Vec<_>>()
    };
    let mut records = run_blocking(search).await?;
    let more = records.len() > limit;
    records.truncate(limit);
    let body = api::AuditList {
        next_cursor: records
            .last()
            .filter(|_| more)
            .map(|it| it.index.to_string()),
        total: state.audit_len() as u64,
        oldest_index: state.audit().next().map(|it| it.index),
        records,
    };
    Ok(json_response(&view, body))
}

/// Export the audit trail as JSON lines, oldest first
///
/// `hash` is the SHA-256 over netstrings (`length:text,`; a single `-` if the field is absent) of previous_hash, index, time in
/// milliseconds, action, subject, fleet, actor.token_id, actor.name, actor.role, actor.address, actor.via, request,
/// idempotency_key, before, after.
#[utoipa::path(
    get,
    path = "/v1/audit/export",
    operation_id = "export_audit",
    params(AuditQuery, common::ReadAlways),
    responses(
        (status = 200, body = String, content_type = "application/x-ndjson", description = "One AuditRecord per line"),
    ),
    security(("bearer" = ["operator"])),
)]
pub async fn export(
    State(api): State<Arc<ApiContext>>,
    RequireOperator(_): RequireOperator,
    Query(query): Query<AuditQuery>,
    read: ReadOptions,
) -> Result<Response, ApiError> {
    let filter = AuditFilter::from_query(&query)?;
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
    let (mut lines, mut last) = (Vec::new(), None);
    let mut previous = None;
    for record in state.audit_from(from).take(EXPORT_CHUNK_RECORDS) {
        last = Some(record.index);
        let before = previous.unwrap_or_else(|| state.audit_hash_before(record.index));
        previous = Some(record.hash);
        if filter.matches(record) {
            // These types always serialise.
            let line = serde_json::to_vec(&to_api_record_with_previous_hash(record, before))
                .unwrap_or_default();
            lines.extend(line);
            lines.push(b'\n');
        }
    }
    (lines, last)
}

/// Verify the audit trail by recomputing its hash chain
#[utoipa::path(
    get,
    path = "/v1/audit/verify",
    operation_id = "verify_audit",
    params(common::Read),
    responses((status = 200, body = api::AuditVerification), (status = 500)),
    security(("bearer" = ["operator"])),
)]
pub async fn verify(
    State(api): State<Arc<ApiContext>>,
    RequireOperator(_): RequireOperator,
    read: ReadOptions,
) -> Result<Response, ApiError> {
    let view = read_state(&api, &read, &[WatchTopic::Audit]).await?;
    let state = view.state.clone();
    let verified = run_blocking(move || state.audit_verify()).await?;
    let state = &view.state;
    let records = state.audit_len() as u64;
    let body = api::AuditVerification {
        ok: verified.is_ok(),
        records,
        from_index: state.audit().next().map(|it| it.index),
        to_index: state.audit().next_back().map(|it| it.index),
        head: (records > 0).then(|| state.audit_head().to_string()),
        verified_at: rfc3339(clock::now_ms()),
        problem: verified.err().map(|broken| broken.to_string()),
    };
    Ok(json_response(&view, body))
}

fn to_api_record(state: &ClusterState, record: &AuditRecord) -> api::AuditRecord {
    to_api_record_with_previous_hash(record, state.audit_hash_before(record.index))
}

fn to_api_record_with_previous_hash(record: &AuditRecord, previous: Digest) -> api::AuditRecord {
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
        previous_hash: previous.to_string(),
        hash: record.hash.to_string(),
    }
}
