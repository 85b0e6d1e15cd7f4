//! Gathers what a walk finds: each place, as far as anybody reads them, and each kind with the number of its places.

use std::collections::{BTreeSet, HashMap};

use krakend_redact::{placeholder, redact_text};

use super::{
    positions::Index,
    report::{Finding, Report, Severity, Summary},
};

/// More would help nobody and cost memory: places, and kinds, of each severity.
const MAX_FINDINGS: usize = 200;

/// Where something was found; its position is not looked up yet.
#[derive(Clone)]
pub struct Place {
    pub pointer: String,
    /// At the member's name instead of its value.
    pub at_key: bool,
}

#[derive(Clone)]
struct Draft {
    severity: Severity,
    code: &'static str,
    place: Place,
    message: String,
    /// The identity of a dropped protection.
    protection: Option<String>,
}

/// The findings of one severity.
#[derive(Default)]
struct Gathered {
    places: Vec<Draft>,
    kinds: Vec<(Draft, usize)>,
    /// Code and subject, to the kind's index.
    known: HashMap<(&'static str, String), usize>,
}

/// Everything found so far.
#[derive(Default)]
pub struct Findings {
    errors: Gathered,
    warnings: Gathered,
    /// Not capped: a publication is refused for any new one, however many the fleet has already.
    dropped_protections: Vec<Draft>,
    /// The pointers of the options that KrakenD's schema lacks.
    unknown_options: BTreeSet<String>,
}

impl Findings {
    /// Adds a place to its kind, which is named by `subject`. The message is made only where it will be read.
    pub fn add(
        &mut self,
        (severity, code): (Severity, &'static str),
        place: Place,
        subject: String,
        message: impl FnOnce() -> String,
    ) {
        let gathered = match severity {
            Severity::Error => &mut self.errors,
            Severity::Warning => &mut self.warnings,
        };
        // It may quote an address with who logs in there, and ends in a pipeline's log.
        let draft = |place, message: String| Draft {
            severity,
            code,
            place,
            message: redact_text(&message, &mut |_| placeholder(None)),
            protection: None,
        };
        let room = gathered.places.len() < MAX_FINDINGS;
        let kind = (code, subject);
        match gathered.known.get(&kind).copied() {
            Some(known) => {
                gathered.kinds[known].1 += 1;
                if room {
                    gathered.places.push(draft(place, message()));
                }
            }
            None if gathered.kinds.len() < MAX_FINDINGS => {
                let draft = draft(place, message());
                gathered.known.insert(kind, gathered.kinds.len());
                gathered.kinds.push((draft.clone(), 1));
                if room {
                    gathered.places.push(draft);
                }
            }
            None => {}
        }
    }

    /// Adds a warning that the protection identified by `subject` has no effect.
    pub fn add_dropped_protection(
        &mut self,
        code: &'static str,
        place: Place,
        subject: String,
        message: &str,
    ) {
        self.dropped_protections.push(Draft {
            severity: Severity::Warning,
            code,
            place,
            message: redact_text(message, &mut |_| placeholder(None)),
            protection: Some(subject),
        });
    }

    pub fn mark_unknown_option(&mut self, pointer: String) {
        self.unknown_options.insert(pointer);
    }

    pub fn has_errors(&self) -> bool {
        !self.errors.places.is_empty()
    }

    /// The identities of all dropped protections.
    pub fn into_dropped_protections(self) -> BTreeSet<String> {
        let drafts = self.dropped_protections.into_iter();
        drafts.filter_map(|draft| draft.protection).collect()
    }

    /// Looks up all positions and sorts by them.
    pub fn report(self, text: &str) -> Report {
        // Errors first: a document full of warnings must not pass for their number.
        let mut places = self.errors.places;
        places.extend(self.warnings.places);
        places.truncate(MAX_FINDINGS);
        let mut kinds = self.errors.kinds;
        kinds.extend(self.warnings.kinds);
        kinds.truncate(MAX_FINDINGS);
        for draft in self.dropped_protections {
            kinds.push((draft.clone(), 1));
            places.push(draft);
        }
        if kinds.is_empty() {
            return Report::default();
        }
        let drafts = places.iter().chain(kinds.iter().map(|(draft, _)| draft));
        let index = Index::build(text, drafts.map(|draft| draft.place.pointer.as_str()));
        let finding = |draft: Draft| {
            let found = index.find(&draft.place.pointer, draft.place.at_key);
            Finding {
                severity: draft.severity,
                code: draft.code,
                pointer: found.pointer,
                line: found.position.line,
                column: found.position.column,
                message: draft.message,
                drops_protection: draft.protection.is_some(),
                is_unknown_option: self.unknown_options.contains(&draft.place.pointer),
                subject: draft.protection.unwrap_or_default(),
            }
        };
        let mut findings: Vec<Finding> = places.into_iter().map(finding).collect();
        let order = |finding: &Finding| (finding.line, finding.column, finding.severity);
        findings.sort_by_key(order);
        let summary = kinds.into_iter().map(|(draft, count)| Summary {
            first: finding(draft),
            count,
        });
        let mut summary: Vec<Summary> = summary.collect();
        summary.sort_by_key(|kind| order(&kind.first));
        Report { findings, summary }
    }
}
