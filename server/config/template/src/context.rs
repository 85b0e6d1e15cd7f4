//! The state of one rendering that the executor and the functions share.

use std::collections::BTreeSet;
use std::rc::{Rc, Weak};
use std::sync::Arc;

use crate::budget::{self, RenderBudget};
use crate::error::{Result, execution_error};
use crate::functions::RegexCache;
use crate::secrets::SecretTracker;
use crate::value::{ElementType, MapValue, Value};
use crate::{
    MissingInclude, RenderOptions, RenderOutput, SourcePosition, TemplateErrorKind, TemplateHost,
};
use crate::{SettingsReference, TemplateError, TemplateVariable};

/// The maximum length of each warning list of a rendering: missing values, includes and settings.
const MAX_WARNINGS: usize = 100;
/// The estimated overhead of an allocation, in addition to its content.
const ALLOCATION_OVERHEAD_BYTES: usize = 48;
/// Estimated bytes of a dictionary entry, including its share of a half-full tree node.
const ENTRY_BYTES: usize = 80;
/// The size of a B-tree node, which even a dictionary with one entry allocates.
const MAP_NODE_BYTES: usize = 450;

pub(crate) struct RenderContext<'a> {
    /// The position of the node that is being executed.
    pub file: &'a str,
    pub line: usize,
    pub budget: RenderBudget,
    pub secrets: SecretTracker,
    pub regexes: RegexCache,
    host: &'a mut dyn TemplateHost,
    options: &'a RenderOptions,
    placeholders: BTreeSet<String>,
    /// The dictionaries that functions have modified. They are emptied on drop, so that a dictionary that contains itself does
    /// not leak.
    modified_maps: Vec<Weak<MapValue>>,
    rendering: RenderOutput,
}

impl<'a> RenderContext<'a> {
    pub fn new(host: &'a mut dyn TemplateHost, options: &'a RenderOptions, file: &'a str) -> Self {
        Self {
            file,
            line: 1,
            budget: RenderBudget::new(options.timeout),
            secrets: SecretTracker::default(),
            regexes: RegexCache::default(),
            host,
            options,
            placeholders: BTreeSet::new(),
            modified_maps: Vec::new(),
            rendering: RenderOutput::default(),
        }
    }

    fn position(&self) -> SourcePosition {
        SourcePosition {
            file: self.file.to_owned(),
            line: self.line,
        }
    }

    /// Adds the current position to an error and redacts its message.
    pub fn locate(&self, kind: TemplateErrorKind) -> TemplateError {
        let kind = match kind {
            TemplateErrorKind::Execution(message) => {
                TemplateErrorKind::Execution(self.secrets.redact(&message))
            }
            TemplateErrorKind::UnusableText(message) => {
                TemplateErrorKind::UnusableText(self.secrets.redact(&message))
            }
            // The other kinds of error contain no template values, so they need no redaction.
            other => other,
        };
        TemplateError::new(self.file, self.line, kind)
    }

    pub fn into_rendering(mut self) -> RenderOutput {
        let mut rendering = std::mem::take(&mut self.rendering);
        rendering.secrets = self.secrets.to_list();
        for missing in &mut rendering.missing_settings {
            missing.name = self.secrets.redact(&missing.name);
        }
        for missing in &mut rendering.missing_includes {
            missing.name = self.secrets.redact(&missing.name);
        }
        rendering
    }

    pub fn write(&mut self, text: &str) -> Result<()> {
        let limit = self.options.max_output_bytes;
        if self.rendering.text.len() + text.len() > limit {
            let message = format!("the output exceeds the size limit of {limit} bytes");
            return Err(TemplateErrorKind::Limit(message));
        }
        self.rendering.text.push_str(text);
        Ok(())
    }

    pub fn write_missing_value(&mut self) -> Result<()> {
        let position = self.position();
        push_warning(&mut self.rendering.missing_values, position);
        self.write("<no value>")
    }

    pub fn record_missing_settings(&mut self, name: &str) {
        let missing = SettingsReference {
            name: name.to_owned(),
            position: self.position(),
        };
        push_warning(&mut self.rendering.missing_settings, missing);
    }

    pub fn unsupported_result(&self) -> &'static str {
        self.options.unsupported_result.unwrap_or_default()
    }

    pub fn read_variable(&mut self, name: &str) -> Result<String> {
        Ok(match self.host.variable(name) {
            TemplateVariable::Plain(text) => text,
            TemplateVariable::Secret(text) => {
                self.secrets.record(text.as_str().into(), name.into())?;
                text
            }
            TemplateVariable::Placeholder(text) => {
                if self.options.placeholders_are_empty && self.placeholders.insert(text.clone()) {
                    self.budget.allocate(ENTRY_BYTES + text.len())?;
                }
                text
            }
        })
    }

    pub fn read_partial(&mut self, name: &str) -> Result<String> {
        let text = self
            .host
            .include(name)
            .map_err(TemplateErrorKind::UnusableText)?;
        if text.is_none() {
            self.budget.allocate(name.len())?;
            let missing = MissingInclude {
                name: name.to_owned(),
                position: self.position(),
            };
            push_warning(&mut self.rendering.missing_includes, missing);
        }
        Ok(text.unwrap_or_default())
    }

    /// Whether the value is a placeholder that counts as the empty string, also after `upper` or `lower`.
    pub fn is_empty_placeholder(&self, value: &Value) -> bool {
        let is_same = |text: &str| {
            self.placeholders
                .iter()
                .any(|it| it.eq_ignore_ascii_case(text))
        };
        matches!(value, Value::String(text) if is_same(text))
    }

    pub fn is_true(&self, value: &Value) -> bool {
        !value.is_empty() && !self.is_empty_placeholder(value)
    }

    /// Stores an entry in an existing dictionary.
    pub fn insert(&mut self, map: &Rc<MapValue>, key: Arc<str>, value: Value) -> Result<()> {
        if map.is_nil {
            return Err(execution_error(
                "the dictionary is missing; create it with `dict`",
            ));
        }
        if map.element_type == ElementType::String && !matches!(value, Value::String(_)) {
            return Err(execution_error("a result of `split` can only hold strings"));
        }
        if !map.is_modified.replace(true) {
            self.budget.allocate(MAP_NODE_BYTES)?;
            self.modified_maps.push(Rc::downgrade(map));
        }
        let replaced = map.entries.borrow_mut().insert(key, value);
        if replaced.is_none() {
            self.budget.allocate(ENTRY_BYTES)?;
        }
        Ok(())
    }

    /// Charges the budget for the parts of a function's result that the function created, and
    /// returns the strings among them. A part is new if nothing else refers to it.
    pub fn account_for(&self, value: &Value, new_strings: &mut Vec<Arc<str>>) -> Result<()> {
        match value {
            Value::String(text) => self.account_for_string(text, new_strings)?,
            Value::List(list) if Rc::strong_count(list) == 1 => {
                budget::check_item_count(list.items.len())?;
                let bytes = list.items.capacity() * size_of::<Value>();
                self.budget.allocate(ALLOCATION_OVERHEAD_BYTES + bytes)?;
                for item in &list.items {
                    self.account_for(item, new_strings)?;
                }
            }
            Value::Map(map) if Rc::strong_count(map) == 1 => {
                let entries = map.entries.borrow();
                self.budget
                    .allocate(MAP_NODE_BYTES + entries.len() * ENTRY_BYTES)?;
                for (key, value) in entries.iter() {
                    // Skip the keys of a `split` result: they are `_0`, `_1` and so on, and do not derive from the input.
                    if map.element_type == ElementType::Any {
                        self.account_for_string(key, new_strings)?;
                    }
                    self.account_for(value, new_strings)?;
                }
            }
            _ => {}
        }
        Ok(())
    }

    fn account_for_string(&self, text: &Arc<str>, new_strings: &mut Vec<Arc<str>>) -> Result<()> {
        if Arc::strong_count(text) == 1 {
            budget::check_string_size(text.len())?;
            self.budget
                .allocate(ALLOCATION_OVERHEAD_BYTES + text.len())?;
            new_strings.push(text.clone());
        }
        Ok(())
    }
}

impl Drop for RenderContext<'_> {
    fn drop(&mut self) {
        for map in self.modified_maps.iter().filter_map(Weak::upgrade) {
            map.entries.take();
        }
    }
}

fn push_warning<T: PartialEq>(warnings: &mut Vec<T>, warning: T) {
    if warnings.len() < MAX_WARNINGS && !warnings.contains(&warning) {
        warnings.push(warning);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::value::MapEntries;

    struct EmptyHost;

    impl TemplateHost for EmptyHost {
        fn variable(&mut self, _: &str) -> TemplateVariable {
            TemplateVariable::Plain(String::new())
        }

        fn include(&mut self, _: &str) -> Result<Option<String>, String> {
            Ok(None)
        }
    }

    #[test]
    fn a_dictionary_that_contains_itself_is_freed_with_the_context() {
        let (mut host, options) = (EmptyHost, RenderOptions::default());
        let mut context = RenderContext::new(&mut host, &options, "main");
        let map = Rc::new(MapValue::new(ElementType::Any, MapEntries::new()));
        let cycle = Value::list(vec![Value::Map(map.clone())]);
        context.insert(&map, "self".into(), cycle).unwrap();
        let observer = Rc::downgrade(&map);
        drop(map);
        assert!(observer.upgrade().is_some());
        drop(context);
        assert!(observer.upgrade().is_none());
    }
}
