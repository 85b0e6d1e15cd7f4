//! `extra_config` at its three levels.

use serde_json::Value;

use super::client_ip::{ClientIpRules, bad_proxy};
use super::levels::{ERROR_BODY, ROUTER};
use super::model::{Extra, RouterOptions};
use super::namespaces::{check_edition, check_options, judge, short_namespace};
use super::walk::{Object, Walk};
use crate::layers::{self, Level, Notes, Weight};

/// Reads the service's `extra_config`.
pub fn read_service(walk: &mut Walk, root: &Object<'_>) -> (RouterOptions, Extra) {
    let mut options = RouterOptions::default();
    let mut layers = Extra::default();
    // The access log is there without being asked for.
    let mut access_log = Value::Null;
    let extra = root.object("extra_config");
    let names = extra.iter().flat_map(|extra| {
        let names = extra.map.keys();
        names.map(move |name| (extra, name))
    });
    for (extra, name) in names {
        match short_namespace(name) {
            "router" => {
                if let Some(router) = extra.object(name) {
                    options = read_router(walk, &router);
                    access_log = Value::Object(router.map.clone());
                }
            }
            _ => read_layer(walk, extra, name, Level::Service, &mut layers),
        }
    }
    layers.0.push(("router", access_log));
    (options, layers)
}

/// Reads the `extra_config` of an endpoint or a backend.
pub fn read_inner(walk: &mut Walk, object: &Object<'_>, level: Level) -> Extra {
    let mut layers = Extra::default();
    if let Some(extra) = object.object("extra_config") {
        for name in extra.map.keys() {
            read_layer(walk, &extra, name, level, &mut layers);
        }
    }
    layers
}

fn read_layer(walk: &mut Walk, extra: &Object<'_>, name: &str, level: Level, layers: &mut Extra) {
    let found = layers::feature(level, short_namespace(name));
    let (Some((namespace, checks)), Some(options)) = (found, extra.map.get(name)) else {
        let level = match level {
            Level::Service => "the service",
            Level::Endpoint => "an endpoint",
            Level::Backend => "a backend",
        };
        return judge(walk, extra, name, level);
    };
    check_edition(walk, extra, name, namespace);
    check_options(walk, extra, name, namespace);
    let mut notes = Notes::default();
    for check in checks {
        check(options, &mut notes);
    }
    for note in notes.found {
        let pointer = format!("{}{}", extra.to(name), note.pointer);
        match note.weight {
            Weight::Lack => walk.unsupported("unsupported-option", pointer, note.message),
            Weight::Error => walk.strict("bad-option", pointer, note.message),
            Weight::Doubt => walk.warn("doubtful-option", pointer, note.message),
            Weight::Warning => walk.aside("option", pointer, note.message),
        }
    }
    layers.0.push((namespace, options.clone()));
}

fn read_router(walk: &mut Walk, router: &Object<'_>) -> RouterOptions {
    walk.check_keys(router, &ROUTER);
    walk.check_types(router, &ROUTER);
    let path = router.text("health_path");
    if path
        .as_deref()
        .is_some_and(|path| !path.starts_with('/') || path.contains(['{', '}', '*', ':']))
    {
        let message =
            "health_path must begin with \"/\" and have no parameters, for example \"/health\"";
        walk.error("bad-path", router.to("health_path"), message);
    }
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
        not_found: body("404"),
        wrong_method: body("405"),
        ..RouterOptions::default()
    }
}

fn read_client_ip(walk: &mut Walk, router: &Object<'_>) -> ClientIpRules {
    if let Some(proxy) = bad_proxy(router.map) {
        let message = format!(
            "{proxy:?} is not an address or a network, so KrakenD trusts neither it nor the entries after it; use a value like \"10.0.0.0/8\""
        );
        walk.strict("bad-option", router.to("trusted_proxies"), message);
    }
    ClientIpRules::read(router.map)
}
