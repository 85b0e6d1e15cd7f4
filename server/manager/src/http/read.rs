//! Reads of the cluster state. They are linearizable by default and always report their freshness in headers. With `index`, they
//! block until something changes.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use axum::{
    extract::{FromRequestParts, Query},
    http::{HeaderMap, StatusCode, header, request::Parts},
    response::{IntoResponse, Response},
};
use krakend_domain::{ClusterState, WatchTopic};
use krakend_raft::StateView;
use serde::{Deserialize, Serialize};

use super::{
    ApiContext,
    middleware::{conditional, deadline::request_deadline},
    problem::ApiError,
    shared::increment,
};
use crate::watch::last_modified;

/// How long a blocking read waits if the request has no `wait` parameter.
const DEFAULT_WAIT: Duration = Duration::from_secs(5 * 60);
const MAX_WAIT: Duration = Duration::from_secs(10 * 60);
/// Random jitter of up to `wait / JITTER_DIVISOR` is added, so that blocking reads that started together do not all return
/// together.
const JITTER_DIVISOR: u32 = 16;

/// The consistency level of a read.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum ReadConsistency {
    #[default]
    Linearizable,
    Stale,
}

/// Options that every read accepts in addition to its own parameters.
#[derive(Clone, Copy, Debug)]
pub struct ReadOptions {
    consistency: ReadConsistency,
    /// If set, the read blocks until something changes after this log index, or until `wait` elapses.
    after: Option<u64>,
    wait: Duration,
    deadline: Instant,
}

#[derive(Debug, Default, Deserialize)]
struct RawReadQuery {
    consistency: Option<String>,
    index: Option<String>,
    wait: Option<String>,
}

impl FromRequestParts<Arc<ApiContext>> for ReadOptions {
    type Rejection = ApiError;

    async fn from_request_parts(parts: &mut Parts, _: &Arc<ApiContext>) -> Result<Self, ApiError> {
        let params = Query::<RawReadQuery>::try_from_uri(&parts.uri)
            .map_err(|error| ApiError::bad_request("bad-query", error.body_text()))?;
        Self::parse(&params.0, &parts.headers)
    }
}

impl ReadOptions {
    fn parse(params: &RawReadQuery, headers: &HeaderMap) -> Result<Self, ApiError> {
        let consistency = match params.consistency.as_deref() {
            None | Some("linearizable") => ReadConsistency::Linearizable,
            Some("stale") => ReadConsistency::Stale,
            Some(other) => {
                return Err(ApiError::bad_request(
                    "bad-consistency",
                    format!("consistency is {other:?}: expected `linearizable` or `stale`"),
                ));
            }
        };
        let index = params.index.as_deref();
        let after = index.map(|text| {
            text.parse().map_err(|_| {
                ApiError::bad_request(
                    "bad-index",
                    format!(
                        "index is {text:?}: expected the X-Cluster-Index of an earlier response"
                    ),
                )
            })
        });
        let wait = params.wait.as_deref().map(parse_wait).transpose()?;
        Ok(Self {
            consistency,
            after: after.transpose()?,
            wait: wait.unwrap_or(DEFAULT_WAIT),
            deadline: request_deadline(headers)?,
        })
    }

    /// Whether the caller accepts stale data.
    pub fn is_stale(&self) -> bool {
        self.consistency == ReadConsistency::Stale
    }

    /// Returns these options without blocking, for the final read of a handler that has done its own waiting.
    pub fn non_blocking(self) -> Self {
        Self {
            after: None,
            deadline: self.deadline.max(Instant::now() + MIN_FINAL_READ_TIMEOUT),
            ..self
        }
    }
}

pub fn parse_wait(text: &str) -> Result<Duration, ApiError> {
    let parsed = [("ms", 1), ("s", 1_000), ("m", 60_000)]
        .into_iter()
        .find_map(|(unit, ms)| {
            let number: u64 = text.strip_suffix(unit)?.parse().ok()?;
            Some(Duration::from_millis(number.checked_mul(ms)?))
        });
    parsed.filter(|wait| *wait <= MAX_WAIT).ok_or_else(|| {
        ApiError::bad_request(
            "bad-wait",
            format!("wait is {text:?}: expected a duration such as 500ms, 30s or 5m, at most 10m"),
        )
    })
}

/// Returns the state at the requested consistency. A blocking read first waits for one of `topics` to change after the caller's
/// index.
pub async fn read_state(
    api: &ApiContext,
    read: &ReadOptions,
    topics: &[WatchTopic],
) -> Result<StateView, ApiError> {
    let Some(after) = read.after else {
        return view_with_consistency(api, read.consistency, read.deadline).await;
    };
    // Subscribe before the first read, so that no change is missed in between.
    let changed = api.watch.changed_after(topics, after);
    let view = view_with_consistency(api, read.consistency, read.deadline).await?;
    if last_modified(&view, topics) > after {
        return Ok(view);
    }
    if read.consistency == ReadConsistency::Linearizable && view.applied_index < after {
        return Err(index_ahead_error(after, view.applied_index));
    }
    drop(view);
    let _permit = api.shared.blocking_reads.try_acquire().ok_or_else(|| {
        ApiError::new(
            StatusCode::TOO_MANY_REQUESTS,
            "too-many-waiting",
            format!(
                "this manager already has {} blocking reads: try another one, or retry later",
                api.shared.blocking_reads.limit()
            ),
        )
    })?;
    let wait = read.wait + read.wait.mul_f64(rand::random::<f64>()) / JITTER_DIVISOR;
    tokio::select! {
        () = changed => local_view(api),
        () = tokio::time::sleep(wait) => {
            let deadline = Instant::now() + read.deadline.saturating_duration_since(Instant::now()).max(MIN_FINAL_READ_TIMEOUT);
            let view = view_with_consistency(api, read.consistency, deadline).await?;
            if view.applied_index < after {
                Err(manager_behind_error(after, view.applied_index))
            } else {
                Ok(view)
            }
        }
        () = api.stop.cancelled() => Err(stopping_error()),
    }
}

/// Minimum timeout for the final read after a wait that saw no change.
const MIN_FINAL_READ_TIMEOUT: Duration = Duration::from_secs(5);

/// Returns a state that includes every write acknowledged before this call.
pub async fn linearizable(api: &ApiContext, deadline: Instant) -> Result<StateView, ApiError> {
    view_with_consistency(api, ReadConsistency::Linearizable, deadline).await
}

/// Looks something up in the local state and, on a miss, again after a linearizable read, because it may just have been created
/// through another manager.
pub async fn find<T>(
    api: &ApiContext,
    deadline: Instant,
    lookup: impl Fn(&ClusterState) -> Option<T>,
) -> Result<Option<T>, ApiError> {
    let local = api.group.inspect(&lookup);
    if local.is_some() {
        return Ok(local);
    }
    linearizable(api, deadline).await?;
    Ok(api.group.inspect(&lookup))
}

/// Returns the local, possibly stale state. Fails if this manager is quarantined because its state is known to be wrong.
pub fn local_view(api: &ApiContext) -> Result<StateView, ApiError> {
    if api.group.is_quarantined() {
        Err(krakend_raft::ReadError::Quarantined.into())
    } else {
        Ok(api.group.stale())
    }
}

async fn view_with_consistency(
    api: &ApiContext,
    consistency: ReadConsistency,
    deadline: Instant,
) -> Result<StateView, ApiError> {
    let counters = &api.shared.counters;
    if consistency == ReadConsistency::Stale {
        let view = local_view(api)?;
        increment(&counters.reads_stale);
        return Ok(view);
    }
    if !api.group.leadership().borrow().is_me {
        increment(&counters.reads_forwarded);
    }
    match api.group.linearizable(deadline).await {
        Ok(view) => {
            increment(&counters.reads_linearizable);
            Ok(view)
        }
        Err(error) => {
            increment(&counters.reads_failed);
            Err(error.into())
        }
    }
}

/// The error for a caller whose index is ahead of the group's: the group was restored, or the index came from another group.
pub fn index_ahead_error(after: u64, index: u64) -> ApiError {
    ApiError::bad_request(
        "index-ahead",
        format!(
            "the group is at index {index}, you have seen {after}: it was restored from a backup, or the index is another group's. Read without `index` and go on from there."
        ),
    )
}

fn manager_behind_error(after: u64, index: u64) -> ApiError {
    ApiError::new(
        StatusCode::SERVICE_UNAVAILABLE,
        "behind",
        format!(
            "this manager is at index {index}, you have seen {after}: try another manager, or retry later"
        ),
    )
}

fn stopping_error() -> ApiError {
    ApiError::new(
        StatusCode::SERVICE_UNAVAILABLE,
        "stopping",
        "this manager is stopping: ask another one",
    )
}

/// Builds a JSON response with the freshness headers and an ETag computed from the body.
pub fn json_response<T: Serialize>(view: &StateView, body: T) -> Response {
    // These types always serialise.
    let body = serde_json::to_vec(&body).unwrap_or_default();
    let tag = conditional::etag_for_body(&body);
    let json = [(header::CONTENT_TYPE, "application/json")];
    let mut response = (freshness_headers(view), json, body).into_response();
    conditional::set_etag(&mut response, &tag);
    response
}

/// The headers that report a response's applied index, leader and staleness.
pub fn freshness_headers(view: &StateView) -> HeaderMap {
    let mut headers = HeaderMap::new();
    let mut set = |name: &'static str, value: String| {
        if let Ok(value) = value.parse() {
            headers.insert(name, value);
        }
    };
    set("x-cluster-index", view.applied_index.to_string());
    set(
        "x-cluster-leader",
        view.leader
            .map_or_else(|| "unknown".into(), |id| id.to_string()),
    );
    set("x-cluster-staleness-ms", view.staleness_ms.to_string());
    headers
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(query: &str) -> Result<ReadOptions, ApiError> {
        let uri = format!("http://h/?{query}").parse().expect("a URI");
        let params = Query::<RawReadQuery>::try_from_uri(&uri).expect("a query");
        ReadOptions::parse(&params.0, &HeaderMap::new())
    }

    #[test]
    fn a_read_is_linearizable_and_does_not_wait_unless_it_is_asked_to() {
        let read = parse("").expect("a read");
        assert_eq!(
            (read.consistency, read.after),
            (ReadConsistency::Linearizable, None)
        );
        let read = parse("index=7&wait=30s&consistency=stale&limit=3").expect("a read");
        assert_eq!(
            (read.consistency, read.after),
            (ReadConsistency::Stale, Some(7))
        );
        assert_eq!(read.wait, Duration::from_secs(30));
    }

    #[test]
    fn each_invalid_parameter_has_its_own_problem_type() {
        for (query, kind) in [
            ("consistency=fresh", "bad-consistency"),
            ("index=-1", "bad-index"),
            ("index=", "bad-index"),
            ("wait=30", "bad-wait"),
            ("wait=11m", "bad-wait"),
            ("wait=99999999999999999999s", "bad-wait"),
        ] {
            let error = parse(query).expect_err(query);
            assert!(error.0.kind.ends_with(kind), "{query}: {}", error.0.kind);
        }
    }
}
