//! `modifier/response-headers`: deletes, replaces, adds and renames the headers of every response, in this order.

use std::sync::Arc;

use futures::FutureExt as _;
use futures::future::BoxFuture;
use http::Response;
use http::header::{self, Entry, HeaderMap, HeaderName, HeaderValue};
use serde_json::Value;

use crate::exchange::{ClientRequest, GatewayBody, NextResponder, Responder};
use crate::features::{BuildContext, Diagnostics, LayerBuildError, OptionReader};

pub const NAMESPACE: &str = "modifier/response-headers";

/// Changing one of these would break the connection, or make the body unreadable.
const FRAMING_HEADERS: [HeaderName; 5] = [
    header::CONNECTION,
    header::CONTENT_ENCODING,
    header::CONTENT_LENGTH,
    header::TRANSFER_ENCODING,
    header::UPGRADE,
];

type HeaderValues = Vec<(HeaderName, Vec<HeaderValue>)>;

#[derive(Default)]
struct HeaderChanges {
    delete: Vec<HeaderName>,
    replace: HeaderValues,
    add: HeaderValues,
    rename: Vec<(HeaderName, HeaderName)>,
}

struct ResponseHeadersLayer {
    changes: HeaderChanges,
    next: NextResponder,
}

pub fn check(options: &Value, diagnostics: &mut Diagnostics) {
    HeaderChanges::parse(options, diagnostics);
}

pub fn wrap(
    options: &Value,
    next: NextResponder,
    _: &BuildContext<'_>,
) -> Result<NextResponder, LayerBuildError> {
    let mut diagnostics = Diagnostics::default();
    let changes = HeaderChanges::parse(options, &mut diagnostics);
    diagnostics.ensure_no_errors()?;
    Ok(Arc::new(ResponseHeadersLayer { changes, next }))
}

impl HeaderChanges {
    fn parse(raw: &Value, diagnostics: &mut Diagnostics) -> Self {
        let mut options = OptionReader::new(raw, diagnostics);
        let mut changes = Self::default();
        for text in options.strings("delete") {
            changes
                .delete
                .extend(parse_name(&mut options, "delete", &text));
        }
        for (old, new) in options.string_pairs("rename") {
            let [old, new] = [old, new].map(|it| parse_name(&mut options, "rename", &it));
            changes.rename.extend(old.zip(new));
        }
        changes.replace = parse_values(&mut options, "replace", &raw["replace"]);
        changes.add = parse_values(&mut options, "add", &raw["add"]);
        options.finish();
        changes
    }

    fn apply(&self, headers: &mut HeaderMap) {
        for name in self
            .delete
            .iter()
            .chain(self.replace.iter().map(|it| &it.0))
        {
            headers.remove(name);
        }
        for (name, values) in self.replace.iter().chain(&self.add) {
            for value in values {
                headers.append(name, value.clone());
            }
        }
        for (old, new) in &self.rename {
            if let Entry::Occupied(entry) = headers.entry(old) {
                let values: Vec<_> = entry.iter().cloned().collect();
                entry.remove();
                headers.remove(new);
                for value in values {
                    headers.append(new, value);
                }
            }
        }
    }
}

fn parse_name(options: &mut OptionReader<'_, '_>, key: &str, text: &str) -> Option<HeaderName> {
    let problem = match HeaderName::from_bytes(text.trim().as_bytes()) {
        Ok(name) if !FRAMING_HEADERS.contains(&name) => return Some(name),
        Ok(_) => "describes how a response is transferred, and cannot be changed",
        Err(_) => "is not a valid header name",
    };
    options.error(key, format!("{text:?} {problem}"));
    None
}

/// Parses an object that maps header names to lists of values. A single string counts as a list of one.
fn parse_values(
    options: &mut OptionReader<'_, '_>,
    key: &'static str,
    raw: &Value,
) -> HeaderValues {
    options.mark_known(key);
    if !raw.is_object() && !raw.is_null() {
        options.error(
            key,
            format!(r#"{key:?} must be an object such as {{"X-Name": ["value"]}}"#),
        );
    }
    let mut headers = Vec::new();
    for (name, listed) in raw.as_object().into_iter().flatten() {
        if name.starts_with(['@', '$', '_', '#']) {
            continue;
        }
        let items = listed
            .as_array()
            .map_or(std::slice::from_ref(listed), Vec::as_slice);
        let values = items
            .iter()
            .map(|it| HeaderValue::from_bytes(it.as_str()?.as_bytes()).ok());
        match values.collect() {
            Some(values) => headers.extend(parse_name(options, key, name).map(|it| (it, values))),
            None => options.error(
                key,
                format!("the values of {name:?} must be strings without line breaks"),
            ),
        }
    }
    headers
}

impl Responder for ResponseHeadersLayer {
    fn respond(&self, request: Box<ClientRequest>) -> BoxFuture<'_, Response<GatewayBody>> {
        let changed = self.next.respond(request).map(|mut response| {
            self.changes.apply(response.headers_mut());
            response
        });
        changed.boxed()
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_change_that_would_break_a_response_is_an_error() {
        for options in [
            json!({"delete": ["content-length"]}),
            json!({"rename": {"X-A": "Transfer-Encoding"}}),
            json!({"add": {"X-A": ["a\r\nX-B: b"]}}),
            json!({"add": {"X A": ["a"]}}),
            json!({"replace": {"X-A": [1]}}),
            json!({"replace": ["X-A"]}),
        ] {
            let mut diagnostics = Diagnostics::default();
            check(&options, &mut diagnostics);
            assert!(diagnostics.ensure_no_errors().is_err(), "{options}");
        }
    }
}
