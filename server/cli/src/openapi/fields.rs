//! Rejects the fields of an OpenAPI document that the import would skip, although they are meant to
//! protect or route an operation. Other unknown fields pass, because real documents have many.

use anyhow::{bail, ensure};
use krakend_settings::nearest;
use serde_json::Value;

use super::document::METHODS;

pub const EXTENSION_PREFIX: &str = "x-krakend-";
const EXTRA_CONFIG: &str = "x-krakend-extra_config";

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum ObjectKind {
    Root,
    PathItem,
    Operation,
}

pub fn check_fields(object: &Value, kind: ObjectKind) -> anyhow::Result<()> {
    let fields = match object {
        Value::Null => return Ok(()),
        Value::Object(fields) => fields,
        _ => bail!("it must be an object: remove a stray dash, or correct the indentation"),
    };
    for (name, value) in fields {
        if let Some(intended) = intended_name(name) {
            ensure!(
                intended == name,
                "`{name}` would be ignored: write `{intended}`"
            );
        }
        let is_extension = name.starts_with(EXTENSION_PREFIX);
        ensure!(
            !is_extension || kind == ObjectKind::Operation,
            "`{name}` has an effect only on an operation: move it there"
        );
        if is_extension || name == "security" {
            ensure!(
                !fields.contains_key("$ref"),
                "`{name}` would be ignored beside `$ref`: move it to the operation that is referenced"
            );
        }
        match name.as_str() {
            "$ref" => ensure!(
                value.is_string(),
                "`$ref` must be a string: put its value in quotes"
            ),
            // At the root, Swagger 2 defines parameters by name.
            "parameters" if kind == ObjectKind::Root && object.get("swagger").is_some() => {}
            "servers" | "parameters" => ensure!(
                value.is_array() || value.is_null(),
                "`{name}` must be a list: begin each item with a dash"
            ),
            _ => {}
        }
    }
    Ok(())
}

/// The field that `name` is, or is a misspelling of.
fn intended_name(name: &str) -> Option<&'static str> {
    if name.to_ascii_lowercase().starts_with("x-") {
        return nearest(name, [EXTRA_CONFIG]);
    }
    let method = METHODS
        .into_iter()
        .find(|method| method.eq_ignore_ascii_case(name));
    method.or_else(|| nearest(name, ["security"]))
}
