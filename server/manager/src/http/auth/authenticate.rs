//! Authenticates a request by its bearer token or its session cookie.

use std::time::Instant;

use axum::http::{HeaderMap, Method, StatusCode, header};
use krakend_domain::Digest;
use sha2::{Digest as _, Sha256};

use super::caller::{ApiCaller, RequestOrigin};
use crate::{
    clock,
    control::REMOVED_MESSAGE,
    http::{ApiContext, handlers::cookie, middleware::deadline, problem::ApiError, read},
    restore_review::SUSPENSION_ADVICE,
    trust::InvalidTokenReason,
};

/// The HTTP status with which an invalid token is rejected.
const INVALID_TOKEN_STATUS: u16 = StatusCode::UNAUTHORIZED.as_u16();

impl ApiCaller {
    pub async fn authenticate(
        api: &ApiContext,
        headers: &HeaderMap,
        method: &Method,
        origin: RequestOrigin,
    ) -> Result<Self, ApiError> {
        let deadline = deadline::for_authentication(headers);
        let session = cookie::session_from_headers(api, headers);
        // A sign-in proxy adds the provider's token to each of the browser's requests.
        let token = bearer_token(headers).filter(|token| session.is_none() || !is_jwt(token));
        if let Some(token) = token {
            // Only digests are compared, so timing reveals nothing about the token.
            return Self::from_token_digest(api, &token_digest(token), origin, deadline)
                .await?
                .begin_request(api);
        }
        if let Some(session) = session {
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
        if !caller.details.is_exchanged()
            && api.group.inspect(|state| session.predates_restore(state))
        {
            return Err(signed_out_error());
        }
        Ok(Self {
            expires_ms: Some(
                caller
                    .expires_ms
                    .unwrap_or(u64::MAX)
                    .min(session.expires_s * 1000),
            ),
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
        // A removed manager learns of no further revocation.
        if api.group.is_removed() {
            let status = StatusCode::SERVICE_UNAVAILABLE;
            return Err(ApiError::new(status, "removed-manager", REMOVED_MESSAGE));
        }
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
            if found
                .as_ref()
                .is_some_and(|(token, _)| state.is_token_suspended(token.id))
            {
                return Err(suspended_error("this token"));
            }
            Ok(found.map(|(token, _)| Self::new(state, token, origin.clone())))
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

    /// Fails if the token was revoked while a read waited, or caught up with the leader.
    pub fn ensure_not_revoked(&self, api: &ApiContext) -> Result<(), ApiError> {
        if api.group.inspect(|state| state.token(self.id).is_some()) {
            return Ok(());
        }
        let detail = "the token was revoked: sign in again, or ask an admin for another";
        Err(ApiError::new(StatusCode::UNAUTHORIZED, "bad-token", detail))
    }

    /// Marks the connection as authenticated and admits the request, unless the token has reached its rate or concurrency limit.
    fn begin_request(mut self, api: &ApiContext) -> Result<Self, ApiError> {
        if let Some(connection) = &self.origin.connection {
            connection.exempt_from_limit();
        }
        if let Some(scope) = &self.scope {
            self.permit =
                api.shared
                    .rate_limiter
                    .acquire(self.rate_limit_key(), scope, Instant::now())?;
        }
        api.shared
            .request_log
            .note_token_use(&self, clock::now_ms());
        Ok(self)
    }
}

/// The 401 error for an unknown, expired or revoked token, or for a session based on one.
fn invalid_token_error(reason: InvalidTokenReason) -> ApiError {
    let help = match reason {
        InvalidTokenReason::Unknown => {
            "a token from signing in ends sooner, also when its rule changes or the token behind it is revoked: then sign in again. The first token is in `admin_token_file`, or else in <data_dir>/admin-token of every manager"
        }
        _ => {
            "sign in again, or an admin can create another with `krakend-cluster-manager token create`"
        }
    };
    let detail = format!("{reason}; {help}");
    ApiError::new(StatusCode::UNAUTHORIZED, "bad-token", detail)
}

/// The 401 error for a credential that came with a restored backup.
pub fn suspended_error(credential: &str) -> ApiError {
    let detail = format!("{credential} came with a backup, so {SUSPENSION_ADVICE}");
    ApiError::new(StatusCode::UNAUTHORIZED, "suspended", detail)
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

pub fn bearer_token(headers: &HeaderMap) -> Option<&str> {
    let value = headers.get(header::AUTHORIZATION)?.to_str().ok()?;
    let (scheme, token) = value.split_once(' ')?;
    scheme.eq_ignore_ascii_case("bearer").then_some(token)
}

/// The digest under which a token is stored.
pub fn token_digest(token: &str) -> Digest {
    Digest(Sha256::digest(token.trim().as_bytes()).into())
}

fn is_jwt(token: &str) -> bool {
    token.starts_with("eyJ") && token.contains('.')
}
