//! The digests of a document as its owner has submitted it.

use krakend_bundle::{BundleManifest, MANIFEST_KEY, TemplateRecord};
use krakend_document::endpoint_key;
use krakend_domain::ContentDigests;
use serde_json::{Value, json};

use crate::document::{DocumentError, canonical_digest, parse_text};

/// The part's digest is left as that of the whole document.
pub fn of_input(text: &[u8]) -> Result<ContentDigests, DocumentError> {
    let mut document = parse_text(text)?;
    let whole = canonical_digest(&document)?;
    let mut digests = ContentDigests {
        source: Some(whole),
        ..ContentDigests::of_whole(whole)
    };
    // A generated file may have its endpoints in another order each time.
    if let Some(Value::Array(endpoints)) = document.get_mut("endpoints")
        && !endpoints.is_sorted_by_key(endpoint_key)
    {
        endpoints.sort_by_cached_key(endpoint_key);
        digests.input = canonical_digest(&document)?;
        digests.source = Some(digests.input);
        digests.legacy = Some(whole);
    }
    let Some(Ok(mut manifest)) = document.get(MANIFEST_KEY).map(BundleManifest::from_member) else {
        return Ok(digests);
    };
    // A template's document and its record have the variables' values in them.
    if !manifest.sources.is_empty() {
        document = json!({});
    }
    manifest.sources.remove(TemplateRecord::FILE);
    document[MANIFEST_KEY] = json!({
        "files": manifest.files,
        "specs": manifest.specs,
        "sources": manifest.sources,
    });
    digests.source = Some(canonical_digest(&document)?);
    Ok(digests)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn digests(document: &Value) -> ContentDigests {
        of_input(document.to_string().as_bytes()).expect("a document")
    }

    #[test]
    fn variables_change_the_input_and_not_the_source() {
        let file = |digit: &str| json!({ "sha256": digit.repeat(64), "bytes": 1 });
        let with_reference = |path: &str, host: &str| json!({ "name": path, "host": ["${HOST}"], MANIFEST_KEY: { "variables": { "HOST": host } } });
        let from_template = |template: &str, host: &str| {
            let sources =
                json!({ "krakend.tmpl": file(template), TemplateRecord::FILE: file(host) });
            json!({ "host": [host], MANIFEST_KEY: { "sources": sources } })
        };
        for document in [
            &with_reference as &dyn Fn(&str, &str) -> Value,
            &from_template,
        ] {
            let staging = digests(&document("a", "1"));
            let production = digests(&document("a", "2"));
            assert_ne!(staging.input, production.input);
            assert_eq!(staging.source, production.source);
            assert_ne!(staging.source, digests(&document("b", "1")).source);
        }
    }
}
