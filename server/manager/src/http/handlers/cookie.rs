//! Browser sessions: a token is exchanged for a signed cookie that scripts cannot read.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use axum::{
    Json,
    body::Bytes,
    extract::State,
    http::{HeaderMap, StatusCode, header},
    response::{IntoResponse, Response},
};
use base64::{Engine, engine::general_purpose::URL_SAFE_NO_PAD};
use hmac::{Hmac, KeyInit, Mac};
use krakend_api::{LoginRequest, Session};
use krakend_domain::Digest;
use sha2::{Digest as _, Sha256};

use crate::{
    clock,
    http::{
        ApiContext,
        auth::{
            access::{self, ApiCaller, RequestOrigin, RequireViewer, unverifiable_token_error},
            signed_out::{self, BrowserSessionId},
            ticket,
        },
        middleware::deadline,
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
    security(("bearer" = ["viewer"])),
)]
pub async fn current(RequireViewer(caller): RequireViewer) -> Json<Session> {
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
        let sha256 = Digest(Sha256::digest(text.as_bytes()).into());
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
        return Err(access::signed_out_error());
    }
    let caller = ApiCaller::from_token_digest(&api, &sha256, origin, deadline).await?;
    audit_login(&api, &caller, &headers).await;
    let value = sign(&ring, SIGNING_PURPOSE, &format!("{sha256}-{expires_s}"));
    let (max_age_s, secure) = (expires_s - now_s, secure_attribute(&api, &headers));
    let cookie = format!(
        "{COOKIE_NAME}={value}; HttpOnly; SameSite=Strict; Path=/; Max-Age={max_age_s}{secure}"
    );
    Ok((
        [(header::SET_COOKIE, cookie)],
        Json(to_api::session(&caller)),
    )
        .into_response())
}

/// Sign out and clear the session cookie
// Ends the session on all managers, not just in this browser, because the cookie may have been copied.
#[utoipa::path(
    delete,
    path = "/v1/session",
    operation_id = "delete_session",
    responses((status = 204)),
)]
pub async fn end(
    State(api): State<Arc<ApiContext>>,
    origin: RequestOrigin,
    headers: HeaderMap,
) -> Response {
    if let Some(session) = session_from_headers(&api, &headers) {
        sign_out(&api, &session, origin, &headers).await;
    }
    let secure = secure_attribute(&api, &headers);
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
    let recorded = tokio::time::timeout(
        AUDIT_TIMEOUT,
        write::audit_action(
            api,
            &caller,
            headers,
            signed_out::AUDIT_ACTION,
            caller.name.clone(),
            after,
        ),
    );
    if !matches!(recorded.await, Ok(Ok(()))) {
        tracing::warn!(
            "cannot record the sign-out of {}, so other managers accept its cookie until it expires",
            caller.name
        );
    }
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

/// Returns the cookie's `Secure` attribute if the browser uses HTTPS, either directly or through a proxy that sets
/// `X-Forwarded-Proto`.
fn secure_attribute(api: &ApiContext, headers: &HeaderMap) -> &'static str {
    let proxied = headers.get("x-forwarded-proto");
    let proxied = proxied.is_some_and(|it| it.as_bytes().eq_ignore_ascii_case(b"https"));
    if api.settings.https.is_enabled() || proxied {
        "; Secure"
    } else {
        ""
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
}

/// Reads the session cookie. Returns `None` if it is missing, expired, or not signed by a manager of this group.
pub fn session_from_headers(api: &ApiContext, headers: &HeaderMap) -> Option<SessionCookie> {
    let value = headers
        .get_all(header::COOKIE)
        .iter()
        .filter_map(|line| line.to_str().ok())
        .flat_map(|line| line.split(';'))
        .find_map(|pair| pair.trim().strip_prefix(COOKIE_NAME)?.strip_prefix('='))?;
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
