//! CEL expressions on a token that never see one. Only an endpoint's `auth/validator` evaluates them.

use super::response_filters::namespace;
use super::walk::{Object, Walk};
use crate::layers::validation_cel;

pub fn check_endpoint(walk: &mut Walk, endpoint: &Object<'_>) {
    if namespace(endpoint, "auth/validator").is_none() {
        report(
            walk,
            endpoint,
            "the endpoint has no \"auth/validator\"; add one",
        );
    }
}

pub fn check_backend(walk: &mut Walk, backend: &Object<'_>) {
    let cause = "backends do not see the token; move it to the endpoint, beside \"auth/validator\"";
    report(walk, backend, cause);
}

fn report(walk: &mut Walk, owner: &Object<'_>, cause: &str) {
    let Some((pointer, options)) = namespace(owner, "validation/cel") else {
        return;
    };
    for (index, entry) in options.as_array().into_iter().flatten().enumerate() {
        let source = entry["check_expr"].as_str();
        if source.is_some_and(validation_cel::is_token_rule) {
            let message = format!("this expression on JWT is never evaluated, because {cause}");
            walk.unprotected(
                "ignored-key",
                format!("{pointer}/{index}/check_expr"),
                &message,
            );
        }
    }
}
