//! `auth/basic`: only requests with a user's name and password (RFC 7617) reach the backends.
//!
//! Only KrakenD's Enterprise edition has this feature, so the options follow its documentation.

mod users;

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD_NO_PAD;
use futures::FutureExt as _;
use futures::future::BoxFuture;
use http::header::{AUTHORIZATION, HeaderMap, HeaderValue, RETRY_AFTER, WWW_AUTHENTICATE};
use http::{Response, StatusCode};
use serde_json::Value;
use tokio::time::timeout;

use crate::config::ExtraConfig;
use crate::config::tls::FileChangeStamps;
use crate::exchange::encoding::render;
use crate::exchange::{ClientRequest, GatewayBody, NextResponder, Responder};
use crate::features::{BuildContext, Diagnostics, LayerBuildError, OptionReader, ReadFileFn};
use crate::monitoring::samples::RejectionReason;
use users::{HASH_ADVICE, UserTable, is_usable_hash};

pub const NAMESPACE: &str = "auth/basic";

const CHALLENGE: HeaderValue =
    HeaderValue::from_static(r#"Basic realm="Restricted", charset="UTF-8""#);
/// A request that has waited this long for its password to be verified gets 503.
const MAX_VERIFICATION_WAIT: Duration = Duration::from_secs(10);

#[derive(Debug)]
pub struct BasicAuthOptions<'o> {
    htpasswd_path: Option<&'o str>,
    /// Names with their hashes. They win over the file's.
    users: Vec<(&'o str, &'o str)>,
}

struct BasicAuthLayer {
    users: Arc<UserTable>,
    next: NextResponder,
}

struct UserAndPassword {
    name: Vec<u8>,
    password: Vec<u8>,
}

pub fn check(options: &Value, diagnostics: &mut Diagnostics) {
    BasicAuthOptions::parse(options, diagnostics);
}

pub fn check_files(options: &Value, read_file: ReadFileFn<'_>, diagnostics: &mut Diagnostics) {
    const POINTER: &str = "/htpasswd_path";
    if let Some(path) = BasicAuthOptions::parse(options, &mut Diagnostics::default()).htpasswd_path
        && let Some(file) = diagnostics.read_file(POINTER, path, read_file)
        && let Err(error) = UserTable::from_htpasswd(&file)
    {
        diagnostics.error(POINTER, format!("{path}: {error}"));
    }
}

pub fn wrap(
    options: &Value,
    next: NextResponder,
    context: &BuildContext<'_>,
) -> Result<NextResponder, LayerBuildError> {
    let options = Diagnostics::require(|diagnostics| {
        BasicAuthOptions::for_endpoint(options, &context.service.extra, diagnostics)
    })?;
    let path = options.htpasswd_path.map(PathBuf::from);
    let settings = (&options, FileChangeStamps::read(path.iter()));
    let users = context.states.share(settings, || options.load());
    let users = Result::clone(&users).map_err(LayerBuildError::InvalidOptions)?;
    Ok(Arc::new(BasicAuthLayer { users, next }))
}

impl<'o> BasicAuthOptions<'o> {
    /// The endpoint's own users replace the service's. `None` if neither has any.
    pub fn for_endpoint(
        own: &'o Value,
        service: &'o ExtraConfig,
        diagnostics: &mut Diagnostics,
    ) -> Option<Self> {
        let levels = [Some(own), service.get(NAMESPACE)].into_iter().flatten();
        let mut levels = levels.map(|options| Self::parse(options, diagnostics));
        let found =
            levels.find(|options| options.htpasswd_path.is_some() || !options.users.is_empty());
        if found.is_none() {
            let message = r#"there are no users; add "users" or "htpasswd_path" here, or to "auth/basic" of the service"#;
            diagnostics.error("", message);
        }
        found
    }

    fn parse(options: &'o Value, diagnostics: &mut Diagnostics) -> Self {
        let mut reader = OptionReader::strict(options, diagnostics);
        let path = reader.read_strictly("htpasswd_path", "a file's path", Value::as_str);
        let members =
            reader.read_strictly("users", "an object of names and hashes", Value::as_object);
        let mut users = Vec::new();
        for (name, hash) in members.into_iter().flatten() {
            match hash.as_str().filter(|hash| is_usable_hash(hash)) {
                Some(hash) => users.push((name.as_str(), hash)),
                None => {
                    let mut pointer = "users".to_owned();
                    krakend_redact::push_token(&mut pointer, name);
                    reader.error(&pointer, format!("the user {name:?} needs {HASH_ADVICE}"));
                }
            }
        }
        reader.finish_with_restricting(&["htpasswd_path", "users"]);
        Self {
            htpasswd_path: path.filter(|path| !path.is_empty()),
            users,
        }
    }

    fn load(&self) -> Result<Arc<UserTable>, String> {
        let mut table = UserTable::default();
        if let Some(path) = self.htpasswd_path {
            let file =
                std::fs::read(path).map_err(|error| format!("{path} cannot be read: {error}"))?;
            table = UserTable::from_htpasswd(&file).map_err(|error| format!("{path}: {error}"))?;
        }
        for (name, hash) in &self.users {
            table.insert(name, hash);
        }
        Ok(Arc::new(table))
    }
}

impl UserAndPassword {
    fn from_headers(headers: &HeaderMap) -> Option<Self> {
        let (scheme, encoded) = headers.get(AUTHORIZATION)?.to_str().ok()?.split_once(' ')?;
        if !scheme.eq_ignore_ascii_case("basic") {
            return None;
        }
        let decoded = BASE64_STANDARD_NO_PAD
            .decode(encoded.trim().trim_end_matches('='))
            .ok()?;
        let mut parts = decoded.splitn(2, |byte| *byte == b':');
        Some(Self {
            name: parts.next()?.to_vec(),
            password: parts.next()?.to_vec(),
        })
    }
}

impl BasicAuthLayer {
    async fn handle(&self, request: Box<ClientRequest>) -> Response<GatewayBody> {
        let Some(UserAndPassword { name, password }) =
            UserAndPassword::from_headers(&request.parts.headers)
        else {
            return challenge();
        };
        if !self.users.remembers(&name, &password) {
            match timeout(MAX_VERIFICATION_WAIT, self.users.verify(&name, &password)).await {
                Ok(true) => {}
                Ok(false) => return challenge(),
                Err(_) => return overloaded(),
            }
        }
        self.next.respond(request).await
    }
}

impl Responder for BasicAuthLayer {
    fn respond(&self, request: Box<ClientRequest>) -> BoxFuture<'_, Response<GatewayBody>> {
        self.handle(request).boxed()
    }
}

fn challenge() -> Response<GatewayBody> {
    let mut response = render::empty(StatusCode::UNAUTHORIZED);
    response.headers_mut().insert(WWW_AUTHENTICATE, CHALLENGE);
    RejectionReason::Password.mark(response)
}

fn overloaded() -> Response<GatewayBody> {
    let mut response = render::empty(StatusCode::SERVICE_UNAVAILABLE);
    response
        .headers_mut()
        .insert(RETRY_AFTER, HeaderValue::from_static("1"));
    RejectionReason::Overloaded.mark(response)
}
