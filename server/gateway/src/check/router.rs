//! Parses the service's `router` namespace.

use krakend_routing::escape::clean_path;
use serde_json::{Map, Value};

use super::linter::{ConfigLinter, ConfigObject, type_name};
use crate::config::client_ip::{ClientIpRules, first_invalid_proxy};
use crate::config::model::{GzipProfile, RouterOptions};
use crate::config::schema::{ConfigValueType, ERROR_BODY, ROUTER};
use crate::config::{AffectedGateways, is_zero_value};
use crate::features::ignored_by_community_edition;

/// KrakenD decodes this option on its own, so its type affects no other option.
const DECODED_SEPARATELY: &str = "error_body";
/// KrakenD applies these even if another option has the wrong type.
const ALWAYS_APPLIED: [&str; 7] = [
    "auto_options",
    "disable_access_log",
    "disable_health",
    "disable_path_decoding",
    "error_body",
    "health_path",
    "max_payload",
];

/// The options that KrakenD applies: one of the wrong type makes it ignore most others too.
pub fn effective_options(
    linter: &mut ConfigLinter,
    router: &ConfigObject<'_>,
) -> Map<String, Value> {
    linter.check_keys(router, &ROUTER);
    let mut options = router.map.clone();
    let mut fails_to_decode = false;
    for (name, value) in router.map {
        let Some(expected) = ROUTER
            .key(name)
            .and_then(|key| expected_type(key.kind, value))
        else {
            continue;
        };
        options.remove(name);
        let ignored = if name == DECODED_SEPARATELY {
            "it"
        } else {
            fails_to_decode = true;
            "it and most other options of the router"
        };
        let message = format!(
            "{name} must be {expected}, not {}; KrakenD ignores {ignored}",
            type_name(value)
        );
        linter.warn_at_value("wrong-type", router.pointer_to(name), message);
    }
    if fails_to_decode {
        options.retain(|name, _| ALWAYS_APPLIED.contains(&name.as_str()));
        if router
            .map
            .get("trusted_proxies")
            .is_some_and(|proxies| !is_zero_value(proxies))
        {
            let message = "every client can choose its own address, because KrakenD ignores trusted_proxies while an option of the router has the wrong type; correct that option";
            linter.warn_dropped_protection(
                "wrong-type",
                router.pointer_to("trusted_proxies"),
                message,
            );
        }
    }
    options
}

/// Describes the expected type if `value` has a different one.
fn expected_type(kind: ConfigValueType, value: &Value) -> Option<&'static str> {
    let is_text = |item: &Value| item.is_string() || item.is_null();
    let (is_valid, expected) = match kind {
        ConfigValueType::Flag => (value.is_boolean(), "true or false"),
        ConfigValueType::Number => (value.is_number(), "a number"),
        ConfigValueType::Texts => (
            value
                .as_array()
                .is_some_and(|items| items.iter().all(is_text)),
            "an array of strings",
        ),
        ConfigValueType::Object(_) => (value.is_object(), "an object"),
        _ => (value.is_string(), "a string"),
    };
    (!is_valid && !value.is_null()).then_some(expected)
}

fn read_health_path(linter: &mut ConfigLinter, router: &ConfigObject<'_>) -> Option<String> {
    let path = router.non_empty_string("health_path")?;
    if path.contains(['{', '}', '*', ':']) {
        let message = "health_path must have no parameters; use a value like \"/health\"";
        linter.error("bad-path", router.pointer_to("health_path"), message);
    }
    Some(health_route(&path))
}

/// The path at which KrakenD serves a `health_path`: its router cleans it, and adds a missing first slash.
pub fn health_route(raw: &str) -> String {
    clean_path(raw).into_owned()
}

/// Reads the result of [`effective_options`].
pub fn read(linter: &mut ConfigLinter, router: &ConfigObject<'_>) -> RouterOptions {
    let path = read_health_path(linter, router);
    let health_path =
        (!router.boolean("disable_health")).then(|| path.unwrap_or_else(|| "/__health".to_owned()));
    let error_body = router.object("error_body");
    if let Some(body) = &error_body {
        linter.check_keys(body, &ERROR_BODY);
    }
    let body = |status: &str| {
        let body = error_body.as_ref()?.map.get(status);
        body.filter(|body| !body.is_null()).cloned()
    };
    RouterOptions {
        health_path,
        hide_version_header: router.boolean("hide_version_header"),
        redirect_trailing_slash: !router.boolean("disable_redirect_trailing_slash"),
        redirect_fixed_path: !router.boolean("disable_redirect_fixed_path"),
        remove_extra_slash: router.boolean("remove_extra_slash"),
        method_not_allowed: !router.boolean("disable_handle_method_not_allowed"),
        checks_parameters: !router.boolean("disable_path_decoding"),
        auto_options: router.boolean("auto_options"),
        return_error_msg: router.boolean("return_error_msg"),
        client_ip: read_client_ip(linter, router),
        gzip: read_gzip(linter, router),
        max_payload: read_max_payload(linter, router),
        not_found_body: body("404"),
        method_not_allowed_body: body("405"),
        ..RouterOptions::default()
    }
}

fn needs_embedded(linter: &mut ConfigLinter, router: &ConfigObject<'_>, name: &str) {
    let message = ignored_by_community_edition(name);
    linter.needs_embedded("doubtful-option", router.pointer_to(name), message.into());
}

/// KrakenD Enterprise compresses by default and CE never does, so compression is only enabled by an explicit option.
fn read_gzip(linter: &mut ConfigLinter, router: &ConfigObject<'_>) -> Option<GzipProfile> {
    let name = router.non_empty_string("gzip_profile");
    let is_disabled = router.map.get("disable_gzip").and_then(Value::as_bool);
    if is_disabled.unwrap_or(name.is_none()) {
        return None;
    }
    needs_embedded(
        linter,
        router,
        if name.is_some() {
            "gzip_profile"
        } else {
            "disable_gzip"
        },
    );
    Some(match name.as_deref() {
        None | Some("balanced") => GzipProfile::Balanced,
        Some("speed") => GzipProfile::Speed,
        Some("compression") => GzipProfile::Compression,
        Some(other) => {
            let message = format!(
                "gzip_profile {other:?} is unknown, and counts as \"balanced\"; the others are \"speed\" and \"compression\""
            );
            linter.warn_at_value("bad-option", router.pointer_to("gzip_profile"), message);
            GzipProfile::Balanced
        }
    })
}

fn read_max_payload(linter: &mut ConfigLinter, router: &ConfigObject<'_>) -> u64 {
    let bytes = router.map.get("max_payload").and_then(Value::as_f64);
    let bytes = bytes.unwrap_or_default() as u64;
    if bytes > 0 {
        linter.report_no_effect(
            AffectedGateways::CommunityEdition,
            "doubtful-option",
            router.pointer_to("max_payload"),
            ignored_by_community_edition("max_payload"),
        );
    }
    bytes
}

fn read_client_ip(linter: &mut ConfigLinter, router: &ConfigObject<'_>) -> ClientIpRules {
    if let Some(proxy) = first_invalid_proxy(router.map) {
        let message = format!(
            "{proxy:?} is not an address or a network, so KrakenD trusts neither it nor the entries after it; use a value like \"10.0.0.0/8\""
        );
        linter.warn_at_value("bad-option", router.pointer_to("trusted_proxies"), message);
    }
    ClientIpRules::read(router.map)
}

#[cfg(test)]
mod tests {
    #[test]
    fn a_health_path_is_served_where_gin_registers_it() {
        for raw in ["/health", "health", "//health", "./health"] {
            assert_eq!(super::health_route(raw), "/health");
        }
    }
}
