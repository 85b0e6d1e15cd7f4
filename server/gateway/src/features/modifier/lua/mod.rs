//! `modifier/lua-backend`, `modifier/lua-proxy` and `modifier/lua-endpoint`: runs the configuration's Lua scripts.
//!
//! Scripts get the same API as in KrakenD. Each request has its own globals, and exclusive use of a Lua VM while it is served. A
//! script runs on a blocking thread and is stopped at its endpoint's timeout.

mod concurrency;
mod context;
mod errors;
mod headers;
mod http_response;
mod idle_vms;
mod load_error;
mod messages;
mod options;
mod pattern;
mod random;
mod script;
mod string_library;
mod syntax_check;
mod value_tree;
mod values;
mod vm;

pub use load_error::ScriptLoadError;

use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt as _;
use futures::future::BoxFuture;
use http::header::{ACCEPT_ENCODING, CONTENT_TYPE};
use http::{Response, StatusCode};
use serde_json::Value;
use tokio::time::Instant;

use context::{ScriptContext, ScriptResponse};
pub use options::{check, check_endpoint, reads_path, sources_hash};
use script::{LuaScript, ScriptPhase, aborted_error};
pub use syntax_check::check_files;
use vm::ScriptLayerKind;

use crate::exchange::{
    ClientRequest, GatewayBody, NextProxy, NextResponder, Proxy, ProxyRequest, ProxyResponse,
    Responder,
};
use crate::features::{AccessLogErrors, BuildContext, LayerBuildError, PrefixedLog};
use crate::monitoring::samples::RejectionReason;
use crate::upstream::client::{BackendCallError, HttpClient};

/// Lower bound on the timeout of the service's script. That script gets the longest timeout of any endpoint, because it may read
/// that endpoint's request bodies.
const MIN_SERVICE_TIMEOUT: Duration = Duration::from_secs(10);

/// Creates an error that a script can catch, in KrakenD's format.
fn script_error(lua: &mlua::Lua, message: &str) -> mlua::Error {
    // Search several stack frames, because `pcall` may be between this function and the script.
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

struct LuaProxyLayer {
    script: Arc<LuaScript>,
    /// Whether the `post` script may access the request, which must then be copied.
    needs_request: bool,
    /// Whether the `post` script may read the body, which a client must then not get compressed past it.
    reads_body: bool,
    client: HttpClient,
    next: NextProxy,
}

/// Builds the layer for `modifier/lua-backend` and `modifier/lua-proxy`.
pub fn wrap_proxy(
    options: &Value,
    next: NextProxy,
    context: &BuildContext<'_>,
) -> Result<NextProxy, LayerBuildError> {
    let script = LuaScript::load(options, ScriptLayerKind::Proxy)?;
    Ok(Arc::new(LuaProxyLayer {
        needs_request: script.options.has_post_phase() && script.options.mentions("request"),
        reads_body: script.options.has_post_phase() && script.options.mentions(":body("),
        script,
        client: context.client.clone(),
        next,
    }))
}

impl LuaProxyLayer {
    async fn handle(&self, request: Box<ProxyRequest>) -> Result<ProxyResponse, BackendCallError> {
        let options = &self.script.options;
        let mut context = ScriptContext::new(&self.client, request.deadline);
        context.request = Some(request);
        let mut vm = None;
        if options.has_pre_phase() {
            let (used_vm, updated) = self.script.run(None, context, ScriptPhase::Pre).await?;
            (vm, context) = (Some(used_vm), updated);
        }
        let Some(mut request) = context.request.take() else {
            return Err(aborted_error());
        };
        if self.reads_body {
            request.headers.remove(ACCEPT_ENCODING);
        }
        context.request = self.needs_request.then(|| request.copy());
        // The errors of a partial response are not the script's to change.
        let mut errors = Vec::new();
        context.response = Some(if options.skips_next {
            ScriptResponse::empty()
        } else {
            let mut response = self.next.call(request).await?;
            if response.is_fallback {
                return Ok(response);
            }
            errors = std::mem::take(&mut response.errors);
            ScriptResponse::new(response)
        });
        if options.has_post_phase() {
            (vm, context) = {
                let (used_vm, updated) = self.script.run(vm, context, ScriptPhase::Post).await?;
                (Some(used_vm), updated)
            };
        }
        drop(vm);
        let mut response = context.response.ok_or_else(aborted_error)?.into_response();
        response.errors = errors;
        Ok(response)
    }
}

impl Proxy for LuaProxyLayer {
    fn call(
        &self,
        request: Box<ProxyRequest>,
    ) -> BoxFuture<'_, Result<ProxyResponse, BackendCallError>> {
        self.handle(request).boxed()
    }
}

struct LuaEndpointLayer {
    script: Arc<LuaScript>,
    client: HttpClient,
    timeout: Duration,
    is_endpoint_level: bool,
    log: PrefixedLog,
    next: NextResponder,
}

/// Builds the layer for `modifier/lua-endpoint`. As in KrakenD, only `sources` and `pre` run.
pub fn wrap_responder(
    options: &Value,
    next: NextResponder,
    context: &BuildContext<'_>,
) -> Result<NextResponder, LayerBuildError> {
    let timeouts = context.service.endpoints.iter().map(|it| it.timeout);
    let longest = || timeouts.fold(MIN_SERVICE_TIMEOUT, Duration::max);
    Ok(Arc::new(LuaEndpointLayer {
        script: LuaScript::load(options, ScriptLayerKind::Endpoint)?,
        client: context.client.clone(),
        timeout: context.endpoint.map_or_else(longest, |it| it.timeout),
        is_endpoint_level: context.endpoint.is_some(),
        log: context.layer_log("Lua"),
        next,
    }))
}

impl LuaEndpointLayer {
    async fn handle(&self, request: Box<ClientRequest>) -> Response<GatewayBody> {
        let mut context = ScriptContext::new(&self.client, Instant::now() + self.timeout);
        context.client_request = Some(request);
        let request = match self.script.run(None, context, ScriptPhase::Pre).await {
            Ok((_, mut context)) => context.client_request.take(),
            Err(error) => return self.error_response(&error),
        };
        match request {
            Some(request) => self.next.respond(request).await,
            None => self.error_response(&aborted_error()),
        }
    }

    fn error_response(&self, error: &BackendCallError) -> Response<GatewayBody> {
        let reason = (error.rejection_reason()).unwrap_or(RejectionReason::ExtraConfig);
        let mut response = reason.mark(Response::new(GatewayBody::full("")));
        AccessLogErrors::new([error]).attach_to(&mut response);
        *response.status_mut() = StatusCode::INTERNAL_SERVER_ERROR;
        // A service-level script cannot set the status.
        if let BackendCallError::Rejected(rejection) = error
            && self.is_endpoint_level
        {
            *response.status_mut() = rejection.status;
            if let Some(value) = &rejection.content_type {
                response.headers_mut().insert(CONTENT_TYPE, value.clone());
            }
        }
        // Any other status was chosen by the script, so it is not logged as an error.
        if response.status() == StatusCode::INTERNAL_SERVER_ERROR {
            self.log.error(error);
        }
        response
    }
}

impl Responder for LuaEndpointLayer {
    fn respond(&self, request: Box<ClientRequest>) -> BoxFuture<'_, Response<GatewayBody>> {
        self.handle(request).boxed()
    }
}
