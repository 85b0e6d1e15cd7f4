//! Notices when a template looks for a settings file that was not read. Go gives an empty value there, and conditions on it are false.

use std::collections::HashMap;
use std::rc::{Rc, Weak};

use crate::context::RenderContext;
use crate::value::{MapValue, Value};

/// The name that is recorded when a template wants all settings files, or one whose name is unknown.
const ANY_FILE: &str = "*";
/// The functions whose result holds the entries of their arguments.
const COPYING_FUNCTIONS: [&str; 8] = [
    "deepCopy",
    "merge",
    "mergeOverwrite",
    "mustDeepCopy",
    "mustMerge",
    "mustMergeOverwrite",
    "omit",
    "pick",
];

/// Tracks the root dictionary, which holds all settings files, in order to detect lookups of missing files.
#[derive(Default)]
pub(crate) struct SettingsTracker {
    /// The root dictionary and its copies, keyed by address. The weak reference prevents the address from being reused.
    roots: HashMap<*const MapValue, Weak<MapValue>>,
    /// Whether no settings file was loaded. A single file may be optional, but if there are none, the directory was probably not
    /// found. Copies of the root dictionary are then tracked too.
    has_no_files: bool,
}

impl SettingsTracker {
    pub fn new(root: &Value) -> Self {
        let mut tracker = Self {
            roots: HashMap::new(),
            has_no_files: matches!(root, Value::Map(map) if map.entries.borrow().is_empty()),
        };
        tracker.add_root(root);
        tracker
    }

    pub fn add_root(&mut self, value: &Value) {
        if let Value::Map(map) = value {
            self.roots.insert(Rc::as_ptr(map), Rc::downgrade(map));
        }
    }

    fn is_root(&self, value: &Value) -> bool {
        matches!(value, Value::Map(map) if self.roots.contains_key(&Rc::as_ptr(map)))
    }

    /// Whether the result of this call must be passed to [`Self::add_root`].
    pub fn is_copied_by(&self, function: &str, arguments: &[Value]) -> bool {
        self.has_no_files
            && COPYING_FUNCTIONS.contains(&function)
            && arguments.iter().any(|it| self.is_root(it))
    }

    /// Records missing settings if a template reads all entries of the root dictionary and it is empty.
    pub fn check_iteration(&self, value: &Value, context: &mut RenderContext<'_>) {
        let is_empty = matches!(value, Value::Map(map) if map.entries.borrow().is_empty());
        if is_empty && self.is_root(value) {
            context.record_missing_settings(ANY_FILE);
        }
    }

    /// Follows `path` from `value`, and records a missing settings file if a key is absent from the root dictionary. The root may
    /// be in the middle of the path, as in `.root.auth`.
    pub fn check_path<'p>(
        &self,
        value: &Value,
        path: impl Iterator<Item = &'p str>,
        context: &mut RenderContext<'_>,
    ) {
        let mut current = value.clone();
        for key in path {
            let Value::Map(map) = &current else { return };
            let Some(next) = map.get(key) else {
                if self.is_root(&current) {
                    self.record(key, context);
                }
                return;
            };
            current = next;
        }
    }

    /// Records a missing settings file. An empty name, which an unset variable produces, refers to no particular file. Whether
    /// the variable may be unset is checked elsewhere.
    fn record(&self, name: &str, context: &mut RenderContext<'_>) {
        if context.is_true(&name.into()) {
            context.record_missing_settings(name);
        } else if self.has_no_files {
            context.record_missing_settings(ANY_FILE);
        }
    }

    /// Like [`Self::check_path`] and [`Self::check_iteration`], for the functions that read dictionaries.
    pub fn check_call(&self, function: &str, arguments: &[Value], context: &mut RenderContext<'_>) {
        let (map, keys) = match (function, arguments) {
            ("index" | "get", [map, keys @ ..]) => (map, keys),
            ("hasKey", [map, keys @ ..]) if self.has_no_files => (map, keys),
            ("pick", [map, key, ..]) if self.has_no_files => (map, std::slice::from_ref(key)),
            ("dig", [keys @ .., _default, map]) => (map, keys),
            ("pluck", [_key, map]) => (map, &arguments[..1]),
            ("keys" | "values" | "marshal" | "toJson" | "toRawJson" | "toPrettyJson", [map]) => {
                return self.check_iteration(map, context);
            }
            _ => return,
        };
        let names = keys.iter().map_while(|key| match key {
            Value::String(text) => Some(&**text),
            _ => None,
        });
        self.check_path(map, names, context);
    }
}
