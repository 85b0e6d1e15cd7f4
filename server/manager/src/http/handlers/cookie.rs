//! Browser sessions: a token is exchanged for a signed cookie that scripts cannot read.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use axum::{
    Json,
    body::Bytes,
    extract::State,
    http::{HeaderMap, Method, StatusCode, header},
    response::{IntoResponse, Response},
};
use base64::{Engine, engine::general_purpose::URL_SAFE_NO_PAD};
use hmac::{Hmac, KeyInit, Mac};
use krakend_api::{LoginRequest, Session};
use krakend_domain::{ClusterState, Command, Digest};
use sha2::Sha256;

use crate::{
    clock,
    http::{
        ApiContext,
        auth::{
            authenticate::{
                bearer_token, signed_out_error, token_digest, unverifiable_token_error,
            },
            caller::{ApiCaller, RequestOrigin},
            guard,
            signed_out::{self, BrowserSessionId},
            ticket,
        },
        middleware::{deadline, plain_http::is_https},
        problem::ApiError,
        read, to_api, write,
    },
    trust::{DerivedSecretKeys, SecretRing},
};

/// The purpose label from which the cookie's signing key is derived.
pub const SIGNING_PURPOSE: &str = "browser-session";
const COOKIE_NAME: &str = "krakend_session";
const SESSION_LIFETIME_S: u64 = 12 * 3600;
const AUDIT_TIMEOUT: Duration = Duration::from_secs(2);

/// Get the caller's identity
#[utoipa::path(
    get,
    path = "/v1/session",
    operation_id = "get_session",
    responses((status = 200, body = krakend_api::Session)),
)]
pub async fn current(caller: ApiCaller) -> Json<Session> {
    Json(to_api::session(&caller))
}

/// Sign in: exchange a token, or a ticket from another manager, for a session cookie
#[utoipa::path(
    post,
    path = "/v1/session",
    operation_id = "post_session",
    request_body(content = krakend_api::LoginRequest, description = "The token or the ticket"),
    responses((status = 200, body = krakend_api::Session), (status = 401), (status = 429), (status = 503)),
)]
pub async fn begin(
    State(api): State<Arc<ApiContext>>,
    origin: RequestOrigin,
    headers: HeaderMap,
    body: Bytes,
) -> Result<Response, ApiError> {
    let login: LoginRequest = serde_json::from_slice(&body).map_err(|error| {
        ApiError::bad_request(
            "malformed",
            format!("the body must be {{\"token\": …}}: {error}"),
        )
    })?;
    let text = login.token.trim();
    let ring = api.trust.ring();
    let deadline = deadline::for_authentication(&headers);
    let now_s = api.group.inspect(clock::group_time_ms) / 1000;
    // Anything that is not a valid ticket is treated as a token, so an invalid ticket counts as a failed guess.
    let redeemed = if ticket::is_ticket(&ring, text) {
        read::find(&api, deadline, |state| {
            ticket::redeem(&ring, state, text, clock::group_time_ms(state))
        })
        .await
        .map_err(|error| unverifiable_token_error(&error.0.detail))?
    } else {
        None
    };
    let (sha256, expires_s) = redeemed.unwrap_or_else(|| {
        let sha256 = token_digest(text);
        (
            sha256,
            api.shared
                .signed_out
                .unique_expiry(now_s + SESSION_LIFETIME_S),
        )
    });
    let session_id = BrowserSessionId::new(&sha256, expires_s);
    if api
        .group
        .inspect(|state| api.shared.signed_out.contains(state, &session_id))
    {
        return Err(signed_out_error());
    }
    let caller = match ApiCaller::from_token_digest(&api, &sha256, origin.clone(), deadline).await {
        Ok(caller) => caller,
        Err(error) => {
            let response = error.into_response();
            guard::record(
                &api,
                || origin.audit_actor(guard::UNAUTHENTICATED),
                None,
                &response,
            );
            return Ok(response);
        }
    };
    audit_login(&api, &caller, &headers).await;
    let cookie = SessionCookie { sha256, expires_s }.to_header(&api, is_https(&headers));
    Ok((
        [(header::SET_COOKIE, cookie)],
        Json(to_api::session(&caller)),
    )
        .into_response())
}

/// Sign out and clear the session cookie
///
/// A token that came from signing in is revoked, also if it is sent as a bearer token.
// Ends the session on all managers, not just in this browser, because the cookie may have been copied.
#[utoipa::path(
    delete,
    path = "/v1/session",
    operation_id = "delete_session",
    responses((status = 204), (status = 503), (status = 504)),
)]
pub async fn end(
    State(api): State<Arc<ApiContext>>,
    origin: RequestOrigin,
    headers: HeaderMap,
) -> Response {
    if let Some(session) = session_from_headers(&api, &headers) {
        sign_out(&api, &session, origin, &headers).await;
    } else if bearer_token(&headers).is_some() {
        // Authentication fails if the token has already ended.
        let caller = ApiCaller::authenticate(&api, &headers, &Method::DELETE, origin).await;
        if let Ok(caller) = caller
            && let Err(error) = revoke_exchanged_token(&api, &caller).await
        {
            return error.into_response();
        }
    }
    let secure = if is_https(&headers) { "; Secure" } else { "" };
    let cookie = format!("{COOKIE_NAME}=; HttpOnly; SameSite=Strict; Path=/; Max-Age=0{secure}");
    (StatusCode::NO_CONTENT, [(header::SET_COOKIE, cookie)]).into_response()
}

async fn sign_out(
    api: &ApiContext,
    session: &SessionCookie,
    origin: RequestOrigin,
    headers: &HeaderMap,
) {
    let session_id = session.session_id();
    let deadline = Instant::now() + AUDIT_TIMEOUT;
    // Authentication fails if the session has already ended, and then nothing needs to be recorded.
    let caller = ApiCaller::from_session(api, session, origin, deadline).await;
    let now_ms = api.group.inspect(clock::group_time_ms);
    api.shared.signed_out.insert(session_id.clone(), now_ms);
    let Ok(caller) = caller else { return };
    let after = Some(session_id.as_str().to_owned());
    let recorded = tokio::time::timeout(AUDIT_TIMEOUT, async {
        write::audit_action(
            api,
            &caller,
            headers,
            signed_out::AUDIT_ACTION,
            caller.name.clone(),
            after,
        )
        .await?;
        revoke_exchanged_token(api, &caller).await
    });
    if !matches!(recorded.await, Ok(Ok(()))) {
        tracing::warn!(
            "cannot record the sign-out of {}, so other managers accept its cookie until it expires",
            caller.name
        );
    }
}

/// Ends the caller's token if it came from signing in. A static token outlives its sessions.
async fn revoke_exchanged_token(api: &ApiContext, caller: &ApiCaller) -> Result<(), ApiError> {
    if !caller.details.is_exchanged() {
        return Ok(());
    }
    let command = Command::RevokeToken {
        id: caller.id,
        by: caller.name.clone(),
    };
    write::propose(api, caller, &HeaderMap::new(), &[], command)
        .await
        .map(drop)
}

/// Records a login in the audit trail. This is best effort, because users must be able to sign in while the group cannot write.
async fn audit_login(api: &ApiContext, caller: &ApiCaller, headers: &HeaderMap) {
    let recorded = tokio::time::timeout(
        AUDIT_TIMEOUT,
        write::audit_action(api, caller, headers, "log-in", caller.name.clone(), None),
    );
    if !matches!(recorded.await, Ok(Ok(()))) {
        tracing::warn!("the login with {} is not in the audit trail", caller.name);
    }
}

/// The verified contents of a browser's session cookie. Any manager of the group can verify it.
pub struct SessionCookie {
    /// The SHA-256 of the session's token, which may since have expired or been revoked.
    pub sha256: Digest,
    pub expires_s: u64,
}

impl SessionCookie {
    pub fn session_id(&self) -> BrowserSessionId {
        BrowserSessionId::new(&self.sha256, self.expires_s)
    }

    /// Whether a session with a static token began before the last restore, which has lost the
    /// sign-outs after its backup.
    pub fn predates_restore(&self, state: &ClusterState) -> bool {
        let began_s = self.expires_s.saturating_sub(SESSION_LIFETIME_S);
        state
            .last_restore()
            .is_some_and(|former| began_s < former.ended_ms / 1000)
    }

    /// The value of the `Set-Cookie` header that gives a browser this session.
    pub fn to_header(&self, api: &ApiContext, is_secure: bool) -> String {
        let payload = format!("{}-{}", self.sha256, self.expires_s);
        let value = sign(&api.trust.ring(), SIGNING_PURPOSE, &payload);
        let now_s = api.group.inspect(clock::group_time_ms) / 1000;
        let max_age_s = self.expires_s.saturating_sub(now_s);
        let secure = if is_secure { "; Secure" } else { "" };
        format!(
            "{COOKIE_NAME}={value}; HttpOnly; SameSite=Strict; Path=/; Max-Age={max_age_s}{secure}"
        )
    }
}

/// The value of a request's cookie.
pub fn find<'h>(headers: &'h HeaderMap, name: &str) -> Option<&'h str> {
    // Another site's cookie may hold bytes that are not ASCII, so each pair is decoded alone.
    let lines = headers.get_all(header::COOKIE).iter();
    let pairs = lines.flat_map(|line| line.as_bytes().split(|byte| *byte == b';'));
    let mut pairs = pairs.filter_map(|pair| std::str::from_utf8(pair).ok());
    pairs.find_map(|pair| pair.trim().strip_prefix(name)?.strip_prefix('='))
}

/// Reads the session cookie. Returns `None` if it is missing, expired, or not signed by a manager of this group.
pub fn session_from_headers(api: &ApiContext, headers: &HeaderMap) -> Option<SessionCookie> {
    let value = find(headers, COOKIE_NAME)?;
    let ring = api.trust.ring();
    let (sha256, expires_s) = verify(&ring, SIGNING_PURPOSE, value)?.split_once('-')?;
    let session = SessionCookie {
        sha256: sha256.parse().ok()?,
        expires_s: expires_s.parse().ok()?,
    };
    let now_ms = api.group.inspect(clock::group_time_ms);
    (now_ms / 1000 < session.expires_s).then_some(session)
}

/// Appends an HMAC tag that only the group's managers can compute. The payload must not contain a dot.
pub fn sign(ring: &SecretRing, purpose: &str, payload: &str) -> String {
    let tag = mac(ring.in_use(), purpose, payload).finalize().into_bytes();
    format!("{payload}.{}", URL_SAFE_NO_PAD.encode(tag))
}

/// Returns the payload if it was signed for this purpose. Tags are compared in constant time.
pub fn verify<'a>(ring: &SecretRing, purpose: &str, signed: &'a str) -> Option<&'a str> {
    let (payload, tag) = signed.split_once('.')?;
    let tag = URL_SAFE_NO_PAD.decode(tag).ok()?;
    // Try every group secret, so that rotating the secret does not sign users out.
    let is_signed_by =
        |keys: &DerivedSecretKeys| mac(keys, purpose, payload).verify_slice(&tag).is_ok();
    ring.all().any(is_signed_by).then_some(payload)
}

fn mac(keys: &DerivedSecretKeys, purpose: &str, payload: &str) -> Hmac<Sha256> {
    let key = keys.secret.derive(purpose, b"");
    // HMAC accepts keys of any length.
    let mut mac = Hmac::<Sha256>::new_from_slice(key.as_ref()).unwrap_or_else(|_| unreachable!());
    mac.update(payload.as_bytes());
    mac
}
