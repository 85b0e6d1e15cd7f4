//! Parses and validates one backend of an endpoint.

use krakend_routing::parameters;

use super::endpoint::warn_unknown_encoding;
use super::linter::{ConfigLinter, ConfigObject};
use super::paths::{has_valid_port, is_http_url, is_intended_host, is_sequential, sanitize_host};
use super::service::ServiceDefaults;
use super::unfilled::variable_in;
use super::{access_checks, extra, response_filters, token_rules, websocket};
use crate::config::UrlPattern;
use crate::config::model::{
    AllowList, BACKEND_ENCODINGS, BackendConfig, BackendEncoding, DnsDiscovery, EndpointConfig,
    OutputEncoding,
};
use crate::config::schema::BACKEND;
use crate::config::{AffectedGateways, UrlPatternPart};
use crate::features::ConfigLevel;
use crate::features::proxy::sequential;

const INVALID_ADDRESS_MESSAGE: &str =
    "is not a valid address; write it as \"http://name:port\" without a path";
/// The service discovery modes (`sd`) that a real KrakenD supports.
const DISCOVERY_MODES: [&str; 2] = ["static", "dns"];

/// Parses one backend, and records any findings in `linter`.
pub fn read(
    linter: &mut ConfigLinter,
    object: &ConfigObject<'_>,
    endpoint: &EndpointConfig,
    inherited: &ServiceDefaults,
) -> BackendConfig {
    linter.check_keys(object, &BACKEND);
    let extra = extra::read_endpoint_or_backend(linter, object, ConfigLevel::Backend);
    token_rules::check_backend(linter, object);
    if endpoint.output_encoding == OutputEncoding::NoOp {
        response_filters::check_no_op_backend(linter, object);
    } else {
        response_filters::check_precedence(linter, object);
        response_filters::check_string_backend(linter, object);
    }
    let discovery = read_discovery(linter, object, inherited);
    let method = object.non_empty_string("method");
    let forwards_method = method.is_none() && endpoint.is_catch_all();
    let method = method.map_or_else(|| endpoint.method.clone(), |method| method.to_uppercase());
    let invalid = format!("{method:?} is not a valid backend method");
    if method == "CONNECT" {
        linter.error_if_embedded(
            "bad-method",
            object.nearest_pointer("method"),
            format!("{invalid}; use one such as GET or POST"),
        );
    } else if http::Method::from_bytes(method.as_bytes()).is_err() {
        let message = format!("{invalid}, so every request fails; use one such as GET or POST");
        let pointer = object.nearest_pointer("method");
        linter.findings.mark_failing_setting(pointer.clone());
        linter.warn_at_value("bad-method", pointer, message);
    }
    let is_websocket = websocket::is_direct(endpoint);
    let mut backend = BackendConfig {
        url_pattern: read_url_pattern(linter, object, endpoint, inherited),
        hosts: match &discovery {
            Some(_) => Vec::new(),
            None => read_own_hosts(linter, object, inherited, is_websocket),
        },
        discovery,
        method,
        forwards_method,
        encoding: read_encoding(linter, object, endpoint),
        is_collection: object.boolean("is_collection"),
        target: object.string("target").unwrap_or_default(),
        allow: object.strings("allow"),
        deny: object.strings("deny"),
        mapping: read_mapping(object),
        group: object.string("group").unwrap_or_default(),
        input_headers: read_backend_allow_list(linter, object, "input_headers"),
        input_query_strings: read_backend_allow_list(linter, object, "input_query_strings"),
        extra,
    };
    if is_websocket {
        websocket::adapt_backend(&mut backend);
    }
    access_checks::allow_identity_headers(endpoint, &mut backend);
    backend
}

/// Reads a backend's allow-list, which further restricts the headers or query strings that its endpoint forwards.
fn read_backend_allow_list(
    linter: &mut ConfigLinter,
    object: &ConfigObject<'_>,
    key: &str,
) -> AllowList {
    let names = object.strings(key);
    if names.iter().any(|name| name == "*") {
        let message = format!(
            "\"*\" is not a wildcard in a backend's {key}, so KrakenD forwards nothing for it; omit {key} here to forward whatever the endpoint allows"
        );
        linter.warn("no-wildcard", object.pointer_to(key), message);
    }
    if names.is_empty() {
        AllowList::Unset
    } else {
        AllowList::Only(names)
    }
}

fn read_discovery(
    linter: &mut ConfigLinter,
    object: &ConfigObject<'_>,
    inherited: &ServiceDefaults,
) -> Option<DnsDiscovery> {
    let sd = object.non_empty_string("sd").filter(|sd| sd != "static")?;
    if !DISCOVERY_MODES.contains(&sd.as_str()) {
        let suggestion = linter.did_you_mean("sd", &sd, DISCOVERY_MODES.into_iter());
        let suggestion = suggestion.unwrap_or("static");
        let message = format!(
            "sd {sd:?} is unknown, so KrakenD treats it as \"static\"; did you mean {suggestion:?}?"
        );
        linter.warn("unsupported-value", object.pointer_to("sd"), message);
        return None;
    }
    let own_hosts = object.strings("host");
    let sanitized = own_hosts.is_empty() || !object.boolean("disable_host_sanitize");
    let name = own_hosts.first().or(inherited.hosts.first());
    if name.is_none() {
        let message = "KrakenD does not start with \"sd\": \"dns\" and no host; name the service in \"host\", and add \"disable_host_sanitize\": true";
        linter.error_if_embedded("no-host", object.nearest_pointer("host"), message);
    } else if sanitized {
        let message = "every request fails: with \"sd\": \"dns\" KrakenD puts http:// in front of the name it looks up, so the lookup fails; put the name in the backend's own \"host\", and add \"disable_host_sanitize\": true";
        linter.warn_of_failure("bad-host", object.nearest_pointer("host"), message.into());
    }
    Some(DnsDiscovery {
        name: name.cloned().unwrap_or_default(),
        scheme: object
            .non_empty_string("sd_scheme")
            .unwrap_or_else(|| "http".to_owned()),
        refresh_interval: inherited.dns_cache_ttl,
    })
}

/// The proxy in front of a KrakenD checks a client's parameters, but cannot see these.
fn check_unseen_parameters(
    linter: &mut ConfigLinter,
    object: &ConfigObject<'_>,
    pattern: &UrlPattern,
) {
    let is_from_response = |name: &str| {
        let rest = name.strip_prefix("resp");
        rest.is_some_and(|rest| rest.starts_with(|first: char| first.is_ascii_digit()))
    };
    let unseen = pattern.parts.iter().find_map(|part| match part {
        UrlPatternPart::Path(name) if name.starts_with("JWT.") || is_from_response(name) => {
            Some(name)
        }
        _ => None,
    });
    if let Some(name) = unseen {
        let message = format!(
            "KrakenD before 3.0.8 lets a `..` in {{{name}}} lead to any other path of the backend"
        );
        let pointer = object.pointer_to("url_pattern");
        linter.report_no_effect(AffectedGateways::OldKrakend, "bad-path", pointer, message);
    }
}

fn read_url_pattern(
    linter: &mut ConfigLinter,
    object: &ConfigObject<'_>,
    endpoint: &EndpointConfig,
    inherited: &ServiceDefaults,
) -> String {
    let raw = object.string("url_pattern").unwrap_or_default();
    let pattern = format!("/{}", raw.strip_prefix('/').unwrap_or(&raw));
    let compiled = UrlPattern::compile(&pattern);
    let known = parameters(&endpoint.endpoint, inherited.parameters_anywhere);
    check_unseen_parameters(linter, object, &compiled);
    for name in compiled.parameters() {
        if name.starts_with("JWT.") {
            if endpoint.extra.get("auth/validator").is_none() {
                let message = format!(
                    "{{{name}}} in url_pattern {pattern} is a token claim, but the endpoint validates no token; add \"auth/validator\" to its extra_config"
                );
                linter.warn_at_value(
                    "unfilled-parameter",
                    object.pointer_to("url_pattern"),
                    message,
                );
            }
        } else if is_sequential(name) {
            if !sequential::provides_param(endpoint, name) {
                let message = format!(
                    "nothing fills {{{name}}} in url_pattern {pattern}, so KrakenD sends the braces literally; name an earlier backend, and add \"proxy\": {{\"sequential\": true}} to the endpoint's extra_config"
                );
                linter.warn_at_value(
                    "unfilled-parameter",
                    object.pointer_to("url_pattern"),
                    message,
                );
            }
        } else if !known.contains(&name) {
            let message = format!(
                "url_pattern {pattern} uses {{{name}}}, which the endpoint {} does not define; correct the name or add /{{{name}}} to the endpoint",
                endpoint.endpoint
            );
            linter.error(
                "undefined-parameter",
                object.pointer_to("url_pattern"),
                message,
            );
        }
    }
    if !compiled.is_valid() {
        let message = format!(
            "url_pattern {pattern} is not a valid URL path; encode spaces and special characters as %XX"
        );
        linter.warn_at_value("bad-path", object.pointer_to("url_pattern"), message);
    }
    pattern
}

fn read_own_hosts(
    linter: &mut ConfigLinter,
    object: &ConfigObject<'_>,
    inherited: &ServiceDefaults,
    is_websocket: bool,
) -> Vec<String> {
    if !object.array("host").is_empty() {
        return if object.boolean("disable_host_sanitize") {
            read_verbatim_hosts(linter, object, is_websocket)
        } else {
            read_hosts(linter, object)
        };
    }
    if inherited.hosts.is_empty() {
        let message = "every request fails: the backend has no host, and the service has none to inherit; add \"host\": [\"http://address:port\"]";
        linter.warn_of_failure("no-host", object.nearest_pointer("host"), message.into());
    }
    inherited.hosts.clone()
}

/// Reads the `host` list of the service or a backend, sanitized as KrakenD does it. Every host that KrakenD accepts at startup is
/// kept and receives requests.
pub fn read_hosts(linter: &mut ConfigLinter, object: &ConfigObject<'_>) -> Vec<String> {
    let mut hosts = Vec::new();
    for (index, raw) in object.strings("host").into_iter().enumerate() {
        let pointer = format!("{}/{index}", object.pointer_to("host"));
        let variable = variable_in(&raw);
        let Some(host) = sanitize_host(&raw) else {
            let reason = match variable {
                Some(variable) => format!("has {}", variable.message()),
                None if raw.starts_with("ws://") || raw.starts_with("wss://") => "needs \"disable_host_sanitize\": true in its backend".to_owned(),
                None if has_short_port(&raw) => "has a one-digit port, which KrakenD refuses; use another, or add \"disable_host_sanitize\": true to the backend".to_owned(),
                None => INVALID_ADDRESS_MESSAGE.to_owned(),
            };
            linter.error("bad-host", pointer, format!("the host {raw:?} {reason}"));
            continue;
        };
        if !is_intended_host(&raw, &host) {
            let message = match variable {
                Some(variable) => format!(
                    "requests go to {host:?}: the host {raw:?} has {}",
                    variable.message()
                ),
                None => format!(
                    "KrakenD reads the host {raw:?} as {host:?}, which is unreachable or unintended; write it as \"http://name:port\" without a path"
                ),
            };
            linter.warn("bad-host", pointer, message);
        } else if !has_valid_port(&host) {
            let message =
                format!("every request to the host {raw:?} fails: use a port from 1 to 65535");
            linter.warn_of_failure("bad-host", pointer, message);
        }
        hosts.push(host);
    }
    hosts
}

fn read_verbatim_hosts(
    linter: &mut ConfigLinter,
    object: &ConfigObject<'_>,
    is_websocket: bool,
) -> Vec<String> {
    let mut hosts = object.strings("host");
    if is_websocket {
        hosts.iter_mut().for_each(websocket::use_http_scheme);
    }
    for (index, raw) in hosts.iter().enumerate() {
        let variable = variable_in(raw);
        // Backends that are not HTTP servers use other schemes, such as `amqp://`.
        let has_other_scheme = linter.is_lenient() && variable.is_none() && raw.contains("://");
        if is_http_url(raw) || has_other_scheme {
            continue;
        }
        let reason = match variable {
            Some(variable) => format!("has {}", variable.message()),
            None => INVALID_ADDRESS_MESSAGE.to_owned(),
        };
        let pointer = format!("{}/{index}", object.pointer_to("host"));
        let message = format!("every request to it fails: the host {raw:?} {reason}");
        linter.warn_of_failure("bad-host", pointer, message);
    }
    hosts
}

/// Whether an invalid host would be valid if its port had one more digit.
fn has_short_port(invalid_host: &str) -> bool {
    let longer = format!("{}0", invalid_host.trim_end_matches('/'));
    invalid_host.contains(':')
        && sanitize_host(&longer).is_some_and(|host| is_intended_host(&longer, &host))
}

fn read_encoding(
    linter: &mut ConfigLinter,
    object: &ConfigObject<'_>,
    endpoint: &EndpointConfig,
) -> BackendEncoding {
    let name = object.string("encoding").unwrap_or_default().to_lowercase();
    if endpoint.output_encoding == OutputEncoding::NoOp {
        return BackendEncoding::NoOp;
    }
    match name.as_str() {
        "" | "json" => BackendEncoding::Json,
        "safejson" => BackendEncoding::SafeJson,
        "string" => BackendEncoding::String,
        "xml" => BackendEncoding::Xml,
        "rss" => BackendEncoding::Rss,
        "no-op" => BackendEncoding::NoOp,
        _ => {
            warn_unknown_encoding(
                linter,
                "encoding",
                &name,
                object.pointer_to("encoding"),
                &BACKEND_ENCODINGS,
            );
            BackendEncoding::Json
        }
    }
}

fn read_mapping(object: &ConfigObject<'_>) -> Vec<(String, String)> {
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
