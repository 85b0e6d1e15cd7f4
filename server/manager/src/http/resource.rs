//! The one path on which resources are read and written.
//!
//! A read responds with an ETag, and a write honours `If-Match` and `Idempotency-Key`. So a handler
//! only validates its body and names its command.

use std::sync::Arc;

use axum::{
    Json,
    extract::FromRequestParts,
    http::{HeaderMap, request::Parts},
    response::{IntoResponse, Response},
};
use krakend_domain::{ClusterState, Command, CommandError, FleetName, ResourceKey, WatchTopic};
use krakend_raft::StateView;
use serde::Serialize;

use super::{
    ApiContext,
    auth::caller::ApiCaller,
    middleware::deadline::request_deadline,
    precondition::{read_precondition, resource_response},
    problem::ApiError,
    read::{ReadOptions, linearizable, read_state},
    removal,
    server::workers::run_blocking,
    write::{self, CommittedWrite},
};
use crate::{propose::Precondition, publishing::require_fleet};

/// The HTTP API's view of a [`ResourceKey`].
struct ResourceAddress<'k> {
    /// Released managers have stored fingerprints with this word, so it never changes.
    noun: &'static str,
    fleet: Option<&'k FleetName>,
    name: Option<&'k String>,
    /// A blocking read ends when one of these changes.
    topics: &'static [WatchTopic],
}

impl<'k> ResourceAddress<'k> {
    #[rustfmt::skip]
    fn of(resource: &'k ResourceKey) -> Self {
        use ResourceKey as Key;
        use WatchTopic::{Clock, Fleets, Incidents, License, Nodes, Tokens, Versions};
        let (noun, fleet, name, topics): (_, _, _, &[WatchTopic]) = match resource {
            Key::AccessSettings             => ("access settings",  None,        None,       &[Tokens]),
            Key::RuleCombination            => ("rule combination", None,        None,       &[Tokens]),
            Key::SignInProvider(name)       => ("sign-in provider", None,        Some(name), &[Tokens]),
            Key::SignInRule(name)           => ("sign-in rule",     None,        Some(name), &[Tokens]),
            Key::Destination(name)          => ("destination",      None,        Some(name), &[Incidents]),
            Key::Silence(_)                 => ("silence",          None,        None,       &[Incidents]),
            Key::License                    => ("license",          None,        None,       &[License, Nodes, Clock]),
            Key::Fleet(fleet)               => ("fleet",            Some(fleet), None,       &[Fleets, Nodes]),
            Key::Policy(fleet)              => ("policy",           Some(fleet), None,       &[Fleets, Nodes]),
            Key::Judge(fleet)               => ("judge",            Some(fleet), None,       &[Fleets]),
            Key::Declarations(fleet)        => ("declarations",     Some(fleet), None,       &[Fleets]),
            Key::PromotionRule(fleet)       => ("promotion rule",   Some(fleet), None,       &[Fleets]),
            Key::Variables(fleet)           => ("variables",        Some(fleet), None,       &[Fleets]),
            Key::Enforcement(fleet)         => ("enforcement",      Some(fleet), None,       &[Fleets]),
            Key::Freeze(fleet)              => ("freeze",           Some(fleet), None,       &[Fleets]),
            Key::Check(fleet, name)         => ("check",            Some(fleet), Some(name), &[Fleets]),
            Key::Objective(fleet, name)     => ("objective",        Some(fleet), Some(name), &[Incidents]),
            Key::Team(fleet, name)          => ("team",             Some(fleet), Some(name), &[Fleets, Versions]),
            Key::TeamEndpoints(fleet, name) => ("endpoints",        Some(fleet), Some(name), &[Fleets, Versions]),
            Key::Composition(fleet)         => ("composition",      Some(fleet), None,       &[Fleets, Versions]),
        };
        Self { noun, fleet, name, topics }
    }
}

/// The parts that identify a write, by which the reuse of an idempotency key is detected.
fn fingerprint(method: &str, resource: &ResourceKey, body: &[u8]) -> Vec<Vec<u8>> {
    let address = ResourceAddress::of(resource);
    let mut parts = vec![format!("{method} {}", address.noun).into_bytes()];
    parts.extend(address.fleet.map(|fleet| fleet.as_str().into()));
    parts.extend(address.name.map(|name| name.as_str().into()));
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
            Some(body) => Ok(self.respond(&view, &resource, body)),
            None => Err(not_found(resource)),
        }
    }

    /// Reads the state, in which the resource's fleet must exist.
    pub async fn view(&self, resource: &ResourceKey) -> Result<StateView, ApiError> {
        let address = ResourceAddress::of(resource);
        let view = read_state(&self.api, &self.options, address.topics).await?;
        if let Some(fleet) = address.fleet {
            require_fleet(&view.state, fleet)?;
        }
        Ok(view)
    }

    pub fn respond(
        &self,
        view: &StateView,
        resource: &ResourceKey,
        body: impl Serialize,
    ) -> Response {
        resource_response(&self.api, view, resource, body)
    }
}

/// A request that changes the state.
pub struct WriteRequest {
    pub api: Arc<ApiContext>,
    pub caller: ApiCaller,
    pub headers: HeaderMap,
    /// The revision on which the handler has based a decision.
    pub based_on: Option<Precondition>,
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
            based_on: None,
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

    /// Proposes the command that stores `body` as the resource.
    pub async fn set(
        &self,
        resource: ResourceKey,
        body: &[u8],
        command: Command,
    ) -> Result<CommittedWrite, ApiError> {
        self.update("PUT", resource, body, command).await
    }

    /// Proposes the command that removes the resource, and responds with 204.
    pub async fn remove(
        &self,
        resource: ResourceKey,
        command: Command,
    ) -> Result<Response, ApiError> {
        if removal::is_guarded(&resource) {
            self.review_removal(&resource, &command).await?;
        }
        let written = self.update("DELETE", resource, &[], command).await?;
        Ok(written.no_content())
    }

    /// Fails if the command removes something that is still named, or whose loss is not confirmed.
    pub async fn review_removal(
        &self,
        resource: &ResourceKey,
        command: &Command,
    ) -> Result<(), ApiError> {
        let state = self.view().await?.state;
        let resource = resource.clone();
        let command = command.clone();
        let consequences =
            run_blocking(move || removal::review(&state, &resource, command)).await??;
        removal::ensure_confirmed(&self.headers, &consequences)
    }

    async fn update(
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
            based_on,
        } = self;
        let parts = fingerprint(method, &resource, body);
        let parts = Vec::from_iter(parts.iter().map(Vec::as_slice));
        let precondition = read_precondition(api, headers, resource).await?;
        let precondition = precondition.or(based_on.clone());
        Ok(write::submit_if(api, caller, headers, &parts, precondition, command).await?)
    }
}

impl CommittedWrite {
    pub fn json(&self, body: impl Serialize) -> Response {
        self.with_headers(Json(body).into_response())
    }
}

#[cfg(test)]
mod tests {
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
