//! Who asks, and what they may do.

use std::{convert::Infallible, net::IpAddr, sync::Arc, time::Instant};

use axum::{
    extract::{ConnectInfo, FromRequestParts},
    http::{HeaderMap, Method, StatusCode, header, request::Parts},
};
use krakend_domain::{
    AuditActor, AuditChannel, ClusterState, Command, Digest, FleetName, JoinRole, NodeId, TokenId,
    TokenRecord, TokenRole, TokenScope,
};
use krakend_proto::connection_limit::ConnectionSlot;
use sha2::Digest as _;
use tokio::sync::OwnedSemaphorePermit;

use super::{
    ApiContext, cookie, deadline, forwarded, listener::PeerInfo, problem::ApiError, read,
    signed_out::BrowserSessionId,
};
use crate::{clock, trust::InvalidTokenReason};

/// To whom a token is said to open nothing.
const INVALID_TOKEN_STATUS: u16 = StatusCode::UNAUTHORIZED.as_u16();

/// The bearer of a valid token or of a browser's session.
#[derive(Clone, Debug)]
pub struct ApiCaller {
    /// Of the token; what belongs to a caller is found by it.
    pub id: TokenId,
    /// Name of the token.
    pub name: String,
    pub role: TokenRole,
    pub expires_ms: Option<u64>,
    /// For the audit trail.
    pub origin: RequestOrigin,
    /// What narrows the role.
    pub scope: Option<TokenScope>,
    /// Whether the group keeps an audit trail.
    pub audited: bool,
    /// The browser's.
    pub session: Option<BrowserSessionId>,
    /// Held until the request ends.
    pub permit: Option<Arc<OwnedSemaphorePermit>>,
}

/// Where a request came from, and what it was.
#[derive(Clone, Debug, Default)]
pub struct RequestOrigin {
    /// The client's, as far as it is known: behind proxies that are not trusted the last one's.
    pub address: Option<IpAddr>,
    /// A browser's session, as opposed to a token.
    pub web: bool,
    /// Method and path.
    pub request: String,
    /// What is done, where the command alone does not say it.
    pub action: Option<&'static str>,
    /// The place of the connection, which whoever has a token keeps.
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

/// A caller who may at least read.
pub struct RequireViewer(pub ApiCaller);
/// A caller who may publish and manage nodes.
pub struct RequireOperator(pub ApiCaller);
/// A caller who may manage tokens and the licence.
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
            // What is compared is a digest, so timing tells nothing of the token.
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

    /// Who shows the token with this SHA-256. One that this manager does not know is judged by the group's newest state: it may
    /// have been made a moment ago, by another manager.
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
        // Before anybody is asked: strangers are not to make the leader work.
        limits.check_guess(origin.address, None, Instant::now())?;
        let result = Self::from_latest_state(api, sha256, &origin, deadline).await;
        let was_guess = matches!(&result, Err(error) if error.0.status == INVALID_TOKEN_STATUS);
        if !was_guess {
            let id = result.as_ref().ok().map(|caller| caller.id);
            limits.refund_guess(origin.address, id, Instant::now());
        }
        result
    }

    /// Who shows a browser's session, which only a manager of the group can have made.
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

    /// As far as this manager knows the token.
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
            Ok(found.map(|found| {
                let expires_ms = found.0.expires_ms;
                Self::new(state, found, expires_ms, origin.clone())
            }))
        })
    }

    /// Who shows a token that this manager does not know, as the group knows it now. Whoever comes while the group is being
    /// asked shares the next question, so however many ask, the leader hears of one at a time.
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
        (token, role): (&TokenRecord, TokenRole),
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

    /// Its request begins, unless its token has reached a limit.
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

    /// Whether a token that is bound to fleets may do this.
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

    /// Refuses what is asked of a node outside of the token's fleets, for requests that are no command.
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

    /// The same for a fleet.
    pub fn authorize_fleet_change(&self, fleet: &FleetName) -> Result<(), ApiError> {
        match self.scope.as_ref().filter(|it| !it.fleets.is_empty()) {
            None => Ok(()),
            Some(scope) => self.require_in_scope(scope, Some(fleet)),
        }
    }

    /// The same for what is asked of a manager, which belongs to no fleet.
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

    /// Says what is done, where the command alone does not.
    pub fn with_action(mut self, action: &'static str) -> Self {
        self.origin.action = Some(action);
        self
    }

    /// Who it is, for the audit trail.
    pub fn audit_actor(&self) -> AuditActor {
        let origin = &self.origin;
        AuditActor {
            token_id: Some(self.id),
            name: self.name.clone(),
            role: Some(self.role),
            address: origin.address.map(|it| it.to_string()),
            via: match origin.web {
                true => AuditChannel::Web,
                false => AuditChannel::Api,
            },
            request: origin.request.clone(),
            action: origin.action.map(Into::into),
        }
    }

    /// Whether the token still stands, and the browser's session.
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

/// Of a token or a session by which nobody is let in.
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

/// Of a browser whose session was ended, here or under another host name.
pub fn signed_out_error() -> ApiError {
    ApiError::new(
        StatusCode::UNAUTHORIZED,
        "unauthenticated",
        "this session has ended: sign in again",
    )
}

/// Neither right nor wrong, as far as anybody knows.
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
