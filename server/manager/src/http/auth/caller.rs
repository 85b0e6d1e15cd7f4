//! An authenticated caller, and the origin of its request.

use std::{convert::Infallible, net::IpAddr, sync::Arc};

use axum::{
    extract::{ConnectInfo, FromRequestParts},
    http::{StatusCode, request::Parts},
};
use krakend_domain::{
    AuditActor, AuditChannel, ClusterState, GrantSet, TokenDetails, TokenId, TokenOrigin,
    TokenRecord, TokenScope,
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
    /// The grants that admit this request. The guard and the handler drop the others, so that no
    /// grant lends its rights to another's fleets or team.
    pub grants: GrantSet,
    /// All of the token's grants.
    pub(super) token_grants: GrantSet,
    pub expires_ms: Option<u64>,
    /// Where the request came from, for the audit trail.
    pub origin: RequestOrigin,
    /// The token's rate limits.
    pub scope: Option<TokenScope>,
    pub details: TokenDetails,
    /// An admin's reason for overriding an enforced policy with this request.
    pub override_reason: Option<String>,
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
        let grants = state.grants_of(token);
        Self {
            id: token.id,
            name: token.name.clone(),
            grants: grants.clone(),
            token_grants: grants,
            expires_ms: token.expires_ms,
            origin,
            scope: state.token_scope(token.id).cloned(),
            details: state.token_details(token.id).clone(),
            override_reason: None,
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
            role: self.grants.iter().map(|grant| grant.kind.role()).max(),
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
            && state.grants(self.id) == self.token_grants
            && !self.session.as_ref().is_some_and(is_signed_out)
    }
}
