//! The format of a suite, which the README describes.

use std::collections::BTreeMap;

use anyhow::{Context, Result};
use serde::Deserialize;
use serde_json::{Value, json};

pub const TUNING: &str = include_str!("../suites/tuning.yaml");
pub const HELD_OUT: &str = include_str!("../suites/held-out.yaml");

#[derive(Deserialize)]
pub struct Suite {
    pub services: BTreeMap<String, Vec<ResponseRule>>,
    pub document: Value,
    pub clients: Vec<Client>,
    pub edits: Vec<Edit>,
}

#[derive(Clone, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ResponseRule {
    pub path: String,
    pub method: Option<String>,
    #[serde(default)]
    pub with_headers: Vec<String>,
    #[serde(default)]
    pub with_query: Vec<String>,
    pub status: Option<u16>,
    pub content_type: Option<String>,
    #[serde(default)]
    pub delay_ms: u64,
    pub body: Option<Value>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Client {
    pub request: String,
    pub per_minute: f64,
    #[serde(default)]
    pub headers: BTreeMap<String, String>,
    pub body: Option<Value>,
    pub claims: Option<Value>,
    pub origin: Option<String>,
}

#[derive(Deserialize)]
pub struct Edit {
    pub name: String,
    pub kind: String,
    pub is_bad: bool,
    changes: Vec<DocumentChange>,
}

#[derive(Deserialize)]
#[serde(untagged)]
enum DocumentChange {
    Set {
        endpoint: Option<String>,
        set: serde_json::Map<String, Value>,
    },
    Add {
        add: Value,
    },
    Remove {
        remove: String,
    },
}

impl Suite {
    pub fn parse(text: &str) -> Result<Self> {
        let mut value: serde_yaml_ng::Value = serde_yaml_ng::from_str(text)?;
        value.apply_merge()?;
        Ok(serde_yaml_ng::from_value(value)?)
    }
}

impl Edit {
    pub fn apply_to(&self, document: &Value) -> Result<Value> {
        let mut document = document.clone();
        for change in &self.changes {
            match change {
                DocumentChange::Add { add } => endpoints(&mut document)?.push(add.clone()),
                DocumentChange::Remove { remove } => {
                    let position = position(&mut document, remove)?;
                    endpoints(&mut document)?.remove(position);
                }
                DocumentChange::Set { endpoint, set } => {
                    let mut base = String::new();
                    if let Some(route) = endpoint {
                        base = format!("/endpoints/{}", position(&mut document, route)?);
                    }
                    for (pointer, value) in set {
                        set_at(&mut document, &format!("{base}{pointer}"), value)
                            .with_context(|| format!("{}: {pointer} does not apply", self.name))?;
                    }
                }
            }
        }
        Ok(document)
    }
}

fn endpoints(document: &mut Value) -> Result<&mut Vec<Value>> {
    let endpoints = document["endpoints"].as_array_mut();
    endpoints.context("the document has no endpoints")
}

fn position(document: &mut Value, route: &str) -> Result<usize> {
    let found = endpoints(document)?.iter().position(|endpoint| {
        let method = endpoint["method"].as_str().unwrap_or("GET");
        route.split_once(' ') == endpoint["endpoint"].as_str().map(|path| (method, path))
    });
    found.with_context(|| format!("the document has no endpoint {route}"))
}

fn set_at(document: &mut Value, pointer: &str, value: &Value) -> Option<()> {
    let (parent, key) = pointer.rsplit_once('/')?;
    if document.pointer(parent).is_none() {
        set_at(document, parent, &json!({}))?;
    }
    let key = key.replace("~1", "/").replace("~0", "~");
    match document.pointer_mut(parent)? {
        Value::Object(members) if value.is_null() => drop(members.shift_remove(&key)),
        Value::Object(members) => drop(members.insert(key, value.clone())),
        Value::Array(items) => {
            let index = key.parse().unwrap_or(items.len()).min(items.len());
            let replaced = index..(index + 1).min(items.len());
            items.splice(replaced, (!value.is_null()).then(|| value.clone()));
        }
        _ => return None,
    }
    Some(())
}
