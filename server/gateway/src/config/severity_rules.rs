//! How bad something is depends on who will serve the document.

use super::findings::FindingLocation;
use super::linter::ConfigLinter;
use super::report::{CheckStrictness, FindingSeverity};

/// More reasons would help nobody.
const MAX_UNSUPPORTED_REASONS: usize = 200;

/// What is told of a place. Equal ones are one kind with a number of places.
pub struct FindingMessage {
    text: String,
    /// Names the kind where the text names more, such as one host of many.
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
        kind: (FindingSeverity, &'static str),
        pointer: String,
        at_key: bool,
        message: FindingMessage,
    ) {
        let subject = message.subject.unwrap_or_else(|| message.text.clone());
        let location = FindingLocation { pointer, at_key };
        self.findings.add(kind, location, subject, || message.text);
    }

    /// What KrakenD refuses as well: an error in any fleet.
    pub fn error(
        &mut self,
        code: &'static str,
        pointer: String,
        message: impl Into<FindingMessage>,
    ) {
        self.push(
            (FindingSeverity::Error, code),
            pointer,
            false,
            message.into(),
        );
    }

    /// What the author should know.
    pub fn warn(
        &mut self,
        code: &'static str,
        pointer: String,
        message: impl Into<FindingMessage>,
    ) {
        self.push(
            (FindingSeverity::Warning, code),
            pointer,
            true,
            message.into(),
        );
    }

    /// A warning that points at the value instead of the key.
    pub fn warn_at_value(
        &mut self,
        code: &'static str,
        pointer: String,
        message: impl Into<FindingMessage>,
    ) {
        self.push(
            (FindingSeverity::Warning, code),
            pointer,
            false,
            message.into(),
        );
    }

    /// A mistake that KrakenD's check passes and the embedded engine cannot serve: an error where that engine is meant.
    pub fn error_if_embedded(
        &mut self,
        code: &'static str,
        pointer: String,
        message: impl Into<FindingMessage>,
    ) {
        self.push((self.severity(), code), pointer, false, message.into());
    }

    /// The same, said at the key.
    pub fn error_if_embedded_at_key(
        &mut self,
        code: &'static str,
        pointer: String,
        message: impl Into<FindingMessage>,
    ) {
        self.push((self.severity(), code), pointer, true, message.into());
    }

    /// What only a real KrakenD refuses.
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
        self.push((severity, code), pointer, false, message.into());
    }

    /// What only who runs the embedded engine should know.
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

    /// What a real KrakenD does and the embedded engine cannot, said at the key. A fleet of KrakenDs need not hear of it.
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

    /// What the embedded engine cannot do, and a real KrakenD may not know either.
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

    /// Warns a fleet with KrakenDs of a feature that only the embedded gateway has. `in_krakend` says what KrakenD does with it.
    pub fn needs_embedded(
        &mut self,
        code: &'static str,
        pointer: String,
        krakend_behavior: FindingMessage,
    ) {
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
