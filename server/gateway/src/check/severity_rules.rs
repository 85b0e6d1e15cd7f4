//! Records findings with a severity that depends on whether the embedded gateway or a real KrakenD will serve the document.

use super::findings::FindingLocation;
use super::linter::ConfigLinter;
use super::report::{CheckStrictness, FindingSeverity};

/// Limit on the recorded reasons why the embedded engine cannot serve a document. More would not help the reader.
const MAX_UNSUPPORTED_REASONS: usize = 200;

/// The message of a finding. Findings with equal messages are grouped and counted.
pub struct FindingMessage {
    text: String,
    /// The grouping key, for when the text includes details that vary between occurrences, such as a host.
    subject: Option<String>,
}

impl FindingMessage {
    pub fn with_subject(subject: impl Into<String>, text: String) -> Self {
        FindingMessage {
            text,
            subject: Some(subject.into()),
        }
    }
}

impl From<String> for FindingMessage {
    fn from(text: String) -> Self {
        FindingMessage {
            text,
            subject: None,
        }
    }
}

impl From<&str> for FindingMessage {
    fn from(text: &str) -> Self {
        text.to_owned().into()
    }
}

impl ConfigLinter {
    fn push(
        &mut self,
        severity: FindingSeverity,
        code: &'static str,
        pointer: String,
        at_key: bool,
        message: FindingMessage,
    ) {
        let subject = message.subject.unwrap_or_else(|| message.text.clone());
        let location = FindingLocation { pointer, at_key };
        self.findings
            .add(severity, code, location, subject, || message.text);
    }

    /// Reports a mistake that KrakenD rejects too, which is an error in every fleet.
    pub fn error(
        &mut self,
        code: &'static str,
        pointer: String,
        message: impl Into<FindingMessage>,
    ) {
        self.push(FindingSeverity::Error, code, pointer, false, message.into());
    }

    /// Reports a warning that points at the key.
    pub fn warn(
        &mut self,
        code: &'static str,
        pointer: String,
        message: impl Into<FindingMessage>,
    ) {
        self.push(
            FindingSeverity::Warning,
            code,
            pointer,
            true,
            message.into(),
        );
    }

    /// Warns of a setting with which every request fails.
    pub fn warn_of_failure(&mut self, code: &'static str, pointer: String, message: String) {
        self.findings.mark_failing_setting(pointer.clone());
        self.warn(code, pointer, message);
    }

    /// Reports a warning that points at the value instead of the key.
    pub fn warn_at_value(
        &mut self,
        code: &'static str,
        pointer: String,
        message: impl Into<FindingMessage>,
    ) {
        self.push(
            FindingSeverity::Warning,
            code,
            pointer,
            false,
            message.into(),
        );
    }

    /// Reports a mistake that passes KrakenD's check but that the embedded engine cannot serve. It is an error if that engine may
    /// serve the document, and a warning otherwise.
    pub fn error_if_embedded(
        &mut self,
        code: &'static str,
        pointer: String,
        message: impl Into<FindingMessage>,
    ) {
        self.push(self.severity(), code, pointer, false, message.into());
    }

    /// Like [`Self::error_if_embedded`], but points at the key.
    pub fn error_if_embedded_at_key(
        &mut self,
        code: &'static str,
        pointer: String,
        message: impl Into<FindingMessage>,
    ) {
        self.push(self.severity(), code, pointer, true, message.into());
    }

    /// Reports a mistake that only a real KrakenD rejects. It is an error for a fleet of KrakenDs, and a warning otherwise.
    pub fn error_if_krakend(
        &mut self,
        code: &'static str,
        pointer: String,
        message: impl Into<FindingMessage>,
    ) {
        let severity = match self.strictness {
            CheckStrictness::Strict | CheckStrictness::Mixed => FindingSeverity::Warning,
            CheckStrictness::Lenient => FindingSeverity::Error,
        };
        self.push(severity, code, pointer, false, message.into());
    }

    /// Reports a warning that only concerns fleets which run the embedded engine.
    pub fn warn_if_embedded(
        &mut self,
        code: &'static str,
        pointer: String,
        message: impl Into<FindingMessage>,
    ) {
        if !self.is_lenient() {
            self.warn(code, pointer, message);
        }
    }

    /// Reports, at the key, a KrakenD feature that the embedded engine lacks. A fleet of KrakenDs gets no finding.
    pub fn unsupported(
        &mut self,
        code: &'static str,
        pointer: String,
        message: impl Into<FindingMessage>,
    ) {
        let message = message.into();
        match self.strictness {
            CheckStrictness::Strict | CheckStrictness::Mixed => {
                self.unsupported_or_warn(code, pointer, message)
            }
            CheckStrictness::Lenient => self.record_unsupported(&message.text),
        }
    }

    /// Reports a feature that the embedded engine lacks and that a real KrakenD may lack too. A fleet of KrakenDs gets a warning
    /// instead of an error.
    pub fn unsupported_or_warn(
        &mut self,
        code: &'static str,
        pointer: String,
        message: impl Into<FindingMessage>,
    ) {
        let message = message.into();
        self.record_unsupported(&message.text);
        self.error_if_embedded_at_key(code, pointer, message);
    }

    /// Warns a fleet with KrakenDs about a feature that only the embedded gateway has. `krakend_behavior` describes how KrakenD
    /// treats it.
    pub fn needs_embedded(
        &mut self,
        code: &'static str,
        pointer: String,
        krakend_behavior: FindingMessage,
    ) {
        self.embedded_only.insert(krakend_behavior.text.clone());
        if self.strictness != CheckStrictness::Strict {
            let text = format!(
                "{}; it needs the embedded gateway (`fleets gateway embedded`)",
                krakend_behavior.text
            );
            self.warn(
                code,
                pointer,
                FindingMessage {
                    text,
                    ..krakend_behavior
                },
            );
        }
    }

    fn record_unsupported(&mut self, reason: &str) {
        if self.unsupported.len() < MAX_UNSUPPORTED_REASONS {
            self.unsupported.push(reason.to_owned());
        }
    }

    pub fn is_lenient(&self) -> bool {
        self.strictness == CheckStrictness::Lenient
    }

    fn severity(&self) -> FindingSeverity {
        match self.strictness {
            CheckStrictness::Strict | CheckStrictness::Mixed => FindingSeverity::Error,
            CheckStrictness::Lenient => FindingSeverity::Warning,
        }
    }
}
