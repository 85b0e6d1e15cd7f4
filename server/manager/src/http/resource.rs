//! The requests that read and write the state, and the addresses of resources.
//!
//! A read responds with an ETag, and a write honours `Idempotency-Key`.

use std::sync::Arc;

use axum::{
    Json,
    extract::FromRequestParts,
    http::{HeaderMap, request::Parts},
    response::{IntoResponse, Response},
};
use krakend_domain::{ClusterState, Command, CommandError, ResourceKey, WatchTopic};
use krakend_raft::StateView;
use serde::Serialize;

use super::{
    ApiContext,
    auth::caller::ApiCaller,
    middleware::deadline::request_deadline,
    precondition::{read_preconditions, resource_response},
    problem::ApiError,
    read::{ReadOptions, linearizable, read_state},
    write::{self, CommittedWrite},
};
use crate::publishing::require_fleet;

/// The HTTP API's view of a kind of resource.
struct ResourceAddress {
    /// Released managers have stored fingerprints with this word, so it never changes.
    noun: &'static str,
    /// A blocking read ends when one of these changes.
    topics: &'static [WatchTopic],
}

impl ResourceAddress {
    #[rustfmt::skip]
    fn of(resource: &ResourceKey) -> Self {
        use ResourceKey as Key;
        use WatchTopic::{Clock, Fleets, Incidents, License, Nodes, Tokens, Versions};
        let (noun, topics): (_, &[WatchTopic]) = match resource {
            Key::AccessSettings    => ("access settings",  &[Tokens]),
            Key::RuleCombination   => ("rule combination", &[Tokens]),
            Key::SignInProvider(_) => ("sign-in provider", &[Tokens]),
            Key::SignInRule(_)     => ("sign-in rule",     &[Tokens]),
            Key::Destination(_)    => ("destination",      &[Incidents]),
            Key::Silence(_)        => ("silence",          &[Incidents]),
            Key::License           => ("license",          &[License, Nodes, Clock]),
            Key::Fleet(_)          => ("fleet",            &[Fleets, Nodes]),
            Key::Policy(_)         => ("policy",           &[Fleets, Nodes]),
            Key::Judge(_)          => ("judge",            &[Fleets]),
            Key::Declarations(_)   => ("declarations",     &[Fleets]),
            Key::PromotionRule(_)  => ("promotion rule",   &[Fleets]),
            Key::Variables(_)      => ("variables",        &[Fleets]),
            Key::Enforcement(_)    => ("enforcement",      &[Fleets]),
            Key::Freeze(_)         => ("freeze",           &[Fleets]),
            Key::Check(..)         => ("check",            &[Fleets]),
            Key::Objective(..)     => ("objective",        &[Incidents]),
            Key::Team(..)          => ("team",             &[Fleets, Versions]),
            Key::TeamEndpoints(..) => ("endpoints",        &[Fleets, Versions]),
            Key::Composition(_)    => ("composition",      &[Fleets, Versions]),
            Key::Installation      => ("installation",     &[Fleets, Incidents, Tokens]),
        };
        Self { noun, topics }
    }
}

/// The parts that identify a write, by which the reuse of an idempotency key is detected.
pub fn fingerprint(method: &str, resource: &ResourceKey, body: &[u8]) -> Vec<Vec<u8>> {
    let noun = ResourceAddress::of(resource).noun;
    let mut parts = vec![format!("{method} {noun}").into_bytes()];
    parts.extend(resource.fleet().map(|fleet| fleet.as_str().into()));
    parts.extend(resource.name().map(Into::into));
    if !body.is_empty() {
        parts.push(body.into());
    }
    parts
}

pub fn not_found(resource: ResourceKey) -> ApiError {
    CommandError::NoSuchResource(resource).into()
}

/// A request that reads one resource.
pub struct ResourceRead {
    pub api: Arc<ApiContext>,
    options: ReadOptions,
}

impl FromRequestParts<Arc<ApiContext>> for ResourceRead {
    type Rejection = ApiError;

    async fn from_request_parts(
        parts: &mut Parts,
        api: &Arc<ApiContext>,
    ) -> Result<Self, ApiError> {
        Ok(Self {
            api: api.clone(),
            options: ReadOptions::from_request_parts(parts, api).await?,
        })
    }
}

impl ResourceRead {
    /// Responds with the resource as `describe` returns it, or with 404 for `None`.
    pub async fn show<Body: Serialize>(
        &self,
        resource: ResourceKey,
        describe: impl FnOnce(&ClusterState) -> Option<Body>,
    ) -> Result<Response, ApiError> {
        let view = self.view(&resource).await?;
        match describe(&view.state) {
            Some(body) => Ok(resource_response(&self.api, &view, &resource, body)),
            None => Err(not_found(resource)),
        }
    }

    /// Reads the state, in which the resource's fleet must exist.
    pub async fn view(&self, resource: &ResourceKey) -> Result<StateView, ApiError> {
        let topics = ResourceAddress::of(resource).topics;
        let view = read_state(&self.api, &self.options, topics).await?;
        if let Some(fleet) = resource.fleet() {
            require_fleet(&view.state, fleet)?;
        }
        Ok(view)
    }
}

/// A request that changes the state.
pub struct WriteRequest {
    pub api: Arc<ApiContext>,
    pub caller: ApiCaller,
    pub headers: HeaderMap,
}

impl FromRequestParts<Arc<ApiContext>> for WriteRequest {
    type Rejection = ApiError;

    async fn from_request_parts(
        parts: &mut Parts,
        api: &Arc<ApiContext>,
    ) -> Result<Self, ApiError> {
        Ok(Self {
            api: api.clone(),
            caller: ApiCaller::from_request_parts(parts, api).await?,
            headers: parts.headers.clone(),
        })
    }
}

impl WriteRequest {
    pub fn author(&self) -> String {
        self.caller.name.clone()
    }

    /// Returns a state that includes every acknowledged write, also this request's own.
    pub async fn view(&self) -> Result<StateView, ApiError> {
        linearizable(&self.api, request_deadline(&self.headers)?).await
    }

    /// Proposes a command that does not replace a resource.
    pub async fn propose(
        &self,
        fingerprint: &[&[u8]],
        command: Command,
    ) -> Result<CommittedWrite, ApiError> {
        write::propose(&self.api, &self.caller, &self.headers, fingerprint, command).await
    }

    /// Proposes a command that replaces or removes the resource, under the request's precondition.
    pub async fn update(
        &self,
        method: &str,
        resource: ResourceKey,
        body: &[u8],
        command: Command,
    ) -> Result<CommittedWrite, ApiError> {
        let Self {
            api,
            caller,
            headers,
        } = self;
        let parts = fingerprint(method, &resource, body);
        let parts = Vec::from_iter(parts.iter().map(Vec::as_slice));
        let state = self.view().await?.state;
        let precondition = read_preconditions(api, headers, &state, &resource)?.pop();
        Ok(write::submit_if(api, caller, headers, &parts, precondition, command).await?)
    }

    /// Returns a state that includes the write. Waiting for this manager's own state needs no
    /// quorum, so a committed write is not reported as failed.
    pub async fn view_after(&self, written: &CommittedWrite) -> Result<StateView, ApiError> {
        let mut applied = self.api.group.applied();
        let deadline = request_deadline(&self.headers)?.into();
        let waiting = applied.wait_for(|index| *index >= written.index);
        let has_applied = tokio::time::timeout_at(deadline, waiting)
            .await
            .is_ok_and(|result| result.is_ok());
        if has_applied {
            return Ok(self.api.group.stale());
        }
        self.view().await
    }
}

impl CommittedWrite {
    pub fn json(&self, body: impl Serialize) -> Response {
        self.with_headers(Json(body).into_response())
    }
}

#[cfg(test)]
mod tests {
    use krakend_domain::FleetName;

    use super::*;

    #[test]
    fn fingerprints_are_those_that_released_managers_store() {
        let fleet = FleetName::default_fleet;
        let name = || "n".to_owned();
        for (resource, released) in [
            (ResourceKey::AccessSettings, "PUT access settings|{}"),
            (
                ResourceKey::SignInProvider(name()),
                "PUT sign-in provider|n|{}",
            ),
            (ResourceKey::SignInRule(name()), "PUT sign-in rule|n|{}"),
            (ResourceKey::Destination(name()), "PUT destination|n|{}"),
            (ResourceKey::License, "PUT license|{}"),
            (ResourceKey::Policy(fleet()), "PUT policy|default|{}"),
            (ResourceKey::Judge(fleet()), "PUT judge|default|{}"),
            (
                ResourceKey::Enforcement(fleet()),
                "PUT enforcement|default|{}",
            ),
            (ResourceKey::Freeze(fleet()), "PUT freeze|default|{}"),
            (
                ResourceKey::Check(fleet(), name()),
                "PUT check|default|n|{}",
            ),
            (
                ResourceKey::Objective(fleet(), name()),
                "PUT objective|default|n|{}",
            ),
            (ResourceKey::Team(fleet(), name()), "PUT team|default|n|{}"),
        ] {
            let parts = fingerprint("PUT", &resource, b"{}");
            assert_eq!(parts.join(&b'|'), released.as_bytes());
        }
        let removal = fingerprint("DELETE", &ResourceKey::Fleet(fleet()), b"");
        assert_eq!(removal.join(&b'|'), b"DELETE fleet|default");
    }
}
