//! How bad something is depends on who will serve the document.

use super::findings::Place;
use super::report::{Severity, Strictness};
use super::walk::Walk;

/// More reasons would help nobody.
const MAX_REASONS: usize = 200;

/// What is told of a place. Equal ones are one kind with a number of places.
pub struct Message {
    text: String,
    /// Names the kind where the text names more, such as one host of many.
    subject: Option<String>,
}

impl Message {
    pub fn about(subject: impl Into<String>, text: String) -> Self {
        Message {
            text,
            subject: Some(subject.into()),
        }
    }
}

impl From<String> for Message {
    fn from(text: String) -> Self {
        Message {
            text,
            subject: None,
        }
    }
}

impl From<&str> for Message {
    fn from(text: &str) -> Self {
        text.to_owned().into()
    }
}

impl Walk {
    fn push(
        &mut self,
        kind: (Severity, &'static str),
        pointer: String,
        at_key: bool,
        message: Message,
    ) {
        let subject = message.subject.unwrap_or_else(|| message.text.clone());
        let place = Place { pointer, at_key };
        self.findings.add(kind, place, subject, || message.text);
    }

    /// What KrakenD refuses as well: an error in any fleet.
    pub fn error(&mut self, code: &'static str, pointer: String, message: impl Into<Message>) {
        self.push((Severity::Error, code), pointer, false, message.into());
    }

    /// What the author should know.
    pub fn warn(&mut self, code: &'static str, pointer: String, message: impl Into<Message>) {
        self.push((Severity::Warning, code), pointer, true, message.into());
    }

    /// A warning that points at the value instead of the key.
    pub fn warn_at_value(
        &mut self,
        code: &'static str,
        pointer: String,
        message: impl Into<Message>,
    ) {
        self.push((Severity::Warning, code), pointer, false, message.into());
    }

    /// A mistake that KrakenD's check passes and the embedded engine cannot serve: an error where that engine is meant.
    pub fn strict(&mut self, code: &'static str, pointer: String, message: impl Into<Message>) {
        self.push((self.severity(), code), pointer, false, message.into());
    }

    /// The same, said at the key.
    pub fn strict_key(&mut self, code: &'static str, pointer: String, message: impl Into<Message>) {
        self.push((self.severity(), code), pointer, true, message.into());
    }

    /// What only a real KrakenD refuses.
    pub fn real_only(&mut self, code: &'static str, pointer: String, message: impl Into<Message>) {
        let severity = match self.strictness {
            Strictness::Strict | Strictness::Mixed => Severity::Warning,
            Strictness::Lenient => Severity::Error,
        };
        self.push((severity, code), pointer, false, message.into());
    }

    /// What only who runs the embedded engine should know.
    pub fn aside(&mut self, code: &'static str, pointer: String, message: impl Into<Message>) {
        if !self.is_lenient() {
            self.warn(code, pointer, message);
        }
    }

    /// What a real KrakenD does and the embedded engine cannot, said at the key. A fleet of KrakenDs need not hear of it.
    pub fn unsupported(
        &mut self,
        code: &'static str,
        pointer: String,
        message: impl Into<Message>,
    ) {
        let message = message.into();
        match self.strictness {
            Strictness::Strict | Strictness::Mixed => self.doubtful(code, pointer, message),
            Strictness::Lenient => self.keep_from_engine(&message.text),
        }
    }

    /// What the embedded engine cannot do, and a real KrakenD may not know either.
    pub fn doubtful(&mut self, code: &'static str, pointer: String, message: impl Into<Message>) {
        let message = message.into();
        self.keep_from_engine(&message.text);
        self.strict_key(code, pointer, message);
    }

    /// Warns a fleet with KrakenDs of a feature that only the embedded gateway has. `in_krakend` says what KrakenD does with it.
    pub fn needs_embedded(&mut self, code: &'static str, pointer: String, in_krakend: Message) {
        if self.strictness != Strictness::Strict {
            let text = format!(
                "{}; it needs the embedded gateway (`fleets gateway embedded`)",
                in_krakend.text
            );
            self.warn(code, pointer, Message { text, ..in_krakend });
        }
    }

    fn keep_from_engine(&mut self, why: &str) {
        if self.unsupported.len() < MAX_REASONS {
            self.unsupported.push(why.to_owned());
        }
    }

    pub fn is_lenient(&self) -> bool {
        self.strictness == Strictness::Lenient
    }

    fn severity(&self) -> Severity {
        match self.strictness {
            Strictness::Strict | Strictness::Mixed => Severity::Error,
            Strictness::Lenient => Severity::Warning,
        }
    }
}
