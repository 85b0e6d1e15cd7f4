//! `modifier/lua-backend`, `modifier/lua-proxy` and `modifier/lua-endpoint`: scripts of the configuration.
//!
//! Scripts find what KrakenD gives them. Each request has globals of its own, in a state that it shares with none while it is
//! served; a script runs on a thread that may be blocked, and ends with its endpoint's time.

mod calls;
mod concurrency;
mod failure;
mod headers;
mod messages;
mod options;
mod pattern;
mod random;
mod run;
mod script;
mod state;
mod string_library;
mod syntax_check;
mod tree;
mod values;

use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt as _;
use futures::future::BoxFuture;
use http::header::CONTENT_TYPE;
use http::{Response, StatusCode};
use serde_json::Value;
use tokio::time::Instant;

pub use options::{check, check_entry};
use run::{Reply, Run};
use script::{Moment, Script, lost};
use state::Side;
pub use syntax_check::check_files;

use super::{Failures, NamedLog, Place};
use crate::engine::{
    Answer, Body, CallError, HttpClient, NextProxy, NextResponder, Proxy, Request, Responder, Visit,
};

/// The service's script gets the longest timeout of any endpoint, because it may read that endpoint's uploads, and at least this.
const MIN_SERVICE_TIMEOUT: Duration = Duration::from_secs(10);

/// An error that a script can catch, as KrakenD words it.
fn raise(lua: &mlua::Lua, message: &str) -> mlua::Error {
    // Between a function and the script may be `pcall`.
    let line = (1..=4).find_map(|level| {
        let line = lua.inspect_stack(level, |caller| {
            let is_script = caller.source().short_src.as_deref() != Some("prelude");
            caller.current_line().filter(|_| is_script)
        });
        line.flatten()
    });
    let line = line.unwrap_or_default();
    mlua::Error::runtime(format!("<string>:{line}: {message}"))
}

struct AroundBackends {
    script: Arc<Script>,
    /// Whether the answer's script looks at the request.
    needs_request: bool,
    client: HttpClient,
    next: NextProxy,
}

/// `modifier/lua-backend` and `modifier/lua-proxy`.
pub fn wrap_proxy(
    options: &Value,
    next: NextProxy,
    place: &Place<'_>,
) -> Result<NextProxy, String> {
    let script = Script::read(options, Side::Backends)?;
    Ok(Arc::new(AroundBackends {
        needs_request: script.options.ends() && script.options.mentions("request"),
        script,
        client: place.client.clone(),
        next,
    }))
}

impl AroundBackends {
    async fn pass(&self, request: Box<Request>) -> Result<Answer, CallError> {
        let options = &self.script.options;
        let mut run = Run::new(&self.client, request.deadline);
        run.request = Some(request);
        let mut held = None;
        if options.begins() {
            let (state, after) = self.script.run(None, run, Moment::Before).await?;
            (held, run) = (Some(state), after);
        }
        let Some(request) = run.request.take() else {
            return Err(lost());
        };
        run.request = self.needs_request.then(|| request.copy());
        run.reply = Some(match options.skips_next {
            true => Reply::empty(),
            false => {
                let answer = self.next.call(request).await?;
                if !answer.errors.is_empty() {
                    // KrakenD's scripts do not see an answer of which a part is missing.
                    return Ok(answer);
                }
                Reply::of(answer)
            }
        });
        if options.ends() {
            (held, run) = {
                let (state, after) = self.script.run(held, run, Moment::After).await?;
                (Some(state), after)
            };
        }
        drop(held);
        let answer = run.reply.take().map(|reply| reply.into_answer(&run.tree));
        let answer = answer.ok_or_else(lost)?;
        answer.map_err(|error| CallError::Decode(error.to_string()))
    }
}

impl Proxy for AroundBackends {
    fn call(&self, request: Box<Request>) -> BoxFuture<'_, Result<Answer, CallError>> {
        self.pass(request).boxed()
    }
}

struct BeforeEndpoint {
    script: Arc<Script>,
    client: HttpClient,
    timeout: Duration,
    is_of_endpoint: bool,
    log: NamedLog,
    next: NextResponder,
}

/// `modifier/lua-endpoint`. Only what stands before the backends runs, as with KrakenD.
pub fn wrap_responder(
    options: &Value,
    next: NextResponder,
    place: &Place<'_>,
) -> Result<NextResponder, String> {
    let timeouts = place.service.endpoints.iter().map(|it| it.timeout);
    let longest = || timeouts.fold(MIN_SERVICE_TIMEOUT, Duration::max);
    Ok(Arc::new(BeforeEndpoint {
        script: Script::read(options, Side::Client)?,
        client: place.client.clone(),
        timeout: place.endpoint.map_or_else(longest, |it| it.timeout),
        is_of_endpoint: place.endpoint.is_some(),
        log: place.log_of("Lua"),
        next,
    }))
}

impl BeforeEndpoint {
    async fn answer(&self, visit: Box<Visit>) -> Response<Body> {
        let mut run = Run::new(&self.client, Instant::now() + self.timeout);
        run.visit = Some(visit);
        let visit = match self.script.run(None, run, Moment::Before).await {
            Ok((_, mut run)) => run.visit.take(),
            Err(error) => return self.refused(&error),
        };
        match visit {
            Some(visit) => self.next.respond(visit).await,
            None => self.refused(&lost()),
        }
    }

    fn refused(&self, error: &CallError) -> Response<Body> {
        let mut response = Response::new(Body::full(""));
        Failures::of([error]).travel_with(&mut response);
        *response.status_mut() = StatusCode::INTERNAL_SERVER_ERROR;
        // The service's scripts have no status of their own.
        if let CallError::Refused(refusal) = error
            && self.is_of_endpoint
        {
            *response.status_mut() = refusal.status;
            if let Some(value) = &refusal.content_type {
                response.headers_mut().insert(CONTENT_TYPE, value.clone());
            }
        }
        // Any other status is the script's own wish.
        if response.status() == StatusCode::INTERNAL_SERVER_ERROR {
            self.log.error(error);
        }
        response
    }
}

impl Responder for BeforeEndpoint {
    fn respond(&self, visit: Box<Visit>) -> BoxFuture<'_, Response<Body>> {
        self.answer(visit).boxed()
    }
}
