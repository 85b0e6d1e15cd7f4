//! Conditional updates of resources: ETags that name a revision, and `If-Match` and `If-None-Match`
//! on writes. The state machine checks the revision, so two writers cannot both pass.

use axum::{
    http::{HeaderMap, header},
    response::Response,
};
use krakend_domain::{ClusterState, Digest, Precondition, ResourceKey};
use krakend_raft::StateView;
use serde::Serialize;

use super::{ApiContext, middleware::conditional, problem::ApiError, read::json_response};

/// The revisions of what a resource's GET shows and its PUT can set, beginning with its own.
fn revisions(state: &ClusterState, resource: &ResourceKey) -> Vec<Precondition> {
    let mut resources = vec![resource.clone()];
    if let ResourceKey::Policy(fleet) = resource {
        resources.push(ResourceKey::Judge(fleet.clone()));
        resources.push(ResourceKey::PromotionRule(fleet.clone()));
    }
    let resources = resources.into_iter();
    resources
        .map(|resource| Precondition::unchanged(state, resource))
        .collect()
}

/// A revision covers secrets, so its tag is keyed. Otherwise a reader could test guesses offline.
fn revision_tag(api: &ApiContext, revisions: &[Precondition]) -> Option<Digest> {
    if revisions.iter().all(|current| current.revision.is_none()) {
        return None;
    }
    let digests = revisions
        .iter()
        .map(|current| current.revision.unwrap_or_default());
    let bytes = Vec::from_iter(digests.flat_map(|digest| digest.0));
    Some(Digest(
        *api.trust
            .ring()
            .in_use()
            .secret
            .derive("resource-etag", &bytes),
    ))
}

/// Responds with a resource, and with an ETag that a later update can name in `If-Match`.
pub fn resource_response<T: Serialize>(
    api: &ApiContext,
    view: &StateView,
    resource: &ResourceKey,
    body: T,
) -> Response {
    let response = json_response(view, body);
    match revision_tag(api, &revisions(&view.state, resource)) {
        Some(tag) => conditional::with_version_etag(response, Some(tag)),
        None => response,
    }
}

/// The request's preconditions. The first is that of the resource itself.
pub fn read_preconditions(
    api: &ApiContext,
    headers: &HeaderMap,
    state: &ClusterState,
    resource: &ResourceKey,
) -> Result<Vec<Precondition>, ApiError> {
    let text = |name| {
        headers
            .get(name)
            .map(|value| value.to_str().unwrap_or_default().trim())
    };
    let only = |revision| {
        vec![Precondition {
            resource: resource.clone(),
            revision,
        }]
    };
    let tags = match (text(header::IF_MATCH), text(header::IF_NONE_MATCH)) {
        (None, None) => return Ok(Vec::new()),
        (None, Some("*")) => return Ok(only(None)),
        (Some("*"), None) => return Ok(only(Some(state.revision(resource).unwrap_or_default()))),
        (Some(tags), None) => tags,
        _ => {
            let detail = "send either `If-Match` with the resource's ETag, or `If-None-Match: *` to create it";
            return Err(ApiError::bad_request("bad-precondition", detail));
        }
    };
    let current = revisions(state, resource);
    let mut named = tags.split(',').map(conditional::digest_from_etag);
    if let Some(tag) = revision_tag(api, &current).map(|tag| tag.to_string())
        && named.any(|named| named == tag)
    {
        return Ok(current);
    }
    // A stale tag is proposed too, with a revision that nothing has, because the request may be the
    // retry of one that succeeded.
    Ok(only(Some(Digest::default())))
}
