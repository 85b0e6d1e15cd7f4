//! Translates a schema's regular expressions, which KrakenD compiles with Go's engine.

use std::collections::BTreeMap;

use krakend_template::{MAX_REGEX_BYTES, translate_regex};
use regex::RegexBuilder;
use serde_json::Value;

/// Maps each translated pattern to the pattern as it was written.
pub(super) type OriginalPatterns = BTreeMap<String, String>;

/// Keywords whose values are data, not schemas.
pub(super) const DATA_KEYWORDS: [&str; 4] = ["const", "default", "enum", "examples"];

/// Keywords whose values map arbitrary names to schemas.
pub(super) const SCHEMA_MAPS: [&str; 6] = [
    "$defs",
    "definitions",
    "dependencies",
    "dependentSchemas",
    "patternProperties",
    "properties",
];

/// The schema with its patterns in the syntax of the `regex` crate.
pub(super) fn translate(schema: &Value) -> Result<(Value, OriginalPatterns), String> {
    let mut translated = schema.clone();
    let mut originals = OriginalPatterns::new();
    rewrite(&mut translated, &mut |pattern| {
        let translation = translate_regex(pattern);
        originals.insert(translation.clone(), pattern.to_owned());
        translation
    });
    match originals.iter().find(|(it, _)| {
        RegexBuilder::new(it)
            .size_limit(MAX_REGEX_BYTES)
            .build()
            .is_err()
    }) {
        Some((_, pattern)) => Err(format!(
            "the schema's pattern {pattern:?} is not valid in Go's syntax, which has no lookaround and no backreferences"
        )),
        None => Ok((translated, originals)),
    }
}

/// Returns the schema with each pattern replaced by a distinct number, which is valid in every regex syntax.
pub(super) fn with_placeholders(schema: &Value) -> Value {
    let mut copy = schema.clone();
    let mut count = 0_usize;
    rewrite(&mut copy, &mut |_| {
        count += 1;
        count.to_string()
    });
    copy
}

fn rewrite(schema: &mut Value, replace: &mut dyn FnMut(&str) -> String) {
    for item in schema.as_array_mut().into_iter().flatten() {
        rewrite(item, replace);
    }
    for (keyword, value) in schema.as_object_mut().into_iter().flatten() {
        match (keyword.as_str(), value) {
            ("pattern", Value::String(pattern)) => *pattern = replace(pattern),
            (keyword, Value::Object(schemas)) if SCHEMA_MAPS.contains(&keyword) => {
                if keyword == "patternProperties" {
                    let entries = std::mem::take(schemas).into_iter();
                    schemas.extend(entries.map(|(name, it)| (replace(&name), it)));
                }
                for schema in schemas.values_mut() {
                    rewrite(schema, replace);
                }
            }
            (keyword, _) if DATA_KEYWORDS.contains(&keyword) => {}
            (_, value) => rewrite(value, replace),
        }
    }
}
