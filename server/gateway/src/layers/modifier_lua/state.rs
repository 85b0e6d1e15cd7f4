//! A Lua state with the compiled script, which serves one request after the other.

use mlua::{Error, Function, HookTriggers, Lua, LuaOptions, StdLib, Table, Value, VmState};

use mlua::chunk::ChunkMode;

use super::failure::{self, Part, SEPARATOR};
use super::options::Options;
use super::run::Run;
use super::values::{Args, name, number};
use super::{calls, messages, raise, random, string_library, values};
use crate::layers::LOG_TARGET;

/// What the values of one script may take; a body of the largest size fits several times.
pub const MAX_MEMORY_BYTES: usize = 256 * 1024 * 1024;
/// A state that has grown beyond this is not kept.
const MAX_KEPT_BYTES: usize = 8 * 1024 * 1024;
/// Often enough to end a script in time, and too seldom to be felt.
const INSTRUCTIONS_BETWEEN_LOOKS: u32 = 10_000;

const PRELUDE: &str = include_str!("prelude.lua");

/// Where a script stands, which says what it sees.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Side {
    /// Before an endpoint.
    Client,
    /// Around the backends.
    Backends,
}

pub struct State {
    lua: Lua,
    /// Makes new globals.
    fresh: Function,
    /// The globals of the request that is served.
    globals: Option<Table>,
    sources: Option<Function>,
    pre: Option<Function>,
    post: Option<Function>,
}

/// Whether a text is Lua.
pub fn compiles(code: &str) -> Result<(), String> {
    let lua = Lua::new_with(StdLib::NONE, LuaOptions::default());
    let compiled = lua.and_then(|lua| compile(&lua, code).map(drop));
    compiled.map_err(|error| failure::text(&error))
}

fn compile(lua: &Lua, code: &str) -> mlua::Result<Function> {
    let chunk = lua.load(code).set_name("=<string>");
    chunk.set_mode(ChunkMode::Text).into_function()
}

impl State {
    /// Fails where a part of the script does not compile, and names it.
    pub fn new(options: &Options, side: Side) -> Result<Self, String> {
        let libraries = match options.opens_libraries {
            true => StdLib::ALL_SAFE,
            false => StdLib::TABLE,
        };
        let begun = || {
            let lua = Lua::new_with(libraries, LuaOptions::default())?;
            let fresh = prepared(&lua, side, options.opens_libraries)?;
            lua.set_memory_limit(MAX_MEMORY_BYTES)?;
            let looks = HookTriggers::new().every_nth_instruction(INSTRUCTIONS_BETWEEN_LOOKS);
            lua.set_global_hook(looks, |lua, _| match is_over(lua) {
                true => Err(too_long()),
                false => Ok(VmState::Continue),
            })?;
            Ok((lua, fresh))
        };
        let (lua, fresh) = begun().map_err(|error: Error| error.to_string())?;
        let part = |name: &str, code: &str| {
            if code.trim().is_empty() {
                return Ok(None);
            }
            let compiled = compile(&lua, code).map(Some);
            compiled.map_err(|error| format!("{name} is not valid Lua: {}", failure::text(&error)))
        };
        let (pre, post) = (part("pre", &options.pre)?, part("post", &options.post)?);
        let sources = part("the text of the sources", &options.source()?)?;
        Ok(State {
            fresh,
            globals: None,
            sources,
            pre,
            post,
            lua,
        })
    }

    /// Runs what stands before the next layer, with new globals.
    pub fn begin(&mut self, options: &Options) -> Result<(), (Error, Part)> {
        if options.live {
            let source = options.source().map_err(Error::runtime);
            let sources = source.and_then(|source| compile(&self.lua, &source));
            self.sources = Some(sources.map_err(|error| (error, Part::Sources))?);
        }
        self.renew().map_err(|error| (error, Part::Sources))?;
        self.call(self.sources.as_ref(), Part::Sources)?;
        self.call(self.pre.as_ref(), Part::Pre)
    }

    /// Runs what stands after it, with the globals that are there.
    pub fn end(&mut self) -> Result<(), (Error, Part)> {
        if self.globals.is_none() {
            self.renew().map_err(|error| (error, Part::Post))?;
        }
        self.call(self.post.as_ref(), Part::Post)
    }

    fn renew(&mut self) -> mlua::Result<()> {
        let globals: Table = self.fresh.call(())?;
        self.lua.set_globals(globals.clone())?;
        self.globals = Some(globals);
        Ok(())
    }

    fn call(&self, chunk: Option<&Function>, part: Part) -> Result<(), (Error, Part)> {
        let (Some(chunk), Some(globals)) = (chunk, &self.globals) else {
            return Ok(());
        };
        let set = chunk.set_environment(globals.clone());
        let called = set.and_then(|_| chunk.call::<()>(()));
        called.map_err(|error| (error, part))
    }

    /// Has a script work on an exchange, which comes back in any case.
    pub fn with<T>(&mut self, run: &mut Option<Run>, work: impl FnOnce(&mut Self) -> T) -> T {
        if let Some(run) = run.take() {
            self.lua.set_app_data(run);
        }
        let done = work(self);
        *run = self.lua.remove_app_data();
        done
    }

    /// Forgets its request; whether it is fit for another one.
    pub fn forget(&mut self) -> bool {
        self.globals = None;
        self.lua.used_memory() < MAX_KEPT_BYTES
    }
}

fn is_over(lua: &Lua) -> bool {
    // Without an exchange the state is only being made.
    let run = lua.try_app_data_ref::<Run>();
    run.is_ok_and(|run| run.is_some_and(|run| run.is_over()))
}

fn too_long() -> Error {
    Error::runtime("the script exceeded its endpoint's timeout")
}

/// Puts in what scripts find, and gives what makes new globals.
fn prepared(lua: &Lua, side: Side, opens_libraries: bool) -> mlua::Result<Function> {
    let globals = lua.globals();
    values::register(lua, &globals)?;
    calls::register(lua, &globals)?;
    if opens_libraries {
        let deadline = |lua: &Lua| Ok(Run::of(lua)?.deadline.into_std());
        string_library::register(lua, &globals.get("string")?, deadline)?;
        random::register(lua, &globals.get("math")?)?;
    }
    match side {
        Side::Client => messages::register_context(lua, &globals)?,
        Side::Backends => messages::register_exchange(lua, &globals)?,
    }
    globals.set("custom_error", lua.create_function(custom_error)?)?;
    let told = lua.create_function(|lua, problem: Value| {
        if is_over(lua) {
            return Err(too_long());
        }
        match problem {
            Value::Error(error) => lua.create_string(failure::text(&error)).map(Value::String),
            other => Ok(other),
        }
    })?;
    let say = lua.create_function(|_, text: mlua::LuaString| {
        // As in KrakenD it goes to standard output, whatever `telemetry/logging` says.
        tracing::info!(target: LOG_TARGET, "{}", text.to_string_lossy());
        Ok(())
    })?;
    let read = lua.create_function(|lua, (text, name): (mlua::LuaString, Option<String>)| {
        let chunk = lua.load(text.as_bytes().to_vec());
        let chunk = chunk.set_name(name.unwrap_or_else(|| "=<string>".to_owned()));
        Ok(match chunk.set_mode(ChunkMode::Text).into_function() {
            Ok(chunk) => (Some(chunk), None),
            Err(error) => (None, Some(failure::text(&error))),
        })
    })?;
    let traceback = lua.create_function(|lua, text: Option<String>| {
        let text = lua.traceback(text.as_deref(), 1)?;
        Ok(text)
    })?;
    let prelude = lua.load(PRELUDE).set_name("=prelude");
    prelude.call((told, say, read, traceback, opens_libraries))
}

fn custom_error(lua: &Lua, args: Args) -> mlua::Result<()> {
    if args.is_empty() {
        return Err(raise(lua, "need arguments"));
    }
    let mut message = name(lua, &args, 0)?;
    let status = match args.len() {
        1 => -1,
        _ => number(lua, &args, 1)? as i64,
    };
    message.push_str(&format!("{SEPARATOR}{status}"));
    if args.len() > 2 {
        message.push_str(SEPARATOR);
        message.push_str(&name(lua, &args, 2)?);
    }
    Err(raise(lua, &message))
}
