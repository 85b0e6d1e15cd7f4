//! A publication of what the newest version has already.

use axum::{
    http::{HeaderMap, HeaderName, HeaderValue},
    response::Response,
};
use krakend_api as api;
use krakend_domain::{ClusterState, Command, Digest, FleetName, NodeState, VersionRecord};
use krakend_raft::StateView;

use super::{Submission, created, published};
use crate::http::{
    Api, access::Caller, deadline::deadline, problem::Failure, read::linearizable, write,
};

/// The newest version, if the fleet is to serve this content already. Status and shape are those of a publication: pipelines publish
/// each commit, and programs that know nothing of this take it for success, which it is.
pub async fn answer(
    api: &Api,
    (caller, headers, request): (&Caller, &HeaderMap, &[&[u8]]),
    submission: &Submission,
) -> Result<Option<Response>, Failure> {
    let view = linearizable(api, deadline(headers)?).await?;
    let Some(newest) = served(&view.state, submission) else {
        return Ok(None);
    };
    let publication = &submission.publication;
    caller.may(&view.state, &Command::Publish(publication.clone()))?;
    let (fleet, warnings) = (&publication.fleet, submission.warnings.clone());
    // It may be the newest because the first attempt of this request published it.
    if let Some(first) = write::first(api, caller, headers, request).await {
        return published(fleet, &first?, warnings).map(Some);
    }
    let version = (newest.number, newest.digest);
    Ok(Some(told(fleet, version, &view, warnings)))
}

/// A gateway that refused it tries again only when it is published again. The same content may also be meant to overtake its own
/// rollout, or to be judged with other options.
fn served<'a>(state: &'a ClusterState, submission: &Submission) -> Option<&'a VersionRecord> {
    let publication = &submission.publication;
    let newest = state.newest_version(&publication.fleet)?;
    if state.serving_version(&newest.fleet) != newest.number {
        let rollout = state.rollout_of(&newest.fleet, newest.number)?;
        let has_other_options = submission.options.changes(state.judge_options(rollout));
        if !rollout.is_in_progress() || submission.how.urgent.is_some() || has_other_options {
            return None;
        }
    }
    let mut nodes = state.nodes_of(&publication.fleet);
    let is_refused = nodes
        .any(|node| node.state != NodeState::Removed && node.refusal_of(newest.number).is_some());
    (newest.digest == publication.digest && !is_refused).then_some(newest)
}

pub fn told(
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
    let mut response = created(fleet, &digest, body);
    let name = HeaderName::from_static("x-cluster-index");
    response
        .headers_mut()
        .insert(name, HeaderValue::from(index));
    response
}
