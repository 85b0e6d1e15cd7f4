//! The Lua methods that read and change the headers of a request or response.

use http::HeaderMap;
use http::header::{HOST, HeaderName, HeaderValue};
use mlua::{Lua, Value};

use super::script_error;
use super::value_tree::ValueTree;
use super::values::{bytes_arg, string_arg, strings, to_lua};
use crate::features::go_names;

/// Implements `headers()`. Without arguments it returns all headers, and with a name that header's first value. A second argument
/// sets the header, or removes it if `nil`.
pub fn headers(
    lua: &Lua,
    headers: &mut HeaderMap,
    tree: &mut ValueTree,
    args: &[Value],
) -> mlua::Result<Value> {
    if args.is_empty() {
        // Go does not store `Host` in the header map.
        let names = headers.keys().filter(|name| **name != HOST);
        let members = names.map(|name| {
            let values = headers.get_all(name).iter().map(HeaderValue::as_bytes);
            Ok((
                go_names::header(name.as_str()).into(),
                strings(tree, values)?,
            ))
        });
        let members: Vec<_> = members.collect::<mlua::Result<_>>()?;
        return to_lua(lua, tree.table(members)?);
    }
    let name = header_name_arg(lua, args)?;
    match args.get(1) {
        None => {
            let value = headers.get(&name).filter(|_| name != HOST);
            let value = value.map_or(&b""[..], HeaderValue::as_bytes);
            lua.create_string(value).map(Value::String)
        }
        Some(Value::Nil) => {
            headers.remove(&name);
            Ok(Value::Nil)
        }
        Some(_) => {
            headers.insert(&name, header_value(lua, &name, &bytes_arg(lua, args, 1)?)?);
            Ok(Value::Nil)
        }
    }
}

/// Implements `headerList()`, which returns all values of a header or replaces them.
pub fn header_list(
    lua: &Lua,
    headers: &mut HeaderMap,
    tree: &mut ValueTree,
    args: &[Value],
) -> mlua::Result<Value> {
    let name = header_name_arg(lua, args)?;
    let Some(list) = args.get(1) else {
        let values = headers.get_all(&name).iter().map(HeaderValue::as_bytes);
        let values = strings(tree, values)?;
        return to_lua(lua, values);
    };
    let Some(items) = super::values::string_items(tree, list)? else {
        return Err(script_error(lua, "invalid header value, must be a luaList"));
    };
    headers.remove(&name);
    for item in items {
        headers.append(&name, header_value(lua, &name, item.as_bytes())?);
    }
    Ok(Value::Nil)
}

fn header_name_arg(lua: &Lua, args: &[Value]) -> mlua::Result<HeaderName> {
    if args.is_empty() {
        return Err(script_error(lua, "need arguments"));
    }
    let name = string_arg(lua, args, 0)?;
    let invalid = |_| script_error(lua, &format!("{name:?} is not a valid header name"));
    HeaderName::from_bytes(name.as_bytes()).map_err(invalid)
}

fn header_value(lua: &Lua, name: &HeaderName, header_value: &[u8]) -> mlua::Result<HeaderValue> {
    let invalid = |_| script_error(lua, &format!("the header {name} cannot have this value"));
    HeaderValue::from_bytes(header_value).map_err(invalid)
}

/// Whether the script spelled the header name in Go's canonical form. KrakenD finds response headers only under that spelling.
pub fn is_canonical(args: &[Value]) -> bool {
    match args.first() {
        Some(Value::String(name)) => {
            let name = name.to_string_lossy();
            go_names::header(&name) == name
        }
        _ => true,
    }
}
