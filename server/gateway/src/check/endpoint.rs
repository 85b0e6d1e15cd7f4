//! Parses and validates one endpoint of the document.

use krakend_routing::{METHODS, route_of_path};
use serde_json::Value;

use super::linter::{ConfigLinter, ConfigObject};
use super::paths::{EndpointPathProblem, path_problem};
use super::service::ServiceDefaults;
use super::severity_rules::FindingMessage;
use super::{
    access_checks, backend, client_limits, extra, response_filters, rule_inputs, token_rules,
    websocket,
};
use crate::config::AffectedGateways;
use crate::config::model::{
    AllowList, BackendEncoding, CATCH_ALL, EndpointConfig, OUTPUT_ENCODINGS, OutputEncoding,
};
use crate::config::schema::ENDPOINT;
use crate::features::{ConfigLevel, proxy};

/// Limit on `concurrent_calls`, the number of requests sent to each backend for one client request.
const MAX_CONCURRENT_CALLS: i64 = 1_000;
const RESERVED_SEGMENTS: [&str; 3] = ["__debug", "__echo", "__health"];

/// Parses one endpoint. Returns `None`, and records a finding, if its path is reserved or KrakenD skips its method.
pub fn read(
    linter: &mut ConfigLinter,
    object: &ConfigObject<'_>,
    inherited: &ServiceDefaults,
) -> Option<EndpointConfig> {
    linter.check_keys(object, &ENDPOINT);
    let extra = extra::read_endpoint_or_backend(linter, object, ConfigLevel::Endpoint);
    token_rules::check_endpoint(linter, object);
    access_checks::check_endpoint(linter, object, &extra);
    check_signer(linter, object);
    let method = read_method(linter, object);
    let is_routed = METHODS.contains(&method.as_str());
    let path = read_path(linter, object)?;
    client_limits::check_endpoint(linter, object, &path);
    match path_problem(&path, inherited.parameters_anywhere) {
        // The router never sees the path of a skipped endpoint.
        Some(EndpointPathProblem::Unroutable(_) | EndpointPathProblem::Suspicious(_))
            if !is_routed => {}
        Some(problem) => report_path(linter, object.nearest_pointer("endpoint"), &path, problem),
        None if is_routed => check_edition(linter, object, &path),
        None => {}
    }
    let timeout = linter
        .duration(object, "timeout")
        .unwrap_or(inherited.timeout);
    let output_encoding = read_output_encoding(linter, object, inherited);
    let concurrent_calls = read_concurrent_calls(linter, object);
    let mut endpoint = EndpointConfig {
        method,
        timeout,
        cache_ttl: linter
            .duration(object, "cache_ttl")
            .unwrap_or(inherited.cache_ttl),
        is_restricted: inherited.is_restricted
            || access_checks::is_restricted(&extra, ConfigLevel::Endpoint),
        is_closed: false,
        concurrent_calls,
        output_encoding,
        input_headers: read_allow_list(object, "input_headers"),
        input_query_strings: read_allow_list(object, "input_query_strings"),
        backends: Vec::new(),
        route: route_of_path(&path, inherited.parameters_anywhere),
        syntax: linter.syntax,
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
    check_query_names(linter, object);
    websocket::adapt_endpoint(linter, object, &mut endpoint);
    access_checks::forward_identity_headers(&mut endpoint);
    read_backends(linter, object, inherited, &mut endpoint);
    let mut backends = endpoint.backends.iter();
    endpoint.is_restricted |=
        backends.any(|backend| access_checks::is_restricted(&backend.extra, ConfigLevel::Backend));
    response_filters::check_endpoint(linter, object, &endpoint);
    rule_inputs::check(linter, object, &endpoint);
    for backend in object.objects("backend") {
        let scope = linter.scope.backend(&backend);
        linter.with_scope(scope, |linter| {
            rule_inputs::check(linter, &backend, &endpoint)
        });
    }
    is_routed.then_some(endpoint)
}

fn check_edition(linter: &mut ConfigLinter, object: &ConfigObject<'_>, path: &str) {
    let krakend_behavior = if path == CATCH_ALL {
        "is an ordinary path in KrakenD CE, and the catch-all in the Enterprise edition"
    } else if path.ends_with('*') {
        "ends in a wildcard, a feature of the Enterprise edition of KrakenD: KrakenD CE exits at startup"
    } else {
        return;
    };
    let message = FindingMessage::with_subject(
        krakend_behavior,
        format!("the path {path} {krakend_behavior}"),
    );
    linter.needs_embedded("bad-path", object.nearest_pointer("endpoint"), message);
}

/// KrakenD's token signer replaces the endpoint's handler, together with the layers that wrap that.
fn check_signer(linter: &mut ConfigLinter, object: &ConfigObject<'_>) {
    if response_filters::namespace(object, "auth/signer").is_none() {
        return;
    }
    for name in ["qos/ratelimit/router", "modifier/lua-endpoint"] {
        if let Some((pointer, _)) = response_filters::namespace(object, name) {
            let message = format!("KrakenD skips {name:?} in an endpoint with \"auth/signer\"");
            linter.report_no_effect(AffectedGateways::Krakend, "ignored-key", pointer, message);
        }
    }
}

fn check_query_names(linter: &mut ConfigLinter, object: &ConfigObject<'_>) {
    for entry in object.strings("input_query_strings") {
        if let Some(name) = entry
            .strip_prefix('{')
            .and_then(|rest| rest.strip_suffix('}'))
        {
            let message = format!(
                "{entry:?} does not forward the parameter {name:?}; write its name without braces"
            );
            linter.warn(
                "unsupported-value",
                object.pointer_to("input_query_strings"),
                message,
            );
        }
    }
}

fn read_concurrent_calls(linter: &mut ConfigLinter, object: &ConfigObject<'_>) -> usize {
    let calls = object.integer("concurrent_calls").unwrap_or(1);
    if calls > MAX_CONCURRENT_CALLS {
        let message = format!(
            "concurrent_calls {calls} exceeds the embedded gateway's limit; set it to {MAX_CONCURRENT_CALLS} or less"
        );
        let message = FindingMessage::with_subject("concurrent_calls", message);
        linter.unsupported(
            "unsupported-value",
            object.pointer_to("concurrent_calls"),
            message,
        );
    }
    usize::try_from(calls.clamp(1, MAX_CONCURRENT_CALLS)).unwrap_or(1)
}

fn read_path(linter: &mut ConfigLinter, object: &ConfigObject<'_>) -> Option<String> {
    let path = object.string("endpoint").unwrap_or_default();
    let pointer = object.nearest_pointer("endpoint");
    if path.is_empty() && object.map.get("endpoint").is_none_or(Value::is_string) {
        let message =
            "the endpoint has no path, so KrakenD serves it at /; add \"endpoint\": \"/some/path\"";
        linter.warn_at_value("missing-path", pointer.clone(), message);
    }
    let path = format!("/{}", path.strip_prefix('/').unwrap_or(&path));
    if let Some(reserved) = path
        .split('/')
        .find(|segment| RESERVED_SEGMENTS.contains(segment))
    {
        let message = format!(
            "{path} is reserved: KrakenD keeps /{reserved} for itself; choose another path"
        );
        linter.error("reserved-path", pointer, message);
        return None;
    }
    Some(path)
}

fn report_path(
    linter: &mut ConfigLinter,
    pointer: String,
    path: &str,
    problem: EndpointPathProblem,
) {
    let message = |reason: String| format!("the path {path} {reason}");
    match problem {
        EndpointPathProblem::Rejected(reason) => linter.error("bad-path", pointer, message(reason)),
        EndpointPathProblem::Unroutable(reason) => {
            linter.unsupported_or_warn("bad-path", pointer, message(reason))
        }
        EndpointPathProblem::Suspicious(reason) => {
            linter.warn("bad-path", pointer, message(reason))
        }
    }
}

fn read_method(linter: &mut ConfigLinter, object: &ConfigObject<'_>) -> String {
    let raw = object.non_empty_string("method");
    let method = raw.unwrap_or_else(|| "GET".to_owned()).to_uppercase();
    if !METHODS.contains(&method.as_str()) {
        let message = format!(
            "{method:?} is not a valid endpoint method, so KrakenD skips this endpoint; use one of {}",
            METHODS.join(", ")
        );
        linter.warn_at_value("bad-method", object.pointer_to("method"), message);
    }
    method
}

fn read_output_encoding(
    linter: &mut ConfigLinter,
    object: &ConfigObject<'_>,
    inherited: &ServiceDefaults,
) -> OutputEncoding {
    let own = object.non_empty_string("output_encoding");
    let name = own
        .or_else(|| inherited.output_encoding.clone())
        .unwrap_or_else(|| "json".to_owned());
    if let Some(encoding) = output_encoding(&name) {
        return encoding;
    }
    let known = OUTPUT_ENCODINGS.map(|(name, _)| name);
    let pointer = object.nearest_pointer("output_encoding");
    warn_unknown_encoding(linter, "output_encoding", &name, pointer, &known);
    // An unknown output encoding falls back to the encoding of the only backend, if that is also a valid output encoding.
    let only = match object.array("backend") {
        [only] => only.get("encoding").and_then(Value::as_str),
        _ => None,
    };
    let only = only.and_then(output_encoding);
    only.unwrap_or(OutputEncoding::Json)
}

fn output_encoding(name: &str) -> Option<OutputEncoding> {
    let found = OUTPUT_ENCODINGS.iter().find(|(known, _)| *known == name);
    found.map(|(_, encoding)| *encoding)
}

/// Warns about an encoding that KrakenD does not know and replaces with a default.
pub fn warn_unknown_encoding(
    linter: &mut ConfigLinter,
    key: &'static str,
    name: &str,
    pointer: String,
    known: &[&'static str],
) {
    // `fast-json` is an Enterprise encoding that produces the same responses as `json`.
    if name == "fast-json" {
        return;
    }
    let advice = match linter.did_you_mean(key, name, known.iter().copied()) {
        Some(suggestion) => format!("did you mean {suggestion:?}?"),
        None => format!("use one of {}", known.join(", ")),
    };
    let message = format!("{key} {name:?} is unknown, so KrakenD treats it as \"json\"; {advice}");
    linter.warn("unsupported-value", pointer, message);
}

fn read_backends(
    linter: &mut ConfigLinter,
    object: &ConfigObject<'_>,
    inherited: &ServiceDefaults,
    endpoint: &mut EndpointConfig,
) {
    let items = object.array("backend");
    if items.is_empty() {
        let absent = |value: &Value| value.is_array() || value.is_null();
        if object.map.get("backend").is_none_or(absent) {
            let message = format!(
                "{} {} has no backend; give it at least one",
                endpoint.method, endpoint.endpoint
            );
            linter.error("no-backend", object.nearest_pointer("backend"), message);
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
        linter.error(
            "no-op-with-several-backends",
            object.pointer_to("backend"),
            message,
        );
    }
    for inner in object.objects("backend") {
        let scope = linter.scope.backend(&inner);
        let backend = linter.with_scope(scope, |linter| {
            backend::read(linter, &inner, endpoint, inherited)
        });
        let passes_through = endpoint.output_encoding == OutputEncoding::NoOp;
        let is_sequential = proxy::ProxyOptions::for_endpoint(endpoint).is_sequential;
        if backend.encoding == BackendEncoding::NoOp && !passes_through && !is_sequential {
            let message = "a no-op backend in an endpoint that is not no-op always answers {}; \
                           set the endpoint's output_encoding to no-op, or the backend's encoding to json";
            linter.warn_at_value("no-op-mismatch", inner.nearest_pointer("encoding"), message);
        }
        let needs_text = endpoint.output_encoding == OutputEncoding::String && items.len() == 1;
        let may_add_content = !backend.mapping.is_empty() || inner.object("extra_config").is_some();
        if needs_text && backend.encoding == BackendEncoding::Json && !may_add_content {
            let message = "the string output sends only the field \"content\", so a JSON response becomes empty; \
                           set the backend's encoding to string, or the endpoint's output_encoding to json";
            linter.warn(
                "unsupported-value",
                object.nearest_pointer("output_encoding"),
                message.to_owned(),
            );
        }
        endpoint.backends.push(backend);
    }
    let mut backends = endpoint.backends.iter();
    if backends.len() > 0 && backends.all(|it| proxy::shadow(it).is_some()) {
        let message = format!(
            "all backends of {} {} are shadows, so KrakenD always answers 500; add a regular backend",
            endpoint.method, endpoint.endpoint
        );
        linter.warn_at_value("no-backend", object.pointer_to("backend"), message);
    }
}

/// Reads an allow-list, in which `*` means all.
pub fn read_allow_list(object: &ConfigObject<'_>, key: &str) -> AllowList {
    let names = object.strings(key);
    if names.is_empty() {
        AllowList::Unset
    } else if names.iter().any(|name| name == "*") {
        AllowList::All
    } else {
        AllowList::Only(names)
    }
}
