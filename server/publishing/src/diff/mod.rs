//! Describes the differences between two KrakenD documents in an operator's terms. Pure: documents in, changes out.

mod backend_pairs;
mod bundle;
mod consequences;
mod declarable;
mod definitions;
mod digests;
mod endpoints;
mod files;
mod hosts;
mod impact;
mod inputs;
mod key_access;
mod normalized;
mod protections;
mod redaction;
mod text;
mod values;

#[cfg(test)]
mod tests;

use krakend_api::{ChangeKind, ConfigurationChange};
use krakend_gateway::coerce_like_krakend;
use serde_json::Value;

pub use consequences::{Consequence, ConsequenceKind, FleetUsage, consequences};
pub use declarable::declarable;
pub use definitions::{
    EndpointDefinition, EndpointDefinitions, counted_endpoint, endpoint_definitions, successor_of,
};
pub use digests::{DocumentDigests, DocumentPart};
pub use files::{file_diffs, list_lines};
pub use impact::impact;
pub use key_access::unknown_role_warnings;
pub use normalized::NormalizedDocument;
pub use protections::protection_changes;
pub use redaction::{Redaction, redact_secrets};
pub use text::unified;

/// A structural difference.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct StructuralDiff {
    pub endpoints_added: u32,
    pub endpoints_changed: u32,
    pub endpoints_removed: u32,
    /// Endpoint changes ordered by path and method, followed by the other changes ordered by JSON pointer.
    pub changes: Vec<ConfigurationChange>,
}

/// Compares endpoints and their backends, then the rest of the document. Formatting, key order and endpoint order are ignored,
/// but the order of an endpoint's backends is significant.
pub fn structural(old: &Value, new: &Value) -> StructuralDiff {
    let (old, new) = (&coerce_like_krakend(old), &coerce_like_krakend(new));
    let mut changes = endpoints::compare(old, new);
    let count_of = |kind| changes.iter().filter(|it| it.kind == kind).count() as u32;
    let mut difference = StructuralDiff {
        endpoints_added: count_of(ChangeKind::Added),
        endpoints_changed: count_of(ChangeKind::Changed),
        endpoints_removed: count_of(ChangeKind::Removed),
        changes: Vec::new(),
    };
    changes.extend(service_level_changes(old, new));
    changes.extend(bundle::compare(old, new));
    difference.changes = changes;
    difference
}

fn service_level_changes(old: &Value, new: &Value) -> Vec<ConfigurationChange> {
    let leaves = values::compare_fields(old, new, &["endpoints", krakend_bundle::MANIFEST_KEY]);
    leaves
        .into_iter()
        .map(|leaf| ConfigurationChange {
            kind: leaf.kind(),
            subject: leaf.pointer(),
            method: None,
            endpoint: None,
            details: vec![leaf.format_values()],
            protection: None,
            requests: None,
            callers: None,
        })
        .collect()
}
