//! Collects the linter's findings: individual occurrences up to a limit, and groups of equal findings with their counts.

use std::collections::{BTreeSet, HashMap};

use krakend_redact::{placeholder, redact_text};

use super::{
    positions::PositionIndex,
    protection_gaps::ProtectionGap,
    report::{ConfigReport, Finding, FindingGroup, FindingSeverity},
};

/// Limit on the occurrences, and on the groups, of each severity. More would cost memory without helping the reader.
const MAX_FINDINGS: usize = 200;

/// The location of a finding as a JSON pointer. Line and column are resolved later.
#[derive(Clone)]
pub struct FindingLocation {
    pub pointer: String,
    /// Whether the finding points at the member's name instead of its value.
    pub at_key: bool,
}

#[derive(Clone)]
struct PendingFinding {
    severity: FindingSeverity,
    code: &'static str,
    location: FindingLocation,
    message: String,
    /// The identity of a dropped protection.
    protection: Option<String>,
}

/// The findings of one severity.
#[derive(Default)]
struct FindingsOfSeverity {
    occurrences: Vec<PendingFinding>,
    groups: Vec<(PendingFinding, usize)>,
    /// Maps a code and subject to the index of their group in `groups`.
    group_indexes: HashMap<(&'static str, String), usize>,
}

/// Accumulates the findings for one document.
#[derive(Default)]
pub struct FindingCollector {
    errors: FindingsOfSeverity,
    warnings: FindingsOfSeverity,
    /// This list is not capped, because any newly dropped protection rejects a publication, however many the fleet already has.
    dropped_protections: Vec<PendingFinding>,
    /// The pointers of the options that KrakenD's schema lacks.
    unknown_options: BTreeSet<String>,
    /// The pointers of the settings with which every request fails.
    failing_settings: BTreeSet<String>,
}

impl FindingCollector {
    /// Adds an occurrence to the group identified by `code` and `subject`. The message is only built if it will be stored.
    pub fn add(
        &mut self,
        severity: FindingSeverity,
        code: &'static str,
        location: FindingLocation,
        subject: String,
        message: impl FnOnce() -> String,
    ) {
        let bucket = match severity {
            FindingSeverity::Error => &mut self.errors,
            FindingSeverity::Warning => &mut self.warnings,
        };
        // Redact the message: it may quote a URL with credentials, and may end up in a CI log.
        let pending = |location, message: String| PendingFinding {
            severity,
            code,
            location,
            message: redact_text(&message, &mut |_| placeholder(None)),
            protection: None,
        };
        let has_room = bucket.occurrences.len() < MAX_FINDINGS;
        let group_key = (code, subject);
        match bucket.group_indexes.get(&group_key).copied() {
            Some(index) => {
                bucket.groups[index].1 += 1;
                if has_room {
                    bucket.occurrences.push(pending(location, message()));
                }
            }
            None if bucket.groups.len() < MAX_FINDINGS => {
                let pending = pending(location, message());
                bucket.group_indexes.insert(group_key, bucket.groups.len());
                bucket.groups.push((pending.clone(), 1));
                if has_room {
                    bucket.occurrences.push(pending);
                }
            }
            None => {}
        }
    }

    /// Adds a warning that the protection identified by `subject` has no effect.
    pub fn add_dropped_protection(
        &mut self,
        code: &'static str,
        location: FindingLocation,
        subject: String,
        message: &str,
    ) {
        self.dropped_protections.push(PendingFinding {
            severity: FindingSeverity::Warning,
            code,
            location,
            message: redact_text(message, &mut |_| placeholder(None)),
            protection: Some(subject),
        });
    }

    pub fn mark_unknown_option(&mut self, pointer: String) {
        self.unknown_options.insert(pointer);
    }

    pub fn mark_failing_setting(&mut self, pointer: String) {
        self.failing_settings.insert(pointer);
    }

    pub fn has_errors(&self) -> bool {
        !self.errors.occurrences.is_empty()
    }

    /// All dropped protections, without their values.
    pub fn into_protection_gaps(self) -> Vec<ProtectionGap> {
        let to_gap = |pending: PendingFinding| ProtectionGap {
            subject: pending.protection.unwrap_or_default(),
            code: pending.code,
            pointer: pending.location.pointer,
            message: pending.message,
            written: serde_json::Value::Null,
        };
        self.dropped_protections.into_iter().map(to_gap).collect()
    }

    /// Builds the report: resolves each finding's line and column, and sorts by position.
    pub fn into_report(self, text: &str) -> ConfigReport {
        // Errors go first, so that a flood of warnings cannot truncate them away and let the document pass.
        let mut occurrences = self.errors.occurrences;
        occurrences.extend(self.warnings.occurrences);
        occurrences.truncate(MAX_FINDINGS);
        let mut groups = self.errors.groups;
        groups.extend(self.warnings.groups);
        groups.truncate(MAX_FINDINGS);
        for pending in self.dropped_protections {
            groups.push((pending.clone(), 1));
            occurrences.push(pending);
        }
        if groups.is_empty() {
            return ConfigReport::default();
        }
        let all_pending = occurrences
            .iter()
            .chain(groups.iter().map(|(pending, _)| pending));
        let index = PositionIndex::build(
            text,
            all_pending.map(|pending| pending.location.pointer.as_str()),
        );
        let finding = |pending: PendingFinding| {
            let found = index.find(&pending.location.pointer, pending.location.at_key);
            Finding {
                severity: pending.severity,
                code: pending.code,
                pointer: found.pointer,
                line: found.position.line,
                column: found.position.column,
                message: pending.message,
                drops_protection: pending.protection.is_some(),
                is_unknown_option: self.unknown_options.contains(&pending.location.pointer),
                fails_requests: self.failing_settings.contains(&pending.location.pointer),
                subject: pending.protection.unwrap_or_default(),
            }
        };
        let mut findings: Vec<Finding> = occurrences.into_iter().map(finding).collect();
        let order = |finding: &Finding| (finding.line, finding.column, finding.severity);
        findings.sort_by_key(order);
        let summary = groups.into_iter().map(|(pending, count)| FindingGroup {
            first: finding(pending),
            count,
        });
        let mut summary: Vec<FindingGroup> = summary.collect();
        summary.sort_by_key(|group| order(&group.first));
        ConfigReport { findings, summary }
    }
}
