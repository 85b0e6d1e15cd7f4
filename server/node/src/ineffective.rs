//! Finds the protections that are ineffective with this node's values. The manager cannot do this, because it sees only
//! references and previews.

use std::collections::BTreeSet;

use krakend_bundle::{depends_on_node_values, has_reference};
use krakend_document::bypassed_protections;
use krakend_gateway::{CheckStrictness, Finding, NO_EFFECT, check_new_before_krakend};

/// A protection that the publisher wrote and this node does not apply.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ProtectionGap {
    /// Identifies the gap across versions.
    pub subject: String,
    message: String,
    /// Whether a template's version that has it must not start. Otherwise only a rollout refuses it.
    pub prevents_start: bool,
}

/// Release 0.4 has stored versions with these gaps, and those must still start.
const TOLERATED_AT_START: [&str; 3] = [NO_EFFECT, "unfilled-variable", "unrendered-template"];

/// The ineffective protections of `document` that were not yet known when `published` was checked.
pub fn protections(published: &[u8], document: &[u8]) -> Vec<ProtectionGap> {
    let mut findings = dropped_protections(document, &|_| false);
    if !findings.is_empty() {
        let is_filled_in = |text: &str| has_reference(text) || text.contains("{{");
        let known = dropped_protections(published, &is_filled_in).into_iter();
        let known: BTreeSet<String> = known.map(|finding| finding.message).collect();
        findings.retain(|finding| !known.contains(&finding.message));
    }
    let gaps = findings.into_iter().map(|finding| ProtectionGap {
        prevents_start: !TOLERATED_AT_START.contains(&finding.code),
        subject: finding.subject,
        message: finding.message,
    });
    gaps.collect()
}

/// The protections of `published` that requests escape in `document`, because rules are missing or
/// they reach another endpoint.
pub fn bypassed(published: &[u8], document: &[u8]) -> Vec<ProtectionGap> {
    let parse = |text| serde_json::from_slice(text).unwrap_or_default();
    let bypassed = bypassed_protections(&parse(published), &parse(document));
    let gaps = bypassed.into_iter().map(|protection| ProtectionGap {
        message: format!("some requests escape {protection}"),
        subject: protection,
        prevents_start: false,
    });
    gaps.collect()
}

fn dropped_protections(document: &[u8], is_filled_in: &dyn Fn(&str) -> bool) -> Vec<Finding> {
    let (report, root) = check_new_before_krakend(document, CheckStrictness::Lenient);
    let root = root.unwrap_or_default();
    let findings = report.summary.into_iter().map(|kind| kind.first);
    findings
        .filter(|it| {
            it.drops_protection
                && !depends_on_node_values(&root, &it.pointer, it.code, is_filled_in)
        })
        .collect()
}

/// Formats one line for each gap, with this node's secrets redacted.
pub fn describe<'g>(gaps: impl IntoIterator<Item = &'g ProtectionGap>) -> String {
    const MAX_LISTED: usize = 20;
    let lines = gaps.into_iter().take(MAX_LISTED).map(|gap| {
        let message = krakend_log::redact(&gap.message);
        format!("with this node's variables, {message}")
    });
    lines.collect::<Vec<_>>().join("\n")
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn document(extra: Value) -> Vec<u8> {
        let backend = json!([{"host": ["http://b"], "url_pattern": "/"}]);
        let endpoint = json!({"endpoint": "/a", "backend": backend, "extra_config": extra});
        json!({"version": 3, "endpoints": [endpoint]})
            .to_string()
            .into_bytes()
    }

    #[test]
    fn only_what_the_manager_could_not_see_is_reported() {
        let limit = |rate: Value| document(json!({"qos/ratelimit/router": {"max_rate": rate}}));
        let quoted = protections(&limit("${RATE}".into()), &limit("5".into()));
        assert!(describe(&quoted).contains("max_rate must be a number"));
        assert_eq!(
            protections(&limit("${json:RATE}".into()), &limit(5.into())),
            []
        );
        let typo = document(json!({"auth/validater": {}}));
        assert_eq!(protections(&document(json!({})), &typo).len(), 1);
        assert_eq!(protections(&typo, &typo), []);
    }
}
