//! `flatmap_filter` of `proxy`: moves, appends and removes parts of a response. A `*` in a path matches every child.

use std::sync::Arc;

use compact_str::{CompactString, ToCompactString as _};
use futures::FutureExt as _;
use futures::future::BoxFuture;
use serde_json::Value;
use tokio::time::timeout_at;

use crate::base::json::LazyJson;
use crate::base::{interrupt, working_memory};
use crate::exchange::offload::Workers;
use crate::exchange::{NextProxy, Proxy, ProxyRequest, ProxyResponse};
use crate::features::Diagnostics;
use crate::upstream::client::BackendCallError;

pub const NAME: &str = "flatmap_filter";

/// The operations of one filter.
#[derive(Clone, Debug, Default)]
pub struct FlatmapFilter(Vec<FlatmapOperation>);

type FieldPath = Vec<CompactString>;

#[derive(Clone, Debug)]
enum FlatmapOperation {
    Move(FieldPath, FieldPath),
    Append(FieldPath, FieldPath),
    Delete(Vec<FieldPath>),
}

pub fn check(options: &Value, diagnostics: &mut Diagnostics) {
    let Some(filter) = options.get(NAME) else {
        return;
    };
    let Some(operations) = filter.as_array() else {
        let message =
            "flatmap_filter must be a list of operations; otherwise KrakenD filters nothing";
        return diagnostics.ignored(format!("/{NAME}"), message);
    };
    for (index, operation) in operations.iter().enumerate() {
        check_operation(operation, format!("/{NAME}/{index}"), diagnostics);
    }
}

/// Whether an operation, as it is written, deletes any field.
pub fn is_deletion(operation: &Value) -> bool {
    operation["type"] == "del" && operation["args"][0].is_string()
}

fn check_operation(operation: &Value, pointer: String, diagnostics: &mut Diagnostics) {
    let args = operation["args"].as_array();
    let are_strings = args.is_some_and(|it| it.iter().all(Value::is_string));
    let count = args.map_or(0, Vec::len);
    let two_paths = "\"args\" must be two paths: source and destination";
    let unknown = "KrakenD skips this operation: its \"type\" must be move, append or del";
    match operation["type"].as_str().unwrap_or_default() {
        // With such arguments, KrakenD panics on every response.
        "move" | "append" if count < 2 || !are_strings => diagnostics.error(pointer, two_paths),
        "move" | "append" if count > 2 => diagnostics.ignored(pointer, two_paths),
        "del" if args.is_none() => diagnostics.unprotected(
            pointer,
            "no field is deleted: \"args\" must be a list of paths",
        ),
        "del" if !are_strings => diagnostics.error(pointer, "\"args\" must be a list of paths"),
        "move" | "append" | "del" => {}
        other if other.to_lowercase().starts_with("del") => {
            diagnostics.unprotected(pointer, format!("no field is deleted, because {unknown}"))
        }
        _ => diagnostics.ignored(pointer, unknown),
    }
}

impl FlatmapFilter {
    /// Returns `None` if the options contain no filter.
    pub fn from_options(options: &Value) -> Option<Self> {
        let operations = options.get(NAME)?.as_array()?;
        let parsed = operations.iter().filter_map(|operation| {
            let args = operation.get("args")?.as_array()?.iter();
            let mut paths = args.filter_map(|it| Some(parse_path(it.as_str()?)));
            Some(match operation.get("type")?.as_str()? {
                "move" => FlatmapOperation::Move(paths.next()?, paths.next()?),
                "append" => FlatmapOperation::Append(paths.next()?, paths.next()?),
                "del" => FlatmapOperation::Delete(paths.collect()),
                _ => return None,
            })
        });
        // Without any operation that has a type, KrakenD applies `allow` and `deny` instead.
        let has_operation = operations
            .iter()
            .any(|operation| operation["type"].is_string());
        has_operation.then(|| FlatmapFilter(parsed.collect()))
    }

    /// Applies the operations. Both the input and the result are an object or `null`.
    pub fn apply(&self, data: LazyJson) -> LazyJson {
        let mut root = LazyJsonNode::from(data);
        for operation in &self.0 {
            match operation {
                FlatmapOperation::Move(from, to) => root.relocate(from, to),
                FlatmapOperation::Append(from, to) => root.append(from, to),
                FlatmapOperation::Delete(paths) => paths.iter().for_each(|path| root.delete(path)),
            }
        }
        root.into_json()
    }
}

struct FlatmapLayer {
    flatmap: Arc<FlatmapFilter>,
    workers: Workers,
    next: NextProxy,
}

/// Builds the layer that filters the merged response of several backends. Unlike KrakenD, it filters a partial one too.
pub fn wrap(flatmap: FlatmapFilter, next: NextProxy) -> NextProxy {
    Arc::new(FlatmapLayer {
        flatmap: Arc::new(flatmap),
        workers: Workers::default(),
        next,
    })
}

impl FlatmapLayer {
    async fn filter(&self, request: Box<ProxyRequest>) -> Result<ProxyResponse, BackendCallError> {
        let deadline = request.deadline;
        let mut response = self.next.call(request).await?;
        let apply = |flatmap: &FlatmapFilter, data| Ok(flatmap.apply(data));
        let filtering = self.workers.transform(&self.flatmap, response.data, apply);
        let result = timeout_at(deadline, filtering).await;
        response.data = result.map_err(|_| BackendCallError::Timeout)??;
        Ok(response)
    }
}

impl Proxy for FlatmapLayer {
    fn call(
        &self,
        request: Box<ProxyRequest>,
    ) -> BoxFuture<'_, Result<ProxyResponse, BackendCallError>> {
        self.filter(request).boxed()
    }
}

fn parse_path(text: &str) -> FieldPath {
    text.split('.').map(CompactString::from).collect()
}

/// A JSON value that is expanded into child nodes only where an operation descends into it.
#[derive(Clone, Debug)]
struct LazyJsonNode {
    /// The node's value while it has no children. A node whose children were all removed is `null`.
    value: LazyJson,
    children: Vec<(CompactString, LazyJsonNode)>,
    is_list: bool,
}

impl From<LazyJson> for LazyJsonNode {
    fn from(value: LazyJson) -> Self {
        LazyJsonNode {
            is_list: value.is_array(),
            value,
            children: Vec::new(),
        }
    }
}

impl LazyJsonNode {
    fn expand(&mut self) -> &mut Vec<(CompactString, LazyJsonNode)> {
        interrupt::checkpoint();
        if self.children.is_empty() && (self.value.is_object() || self.value.is_array()) {
            let value = std::mem::replace(&mut self.value, LazyJson::null());
            self.children = if self.is_list {
                let items = value.clone().into_array().unwrap_or_default();
                let items = items.into_iter().enumerate();
                items
                    .map(|(index, it)| (index.to_compact_string(), it.into()))
                    .collect()
            } else {
                let members = value.clone().into_object().unwrap_or_default();
                // `collect` would allocate room for four children at least.
                let mut children = Vec::with_capacity(members.len());
                children.extend(members.into_iter().map(|(name, it)| (name, it.into())));
                children
            };
            if self.children.is_empty() {
                self.value = value;
            }
        }
        &mut self.children
    }

    fn into_json(self) -> LazyJson {
        let children = self.children.into_iter();
        match (children.len(), self.is_list) {
            (0, _) => self.value,
            (_, true) => LazyJson::Array(children.map(|(_, it)| it.into_json()).collect()),
            (_, false) => {
                let members = children.map(|(name, it)| (name, it.into_json()));
                LazyJson::packed_object(members.collect())
            }
        }
    }

    fn child(&mut self, name: &str) -> Option<&mut LazyJsonNode> {
        let found = self.expand().iter_mut().find(|(it, _)| it == name);
        found.map(|(_, child)| child)
    }

    fn take(&mut self, name: &str) -> Option<LazyJsonNode> {
        let children = self.expand();
        let index = children.iter().position(|(it, _)| it == name)?;
        Some(children.remove(index).1)
    }

    /// Adds a child, replacing one with the same name. In a list, the child is always appended.
    fn insert(&mut self, name: &CompactString, child: LazyJsonNode) {
        if !self.is_list {
            self.expand().retain(|(it, _)| it != name);
        }
        let children = self.expand();
        if children.len() == children.capacity() {
            let added = children.len().max(1);
            working_memory::charge(added * size_of::<(CompactString, LazyJsonNode)>());
            children.reserve_exact(added);
        }
        children.push((name.clone(), child));
    }

    /// Inserts a child at a path relative to this node, creating any missing intermediate nodes.
    fn insert_at(&mut self, path: &[CompactString], child: LazyJsonNode) {
        match path {
            [] => *self = child,
            [name] => self.insert(name, child),
            [name, rest @ ..] => {
                if self.child(name).is_none() {
                    self.insert(name, LazyJson::null().into());
                }
                if let Some(next) = self.child(name) {
                    next.insert_at(rest, child);
                }
            }
        }
    }

    /// Calls `action` for each node that `path` matches, with the concrete path to that node.
    fn for_each_match(
        &mut self,
        path: &[CompactString],
        matched_path: &mut FieldPath,
        action: &mut dyn FnMut(&mut LazyJsonNode, &FieldPath),
    ) {
        let Some((step, rest)) = path.split_first() else {
            return action(self, matched_path);
        };
        let is_wildcard = step == "*";
        for (name, child) in self.expand() {
            if is_wildcard || name == step {
                matched_path.push(name.clone());
                child.for_each_match(rest, matched_path, action);
                matched_path.pop();
                if !is_wildcard {
                    break;
                }
            }
        }
    }

    /// Implements `move`. The kind of move depends only on the lengths of the paths: a destination of equal length renames the
    /// field, a shorter one moves it up, and a longer one moves it down.
    fn relocate(&mut self, from: &[CompactString], to: &[CompactString]) {
        let (Some((name, parents)), Some((new_name, new_parents))) =
            (from.split_last(), to.split_last())
        else {
            return;
        };
        let mut moved_up = Vec::new();
        self.for_each_match(parents, &mut Vec::new(), &mut |parent, matched_path| {
            let is_renamed = parents.len() == new_parents.len();
            if is_renamed && parent.is_list {
                return;
            }
            let Some(child) = parent.take(name) else {
                return;
            };
            match to.get(parents.len()..) {
                Some(below) if !below.is_empty() => parent.insert_at(below, child),
                _ => {
                    working_memory::charge(size_of_val(&**matched_path) + size_of_val(&child));
                    moved_up.push((matched_path.clone(), child));
                }
            }
        });
        for (matched_path, child) in moved_up {
            let mut parent = &mut *self;
            for (index, step) in new_parents.iter().enumerate() {
                let step = matched_path
                    .get(index)
                    .filter(|_| step == "*")
                    .unwrap_or(step);
                let found = parent.expand().iter().position(|(name, _)| name == step);
                let Some(found) = found else { break };
                parent = &mut parent.children[found].1;
            }
            parent.insert(new_name, child);
        }
    }

    fn append(&mut self, from: &[CompactString], to: &[CompactString]) {
        let added = self.get(from).and_then(LazyJson::into_array);
        let list = self.get(to).and_then(LazyJson::into_array);
        if let (Some(added), Some(mut list)) = (added, list) {
            list.extend(added);
            self.insert_at(to, LazyJson::Array(list).into());
            self.delete(from);
        }
    }

    /// Returns the value at a path, or the list of all matches if the path contains `*`.
    fn get(&mut self, path: &[CompactString]) -> Option<LazyJson> {
        let Some((step, rest)) = path.split_first() else {
            return Some(self.clone().into_json());
        };
        if step != "*" {
            return self.child(step)?.get(rest);
        }
        let children = self.expand().iter_mut();
        let all = children.map(|(_, it)| it.get(rest).unwrap_or(LazyJson::null()));
        let array = LazyJson::Array(all.collect());
        (!self.children.is_empty()).then_some(array)
    }

    fn delete(&mut self, path: &[CompactString]) {
        let Some((name, parents)) = path.split_last() else {
            return;
        };
        self.for_each_match(parents, &mut Vec::new(), &mut |parent, _| {
            if name == "*" {
                parent.expand().clear()
            } else {
                drop(parent.take(name))
            };
        });
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn operations_do_what_krakends_do() {
        let data = json!({"a": [{"b": 1, "c": {"d": 2}}, {"b": 3, "c": {"d": 4}}], "l": [7], "o": {"x": 1}, "e": {}});
        for (kind, args, expected) in [
            (
                "move",
                vec!["a.*.b", "a.*.z"],
                json!({"a": [{"z": 1, "c": {"d": 2}}, {"z": 3, "c": {"d": 4}}]}),
            ),
            (
                "move",
                vec!["a.*.c.d", "a.*.d"],
                json!({"a": [{"b": 1, "c": null, "d": 2}, {"b": 3, "c": null, "d": 4}]}),
            ),
            (
                "move",
                vec!["a.0.b", "first"],
                json!({"a": [{"c": {"d": 2}}, {"b": 3, "c": {"d": 4}}], "first": 1}),
            ),
            (
                "move",
                vec!["o", "p.q"],
                json!({"o": null, "p": {"q": {"x": 1}}}),
            ),
            ("move", vec!["nothing", "p"], json!({})),
            (
                "append",
                vec!["a.*.b", "l"],
                json!({"a": [{"c": {"d": 2}}, {"c": {"d": 4}}], "l": [7, 1, 3]}),
            ),
            ("append", vec!["o", "l"], json!({})),
            (
                "del",
                vec!["a.*.c", "a.1.b", "o.*", "e.x"],
                json!({"a": [{"b": 1}, null], "o": null}),
            ),
        ] {
            let options = json!({"flatmap_filter": [{"type": kind, "args": args}]});
            let mut diagnostics = Diagnostics::default();
            check(&options, &mut diagnostics);
            assert!(diagnostics.entries.is_empty());
            let mut expected_data = data.clone();
            for (name, value) in expected.as_object().unwrap() {
                expected_data[name] = value.clone();
            }
            if args[0] == "o" && kind == "move" {
                expected_data.as_object_mut().unwrap().remove("o");
            }
            let changed = FlatmapFilter::from_options(&options)
                .unwrap()
                .apply(LazyJson::from_serializable(&data));
            assert_eq!(changed.to_value(), expected_data, "{kind} {args:?}");
        }
    }
}
