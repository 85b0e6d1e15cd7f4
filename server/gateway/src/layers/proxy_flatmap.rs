//! `flatmap_filter` of `proxy`: moves, appends and removes parts of an answer. Paths may hold `*` for every child.

use std::sync::Arc;

use compact_str::{CompactString, ToCompactString as _};
use futures::FutureExt as _;
use futures::future::BoxFuture;
use serde_json::Value;

use super::Notes;
use crate::engine::{Answer, CallError, NextProxy, Proxy, Request};
use crate::json::{Json, Object};
use crate::offload::with_json_tree;

pub const NAME: &str = "flatmap_filter";

/// The operations of one filter.
#[derive(Clone, Debug, Default)]
pub struct Flatmap(Vec<Operation>);

type Path = Vec<CompactString>;

#[derive(Clone, Debug)]
enum Operation {
    Move(Path, Path),
    Append(Path, Path),
    Delete(Vec<Path>),
}

pub fn check(options: &Value, notes: &mut Notes) {
    let Some(filter) = options.get(NAME) else {
        return;
    };
    let Some(operations) = filter.as_array() else {
        let message =
            "flatmap_filter must be a list of operations; otherwise KrakenD filters nothing";
        return notes.ignored(format!("/{NAME}"), message);
    };
    for (at, operation) in operations.iter().enumerate() {
        check_operation(operation, format!("/{NAME}/{at}"), notes);
    }
}

/// Whether an operation, as it is written, deletes any field.
pub fn is_deletion(operation: &Value) -> bool {
    operation["type"] == "del" && operation["args"][0].is_string()
}

fn check_operation(operation: &Value, pointer: String, notes: &mut Notes) {
    let args = operation["args"].as_array();
    let texts = args.is_some_and(|it| it.iter().all(Value::is_string));
    let count = args.map_or(0, Vec::len);
    let two_paths = "\"args\" must be two paths: source and destination";
    let unknown = "KrakenD skips this operation: its \"type\" must be move, append or del";
    match operation["type"].as_str().unwrap_or_default() {
        // KrakenD panics on every response.
        "move" | "append" if count < 2 || !texts => notes.error(pointer, two_paths),
        "move" | "append" if count > 2 => notes.ignored(pointer, two_paths),
        "del" if args.is_none() => notes.unprotected(
            pointer,
            "no field is deleted: \"args\" must be a list of paths",
        ),
        "del" if !texts => notes.error(pointer, "\"args\" must be a list of paths"),
        "move" | "append" | "del" => {}
        other if other.to_lowercase().starts_with("del") => {
            notes.unprotected(pointer, format!("no field is deleted, because {unknown}"))
        }
        _ => notes.ignored(pointer, unknown),
    }
}

impl Flatmap {
    /// `None` where the options have no filter.
    pub fn of(options: &Value) -> Option<Self> {
        let operations = options.get(NAME)?.as_array()?;
        let read = operations.iter().filter_map(|operation| {
            let args = operation.get("args")?.as_array()?.iter();
            let mut paths = args.filter_map(|it| Some(path(it.as_str()?)));
            Some(match operation.get("type")?.as_str()? {
                "move" => Operation::Move(paths.next()?, paths.next()?),
                "append" => Operation::Append(paths.next()?, paths.next()?),
                "del" => Operation::Delete(paths.collect()),
                _ => return None,
            })
        });
        // Without any operation that has a type, KrakenD applies `allow` and `deny` instead.
        let has_operation = operations
            .iter()
            .any(|operation| operation["type"].is_string());
        has_operation.then(|| Flatmap(read.collect()))
    }

    /// An object or `null` in, an object or `null` out.
    pub fn apply(&self, data: Json) -> Json {
        let mut root = Node::from(data);
        for operation in &self.0 {
            match operation {
                Operation::Move(from, to) => root.relocate(from, to),
                Operation::Append(from, to) => root.append(from, to),
                Operation::Delete(paths) => paths.iter().for_each(|path| root.delete(path)),
            }
        }
        root.close()
    }
}

struct Filter {
    flatmap: Arc<Flatmap>,
    next: NextProxy,
}

/// Around several backends: their merged answer is worked on, unless a part of it is missing.
pub fn wrap(flatmap: Flatmap, next: NextProxy) -> NextProxy {
    let flatmap = Arc::new(flatmap);
    Arc::new(Filter { flatmap, next })
}

impl Filter {
    async fn filter(&self, request: Box<Request>) -> Result<Answer, CallError> {
        let mut answer = self.next.call(request).await?;
        if answer.errors.is_empty() {
            let (flatmap, data) = (self.flatmap.clone(), answer.data);
            let filtering = with_json_tree(data.to_bytes(), move |_| flatmap.apply(data));
            answer.data = filtering.await.map_err(CallError::from_response_budget)?;
        }
        Ok(answer)
    }
}

impl Proxy for Filter {
    fn call(&self, request: Box<Request>) -> BoxFuture<'_, Result<Answer, CallError>> {
        self.filter(request).boxed()
    }
}

fn path(text: &str) -> Path {
    text.split('.').map(CompactString::from).collect()
}

/// A value, opened only where an operation looks into it.
#[derive(Clone, Debug)]
struct Node {
    /// What it is as long as it has no children. One that lost them all is `null`.
    value: Json,
    children: Vec<(CompactString, Node)>,
    is_list: bool,
}

impl From<Json> for Node {
    fn from(value: Json) -> Self {
        Node {
            is_list: value.is_array(),
            value,
            children: Vec::new(),
        }
    }
}

impl Node {
    fn open(&mut self) -> &mut Vec<(CompactString, Node)> {
        if self.children.is_empty() && (self.value.is_object() || self.value.is_array()) {
            let value = std::mem::replace(&mut self.value, Json::null());
            self.children = match self.is_list {
                true => {
                    let items = value.clone().into_array().unwrap_or_default();
                    let items = items.into_iter().enumerate();
                    items
                        .map(|(at, it)| (at.to_compact_string(), it.into()))
                        .collect()
                }
                false => {
                    let members = value.clone().into_object().unwrap_or_default();
                    members
                        .into_iter()
                        .map(|(name, it)| (name, it.into()))
                        .collect()
                }
            };
            if self.children.is_empty() {
                self.value = value;
            }
        }
        &mut self.children
    }

    fn close(self) -> Json {
        let children = self.children.into_iter();
        match (children.len(), self.is_list) {
            (0, _) => self.value,
            (_, true) => Json::Array(children.map(|(_, it)| it.close()).collect()),
            (_, false) => {
                let members = children.map(|(name, it)| (name, it.close()));
                Json::Object(members.collect::<Object>())
            }
        }
    }

    fn child(&mut self, name: &str) -> Option<&mut Node> {
        let found = self.open().iter_mut().find(|(it, _)| it == name);
        found.map(|(_, child)| child)
    }

    fn take(&mut self, name: &str) -> Option<Node> {
        let children = self.open();
        let at = children.iter().position(|(it, _)| it == name)?;
        Some(children.remove(at).1)
    }

    /// Adds a child in place of one with its name. Lists have no names: it becomes their last.
    fn put(&mut self, name: &CompactString, child: Node) {
        if !self.is_list {
            self.open().retain(|(it, _)| it != name);
        }
        self.open().push((name.clone(), child));
    }

    /// Adds something at a path from here; what is missing on the way is made.
    fn put_at(&mut self, path: &[CompactString], child: Node) {
        match path {
            [] => *self = child,
            [name] => self.put(name, child),
            [name, rest @ ..] => {
                if self.child(name).is_none() {
                    self.put(name, Json::null().into());
                }
                if let Some(next) = self.child(name) {
                    next.put_at(rest, child);
                }
            }
        }
    }

    /// Everything that a path leads to, with the names on the way.
    fn visit(
        &mut self,
        path: &[CompactString],
        way: &mut Path,
        act: &mut dyn FnMut(&mut Node, &Path),
    ) {
        let Some((step, rest)) = path.split_first() else {
            return act(self, way);
        };
        let every = step == "*";
        for (name, child) in self.open() {
            if every || name == step {
                way.push(name.clone());
                child.visit(rest, way, act);
                way.pop();
                if !every {
                    break;
                }
            }
        }
    }

    /// Only the difference in length counts of the path that it leads to: as long means another name, shorter a place further
    /// up, longer one further down.
    fn relocate(&mut self, from: &[CompactString], to: &[CompactString]) {
        let (Some((name, parents)), Some((new_name, new_parents))) =
            (from.split_last(), to.split_last())
        else {
            return;
        };
        let mut risen = Vec::new();
        self.visit(parents, &mut Vec::new(), &mut |parent, way| {
            let is_renamed = parents.len() == new_parents.len();
            if is_renamed && parent.is_list {
                return;
            }
            let Some(child) = parent.take(name) else {
                return;
            };
            match to.get(parents.len()..) {
                Some(below) if !below.is_empty() => parent.put_at(below, child),
                _ => risen.push((way.clone(), child)),
            }
        });
        for (way, child) in risen {
            let mut parent = &mut *self;
            for (at, step) in new_parents.iter().enumerate() {
                let step = way.get(at).filter(|_| step == "*").unwrap_or(step);
                let found = parent.open().iter().position(|(name, _)| name == step);
                let Some(found) = found else { break };
                parent = &mut parent.children[found].1;
            }
            parent.put(new_name, child);
        }
    }

    fn append(&mut self, from: &[CompactString], to: &[CompactString]) {
        let added = self.get(from).and_then(Json::into_array);
        let list = self.get(to).and_then(Json::into_array);
        if let (Some(added), Some(mut list)) = (added, list) {
            list.extend(added);
            self.put_at(to, Json::Array(list).into());
            self.delete(from);
        }
    }

    /// The value at a path; with `*` in it the list of all.
    fn get(&mut self, path: &[CompactString]) -> Option<Json> {
        let Some((step, rest)) = path.split_first() else {
            return Some(self.clone().close());
        };
        if step != "*" {
            return self.child(step)?.get(rest);
        }
        let children = self.open().iter_mut();
        let all = children.map(|(_, it)| it.get(rest).unwrap_or(Json::null()));
        Some(Json::Array(all.collect())).filter(|_| !self.children.is_empty())
    }

    fn delete(&mut self, path: &[CompactString]) {
        let Some((name, parents)) = path.split_last() else {
            return;
        };
        self.visit(parents, &mut Vec::new(), &mut |parent, _| {
            match name == "*" {
                true => parent.open().clear(),
                false => drop(parent.take(name)),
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
            let mut notes = Notes::default();
            check(&options, &mut notes);
            assert!(notes.found.is_empty());
            let mut wanted = data.clone();
            for (name, value) in expected.as_object().unwrap() {
                wanted[name] = value.clone();
            }
            if args[0] == "o" && kind == "move" {
                wanted.as_object_mut().unwrap().remove("o");
            }
            let changed = Flatmap::of(&options).unwrap().apply(Json::of(&data));
            assert_eq!(changed.to_value(), wanted, "{kind} {args:?}");
        }
    }
}
