//! The per-request data that a script can access, and the script's deadline.

use http::header::{CONTENT_LENGTH, CONTENT_TYPE};
use http::{HeaderMap, HeaderValue, StatusCode};
use mlua::{AppDataRefMut, Lua};
use tokio::runtime::Handle;
use tokio::time::Instant;

use super::http_response::ScriptHttpResponse;
use super::script_error;
use super::value_tree::{ValueNode, ValueTree, ValueTreeError};
use super::vm::timeout_error;
use crate::base::json::LazyJson;
use crate::base::memory_budget::MemoryReservation;
use crate::exchange::{ClientRequest, GatewayBody, ProxyRequest, ProxyResponse};
use crate::upstream::client::{BackendCallError, HttpClient, RejectionError};

/// The context of one request. It is stored in the Lua VM while a script runs, and taken out afterwards.
pub struct ScriptContext {
    pub tree: ValueTree,
    pub request: Option<Box<ProxyRequest>>,
    pub response: Option<ScriptResponse>,
    pub client_request: Option<Box<ClientRequest>>,
    pub http_responses: Vec<ScriptHttpResponse>,
    pub client: HttpClient,
    /// Lets the script block on I/O, which is safe because it runs on its own thread.
    pub runtime: Handle,
    pub deadline: Instant,
    vm_memory: MemoryReservation,
}

impl ScriptContext {
    pub fn new(client: &HttpClient, deadline: Instant) -> Self {
        ScriptContext {
            tree: ValueTree::default(),
            request: None,
            response: None,
            client_request: None,
            http_responses: Vec::new(),
            client: client.clone(),
            runtime: Handle::current(),
            deadline,
            vm_memory: MemoryReservation::default(),
        }
    }

    pub fn is_past_deadline(&self) -> bool {
        Instant::now() >= self.deadline
    }

    /// Counts the memory of the script's Lua values against the buffer budget.
    pub fn count_vm_memory(&mut self, lua: &Lua) -> Result<(), ValueTreeError> {
        Ok(self.vm_memory.grow_gradually_to(lua.used_memory())?)
    }

    /// Writes the script's changes back to the response's data, and frees the tree. Both take long for a large response, so this
    /// runs on the script's thread.
    pub fn finish(&mut self) -> Result<(), BackendCallError> {
        let tree = std::mem::take(&mut self.tree);
        if let Some(response) = &mut self.response
            && let Some(node) = response.data_node.take()
        {
            response.data = tree.to_json(&node).map_err(|error| match error {
                ValueTreeError::Budget(error) => BackendCallError::from_response_budget(error),
                _ => {
                    let status = StatusCode::INTERNAL_SERVER_ERROR;
                    let mut rejection = RejectionError::new(status, error.to_string());
                    rejection.is_gateway_limit = true;
                    BackendCallError::Rejected(Box::new(rejection))
                }
            })?;
        }
        Ok(())
    }

    /// Returns the context of the request that this VM is serving. Fails after the deadline, because a few calls on large data
    /// can take long without reaching the VM's instruction hook.
    pub fn current(lua: &Lua) -> mlua::Result<AppDataRefMut<'_, ScriptContext>> {
        let context = lua.app_data_mut::<ScriptContext>();
        match context {
            Some(context) if context.is_past_deadline() => Err(timeout_error()),
            Some(context) => Ok(context),
            None => Err(script_error(lua, "the request has ended")),
        }
    }
}

/// The backends' response as scripts see it.
pub struct ScriptResponse {
    pub is_complete: bool,
    /// Zero for a decoded response, which has no status in KrakenD.
    pub status: u16,
    pub headers: HeaderMap,
    pub body: Option<GatewayBody>,
    data: LazyJson,
    /// The root of `data` in the script's value tree, once the script has accessed it.
    data_node: Option<ValueNode>,
    original: ProxyResponse,
}

/// Guesses the type of a body without a `Content-Type`, as Go's server does. Go recognizes more types.
fn sniff_content_type(body: &[u8]) -> HeaderValue {
    let prefix = body.trim_ascii_start();
    let prefix = prefix.get(..prefix.len().min(14)).unwrap_or_default();
    let prefix = prefix.to_ascii_lowercase();
    HeaderValue::from_static(match std::str::from_utf8(body) {
        Ok(_) if prefix.starts_with(b"<html") || prefix == b"<!doctype html" => {
            "text/html; charset=utf-8"
        }
        Ok(text) if !text.contains('\0') => "text/plain; charset=utf-8",
        _ => "application/octet-stream",
    })
}

impl ScriptResponse {
    /// Replaces the response body.
    pub fn set_body(&mut self, body: Vec<u8>) {
        // Remove the old body's length. The server writes the new one.
        self.headers.remove(CONTENT_LENGTH);
        if !self.headers.contains_key(CONTENT_TYPE) && !body.is_empty() {
            self.headers.insert(CONTENT_TYPE, sniff_content_type(&body));
        }
        self.body = Some(GatewayBody::full(body));
    }

    pub fn new(mut response: ProxyResponse) -> Self {
        let data = std::mem::replace(&mut response.data, LazyJson::null());
        ScriptResponse {
            is_complete: response.is_complete,
            status: response
                .body
                .as_ref()
                .map_or(0, |_| response.status.as_u16()),
            headers: std::mem::take(&mut response.headers),
            body: response.body.take(),
            data: if data.is_object() {
                data
            } else {
                LazyJson::empty_object()
            },
            data_node: None,
            original: response,
        }
    }

    /// The empty response that `skip_next` yields instead of the backends' response.
    pub fn empty() -> Self {
        let mut response = ProxyResponse::from_data(LazyJson::empty_object());
        response.is_complete = false;
        Self::new(response)
    }

    pub fn data(&mut self, tree: &mut ValueTree) -> Result<ValueNode, ValueTreeError> {
        let node = match &self.data_node {
            Some(node) => node.clone(),
            None => tree.expand(self.data.clone())?,
        };
        Ok(self.data_node.insert(node).clone())
    }

    /// Call [`ScriptContext::finish`] first, or the script's changes to the data are lost.
    pub fn into_response(self) -> ProxyResponse {
        ProxyResponse {
            detailed_status: None,
            is_fallback: false,
            data: self.data,
            is_complete: self.is_complete,
            status: StatusCode::from_u16(self.status).unwrap_or(StatusCode::OK),
            headers: self.headers,
            body: self.body,
            ..self.original
        }
    }
}
