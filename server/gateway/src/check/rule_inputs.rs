//! Reports CEL rules on a header, parameter or status that never reaches them. A rule sees the request as it
//! goes to the backends, so one that forbids such an input admits everybody.

use super::linter::{ConfigLinter, ConfigObject};
use super::response_filters::namespace;
use crate::config::model::{AllowList, BackendEncoding, EndpointConfig, OutputEncoding};
use crate::features::API_KEYS_NAMESPACE;
use crate::features::validation::cel;

/// The gateway sets these itself.
const ADDED_HEADERS: [&str; 4] = [
    "User-Agent",
    "X-Forwarded-For",
    "X-Forwarded-Host",
    "X-Forwarded-Via",
];
/// These can add inputs before a rule runs.
const ADDING_NAMESPACES: [&str; 4] = [
    API_KEYS_NAMESPACE,
    "modifier/lua-backend",
    "modifier/lua-endpoint",
    "modifier/lua-proxy",
];

/// Checks the rules of `owner`, which is the endpoint or one of its backends.
pub fn check(linter: &mut ConfigLinter, owner: &ConfigObject<'_>, endpoint: &EndpointConfig) {
    let Some((pointer, rules)) = namespace(owner, "validation/cel") else {
        return;
    };
    let is_present = |name| endpoint.extra.get(name).is_some() || namespace(owner, name).is_some();
    if ADDING_NAMESPACES.into_iter().any(is_present) {
        return;
    }
    for (index, rule) in rules.as_array().into_iter().flatten().enumerate() {
        let source = rule["check_expr"].as_str().unwrap_or_default();
        let mut inputs = cel::inputs_of(source).into_iter();
        if let Some(message) =
            inputs.find_map(|input| absence(&input.variable, &input.key, endpoint))
        {
            linter.warn_no_effect(format!("{pointer}/{index}/check_expr"), &message);
        } else if source.contains("resp_metadata_") && !has_metadata(endpoint) {
            let message = "a decoded response has no status or headers, so that part of the rule always decides alike; use resp_completed, or the no-op encoding";
            linter.warn_no_effect(format!("{pointer}/{index}/check_expr"), message);
        }
    }
}

fn has_metadata(endpoint: &EndpointConfig) -> bool {
    endpoint.output_encoding == OutputEncoding::NoOp
        || endpoint.backends.iter().any(|backend| {
            let options = backend.extra.get("backend/http");
            backend.encoding == BackendEncoding::NoOp
                || backend.extra.get("modifier/lua-backend").is_some()
                || options.is_some_and(|options| options["return_error_details"].is_string())
        })
}

fn absence(variable: &str, key: &str, endpoint: &EndpointConfig) -> Option<String> {
    let is_listed = |list: &AllowList, is_same: fn(&str, &str) -> bool| match list {
        AllowList::All => true,
        AllowList::Unset => false,
        AllowList::Only(names) => names.iter().any(|name| is_same(name, key)),
    };
    let (is_present, advice) = match variable {
        "req_headers" => (
            ADDED_HEADERS.contains(&key)
                || (key == "Content-Type" && endpoint.input_headers == AllowList::Unset)
                || is_listed(&endpoint.input_headers, str::eq_ignore_ascii_case),
            "add it to the endpoint's \"input_headers\"",
        ),
        "req_querystring" => (
            is_listed(&endpoint.input_query_strings, str::eq),
            "add it to the endpoint's \"input_query_strings\"",
        ),
        "req_params" => (
            // Claims and earlier responses become parameters too.
            key.starts_with("JWT.")
                || key.starts_with("Resp")
                || endpoint.is_wildcard()
                || endpoint
                    .endpoint
                    .to_lowercase()
                    .contains(&key.to_lowercase()),
            "the endpoint's path has no such parameter",
        ),
        _ => return None,
    };
    (!is_present).then(|| {
        format!(
            "{variable} never has {key:?}, so that part of the rule always decides alike; {advice}"
        )
    })
}
