//! Handles a publication whose content equals the newest version.

use axum::{
    http::{HeaderMap, HeaderName, HeaderValue},
    response::Response,
};
use krakend_api as api;
use krakend_domain::{ClusterState, Command, Digest, FleetName, NodeState, VersionRecord};
use krakend_raft::StateView;

use super::{ValidatedPublication, created_response, published_response};
use crate::http::{
    ApiContext, auth::access::ApiCaller, middleware::deadline::request_deadline, problem::ApiError,
    read::linearizable, write,
};

/// Responds with the newest version if the fleet is already meant to serve this content. The status and body are those of a
/// normal publication, because pipelines publish every commit, and clients that are unaware of this case should see a success.
pub async fn respond_if_unchanged(
    api: &ApiContext,
    (caller, headers, fingerprint): (&ApiCaller, &HeaderMap, &[&[u8]]),
    submission: &ValidatedPublication,
) -> Result<Option<Response>, ApiError> {
    let view = linearizable(api, request_deadline(headers)?).await?;
    let Some(newest) = reusable_version(&view.state, submission) else {
        return Ok(None);
    };
    let publication = &submission.publication;
    caller.authorize_command(&view.state, &Command::Publish(publication.clone()))?;
    let (fleet, warnings) = (&publication.fleet, submission.warnings.clone());
    // This may be a retry of the request that published the newest version.
    if let Some(replayed) = write::previous_result(api, caller, headers, fingerprint).await {
        return published_response(fleet, &replayed?, warnings).map(Some);
    }
    let version = (newest.number, newest.digest);
    Ok(Some(unchanged_response(fleet, version, &view, warnings)))
}

/// Returns the newest version if it has the same content and publishing again would have no effect. Publishing again does have an
/// effect if a gateway refused the version, because only that makes it retry, or if the caller wants to bypass the running
/// rollout or change the judge's options.
fn reusable_version<'a>(
    state: &'a ClusterState,
    submission: &ValidatedPublication,
) -> Option<&'a VersionRecord> {
    let publication = &submission.publication;
    let newest = state.newest_version(&publication.fleet)?;
    if state.serving_version(&newest.fleet) != newest.number {
        let rollout = state.rollout_of(&newest.fleet, newest.number)?;
        let has_other_options = submission
            .judge_options
            .changes(state.judge_options(rollout));
        if !rollout.is_in_progress()
            || submission.rollout_options.urgent.is_some()
            || has_other_options
        {
            return None;
        }
    }
    let mut nodes = state.nodes_of(&publication.fleet);
    let is_refused = nodes
        .any(|node| node.state != NodeState::Removed && node.refusal_of(newest.number).is_some());
    (newest.digest == publication.digest && !is_refused).then_some(newest)
}

pub fn unchanged_response(
    fleet: &FleetName,
    (number, digest): (u64, Digest),
    view: &StateView,
    warnings: api::Checked,
) -> Response {
    let index = view.applied_index;
    let body = api::Published {
        number,
        digest: digest.to_string(),
        index,
        warnings: warnings.findings,
        summary: warnings.summary,
        unchanged: true,
        rollout: view.state.rollout_of(fleet, number).map(|it| it.id),
    };
    let mut response = created_response(fleet, &digest, body);
    let name = HeaderName::from_static("x-cluster-index");
    response
        .headers_mut()
        .insert(name, HeaderValue::from(index));
    response
}
