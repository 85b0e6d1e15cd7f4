//! Decodes a backend's response body according to its `encoding`. The result is always an object, or `null`.

use bytes::Bytes;

use super::{feed, xml};
use crate::base::json::{JsonObject, LazyJson};
use crate::base::memory_budget;
use crate::config::BackendEncoding;
use crate::upstream::client::BackendCallError;

pub fn data(
    encoding: BackendEncoding,
    is_collection: bool,
    text: &Bytes,
) -> Result<LazyJson, BackendCallError> {
    let json = match encoding {
        BackendEncoding::String => {
            let content = count_copy(LazyJson::string_from_bytes(text), text);
            return Ok(wrap_in_object("content", content));
        }
        BackendEncoding::Xml => {
            let document = xml::read(text)?;
            return Ok(if is_collection {
                wrap_in_object("collection", document)
            } else {
                document
            });
        }
        BackendEncoding::Rss => return feed::parse(text),
        _ => LazyJson::parse(text).map_err(|error| BackendCallError::Decode(error.to_string()))?,
    };
    let json = count_copy(json, text);
    let type_error = |expected: &str| {
        Err(BackendCallError::Decode(format!(
            "it is not {expected}; see the backend's encoding and is_collection"
        )))
    };
    match encoding {
        BackendEncoding::SafeJson if json.is_object() => Ok(json),
        BackendEncoding::SafeJson if json.is_array() => Ok(wrap_in_object("collection", json)),
        BackendEncoding::SafeJson => Ok(wrap_in_object("content", json)),
        _ if is_collection => {
            if json.is_array() || json.is_null() {
                Ok(wrap_in_object("collection", json))
            } else {
                type_error("an array")
            }
        }
        _ => {
            if json.is_object() || json.is_null() {
                Ok(json)
            } else {
                type_error("an object")
            }
        }
    }
}

/// Counts the value against the buffer budget, unless it is a slice of `body`, which is counted already.
fn count_copy(value: LazyJson, body: &Bytes) -> LazyJson {
    match value {
        LazyJson::Raw(text) if !body.as_ptr_range().contains(&text.as_ptr()) => {
            LazyJson::Raw(memory_budget::count(text))
        }
        value => value,
    }
}

fn wrap_in_object(name: &'static str, value: LazyJson) -> LazyJson {
    JsonObject::from([(name.into(), value)]).into()
}
