//! `auth/signer`: objects in the backends' answer become tokens.

use std::sync::Arc;

use futures::FutureExt as _;
use futures::future::BoxFuture;
use http::{Response, StatusCode};
use serde::Deserialize;
use serde_json::{Value, json};
use tokio::sync::OnceCell;

use super::auth_keys::{
    Algorithm, KeyOptions, KeySource, REJECTS_ALL_REQUESTS, SigningKey, encode, read,
};
use super::failing::Failing;
use super::{Notes, Place, ReadFile};
use crate::engine::{
    Answer, Body, CallError, NextProxy, NextResponder, Proxy, Refusal, Request, Responder, Visit,
};
use crate::json::Json;

const NAMES: [&str; 5] = ["alg", "kid", "typ", "full", "keys_to_sign"];

#[derive(Default, Deserialize)]
#[serde(default)]
struct Written {
    alg: String,
    kid: String,
    typ: String,
    full: bool,
    keys_to_sign: Vec<String>,
    #[serde(flatten)]
    keys: KeyOptions,
}

struct Signer {
    options: Written,
    algorithm: Algorithm,
    source: KeySource,
    /// Once it is there it stays, as with KrakenD.
    key: OnceCell<SigningKey>,
    next: NextProxy,
}

pub fn check(options: &Value, notes: &mut Notes) {
    read_options(options, notes);
}

fn read_options(options: &Value, notes: &mut Notes) -> Option<(Written, Algorithm)> {
    let known = [&NAMES[..], &KeyOptions::NAMES[..]].concat();
    let written: Written = read(options, &known, REJECTS_ALL_REQUESTS, notes)?;
    let algorithm = Algorithm::named(&written.alg);
    if algorithm.is_none() {
        let message = format!(
            "KrakenD cannot sign with {:?} and answers every request with 401; \"alg\" is one of {}",
            written.alg,
            Algorithm::names()
        );
        notes.ignored("/alg", message);
    }
    if written.keys_to_sign.is_empty() {
        let message = "nothing is signed; add \"keys_to_sign\" with names of objects in the answer";
        notes.warn("/keys_to_sign", message);
    }
    written.keys.judge(notes);
    Some((written, algorithm?))
}

pub fn check_files(options: &Value, read: ReadFile<'_>, notes: &mut Notes) {
    let Some((written, algorithm)) = read_options(options, &mut Notes::default()) else {
        return;
    };
    let Some(set) = written.keys.check_files(read, notes) else {
        return;
    };
    let kid = &written.kid;
    match set.signing(kid, algorithm) {
        None => notes.broken(
            "/kid",
            format!("the file in jwk_local_path has no key {kid:?}"),
        ),
        Some(Err(why)) => notes.error("/kid", format!("the key {kid:?} cannot sign: {why}")),
        Some(Ok(_)) => {}
    }
}

pub fn wrap(options: &Value, next: NextProxy, place: &Place<'_>) -> Result<NextProxy, String> {
    let mut notes = Notes::default();
    let read = read_options(options, &mut notes);
    notes.refused()?;
    let Some((options, algorithm)) = read else {
        return Ok(Failing::new(
            StatusCode::UNAUTHORIZED,
            "the signer has no valid algorithm",
        ));
    };
    let source = options.keys.open(place)?;
    let key = match &source {
        KeySource::Local(set) => {
            let key = set.signing(&options.kid, algorithm);
            let key = key.ok_or_else(|| format!("its file has no key {:?}", options.kid))?;
            OnceCell::new_with(Some(key?))
        }
        KeySource::Remote(..) => OnceCell::new(),
    };
    Ok(Arc::new(Signer {
        options,
        algorithm,
        source,
        key,
        next,
    }))
}

/// Takes off what KrakenD's router puts on other answers: its signer writes by itself.
struct Bare(NextResponder);

/// [`wrap`] has the options.
pub fn unchecked(_: &Value, _: &mut Notes) {}

pub fn wrap_answer(_: &Value, next: NextResponder, _: &Place<'_>) -> Result<NextResponder, String> {
    Ok(Arc::new(Bare(next)))
}

impl Responder for Bare {
    fn respond(&self, visit: Box<Visit>) -> BoxFuture<'_, Response<Body>> {
        let answer = async {
            let mut response = self.0.respond(visit).await;
            if !response.status().is_success() {
                let status = response.status();
                response = Response::new(Body::full(""));
                *response.status_mut() = status;
            }
            for name in ["x-krakend", "x-krakend-completed", "cache-control"] {
                response.headers_mut().remove(name);
            }
            response
        };
        answer.boxed()
    }
}

impl Signer {
    async fn call_and_sign(&self, request: Box<Request>) -> Result<Answer, CallError> {
        let refuse = |status, why: String| CallError::Refused(Box::new(Refusal::new(status, why)));
        let key = self.source.signing(&self.options.kid, self.algorithm);
        // Before anything is asked of a backend, whose answer nobody could have.
        let key = self.key.get_or_try_init(|| key).await;
        let key = key.map_err(|why| refuse(StatusCode::UNAUTHORIZED, why))?;
        let answer = self.next.call(request).await;
        // KrakenD blames the client for whatever goes wrong behind a signer.
        let failed = |why: String| refuse(StatusCode::BAD_REQUEST, why);
        let mut answer = answer.map_err(|error| failed(error.to_string()))?;
        if let Some(members) = answer.data.object_mut() {
            for name in &self.options.keys_to_sign {
                if let Some(member) = members.get_mut(name.as_str()).filter(|it| it.is_object()) {
                    let token = self.token(key, member).map_err(failed)?;
                    *member = Json::string(&token);
                }
            }
        }
        Ok(answer)
    }

    fn token(&self, key: &SigningKey, claims: &Json) -> Result<String, String> {
        let typ = match self.options.typ.as_str() {
            "" => "JWT",
            typ => typ,
        };
        let header = json!({"alg": self.algorithm.name(), "kid": self.options.kid, "typ": typ});
        let header = encode(Json::of(&header).to_bytes());
        let payload = encode(claims.to_bytes());
        let signed = format!("{header}.{payload}");
        let signature = encode(key.sign(signed.as_bytes())?);
        Ok(match self.options.full {
            false => format!("{signed}.{signature}"),
            true => format!(
                r#"{{"payload":"{payload}","protected":"{header}","signature":"{signature}"}}"#
            ),
        })
    }
}

impl Proxy for Signer {
    fn call(&self, request: Box<Request>) -> BoxFuture<'_, Result<Answer, CallError>> {
        self.call_and_sign(request).boxed()
    }
}
