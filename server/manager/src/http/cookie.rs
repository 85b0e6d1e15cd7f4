//! The browser's session: a token exchanged for a cookie that scripts cannot read.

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

use super::{
    Api,
    access::{self, Caller, Origin, Viewer, unjudged},
    deadline, present,
    problem::Failure,
    read,
    signed_out::{self, SessionName},
    ticket, write,
};
use crate::{
    clock,
    trust::{Held, Ring},
};

/// What the cookie is sealed for.
pub const PURPOSE: &str = "browser-session";
const NAME: &str = "krakend_session";
const LIFETIME_S: u64 = 12 * 3600;
const TOLD_WITHIN: Duration = Duration::from_secs(2);

/// Who I am
#[utoipa::path(
    get,
    path = "/v1/session",
    operation_id = "get_session",
    responses((status = 200, body = krakend_api::Session)),
    security(("bearer" = ["viewer"])),
)]
pub async fn current(Viewer(caller): Viewer) -> Json<Session> {
    Json(present::session(&caller))
}

/// Exchange a token, or a ticket from another manager, for a cookie
#[utoipa::path(
    post,
    path = "/v1/session",
    operation_id = "post_session",
    request_body(content = krakend_api::LoginRequest, description = "The token or the ticket"),
    responses((status = 200, body = krakend_api::Session), (status = 401), (status = 429), (status = 503)),
)]
pub async fn begin(
    State(api): State<Arc<Api>>,
    origin: Origin,
    headers: HeaderMap,
    body: Bytes,
) -> Result<Response, Failure> {
    let login: LoginRequest = serde_json::from_slice(&body).map_err(|error| {
        Failure::bad_request(
            "malformed",
            format!("the body must be {{\"token\": …}}: {error}"),
        )
    })?;
    let text = login.token.trim();
    let ring = api.trust.ring();
    let until = deadline::before_all_steps(&headers);
    let now_s = api.group.inspect(clock::decide_ms) / 1000;
    // What is no ticket is taken for a token, so a wrong one counts as a guess.
    let followed = match ticket::is_one(&ring, text) {
        false => None,
        true => read::find(&api, until, |state| {
            ticket::redeem(&ring, state, text, clock::decide_ms(state))
        })
        .await
        .map_err(|failure| unjudged(&failure.0.detail))?,
    };
    let (sha256, expires_s) = followed.unwrap_or_else(|| {
        let sha256 = Digest(Sha256::digest(text.as_bytes()).into());
        (sha256, api.shared.signed_out.new_end(now_s + LIFETIME_S))
    });
    let name = SessionName::new(&sha256, expires_s);
    if api
        .group
        .inspect(|state| api.shared.signed_out.has(state, &name))
    {
        return Err(access::signed_out());
    }
    let caller = Caller::of_digest(&api, &sha256, origin, until).await?;
    told(&api, &caller, &headers).await;
    let value = seal(&ring, PURPOSE, &format!("{sha256}-{expires_s}"));
    let (left_s, secure) = (expires_s - now_s, secure(&api, &headers));
    let cookie =
        format!("{NAME}={value}; HttpOnly; SameSite=Strict; Path=/; Max-Age={left_s}{secure}");
    Ok((
        [(header::SET_COOKIE, cookie)],
        Json(present::session(&caller)),
    )
        .into_response())
}

/// Forget the cookie
// Everywhere, not in this browser alone: somebody may have copied its cookie.
#[utoipa::path(
    delete,
    path = "/v1/session",
    operation_id = "delete_session",
    responses((status = 204)),
)]
pub async fn end(State(api): State<Arc<Api>>, origin: Origin, headers: HeaderMap) -> Response {
    if let Some(session) = shown(&api, &headers) {
        over(&api, &session, origin, &headers).await;
    }
    let secure = secure(&api, &headers);
    let cookie = format!("{NAME}=; HttpOnly; SameSite=Strict; Path=/; Max-Age=0{secure}");
    (StatusCode::NO_CONTENT, [(header::SET_COOKIE, cookie)]).into_response()
}

async fn over(api: &Api, session: &Shown, origin: Origin, headers: &HeaderMap) {
    let name = session.name();
    let until = Instant::now() + TOLD_WITHIN;
    // Of one that is over already nothing is left to be written.
    let caller = Caller::of_session(api, session, origin, until).await;
    let now_ms = api.group.inspect(clock::decide_ms);
    api.shared.signed_out.end(name.clone(), now_ms);
    let Ok(caller) = caller else { return };
    let after = Some(name.as_str().to_owned());
    let what = (signed_out::ACTION, caller.name.clone(), after);
    let noted = tokio::time::timeout(TOLD_WITHIN, write::note(api, &caller, headers, what));
    if !matches!(noted.await, Ok(Ok(()))) {
        tracing::warn!(
            "cannot record the sign-out of {}, so other managers accept its cookie until it expires",
            caller.name
        );
    }
}

/// Puts a login into the audit trail. Where the group cannot write, people must get in all the same.
async fn told(api: &Api, caller: &Caller, headers: &HeaderMap) {
    let what = ("log-in", caller.name.clone(), None);
    let noted = tokio::time::timeout(TOLD_WITHIN, write::note(api, caller, headers, what));
    if !matches!(noted.await, Ok(Ok(()))) {
        tracing::warn!("the login with {} is not in the audit trail", caller.name);
    }
}

/// Over HTTPS the browser is not to send it otherwise; a proxy in front that speaks HTTPS says so.
fn secure(api: &Api, headers: &HeaderMap) -> &'static str {
    let proxied = headers.get("x-forwarded-proto");
    let proxied = proxied.is_some_and(|it| it.as_bytes().eq_ignore_ascii_case(b"https"));
    match api.settings.https.is_on() || proxied {
        true => "; Secure",
        false => "",
    }
}

/// The session of a browser that shows its cookie. Any manager of the group can tell.
pub struct Shown {
    /// Of the token, which may have ended.
    pub sha256: Digest,
    pub expires_s: u64,
}

impl Shown {
    pub fn name(&self) -> SessionName {
        SessionName::new(&self.sha256, self.expires_s)
    }
}

/// `None` where there is no cookie that a manager of the group has made, or its session is over.
pub fn shown(api: &Api, headers: &HeaderMap) -> Option<Shown> {
    let value = headers
        .get_all(header::COOKIE)
        .iter()
        .filter_map(|line| line.to_str().ok())
        .flat_map(|line| line.split(';'))
        .find_map(|pair| pair.trim().strip_prefix(NAME)?.strip_prefix('='))?;
    let ring = api.trust.ring();
    let (sha256, expires_s) = open(&ring, PURPOSE, value)?.split_once('-')?;
    let session = Shown {
        sha256: sha256.parse().ok()?,
        expires_s: expires_s.parse().ok()?,
    };
    let now_ms = api.group.inspect(clock::decide_ms);
    (now_ms / 1000 < session.expires_s).then_some(session)
}

/// The payload, which has no dot, with a tag that only managers of the group can make.
pub fn seal(ring: &Ring, purpose: &str, payload: &str) -> String {
    let tag = mac(ring.in_use(), purpose, payload).finalize().into_bytes();
    format!("{payload}.{}", URL_SAFE_NO_PAD.encode(tag))
}

/// The payload of what was sealed for this purpose. Tags are compared in constant time.
pub fn open<'a>(ring: &Ring, purpose: &str, sealed: &'a str) -> Option<&'a str> {
    let (payload, tag) = sealed.split_once('.')?;
    let tag = URL_SAFE_NO_PAD.decode(tag).ok()?;
    // A rotation signs nobody out.
    let made = |held: &Held| mac(held, purpose, payload).verify_slice(&tag).is_ok();
    ring.all().any(made).then_some(payload)
}

fn mac(held: &Held, purpose: &str, payload: &str) -> Hmac<Sha256> {
    let key = held.secret.derive(purpose, b"");
    // HMAC takes keys of every length.
    let mut mac = Hmac::<Sha256>::new_from_slice(key.as_ref()).unwrap_or_else(|_| unreachable!());
    mac.update(payload.as_bytes());
    mac
}
