//! Reports response filters and checks that never see a body, mainly because `no-op` passes the body through undecoded.

use krakend_document::short_namespace;
use serde_json::Value;

use super::linter::{ConfigLinter, ConfigObject};
use super::namespaces::is_overridden;
use crate::config::model::{EndpointConfig, OutputEncoding};
use crate::config::{AffectedGateways, is_zero_value};
use crate::features::proxy::{self, flatmap};
use crate::features::validation::cel;

const CODE: &str = "ignored-filter";
const NO_OP_CAUSE: &str = "the no-op encoding passes the response through unchanged; set the endpoint's output_encoding and the backend's encoding to json";

/// Checks one backend of an endpoint whose output encoding is `no-op`.
pub fn check_no_op_backend(linter: &mut ConfigLinter, backend: &ConfigObject<'_>) {
    for filter in ["allow", "deny"] {
        // Authors write `"allow": ["*"]` to mean no filter.
        let is_field = |field: &String| !field.is_empty() && (filter == "deny" || field != "*");
        if backend.strings(filter).iter().any(is_field) {
            let message = format!("{filter:?} filters nothing, because {NO_OP_CAUSE}");
            linter.warn_dropped_protection(CODE, backend.pointer_to(filter), &message);
        }
    }
    check_deletions(linter, backend, NO_OP_CAUSE);
    check_expressions(linter, backend);
}

/// Checks a backend whose encoding is `string`, and whose whole body therefore becomes the field `content`.
pub fn check_string_backend(linter: &mut ConfigLinter, backend: &ConfigObject<'_>) {
    const CAUSE: &str = "the string encoding passes the whole body on as \"content\"; set the backend's encoding to json";
    if !backend
        .string("encoding")
        .is_some_and(|it| it.eq_ignore_ascii_case("string"))
    {
        return;
    }
    if backend
        .strings("deny")
        .iter()
        .any(|it| !it.is_empty() && it != "content")
    {
        let message = format!("\"deny\" filters nothing, because {CAUSE}");
        linter.warn_dropped_protection(CODE, backend.pointer_to("deny"), &message);
    }
    check_deletions(linter, backend, CAUSE);
}

/// Checks that a backend's filters do not replace each other: a flatmap replaces `allow` and `deny`, and `allow` replaces `deny`.
pub fn check_precedence(linter: &mut ConfigLinter, backend: &ConfigObject<'_>) {
    let (allowed, denied) = (backend.strings("allow"), backend.strings("deny"));
    let options = namespace(backend, proxy::NAMESPACE);
    if options.is_some_and(|it| flatmap::FlatmapFilter::from_options(it.1).is_some()) {
        for (filter, fields) in [("allow", allowed), ("deny", denied)] {
            if fields.iter().any(|field| !field.is_empty()) {
                let message = format!(
                    "{filter:?} filters nothing beside a flatmap_filter; remove the fields with its \"del\" operation"
                );
                linter.warn_dropped_protection(CODE, backend.pointer_to(filter), &message);
            }
        }
        return;
    }
    check_denied_names(linter, backend, &denied);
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
        linter.warn_dropped_protection(CODE, backend.pointer_to("deny"), &message);
    }
}

/// Warns of a denied field that is written as in a flatmap, or as it appears before or after the step that filters.
fn check_denied_names(linter: &mut ConfigLinter, backend: &ConfigObject<'_>, denied: &[String]) {
    let parents = ["target", "group"].map(|key| backend.non_empty_string(key));
    let mapping = backend.map.get("mapping").and_then(Value::as_object);
    let is_unseen = |field: &&String| {
        let first = field.split('.').next().unwrap_or_default();
        let mut parents = parents.iter().flatten();
        field
            .split('.')
            .any(|segment| ["*", "$", "0"].contains(&segment))
            || field.contains(['[', ','])
            || parents.any(|parent| field.starts_with(&format!("{parent}.")))
            || mapping.is_some_and(|names| names.values().any(|name| name == first))
    };
    let is_json = backend
        .non_empty_string("encoding")
        .is_none_or(|name| name == "json");
    let is_item_field = |field: &String| !["", "collection"].contains(&field.as_str());
    if is_json && backend.boolean("is_collection") && denied.iter().any(is_item_field) {
        let message = r#""deny" does not reach the items of a collection; use a flatmap_filter that deletes "collection.*.NAME""#;
        linter.warn_no_effect(backend.pointer_to("deny"), message);
    } else if let Some(field) = denied.iter().find(is_unseen) {
        let message = format!(
            "\"deny\" does not remove {field:?} as the response shows it: it takes the backend's own names below \"target\", before \"mapping\" and \"group\", and no * or index; for the items of a list, use a flatmap_filter"
        );
        linter.warn_no_effect(backend.pointer_to("deny"), &message);
    }
}

/// Checks the endpoint's own filters, once its backends are read.
pub fn check_endpoint(
    linter: &mut ConfigLinter,
    object: &ConfigObject<'_>,
    endpoint: &EndpointConfig,
) {
    let regular = endpoint
        .backends
        .iter()
        .filter(|backend| proxy::shadow(backend).is_none());
    if endpoint.output_encoding == OutputEncoding::NoOp {
        check_deletions(linter, object, NO_OP_CAUSE);
        check_expressions(linter, object);
    } else if regular.count() == 1 {
        let cause = "KrakenD applies an endpoint's flatmap_filter only when it merges several backends; move it to the backend";
        check_deletions(linter, object, cause);
    } else {
        check_merged_filters(linter, object);
    }
}

/// KrakenD skips an endpoint's filters for a partial response, so they protect nothing while a backend fails.
fn check_merged_filters(linter: &mut ConfigLinter, object: &ConfigObject<'_>) {
    let mut filters = Vec::new();
    if let Some((pointer, options)) = namespace(object, proxy::NAMESPACE) {
        let mut operations = options[flatmap::NAME].as_array().into_iter().flatten();
        if operations.any(flatmap::is_deletion) {
            filters.push(format!("{pointer}/{}", flatmap::NAME));
        }
    }
    if let Some((pointer, options)) = namespace(object, "validation/cel") {
        for (index, rule) in options.as_array().into_iter().flatten().enumerate() {
            if rule["check_expr"]
                .as_str()
                .is_some_and(cel::is_response_rule)
            {
                filters.push(format!("{pointer}/{index}/check_expr"));
            }
        }
    }
    if let Some((pointer, options)) = namespace(object, "modifier/lua-proxy")
        && !is_zero_value(&options["post"])
    {
        filters.push(format!("{pointer}/post"));
    }
    for pointer in filters {
        let message = "if one backend fails, KrakenD sends the data of the others without this filter; move it to the backends";
        linter.report_no_effect(AffectedGateways::Krakend, CODE, pointer, message.to_owned());
    }
}

fn check_deletions(linter: &mut ConfigLinter, object: &ConfigObject<'_>, cause: &str) {
    let Some((pointer, options)) = namespace(object, proxy::NAMESPACE) else {
        return;
    };
    let mut operations = options[flatmap::NAME].as_array().into_iter().flatten();
    if operations.any(flatmap::is_deletion) {
        let pointer = format!("{pointer}/{}", flatmap::NAME);
        linter.warn_dropped_protection(
            CODE,
            pointer,
            &format!("no field is deleted, because {cause}"),
        );
    }
}

fn check_expressions(linter: &mut ConfigLinter, object: &ConfigObject<'_>) {
    let Some((pointer, options)) = namespace(object, "validation/cel") else {
        return;
    };
    for (index, entry) in options.as_array().into_iter().flatten().enumerate() {
        let Some(passes) = entry["check_expr"]
            .as_str()
            .and_then(cel::passes_without_data)
        else {
            continue;
        };
        let pointer = format!("{pointer}/{index}/check_expr");
        let cause = format!("resp_data is always empty, because {NO_OP_CAUSE}");
        if passes {
            linter.warn_dropped_protection(
                CODE,
                pointer,
                &format!("the body is not checked: {cause}"),
            );
        } else {
            linter.warn(
                CODE,
                pointer,
                format!("this expression rejects valid responses: {cause}"),
            );
        }
    }
}

/// The pointer and options of a namespace, under its short or long name, whichever takes effect.
pub fn namespace<'v>(object: &ConfigObject<'v>, short: &str) -> Option<(String, &'v Value)> {
    let extra = object.object("extra_config")?;
    let mut members = extra.map.iter();
    let (name, options) =
        members.find(|(name, _)| short_namespace(name) == short && !is_overridden(&extra, name))?;
    Some((extra.pointer_to(name), options))
}
