//! The `request`, `response` and `ctx` globals, through which a script reads and changes the request and response.

use http::header::{CONTENT_LENGTH, HOST};
use http::{HeaderValue, Method, Uri};
use krakend_routing::{PathParams, escape};
use mlua::{Lua, Table, UserData, UserDataMethods, Value};
use tokio::runtime::Handle;
use tokio::time::Instant;

use super::concurrency::block_on_io;
use super::context::{ScriptContext, ScriptResponse};
use super::errors::{budget_error, limit_error};
use super::headers::{header_list, headers, is_canonical};
use super::script_error;
use super::value_tree::ValueNode;
use super::values::{LuaArgs, bytes_arg, number_arg, string_arg, to_lua};
use crate::base::json::LazyJson;
use crate::exchange::{ClientRequest, GatewayBody, ProxyRequest};
use crate::features::{go_names, url_query};
use crate::protocol::body_buffer::{ReadBodyError, read_body};
use crate::upstream::client::ClientBody;

struct LuaRequest;
struct LuaResponse;
struct LuaGinContext;

/// Registers the globals of `modifier/lua-proxy` and `modifier/lua-backend` scripts.
pub fn register_request_and_response(lua: &Lua, globals: &Table) -> mlua::Result<()> {
    globals.set("request", loader_table(lua, || LuaRequest)?)?;
    globals.set("response", loader_table(lua, || LuaResponse)?)
}

/// Registers `ctx`, the global of `modifier/lua-endpoint` scripts.
pub fn register_context(lua: &Lua, globals: &Table) -> mlua::Result<()> {
    globals.set("ctx", loader_table(lua, || LuaGinContext)?)
}

fn loader_table<T: UserData + Send + Sync + 'static>(
    lua: &Lua,
    new: fn() -> T,
) -> mlua::Result<Table> {
    let table = lua.create_table()?;
    let load = lua.create_function(move |lua, _: LuaArgs| lua.create_userdata(new()))?;
    table.set("load", load)?;
    Ok(table)
}

fn string(lua: &Lua, text: impl AsRef<[u8]>) -> mlua::Result<Value> {
    lua.create_string(text).map(Value::String)
}

fn proxy_request<'r>(
    lua: &Lua,
    context: &'r mut ScriptContext,
) -> mlua::Result<&'r mut ProxyRequest> {
    let request = context.request.as_deref_mut();
    request.ok_or_else(|| script_error(lua, "request expected"))
}

fn script_response<'r>(
    lua: &Lua,
    context: &'r mut ScriptContext,
) -> mlua::Result<&'r mut ScriptResponse> {
    let response = context.response.as_mut();
    response.ok_or_else(|| script_error(lua, "response expected"))
}

fn client_request<'r>(
    lua: &Lua,
    context: &'r mut ScriptContext,
) -> mlua::Result<&'r mut ClientRequest> {
    let request = context.client_request.as_deref_mut();
    request.ok_or_else(|| script_error(lua, "ginContext expected"))
}

impl UserData for LuaRequest {
    fn add_methods<M: UserDataMethods<Self>>(methods: &mut M) {
        methods.add_method("method", |lua, _, args: LuaArgs| {
            let context = &mut *ScriptContext::current(lua)?;
            method(lua, &mut proxy_request(lua, context)?.method, &args)
        });
        methods.add_method("path", |lua, _, args: LuaArgs| {
            let context = &mut *ScriptContext::current(lua)?;
            let path = &mut proxy_request(lua, context)?.path;
            if args.is_empty() {
                return string(lua, escape::bytes(path));
            }
            *path = escape::from_bytes(bytes_arg(lua, &args, 0)?);
            Ok(Value::Nil)
        });
        methods.add_method("query", |lua, _, args: LuaArgs| {
            let context = &mut *ScriptContext::current(lua)?;
            let query = &mut proxy_request(lua, context)?.query;
            if args.is_empty() {
                return string(lua, url_query::encode(query));
            }
            *query = url_query::parse(&string_arg(lua, &args, 0)?);
            Ok(Value::Nil)
        });
        methods.add_method("url", |lua, _, args: LuaArgs| {
            let context = &mut *ScriptContext::current(lua)?;
            let url = &mut proxy_request(lua, context)?.url;
            if args.is_empty() {
                let url = url.as_ref().map(Uri::to_string);
                return string(lua, url.unwrap_or_default());
            }
            *url = Some(url_arg(lua, &args)?);
            Ok(Value::Nil)
        });
        methods.add_method("params", |lua, _, args: LuaArgs| {
            let context = &mut *ScriptContext::current(lua)?;
            let mut params = std::mem::take(&mut proxy_request(lua, context)?.params);
            let result = self::params(lua, context, &mut params, &args, go_names::param);
            proxy_request(lua, context)?.params = params;
            result
        });
        methods.add_method("headers", |lua, _, args: LuaArgs| {
            let context = &mut *ScriptContext::current(lua)?;
            let request = context.request.as_deref_mut();
            let request = request.ok_or_else(|| script_error(lua, "request expected"))?;
            headers(lua, &mut request.headers, &mut context.tree, &args)
        });
        methods.add_method("headerList", |lua, _, args: LuaArgs| {
            let context = &mut *ScriptContext::current(lua)?;
            let request = context.request.as_deref_mut();
            let request = request.ok_or_else(|| script_error(lua, "request expected"))?;
            header_list(lua, &mut request.headers, &mut context.tree, &args)
        });
        methods.add_method("body", |lua, _, args: LuaArgs| {
            let context = &mut *ScriptContext::current(lua)?;
            let (runtime, deadline) = (context.runtime.clone(), context.deadline);
            client_body(
                lua,
                &mut proxy_request(lua, context)?.body,
                &runtime,
                deadline,
                &args,
            )
        });
    }
}

impl UserData for LuaGinContext {
    fn add_methods<M: UserDataMethods<Self>>(methods: &mut M) {
        methods.add_method("method", |lua, _, args: LuaArgs| {
            let context = &mut *ScriptContext::current(lua)?;
            method(lua, &mut client_request(lua, context)?.parts.method, &args)
        });
        methods.add_method("url", |lua, _, args: LuaArgs| {
            let context = &mut *ScriptContext::current(lua)?;
            let uri = &mut client_request(lua, context)?.parts.uri;
            if args.is_empty() {
                return string(lua, uri.to_string());
            }
            *uri = url_arg(lua, &args)?;
            Ok(Value::Nil)
        });
        methods.add_method("host", |lua, _, args: LuaArgs| {
            let context = &mut *ScriptContext::current(lua)?;
            let parts = &mut client_request(lua, context)?.parts;
            if args.is_empty() {
                let host = parts.headers.get(HOST).map(HeaderValue::as_bytes);
                let authority = parts.uri.authority().map(|it| it.as_str().as_bytes());
                return string(lua, host.or(authority).unwrap_or_default());
            }
            let host = HeaderValue::from_bytes(&bytes_arg(lua, &args, 0)?);
            let host = host.map_err(|_| script_error(lua, "invalid host"))?;
            parts.headers.insert(HOST, host);
            Ok(Value::Nil)
        });
        methods.add_method("query", |lua, _, args: LuaArgs| {
            let context = &mut *ScriptContext::current(lua)?;
            let uri = &mut client_request(lua, context)?.parts.uri;
            let mut query = url_query::from_uri(uri);
            let name = string_arg(lua, &args, 0)?;
            if args.len() == 1 {
                let value = query.into_iter().find(|it| it.0 == name);
                return string(lua, value.map_or(Vec::new(), |it| escape::bytes(&it.1)));
            }
            let value = escape::from_bytes(bytes_arg(lua, &args, 1)?);
            url_query::set(&mut query, name, value);
            let changed = url_query::replace_in(uri, &url_query::encode(&query));
            *uri = changed.ok_or_else(|| script_error(lua, "invalid query"))?;
            Ok(Value::Nil)
        });
        methods.add_method("params", |lua, _, args: LuaArgs| {
            let context = &mut *ScriptContext::current(lua)?;
            let mut params = std::mem::take(&mut client_request(lua, context)?.params);
            let result = self::params(lua, context, &mut params, &args, str::to_owned);
            client_request(lua, context)?.params = params;
            result
        });
        methods.add_method("headers", |lua, _, args: LuaArgs| {
            let context = &mut *ScriptContext::current(lua)?;
            let request = context.client_request.as_deref_mut();
            let request = request.ok_or_else(|| script_error(lua, "ginContext expected"))?;
            headers(lua, &mut request.parts.headers, &mut context.tree, &args)
        });
        methods.add_method("headerList", |lua, _, args: LuaArgs| {
            let context = &mut *ScriptContext::current(lua)?;
            let request = context.client_request.as_deref_mut();
            let request = request.ok_or_else(|| script_error(lua, "ginContext expected"))?;
            header_list(lua, &mut request.parts.headers, &mut context.tree, &args)
        });
        methods.add_method("body", |lua, _, args: LuaArgs| {
            let context = &mut *ScriptContext::current(lua)?;
            let (runtime, deadline) = (context.runtime.clone(), context.deadline);
            let request = client_request(lua, context)?;
            if !args.is_empty() {
                request.parts.headers.remove(CONTENT_LENGTH);
            }
            client_body(lua, &mut request.body, &runtime, deadline, &args)
        });
    }
}

impl UserData for LuaResponse {
    fn add_methods<M: UserDataMethods<Self>>(methods: &mut M) {
        methods.add_method("isComplete", |lua, _, args: LuaArgs| {
            let context = &mut *ScriptContext::current(lua)?;
            let response = script_response(lua, context)?;
            match args.first() {
                None => return Ok(Value::Boolean(response.is_complete)),
                Some(Value::Boolean(flag)) => response.is_complete = *flag,
                Some(_) => return Err(script_error(lua, "bad argument #2 (boolean expected)")),
            }
            Ok(Value::Nil)
        });
        methods.add_method("statusCode", |lua, _, args: LuaArgs| {
            let context = &mut *ScriptContext::current(lua)?;
            let response = script_response(lua, context)?;
            if args.is_empty() {
                return Ok(Value::Integer(response.status.into()));
            }
            response.status = number_arg(lua, &args, 0)? as u16;
            Ok(Value::Nil)
        });
        methods.add_method("data", |lua, _, _: LuaArgs| {
            let context = &mut *ScriptContext::current(lua)?;
            let response = context.response.as_mut();
            let response = response.ok_or_else(|| script_error(lua, "response expected"))?;
            let data = response.data(&mut context.tree)?;
            to_lua(lua, data)
        });
        methods.add_method("headers", |lua, _, args: LuaArgs| {
            let context = &mut *ScriptContext::current(lua)?;
            if args.len() == 1 && !is_canonical(&args) {
                return string(lua, "");
            }
            let response = context.response.as_mut();
            let response = response.ok_or_else(|| script_error(lua, "response expected"))?;
            headers(lua, &mut response.headers, &mut context.tree, &args)
        });
        methods.add_method("headerList", |lua, _, args: LuaArgs| {
            let context = &mut *ScriptContext::current(lua)?;
            let response = context.response.as_mut();
            let response = response.ok_or_else(|| script_error(lua, "response expected"))?;
            header_list(lua, &mut response.headers, &mut context.tree, &args)
        });
        methods.add_method("body", |lua, _, args: LuaArgs| {
            let context = &mut *ScriptContext::current(lua)?;
            let runtime = context.runtime.clone();
            let response = script_response(lua, context)?;
            if !args.is_empty() {
                let text = bytes_arg(lua, &args, 0)?;
                response.set_body(text);
                return Ok(Value::Nil);
            }
            // The body of a 101 response is the WebSocket connection, so it must not be read.
            let Some(body) = response.body.take_if(|_| response.status != 101) else {
                return string(lua, "");
            };
            let result = block_on_io(&runtime, read_body(body))?;
            let bytes = result.map_err(|error| match error {
                ReadBodyError::Budget(cause) => budget_error(error, cause),
                _ => script_error(lua, &error.to_string()),
            })?;
            response.body = Some(GatewayBody::full(bytes.clone()));
            string(lua, bytes)
        });
    }
}

fn method(lua: &Lua, method: &mut Method, args: &[Value]) -> mlua::Result<Value> {
    if args.is_empty() {
        return string(lua, method.as_str());
    }
    let parsed = Method::from_bytes(&bytes_arg(lua, args, 0)?);
    *method = parsed.map_err(|_| script_error(lua, "this is not an HTTP method"))?;
    Ok(Value::Nil)
}

/// The first argument as a URL. As in Go, bytes that its path or query must not contain are percent-encoded.
pub(super) fn url_arg(lua: &Lua, args: &[Value]) -> mlua::Result<Uri> {
    let mut origin = escape::from_bytes(bytes_arg(lua, args, 0)?);
    let scheme_end = origin.find("://").filter(|_| !origin.starts_with('/'));
    let host_start = scheme_end.map_or(0, |it| it + "://".len());
    let host_length = origin[host_start..].find(['/', '?', '#']);
    let target = origin.split_off(host_length.map_or(origin.len(), |it| host_start + it));
    let url = Uri::try_from(origin + &escape::encode_target(target));
    url.map_err(|error| script_error(lua, &format!("invalid URL: {error}")))
}

fn params(
    lua: &Lua,
    context: &mut ScriptContext,
    params: &mut PathParams,
    args: &[Value],
    script_name: fn(&str) -> String,
) -> mlua::Result<Value> {
    if args.is_empty() {
        let members = params.iter().map(|(name, value)| {
            let value = ValueNode::Leaf(LazyJson::string_from_bytes(&escape::bytes(value)));
            (script_name(name).into(), value)
        });
        return to_lua(lua, context.tree.table(members)?);
    }
    let param_name = string_arg(lua, args, 0)?;
    let found = params
        .iter_mut()
        .find(|it| script_name(&it.0) == param_name);
    if args.len() == 1 {
        return string(lua, found.map_or(Vec::new(), |it| escape::bytes(&it.1)));
    }
    let value = escape::from_bytes(bytes_arg(lua, args, 1)?);
    if found.is_none() {
        params.push((param_name.clone(), String::new()));
    }
    // KrakenD capitalizes all names on their way to the backends, so `Id` overrides `id`.
    let backend_name = go_names::param(&param_name);
    let same = params
        .iter_mut()
        .filter(|it| go_names::param(&it.0) == backend_name);
    same.for_each(|it| it.1.clone_from(&value));
    Ok(Value::Nil)
}

fn client_body(
    lua: &Lua,
    body: &mut ClientBody,
    runtime: &Handle,
    deadline: Instant,
    args: &[Value],
) -> mlua::Result<Value> {
    if !args.is_empty() {
        *body = ClientBody::full(bytes_arg(lua, args, 0)?.into());
        return Ok(Value::Nil);
    }
    let result = block_on_io(runtime, body.read(deadline))?;
    let result = result.map_err(|error| match error.limit_status() {
        Some(status) => limit_error(error, status),
        None => script_error(lua, &error.to_string()),
    });
    string(lua, result?)
}
