//! A Lua VM with the compiled script, which is reused for one request after another.

use mlua::{Error, Function, HookTriggers, Lua, LuaOptions, StdLib, Table, Value, VmState};

use mlua::chunk::ChunkMode;

use super::context::ScriptContext;
use super::errors::{self, SEPARATOR, ScriptSection};
use super::options::LuaScriptOptions;
use super::values::{LuaArgs, number_arg, string_arg};
use super::{
    ScriptLoadError, http_response, messages, random, script_error, string_library, values,
};
use crate::base::memory_budget;
use crate::base::truncated_message::TruncatedMessage;
use crate::features::LOG_TARGET;

/// The memory limit for one VM's values. A body of the maximum size fits several times.
pub const MAX_MEMORY_BYTES: usize = 256 * 1024 * 1024;
/// A VM that has grown beyond this size is not returned to the pool.
const MAX_REUSABLE_VM_BYTES: usize = 8 * 1024 * 1024;
/// Checks the deadline often enough to stop a script in time, and rarely enough to cost almost nothing.
const INSTRUCTIONS_PER_DEADLINE_CHECK: u32 = 10_000;

const PRELUDE: &str = include_str!("prelude.lua");

/// The kind of layer that a script runs in, which determines its globals.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ScriptLayerKind {
    /// Runs before an endpoint, and gets `ctx`.
    Endpoint,
    /// Runs around the backends, and gets `request` and `response`.
    Proxy,
}

pub struct LuaVm {
    lua: Lua,
    /// The prelude's function that creates a fresh table of globals.
    new_globals: Function,
    /// The globals of the current request.
    globals: Option<Table>,
    sources: Option<Function>,
    pre: Option<Function>,
    post: Option<Function>,
}

/// Checks that `code` compiles, without running it.
pub fn check_syntax(code: &str) -> Result<(), String> {
    let lua = Lua::new_with(StdLib::NONE, LuaOptions::default());
    let compiled = lua.and_then(|lua| compile(&lua, code).map(drop));
    compiled.map_err(|error| errors::error_text(&error))
}

fn compile(lua: &Lua, code: &str) -> mlua::Result<Function> {
    let chunk = lua.load(code).set_name("=<string>");
    chunk.set_mode(ChunkMode::Text).into_function()
}

impl LuaVm {
    /// Fails if a section of the script does not compile. The error names that section.
    pub fn new(options: &LuaScriptOptions, kind: ScriptLayerKind) -> Result<Self, ScriptLoadError> {
        let libraries = if options.opens_libraries {
            StdLib::ALL_SAFE
        } else {
            StdLib::TABLE
        };
        let create_vm = || {
            let lua = Lua::new_with(libraries, LuaOptions::default())?;
            let new_globals = install_api(&lua, kind, options.opens_libraries)?;
            lua.set_memory_limit(MAX_MEMORY_BYTES.min(memory_budget::max_buffer_bytes()))?;
            let triggers =
                HookTriggers::new().every_nth_instruction(INSTRUCTIONS_PER_DEADLINE_CHECK);
            lua.set_global_hook(triggers, |lua, _| {
                if is_past_deadline(lua) {
                    return Err(timeout_error());
                }
                count_memory(lua).map(|()| VmState::Continue)
            })?;
            Ok((lua, new_globals))
        };
        let (lua, new_globals) =
            create_vm().map_err(|error: Error| ScriptLoadError::VmCreation(error.to_string()))?;
        let compile_section = |name: &str, code: &str| {
            if code.trim().is_empty() {
                return Ok(None);
            }
            let compiled = compile(&lua, code).map(Some);
            compiled.map_err(|error| ScriptLoadError::Syntax {
                section: name.to_owned(),
                message: errors::error_text(&error),
            })
        };
        let (pre, post) = (
            compile_section("pre", &options.pre)?,
            compile_section("post", &options.post)?,
        );
        let sources = compile_section("the text of the sources", &options.joined_sources()?)?;
        Ok(LuaVm {
            new_globals,
            globals: None,
            sources,
            pre,
            post,
            lua,
        })
    }

    /// Runs `sources` and `pre` with fresh globals.
    pub fn run_pre(&mut self, options: &LuaScriptOptions) -> Result<(), (Error, ScriptSection)> {
        if options.live {
            let source = options.joined_sources().map_err(Error::runtime);
            let sources = source.and_then(|source| compile(&self.lua, &source));
            self.sources = Some(sources.map_err(|error| (error, ScriptSection::Sources))?);
        }
        self.reset_globals()
            .map_err(|error| (error, ScriptSection::Sources))?;
        self.call(self.sources.as_ref(), ScriptSection::Sources)?;
        self.call(self.pre.as_ref(), ScriptSection::Pre)
    }

    /// Runs `post` with the globals that `pre` left, or with fresh ones if `pre` did not run.
    pub fn run_post(&mut self) -> Result<(), (Error, ScriptSection)> {
        if self.globals.is_none() {
            self.reset_globals()
                .map_err(|error| (error, ScriptSection::Post))?;
        }
        self.call(self.post.as_ref(), ScriptSection::Post)
    }

    fn reset_globals(&mut self) -> mlua::Result<()> {
        let globals: Table = self.new_globals.call(())?;
        self.lua.set_globals(globals.clone())?;
        self.globals = Some(globals);
        Ok(())
    }

    fn call(
        &self,
        chunk: Option<&Function>,
        section: ScriptSection,
    ) -> Result<(), (Error, ScriptSection)> {
        let (Some(chunk), Some(globals)) = (chunk, &self.globals) else {
            return Ok(());
        };
        let set = chunk.set_environment(globals.clone());
        let result = set.and_then(|_| chunk.call::<()>(()));
        let result = result.and_then(|()| count_memory(&self.lua));
        result.map_err(|error| (error, section))
    }

    /// Runs `work` with the request's context stored in the VM. The context is moved back afterwards, also if the script failed.
    pub fn with_context<T>(
        &mut self,
        context: &mut Option<ScriptContext>,
        work: impl FnOnce(&mut Self) -> T,
    ) -> T {
        if let Some(context) = context.take() {
            self.lua.set_app_data(context);
        }
        let result = work(self);
        *context = self.lua.remove_app_data();
        result
    }

    pub fn used_memory(&self) -> usize {
        self.lua.used_memory()
    }

    /// Drops the request's globals, and returns whether the VM is small enough to be reused.
    pub fn recycle(&mut self) -> bool {
        self.globals = None;
        self.lua.used_memory() < MAX_REUSABLE_VM_BYTES
    }
}

fn is_past_deadline(lua: &Lua) -> bool {
    // A VM without a request context is still being initialized, and has no deadline.
    let context = lua.try_app_data_ref::<ScriptContext>();
    context.is_ok_and(|context| context.is_some_and(|context| context.is_past_deadline()))
}

fn count_memory(lua: &Lua) -> mlua::Result<()> {
    if let Ok(Some(mut context)) = lua.try_app_data_mut::<ScriptContext>() {
        context.count_vm_memory(lua)?;
    }
    Ok(())
}

pub fn timeout_error() -> Error {
    Error::runtime("the script exceeded its endpoint's timeout")
}

/// Registers the API that scripts use, and returns the function that creates fresh globals.
fn install_api(lua: &Lua, kind: ScriptLayerKind, opens_libraries: bool) -> mlua::Result<Function> {
    let globals = lua.globals();
    values::register(lua, &globals)?;
    http_response::register(lua, &globals)?;
    if opens_libraries {
        let deadline = |lua: &Lua| Ok(ScriptContext::current(lua)?.deadline.into_std());
        string_library::register(lua, &globals.get("string")?, deadline)?;
        random::register(lua, &globals.get("math")?)?;
    }
    match kind {
        ScriptLayerKind::Endpoint => messages::register_context(lua, &globals)?,
        ScriptLayerKind::Proxy => messages::register_request_and_response(lua, &globals)?,
    }
    globals.set("custom_error", lua.create_function(custom_error)?)?;
    let format_error = lua.create_function(|lua, value: Value| {
        if is_past_deadline(lua) {
            return Err(timeout_error());
        }
        match value {
            Value::Error(error) => lua
                .create_string(errors::error_text(&error))
                .map(Value::String),
            other => Ok(other),
        }
    })?;
    let log = lua.create_function(|_, text: mlua::LuaString| {
        // As in KrakenD, a script prints to standard output regardless of `telemetry/logging`.
        tracing::info!(target: LOG_TARGET, "{}", TruncatedMessage(text.display()));
        Ok(())
    })?;
    let compile_chunk =
        lua.create_function(|lua, (text, name): (mlua::LuaString, Option<String>)| {
            let chunk = lua.load(text.as_bytes().to_vec());
            let chunk = chunk.set_name(name.unwrap_or_else(|| "=<string>".to_owned()));
            Ok(match chunk.set_mode(ChunkMode::Text).into_function() {
                Ok(chunk) => (Some(chunk), None),
                Err(error) => (None, Some(errors::error_text(&error))),
            })
        })?;
    let traceback = lua.create_function(|lua, text: Option<String>| {
        let text = lua.traceback(text.as_deref(), 1)?;
        Ok(text)
    })?;
    let prelude = lua.load(PRELUDE).set_name("=prelude");
    prelude.call((format_error, log, compile_chunk, traceback, opens_libraries))
}

fn custom_error(lua: &Lua, args: LuaArgs) -> mlua::Result<()> {
    if args.is_empty() {
        return Err(script_error(lua, "need arguments"));
    }
    let mut message = string_arg(lua, &args, 0)?;
    let status = match args.len() {
        1 => -1,
        _ => number_arg(lua, &args, 1)? as i64,
    };
    message.push_str(&format!("{SEPARATOR}{status}"));
    if args.len() > 2 {
        message.push_str(SEPARATOR);
        message.push_str(&string_arg(lua, &args, 2)?);
    }
    Err(script_error(lua, &message))
}
