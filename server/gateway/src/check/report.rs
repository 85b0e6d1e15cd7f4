//! The findings of a configuration check, and the report that holds them.

use std::fmt;

use super::positions::PositionIndex;
use crate::config::ServingGateways;

/// How strictly a document is checked, which depends on the gateways that will serve it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CheckStrictness {
    /// For the embedded engine: every feature that it cannot reproduce exactly is an error that names the feature.
    Strict,
    /// As `Strict`, for a fleet that may have KrakenDs too: features that KrakenD CE lacks get a warning.
    Mixed,
    /// For a fleet of real KrakenDs, whose own check decides: limitations of the embedded engine are at most warnings.
    Lenient,
}

/// The gateways that a document is checked for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CheckTarget {
    pub strictness: CheckStrictness,
    pub gateways: ServingGateways,
}

impl From<CheckStrictness> for CheckTarget {
    fn from(strictness: CheckStrictness) -> Self {
        Self {
            strictness,
            gateways: ServingGateways::default(),
        }
    }
}

/// The severity of a [`Finding`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, serde::Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum FindingSeverity {
    /// The document is rejected.
    Error,
    /// The document is accepted, but the author should review the finding.
    Warning,
}

/// One error or warning about a document.
#[derive(Clone, Debug, PartialEq, Eq, serde::Serialize)]
pub struct Finding {
    /// Whether the finding causes the document to be rejected.
    pub severity: FindingSeverity,
    /// A stable kebab-case identifier that programs may match on.
    pub code: &'static str,
    /// JSON pointer (RFC 6901) to the member; empty for the document itself.
    pub pointer: String,
    /// The 1-based line number.
    pub line: usize,
    /// The 1-based column, counted in characters.
    pub column: usize,
    /// Describes the problem, its location and how to fix it.
    pub message: String,
    /// Whether a protection that the author wrote has no effect. Such a finding is a warning at every strictness.
    pub drops_protection: bool,
    /// Whether KrakenD's schema lacks the option. The code cannot show this, because the already released code `option` is also
    /// used for mere advice.
    #[serde(skip)]
    pub is_unknown_option: bool,
    /// Whether every request to the endpoint or to the host fails. Gateways serve such a document,
    /// and the managers refuse to publish it.
    #[serde(skip)]
    pub fails_requests: bool,
    /// Identifies a dropped protection across versions of a document, as `unprotected` does. Empty for other findings.
    pub subject: String,
}

impl Finding {
    /// A finding at the document's start. [`ConfigReport::located_in`] moves it to its pointer.
    pub fn new(
        severity: FindingSeverity,
        code: &'static str,
        pointer: String,
        message: String,
    ) -> Self {
        Self {
            severity,
            code,
            pointer,
            line: 1,
            column: 1,
            message,
            drops_protection: false,
            is_unknown_option: false,
            fails_requests: false,
            subject: String::new(),
        }
    }
}

impl fmt::Display for Finding {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let label = match self.severity {
            FindingSeverity::Error => "error",
            FindingSeverity::Warning => "warning",
        };
        write!(
            f,
            "line {}, column {}: {label}: {} [{}]",
            self.line, self.column, self.message, self.code
        )
    }
}

/// A group of equal findings at different locations.
#[derive(Clone, Debug, PartialEq, Eq, serde::Serialize)]
pub struct FindingGroup {
    pub first: Finding,
    /// The number of occurrences, including the first.
    pub count: usize,
}

impl fmt::Display for FindingGroup {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.first)?;
        match self.count {
            0 | 1 => Ok(()),
            2 => f.write_str(" (and in 1 more place)"),
            count => write!(f, " (and in {} more places)", count - 1),
        }
    }
}

/// All findings for one document, in document order.
#[derive(Clone, Debug, Default, PartialEq, Eq, serde::Serialize)]
pub struct ConfigReport {
    /// The findings, sorted by line and column. Holds every dropped protection and at most 200 others, of which errors take
    /// priority over warnings.
    pub findings: Vec<Finding>,
    /// One entry per group of equal findings, with its count and first occurrence. Dropped protections are listed individually.
    pub summary: Vec<FindingGroup>,
}

impl ConfigReport {
    /// A report of one finding.
    pub fn from_finding(finding: Finding) -> Self {
        Self::from_findings(vec![finding])
    }

    /// A report in which each finding is a group of its own.
    pub fn from_findings(findings: Vec<Finding>) -> Self {
        let groups = findings.iter().map(|finding| FindingGroup {
            first: finding.clone(),
            count: 1,
        });
        ConfigReport {
            summary: groups.collect(),
            findings,
        }
    }

    /// Puts the findings of `other` before these.
    pub fn prepend(&mut self, other: Self) {
        self.findings.splice(0..0, other.findings);
        self.summary.splice(0..0, other.summary);
    }

    /// Changes each finding, and drops those for which `change` returns `None`.
    #[must_use]
    pub fn filter_map(self, change: impl Fn(Finding) -> Option<Finding>) -> Self {
        let groups = self.summary.into_iter().filter_map(|group| {
            Some(FindingGroup {
                first: change(group.first)?,
                count: group.count,
            })
        });
        ConfigReport {
            summary: groups.collect(),
            findings: self.findings.into_iter().filter_map(&change).collect(),
        }
    }

    /// Gives each finding the line and column that its pointer has in `document`.
    #[must_use]
    pub fn located_in(self, document: &[u8]) -> Self {
        let text = String::from_utf8_lossy(document);
        let text = text.trim_start_matches('\u{feff}');
        if self.findings.is_empty() || serde_json::from_str::<serde::de::IgnoredAny>(text).is_err()
        {
            return self;
        }
        let firsts = self.summary.iter().map(|group| &group.first);
        let pointers = self
            .findings
            .iter()
            .chain(firsts)
            .map(|finding| finding.pointer.as_str());
        let index = PositionIndex::build(text, pointers);
        self.filter_map(|finding| {
            let position = index.find(&finding.pointer, true).position;
            Some(Finding {
                line: position.line,
                column: position.column,
                ..finding
            })
        })
    }

    /// Whether the document must be rejected.
    pub fn has_errors(&self) -> bool {
        self.errors().next().is_some()
    }

    /// The findings that cause the document to be rejected.
    pub fn errors(&self) -> impl Iterator<Item = &Finding> {
        self.with_severity(FindingSeverity::Error)
    }

    /// The findings that do not cause a rejection.
    pub fn warnings(&self) -> impl Iterator<Item = &Finding> {
        self.with_severity(FindingSeverity::Warning)
    }

    fn with_severity(&self, severity: FindingSeverity) -> impl Iterator<Item = &Finding> {
        self.findings
            .iter()
            .filter(move |finding| finding.severity == severity)
    }
}

impl fmt::Display for ConfigReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (i, finding) in self.summary.iter().enumerate() {
            if i > 0 {
                f.write_str("\n")?;
            }
            write!(f, "{finding}")?;
        }
        Ok(())
    }
}

impl std::error::Error for ConfigReport {}
