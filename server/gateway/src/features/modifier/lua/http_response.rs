//! The `http_response` global, with which a script sends its own HTTP requests.

use bytes::Bytes;
use http::header::{HeaderName, HeaderValue, USER_AGENT};
use http::{HeaderMap, Method};
use mlua::{Lua, Table, UserData, UserDataMethods, Value};
use tokio::time::timeout_at;

use super::concurrency::block_on_io;
use super::context::ScriptContext;
use super::messages::url_arg;
use super::script_error;
use super::values::{LuaArgs, bytes_arg, string_arg, strings, to_lua};
use crate::exchange::headers::GATEWAY_VERSION;
use crate::protocol::body_buffer::read_body;
use crate::upstream::client::{BackendBody, ClientBody, exchange};

/// Limits a script's HTTP requests for one client request. Far more than real scripts need.
const MAX_HTTP_REQUESTS: usize = 1_000;

/// The response to an HTTP request that a script sent.
pub struct ScriptHttpResponse {
    status: u16,
    headers: HeaderMap,
    body: Option<BackendBody>,
    buffered_body: Bytes,
}

struct LuaHttpResponse(usize);

pub fn register(lua: &Lua, globals: &Table) -> mlua::Result<()> {
    let table = lua.create_table()?;
    table.set("new", lua.create_function(send_request)?)?;
    globals.set("http_response", table)
}

fn send_request(lua: &Lua, args: LuaArgs) -> mlua::Result<LuaHttpResponse> {
    if matches!(args.len(), 0 | 2) {
        return Err(script_error(lua, "need 1, 3 or 4 arguments"));
    }
    let url = url_arg(lua, &args)?;
    let mut headers = HeaderMap::new();
    let (method, body) = match args.len() {
        1 => (Method::GET, ClientBody::Empty),
        _ => {
            let method = Method::from_bytes(&bytes_arg(lua, &args, 1)?);
            let method = method.map_err(|_| script_error(lua, "this is not an HTTP method"))?;
            if let Some(Value::Table(table)) = args.get(3) {
                headers = headers_from_table(lua, table)?;
                // Go takes the host from the URL, and the length from the body.
                headers.remove(http::header::CONTENT_LENGTH);
                headers.remove(http::header::HOST);
            }
            (method, ClientBody::full(bytes_arg(lua, &args, 2)?.into()))
        }
    };
    let agent = HeaderValue::from_str(&format!("KrakenD Version {GATEWAY_VERSION}"));
    if let Ok(agent) = agent {
        headers.append(USER_AGENT, agent);
    }
    let context = &mut *ScriptContext::current(lua)?;
    if context.http_responses.len() == MAX_HTTP_REQUESTS {
        return Err(script_error(lua, "the script makes too many requests"));
    }
    let response = exchange(&context.client, method, url, headers, body);
    let response = block_on_io(&context.runtime, timeout_at(context.deadline, response))?;
    let response = response.map_err(|_| script_error(lua, "timed out"))?;
    let response = response.map_err(|error| script_error(lua, &error.to_string()))?;
    let (parts, body) = response.into_parts();
    context.http_responses.push(ScriptHttpResponse {
        status: parts.status.as_u16(),
        headers: parts.headers,
        body: Some(body),
        buffered_body: Bytes::new(),
    });
    Ok(LuaHttpResponse(context.http_responses.len() - 1))
}

fn headers_from_table(lua: &Lua, table: &Table) -> mlua::Result<HeaderMap> {
    let mut headers = HeaderMap::new();
    for pair in table.pairs::<Value, Value>() {
        let (key, value) = pair?;
        let key = string_arg(lua, &[key], 0)?;
        let values = match value {
            Value::Table(values) => {
                let values = values.pairs::<Value, Value>();
                values
                    .map(|pair| Ok(pair?.1))
                    .collect::<mlua::Result<_>>()?
            }
            value => vec![value],
        };
        for value in values {
            let value = HeaderValue::from_bytes(&bytes_arg(lua, &[value], 0)?).ok();
            let name = HeaderName::from_bytes(key.as_bytes()).ok();
            let (Some(name), Some(value)) = (name, value) else {
                return Err(script_error(
                    lua,
                    &format!("the header {key:?} cannot be sent"),
                ));
            };
            headers.append(name, value);
        }
    }
    Ok(headers)
}

fn response_at<'r>(
    lua: &Lua,
    context: &'r mut ScriptContext,
    index: usize,
) -> mlua::Result<&'r mut ScriptHttpResponse> {
    let response = context.http_responses.get_mut(index);
    response.ok_or_else(|| script_error(lua, "response expected"))
}

impl UserData for LuaHttpResponse {
    fn add_methods<M: UserDataMethods<Self>>(methods: &mut M) {
        methods.add_method("statusCode", |lua, this, _: LuaArgs| {
            Ok(response_at(lua, &mut *ScriptContext::current(lua)?, this.0)?.status)
        });
        methods.add_method("headers", |lua, this, args: LuaArgs| {
            let name = string_arg(lua, &args, 0)?;
            let context = &mut *ScriptContext::current(lua)?;
            let value = response_at(lua, context, this.0)?.headers.get(name);
            lua.create_string(value.map_or(&b""[..], HeaderValue::as_bytes))
        });
        methods.add_method("headerList", |lua, this, args: LuaArgs| {
            let name = string_arg(lua, &args, 0)?;
            let context = &mut *ScriptContext::current(lua)?;
            let values = match context.http_responses.get(this.0) {
                Some(response) => response.headers.get_all(name),
                None => return Err(script_error(lua, "response expected")),
            };
            let values = strings(&mut context.tree, values.iter().map(HeaderValue::as_bytes))?;
            to_lua(lua, values)
        });
        methods.add_method("body", |lua, this, _: LuaArgs| {
            let context = &mut *ScriptContext::current(lua)?;
            let (runtime, deadline) = (context.runtime.clone(), context.deadline);
            let response = response_at(lua, context, this.0)?;
            if let Some(body) = response.body.take() {
                let bytes = block_on_io(&runtime, timeout_at(deadline, read_body(body)))?;
                let bytes = bytes.map_err(|_| script_error(lua, "timed out"))?;
                let bytes = bytes.map_err(|error| script_error(lua, &error.to_string()))?;
                response.buffered_body = bytes;
            }
            lua.create_string(&response.buffered_body)
        });
        methods.add_method("close", |lua, this, _: LuaArgs| {
            let context = &mut *ScriptContext::current(lua)?;
            response_at(lua, context, this.0)?.body = None;
            Ok(())
        });
    }
}
