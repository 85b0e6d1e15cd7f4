//! The findings that a document's author has accepted one by one, in the document itself.
//!
//! The list is at the root, so in a fleet with teams it belongs to the platform.

use std::collections::HashSet;

use serde_json::Value;

use super::linter::ConfigLinter;

/// Gateways take this key for a comment.
const KEY: &str = "@accepted_findings";
/// Stands for the service and for every endpoint and backend.
const ANY_SCOPE: &str = "*";

#[derive(Default)]
pub struct AcceptedFindings(HashSet<String>);

impl AcceptedFindings {
    /// Reads a list of subjects, or an object with a reason for each.
    pub fn read(linter: &mut ConfigLinter, root: &Value) -> Self {
        let subjects: Option<Vec<&str>> = match &root[KEY] {
            Value::Null => return Self::default(),
            Value::Object(reasons) if reasons.values().all(Value::is_string) => {
                Some(reasons.keys().map(String::as_str).collect())
            }
            Value::Array(items) => items.iter().map(Value::as_str).collect(),
            _ => None,
        };
        let Some(subjects) = subjects else {
            let message = format!(
                "{KEY:?} accepts nothing: it must be a list of texts, or an object with a reason for each"
            );
            linter.warn_at_value("wrong-type", format!("/{KEY}"), message);
            return Self::default();
        };
        Self(subjects.iter().map(|text| text.trim().to_owned()).collect())
    }

    pub fn contains(&self, subject: &str) -> bool {
        if self.0.contains(subject) {
            return true;
        }
        let member = subject.rsplit_once(": ").map(|(_, member)| member);
        member.is_some_and(|member| self.0.contains(&format!("{ANY_SCOPE}: {member}")))
    }
}

/// Says how to accept the finding with this subject.
pub fn acceptance_advice(subject: &str) -> String {
    format!("if that is intended, list {subject:?} in {KEY:?} at the configuration's root")
}
