//! Filters and checks of a response body that never see one, above all with `no-op`, which passes the body through undecoded.

use krakend_document::short_namespace;
use serde_json::Value;

use super::model::{Endpoint, OutputEncoding};
use super::namespaces::is_overridden;
use super::walk::{Object, Walk};
use crate::layers::{proxy, proxy_flatmap, validation_cel};

const CODE: &str = "ignored-filter";
const NO_OP: &str = "the no-op encoding passes the response through unchanged; set the endpoint's output_encoding and the backend's encoding to json";

/// Checks one backend of an endpoint whose output encoding is `no-op`.
pub fn check_no_op_backend(walk: &mut Walk, backend: &Object<'_>) {
    for filter in ["allow", "deny"] {
        // Authors write `"allow": ["*"]` to mean no filter.
        let is_field = |field: &String| !field.is_empty() && (filter == "deny" || field != "*");
        if backend.strings(filter).iter().any(is_field) {
            let message = format!("{filter:?} filters nothing, because {NO_OP}");
            walk.unprotected(CODE, backend.to(filter), &message);
        }
    }
    check_deletions(walk, backend, NO_OP);
    check_expressions(walk, backend);
}

/// Checks that a backend's filters do not replace each other: a flatmap replaces `allow` and `deny`, and `allow` replaces `deny`.
pub fn check_precedence(walk: &mut Walk, backend: &Object<'_>) {
    let (allowed, denied) = (backend.strings("allow"), backend.strings("deny"));
    let options = namespace(backend, proxy::NAMESPACE);
    if options.is_some_and(|it| proxy_flatmap::Flatmap::of(it.1).is_some()) {
        for (filter, fields) in [("allow", allowed), ("deny", denied)] {
            if fields.iter().any(|field| !field.is_empty()) {
                let message = format!(
                    "{filter:?} filters nothing beside a flatmap_filter; remove the fields with its \"del\" operation"
                );
                walk.unprotected(CODE, backend.to(filter), &message);
            }
        }
        return;
    }
    let contains = |outer: &str, inner: &str| format!("{inner}.").starts_with(&format!("{outer}."));
    let is_allowed = |field: &&String| {
        allowed
            .iter()
            .any(|it| contains(it, field) || contains(field, it))
    };
    if let Some(field) = denied.iter().find(is_allowed) {
        let message = format!(
            "\"deny\" is ignored beside \"allow\", so {field:?} is passed on; list only the wanted fields in \"allow\""
        );
        walk.unprotected(CODE, backend.to("deny"), &message);
    }
}

/// Checks the endpoint's own filters, once its backends are read.
pub fn check_endpoint(walk: &mut Walk, object: &Object<'_>, endpoint: &Endpoint) {
    let regular = endpoint
        .backends
        .iter()
        .filter(|backend| proxy::shadow(backend).is_none());
    if endpoint.output_encoding == OutputEncoding::NoOp {
        check_deletions(walk, object, NO_OP);
        check_expressions(walk, object);
    } else if regular.count() == 1 {
        let cause = "KrakenD applies an endpoint's flatmap_filter only when it merges several backends; move it to the backend";
        check_deletions(walk, object, cause);
    } else {
        check_merged_filters(walk, object);
    }
}

/// KrakenD skips an endpoint's filters for a partial response, so they protect nothing while a backend fails.
fn check_merged_filters(walk: &mut Walk, object: &Object<'_>) {
    let has_item = |list: &Value, is_wanted: fn(&Value) -> bool| {
        list.as_array().is_some_and(|it| it.iter().any(is_wanted))
    };
    let reads_data = |rule: &Value| {
        rule["check_expr"]
            .as_str()
            .is_some_and(|it| it.contains("resp_data"))
    };
    let flatmap = namespace(object, proxy::NAMESPACE)
        .filter(|it| has_item(&it.1[proxy_flatmap::NAME], proxy_flatmap::is_deletion));
    let rules = namespace(object, "validation/cel").filter(|it| has_item(it.1, reads_data));
    for (pointer, _) in flatmap.into_iter().chain(rules) {
        let message = "if one backend fails, the data of the others is sent without this filter; filter confidential data on its backend";
        walk.warn(CODE, pointer, message.to_owned());
    }
}

fn check_deletions(walk: &mut Walk, object: &Object<'_>, cause: &str) {
    let Some((pointer, options)) = namespace(object, proxy::NAMESPACE) else {
        return;
    };
    let mut operations = options[proxy_flatmap::NAME]
        .as_array()
        .into_iter()
        .flatten();
    if operations.any(proxy_flatmap::is_deletion) {
        let pointer = format!("{pointer}/{}", proxy_flatmap::NAME);
        walk.unprotected(
            CODE,
            pointer,
            &format!("no field is deleted, because {cause}"),
        );
    }
}

fn check_expressions(walk: &mut Walk, object: &Object<'_>) {
    let Some((pointer, options)) = namespace(object, "validation/cel") else {
        return;
    };
    for (index, entry) in options.as_array().into_iter().flatten().enumerate() {
        let Some(passes) = entry["check_expr"]
            .as_str()
            .and_then(validation_cel::passes_without_data)
        else {
            continue;
        };
        let pointer = format!("{pointer}/{index}/check_expr");
        let cause = format!("resp_data is always empty, because {NO_OP}");
        if passes {
            walk.unprotected(CODE, pointer, &format!("the body is not checked: {cause}"));
        } else {
            walk.warn(
                CODE,
                pointer,
                format!("this expression rejects valid responses: {cause}"),
            );
        }
    }
}

/// The pointer and options of a namespace, under whichever of its names counts.
pub fn namespace<'v>(object: &Object<'v>, short: &str) -> Option<(String, &'v Value)> {
    let extra = object.object("extra_config")?;
    let mut members = extra.map.iter();
    let (name, options) =
        members.find(|(name, _)| short_namespace(name) == short && !is_overridden(&extra, name))?;
    Some((extra.to(name), options))
}
