//! `auth/validator`: only requests with a valid JWT reach the backends.

mod challenge;
mod claims;
mod error;
mod options;
mod token;

#[cfg(test)]
mod tests;

pub use token::TokenLocation;

use std::sync::Arc;
use std::time::SystemTime;

use futures::FutureExt as _;
use futures::future::BoxFuture;
use http::header::WWW_AUTHENTICATE;
use http::{HeaderMap, HeaderName, HeaderValue, Response, StatusCode};
use krakend_routing::PathParams;
use serde_json::Value;

use super::alternatives::AuthAlternatives;
use super::identity_headers::remove_in_any_spelling;
use super::keys::KeySource;
use super::revoker::RevocationChecker;
use crate::access::AccessStore;
use crate::config::{EndpointConfig, UrlPattern};
use crate::exchange::{ClientRequest, GatewayBody, NextResponder, Responder};
use crate::features::validation::cel::CelTokenRules;
use crate::features::{BuildContext, Diagnostics, LayerBuildError, PrefixedLog, ReadFileFn};
use crate::monitoring::samples::{RejectionReason, RequestTrace, ServerWait};
use claims::{ClaimPath, JwtClaims};
use error::TokenError;
use options::ValidatorSettings;
use token::UnverifiedToken;

pub const NAMESPACE: &str = "auth/validator";

/// The prefix of URL parameters that are filled from a token's claims.
const CLAIM_PARAM_PREFIX: &str = "JWT.";

/// The rules and the keys for one issuer's tokens.
struct TokenIssuer {
    settings: ValidatorSettings,
    keys: KeySource,
}

struct JwtValidator {
    /// The issuer of `auth/validator`. It gets every token that names no further issuer.
    issuer: TokenIssuer,
    further_issuers: Vec<TokenIssuer>,
    /// The headers that any issuer fills from claims.
    claim_headers: Vec<HeaderName>,
    /// Whether a request that an API key has admitted needs no token.
    accepts_key: bool,
    revoker: Option<RevocationChecker>,
    access: Arc<AccessStore>,
    /// The `validation/cel` expressions that refer to the token.
    expressions: Option<CelTokenRules>,
    /// The claims that the backends' URL patterns use, each with its parameter name.
    claim_params: Vec<(ClaimPath, String)>,
    log: PrefixedLog,
    next: NextResponder,
}

pub fn check(options: &Value, diagnostics: &mut Diagnostics) {
    ValidatorSettings::parse(options, diagnostics);
}

pub fn check_files(options: &Value, read_file: ReadFileFn<'_>, diagnostics: &mut Diagnostics) {
    if let Some(settings) = ValidatorSettings::parse(options, &mut Diagnostics::default()) {
        settings.keys.check_files(read_file, diagnostics);
    }
}

pub fn wrap(
    options: &Value,
    next: NextResponder,
    context: &BuildContext<'_>,
) -> Result<NextResponder, LayerBuildError> {
    let alternatives = context
        .endpoint
        .map(|endpoint| AuthAlternatives::of(&endpoint.extra))
        .unwrap_or_default();
    let open = |options: &Value| {
        let mut diagnostics = Diagnostics::for_syntax(context.service.syntax);
        let settings = ValidatorSettings::parse(options, &mut diagnostics);
        diagnostics.ensure_no_errors()?;
        let mut settings = settings.ok_or(LayerBuildError::NoAlgorithm)?;
        settings
            .expected
            .any_audience
            .clone_from(&alternatives.audiences);
        let keys = settings.keys.open(context)?;
        Ok::<_, LayerBuildError>(TokenIssuer { settings, keys })
    };
    let issuer = open(options)?;
    let further_issuers = alternatives
        .issuer_options(options)
        .iter()
        .map(open)
        .collect::<Result<_, _>>()?;
    let expressions = context
        .endpoint
        .and_then(|it| it.extra.get("validation/cel"));
    Ok(Arc::new(JwtValidator {
        revoker: RevocationChecker::for_service(context),
        access: context.access.clone(),
        log: context.layer_log("JWTValidator"),
        expressions: expressions
            .map(|it| CelTokenRules::from_options(it, context.layer_log("CEL")))
            .transpose()?
            .flatten(),
        issuer,
        further_issuers,
        claim_headers: context.endpoint.map(claim_headers).unwrap_or_default(),
        accepts_key: alternatives.key_or_token,
        claim_params: context.endpoint.map(claim_params).unwrap_or_default(),
        next,
    }))
}

/// At the service level, the options only tune a key cache that all endpoints share. The embedded gateway always shares that
/// cache.
pub fn check_service(options: &Value, diagnostics: &mut Diagnostics) {
    let endpoint_options = ["alg", "jwk_url", "jwk_local_path", "roles", "scopes"];
    if endpoint_options
        .iter()
        .any(|name| options.get(name).is_some())
    {
        let message = "in the service, \"auth/validator\" only configures the key cache and checks no token; move it to each endpoint";
        diagnostics.unprotected("", message);
    }
}

pub fn wrap_service(
    _: &Value,
    next: NextResponder,
    _: &BuildContext<'_>,
) -> Result<NextResponder, LayerBuildError> {
    Ok(next)
}

fn settings_of(endpoint: &EndpointConfig) -> Option<ValidatorSettings> {
    ValidatorSettings::parse(endpoint.extra.get(NAMESPACE)?, &mut Diagnostics::default())
}

/// The headers that an endpoint fills from its token's claims.
pub fn claim_headers(endpoint: &EndpointConfig) -> Vec<HeaderName> {
    let Some(options) = endpoint.extra.get(NAMESPACE) else {
        return Vec::new();
    };
    let further = AuthAlternatives::of(&endpoint.extra).issuer_options(options);
    let issuers = [options].into_iter().chain(&further);
    let settings = issuers
        .filter_map(|options| ValidatorSettings::parse(options, &mut Diagnostics::default()));
    let mut headers = Vec::new();
    for (_, header) in settings.flat_map(|settings| settings.propagated_claims) {
        if !headers.contains(&header) {
            headers.push(header);
        }
    }
    headers
}

/// The headers in which an endpoint's token, or its claims, can reach a backend.
pub fn token_headers(endpoint: &EndpointConfig) -> Vec<HeaderName> {
    let mut headers = claim_headers(endpoint);
    headers.extend(token_header(endpoint));
    headers
}

/// The header from which an endpoint takes its token.
pub fn token_header(endpoint: &EndpointConfig) -> Option<HeaderName> {
    settings_of(endpoint).map(|it| it.header)
}

/// Where an endpoint takes its token from, if an API key may take the token's place.
pub fn optional_token(endpoint: &EndpointConfig) -> Option<TokenLocation> {
    if !AuthAlternatives::of(&endpoint.extra).key_or_token {
        return None;
    }
    let ValidatorSettings { header, cookie, .. } = settings_of(endpoint)?;
    Some(TokenLocation { header, cookie })
}

fn claim_params(endpoint: &EndpointConfig) -> Vec<(ClaimPath, String)> {
    let patterns = endpoint.backends.iter();
    let patterns = patterns.map(|backend| UrlPattern::compile(&backend.url_pattern));
    let mut names: Vec<String> = patterns
        .flat_map(|pattern| pattern.parameters().map(str::to_owned).collect::<Vec<_>>())
        .collect();
    names.sort();
    names.dedup();
    let claims = names.into_iter().filter_map(|name| {
        let claim = ClaimPath::flat(name.strip_prefix(CLAIM_PARAM_PREFIX)?);
        Some((claim, name))
    });
    claims.collect()
}

impl JwtValidator {
    fn issuer_of(&self, token: &str) -> &TokenIssuer {
        if self.further_issuers.is_empty() {
            return &self.issuer;
        }
        let name = token::unverified_issuer(token).unwrap_or_default();
        let mut further = self.further_issuers.iter();
        further
            .find(|issuer| name == issuer.settings.expected.issuer)
            .unwrap_or(&self.issuer)
    }

    async fn authorize(
        &self,
        headers: &HeaderMap,
        trace: Option<&RequestTrace>,
    ) -> Result<(JwtClaims, &ValidatorSettings), TokenError> {
        let location = &self.issuer.settings;
        let text = token::from_headers(headers, &location.header, &location.cookie)?;
        let TokenIssuer { settings, keys } = self.issuer_of(text);
        let token = UnverifiedToken::parse(text, settings.algorithm)?;
        let strategy = settings.key_id_strategy;
        let key_id = strategy.id_in_header(&token.header);
        let wait = ServerWait::begin(trace, RejectionReason::KeyServer);
        let key = keys.verifying_key(strategy, &key_id).await;
        wait.end();
        let key = key.ok_or_else(|| TokenError::UnknownKey(key_id.into_owned()))?;
        if !key.verify_cached(settings.algorithm, token.signing_input, &token.signature) {
            return Err(TokenError::Signature);
        }
        let claims = token.claims()?;
        let now = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default();
        settings.expected.check(&claims, now)?;
        if self.access.is_token_revoked(&claims)
            || self
                .revoker
                .as_ref()
                .is_some_and(|it| it.is_revoked(&claims))
        {
            return Err(TokenError::Revoked);
        }
        if let Some(expressions) = &self.expressions
            && !Box::pin(expressions.accepts(Value::Object(claims.clone()))).await
        {
            return Err(TokenError::Expression);
        }
        if settings
            .roles
            .as_ref()
            .is_some_and(|it| !it.has_any(&claims))
        {
            return Err(TokenError::Role);
        }
        let has_scopes = |required: &claims::RequiredClaimValues| {
            if settings.needs_all_scopes {
                required.has_all(&claims)
            } else {
                required.has_any(&claims)
            }
        };
        if settings.scopes.as_ref().is_none_or(has_scopes) {
            Ok((claims, settings))
        } else {
            Err(TokenError::Scope)
        }
    }

    fn remove_claim_headers(&self, headers: &mut HeaderMap) {
        for header in &self.claim_headers {
            remove_in_any_spelling(headers, header);
        }
    }

    /// Copies claims into their configured headers, replacing any values that the client sent.
    fn propagate_to_headers(
        &self,
        settings: &ValidatorSettings,
        claims: &JwtClaims,
        headers: &mut HeaderMap,
    ) -> Result<(), TokenError> {
        self.remove_claim_headers(headers);
        for (path, header) in &settings.propagated_claims {
            headers.remove(header);
            let values = if settings.preserves_arrays {
                claims::header_values(claims, path)
            } else {
                vec![claims::claim_text(claims, path).unwrap_or_default()]
            };
            for value in values {
                let value = HeaderValue::from_bytes(value.as_bytes());
                let value =
                    value.map_err(|_| TokenError::InvalidHeaderValue(header.to_string()))?;
                headers.append(header.clone(), value);
            }
        }
        Ok(())
    }

    fn propagate_to_params(&self, claims: &JwtClaims, params: &mut PathParams) {
        let found = self.claim_params.iter();
        params.extend(found.filter_map(|(claim, name)| {
            let value = claims::claim_text(claims, claim)?;
            Some((name.clone(), value))
        }));
    }

    async fn handle(&self, mut request: Box<ClientRequest>) -> Response<GatewayBody> {
        if self.accepts_key && request.credentials.api_key.is_some() {
            self.remove_claim_headers(&mut request.parts.headers);
            return self.next.respond(request).await;
        }
        let generation = self.access.generation();
        let result = match self
            .authorize(&request.parts.headers, request.trace.as_deref())
            .await
        {
            Ok((claims, settings)) => {
                if let Some(trace) = &request.trace {
                    trace.set_claims(&claims);
                }
                self.propagate_to_params(&claims, &mut request.params);
                let propagated =
                    self.propagate_to_headers(settings, &claims, &mut request.parts.headers);
                request.credentials.set_claims(claims, generation);
                propagated
            }
            Err(error) => Err(error),
        };
        match result {
            Ok(()) => self.next.respond(request).await,
            Err(error) => {
                if self.issuer.settings.logs_rejections {
                    self.log
                        .error(format_args!("Unable to validate the token: {error}"));
                }
                let mut response = error.response();
                if let Some(challenge) = &self.issuer.settings.challenge
                    && response.status() == StatusCode::UNAUTHORIZED
                {
                    response
                        .headers_mut()
                        .insert(WWW_AUTHENTICATE, challenge.clone());
                }
                response
            }
        }
    }
}

impl Responder for JwtValidator {
    fn respond(&self, request: Box<ClientRequest>) -> BoxFuture<'_, Response<GatewayBody>> {
        self.handle(request).boxed()
    }
}
