//! `auth/signer`: replaces objects in the backends' response with signed tokens.

use std::sync::Arc;

use futures::FutureExt as _;
use futures::future::BoxFuture;
use http::{Response, StatusCode};
use serde::Deserialize;
use serde_json::{Value, json};
use tokio::sync::OnceCell;

use super::keys::{
    KeySource, KeySourceOptions, REJECTS_ALL_REQUESTS, SigningKey, decode_options, encode,
};
use crate::base::json::LazyJson;
use crate::config::jws_algorithm::JwsAlgorithm;
use crate::exchange::offload::Workers;
use crate::exchange::{
    ClientRequest, GatewayBody, NextProxy, NextResponder, Proxy, ProxyRequest, ProxyResponse,
    Responder,
};
use crate::features::failing::RejectAllLayer;
use crate::features::{BuildContext, Diagnostics, LayerBuildError, ReadFileFn};
use crate::monitoring::samples::{RejectionReason, ServerWait};
use crate::upstream::client::{BackendCallError, RejectionError};

const OPTION_NAMES: [&str; 5] = ["alg", "kid", "typ", "full", "keys_to_sign"];

#[derive(Default, Deserialize)]
#[serde(default)]
struct SignerOptions {
    alg: String,
    kid: String,
    typ: String,
    full: bool,
    keys_to_sign: Vec<String>,
    #[serde(flatten)]
    keys: KeySourceOptions,
}

struct JwtSigner {
    options: SignerOptions,
    algorithm: JwsAlgorithm,
    source: KeySource,
    /// The key is loaded once and never refreshed, as in KrakenD.
    key: OnceCell<SigningKey>,
}

struct JwtSignerLayer {
    signer: Arc<JwtSigner>,
    workers: Workers,
    next: NextProxy,
}

pub fn check(options: &Value, diagnostics: &mut Diagnostics) {
    parse_options(options, diagnostics);
}

fn parse_options(
    options: &Value,
    diagnostics: &mut Diagnostics,
) -> Option<(SignerOptions, JwsAlgorithm)> {
    let known = [&OPTION_NAMES[..], &KeySourceOptions::NAMES[..]].concat();
    let config: SignerOptions = decode_options(options, &known, REJECTS_ALL_REQUESTS, diagnostics)?;
    let algorithm = JwsAlgorithm::from_name(&config.alg);
    if algorithm.is_none() {
        let message = format!(
            "KrakenD cannot sign with {:?} and answers every request with 401; \"alg\" is one of {}",
            config.alg,
            JwsAlgorithm::names()
        );
        diagnostics.ignored("/alg", message);
        diagnostics.mark_last_as_failing();
    }
    if config.keys_to_sign.is_empty() {
        let message = "nothing is signed; add \"keys_to_sign\" with names of objects in the answer";
        diagnostics.warn("/keys_to_sign", message);
    }
    config.keys.validate(diagnostics);
    Some((config, algorithm?))
}

pub fn check_files(options: &Value, read_file: ReadFileFn<'_>, diagnostics: &mut Diagnostics) {
    let Some((config, algorithm)) = parse_options(options, &mut Diagnostics::default()) else {
        return;
    };
    let Some(set) = config.keys.check_files(read_file, diagnostics) else {
        return;
    };
    let kid = &config.kid;
    match set.signing_key(kid, algorithm) {
        None => diagnostics.fatal(
            "/kid",
            format!("the file in jwk_local_path has no key {kid:?}"),
        ),
        Some(Err(reason)) => {
            diagnostics.error("/kid", format!("the key {kid:?} cannot sign: {reason}"))
        }
        Some(Ok(_)) => {}
    }
}

pub fn wrap(
    options: &Value,
    next: NextProxy,
    context: &BuildContext<'_>,
) -> Result<NextProxy, LayerBuildError> {
    let mut diagnostics = Diagnostics::default();
    let parsed = parse_options(options, &mut diagnostics);
    diagnostics.ensure_no_errors()?;
    let Some((options, algorithm)) = parsed else {
        return Ok(RejectAllLayer::new(
            StatusCode::UNAUTHORIZED,
            "the signer has no valid algorithm",
        ));
    };
    let source = options.keys.open(context)?;
    let key = match &source {
        KeySource::Local(set) => {
            let key = set.signing_key(&options.kid, algorithm);
            let key = key.ok_or_else(|| LayerBuildError::NoSigningKey(options.kid.clone()))?;
            OnceCell::new_with(Some(key?))
        }
        KeySource::Remote(..) => OnceCell::new(),
    };
    Ok(Arc::new(JwtSignerLayer {
        signer: Arc::new(JwtSigner {
            options,
            algorithm,
            source,
            key,
        }),
        workers: Workers::default(),
        next,
    }))
}

/// Removes the headers and error bodies that the router adds to other responses, because KrakenD's signer writes its response
/// itself.
struct SignerResponseLayer(NextResponder);

/// Checks nothing, because the options are validated with the layer that [`wrap`] builds.
pub fn skip_check(_: &Value, _: &mut Diagnostics) {}

pub fn wrap_responder(
    _: &Value,
    next: NextResponder,
    _: &BuildContext<'_>,
) -> Result<NextResponder, LayerBuildError> {
    Ok(Arc::new(SignerResponseLayer(next)))
}

impl Responder for SignerResponseLayer {
    fn respond(&self, request: Box<ClientRequest>) -> BoxFuture<'_, Response<GatewayBody>> {
        let future = async {
            let mut response = self.0.respond(request).await;
            if !response.status().is_success() {
                let status = response.status();
                let reason = response.extensions_mut().remove::<RejectionReason>();
                response = Response::new(GatewayBody::full(""));
                if let Some(reason) = reason {
                    response = reason.mark(response);
                }
                *response.status_mut() = status;
            }
            for name in ["x-krakend", "x-krakend-completed", "cache-control"] {
                response.headers_mut().remove(name);
            }
            response
        };
        future.boxed()
    }
}

fn rejection(status: StatusCode, reason: impl ToString) -> BackendCallError {
    BackendCallError::Rejected(Box::new(RejectionError::new(status, reason.to_string())))
}

impl JwtSignerLayer {
    async fn call_and_sign(
        &self,
        request: Box<ProxyRequest>,
    ) -> Result<ProxyResponse, BackendCallError> {
        let signer = &self.signer;
        let key = (signer.source).signing_key(&signer.options.kid, signer.algorithm);
        // Load the key before calling any backend: without a key, the backend's response could not be delivered.
        let wait = ServerWait::begin(request.trace.as_deref(), RejectionReason::KeyServer);
        let key = signer.key.get_or_try_init(|| key).await;
        wait.end();
        key.map_err(|reason| rejection(StatusCode::UNAUTHORIZED, reason))?;
        let response = self.next.call(request).await;
        // KrakenD responds with 400 to any failure behind a signer.
        let mut response = response.map_err(|error| rejection(StatusCode::BAD_REQUEST, error))?;
        let signing = (self.workers).transform(signer, response.data, JwtSigner::sign_members);
        response.data = signing.await?;
        Ok(response)
    }
}

impl JwtSigner {
    fn sign_members(&self, mut data: LazyJson) -> Result<LazyJson, BackendCallError> {
        let key = self.key.get().expect("the key is loaded before the call");
        if let Some(members) = data.object_mut() {
            for name in &self.options.keys_to_sign {
                if let Some(member) = members.get_mut(name.as_str()).filter(|it| it.is_object()) {
                    let token = self.sign_token(key, member);
                    let token = token.map_err(|error| rejection(StatusCode::BAD_REQUEST, error))?;
                    *member = LazyJson::string(&token);
                }
            }
        }
        Ok(data)
    }

    fn sign_token(&self, key: &SigningKey, claims: &LazyJson) -> Result<String, String> {
        let typ = match self.options.typ.as_str() {
            "" => "JWT",
            typ => typ,
        };
        let header = json!({"alg": self.algorithm.name(), "kid": self.options.kid, "typ": typ});
        let header = encode(LazyJson::from_serializable(&header).to_bytes());
        let payload = encode(claims.to_bytes());
        let signing_input = format!("{header}.{payload}");
        let signature = key.sign(signing_input.as_bytes());
        let signature = encode(signature.map_err(|error| error.to_string())?);
        Ok(if self.options.full {
            format!(r#"{{"payload":"{payload}","protected":"{header}","signature":"{signature}"}}"#)
        } else {
            format!("{signing_input}.{signature}")
        })
    }
}

impl Proxy for JwtSignerLayer {
    fn call(
        &self,
        request: Box<ProxyRequest>,
    ) -> BoxFuture<'_, Result<ProxyResponse, BackendCallError>> {
        self.call_and_sign(request).boxed()
    }
}
