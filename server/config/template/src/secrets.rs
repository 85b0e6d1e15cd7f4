//! Tracks secrets and the strings derived from them, and removes them from messages.

use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::rc::Rc;
use std::sync::Arc;

use crate::budget::RenderBudget;
use crate::error::Result;
use crate::value::Value;
use crate::{DerivedSecret, TemplateErrorKind};

/// Exceeding this fails the rendering, because an untracked secret could not be redacted.
const MAX_SECRETS: usize = 4096;
/// Longer messages are cut, which also bounds the work of redacting them.
const MAX_MESSAGE_BYTES: usize = 4096;

#[derive(Default)]
pub(crate) struct SecretTracker {
    /// The variable that each secret value came from.
    variables: BTreeMap<Arc<str>, Rc<str>>,
}

impl SecretTracker {
    pub fn record(&mut self, value: Arc<str>, variable: Rc<str>) -> Result<()> {
        if !value.is_empty() {
            self.variables.entry(value).or_insert(variable);
        }
        if self.variables.len() > MAX_SECRETS {
            return Err(TemplateErrorKind::Limit(format!(
                "the strings derived from secrets exceed the limit of {MAX_SECRETS}; pass secrets through fewer functions"
            )));
        }
        Ok(())
    }

    /// Records the strings that a function derived from a secret in its arguments. A result that still contains those secrets
    /// verbatim needs no entry of its own.
    pub fn record_derived(
        &mut self,
        arguments: &[Value],
        results: Vec<Arc<str>>,
        budget: &RenderBudget,
    ) -> Result<()> {
        if self.variables.is_empty() || results.is_empty() {
            return Ok(());
        }
        let inputs = self.find_in(arguments, budget)?;
        for result in results {
            for secret in &inputs {
                budget.check_time()?;
                if !result.contains(&**secret) {
                    let variable = self.variables[secret].clone();
                    self.record(result, variable)?;
                    break;
                }
            }
        }
        Ok(())
    }

    /// The known secrets that occur anywhere in the values.
    fn find_in(&self, values: &[Value], budget: &RenderBudget) -> Result<BTreeSet<Arc<str>>> {
        let mut found = BTreeSet::new();
        let mut visited = HashSet::new();
        let mut pending = values.to_vec();
        while let Some(value) = pending.pop() {
            match &value {
                Value::String(text) => {
                    for secret in self.variables.keys() {
                        budget.check_time()?;
                        if text.contains(&**secret) {
                            found.insert(secret.clone());
                        }
                    }
                }
                Value::List(list) if visited.insert(Rc::as_ptr(list).addr()) => {
                    pending.extend_from_slice(&list.items);
                }
                Value::Map(map) if visited.insert(Rc::as_ptr(map).addr()) => {
                    for (key, value) in map.entries.borrow().iter() {
                        pending.extend([Value::String(key.clone()), value.clone()]);
                    }
                }
                _ => {}
            }
        }
        Ok(found)
    }

    /// Replaces every secret with `${secret:NAME}`, also where secrets overlap.
    pub fn redact(&self, message: &str) -> String {
        // Also match each secret's escaped form, because the host's error message may quote the file name that it was given.
        let escaped: Vec<_> = self
            .variables
            .iter()
            .map(|(secret, variable)| (format!("{secret:?}"), variable))
            .collect();
        let escaped = escaped
            .iter()
            .map(|(quoted, variable)| (&quoted[1..quoted.len() - 1], *variable));
        let plain = self
            .variables
            .iter()
            .map(|(secret, variable)| (&**secret, variable));
        let mut patterns: Vec<_> = plain.chain(escaped).collect();
        patterns.sort_by_key(|(pattern, _)| std::cmp::Reverse(pattern.len()));

        let mut redacted = String::new();
        let mut hidden_until = 0;
        for (offset, c) in message.char_indices() {
            if offset >= MAX_MESSAGE_BYTES {
                redacted.push('…');
                break;
            }
            let longest = patterns
                .iter()
                .find(|(pattern, _)| message[offset..].starts_with(pattern));
            if let Some((pattern, variable)) = longest
                && offset + pattern.len() > hidden_until
            {
                redacted.push_str(&format!("${{secret:{variable}}}"));
                hidden_until = offset + pattern.len();
            }
            if offset >= hidden_until {
                redacted.push(c);
            }
        }
        redacted
    }

    pub fn to_list(&self) -> Vec<DerivedSecret> {
        let secrets = self
            .variables
            .iter()
            .map(|(value, variable)| DerivedSecret {
                value: value.to_string(),
                variable: variable.to_string(),
            });
        secrets.collect()
    }
}
