//! An authenticated caller, and what its token may see and change.

use std::{convert::Infallible, net::IpAddr, sync::Arc};

use axum::{
    extract::{ConnectInfo, FromRequestParts},
    http::{StatusCode, request::Parts},
};
use krakend_domain::{
    AuditActor, AuditChannel, ClusterState, FleetName, TokenDetails, TokenGrant, TokenId,
    TokenOrigin, TokenRecord, TokenRole, TokenScope,
};
use krakend_system::connection_limit::ConnectionSlot;
use tokio::sync::OwnedSemaphorePermit;

use super::{forwarded, permission::Permission, signed_out::BrowserSessionId};
use crate::{
    clock,
    http::{ApiContext, problem::ApiError, server::listener::PeerInfo},
};

/// The reason must fit into an audit record beside the description of the change.
const MAX_OVERRIDE_REASON_CHARS: usize = 120;

/// A client that has authenticated with a valid token or a browser session.
#[derive(Clone, Debug)]
pub struct ApiCaller {
    /// The token's id. Per-caller state, such as rate limits and idempotency keys, is keyed by it.
    pub id: TokenId,
    /// Name of the token.
    pub name: String,
    pub role: TokenRole,
    pub expires_ms: Option<u64>,
    /// Where the request came from, for the audit trail.
    pub origin: RequestOrigin,
    /// The token's restrictions beyond its role: fleets and rate limits.
    pub scope: Option<TokenScope>,
    /// Whether the token sees nothing of the fleets outside its scope.
    pub is_isolated: bool,
    pub details: TokenDetails,
    /// An admin's reason for overriding an enforced policy with this request.
    pub override_reason: Option<String>,
    /// Whether the group keeps an audit trail.
    pub audited: bool,
    /// The browser session, if the caller authenticated with a cookie.
    pub session: Option<BrowserSessionId>,
    /// Counts the request against the token's concurrency limit until the request ends.
    pub permit: Option<Arc<OwnedSemaphorePermit>>,
}

/// The source, method and path of a request.
#[derive(Clone, Debug, Default)]
pub struct RequestOrigin {
    /// The client's IP address, if known. Behind untrusted proxies, this is the address of the last proxy.
    pub address: Option<IpAddr>,
    /// Whether the request used a browser session rather than a bearer token.
    pub web: bool,
    /// The request's method and path.
    pub request: String,
    /// The action's name in the audit trail, if it does not follow from the command.
    pub action: Option<&'static str>,
    /// The connection's slot in the connection limiter. A client that authenticates keeps its slot.
    pub connection: Option<Arc<ConnectionSlot>>,
}

impl FromRequestParts<Arc<ApiContext>> for RequestOrigin {
    type Rejection = Infallible;

    async fn from_request_parts(
        parts: &mut Parts,
        api: &Arc<ApiContext>,
    ) -> Result<Self, Infallible> {
        let peer = parts.extensions.get::<ConnectInfo<PeerInfo>>();
        let connection = peer.and_then(|peer| peer.0.slot.clone());
        let peer = peer.map(|peer| peer.0.address.ip());
        let trusted = &api.settings.trusted_proxies;
        Ok(Self {
            address: peer.map(|peer| forwarded::client_ip(peer, &parts.headers, trusted)),
            web: false,
            request: format!("{} {}", parts.method, parts.uri.path()),
            action: None,
            connection,
        })
    }
}

impl RequestOrigin {
    /// The actor of a request without a token.
    pub fn audit_actor(&self, name: &str) -> AuditActor {
        AuditActor {
            token_id: None,
            name: name.into(),
            role: None,
            address: self.address.map(|address| address.to_string()),
            via: if self.web {
                AuditChannel::Web
            } else {
                AuditChannel::Api
            },
            request: self.request.clone(),
            action: self.action.map(Into::into),
        }
    }
}

/// Takes the caller that the operation's guard has admitted.
impl FromRequestParts<Arc<ApiContext>> for ApiCaller {
    type Rejection = ApiError;

    async fn from_request_parts(parts: &mut Parts, _: &Arc<ApiContext>) -> Result<Self, ApiError> {
        parts.extensions.remove().ok_or_else(|| {
            let detail = "this operation is public, so it has no caller";
            ApiError::new(StatusCode::INTERNAL_SERVER_ERROR, "unexpected", detail)
        })
    }
}

impl ApiCaller {
    pub fn new(state: &ClusterState, token: &TokenRecord, origin: RequestOrigin) -> Self {
        Self {
            id: token.id,
            name: token.name.clone(),
            role: token.role,
            expires_ms: token.expires_ms,
            origin,
            scope: state.token_scope(token.id).cloned(),
            is_isolated: state.is_isolated(token.id),
            details: state.token_details(token.id).clone(),
            override_reason: None,
            audited: !state.is_forming(),
            session: None,
            permit: None,
        }
    }

    /// The token whose limits the request counts against, so that a login does not multiply them.
    pub(super) fn rate_limit_key(&self) -> TokenId {
        match self.details.origin {
            TokenOrigin::Login { parent } => parent,
            TokenOrigin::Static | TokenOrigin::SignIn { .. } => self.id,
        }
    }

    /// Whether the caller may read the request samples of all the fleet's endpoints.
    pub fn may_see_clients(&self, fleet: &FleetName) -> bool {
        self.may(Permission::Inspect)
            && !self.is_team_member()
            && self.require_in_scope(Some(fleet)).is_ok()
    }

    pub fn may(&self, permission: Permission) -> bool {
        permission.is_held_by(self.role, self.details.grant)
    }

    pub fn require(&self, permission: Permission) -> Result<(), ApiError> {
        if self.may(permission) {
            return Ok(());
        }
        let held = match self.details.grant {
            Some(grant) => format!("only the grant {}", grant.name()),
            None => format!("the role {}", self.role.name()),
        };
        let needed = permission.role().name();
        let alternative = match permission.grant() {
            Some(grant) => format!(" or the grant {}", grant.name()),
            None => String::new(),
        };
        let name = &self.name;
        let detail =
            format!("the token {name} has {held}; this needs the role {needed}{alternative}");
        Err(ApiError::new(StatusCode::FORBIDDEN, "forbidden", detail))
    }

    /// The fleets that the token is bound to. Empty means all.
    pub fn fleets(&self) -> &[FleetName] {
        self.scope.as_ref().map_or(&[], |scope| &scope.fleets)
    }

    /// Whether the token's scope includes a fleet, or everything (`None`).
    pub fn covers(&self, fleet: Option<&str>) -> bool {
        let fleets = self.fleets();
        fleets.is_empty() || fleets.iter().any(|own| Some(own.as_str()) == fleet)
    }

    /// Whether the token may read what belongs to a fleet. What belongs to none (`None`) can
    /// mention any fleet, so an isolated token does not see it.
    pub fn sees(&self, fleet: Option<&str>) -> bool {
        !self.is_isolated || self.covers(fleet)
    }

    pub fn sees_fleet(&self, fleet: &FleetName) -> bool {
        self.sees(Some(fleet.as_str()))
    }

    /// Rejects a read of a fleet that the token does not see.
    pub fn require_visible(&self, fleet: Option<&FleetName>) -> Result<(), ApiError> {
        if self.sees(fleet.map(FleetName::as_str)) {
            return Ok(());
        }
        Err(self.outside_scope_error())
    }

    /// Rejects a change outside the token's fleets.
    pub fn require_in_scope(&self, fleet: Option<&FleetName>) -> Result<(), ApiError> {
        if self.covers(fleet.map(FleetName::as_str)) {
            return Ok(());
        }
        Err(self.outside_scope_error())
    }

    fn outside_scope_error(&self) -> ApiError {
        let names: Vec<_> = self.fleets().iter().map(FleetName::as_str).collect();
        let name = &self.name;
        let fleets = names.join(", ");
        let detail = if self.is_isolated {
            format!(
                "the token {name} is isolated to {fleets}, and may neither read nor change anything else"
            )
        } else {
            format!(
                "the token {name} may only change {fleets}, and reads no data of other fleets' clients"
            )
        };
        ApiError::new(StatusCode::FORBIDDEN, "outside-scope", detail)
    }

    /// Whether the token publishes only its teams' endpoints.
    pub fn is_team_member(&self) -> bool {
        !self.details.teams.is_empty()
    }

    /// The token's teams, separated by commas.
    pub fn team_names(&self) -> String {
        Vec::from_iter(self.details.teams.names()).join(", ")
    }

    /// Rejects a team's token that acts for another team, or for the platform (`None`).
    pub fn require_team(&self, fleet: &FleetName, team: Option<&str>) -> Result<(), ApiError> {
        if !self.is_team_member()
            || team.is_some_and(|team| self.details.teams.includes(fleet, team))
        {
            return Ok(());
        }
        Err(self.team_only_error())
    }

    pub(super) fn team_only_error(&self) -> ApiError {
        let detail = format!(
            "the token {} acts only for team {} in its fleets, and this request is for another team, or lacks `--team`",
            self.name,
            self.team_names()
        );
        ApiError::new(StatusCode::FORBIDDEN, "outside-team", detail)
    }

    /// Whether the token may read a team's secrets and its clients' data.
    pub fn may_inspect_team(&self, fleet: &FleetName, team: &str) -> bool {
        self.may(Permission::Inspect)
            || (self.may(Permission::Publish) && self.details.teams.includes(fleet, team))
    }

    /// Whether a person makes the request, so that a freeze does not block it. A token with a grant
    /// belongs to a pipeline, whatever it claims.
    pub fn is_attended(&self, claims_attendance: Option<bool>) -> bool {
        self.details.grant != Some(TokenGrant::Publish)
            && (self.origin.web || claims_attendance == Some(true))
    }

    /// Lets an admin's write override an enforced policy.
    pub fn with_override(mut self, reason: Option<&str>) -> Result<Self, ApiError> {
        let Some(reason) = reason.map(str::trim) else {
            return Ok(self);
        };
        self.require(Permission::Administer)?;
        if reason.is_empty() || reason.chars().count() > MAX_OVERRIDE_REASON_CHARS {
            let detail = format!(
                "`override` must say why, in at most {MAX_OVERRIDE_REASON_CHARS} characters"
            );
            return Err(ApiError::bad_request("bad-query", detail));
        }
        self.override_reason = Some(reason.into());
        Ok(self)
    }

    /// Sets the action's name for the audit trail, for cases where it does not follow from the command.
    pub fn with_action(mut self, action: &'static str) -> Self {
        self.origin.action = Some(action);
        self
    }

    /// The caller's identity as recorded in the audit trail.
    pub fn audit_actor(&self) -> AuditActor {
        AuditActor {
            token_id: Some(self.id),
            role: Some(self.role),
            ..self.origin.audit_actor(&self.name)
        }
    }

    /// Whether the token, and the browser session if there is one, are still valid and as restricted as they were.
    pub fn is_valid(&self, api: &ApiContext, state: &ClusterState) -> bool {
        let now_ms = clock::group_time_ms(state);
        let expired = self.expires_ms.is_some_and(|expires| now_ms >= expires);
        let is_signed_out = |session| api.shared.signed_out.contains(state, session);
        state.token(self.id).is_some()
            && !expired
            && state.is_isolated(self.id) == self.is_isolated
            && !self.session.as_ref().is_some_and(is_signed_out)
    }
}
