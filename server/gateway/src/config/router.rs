//! The service's `router` namespace.

use serde_json::{Map, Value};

use super::client_ip::{ClientIpRules, bad_proxy};
use super::levels::{ERROR_BODY, Kind, ROUTER};
use super::model::{GzipProfile, RouterOptions};
use super::walk::{Object, Walk, is_inert, type_name};
use crate::engine::escape::clean;
use crate::layers::ignored_by_community_edition;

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
pub fn effective_options(walk: &mut Walk, router: &Object<'_>) -> Map<String, Value> {
    walk.check_keys(router, &ROUTER);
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
        walk.warn_at_value("wrong-type", router.to(name), message);
    }
    if fails_to_decode {
        options.retain(|name, _| ALWAYS_APPLIED.contains(&name.as_str()));
        if router
            .map
            .get("trusted_proxies")
            .is_some_and(|proxies| !is_inert(proxies))
        {
            let message = "every client can choose its own address, because KrakenD ignores trusted_proxies while an option of the router has the wrong type; correct that option";
            walk.unprotected("wrong-type", router.to("trusted_proxies"), message);
        }
    }
    options
}

/// The type that `value` should have, if it has another.
fn expected_type(kind: Kind, value: &Value) -> Option<&'static str> {
    let is_text = |item: &Value| item.is_string() || item.is_null();
    let (fits, expected) = match kind {
        Kind::Flag => (value.is_boolean(), "true or false"),
        Kind::Number => (value.is_number(), "a number"),
        Kind::Texts => (
            value
                .as_array()
                .is_some_and(|items| items.iter().all(is_text)),
            "an array of strings",
        ),
        Kind::Object(_) => (value.is_object(), "an object"),
        _ => (value.is_string(), "a string"),
    };
    (!fits && !value.is_null()).then_some(expected)
}

fn read_health_path(walk: &mut Walk, router: &Object<'_>) -> Option<String> {
    let path = router.text("health_path")?;
    if path.contains(['{', '}', '*', ':']) {
        let message = "health_path must have no parameters; use a value like \"/health\"";
        walk.error("bad-path", router.to("health_path"), message);
    }
    Some(health_route(&path))
}

/// The path at which KrakenD serves a `health_path`: its router cleans it, and adds a missing first slash.
pub fn health_route(written: &str) -> String {
    clean(written).into_owned()
}

/// Reads the result of [`effective_options`].
pub fn read(walk: &mut Walk, router: &Object<'_>) -> RouterOptions {
    let path = read_health_path(walk, router);
    let health_path =
        (!router.boolean("disable_health")).then(|| path.unwrap_or_else(|| "/__health".to_owned()));
    let error_body = router.object("error_body");
    if let Some(body) = &error_body {
        walk.check_keys(body, &ERROR_BODY);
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
        client_ip: read_client_ip(walk, router),
        gzip: read_gzip(walk, router),
        max_payload: read_max_payload(walk, router),
        not_found: body("404"),
        wrong_method: body("405"),
        ..RouterOptions::default()
    }
}

fn needs_embedded(walk: &mut Walk, router: &Object<'_>, name: &str) {
    let message = ignored_by_community_edition(name);
    walk.needs_embedded("doubtful-option", router.to(name), message.into());
}

/// KrakenD Enterprise compresses by default and CE never does. So only an option that is written out turns it on.
fn read_gzip(walk: &mut Walk, router: &Object<'_>) -> Option<GzipProfile> {
    let name = router.text("gzip_profile");
    let is_disabled = router.map.get("disable_gzip").and_then(Value::as_bool);
    if is_disabled.unwrap_or(name.is_none()) {
        return None;
    }
    needs_embedded(
        walk,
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
            walk.warn_at_value("bad-option", router.to("gzip_profile"), message);
            GzipProfile::Balanced
        }
    })
}

fn read_max_payload(walk: &mut Walk, router: &Object<'_>) -> u64 {
    let bytes = router.map.get("max_payload").and_then(Value::as_f64);
    let bytes = bytes.unwrap_or_default() as u64;
    if bytes > 0 {
        needs_embedded(walk, router, "max_payload");
    }
    bytes
}

fn read_client_ip(walk: &mut Walk, router: &Object<'_>) -> ClientIpRules {
    if let Some(proxy) = bad_proxy(router.map) {
        let message = format!(
            "{proxy:?} is not an address or a network, so KrakenD trusts neither it nor the entries after it; use a value like \"10.0.0.0/8\""
        );
        walk.warn_at_value("bad-option", router.to("trusted_proxies"), message);
    }
    ClientIpRules::read(router.map)
}

#[cfg(test)]
mod tests {
    #[test]
    fn a_health_path_is_served_where_gin_registers_it() {
        for written in ["/health", "health", "//health", "./health"] {
            assert_eq!(super::health_route(written), "/health");
        }
    }
}
