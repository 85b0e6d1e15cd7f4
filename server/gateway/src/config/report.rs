//! What a look at a configuration found.

use std::fmt;

/// How a document is judged.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CheckStrictness {
    /// For the embedded engine: what it would not do exactly is an error by name.
    Strict,
    /// As `Strict`, for a fleet that may have KrakenDs too: features that KrakenD CE lacks get a warning.
    Mixed,
    /// For a fleet of real KrakenDs, whose own check judges: the same things are warnings.
    Lenient,
}

/// How bad a [`Finding`] is.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, serde::Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum FindingSeverity {
    /// The document is refused.
    Error,
    /// The document is taken, and the author should know.
    Warning,
}

/// One thing found in a document.
#[derive(Clone, Debug, PartialEq, Eq, serde::Serialize)]
pub struct Finding {
    /// Whether the document is refused because of it.
    pub severity: FindingSeverity,
    /// Stable, kebab-case: programs may match on it.
    pub code: &'static str,
    /// JSON pointer (RFC 6901) to the member; empty for the document itself.
    pub pointer: String,
    /// 1-based.
    pub line: usize,
    /// 1-based, in characters.
    pub column: usize,
    /// What is wrong, where, and what to do.
    pub message: String,
    /// Whether a protection that the author wrote has no effect. Such a finding is a warning under both strictnesses.
    pub drops_protection: bool,
    /// Whether KrakenD's schema lacks the option. Such a finding shares the released code `option` with mere advice.
    #[serde(skip)]
    pub is_unknown_option: bool,
    /// Identifies a dropped protection across versions of a document, as [`crate::unprotected`] does. Empty for other findings.
    pub subject: String,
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

/// The same finding in all its places.
#[derive(Clone, Debug, PartialEq, Eq, serde::Serialize)]
pub struct FindingGroup {
    pub first: Finding,
    /// Places, the first one included.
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

/// Everything found in one document, in the document's order.
#[derive(Clone, Debug, Default, PartialEq, Eq, serde::Serialize)]
pub struct ConfigReport {
    /// Sorted by line and column; every dropped protection, and at most 200 others, errors before warnings.
    pub findings: Vec<Finding>,
    /// Each kind of finding once, with the number of its places and the first of them. Dropped protections are listed one by one.
    pub summary: Vec<FindingGroup>,
}

impl ConfigReport {
    /// A report of one finding.
    pub fn from_finding(finding: Finding) -> Self {
        ConfigReport {
            findings: vec![finding.clone()],
            summary: vec![FindingGroup {
                first: finding,
                count: 1,
            }],
        }
    }

    /// True when the document must be refused.
    pub fn has_errors(&self) -> bool {
        self.errors().next().is_some()
    }

    /// The findings that refuse the document.
    pub fn errors(&self) -> impl Iterator<Item = &Finding> {
        self.with_severity(FindingSeverity::Error)
    }

    /// The findings that do not.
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
