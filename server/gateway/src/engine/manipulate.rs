//! Transforms a backend's response before it is merged, by applying `target`, `allow` or `deny`, `mapping` and `group`.

use std::collections::HashMap;

use compact_str::CompactString;

use crate::base::json::{JsonObject, LazyJson};
use crate::config::BackendConfig;
use crate::features::proxy;
use crate::features::proxy::flatmap::FlatmapFilter;

/// The response manipulations of one backend, precompiled from its configuration.
#[derive(Debug)]
pub struct ResponseManipulation {
    target: Vec<String>,
    filter: FieldFilter,
    mapping: Vec<(String, String)>,
    group: Option<String>,
}

#[derive(Debug)]
enum FieldFilter {
    None,
    Allow(FieldTree),
    Deny(FieldTree),
    /// A flatmap replaces `allow`, `deny` and `mapping`.
    Flatmap(FlatmapFilter),
}

/// Dotted field paths as a tree. `None` marks the last segment of a path.
#[derive(Debug, Default)]
struct FieldTree(HashMap<String, Option<FieldTree>>);

impl ResponseManipulation {
    pub fn new(backend: &BackendConfig) -> Self {
        let options = backend.extra.get(proxy::NAMESPACE);
        let flatmap = options.and_then(FlatmapFilter::from_options);
        let mapping = match flatmap {
            Some(_) => Vec::new(),
            None => backend.mapping.clone(),
        };
        let filter = match (flatmap, &*backend.allow, &*backend.deny) {
            (Some(flatmap), ..) => FieldFilter::Flatmap(flatmap),
            (_, [], []) => FieldFilter::None,
            (_, [], deny) => FieldFilter::Deny(FieldTree::from_deny_list(deny)),
            (_, allow, _) => FieldFilter::Allow(FieldTree::from_allow_list(allow)),
        };
        let target = match backend.target.as_str() {
            "" => Vec::new(),
            target => target.split('.').map(str::to_owned).collect(),
        };
        ResponseManipulation {
            target,
            filter,
            mapping,
            group: Some(backend.group.clone()).filter(|group| !group.is_empty()),
        }
    }

    /// Whether the data is expanded. `group` alone only wraps it.
    pub fn expands_data(&self) -> bool {
        !self.target.is_empty()
            || !matches!(self.filter, FieldFilter::None)
            || !self.mapping.is_empty()
    }

    /// Applies all manipulations, in KrakenD's order, to an object or `null`.
    pub fn apply(&self, mut data: LazyJson) -> LazyJson {
        if data.is_null() && self.target.is_empty() {
            return self.wrap_in_group(data);
        }
        for part in &self.target {
            // If the target is missing or is not an object, the result is an empty object.
            let inner = data
                .into_object()
                .and_then(|mut it| it.remove(part.as_str()));
            data = match inner {
                Some(inner) if inner.is_object() => inner,
                _ => return self.wrap_in_group(LazyJson::empty_object()),
            };
        }
        match &self.filter {
            FieldFilter::None => {}
            FieldFilter::Flatmap(flatmap) => data = flatmap.apply(data),
            FieldFilter::Allow(tree) => {
                if let Some(members) = data.object_mut()
                    && !tree.retain_allowed(members)
                {
                    members.clear();
                }
            }
            FieldFilter::Deny(tree) => {
                if let Some(members) = data.object_mut() {
                    tree.remove_denied(members);
                }
            }
        }
        for (from, to) in &self.mapping {
            if let Some(members) = data.object_mut()
                && let Some(value) = members.remove(from.as_str())
                // As in KrakenD, a field that is mapped to its own name is removed.
                && from != to
            {
                members.insert(CompactString::from(to.as_str()), value);
            }
        }
        self.wrap_in_group(data)
    }

    fn wrap_in_group(&self, data: LazyJson) -> LazyJson {
        match &self.group {
            Some(group) => JsonObject::from([(CompactString::from(group.as_str()), data)]).into(),
            None => data,
        }
    }
}

impl FieldTree {
    /// Builds the tree for `allow`. If one field path is a prefix of another, the later one wins, as in KrakenD.
    fn from_allow_list(fields: &[String]) -> Self {
        let mut root = FieldTree::default();
        for field in fields {
            let mut tree = &mut root;
            let mut parts = field.split('.').peekable();
            while let Some(part) = parts.next() {
                if parts.peek().is_none() {
                    tree.0.insert(part.to_owned(), None);
                    break;
                }
                let entry = tree.0.entry(part.to_owned());
                tree = entry.or_default().get_or_insert_default();
            }
        }
        root
    }

    /// Builds the tree for `deny`. If one field path is a prefix of another, the shorter one wins.
    fn from_deny_list(fields: &[String]) -> Self {
        let mut root = FieldTree::default();
        for field in fields {
            let mut tree = &mut root;
            let mut parts = field.split('.').peekable();
            while let Some(part) = parts.next() {
                if parts.peek().is_none() {
                    tree.0.insert(part.to_owned(), None);
                    break;
                }
                let entry = tree.0.entry(part.to_owned());
                match entry.or_insert_with(|| Some(FieldTree::default())) {
                    Some(inner) => tree = inner,
                    None => break,
                }
            }
        }
        root
    }

    /// Removes all but the allowed fields. Returns false if none are left.
    fn retain_allowed(&self, members: &mut JsonObject) -> bool {
        members.retain(|name, value| match self.0.get(name.as_str()) {
            Some(None) => true,
            Some(Some(tree)) => value.object_mut().is_some_and(|it| tree.retain_allowed(it)),
            None => false,
        });
        !members.is_empty()
    }

    fn remove_denied(&self, members: &mut JsonObject) {
        members.retain(|name, value| match self.0.get(name.as_str()) {
            Some(None) => false,
            Some(Some(tree)) => {
                if let Some(inner) = value.object_mut() {
                    tree.remove_denied(inner);
                }
                true
            }
            None => true,
        });
    }
}
