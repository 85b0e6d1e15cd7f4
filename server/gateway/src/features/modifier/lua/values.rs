//! The `luaTable`, `luaList` and `luaNil` types, and the conversions between Lua values and the value tree.

use mlua::{Lua, Table, UserData, UserDataMethods, Value, Variadic};

use super::context::ScriptContext;
use super::script_error;
use super::value_tree::{ListSlice, ValueNode, ValueTree, ValueTreeError, text_length};
use crate::base::json::LazyJson;

/// Tables that are nested more deeply are assumed to be cyclic.
const MAX_DEPTH: usize = 100;

pub type LuaArgs = Variadic<Value>;

pub struct LuaTable(usize);
pub struct LuaList(ListSlice);
pub struct LuaNil;

/// Registers the globals `luaTable`, `luaList` and `luaNil`, each with a `new` function.
pub fn register(lua: &Lua, globals: &Table) -> mlua::Result<()> {
    let with_new = |new| {
        let table = lua.create_table()?;
        table.set("new", new)?;
        Ok::<_, mlua::Error>(table)
    };
    let new_table = lua.create_function(|lua, _: LuaArgs| {
        let table = ScriptContext::current(lua)?.tree.table([])?;
        to_lua(lua, table)
    })?;
    let new_list = lua.create_function(|lua, _: LuaArgs| {
        let list = ScriptContext::current(lua)?.tree.list(Vec::new())?;
        to_lua(lua, list)
    })?;
    let new_nil = lua.create_function(|lua, _: LuaArgs| lua.create_userdata(LuaNil))?;
    globals.set("luaTable", with_new(new_table)?)?;
    globals.set("luaList", with_new(new_list)?)?;
    globals.set("luaNil", with_new(new_nil)?)
}

/// Converts a tree node into a Lua value.
pub fn to_lua(lua: &Lua, node: ValueNode) -> mlua::Result<Value> {
    let json = match node {
        ValueNode::Table(table) => {
            return lua.create_userdata(LuaTable(table)).map(Value::UserData);
        }
        ValueNode::ListSlice(list) => {
            return lua.create_userdata(LuaList(list)).map(Value::UserData);
        }
        ValueNode::Leaf(json) => json,
    };
    if let Some(text) = json.as_str() {
        return lua.create_string(text.as_bytes()).map(Value::String);
    }
    if let Some(number) = json.as_number() {
        return Ok(Value::Number(number.parse().unwrap_or_default()));
    }
    match json.as_bool() {
        Some(flag) => Ok(Value::Boolean(flag)),
        None => lua.create_userdata(LuaNil).map(Value::UserData),
    }
}

/// Creates a list of strings, such as a header's values.
pub fn strings<'t>(
    tree: &mut ValueTree,
    strings: impl Iterator<Item = &'t [u8]>,
) -> Result<ValueNode, ValueTreeError> {
    let items =
        strings.map(|text| ValueNode::Leaf(LazyJson::string(&String::from_utf8_lossy(text))));
    tree.list(items.collect())
}

/// Returns the items of a `luaList` as strings, or `None` if the value is not a `luaList`.
pub fn string_items(tree: &mut ValueTree, value: &Value) -> mlua::Result<Option<Vec<String>>> {
    let Some(Ok(list)) = value.as_userdata().map(|it| it.borrow::<LuaList>()) else {
        return Ok(None);
    };
    let items = (0..list.0.len()).map(|position| {
        Ok(match tree.item(list.0, position)? {
            Some(ValueNode::Leaf(json)) => match json.as_str() {
                Some(text) => text.into_owned(),
                None => String::from_utf8_lossy(&json.to_bytes()).into_owned(),
            },
            _ => String::new(),
        })
    });
    items.collect::<mlua::Result<_>>().map(Some)
}

/// Returns the bytes of a required string argument. A number is converted to a string.
pub fn bytes_arg(lua: &Lua, args: &[Value], position: usize) -> mlua::Result<Vec<u8>> {
    let expected = |got: &str| {
        let message = format!(
            "bad argument #{} (string expected, got {got})",
            position + 2
        );
        Err(script_error(lua, &message))
    };
    match args.get(position) {
        Some(Value::String(text)) => Ok(text.as_bytes().to_vec()),
        Some(Value::Integer(number)) => Ok(number.to_string().into_bytes()),
        Some(Value::Number(number)) => Ok(number_text(*number).into_bytes()),
        Some(other) => expected(other.type_name()),
        None => expected("no value"),
    }
}

pub fn string_arg(lua: &Lua, args: &[Value], position: usize) -> mlua::Result<String> {
    let text = bytes_arg(lua, args, position)?;
    Ok(String::from_utf8(text).unwrap_or_else(|e| String::from_utf8_lossy(e.as_bytes()).into()))
}

pub fn number_arg(lua: &Lua, args: &[Value], position: usize) -> mlua::Result<f64> {
    let text = match args.get(position) {
        Some(Value::Integer(number)) => return Ok(*number as f64),
        Some(Value::Number(number)) => return Ok(*number),
        Some(Value::String(text)) => text.to_string_lossy(),
        _ => String::new(),
    };
    let message = || format!("bad argument #{} (number expected)", position + 2);
    text.trim()
        .parse()
        .map_err(|_| script_error(lua, &message()))
}

fn index_arg(lua: &Lua, args: &[Value]) -> mlua::Result<Option<usize>> {
    let position = number_arg(lua, args, 0)?;
    Ok((position > -1.0).then_some(position as usize))
}

/// Converts a Lua value into a tree node. Returns `None` for a value that JSON cannot represent, such as a function, which
/// callers skip.
fn to_node(
    lua: &Lua,
    tree: &mut ValueTree,
    value: &Value,
    depth: usize,
) -> mlua::Result<Option<ValueNode>> {
    if depth > MAX_DEPTH {
        return Err(script_error(lua, &ValueTreeError::TooDeep.to_string()));
    }
    Ok(Some(match value {
        Value::String(text) => ValueNode::Leaf(LazyJson::string_from_bytes(&text.as_bytes())),
        Value::Boolean(flag) => ValueNode::Leaf(LazyJson::from_serializable(flag)),
        Value::Integer(number) => ValueNode::Leaf(number_json(*number as f64)),
        Value::Number(number) => ValueNode::Leaf(number_json(*number)),
        Value::Table(table) => {
            let mut members = Vec::new();
            for pair in table.pairs::<Value, Value>() {
                let (key, value) = pair?;
                let key = match key {
                    Value::String(key) => key.to_string_lossy(),
                    Value::Integer(key) => key.to_string(),
                    Value::Number(key) => number_text(key),
                    Value::Boolean(key) => key.to_string(),
                    other => other.type_name().to_owned(),
                };
                if let Some(value) = to_node(lua, tree, &value, depth + 1)? {
                    tree.charge(key.len() + text_length(&value))?;
                    members.push((key, value));
                }
            }
            // Only nested tables become lists. A top-level table stays an object, with its numeric keys as names.
            let is_list = depth > 0 && members.iter().all(|it| it.0.parse::<i64>().is_ok());
            if !is_list {
                tree.table(members.into_iter().map(|it| (it.0.into(), it.1)))?
            } else if members.is_empty() {
                tree.null_list()?
            } else {
                members.sort_by_key(|it| it.0.parse::<i64>().unwrap_or_default());
                tree.list(members.into_iter().map(|it| it.1).collect())?
            }
        }
        Value::UserData(data) if data.is::<LuaTable>() => {
            ValueNode::Table(data.borrow::<LuaTable>()?.0)
        }
        Value::UserData(data) if data.is::<LuaList>() => {
            ValueNode::ListSlice(data.borrow::<LuaList>()?.0)
        }
        Value::UserData(data) if data.is::<LuaNil>() => ValueNode::Leaf(LazyJson::null()),
        _ => return Ok(None),
    }))
}

/// KrakenD's functions reject surplus arguments. For example, `set("a", text:gsub("b", "c"))` passes one too many.
fn require_arg_count(lua: &Lua, args: &[Value], count: usize) -> mlua::Result<()> {
    if args.len() == count {
        Ok(())
    } else {
        Err(script_error(lua, "need arguments"))
    }
}

fn value_arg(lua: &Lua, tree: &mut ValueTree, args: &[Value]) -> mlua::Result<Option<ValueNode>> {
    match args.get(1) {
        Some(value) => to_node(lua, tree, value, 0),
        None => Err(script_error(lua, "need arguments")),
    }
}

impl UserData for LuaTable {
    fn add_methods<M: UserDataMethods<Self>>(methods: &mut M) {
        methods.add_method("get", |lua, this, args: LuaArgs| {
            require_arg_count(lua, &args, 1)?;
            let name = string_arg(lua, &args, 0)?;
            let node = ScriptContext::current(lua)?.tree.get(this.0, &name)?;
            node.map_or(Ok(Value::Nil), |node| to_lua(lua, node))
        });
        methods.add_method("set", |lua, this, args: LuaArgs| {
            require_arg_count(lua, &args, 2)?;
            let name = string_arg(lua, &args, 0)?;
            let tree = &mut ScriptContext::current(lua)?.tree;
            let Some(value) = value_arg(lua, tree, &args)? else {
                return Ok(());
            };
            Ok(tree.set(this.0, name, value)?)
        });
        methods.add_method("len", |lua, this, _: LuaArgs| {
            Ok(ScriptContext::current(lua)?
                .tree
                .members(this.0)
                .map_or(0, |it| it.len()))
        });
        methods.add_method("del", |lua, this, args: LuaArgs| {
            require_arg_count(lua, &args, 1)?;
            let name = string_arg(lua, &args, 0)?;
            ScriptContext::current(lua)?.tree.remove(this.0, &name);
            Ok(())
        });
        methods.add_method("keys", |lua, this, _: LuaArgs| {
            let tree = &mut ScriptContext::current(lua)?.tree;
            let names = tree.members(this.0).into_iter().flatten();
            let names = names.map(|(name, _)| ValueNode::Leaf(LazyJson::string(name)));
            let names = names.collect();
            to_lua(lua, tree.list(names)?)
        });
        methods.add_method("keyExists", |lua, this, args: LuaArgs| {
            require_arg_count(lua, &args, 1)?;
            let name = string_arg(lua, &args, 0)?;
            let context = ScriptContext::current(lua)?;
            let members = context.tree.members(this.0);
            Ok(members.is_some_and(|members| members.contains_key(name.as_str())))
        });
    }
}

impl UserData for LuaList {
    fn add_methods<M: UserDataMethods<Self>>(methods: &mut M) {
        methods.add_method("get", |lua, this, args: LuaArgs| {
            require_arg_count(lua, &args, 1)?;
            let Some(position) = index_arg(lua, &args)? else {
                return Ok(Value::Nil);
            };
            let node = ScriptContext::current(lua)?.tree.item(this.0, position)?;
            node.map_or(Ok(Value::Nil), |node| to_lua(lua, node))
        });
        methods.add_method_mut("set", |lua, this, args: LuaArgs| {
            require_arg_count(lua, &args, 2)?;
            let tree = &mut ScriptContext::current(lua)?.tree;
            let (Some(position), Some(value)) =
                (index_arg(lua, &args)?, value_arg(lua, tree, &args)?)
            else {
                return Ok(());
            };
            Ok(tree.set_item(&mut this.0, position, value)?)
        });
        methods.add_method("len", |_, this, _: LuaArgs| Ok(this.0.len()));
        methods.add_method_mut("del", |lua, this, args: LuaArgs| {
            require_arg_count(lua, &args, 1)?;
            if let Some(position) = index_arg(lua, &args)? {
                ScriptContext::current(lua)?
                    .tree
                    .remove_item(&mut this.0, position);
            }
            Ok(())
        });
    }
}

impl UserData for LuaNil {}

/// A number as Go's JSON encoder writes it.
fn number_json(number: f64) -> LazyJson {
    let magnitude = number.abs();
    if !number.is_finite() {
        LazyJson::null()
    } else if magnitude == 0.0 || (1e-6..1e21).contains(&magnitude) {
        LazyJson::Float(number.to_string().into())
    } else {
        LazyJson::Float(exponent(number, 1).into())
    }
}

/// Formats a number as KrakenD's Lua (gopher-lua) does.
fn number_text(number: f64) -> String {
    let magnitude = number.abs();
    if magnitude == 0.0 || (1e-4..1e21).contains(&magnitude) || !number.is_finite() {
        format!("{number}")
    } else {
        exponent(number, 2)
    }
}

fn exponent(number: f64, digits: usize) -> String {
    let text = format!("{number:e}");
    match text.split_once('e') {
        Some((number, exponent)) => {
            let (sign, exponent) = match exponent.strip_prefix('-') {
                Some(exponent) => ('-', exponent),
                None => ('+', exponent),
            };
            format!("{number}e{sign}{exponent:0>digits$}")
        }
        None => text,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_are_written_as_go_writes_them() {
        for (number, json, text) in [
            (1.5, "1.5", "1.5"),
            (-0.1, "-0.1", "-0.1"),
            (1e20, "100000000000000000000", "100000000000000000000"),
            (1e21, "1e+21", "1e+21"),
            (0.00001, "0.00001", "1e-05"),
            (1.5e-7, "1.5e-7", "1.5e-07"),
        ] {
            let serialized = number_json(number).to_bytes();
            assert_eq!(serialized, json);
            assert_eq!(number_text(number), text);
        }
    }
}
