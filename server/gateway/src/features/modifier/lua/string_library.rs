//! Replaces `string.find`, `match`, `gmatch` and `gsub` with functions that stop at the script's deadline.

use std::cell::Cell;
use std::ops::Range;
use std::time::Instant;

use mlua::{Error, Function, Lua, LuaString, MultiValue, Result, Table, Value};

use super::pattern::{LuaPatternError, PatternCapture, PatternMatcher};
use super::script_error;
use super::values::LuaArgs;
use super::vm::MAX_MEMORY_BYTES;

/// Limits a pattern's length, because its parsed items take 50 times its size, outside Lua's memory limit.
const MAX_PATTERN_BYTES: usize = 64 * 1024;
/// Maximum nesting depth of `gsub` calls. Lua's own limit of 200 would overflow the thread's stack.
const MAX_NESTED_CALLS: usize = 64;
const SPECIAL_BYTES: &[u8] = b"^$*+?.([%-";

/// The iterator is a Lua closure, because Rust can hold only a few thousand Lua values until the collector runs.
const GMATCH: &str = "
local next_match = ...
return function(subject, pattern)
  local from = 0
  local function advance(next_from, ...)
    from = next_from or from
    return ...
  end
  return function() return advance(next_match(subject, pattern, from)) end
end";

thread_local!(static NESTED_CALLS: Cell<usize> = const { Cell::new(0) });

/// Returns the deadline of the running script.
type DeadlineFn = fn(&Lua) -> Result<Instant>;

pub fn register(lua: &Lua, string: &Table, deadline: DeadlineFn) -> Result<()> {
    let function = |name: &'static str, body: fn(&PatternCall<'_>) -> Result<Vec<Value>>| {
        lua.create_function(move |lua, values: LuaArgs| {
            let arguments = CallArguments { lua, name, values };
            let (subject, pattern) = (arguments.string(0)?, arguments.string(1)?);
            let call = PatternCall {
                lua,
                subject: &subject.as_bytes(),
                pattern: &pattern.as_bytes(),
                arguments,
                deadline: deadline(lua)?,
            };
            let depth = NESTED_CALLS.get();
            if depth == MAX_NESTED_CALLS {
                return Err(script_error(lua, "stack overflow"));
            }
            NESTED_CALLS.set(depth + 1);
            let results = body(&call);
            NESTED_CALLS.set(depth);
            results.map(MultiValue::from_vec)
        })
    };
    string.set("find", function("find", find)?)?;
    string.set("match", function("match", first_match)?)?;
    string.set("gsub", function("gsub", gsub)?)?;
    let chunk = lua
        .load(GMATCH)
        .set_name("=prelude")
        .set_environment(lua.create_table()?);
    let gmatch: Function = chunk.call(function("gmatch", next_match)?)?;
    string.set("gfind", &gmatch)?;
    string.set("gmatch", gmatch)
}

struct CallArguments<'a> {
    lua: &'a Lua,
    name: &'static str,
    values: LuaArgs,
}

impl CallArguments<'_> {
    fn get(&self, index: usize) -> Value {
        self.values.get(index).cloned().unwrap_or(Value::Nil)
    }

    fn string(&self, index: usize) -> Result<LuaString> {
        let string = self.lua.coerce_string(self.get(index))?;
        string.ok_or_else(|| self.type_error(index, "string"))
    }

    fn integer(&self, index: usize, default: i64) -> Result<i64> {
        let value = self.get(index);
        if value.is_nil() {
            return Ok(default);
        }
        let number = self.lua.coerce_number(value)?;
        Ok(number.ok_or_else(|| self.type_error(index, "number"))? as i64)
    }

    fn type_error(&self, index: usize, expected: &str) -> Error {
        let (number, name) = (index + 1, self.name);
        let got = self.values.get(index).map_or("no value", Value::type_name);
        let message =
            format!("bad argument #{number} to '{name}' ({expected} expected, got {got})");
        script_error(self.lua, &message)
    }
}

/// One call of a pattern function.
struct PatternCall<'a> {
    lua: &'a Lua,
    subject: &'a [u8],
    pattern: &'a [u8],
    arguments: CallArguments<'a>,
    deadline: Instant,
}

impl PatternCall<'_> {
    /// The third argument counts from 1, or backwards from the end if it is negative.
    fn start_offset(&self) -> Result<usize> {
        let (start, length) = (self.arguments.integer(2, 1)?, self.subject.len() as i64);
        let offset = if start < 0 { length + start } else { start - 1 };
        Ok(offset.clamp(0, length) as usize)
    }

    fn is_anchored(&self) -> bool {
        self.pattern.starts_with(b"^")
    }

    fn search(&self, is_anchored: bool) -> Result<PatternSearch<'_>> {
        if self.pattern.len() > MAX_PATTERN_BYTES {
            let message = format!("the pattern is longer than {MAX_PATTERN_BYTES} bytes");
            return Err(script_error(self.lua, &message));
        }
        let pattern = &self.pattern[usize::from(is_anchored)..];
        Ok(PatternSearch {
            call: self,
            matcher: PatternMatcher::new(self.subject, pattern, self.deadline),
            is_anchored,
            matched: 0..0,
        })
    }

    fn error(&self, error: LuaPatternError) -> Error {
        script_error(self.lua, &error.to_string())
    }

    /// Appends to a result, which is outside Lua's memory limit until it is complete.
    fn append(&self, output: &mut Vec<u8>, bytes: &[u8]) -> Result<()> {
        if output.len() + bytes.len() > MAX_MEMORY_BYTES / 2 {
            return Err(script_error(self.lua, "not enough memory"));
        }
        output.extend_from_slice(bytes);
        Ok(())
    }
}

/// A call's matcher and its latest match.
struct PatternSearch<'a> {
    call: &'a PatternCall<'a>,
    matcher: PatternMatcher<'a>,
    is_anchored: bool,
    matched: Range<usize>,
}

impl PatternSearch<'_> {
    fn advance(&mut self, from: usize) -> Result<bool> {
        let found = if self.is_anchored {
            self.matcher.match_at(from)
        } else {
            self.matcher.find(from)
        };
        let found = found.map_err(|it| self.call.error(it))?;
        Ok(found.map(|it| self.matched = it).is_some())
    }

    /// The offset for the next search. It skips a byte after an empty match, which would otherwise be found again.
    fn next_offset(&self) -> usize {
        self.matched.end + usize::from(self.matched.is_empty())
    }

    fn matched_text(&self) -> &[u8] {
        &self.call.subject[self.matched.clone()]
    }

    /// The whole match is the first capture of a pattern that has none.
    fn capture(&self, index: usize) -> Result<Value> {
        let text = match self.matcher.captures().get(index) {
            Some(PatternCapture::Text(range)) => &self.call.subject[range.clone()],
            Some(PatternCapture::Position(offset)) => return Ok(number(offset + 1)),
            Some(PatternCapture::Unclosed) => {
                return Err(self.call.error(LuaPatternError::UnclosedCapture));
            }
            None if index == 0 => self.matched_text(),
            None => return Err(self.call.error(LuaPatternError::InvalidCaptureIndex)),
        };
        self.call.lua.create_string(text).map(Value::String)
    }

    fn captures(&self, min_count: usize) -> Result<Vec<Value>> {
        let count = self.matcher.captures().len().max(min_count);
        (0..count).map(|it| self.capture(it)).collect()
    }

    fn append_value(&self, output: &mut Vec<u8>, value: Value) -> Result<()> {
        if !is_true(&value) {
            return self.call.append(output, self.matched_text());
        }
        let (lua, type_name) = (self.call.lua, value.type_name());
        let invalid = || script_error(lua, &format!("invalid replacement value (a {type_name})"));
        let text = lua.coerce_string(value)?.ok_or_else(invalid)?;
        self.call.append(output, &text.as_bytes())
    }

    fn append_template(&self, output: &mut Vec<u8>, mut template: &[u8]) -> Result<()> {
        while let Some(offset) =
            memchr::memchr(b'%', template).filter(|offset| offset + 1 < template.len())
        {
            self.call.append(output, &template[..offset])?;
            match template[offset + 1] {
                b'0' => self.call.append(output, self.matched_text())?,
                digit @ b'1'..=b'9' => {
                    self.append_value(output, self.capture(usize::from(digit - b'1'))?)?
                }
                escaped => output.push(escaped),
            }
            template = &template[offset + 2..];
        }
        self.call.append(output, template)
    }
}

fn number(value: usize) -> Value {
    Value::Number(value as f64)
}

fn is_true(value: &Value) -> bool {
    !matches!(value, Value::Nil | Value::Boolean(false))
}

fn find(call: &PatternCall<'_>) -> Result<Vec<Value>> {
    let from = call.start_offset()?;
    let bounds = |start: usize, length: usize| vec![number(start + 1), number(start + length)];
    let is_literal = || !call.pattern.iter().any(|it| SPECIAL_BYTES.contains(it));
    if is_true(&call.arguments.get(3)) || is_literal() {
        let found = memchr::memmem::find(&call.subject[from..], call.pattern);
        return Ok(found.map_or_else(
            || vec![Value::Nil],
            |offset| bounds(from + offset, call.pattern.len()),
        ));
    }
    let mut search = call.search(call.is_anchored())?;
    if !search.advance(from)? {
        return Ok(vec![Value::Nil]);
    }
    let mut results = bounds(search.matched.start, search.matched.len());
    results.extend(search.captures(0)?);
    Ok(results)
}

fn first_match(call: &PatternCall<'_>) -> Result<Vec<Value>> {
    let mut search = call.search(call.is_anchored())?;
    if !search.advance(call.start_offset()?)? {
        return Ok(vec![Value::Nil]);
    }
    search.captures(1)
}

/// One step of `gmatch`: the offset for the next step, and the captures.
fn next_match(call: &PatternCall<'_>) -> Result<Vec<Value>> {
    let mut search = call.search(false)?;
    if !search.advance(call.arguments.integer(2, 0)? as usize)? {
        return Ok(Vec::new());
    }
    let mut results = search.captures(1)?;
    results.insert(0, number(search.next_offset()));
    Ok(results)
}

enum GsubReplacement {
    Template(Vec<u8>),
    Table(Table),
    Function(Function),
}

fn gsub(call: &PatternCall<'_>) -> Result<Vec<Value>> {
    let replacement = match call.arguments.get(2) {
        Value::Table(table) => GsubReplacement::Table(table),
        Value::Function(function) => GsubReplacement::Function(function),
        _ => GsubReplacement::Template(call.arguments.string(2)?.as_bytes().to_vec()),
    };
    let possible = if call.is_anchored() { 1 } else { i64::MAX };
    let max_count = call.arguments.integer(3, possible)?.clamp(0, possible) as usize;
    let mut search = call.search(call.is_anchored())?;
    let (mut output, mut copied, mut from, mut count) = (Vec::new(), 0, 0, 0);
    while count < max_count && search.advance(from)? {
        call.append(&mut output, &call.subject[copied..search.matched.start])?;
        match &replacement {
            GsubReplacement::Template(template) => search.append_template(&mut output, template)?,
            GsubReplacement::Table(table) => {
                search.append_value(&mut output, table.get(search.capture(0)?)?)?
            }
            GsubReplacement::Function(function) => {
                let captures = MultiValue::from_vec(search.captures(1)?);
                search.append_value(&mut output, function.call(captures)?)?;
            }
        }
        (copied, from, count) = (search.matched.end, search.next_offset(), count + 1);
    }
    call.append(&mut output, &call.subject[copied..])?;
    Ok(vec![
        Value::String(call.lua.create_string(output)?),
        number(count),
    ])
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use rand::prelude::*;

    use super::*;

    /// Returns all results of one library for a subject and a pattern.
    const RESULTS: &str = "
    local library, subject, pattern, n = ...
    local lines = {}
    local function record(ok, ...)
      local values = { ok and select('#', ...) or 'error' }
      for at = 1, ok and select('#', ...) or 0 do
        local value = select(at, ...)
        values[at + 1] = type(value) .. ':' .. tostring(value)
      end
      lines[#lines + 1] = table.concat(values, '|')
      return ok and ...
    end
    record(pcall(library.find, subject, pattern, n))
    record(pcall(library.find, subject, pattern, n, true))
    record(pcall(library.match, subject, pattern, n))
    for _, with in ipairs { '', '<%0%%%1>', '%2', 7, { a = 'A', b = false, [1] = 2, B = {} }, function(a, b) return b end } do
      record(pcall(library.gsub, subject, pattern, with, n))
    end
    local iterator = library.gmatch(subject, pattern)
    while record(pcall(iterator)) do end
    return table.concat(lines, ' ; ')";

    fn library(lua: &Lua, deadline: DeadlineFn) -> Table {
        let library = lua.create_table().unwrap();
        register(lua, &library, deadline).unwrap();
        library
    }

    fn random_text(rng: &mut StdRng, parts: &str, max_parts: usize) -> String {
        let parts: Vec<_> = parts.split(',').collect();
        let count = rng.random_range(0..=max_parts);
        (0..count).map(|_| *parts.choose(rng).unwrap()).collect()
    }

    #[test]
    fn the_functions_return_what_those_of_lua_do() {
        const PATTERN_PARTS: &str = "a,a,b,.,.,*,+,-,?,^,$,(,),(),(a*),(.-),(.),[,],[^,[a-c],[^%s],%,%a,%d,%S,%s,%w,%p,%u,%l,%x,%c,%z,%.,%1,%2,%b(),%baa,%f[%w],%f[%W]";
        let lua = Lua::new();
        let ours = library(&lua, |_| Ok(Instant::now() + Duration::from_secs(600)));
        let original: Table = lua.globals().get("string").unwrap();
        let results = lua.load(RESULTS).into_function().unwrap();
        for seed in 0..20_000 {
            let rng = &mut StdRng::seed_from_u64(seed);
            let subject = random_text(rng, "a,a,a,b,B,1, ,(,),],-,^,.,\0,\x0b,é", 8);
            let pattern = random_text(rng, PATTERN_PARTS, 5);
            let n = rng.random_bool(0.3).then(|| rng.random_range(-10..10));
            let results_of = |it: &Table| {
                results
                    .call::<LuaString>((it, &*subject, &*pattern, n))
                    .unwrap()
            };
            assert_eq!(
                results_of(&ours),
                results_of(&original),
                "seed {seed}: {subject:?} {pattern:?} {n:?}"
            );
        }
    }

    #[test]
    fn a_backtracking_match_ends_at_the_deadline() {
        let lua = Lua::new();
        let library = library(&lua, |_| Ok(Instant::now()));
        for call in [
            "find(s, '(.*)@')",
            "match(s, '.-@')",
            "gmatch(s, '%b()')()",
            "gsub(s, '%(+$.', '')",
        ] {
            let script = format!("local s = ('('):rep(2000) return (...).{call}");
            let error = lua.load(script).call::<()>(&library).expect_err(call);
            assert!(error.to_string().contains("timeout"), "{error}");
        }
    }
}
