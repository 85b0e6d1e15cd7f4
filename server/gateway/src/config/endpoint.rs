//! One endpoint of the document.

use serde_json::Value;

use super::judge::Message;
use super::levels::ENDPOINT;
use super::model::{AllowList, CATCH_ALL, Encoding, Endpoint, OutputEncoding};
use super::paths::{Flaw, flaw};
use super::service::Inherited;
use super::walk::{Object, Walk};
use super::{backend, extra, response_filters, routes, token_rules, websocket};
use crate::layers::{Level, proxy};

pub const METHODS: [&str; 5] = ["GET", "POST", "PUT", "PATCH", "DELETE"];
const ENCODINGS: [(&str, OutputEncoding); 7] = [
    ("json", OutputEncoding::Json),
    ("json-collection", OutputEncoding::JsonCollection),
    ("string", OutputEncoding::String),
    ("xml", OutputEncoding::Xml),
    ("yaml", OutputEncoding::Yaml),
    ("negotiate", OutputEncoding::Negotiate),
    ("no-op", OutputEncoding::NoOp),
];
/// Each request of a client becomes so many for each backend.
const MAX_CONCURRENT_CALLS: i64 = 1_000;
const RESERVED: [&str; 3] = ["__debug", "__echo", "__health"];

/// Reads one endpoint. `None` when its path is reserved, or KrakenD skips its method; the walk then holds the finding.
pub fn read(walk: &mut Walk, object: &Object<'_>, inherited: &Inherited) -> Option<Endpoint> {
    walk.check_keys(object, &ENDPOINT);
    let extra = extra::read_inner(walk, object, Level::Endpoint);
    token_rules::check_endpoint(walk, object);
    let method = read_method(walk, object);
    let is_routed = METHODS.contains(&method.as_str());
    let path = read_path(walk, object)?;
    match flaw(&path, inherited.parameters_anywhere) {
        // The router never sees the path of a skipped endpoint.
        Some(Flaw::Unroutable(_) | Flaw::Odd(_)) if !is_routed => {}
        Some(flaw) => report_path(walk, object.near("endpoint"), &path, flaw),
        None if is_routed => check_edition(walk, object, &path),
        None => {}
    }
    let timeout = walk
        .duration(object, "timeout")
        .unwrap_or(inherited.timeout);
    let output_encoding = read_output_encoding(walk, object, inherited);
    let concurrent_calls = read_concurrent_calls(walk, object);
    let mut endpoint = Endpoint {
        method,
        timeout,
        cache_ttl: walk
            .duration(object, "cache_ttl")
            .unwrap_or(inherited.cache_ttl),
        concurrent_calls,
        output_encoding,
        input_headers: read_allow_list(object, "input_headers"),
        input_query_strings: read_allow_list(object, "input_query_strings"),
        backends: Vec::new(),
        route: routes::route(&path, inherited.parameters_anywhere),
        syntax: walk.syntax,
        endpoint: path,
        extra,
    };
    if endpoint.is_catch_all() {
        endpoint.output_encoding = OutputEncoding::NoOp;
        for list in [
            &mut endpoint.input_headers,
            &mut endpoint.input_query_strings,
        ] {
            if *list == AllowList::Unset {
                *list = AllowList::All;
            }
        }
    }
    websocket::adapt_endpoint(walk, object, &mut endpoint);
    read_backends(walk, object, inherited, &mut endpoint);
    response_filters::check_endpoint(walk, object, &endpoint);
    is_routed.then_some(endpoint)
}

fn check_edition(walk: &mut Walk, object: &Object<'_>, path: &str) {
    let in_krakend = if path == CATCH_ALL {
        "is an ordinary path in KrakenD CE, and the catch-all in the Enterprise edition"
    } else if path.ends_with('*') {
        "ends in a wildcard, a feature of the Enterprise edition of KrakenD: KrakenD CE exits at startup"
    } else {
        return;
    };
    let message = Message::about(in_krakend, format!("the path {path} {in_krakend}"));
    walk.needs_embedded("bad-path", object.near("endpoint"), message);
}

fn read_concurrent_calls(walk: &mut Walk, object: &Object<'_>) -> usize {
    let calls = object.integer("concurrent_calls").unwrap_or(1);
    if calls > MAX_CONCURRENT_CALLS {
        let message = format!(
            "concurrent_calls {calls} exceeds the embedded gateway's limit; set it to {MAX_CONCURRENT_CALLS} or less"
        );
        let message = Message::about("concurrent_calls", message);
        walk.unsupported("unsupported-value", object.to("concurrent_calls"), message);
    }
    usize::try_from(calls.clamp(1, MAX_CONCURRENT_CALLS)).unwrap_or(1)
}

fn read_path(walk: &mut Walk, object: &Object<'_>) -> Option<String> {
    let path = object.string("endpoint").unwrap_or_default();
    let pointer = object.near("endpoint");
    if path.is_empty() && object.map.get("endpoint").is_none_or(Value::is_string) {
        let message =
            "the endpoint has no path, so KrakenD serves it at /; add \"endpoint\": \"/some/path\"";
        walk.warn_at_value("missing-path", pointer.clone(), message);
    }
    let path = format!("/{}", path.strip_prefix('/').unwrap_or(&path));
    if let Some(reserved) = path.split('/').find(|segment| RESERVED.contains(segment)) {
        let message = format!(
            "{path} is reserved: KrakenD keeps /{reserved} for itself; choose another path"
        );
        walk.error("reserved-path", pointer, message);
        return None;
    }
    Some(path)
}

fn report_path(walk: &mut Walk, pointer: String, path: &str, flaw: Flaw) {
    let message = |why: String| format!("the path {path} {why}");
    match flaw {
        Flaw::Refused(why) => walk.error("bad-path", pointer, message(why)),
        Flaw::Unroutable(why) => walk.doubtful("bad-path", pointer, message(why)),
        Flaw::Odd(why) => walk.warn("bad-path", pointer, message(why)),
    }
}

fn read_method(walk: &mut Walk, object: &Object<'_>) -> String {
    let written = object.text("method");
    let method = written.unwrap_or_else(|| "GET".to_owned()).to_uppercase();
    if !METHODS.contains(&method.as_str()) {
        let message = format!(
            "{method:?} is not a valid endpoint method, so KrakenD skips this endpoint; use one of {}",
            METHODS.join(", ")
        );
        walk.warn_at_value("bad-method", object.to("method"), message);
    }
    method
}

fn read_output_encoding(
    walk: &mut Walk,
    object: &Object<'_>,
    inherited: &Inherited,
) -> OutputEncoding {
    let own = object.text("output_encoding");
    let name = own
        .or_else(|| inherited.output_encoding.clone())
        .unwrap_or_else(|| "json".to_owned());
    if let Some(encoding) = output_encoding(&name) {
        return encoding;
    }
    let known = ENCODINGS.map(|(name, _)| name);
    let pointer = object.near("output_encoding");
    judge_encoding(walk, ("output_encoding", &name), pointer, &known);
    // An unknown one is that of the only backend, as far as clients can be written that way.
    let only = match object.array("backend") {
        [only] => only.get("encoding").and_then(Value::as_str),
        _ => None,
    };
    let only = only.and_then(output_encoding);
    only.unwrap_or(OutputEncoding::Json)
}

fn output_encoding(name: &str) -> Option<OutputEncoding> {
    let found = ENCODINGS.iter().find(|(known, _)| *known == name);
    found.map(|(_, encoding)| *encoding)
}

/// Tells of an encoding that KrakenD does not have, and replaces.
pub fn judge_encoding(
    walk: &mut Walk,
    (key, name): (&'static str, &str),
    pointer: String,
    known: &[&'static str],
) {
    // The Enterprise edition's own way to the same answers.
    if name == "fast-json" {
        return;
    }
    let advice = match walk.did_you_mean((key, name), known.iter().copied()) {
        Some(near) => format!("did you mean {near:?}?"),
        None => format!("use one of {}", known.join(", ")),
    };
    let message = format!("{key} {name:?} is unknown, so KrakenD treats it as \"json\"; {advice}");
    walk.warn("unsupported-value", pointer, message);
}

fn read_backends(
    walk: &mut Walk,
    object: &Object<'_>,
    inherited: &Inherited,
    endpoint: &mut Endpoint,
) {
    let items = object.array("backend");
    if items.is_empty() {
        let absent = |value: &Value| value.is_array() || value.is_null();
        if object.map.get("backend").is_none_or(absent) {
            let message = format!(
                "{} {} has no backend; give it at least one",
                endpoint.method, endpoint.endpoint
            );
            walk.error("no-backend", object.near("backend"), message);
        }
        return;
    }
    if endpoint.output_encoding == OutputEncoding::NoOp && items.len() > 1 {
        let message = format!(
            "{} {} is no-op and has {} backends; no-op passes one answer through, so keep one backend or use json",
            endpoint.method,
            endpoint.endpoint,
            items.len()
        );
        walk.error("no-op-with-several-backends", object.to("backend"), message);
    }
    for inner in object.objects("backend") {
        let scope = walk.scope.backend(&inner);
        let backend = walk.within(scope, |walk| {
            backend::read(walk, &inner, endpoint, inherited)
        });
        let passes_through = endpoint.output_encoding == OutputEncoding::NoOp;
        let is_sequential = proxy::Options::of(endpoint).is_sequential;
        if backend.encoding == Encoding::NoOp && !passes_through && !is_sequential {
            let message = "a no-op backend in an endpoint that is not no-op always answers {}; \
                           set the endpoint's output_encoding to no-op, or the backend's encoding to json";
            walk.warn_at_value("no-op-mismatch", inner.near("encoding"), message);
        }
        endpoint.backends.push(backend);
    }
    let mut backends = endpoint.backends.iter();
    if backends.len() > 0 && backends.all(|it| proxy::shadow(it).is_some()) {
        let message = format!(
            "all backends of {} {} are shadows, so KrakenD always answers 500; add a regular backend",
            endpoint.method, endpoint.endpoint
        );
        walk.warn_at_value("no-backend", object.to("backend"), message);
    }
}

/// Reads an allow-list, in which `*` means all.
pub fn read_allow_list(object: &Object<'_>, key: &str) -> AllowList {
    let names = object.strings(key);
    if names.is_empty() {
        AllowList::Unset
    } else if names.iter().any(|name| name == "*") {
        AllowList::All
    } else {
        AllowList::Only(names)
    }
}
