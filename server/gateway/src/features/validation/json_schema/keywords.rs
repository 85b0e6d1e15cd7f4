//! Finds the constraints that a schema loses because validators ignore unknown keywords.

use krakend_redact::push_token;
use serde_json::Value;

use super::patterns::{DATA_KEYWORDS, SCHEMA_MAPS};
use crate::config::did_you_mean;
use crate::features::Diagnostics;

/// The keywords that constrain a value, besides the [`SCHEMA_MAPS`] and the [`DATA_KEYWORDS`].
const CONSTRAINTS: &str = "additionalItems additionalProperties allOf anyOf contains contentSchema \
    dependentRequired else exclusiveMaximum exclusiveMinimum format if items maxContains maxItems \
    maxLength maxProperties maximum minContains minItems minLength minProperties minimum multipleOf \
    not oneOf pattern prefixItems propertyNames required then type unevaluatedItems \
    unevaluatedProperties uniqueItems";

/// Reports each unknown keyword that resembles a constraint or contains one. Others are annotations.
pub(super) fn check(schema: &Value, pointer: &str, diagnostics: &mut Diagnostics) {
    let child = |parent: &str, name: &str| {
        let mut pointer = parent.to_owned();
        push_token(&mut pointer, name);
        pointer
    };
    let constraints = || CONSTRAINTS.split(' ').chain(SCHEMA_MAPS);
    let is_constraint = |name: &str| constraints().any(|known| known == name);
    for (index, item) in schema.as_array().into_iter().flatten().enumerate() {
        check(item, &format!("{pointer}/{index}"), diagnostics);
    }
    for (keyword, value) in schema.as_object().into_iter().flatten() {
        let pointer = child(pointer, keyword);
        let keyword = keyword.as_str();
        let mut members = value.as_object().into_iter().flatten();
        if SCHEMA_MAPS.contains(&keyword) {
            for (name, schema) in members {
                check(schema, &child(&pointer, name), diagnostics);
            }
            continue;
        }
        let is_data = DATA_KEYWORDS.contains(&keyword)
            || ["id", "example", "dependentRequired"].contains(&keyword);
        if is_data || keyword.starts_with(['$', '@']) {
            continue;
        }
        if is_constraint(keyword) {
            check(value, &pointer, diagnostics);
        } else if let Some(intended) = did_you_mean(keyword, constraints()) {
            let message =
                format!("the schema's {keyword:?} checks nothing; did you mean {intended:?}?");
            // A short annotation, such as OpenAPI's `in`, resembles a keyword by chance.
            if keyword.len() > 4 {
                diagnostics.unprotected(pointer, message);
            } else {
                diagnostics.suspicious(pointer, message);
            }
        } else if members.any(|(name, _)| is_constraint(name)) {
            let message = format!(
                "{keyword:?} is no keyword of a schema, so its content checks nothing; move that up, or into \"properties\""
            );
            diagnostics.suspicious(pointer, message);
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use crate::{CheckStrictness, check};

    #[test]
    fn a_misspelt_constraint_is_a_lost_protection() {
        for (keyword, is_lost) in [("require", true), ("required", false), ("in", false)] {
            let extra = json!({"validation/json-schema": {"type": "object", keyword: ["a"]}});
            let endpoint = json!({"endpoint": "/a", "method": "POST", "backend": [{"url_pattern": "/"}], "extra_config": extra});
            let document = json!({"version": 3, "host": ["http://a"], "endpoints": [endpoint]});
            let report = check(document.to_string().as_bytes(), CheckStrictness::Strict);
            let mut findings = report.findings.iter();
            assert_eq!(
                findings.any(|finding| finding.drops_protection),
                is_lost,
                "{keyword}"
            );
        }
    }
}
