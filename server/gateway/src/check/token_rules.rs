//! Reports CEL expressions on a JWT that are never evaluated. Only an endpoint's `auth/validator` evaluates them.

use super::linter::{ConfigLinter, ConfigObject};
use super::response_filters::namespace;
use crate::features::validation::cel;

pub fn check_endpoint(linter: &mut ConfigLinter, endpoint: &ConfigObject<'_>) {
    if namespace(endpoint, "auth/validator").is_none() {
        report(
            linter,
            endpoint,
            "the endpoint has no \"auth/validator\"; add one",
        );
    }
}

pub fn check_backend(linter: &mut ConfigLinter, backend: &ConfigObject<'_>) {
    let cause = "backends do not see the token; move it to the endpoint, beside \"auth/validator\"";
    report(linter, backend, cause);
}

fn report(linter: &mut ConfigLinter, owner: &ConfigObject<'_>, cause: &str) {
    let Some((pointer, options)) = namespace(owner, "validation/cel") else {
        return;
    };
    for (index, entry) in options.as_array().into_iter().flatten().enumerate() {
        let source = entry["check_expr"].as_str();
        if source.is_some_and(cel::is_token_rule) {
            let message = format!("this expression on JWT is never evaluated, because {cause}");
            linter.warn_dropped_protection(
                "ignored-key",
                format!("{pointer}/{index}/check_expr"),
                &message,
            );
        }
    }
}
