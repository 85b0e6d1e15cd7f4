//! The check in front of every operation. It applies the operation's row of the table in
//! `routes/table.rs`, and records refusals and reads of secrets.

use std::sync::Arc;

use axum::{
    extract::{FromRequestParts, RawPathParams, Request, State},
    http::{HeaderMap, request::Parts},
    middleware::Next,
    response::{IntoResponse, Response},
};
use krakend_domain::{AuditActor, AuditTrail, ClusterState, FleetName, ObservedRequest};

use super::{
    authenticate::{bearer_token, token_digest},
    caller::{ApiCaller, RequestOrigin},
    permission::{Permission, Scope},
};
use crate::{
    clock,
    http::{
        ApiContext,
        handlers::{incidents, nodes::parse_node_id},
        middleware::deadline,
        path::parse_fleet_name,
        problem::{ApiError, RefusalDetail},
        read,
        routes::{Operation, reject_unknown_inputs},
    },
};

/// The actor's name in the record of a request whose token was not accepted.
pub const UNAUTHENTICATED: &str = "unauthenticated";

/// Marks a response that can hold secrets, so that the read is audited.
#[derive(Clone, Copy)]
pub struct RevealsSecrets;

/// The state of one operation's guard.
#[derive(Clone)]
pub struct GuardContext {
    pub api: Arc<ApiContext>,
    pub operation: &'static Operation,
}

pub async fn guard(State(context): State<GuardContext>, request: Request, next: Next) -> Response {
    let GuardContext { api, operation } = context;
    let is_open = operation.permission == Permission::Public
        || (operation.scope == Scope::Metrics && may_scrape(&api, request.headers()));
    let (mut parts, body) = request.into_parts();
    if is_open {
        if let Err(error) = reject_unknown_inputs(operation, &parts) {
            return error.into_response();
        }
        return next.run(Request::from_parts(parts, body)).await;
    }
    let Ok(origin) = RequestOrigin::from_request_parts(&mut parts, &api).await;
    let authenticated =
        ApiCaller::authenticate(&api, &parts.headers, &parts.method, origin.clone());
    let mut caller = match authenticated.await {
        Ok(caller) => caller,
        Err(error) => {
            let response = error.into_response();
            // The dashboard asks for its session before anybody has signed in.
            if bearer_token(&parts.headers).is_some() {
                record(
                    &api,
                    || origin.audit_actor(UNAUTHENTICATED),
                    None,
                    &response,
                );
            }
            return response;
        }
    };
    let mut fleet = None;
    let response = match authorize(&api, operation, &mut caller, &mut parts, &mut fleet).await {
        Ok(()) => {
            parts.extensions.insert(caller.clone());
            let is_read = parts.method.is_safe();
            let response = next.run(Request::from_parts(parts, body)).await;
            match caller.ensure_not_revoked(&api) {
                Err(error) if is_read => error.into_response(),
                _ => response,
            }
        }
        Err(error) => error.into_response(),
    };
    record(&api, || caller.audit_actor(), fleet, &response);
    response
}

/// Whether the settings admit a scraper. Their token is in no state, so it also works after a restore.
fn may_scrape(api: &ApiContext, headers: &HeaderMap) -> bool {
    let expected = api.nodes.provision.inputs().metrics_token;
    api.settings.metrics_open
        || expected
            .is_some_and(|expected| bearer_token(headers).map(token_digest) == Some(expected))
}

/// Checks the request against its operation, and sets `fleet` to the fleet that it concerns.
async fn authorize(
    api: &ApiContext,
    operation: &Operation,
    caller: &mut ApiCaller,
    parts: &mut Parts,
    fleet: &mut Option<FleetName>,
) -> Result<(), ApiError> {
    api.require_oldest_level(parts.uri.path()).await?;
    let target = Target::of_request(operation.scope, parts).await;
    if let Ok(target) = &target {
        *fleet = api.group.inspect(|state| target.fleet(state));
    }
    caller.narrow_to_operation(operation)?;
    if caller.grants.iter().any(|grant| !grant.fleets.is_empty()) {
        let target = target?;
        if fleet.is_none() && matches!(target, Target::Node(_) | Target::Incident(_)) {
            // This manager may not know of it yet.
            let deadline = deadline::for_authentication(&parts.headers);
            *fleet = read::find(api, deadline, |state| target.fleet(state)).await?;
        }
        caller.narrow_to_fleet(operation, fleet.as_ref())?;
    }
    reject_unknown_inputs(operation, parts)
}

/// The resource in a request's path or query.
enum Target {
    Nothing,
    Fleet(FleetName),
    Node(krakend_domain::NodeId),
    Incident(u64),
}

impl Target {
    async fn of_request(scope: Scope, parts: &mut Parts) -> Result<Self, ApiError> {
        let parameters = RawPathParams::from_request_parts(parts, &()).await;
        let parameters =
            parameters.map_err(|error| ApiError::bad_request("bad-request", error.body_text()))?;
        let in_path = |name: &str| {
            let mut all = parameters.iter();
            all.find(|(key, _)| *key == name).map(|(_, value)| value)
        };
        Ok(match (scope, in_path("fleet")) {
            // Creating or removing a fleet concerns all fleets, although the path names one.
            (Scope::AllFleets, _) => Self::Nothing,
            (_, Some(fleet)) => Self::Fleet(parse_fleet_name(fleet)?),
            (Scope::Fleet, None) => {
                let query = parts.uri.query().unwrap_or_default();
                // A handler rejects a parameter that occurs twice.
                match form_urlencoded::parse(query.as_bytes()).find(|(key, _)| key == "fleet") {
                    Some((_, fleet)) => Self::Fleet(parse_fleet_name(&fleet)?),
                    None => Self::Fleet(FleetName::default_fleet()),
                }
            }
            (Scope::Node, None) => Self::Node(parse_node_id(in_path("id").unwrap_or_default())?),
            (Scope::Incident, None) => Self::Incident(incidents::parse_id(
                in_path("incident").unwrap_or_default(),
            )?),
            (_, None) => Self::Nothing,
        })
    }

    fn fleet(&self, state: &ClusterState) -> Option<FleetName> {
        match self {
            Self::Nothing => None,
            Self::Fleet(fleet) => Some(fleet.clone()),
            Self::Node(id) => match state.node(*id) {
                Some(node) => Some(node.fleet.clone()),
                None => Some(state.former_node(*id)?.fleet.clone()),
            },
            Self::Incident(id) => state.incident(*id).ok()?.key.fleet.clone(),
        }
    }
}

/// Records the request if it was refused, or if its response can hold secrets.
pub fn record(
    api: &ApiContext,
    actor: impl FnOnce() -> AuditActor,
    fleet: Option<FleetName>,
    response: &Response,
) {
    let extensions = response.extensions();
    let (trail, action, detail) = match extensions.get::<RefusalDetail>() {
        Some(RefusalDetail(detail)) => {
            (AuditTrail::Refusals, "refuse-request", Some(detail.clone()))
        }
        None if extensions.get::<RevealsSecrets>().is_some() => {
            (AuditTrail::Access, "read-secrets", None)
        }
        None => return,
    };
    let actor = actor();
    api.shared.request_log.record_or_count(ObservedRequest {
        trail,
        time_ms: clock::now_ms(),
        action: action.into(),
        subject: actor.request.clone(),
        actor,
        fleet,
        detail,
    });
}
