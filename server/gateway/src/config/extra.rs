//! `extra_config` at its three levels.

use std::collections::HashSet;

use krakend_document::short_namespace;
use serde_json::Value;

use super::model::{Extra, RouterOptions};
use super::namespaces::{check_edition, check_long_name, check_options, is_overridden, judge};
use super::walk::{Object, Walk};
use super::{protections, router};
use crate::layers::{self, Level, Note, Notes, Weight};

/// Reads the service's `extra_config`.
pub fn read_service(walk: &mut Walk, root: &Object<'_>) -> (RouterOptions, Extra) {
    let mut options = RouterOptions::default();
    let mut layers = Extra::default();
    // The access log is there without being asked for.
    let mut access_log = Value::Null;
    if let Some(extra) = root.object("extra_config") {
        for name in effective_names(walk, &extra) {
            if short_namespace(name) != "router" {
                read_layer(walk, &extra, name, Level::Service, &mut layers);
            } else if let Some(written) = extra.object(name) {
                let map = router::effective_options(walk, &written);
                options = router::read(
                    walk,
                    &Object {
                        map: &map,
                        ..written
                    },
                );
                access_log = Value::Object(map);
            }
        }
    }
    layers.0.push(("router", access_log));
    (options, layers)
}

/// Reads the `extra_config` of an endpoint or a backend.
pub fn read_inner(walk: &mut Walk, object: &Object<'_>, level: Level) -> Extra {
    let mut layers = Extra::default();
    if let Some(extra) = object.object("extra_config") {
        for name in effective_names(walk, &extra) {
            read_layer(walk, &extra, name, level, &mut layers);
        }
    }
    layers
}

/// The namespaces of an `extra_config`, without long names whose short one is there too.
fn effective_names<'v>(walk: &mut Walk, extra: &Object<'v>) -> Vec<&'v String> {
    for name in extra.map.keys() {
        check_long_name(walk, extra, name);
    }
    extra
        .map
        .keys()
        .filter(|name| !is_overridden(extra, name))
        .collect()
}

fn read_layer(walk: &mut Walk, extra: &Object<'_>, name: &str, level: Level, layers: &mut Extra) {
    let found = layers::feature(level, short_namespace(name));
    let (Some((namespace, checks)), Some(options)) = (found, extra.map.get(name)) else {
        return judge(walk, extra, name, level.name());
    };
    check_edition(walk, extra, name, namespace);
    protections::check_nested(walk, "unknown-option", extra, name);
    let reported = check_options(walk, extra, name, namespace);
    // Some readers lower-case the names of their options.
    let reported: HashSet<_> = reported
        .iter()
        .map(|pointer| pointer.to_lowercase())
        .collect();
    let mut notes = Notes::for_syntax(walk.syntax);
    for check in checks {
        check(options, &mut notes);
    }
    for note in notes.found {
        let pointer = format!("{}{}", extra.to(name), note.pointer);
        if !reported.contains(&pointer.to_lowercase()) {
            report(walk, pointer, note);
        }
    }
    layers.0.push((namespace, options.clone()));
}

fn report(walk: &mut Walk, pointer: String, note: Note) {
    let message = note.message;
    match note.weight {
        Weight::Doubt if note.drops_protection => {
            walk.unprotected("doubtful-option", pointer, &message)
        }
        Weight::Error if !walk.is_lenient() => walk.strict("bad-option", pointer, message),
        _ if note.drops_protection => walk.unprotected("bad-option", pointer, &message),
        Weight::Broken => walk.error("bad-option", pointer, message),
        Weight::Lack => walk.unsupported("unsupported-option", pointer, message),
        Weight::Error => walk.strict("bad-option", pointer, message),
        Weight::Ignored => walk.warn_at_value("bad-option", pointer, message),
        Weight::Doubt => walk.warn("doubtful-option", pointer, message),
        Weight::Warning => walk.aside("option", pointer, message),
        Weight::UnknownOption => {
            walk.findings.mark_unknown_option(pointer.clone());
            walk.aside("option", pointer, message)
        }
        Weight::NeedsEmbedded => walk.needs_embedded("doubtful-option", pointer, message.into()),
        Weight::MissingFile => walk.warn_at_value("missing-file", pointer, message),
    }
}
