//! The values that templates compute with, including the Go types that a template can observe.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;

use crate::budget::{BoundedString, RenderBudget};
use crate::error::Result;

/// Cloning is cheap, and a cloned dictionary shares its entries with the original, as in Go.
#[derive(Clone)]
pub(crate) enum Value {
    /// The result of looking up a missing key. A field of it is missing too.
    Missing,
    /// A stored `null`. A field of it is an error. A pipeline turns it into `Missing`.
    Nil,
    Bool(bool),
    /// Go's `int`: literals, lengths and indices.
    Int(i64),
    /// Go's `int64`: results of Sprig's arithmetic. An `int` parameter rejects it.
    Int64(i64),
    /// The result of indexing a string.
    Byte(u8),
    Float(f64),
    /// `Arc`, because literals are shared with the syntax tree.
    String(Arc<str>),
    List(Rc<ListValue>),
    Map(Rc<MapValue>),
}

/// The static Go type of a list's items or a dictionary's values.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum ElementType {
    Any,
    String,
    Int,
    List,
}

pub(crate) struct ListValue {
    pub element_type: ElementType,
    /// Go's nil slice is empty, but is `null` in JSON.
    pub is_nil: bool,
    pub items: Vec<Value>,
}

pub(crate) type MapEntries = BTreeMap<Arc<str>, Value>;

pub(crate) struct MapValue {
    pub element_type: ElementType,
    /// Go's nil map is empty, cannot be changed, and is `null` in JSON.
    pub is_nil: bool,
    pub entries: RefCell<MapEntries>,
    /// Whether a function has stored a value since construction, which can create a cycle.
    pub is_modified: Cell<bool>,
}

impl Value {
    pub fn list(items: Vec<Value>) -> Self {
        Self::typed_list(ElementType::Any, items)
    }

    pub fn typed_list(element_type: ElementType, items: Vec<Value>) -> Self {
        Self::List(Rc::new(ListValue {
            element_type,
            is_nil: false,
            items,
        }))
    }

    pub fn nil_list(element_type: ElementType) -> Self {
        Self::List(Rc::new(ListValue {
            element_type,
            is_nil: true,
            items: Vec::new(),
        }))
    }

    pub fn map(entries: MapEntries) -> Self {
        Self::typed_map(ElementType::Any, entries)
    }

    pub fn typed_map(element_type: ElementType, entries: MapEntries) -> Self {
        Self::Map(Rc::new(MapValue::new(element_type, entries)))
    }

    pub fn nil_map() -> Self {
        let mut map = MapValue::new(ElementType::Any, MapEntries::new());
        map.is_nil = true;
        Self::Map(Rc::new(map))
    }

    /// Converts JSON as Go does: every number becomes a float.
    pub fn from_json(
        json: &serde_json::Value,
        budget: &RenderBudget,
        depth: usize,
    ) -> Result<Self> {
        use serde_json::Value as Json;
        let depth = budget.descend(depth)?;
        Ok(match json {
            Json::Null => Self::Nil,
            Json::Bool(value) => Self::Bool(*value),
            Json::Number(number) => Self::Float(number.as_f64().unwrap_or(f64::NAN)),
            Json::String(text) => text.as_str().into(),
            Json::Array(array) => {
                let mut items = Vec::with_capacity(array.len());
                for item in array {
                    items.push(Self::from_json(item, budget, depth)?);
                }
                Self::list(items)
            }
            Json::Object(object) => {
                let mut entries = MapEntries::new();
                for (key, value) in object {
                    entries.insert(key.as_str().into(), Self::from_json(value, budget, depth)?);
                }
                Self::map(entries)
            }
        })
    }

    pub fn is_nil(&self) -> bool {
        matches!(self, Self::Missing | Self::Nil)
    }

    /// Whether the value is nil, false, zero or of length zero.
    pub fn is_empty(&self) -> bool {
        match self {
            Self::Missing | Self::Nil => true,
            Self::Bool(value) => !value,
            Self::Int(number) | Self::Int64(number) => *number == 0,
            Self::Byte(number) => *number == 0,
            Self::Float(number) => *number == 0.0,
            Self::String(text) => text.is_empty(),
            Self::List(list) => list.items.is_empty(),
            Self::Map(map) => map.entries.borrow().is_empty(),
        }
    }

    /// The value of any of the integer types.
    pub fn as_integer(&self) -> Option<i64> {
        match self {
            Self::Int(number) | Self::Int64(number) => Some(*number),
            Self::Byte(number) => Some(i64::from(*number)),
            _ => None,
        }
    }

    /// The name that Go's `%T` prints.
    pub fn type_name(&self) -> &'static str {
        match self {
            Self::Missing | Self::Nil => "<nil>",
            Self::List(list) => match list.element_type {
                ElementType::Any => "[]interface {}",
                ElementType::String => "[]string",
                ElementType::Int => "[]int",
                ElementType::List => "[][]interface {}",
            },
            Self::Map(map) if map.element_type == ElementType::String => "map[string]string",
            Self::Map(_) => "map[string]interface {}",
            scalar => scalar.kind_name(),
        }
    }

    /// The name of Go's `reflect.Kind`.
    pub fn kind_name(&self) -> &'static str {
        match self {
            Self::Missing | Self::Nil => "invalid",
            Self::Bool(_) => "bool",
            Self::Int(_) => "int",
            Self::Int64(_) => "int64",
            Self::Byte(_) => "uint8",
            Self::Float(_) => "float64",
            Self::String(_) => "string",
            Self::List(_) => "slice",
            Self::Map(_) => "map",
        }
    }

    /// Describes the value's type for an error message.
    pub fn description(&self) -> &'static str {
        match self {
            Self::Missing => "a missing value",
            Self::Nil => "nil",
            Self::Bool(_) => "a bool",
            Self::Int(_) => "an int",
            Self::Int64(_) => "an int64",
            Self::Byte(_) => "a byte",
            Self::Float(_) => "a float64",
            Self::String(_) => "a string",
            Self::List(_) => "a list",
            Self::Map(map) if map.element_type == ElementType::String => "a result of `split`",
            Self::Map(_) => "a dictionary",
        }
    }

    /// Go's `reflect.DeepEqual`: values of different types are never equal.
    pub fn deep_equal(&self, other: &Self, budget: &RenderBudget, depth: usize) -> Result<bool> {
        let depth = budget.descend(depth)?;
        if self.type_name() != other.type_name() {
            return Ok(false);
        }
        Ok(match (self, other) {
            (Self::Bool(left), Self::Bool(right)) => left == right,
            (Self::Float(left), Self::Float(right)) => left == right,
            (Self::String(left), Self::String(right)) => left == right,
            (Self::List(left), Self::List(right)) => {
                Rc::ptr_eq(left, right) || left.deep_equal(right, budget, depth)?
            }
            (Self::Map(left), Self::Map(right)) => {
                Rc::ptr_eq(left, right) || left.deep_equal(right, budget, depth)?
            }
            _ => self.as_integer() == other.as_integer(),
        })
    }
}

impl ListValue {
    fn deep_equal(&self, other: &Self, budget: &RenderBudget, depth: usize) -> Result<bool> {
        if self.is_nil != other.is_nil || self.items.len() != other.items.len() {
            return Ok(false);
        }
        for (left, right) in self.items.iter().zip(&other.items) {
            if !left.deep_equal(right, budget, depth)? {
                return Ok(false);
            }
        }
        Ok(true)
    }
}

impl MapValue {
    pub fn new(element_type: ElementType, entries: MapEntries) -> Self {
        Self {
            element_type,
            is_nil: false,
            entries: RefCell::new(entries),
            is_modified: Cell::new(false),
        }
    }

    pub fn get(&self, key: &str) -> Option<Value> {
        self.entries.borrow().get(key).cloned()
    }

    fn deep_equal(&self, other: &Self, budget: &RenderBudget, depth: usize) -> Result<bool> {
        let (ours, theirs) = (self.entries.borrow(), other.entries.borrow());
        if self.is_nil != other.is_nil || !ours.keys().eq(theirs.keys()) {
            return Ok(false);
        }
        for (left, right) in ours.values().zip(theirs.values()) {
            if !left.deep_equal(right, budget, depth)? {
                return Ok(false);
            }
        }
        Ok(true)
    }
}

impl Drop for ListValue {
    fn drop(&mut self) {
        drop_iteratively(std::mem::take(&mut self.items));
    }
}

impl Drop for MapValue {
    fn drop(&mut self) {
        drop_iteratively(self.entries.take().into_values().collect());
    }
}

/// A loop can nest a list a million levels deep, which a recursive drop would not survive.
fn drop_iteratively(mut pending: Vec<Value>) {
    while let Some(value) = pending.pop() {
        match value {
            Value::List(list) => {
                if let Some(mut list) = Rc::into_inner(list) {
                    pending.append(&mut list.items);
                }
            }
            Value::Map(map) => {
                if let Some(map) = Rc::into_inner(map) {
                    pending.extend(map.entries.take().into_values());
                }
            }
            _ => {}
        }
    }
}

impl From<bool> for Value {
    fn from(value: bool) -> Self {
        Self::Bool(value)
    }
}

impl From<f64> for Value {
    fn from(number: f64) -> Self {
        Self::Float(number)
    }
}

impl From<&str> for Value {
    fn from(text: &str) -> Self {
        Self::String(text.into())
    }
}

impl From<String> for Value {
    fn from(text: String) -> Self {
        Self::String(text.into())
    }
}

impl From<BoundedString> for Value {
    fn from(text: BoundedString) -> Self {
        text.into_string().into()
    }
}
