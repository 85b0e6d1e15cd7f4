//! The digests of a document as its owner has submitted it.

use krakend_bundle::{BundleManifest, MANIFEST_KEY, TemplateLayout, TemplateRecord};
use krakend_document::endpoint_key;
use krakend_domain::{ContentDigests, Digest};
use serde_json::{Value, json};

use crate::document::{DocumentError, canonical_digest, parse_text};

/// The part's digest is left as that of the whole document.
pub fn of_input(text: &[u8]) -> Result<ContentDigests, DocumentError> {
    let mut document = parse_text(text)?;
    let whole = canonical_digest(&document)?;
    let mut digests = ContentDigests::of_whole(whole);
    // A generated file may have its endpoints in another order each time.
    if let Some(Value::Array(endpoints)) = document.get_mut("endpoints")
        && !endpoints.is_sorted_by_key(endpoint_key)
    {
        endpoints.sort_by_cached_key(endpoint_key);
        digests.input = canonical_digest(&document)?;
        digests.legacy = Some(whole);
    }
    digests.source = Some(digests.input);
    let member = document
        .as_object_mut()
        .and_then(|members| members.shift_remove(MANIFEST_KEY));
    let Some(Ok(manifest)) = member.as_ref().map(BundleManifest::from_member) else {
        return Ok(digests);
    };
    if !manifest.specs.is_empty() {
        digests.specs = Some(canonical_digest(&json!(manifest.specs))?);
    }
    if let Some(render) = &manifest.render {
        digests.source = Some(of_template(&manifest, &render.layout)?);
        digests.is_template = true;
        return Ok(digests);
    }
    if !manifest.files.is_empty() || !manifest.specs.is_empty() {
        document[MANIFEST_KEY] = json!([manifest.files, manifest.specs]);
    }
    digests.source = Some(canonical_digest(&document)?);
    Ok(digests)
}

/// The digest of a source whose document follows from its template and the values.
pub fn of_template(
    manifest: &BundleManifest,
    layout: &TemplateLayout,
) -> Result<Digest, DocumentError> {
    let mut sources = manifest.sources.clone();
    sources.remove(TemplateRecord::FILE);
    canonical_digest(&json!([layout, sources, manifest.files, manifest.specs]))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn digests(document: &Value) -> ContentDigests {
        of_input(document.to_string().as_bytes()).expect("a document")
    }

    fn file(digit: &str) -> Value {
        json!({ "sha256": digit.repeat(64), "bytes": 1 })
    }

    #[test]
    fn variables_change_the_input_and_not_the_source() {
        let with_reference = |path: &str, host: &str| json!({ "name": path, "host": ["${HOST}"], MANIFEST_KEY: { "variables": { "HOST": host } } });
        let rendered_on_nodes = |template: &str, host: &str| {
            let sources =
                json!({ "krakend.tmpl": file(template), TemplateRecord::FILE: file(host) });
            json!({ "host": [host], MANIFEST_KEY: { "sources": sources, "render": {} } })
        };
        for document in [
            &with_reference as &dyn Fn(&str, &str) -> Value,
            &rendered_on_nodes,
        ] {
            let staging = digests(&document("a", "1"));
            let production = digests(&document("a", "2"));
            assert_ne!(staging.input, production.input);
            assert_eq!(staging.source, production.source);
            assert_ne!(staging.source, digests(&document("b", "1")).source);
        }
    }

    #[test]
    fn an_edit_of_a_rendered_document_is_another_source() {
        let rendered = |host: &str| json!({ "host": [host], MANIFEST_KEY: { "sources": { "krakend.tmpl": file("a") } } });
        assert_ne!(
            digests(&rendered("a")).source,
            digests(&rendered("b")).source
        );
    }

    #[test]
    fn unused_values_make_no_other_source() {
        let plain = json!({ "name": "${UNSET}" });
        let with_values =
            json!({ "name": "${UNSET}", MANIFEST_KEY: { "variables": { "HOST": "h" } } });
        assert_eq!(digests(&plain).source, digests(&with_values).source);
    }
}
