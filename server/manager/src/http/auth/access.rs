//! Authentication and authorization of API callers.

use std::{convert::Infallible, net::IpAddr, sync::Arc, time::Instant};

use axum::{
    extract::{ConnectInfo, FromRequestParts},
    http::{HeaderMap, Method, StatusCode, header, request::Parts},
};
use krakend_domain::{
    AuditActor, AuditChannel, ClusterState, Command, Digest, FleetName, JoinRole, NodeId, TokenId,
    TokenRecord, TokenRole, TokenScope,
};
use krakend_system::connection_limit::ConnectionSlot;
use sha2::Digest as _;
use tokio::sync::OwnedSemaphorePermit;

use super::{forwarded, signed_out::BrowserSessionId};
use crate::{
    clock,
    http::{
        ApiContext, handlers::cookie, middleware::deadline, problem::ApiError, read,
        server::listener::PeerInfo,
    },
    trust::InvalidTokenReason,
};

/// The HTTP status with which an invalid token is rejected.
const INVALID_TOKEN_STATUS: u16 = StatusCode::UNAUTHORIZED.as_u16();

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

/// Extracts a caller with at least the viewer role, which allows reads.
pub struct RequireViewer(pub ApiCaller);
/// Extracts a caller with at least the operator role, which allows publishing and managing nodes.
pub struct RequireOperator(pub ApiCaller);
/// Extracts a caller with the admin role, which allows managing tokens and the licence.
pub struct RequireAdmin(pub ApiCaller);

impl ApiCaller {
    pub async fn authenticate(
        api: &ApiContext,
        headers: &HeaderMap,
        method: &Method,
        origin: RequestOrigin,
    ) -> Result<Self, ApiError> {
        let deadline = deadline::for_authentication(headers);
        if let Some(token) = bearer_token(headers) {
            // Only digests are compared, so timing reveals nothing about the token.
            let sha256 = Digest(sha2::Sha256::digest(token.trim().as_bytes()).into());
            return Self::from_token_digest(api, &sha256, origin, deadline)
                .await?
                .begin_request(api);
        }
        if let Some(session) = cookie::session_from_headers(api, headers) {
            let caller = Self::from_session(api, &session, origin, deadline).await?;
            // Another site can make a browser send the cookie, but not this header.
            if !method.is_safe() && !headers.contains_key("x-requested-with") {
                return Err(ApiError::new(
                    StatusCode::FORBIDDEN,
                    "cross-site",
                    "a write with the browser's session needs the header X-Requested-With",
                ));
            }
            return caller.begin_request(api);
        }
        Err(ApiError::new(
            StatusCode::UNAUTHORIZED,
            "unauthenticated",
            "send `Authorization: Bearer TOKEN`; the first token is in `admin_token_file`, or else in <data_dir>/admin-token of every manager",
        ))
    }

    /// Authenticates the token with this SHA-256. A token that this manager does not know is looked up in the group's latest
    /// state, because it may just have been created through another manager.
    pub async fn from_token_digest(
        api: &ApiContext,
        sha256: &Digest,
        origin: RequestOrigin,
        deadline: Instant,
    ) -> Result<Self, ApiError> {
        let limits = &api.shared.rate_limiter;
        if let Some(caller) = Self::from_local_state(api, sha256, &origin)? {
            limits.check_guess(origin.address, Some(caller.id), Instant::now())?;
            return Ok(caller);
        }
        // Apply the rate limit before contacting the leader, so that unauthenticated clients cannot put load on it.
        limits.check_guess(origin.address, None, Instant::now())?;
        let result = Self::from_latest_state(api, sha256, &origin, deadline).await;
        let was_guess = matches!(&result, Err(error) if error.0.status == INVALID_TOKEN_STATUS);
        if !was_guess {
            let id = result.as_ref().ok().map(|caller| caller.id);
            limits.refund_guess(origin.address, id, Instant::now());
        }
        result
    }

    /// Authenticates a browser session, whose cookie only a manager of the group can have signed.
    pub async fn from_session(
        api: &ApiContext,
        session: &cookie::SessionCookie,
        origin: RequestOrigin,
        deadline: Instant,
    ) -> Result<Self, ApiError> {
        let origin = RequestOrigin {
            web: true,
            ..origin
        };
        let sha256 = &session.sha256;
        let name = session.session_id();
        if api
            .group
            .inspect(|state| api.shared.signed_out.contains(state, &name))
        {
            return Err(signed_out_error());
        }
        let caller = match Self::from_local_state(api, sha256, &origin)? {
            Some(caller) => caller,
            None => Self::from_latest_state(api, sha256, &origin, deadline).await?,
        };
        Ok(Self {
            expires_ms: Some(session.expires_s * 1000),
            session: Some(name),
            ..caller
        })
    }

    /// Looks the token up in this manager's local state, which may be stale.
    fn from_local_state(
        api: &ApiContext,
        sha256: &Digest,
        origin: &RequestOrigin,
    ) -> Result<Option<Self>, ApiError> {
        api.group.inspect(|state| {
            let found = state.authenticate(sha256, clock::group_time_ms(state));
            if found.is_none() && state.meta().group_id.is_none() {
                let reason = api.group.waiting_reason();
                let reason = reason.map_or(String::new(), |reason| format!(": {reason}"));
                return Err(ApiError::new(
                    StatusCode::SERVICE_UNAVAILABLE,
                    "not-formed",
                    format!("the group has not formed yet, so no token is known{reason}"),
                ));
            }
            Ok(found.map(|(token, role)| {
                Self::new(state, token, role, token.expires_ms, origin.clone())
            }))
        })
    }

    /// Looks up a locally unknown token after a linearizable read. Concurrent reads are coalesced, so the leader receives one
    /// request at a time however many callers are waiting.
    async fn from_latest_state(
        api: &ApiContext,
        sha256: &Digest,
        origin: &RequestOrigin,
        deadline: Instant,
    ) -> Result<Self, ApiError> {
        let invalid_reason = || {
            InvalidTokenReason::for_api_token(&api.group.stale().state, &api.trust.ring(), sha256)
        };
        let reason = invalid_reason();
        if reason != InvalidTokenReason::Unknown {
            return Err(invalid_token_error(reason));
        }
        let permit = api.shared.token_lookups.try_acquire();
        let _permit =
            permit.ok_or_else(|| unverifiable_token_error("too many requests are waiting"))?;
        let result = read::linearizable(api, deadline).await;
        result.map_err(|error| unverifiable_token_error(&error.0.detail))?;
        Self::from_local_state(api, sha256, origin)?
            .ok_or_else(|| invalid_token_error(invalid_reason()))
    }

    pub fn new(
        state: &ClusterState,
        token: &TokenRecord,
        role: TokenRole,
        expires_ms: Option<u64>,
        origin: RequestOrigin,
    ) -> Self {
        Self {
            id: token.id,
            name: token.name.clone(),
            role,
            expires_ms,
            origin,
            scope: state.token_scope(token.id).cloned(),
            audited: !state.is_forming(),
            session: None,
            permit: None,
        }
    }

    /// Marks the connection as authenticated and admits the request, unless the token has reached its rate or concurrency limit.
    fn begin_request(mut self, api: &ApiContext) -> Result<Self, ApiError> {
        if let Some(connection) = &self.origin.connection {
            connection.exempt_from_limit();
        }
        if let Some(scope) = &self.scope {
            self.permit = api
                .shared
                .rate_limiter
                .acquire(self.id, scope, Instant::now())?;
        }
        Ok(self)
    }

    /// Rejects `command` if the token is restricted to fleets and the command concerns none of them.
    pub fn authorize_command(
        &self,
        state: &ClusterState,
        command: &Command,
    ) -> Result<(), ApiError> {
        let Some(scope) = self.scope.as_ref().filter(|it| !it.fleets.is_empty()) else {
            return Ok(());
        };
        let fleet = match command.without_judge_options() {
            Command::RetryRollout(retry) => Some(&retry.fleet),
            Command::Access(command) => Some(&command.fleet),
            Command::Incident(command) => {
                let incident = command
                    .operator_target()
                    .and_then(|id| state.incident(id).ok());
                incident.and_then(|it| it.key.fleet.as_ref())
            }
            Command::SetPolicy { fleet, .. }
            | Command::SetJudgeSettings { fleet, .. }
            | Command::SetExternalCheck { fleet, .. }
            | Command::SetFreeze { fleet, .. }
            | Command::BeginRollout { fleet, .. }
            | Command::SteerRollout { fleet, .. } => Some(fleet),
            Command::CreateJoinToken(record) if record.role == JoinRole::Node => {
                Some(&record.fleet)
            }
            Command::LeaveNode { node_id, .. }
            | Command::RevokeNode { node_id }
            | Command::DrainNode { node_id, .. }
            | Command::ReportRestart { node_id, .. } => {
                state.node(*node_id).map(|node| &node.fleet)
            }
            Command::RevokeToken { id, .. } => {
                let token = state.join_token(*id);
                let token = token.filter(|token| token.role == JoinRole::Node);
                token.map(|token| &token.fleet)
            }
            command => command.publication().map(|it| &it.fleet),
        };
        self.require_in_scope(scope, fleet)
    }

    /// Rejects an operation on a node outside the token's fleets. Used for requests that propose no command.
    pub fn authorize_node_change(
        &self,
        state: &ClusterState,
        node_id: NodeId,
    ) -> Result<(), ApiError> {
        match self.scope.as_ref().filter(|it| !it.fleets.is_empty()) {
            None => Ok(()),
            Some(scope) => {
                self.require_in_scope(scope, state.node(node_id).map(|node| &node.fleet))
            }
        }
    }

    /// Rejects a request for the personal data of a fleet outside the token's scope.
    pub fn authorize_personal_data(&self, fleet: &FleetName) -> Result<(), ApiError> {
        self.authorize_fleet_change(fleet).map_err(|_| {
            let detail = format!(
                "the token {} is restricted to other fleets than {fleet}",
                self.name
            );
            ApiError::new(StatusCode::FORBIDDEN, "outside-scope", detail)
        })
    }

    /// Rejects a change to a fleet outside the token's scope.
    pub fn authorize_fleet_change(&self, fleet: &FleetName) -> Result<(), ApiError> {
        match self.scope.as_ref().filter(|it| !it.fleets.is_empty()) {
            None => Ok(()),
            Some(scope) => self.require_in_scope(scope, Some(fleet)),
        }
    }

    /// Rejects a change to a manager if the token is restricted to fleets, because managers belong to no fleet.
    pub fn authorize_manager_change(&self) -> Result<(), ApiError> {
        match self.scope.as_ref().filter(|it| !it.fleets.is_empty()) {
            None => Ok(()),
            Some(scope) => self.require_in_scope(scope, None),
        }
    }

    fn require_in_scope(
        &self,
        scope: &TokenScope,
        fleet: Option<&FleetName>,
    ) -> Result<(), ApiError> {
        if fleet.is_some_and(|fleet| scope.fleets.contains(fleet)) {
            return Ok(());
        }
        let names: Vec<_> = scope.fleets.iter().map(FleetName::as_str).collect();
        Err(ApiError::new(
            StatusCode::FORBIDDEN,
            "outside-scope",
            format!(
                "the token {} may only change {}",
                self.name,
                names.join(", ")
            ),
        ))
    }

    /// Sets the action's name for the audit trail, for cases where it does not follow from the command.
    pub fn with_action(mut self, action: &'static str) -> Self {
        self.origin.action = Some(action);
        self
    }

    /// The caller's identity as recorded in the audit trail.
    pub fn audit_actor(&self) -> AuditActor {
        let origin = &self.origin;
        AuditActor {
            token_id: Some(self.id),
            name: self.name.clone(),
            role: Some(self.role),
            address: origin.address.map(|it| it.to_string()),
            via: if origin.web {
                AuditChannel::Web
            } else {
                AuditChannel::Api
            },
            request: origin.request.clone(),
            action: origin.action.map(Into::into),
        }
    }

    /// Whether the token, and the browser session if there is one, are still valid.
    pub fn is_valid(&self, api: &ApiContext, state: &ClusterState) -> bool {
        let now_ms = clock::group_time_ms(state);
        let expired = self.expires_ms.is_some_and(|expires| now_ms >= expires);
        let is_signed_out = |session| api.shared.signed_out.contains(state, session);
        state.token(self.id).is_some()
            && !expired
            && !self.session.as_ref().is_some_and(is_signed_out)
    }

    fn require_role(self, role: TokenRole) -> Result<Self, ApiError> {
        if self.role >= role {
            return Ok(self);
        }
        let role_name = |role: TokenRole| format!("{role:?}").to_lowercase();
        Err(ApiError::new(
            StatusCode::FORBIDDEN,
            "forbidden",
            format!(
                "the token {} has the role {}; this needs the role {}",
                self.name,
                role_name(self.role),
                role_name(role)
            ),
        ))
    }
}

/// The 401 error for an unknown, expired or revoked token, or for a session based on one.
fn invalid_token_error(reason: InvalidTokenReason) -> ApiError {
    let help = match reason {
        InvalidTokenReason::Unknown => {
            "the first token is in `admin_token_file`, or else in <data_dir>/admin-token of every manager"
        }
        _ => "an admin can create another with `krakend-cluster-manager token create`",
    };
    let detail = format!("{reason}; {help}");
    ApiError::new(StatusCode::UNAUTHORIZED, "bad-token", detail)
}

/// The 401 error for a browser session that was signed out, on this manager or under another host name.
pub fn signed_out_error() -> ApiError {
    ApiError::new(
        StatusCode::UNAUTHORIZED,
        "unauthenticated",
        "this session has ended: sign in again",
    )
}

/// The 503 error for a token that is unknown locally and cannot be checked against the group's latest state.
pub fn unverifiable_token_error(reason: &str) -> ApiError {
    ApiError::new(
        StatusCode::SERVICE_UNAVAILABLE,
        "no-leader",
        format!(
            "this manager does not know the token, and cannot ask the group whether it was just created: {reason}"
        ),
    )
}

fn bearer_token(headers: &HeaderMap) -> Option<&str> {
    let value = headers.get(header::AUTHORIZATION)?.to_str().ok()?;
    let (scheme, token) = value.split_once(' ')?;
    scheme.eq_ignore_ascii_case("bearer").then_some(token)
}

macro_rules! extractor {
    ($name:ident, $role:expr) => {
        impl FromRequestParts<Arc<ApiContext>> for $name {
            type Rejection = ApiError;

            async fn from_request_parts(
                parts: &mut Parts,
                api: &Arc<ApiContext>,
            ) -> Result<Self, ApiError> {
                let Ok(origin) = RequestOrigin::from_request_parts(parts, api).await;
                ApiCaller::authenticate(api, &parts.headers, &parts.method, origin)
                    .await?
                    .require_role($role)
                    .map($name)
            }
        }
    };
}

extractor!(RequireViewer, TokenRole::Viewer);
extractor!(RequireOperator, TokenRole::Operator);
extractor!(RequireAdmin, TokenRole::Admin);
