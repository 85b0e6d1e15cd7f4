//! Lists the protections of a document that have no effect on the gateways that serve it.

use serde_json::Value;

use super::linter::ConfigLinter;
use super::report::{CheckStrictness, CheckTarget};
use super::{coerce_like_krakend, read_source, source};
use crate::config::ServingGateways;

/// A protection that the document's author wrote, and that has no effect.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ProtectionGap {
    /// Identifies it across versions, like [`super::Finding::subject`].
    pub subject: String,
    pub code: &'static str,
    pub pointer: String,
    pub message: String,
    /// The value at `pointer`, which shows whether a later version has edited the protection.
    pub written: Value,
}

impl ProtectionGap {
    /// The index of its endpoint. `None` in the service.
    pub fn endpoint_index(&self) -> Option<usize> {
        let rest = self.pointer.strip_prefix("/endpoints/")?;
        rest.split('/').next()?.parse().ok()
    }
}

/// Lists the gaps that the author has not accepted. An unreadable document has none.
pub fn protection_gaps(document: &[u8], gateways: ServingGateways) -> Vec<ProtectionGap> {
    let Ok(source) = source::read(document) else {
        return Vec::new();
    };
    let strictness = CheckStrictness::Lenient;
    let mut linter = ConfigLinter::new(CheckTarget {
        strictness,
        gateways,
    });
    read_source(&mut linter, &source);
    let mut gaps = linter.findings.into_protection_gaps();
    if !gaps.is_empty() {
        let root = coerce_like_krakend(&source.value);
        for gap in &mut gaps {
            gap.written = root.pointer(&gap.pointer).cloned().unwrap_or_default();
        }
    }
    gaps
}
