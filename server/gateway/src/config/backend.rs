//! One backend of an endpoint.

use super::endpoint::judge_encoding;
use super::extra;
use super::levels::BACKEND;
use super::model::{AllowList, Backend, Discovery, Encoding, Endpoint, OutputEncoding};
use super::paths::{UrlPattern, clean_host, is_address, is_meant, is_sequential, parameters};
use super::response_filters;
use super::service::Inherited;
use super::token_rules;
use super::unfilled::variable_in;
use super::walk::{Object, Walk};
use super::websocket;
use crate::layers::{Level, proxy_sequential};

const ENCODINGS: [&str; 6] = ["json", "safejson", "string", "xml", "rss", "no-op"];
const NO_ADDRESS: &str = "is not a valid address; write it as \"http://name:port\" without a path";
/// Ways of a real KrakenD to find hosts.
const DISCOVERIES: [&str; 2] = ["static", "dns"];

/// Reads one backend. What is wrong with it is in the walk.
pub fn read(
    walk: &mut Walk,
    object: &Object<'_>,
    endpoint: &Endpoint,
    inherited: &Inherited,
) -> Backend {
    walk.check_keys(object, &BACKEND);
    let extra = extra::read_inner(walk, object, Level::Backend);
    token_rules::check_backend(walk, object);
    if endpoint.output_encoding == OutputEncoding::NoOp {
        response_filters::check_no_op_backend(walk, object);
    } else {
        response_filters::check_precedence(walk, object);
    }
    let discovery = read_discovery(walk, object, inherited);
    let method = object.text("method");
    let forwards_method = method.is_none() && endpoint.is_catch_all();
    let method = method.map_or_else(|| endpoint.method.clone(), |method| method.to_uppercase());
    let invalid = format!("{method:?} is not a valid backend method");
    if method == "CONNECT" {
        walk.strict(
            "bad-method",
            object.near("method"),
            format!("{invalid}; use one such as GET or POST"),
        );
    } else if http::Method::from_bytes(method.as_bytes()).is_err() {
        let message = format!("{invalid}, so every request fails; use one such as GET or POST");
        walk.warn_at_value("bad-method", object.near("method"), message);
    }
    let is_websocket = websocket::is_direct(endpoint);
    let mut backend = Backend {
        url_pattern: read_url_pattern(walk, object, endpoint, inherited),
        hosts: match &discovery {
            Some(_) => Vec::new(),
            None => read_own_hosts(walk, object, inherited, is_websocket),
        },
        discovery,
        method,
        forwards_method,
        encoding: read_encoding(walk, object, endpoint),
        is_collection: object.boolean("is_collection"),
        target: object.string("target").unwrap_or_default(),
        allow: object.strings("allow"),
        deny: object.strings("deny"),
        mapping: read_mapping(object),
        group: object.string("group").unwrap_or_default(),
        input_headers: read_narrower(walk, object, "input_headers"),
        input_query_strings: read_narrower(walk, object, "input_query_strings"),
        extra,
    };
    if is_websocket {
        websocket::adapt_backend(&mut backend);
    }
    backend
}

/// What a backend gets of that which its endpoint lets through.
fn read_narrower(walk: &mut Walk, object: &Object<'_>, key: &str) -> AllowList {
    let names = object.strings(key);
    if names.iter().any(|name| name == "*") {
        let message = format!(
            "\"*\" is not a wildcard in a backend's {key}, so KrakenD forwards nothing for it; omit {key} here to forward whatever the endpoint allows"
        );
        walk.warn("no-wildcard", object.to(key), message);
    }
    match names.is_empty() {
        true => AllowList::Unset,
        false => AllowList::Only(names),
    }
}

fn read_discovery(
    walk: &mut Walk,
    object: &Object<'_>,
    inherited: &Inherited,
) -> Option<Discovery> {
    let sd = object.text("sd").filter(|sd| sd != "static")?;
    if !DISCOVERIES.contains(&sd.as_str()) {
        let advice = walk.did_you_mean(("sd", &sd), DISCOVERIES.into_iter());
        let advice = advice.unwrap_or("static");
        let message = format!(
            "sd {sd:?} is unknown, so KrakenD treats it as \"static\"; did you mean {advice:?}?"
        );
        walk.warn("unsupported-value", object.to("sd"), message);
        return None;
    }
    let own = object.strings("host");
    let sanitized = own.is_empty() || !object.boolean("disable_host_sanitize");
    let name = own.first().or(inherited.hosts.first());
    if name.is_none() {
        let message = "KrakenD does not start with \"sd\": \"dns\" and no host; name the service in \"host\", and add \"disable_host_sanitize\": true";
        walk.strict("no-host", object.near("host"), message);
    } else if sanitized {
        let message = "every request fails: with \"sd\": \"dns\" KrakenD puts http:// in front of the name it looks up, so the lookup fails; put the name in the backend's own \"host\", and add \"disable_host_sanitize\": true";
        walk.warn("bad-host", object.near("host"), message);
    }
    Some(Discovery {
        name: name.cloned().unwrap_or_default(),
        scheme: object
            .text("sd_scheme")
            .unwrap_or_else(|| "http".to_owned()),
        renewed_every: inherited.dns_cache_ttl,
    })
}

fn read_url_pattern(
    walk: &mut Walk,
    object: &Object<'_>,
    endpoint: &Endpoint,
    inherited: &Inherited,
) -> String {
    let written = object.string("url_pattern").unwrap_or_default();
    let pattern = format!("/{}", written.strip_prefix('/').unwrap_or(&written));
    let compiled = UrlPattern::compile(&pattern);
    let known = parameters(&endpoint.endpoint, inherited.parameters_anywhere);
    for name in compiled.parameters() {
        if name.starts_with("JWT.") {
            if endpoint.extra.get("auth/validator").is_none() {
                let message = format!(
                    "{{{name}}} in url_pattern {pattern} is a token claim, but the endpoint validates no token; add \"auth/validator\" to its extra_config"
                );
                walk.warn_at_value("unfilled-parameter", object.to("url_pattern"), message);
            }
        } else if is_sequential(name) {
            if !proxy_sequential::fills(endpoint, name) {
                let message = format!(
                    "nothing fills {{{name}}} in url_pattern {pattern}, so KrakenD sends the braces literally; name an earlier backend, and add \"proxy\": {{\"sequential\": true}} to the endpoint's extra_config"
                );
                walk.warn_at_value("unfilled-parameter", object.to("url_pattern"), message);
            }
        } else if !known.contains(&name) {
            let message = format!(
                "url_pattern {pattern} uses {{{name}}}, which the endpoint {} does not define; correct the name or add /{{{name}}} to the endpoint",
                endpoint.endpoint
            );
            walk.error("undefined-parameter", object.to("url_pattern"), message);
        }
    }
    if !compiled.is_valid() {
        let message = format!(
            "url_pattern {pattern} is not a valid URL path; encode spaces and special characters as %XX"
        );
        walk.warn_at_value("bad-path", object.to("url_pattern"), message);
    }
    pattern
}

fn read_own_hosts(
    walk: &mut Walk,
    object: &Object<'_>,
    inherited: &Inherited,
    is_websocket: bool,
) -> Vec<String> {
    if !object.array("host").is_empty() {
        return match object.boolean("disable_host_sanitize") {
            true => read_verbatim_hosts(walk, object, is_websocket),
            false => read_hosts(walk, object),
        };
    }
    if inherited.hosts.is_empty() {
        let message = "every request fails: the backend has no host, and the service has none to inherit; add \"host\": [\"http://address:port\"]";
        walk.warn("no-host", object.near("host"), message);
    }
    inherited.hosts.clone()
}

/// Reads a `host` list, of the service or a backend, as KrakenD cleans it. Whatever KrakenD starts with is asked.
pub fn read_hosts(walk: &mut Walk, object: &Object<'_>) -> Vec<String> {
    let mut hosts = Vec::new();
    for (index, written) in object.strings("host").into_iter().enumerate() {
        let pointer = format!("{}/{index}", object.to("host"));
        let variable = variable_in(&written);
        let Some(host) = clean_host(&written) else {
            let why = match variable {
                Some(variable) => format!("has {}", variable.message()),
                None if written.starts_with("ws://") || written.starts_with("wss://") => "needs \"disable_host_sanitize\": true in its backend".to_owned(),
                None if has_short_port(&written) => "has a one-digit port, which KrakenD refuses; use another, or add \"disable_host_sanitize\": true to the backend".to_owned(),
                None => NO_ADDRESS.to_owned(),
            };
            walk.error("bad-host", pointer, format!("the host {written:?} {why}"));
            continue;
        };
        if !is_meant(&written, &host) {
            let message = match variable {
                Some(variable) => format!(
                    "requests go to {host:?}: the host {written:?} has {}",
                    variable.message()
                ),
                None => format!(
                    "KrakenD reads the host {written:?} as {host:?}, which is unreachable or unintended; write it as \"http://name:port\" without a path"
                ),
            };
            walk.warn("bad-host", pointer, message);
        }
        hosts.push(host);
    }
    hosts
}

fn read_verbatim_hosts(walk: &mut Walk, object: &Object<'_>, is_websocket: bool) -> Vec<String> {
    let mut hosts = object.strings("host");
    if is_websocket {
        hosts.iter_mut().for_each(websocket::use_http_scheme);
    }
    for (index, written) in hosts.iter().enumerate() {
        let variable = variable_in(written);
        // Other backends than HTTP servers name theirs otherwise, such as amqp://…
        let is_other = walk.is_lenient() && variable.is_none() && written.contains("://");
        if is_address(written) || is_other {
            continue;
        }
        let why = match variable {
            Some(variable) => format!("has {}", variable.message()),
            None => NO_ADDRESS.to_owned(),
        };
        let pointer = format!("{}/{index}", object.to("host"));
        let message = format!("every request to it fails: the host {written:?} {why}");
        walk.warn("bad-host", pointer, message);
    }
    hosts
}

/// Whether one digit more would make a refused host a good one.
fn has_short_port(refused: &str) -> bool {
    let longer = format!("{}0", refused.trim_end_matches('/'));
    refused.contains(':') && clean_host(&longer).is_some_and(|host| is_meant(&longer, &host))
}

fn read_encoding(walk: &mut Walk, object: &Object<'_>, endpoint: &Endpoint) -> Encoding {
    let name = object.string("encoding").unwrap_or_default().to_lowercase();
    if endpoint.output_encoding == OutputEncoding::NoOp {
        return Encoding::NoOp;
    }
    match name.as_str() {
        "" | "json" => Encoding::Json,
        "safejson" => Encoding::SafeJson,
        "string" => Encoding::String,
        "xml" => Encoding::Xml,
        "rss" => Encoding::Rss,
        "no-op" => Encoding::NoOp,
        _ => {
            judge_encoding(walk, ("encoding", &name), object.to("encoding"), &ENCODINGS);
            Encoding::Json
        }
    }
}

fn read_mapping(object: &Object<'_>) -> Vec<(String, String)> {
    let Some(mapping) = object.object("mapping") else {
        return Vec::new();
    };
    let renames = mapping.map.iter().filter_map(|(from, to)| {
        // Only the first part of a dotted new name counts, as with KrakenD.
        let to = to.as_str()?.split('.').next().unwrap_or_default();
        Some((from.clone(), to.to_owned()))
    });
    renames.collect()
}
