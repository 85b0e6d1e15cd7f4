//! Conditional updates of resources: ETags that name a revision, and `If-Match` and `If-None-Match`
//! on writes. The state machine checks the revision, so two writers cannot both pass.

use axum::{
    http::{HeaderMap, header},
    response::Response,
};
use krakend_domain::{Digest, ResourceKey};
use krakend_raft::StateView;
use serde::Serialize;

use super::{
    ApiContext,
    middleware::{conditional, deadline::request_deadline},
    problem::ApiError,
    read::{json_response, linearizable},
};
use crate::propose::Precondition;

/// A revision covers secrets, so its tag is keyed. Otherwise a reader could test guesses offline.
fn revision_tag(api: &ApiContext, revision: Digest) -> Digest {
    Digest(
        *api.trust
            .ring()
            .in_use()
            .secret
            .derive("resource-etag", &revision.0),
    )
}

/// Responds with a resource, and with an ETag that a later update can name in `If-Match`.
pub fn resource_response<T: Serialize>(
    api: &ApiContext,
    view: &StateView,
    resource: &ResourceKey,
    body: T,
) -> Response {
    let response = json_response(view, body);
    match view.state.revision(resource) {
        Some(revision) => {
            conditional::with_version_etag(response, Some(revision_tag(api, revision)))
        }
        None => response,
    }
}

pub async fn read_precondition(
    api: &ApiContext,
    headers: &HeaderMap,
    resource: ResourceKey,
) -> Result<Option<Precondition>, ApiError> {
    let text = |name| {
        headers
            .get(name)
            .map(|value| value.to_str().unwrap_or_default().trim())
    };
    let tags = match (text(header::IF_MATCH), text(header::IF_NONE_MATCH)) {
        (None, None) => return Ok(None),
        (None, Some("*")) => {
            return Ok(Some(Precondition {
                resource,
                revision: None,
            }));
        }
        (Some(tags), None) => tags,
        _ => {
            let detail = "send either `If-Match` with the resource's ETag, or `If-None-Match: *` to create it";
            return Err(ApiError::bad_request("bad-precondition", detail));
        }
    };
    let state = linearizable(api, request_deadline(headers)?).await?.state;
    let is_named = |revision: &Digest| {
        let tag = revision_tag(api, *revision).to_string();
        let mut named = tags.split(',').map(conditional::digest_from_etag);
        tags == "*" || named.any(|named| named == tag)
    };
    // A stale tag is proposed too, with a revision that nothing has, because the request may be the
    // retry of one that succeeded.
    let revision = state
        .revision(&resource)
        .filter(is_named)
        .unwrap_or_default();
    Ok(Some(Precondition {
        resource,
        revision: Some(revision),
    }))
}
