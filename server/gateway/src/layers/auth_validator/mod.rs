//! `auth/validator`: only who brings a good token gets to the backends.

mod claims;
mod denied;
mod json;
mod options;
mod token;

#[cfg(test)]
mod tests;

use std::sync::Arc;
use std::time::SystemTime;

use futures::FutureExt as _;
use futures::future::BoxFuture;
use http::{HeaderMap, HeaderName, HeaderValue, Response};
use serde_json::Value;

use super::auth_keys::KeySource;
use super::auth_revoker::Revoker;
use super::validation_cel::TokenChecks;
use super::{NamedLog, Notes, Place, ReadFile};
use crate::config::{Endpoint, UrlPattern};
use crate::engine::{Body, NextResponder, Params, Responder, Visit};
use claims::{ClaimPath, Claims};
use denied::Denied;
use options::Settings;
use token::Token;

/// What begins the parameters that a token fills.
const PARAMETER: &str = "JWT.";

struct Validator {
    settings: Settings,
    keys: KeySource,
    revoker: Option<Revoker>,
    /// Expressions of `validation/cel` that speak of the token.
    expressions: Option<TokenChecks>,
    /// The claims that backends' addresses hold, with their parameters.
    parameters: Vec<(ClaimPath, String)>,
    log: NamedLog,
    next: NextResponder,
}

pub fn check(options: &Value, notes: &mut Notes) {
    Settings::read(options, notes);
}

pub fn check_files(options: &Value, read: ReadFile<'_>, notes: &mut Notes) {
    if let Some(settings) = Settings::read(options, &mut Notes::default()) {
        settings.keys.check_files(read, notes);
    }
}

pub fn wrap(
    options: &Value,
    next: NextResponder,
    place: &Place<'_>,
) -> Result<NextResponder, String> {
    let mut notes = Notes::for_syntax(place.service.syntax);
    let settings = Settings::read(options, &mut notes);
    notes.refused()?;
    let settings = settings.ok_or("it has no algorithm")?;
    let expressions = place.endpoint.and_then(|it| it.extra.get("validation/cel"));
    Ok(Arc::new(Validator {
        revoker: Revoker::of(place),
        log: place.log_of("JWTValidator"),
        expressions: expressions
            .map(|it| TokenChecks::of(it, place.log_of("CEL")))
            .transpose()?
            .flatten(),
        keys: settings.keys.open(place)?,
        parameters: place.endpoint.map(parameters).unwrap_or_default(),
        settings,
        next,
    }))
}

/// The service's own options tune a cache that all endpoints share; here they always do.
pub fn check_service(options: &Value, notes: &mut Notes) {
    let endpoint_options = ["alg", "jwk_url", "jwk_local_path", "roles", "scopes"];
    if endpoint_options
        .iter()
        .any(|name| options.get(name).is_some())
    {
        let message = "in the service, \"auth/validator\" only configures the key cache and checks no token; move it to each endpoint";
        notes.unprotected("", message);
    }
}

pub fn wrap_service(
    _: &Value,
    next: NextResponder,
    _: &Place<'_>,
) -> Result<NextResponder, String> {
    Ok(next)
}

/// The headers in which an endpoint's token, or its claims, can reach a backend.
pub fn token_headers(endpoint: &Endpoint) -> Vec<HeaderName> {
    let options = endpoint.extra.get("auth/validator");
    let Some(settings) = options.and_then(|it| Settings::read(it, &mut Notes::default())) else {
        return Vec::new();
    };
    let propagated = settings.to_headers.into_iter().map(|(_, header)| header);
    propagated.chain([settings.header]).collect()
}

/// CGI, PHP and WSGI backends read `X_Role` as `X-Role`.
fn remove_in_any_spelling(headers: &mut HeaderMap, name: &HeaderName) {
    fn normalized(name: &HeaderName) -> impl Iterator<Item = u8> {
        name.as_str()
            .bytes()
            .map(|it| if it == b'_' { b'-' } else { it })
    }
    let spellings = headers
        .keys()
        .filter(|it| normalized(it).eq(normalized(name)));
    for spelling in spellings.cloned().collect::<Vec<_>>() {
        headers.remove(spelling);
    }
}

fn parameters(endpoint: &Endpoint) -> Vec<(ClaimPath, String)> {
    let patterns = endpoint.backends.iter();
    let patterns = patterns.map(|backend| UrlPattern::compile(&backend.url_pattern));
    let mut names: Vec<String> = patterns
        .flat_map(|pattern| pattern.parameters().map(str::to_owned).collect::<Vec<_>>())
        .collect();
    names.sort();
    names.dedup();
    let claims = names.into_iter().filter_map(|name| {
        let claim = ClaimPath::flat(name.strip_prefix(PARAMETER)?);
        Some((claim, name))
    });
    claims.collect()
}

impl Validator {
    async fn admit(&self, headers: &HeaderMap) -> Result<Claims, Denied> {
        let settings = &self.settings;
        let text = token::of_client(headers, &settings.header, &settings.cookie)?;
        let token = Token::read(text, settings.algorithm)?;
        let by = settings.key_name;
        let name = by.in_header(&token.header);
        let key = self.keys.verifying(by, &name).await;
        let key = key.ok_or_else(|| Denied::NoKey(name.into_owned()))?;
        if !key.verify(settings.algorithm, token.signed, &token.signature) {
            return Err(Denied::Signature);
        }
        let claims = token.claims()?;
        let now = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default();
        settings.expected.check(&claims, now)?;
        if self.revoker.as_ref().is_some_and(|it| it.has(&claims)) {
            return Err(Denied::Revoked);
        }
        if let Some(expressions) = &self.expressions
            && !Box::pin(expressions.pass(&Value::Object(claims.clone()))).await
        {
            return Err(Denied::Expression);
        }
        if settings
            .roles
            .as_ref()
            .is_some_and(|it| !it.has_any(&claims))
        {
            return Err(Denied::Role);
        }
        let has_scopes = |wanted: &claims::Wanted| match settings.needs_all_scopes {
            true => wanted.has_all(&claims),
            false => wanted.has_any(&claims),
        };
        match settings.scopes.as_ref().is_none_or(has_scopes) {
            true => Ok(claims),
            false => Err(Denied::Scope),
        }
    }

    /// Replaces whatever the client sent in these headers.
    fn tell_headers(&self, claims: &Claims, headers: &mut HeaderMap) -> Result<(), Denied> {
        for (_, header) in &self.settings.to_headers {
            remove_in_any_spelling(headers, header);
        }
        for (path, header) in &self.settings.to_headers {
            headers.remove(header);
            let values = match self.settings.keeps_lists {
                true => claims::values(claims, path),
                false => vec![claims::value(claims, path).unwrap_or_default()],
            };
            for value in values {
                let value = HeaderValue::from_bytes(value.as_bytes());
                let value = value.map_err(|_| Denied::NoHeader(header.to_string()))?;
                headers.append(header.clone(), value);
            }
        }
        Ok(())
    }

    fn tell_parameters(&self, claims: &Claims, params: &mut Params) {
        let found = self.parameters.iter();
        params.extend(found.filter_map(|(claim, name)| {
            let value = claims::value(claims, claim)?;
            Some((name.clone(), value))
        }));
    }

    async fn answer(&self, mut visit: Box<Visit>) -> Response<Body> {
        let admitted = match self.admit(&visit.parts.headers).await {
            Ok(claims) => {
                self.tell_parameters(&claims, &mut visit.params);
                self.tell_headers(&claims, &mut visit.parts.headers)
            }
            Err(denied) => Err(denied),
        };
        match admitted {
            Ok(()) => self.next.respond(visit).await,
            Err(denied) => {
                if self.settings.tells_reasons {
                    self.log
                        .error(format_args!("Unable to validate the token: {denied}"));
                }
                denied.response()
            }
        }
    }
}

impl Responder for Validator {
    fn respond(&self, visit: Box<Visit>) -> BoxFuture<'_, Response<Body>> {
        self.answer(visit).boxed()
    }
}
