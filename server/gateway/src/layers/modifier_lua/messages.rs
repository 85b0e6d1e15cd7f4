//! `request`, `response` and `ctx`: what a script reads and changes of an exchange.

use http::header::{CONTENT_LENGTH, HOST};
use http::{HeaderValue, Method, Uri};
use mlua::{Lua, Table, UserData, UserDataMethods, Value};
use tokio::runtime::Handle;
use tokio::time::Instant;

use super::concurrency::wait_for;
use super::failure::SEPARATOR;
use super::headers::{header_list, headers, is_canonical};
use super::raise;
use super::run::{Reply, Run};
use super::tree::Node;
use super::values::{Args, name, number, push, text};
use crate::body_buffer::{ReadBodyError, read_body};
use crate::engine::{Body, ClientBody, Params, Request, Visit, escape};
use crate::json::Json;
use crate::layers::{go_names, url_query};
use crate::memory_budget::BudgetError;

struct LuaRequest;
struct LuaResponse;
struct LuaContext;

/// The globals of scripts around the backends.
pub fn register_exchange(lua: &Lua, globals: &Table) -> mlua::Result<()> {
    globals.set("request", with_load(lua, || LuaRequest)?)?;
    globals.set("response", with_load(lua, || LuaResponse)?)
}

/// The global of scripts before an endpoint.
pub fn register_context(lua: &Lua, globals: &Table) -> mlua::Result<()> {
    globals.set("ctx", with_load(lua, || LuaContext)?)
}

fn with_load<T: UserData + Send + Sync + 'static>(
    lua: &Lua,
    new: fn() -> T,
) -> mlua::Result<Table> {
    let table = lua.create_table()?;
    let load = lua.create_function(move |lua, _: Args| lua.create_userdata(new()))?;
    table.set("load", load)?;
    Ok(table)
}

fn string(lua: &Lua, text: impl AsRef<[u8]>) -> mlua::Result<Value> {
    lua.create_string(text).map(Value::String)
}

fn request<'r>(lua: &Lua, run: &'r mut Run) -> mlua::Result<&'r mut Request> {
    let request = run.request.as_deref_mut();
    request.ok_or_else(|| raise(lua, "request expected"))
}

fn reply<'r>(lua: &Lua, run: &'r mut Run) -> mlua::Result<&'r mut Reply> {
    let reply = run.reply.as_mut();
    reply.ok_or_else(|| raise(lua, "response expected"))
}

fn visit<'r>(lua: &Lua, run: &'r mut Run) -> mlua::Result<&'r mut Visit> {
    let visit = run.visit.as_deref_mut();
    visit.ok_or_else(|| raise(lua, "ginContext expected"))
}

impl UserData for LuaRequest {
    fn add_methods<M: UserDataMethods<Self>>(methods: &mut M) {
        methods.add_method("method", |lua, _, args: Args| {
            let run = &mut *Run::of(lua)?;
            method(lua, &mut request(lua, run)?.method, &args)
        });
        methods.add_method("path", |lua, _, args: Args| {
            let run = &mut *Run::of(lua)?;
            let path = &mut request(lua, run)?.path;
            if args.is_empty() {
                return string(lua, escape::bytes(path));
            }
            *path = escape::text_of(text(lua, &args, 0)?);
            Ok(Value::Nil)
        });
        methods.add_method("query", |lua, _, args: Args| {
            let run = &mut *Run::of(lua)?;
            let query = &mut request(lua, run)?.query;
            if args.is_empty() {
                return string(lua, url_query::encoded(query));
            }
            *query = url_query::parsed(&name(lua, &args, 0)?);
            Ok(Value::Nil)
        });
        methods.add_method("url", |lua, _, args: Args| {
            let run = &mut *Run::of(lua)?;
            let url = &mut request(lua, run)?.url;
            if args.is_empty() {
                let url = url.as_ref().map(Uri::to_string);
                return string(lua, url.unwrap_or_default());
            }
            *url = Some(address(lua, &args)?);
            Ok(Value::Nil)
        });
        methods.add_method("params", |lua, _, args: Args| {
            let run = &mut *Run::of(lua)?;
            let mut params = std::mem::take(&mut request(lua, run)?.params);
            let done = self::params(lua, run, &mut params, &args, go_names::param);
            request(lua, run)?.params = params;
            done
        });
        methods.add_method("headers", |lua, _, args: Args| {
            let run = &mut *Run::of(lua)?;
            let request = run.request.as_deref_mut();
            let request = request.ok_or_else(|| raise(lua, "request expected"))?;
            headers(lua, &mut request.headers, &mut run.tree, &args)
        });
        methods.add_method("headerList", |lua, _, args: Args| {
            let run = &mut *Run::of(lua)?;
            let request = run.request.as_deref_mut();
            let request = request.ok_or_else(|| raise(lua, "request expected"))?;
            header_list(lua, &mut request.headers, &mut run.tree, &args)
        });
        methods.add_method("body", |lua, _, args: Args| {
            let run = &mut *Run::of(lua)?;
            let (runtime, deadline) = (run.runtime.clone(), run.deadline);
            client_body(lua, &mut request(lua, run)?.body, &runtime, deadline, &args)
        });
    }
}

impl UserData for LuaContext {
    fn add_methods<M: UserDataMethods<Self>>(methods: &mut M) {
        methods.add_method("method", |lua, _, args: Args| {
            let run = &mut *Run::of(lua)?;
            method(lua, &mut visit(lua, run)?.parts.method, &args)
        });
        methods.add_method("url", |lua, _, args: Args| {
            let run = &mut *Run::of(lua)?;
            let uri = &mut visit(lua, run)?.parts.uri;
            if args.is_empty() {
                return string(lua, uri.to_string());
            }
            *uri = address(lua, &args)?;
            Ok(Value::Nil)
        });
        methods.add_method("host", |lua, _, args: Args| {
            let run = &mut *Run::of(lua)?;
            let parts = &mut visit(lua, run)?.parts;
            if args.is_empty() {
                let host = parts.headers.get(HOST).map(HeaderValue::as_bytes);
                let authority = parts.uri.authority().map(|it| it.as_str().as_bytes());
                return string(lua, host.or(authority).unwrap_or_default());
            }
            let host = HeaderValue::from_bytes(&text(lua, &args, 0)?);
            let host = host.map_err(|_| raise(lua, "invalid host"))?;
            parts.headers.insert(HOST, host);
            Ok(Value::Nil)
        });
        methods.add_method("query", |lua, _, args: Args| {
            let run = &mut *Run::of(lua)?;
            let uri = &mut visit(lua, run)?.parts.uri;
            let mut query = url_query::of(uri);
            let name = name(lua, &args, 0)?;
            if args.len() == 1 {
                let value = query.into_iter().find(|it| it.0 == name);
                return string(lua, value.map_or(Vec::new(), |it| escape::bytes(&it.1)));
            }
            let value = escape::text_of(text(lua, &args, 1)?);
            url_query::set(&mut query, name, value);
            let changed = url_query::with(uri, &url_query::encoded(&query));
            *uri = changed.ok_or_else(|| raise(lua, "invalid query"))?;
            Ok(Value::Nil)
        });
        methods.add_method("params", |lua, _, args: Args| {
            let run = &mut *Run::of(lua)?;
            let mut params = std::mem::take(&mut visit(lua, run)?.params);
            let done = self::params(lua, run, &mut params, &args, str::to_owned);
            visit(lua, run)?.params = params;
            done
        });
        methods.add_method("headers", |lua, _, args: Args| {
            let run = &mut *Run::of(lua)?;
            let visit = run.visit.as_deref_mut();
            let visit = visit.ok_or_else(|| raise(lua, "ginContext expected"))?;
            headers(lua, &mut visit.parts.headers, &mut run.tree, &args)
        });
        methods.add_method("headerList", |lua, _, args: Args| {
            let run = &mut *Run::of(lua)?;
            let visit = run.visit.as_deref_mut();
            let visit = visit.ok_or_else(|| raise(lua, "ginContext expected"))?;
            header_list(lua, &mut visit.parts.headers, &mut run.tree, &args)
        });
        methods.add_method("body", |lua, _, args: Args| {
            let run = &mut *Run::of(lua)?;
            let (runtime, deadline) = (run.runtime.clone(), run.deadline);
            let visit = visit(lua, run)?;
            if !args.is_empty() {
                visit.parts.headers.remove(CONTENT_LENGTH);
            }
            client_body(lua, &mut visit.body, &runtime, deadline, &args)
        });
    }
}

impl UserData for LuaResponse {
    fn add_methods<M: UserDataMethods<Self>>(methods: &mut M) {
        methods.add_method("isComplete", |lua, _, args: Args| {
            let run = &mut *Run::of(lua)?;
            let reply = reply(lua, run)?;
            match args.first() {
                None => return Ok(Value::Boolean(reply.is_complete)),
                Some(Value::Boolean(flag)) => reply.is_complete = *flag,
                Some(_) => return Err(raise(lua, "bad argument #2 (boolean expected)")),
            }
            Ok(Value::Nil)
        });
        methods.add_method("statusCode", |lua, _, args: Args| {
            let run = &mut *Run::of(lua)?;
            let reply = reply(lua, run)?;
            if args.is_empty() {
                return Ok(Value::Integer(reply.status.into()));
            }
            reply.status = number(lua, &args, 0)? as u16;
            Ok(Value::Nil)
        });
        methods.add_method("data", |lua, _, _: Args| {
            let run = &mut *Run::of(lua)?;
            let reply = run.reply.as_mut();
            let reply = reply.ok_or_else(|| raise(lua, "response expected"))?;
            let data = reply.data(&mut run.tree);
            push(lua, data)
        });
        methods.add_method("headers", |lua, _, args: Args| {
            let run = &mut *Run::of(lua)?;
            if args.len() == 1 && !is_canonical(&args) {
                return string(lua, "");
            }
            let reply = run.reply.as_mut();
            let reply = reply.ok_or_else(|| raise(lua, "response expected"))?;
            headers(lua, &mut reply.headers, &mut run.tree, &args)
        });
        methods.add_method("headerList", |lua, _, args: Args| {
            let run = &mut *Run::of(lua)?;
            let reply = run.reply.as_mut();
            let reply = reply.ok_or_else(|| raise(lua, "response expected"))?;
            header_list(lua, &mut reply.headers, &mut run.tree, &args)
        });
        methods.add_method("body", |lua, _, args: Args| {
            let run = &mut *Run::of(lua)?;
            let runtime = run.runtime.clone();
            let reply = reply(lua, run)?;
            if !args.is_empty() {
                let text = text(lua, &args, 0)?;
                reply.set_body(text);
                return Ok(Value::Nil);
            }
            // The body of a 101 is the WebSocket's connection.
            let Some(body) = reply.body.take_if(|_| reply.status != 101) else {
                return string(lua, "");
            };
            let read = wait_for(&runtime, read_body(body))?;
            let bytes = read.map_err(|error| match error {
                ReadBodyError::Budget(BudgetError::Exhausted) => {
                    raise(lua, &format!("{error}{SEPARATOR}503"))
                }
                _ => raise(lua, &error.to_string()),
            })?;
            reply.body = Some(Body::full(bytes.clone()));
            string(lua, bytes)
        });
    }
}

fn method(lua: &Lua, method: &mut Method, args: &[Value]) -> mlua::Result<Value> {
    if args.is_empty() {
        return string(lua, method.as_str());
    }
    let given = Method::from_bytes(&text(lua, args, 0)?);
    *method = given.map_err(|_| raise(lua, "this is not an HTTP method"))?;
    Ok(Value::Nil)
}

/// The first argument as a URL. As in Go, bytes that its path or query must not contain are percent-encoded.
pub(super) fn address(lua: &Lua, args: &[Value]) -> mlua::Result<Uri> {
    let mut origin = escape::text_of(text(lua, args, 0)?);
    let scheme_end = origin.find("://").filter(|_| !origin.starts_with('/'));
    let host_start = scheme_end.map_or(0, |it| it + "://".len());
    let host_length = origin[host_start..].find(['/', '?', '#']);
    let target = origin.split_off(host_length.map_or(origin.len(), |it| host_start + it));
    let url = Uri::try_from(origin + &escape::target(target));
    url.map_err(|error| raise(lua, &format!("invalid URL: {error}")))
}

fn params(
    lua: &Lua,
    run: &mut Run,
    params: &mut Params,
    args: &[Value],
    known_as: fn(&str) -> String,
) -> mlua::Result<Value> {
    if args.is_empty() {
        let members = params.iter().map(|(name, value)| {
            let value = Node::Leaf(Json::string_of(&escape::bytes(value)));
            (known_as(name).into(), value)
        });
        return push(lua, run.tree.table(members));
    }
    let wanted = name(lua, args, 0)?;
    let found = params.iter_mut().find(|it| known_as(&it.0) == wanted);
    if args.len() == 1 {
        return string(lua, found.map_or(Vec::new(), |it| escape::bytes(&it.1)));
    }
    let value = escape::text_of(text(lua, args, 1)?);
    if found.is_none() {
        params.push((wanted.clone(), String::new()));
    }
    // KrakenD capitalizes all names on their way to the backends, so `Id` overrides `id`.
    let backend_name = go_names::param(&wanted);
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
        *body = ClientBody::full(text(lua, args, 0)?.into());
        return Ok(Value::Nil);
    }
    let read = wait_for(runtime, body.read(deadline))?;
    let read = read.map_err(|error| match error.limit_status() {
        // In the form of a `custom_error`, so that the client gets this status.
        Some(status) => format!("{error}{SEPARATOR}{}", status.as_u16()),
        None => error.to_string(),
    });
    string(lua, read.map_err(|message| raise(lua, &message))?)
}
