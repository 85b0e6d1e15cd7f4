//! Puts a template's actions back into an edited copy of its rendering, so that `config adopt` publishes none of this node's values.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;

/// The minimum length for recognizing a value by its text. A shorter one, such as `prod`, may occur elsewhere by chance.
const MIN_DISTINCTIVE_BYTES: usize = 8;

/// An edit cannot be separated from this node's values.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum TemplateRestoreError {
    #[error("the edited file is not JSON")]
    NotJson,
    #[error(
        "this node's variables decide the keys or lists of its file, so the edit cannot be adopted: make it in the template, and publish that"
    )]
    Restructured,
    #[error(
        "the edit at {pointer} holds a value of this node's environment, so it cannot be adopted: make it in the template, and publish that"
    )]
    HoldsValue { pointer: String },
}

/// The values that rendering changed in a template that is JSON itself. It has no `Debug`, because it holds secrets.
#[derive(Default)]
pub(crate) struct TemplateSubstitutions {
    /// The strings that rendering changed, keyed by JSON pointer.
    strings: BTreeMap<String, StringSubstitution>,
    /// The values that must not be published.
    values: BTreeSet<String>,
    is_restructured: bool,
}

struct StringSubstitution {
    template_text: String,
    rendered: String,
}

impl TemplateSubstitutions {
    /// Compares `template` with its rendering on a node that has these `secrets` and these values in its `environment`.
    pub fn new(
        template: &str,
        rendered: &str,
        secrets: impl Iterator<Item = String>,
        environment: impl Iterator<Item = String>,
    ) -> Self {
        let filled_in = environment.filter(|value| {
            value.len() >= MIN_DISTINCTIVE_BYTES
                && rendered.contains(value)
                && !template.contains(value)
        });
        let mut substitutions = Self {
            values: secrets.chain(filled_in).collect(),
            ..Self::default()
        };
        match (
            serde_json::from_str(template),
            serde_json::from_str(rendered),
        ) {
            (Ok(template), Ok(rendered)) => substitutions.compare(&template, &rendered, ""),
            _ => substitutions.is_restructured = template != rendered,
        }
        substitutions
    }

    fn compare(&mut self, template: &Value, rendered: &Value, pointer: &str) {
        match (template, rendered) {
            _ if template == rendered => {}
            (Value::String(template_text), Value::String(rendered)) => {
                let substitution = StringSubstitution {
                    template_text: template_text.clone(),
                    rendered: rendered.clone(),
                };
                self.strings.insert(pointer.to_owned(), substitution);
            }
            (Value::Array(before), Value::Array(after)) if before.len() == after.len() => {
                for (index, (before, after)) in before.iter().zip(after).enumerate() {
                    self.compare(before, after, &format!("{pointer}/{index}"));
                }
            }
            (Value::Object(before), Value::Object(after)) if before.keys().eq(after.keys()) => {
                for ((key, before), after) in before.iter().zip(after.values()) {
                    self.compare(before, after, &child_pointer(pointer, key));
                }
            }
            _ => self.is_restructured = true,
        }
    }

    /// Converts the `edited` rendering back into a template.
    pub fn restore(&self, edited: &[u8]) -> Result<Vec<u8>, TemplateRestoreError> {
        if self.is_restructured {
            return Err(TemplateRestoreError::Restructured);
        }
        let mut document =
            serde_json::from_slice(edited).map_err(|_| TemplateRestoreError::NotJson)?;
        self.restore_value(&mut document, "")?;
        Ok(format!("{document:#}\n").into_bytes())
    }

    fn restore_value(&self, value: &mut Value, pointer: &str) -> Result<(), TemplateRestoreError> {
        match value {
            Value::String(text) => match self.template_text(text, pointer) {
                Some(template_text) => template_text.clone_into(text),
                None => self.require_public(text, pointer)?,
            },
            Value::Array(items) => {
                for (index, item) in items.iter_mut().enumerate() {
                    self.restore_value(item, &format!("{pointer}/{index}"))?;
                }
            }
            Value::Object(members) => {
                for (key, member) in members {
                    self.require_public(key, pointer)?;
                    self.restore_value(member, &child_pointer(pointer, key))?;
                }
            }
            _ => {}
        }
        Ok(())
    }

    /// Returns the template text for a rendered string, even if the edit has moved or copied the string.
    fn template_text(&self, text: &str, pointer: &str) -> Option<&str> {
        let in_place = self.strings.get(pointer).filter(|it| it.rendered == text);
        let is_distinctive = text.len() >= MIN_DISTINCTIVE_BYTES || self.values.contains(text);
        let moved = || {
            let mut all = self.strings.values();
            all.find(|it| is_distinctive && it.rendered == text)
        };
        in_place.or_else(moved).map(|it| it.template_text.as_str())
    }

    fn require_public(&self, text: &str, pointer: &str) -> Result<(), TemplateRestoreError> {
        if self.values.iter().any(|value| text.contains(value)) {
            let pointer = pointer.to_owned();
            return Err(TemplateRestoreError::HoldsValue { pointer });
        }
        Ok(())
    }
}

fn child_pointer(pointer: &str, key: &str) -> String {
    let mut pointer = pointer.to_owned();
    krakend_redact::push_token(&mut pointer, key);
    pointer
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    const TEMPLATE: &str = "/x?a={{ env `TOKEN` | b64enc }}&b={{ env `UPSTREAM` }}";
    const RENDERED: &str = "/x?a=cGx1bQ==&b=user:pear-12";

    fn restore(
        template: &Value,
        rendered: &Value,
        edited: &Value,
    ) -> Result<Value, TemplateRestoreError> {
        let substitutions = TemplateSubstitutions::new(
            &template.to_string(),
            &rendered.to_string(),
            ["cGx1bQ==".to_owned()].into_iter(),
            ["user:pear-12", "GET"].map(String::from).into_iter(),
        );
        let restored = substitutions.restore(edited.to_string().as_bytes())?;
        Ok(serde_json::from_slice(&restored).expect("JSON"))
    }

    #[test]
    fn actions_come_back_whole_and_an_edited_value_is_refused() {
        let template = json!({"m": "{{ env `M` }}", "l": [TEMPLATE]});
        let rendered = json!({"m": "GET", "l": [RENDERED]});
        assert_eq!(
            restore(
                &template,
                &rendered,
                &json!({"m": "GET", "l": ["GET", RENDERED]})
            ),
            Ok(json!({"m": "{{ env `M` }}", "l": ["GET", TEMPLATE]}))
        );
        for edit in ["/y?b=user:pear-12", "/y?a=cGx1bQ=="] {
            let pointer = "/l/0".to_owned();
            assert_eq!(
                restore(&template, &rendered, &json!({"l": [edit]})),
                Err(TemplateRestoreError::HoldsValue { pointer })
            );
        }
    }

    #[test]
    fn a_rendering_with_other_keys_is_refused() {
        let rendered = json!({"GET": 1});
        assert_eq!(
            restore(&json!({"{{ env `M` }}": 1}), &rendered, &rendered),
            Err(TemplateRestoreError::Restructured)
        );
    }
}
