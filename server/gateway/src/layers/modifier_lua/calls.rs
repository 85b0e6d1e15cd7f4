//! `http_response`: requests of a script's own.

use bytes::Bytes;
use http::header::{HeaderName, HeaderValue, USER_AGENT};
use http::{HeaderMap, Method};
use mlua::{Lua, Table, UserData, UserDataMethods, Value};
use tokio::time::timeout_at;

use super::concurrency::wait_for;
use super::messages::address;
use super::raise;
use super::run::Run;
use super::values::{Args, name, push, text, texts};
use crate::body_buffer::read_body;
use crate::engine::{AnswerBody, ClientBody, GATEWAY_VERSION, exchange};

/// Far above what a script asks for one client.
const MAX_CALLS: usize = 1_000;

/// An answer that a script got.
pub struct Called {
    status: u16,
    headers: HeaderMap,
    body: Option<AnswerBody>,
    read: Bytes,
}

struct LuaAnswer(usize);

pub fn register(lua: &Lua, globals: &Table) -> mlua::Result<()> {
    let table = lua.create_table()?;
    table.set("new", lua.create_function(call)?)?;
    globals.set("http_response", table)
}

fn call(lua: &Lua, args: Args) -> mlua::Result<LuaAnswer> {
    if matches!(args.len(), 0 | 2) {
        return Err(raise(lua, "need 1, 3 or 4 arguments"));
    }
    let url = address(lua, &args)?;
    let mut headers = HeaderMap::new();
    let (method, body) = match args.len() {
        1 => (Method::GET, ClientBody::Empty),
        _ => {
            let method = Method::from_bytes(&text(lua, &args, 1)?);
            let method = method.map_err(|_| raise(lua, "this is not an HTTP method"))?;
            if let Some(Value::Table(given)) = args.get(3) {
                headers = given_headers(lua, given)?;
                // Go takes the host from the URL.
                headers.remove(http::header::HOST);
            }
            (method, ClientBody::full(text(lua, &args, 2)?.into()))
        }
    };
    let agent = HeaderValue::from_str(&format!("KrakenD Version {GATEWAY_VERSION}"));
    if let Ok(agent) = agent {
        headers.append(USER_AGENT, agent);
    }
    let run = &mut *Run::of(lua)?;
    if run.called.len() == MAX_CALLS {
        return Err(raise(lua, "the script makes too many requests"));
    }
    let answer = exchange(&run.client, method, url, headers, body);
    let answer = wait_for(&run.runtime, timeout_at(run.deadline, answer))?;
    let answer = answer.map_err(|_| raise(lua, "timed out"))?;
    let answer = answer.map_err(|error| raise(lua, &error.to_string()))?;
    let (parts, body) = answer.into_parts();
    run.called.push(Called {
        status: parts.status.as_u16(),
        headers: parts.headers,
        body: Some(body),
        read: Bytes::new(),
    });
    Ok(LuaAnswer(run.called.len() - 1))
}

fn given_headers(lua: &Lua, given: &Table) -> mlua::Result<HeaderMap> {
    let mut headers = HeaderMap::new();
    for pair in given.pairs::<Value, Value>() {
        let (key, value) = pair?;
        let key = name(lua, &[key], 0)?;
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
            let value = HeaderValue::from_bytes(&text(lua, &[value], 0)?).ok();
            let name = HeaderName::from_bytes(key.as_bytes()).ok();
            let (Some(name), Some(value)) = (name, value) else {
                return Err(raise(lua, &format!("the header {key:?} cannot be sent")));
            };
            headers.append(name, value);
        }
    }
    Ok(headers)
}

fn called<'r>(lua: &Lua, run: &'r mut Run, at: usize) -> mlua::Result<&'r mut Called> {
    let called = run.called.get_mut(at);
    called.ok_or_else(|| raise(lua, "response expected"))
}

impl UserData for LuaAnswer {
    fn add_methods<M: UserDataMethods<Self>>(methods: &mut M) {
        methods.add_method("statusCode", |lua, this, _: Args| {
            Ok(called(lua, &mut *Run::of(lua)?, this.0)?.status)
        });
        methods.add_method("headers", |lua, this, args: Args| {
            let name = name(lua, &args, 0)?;
            let run = &mut *Run::of(lua)?;
            let value = called(lua, run, this.0)?.headers.get(name);
            lua.create_string(value.map_or(&b""[..], HeaderValue::as_bytes))
        });
        methods.add_method("headerList", |lua, this, args: Args| {
            let name = name(lua, &args, 0)?;
            let run = &mut *Run::of(lua)?;
            let values = match run.called.get(this.0) {
                Some(called) => called.headers.get_all(name),
                None => return Err(raise(lua, "response expected")),
            };
            let values = texts(&mut run.tree, values.iter().map(HeaderValue::as_bytes));
            push(lua, values)
        });
        methods.add_method("body", |lua, this, _: Args| {
            let run = &mut *Run::of(lua)?;
            let (runtime, deadline) = (run.runtime.clone(), run.deadline);
            let called = called(lua, run, this.0)?;
            if let Some(body) = called.body.take() {
                let read = wait_for(&runtime, timeout_at(deadline, read_body(body)))?;
                let read = read.map_err(|_| raise(lua, "timed out"))?;
                let read = read.map_err(|error| raise(lua, &error.to_string()))?;
                called.read = read;
            }
            lua.create_string(&called.read)
        });
        methods.add_method("close", |lua, this, _: Args| {
            let run = &mut *Run::of(lua)?;
            called(lua, run, this.0)?.body = None;
            Ok(())
        });
    }
}
