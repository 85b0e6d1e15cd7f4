//! A JSON representation that bounds the validator's time and memory.
//!
//! A recursive `oneOf` can take time exponential in a body's depth. The validator also collects the errors of every branch before
//! it returns the first, and copies the failing value into each. So the limits are checked each time the validator enters a nested
//! value, and each error counts against a memory budget.

use std::borrow::Cow;
use std::cell::Cell;
use std::iter::Map;
use std::panic::resume_unwind;

use jsonschema::JsonType;
use jsonschema::json::{Array, Json, Node, NodeIdentity, Object, SerdeJson};
use serde_json::Value;

use crate::base::interrupt::{self, checkpoint};

/// The memory that the errors of one body may use, in addition to the size of one copy of the body.
const MAX_ERROR_BYTES: usize = 4 << 20;
/// Estimated memory use of an error with its paths, and of a value without its text.
const ERROR_BYTES: usize = 1_000;
const VALUE_BYTES: usize = 100;

thread_local!(static ERROR_BYTES_LEFT: Cell<Option<usize>> = const { Cell::new(None) });

struct TooManyErrors;

/// Ends the counting of errors, also after an interrupt.
struct ErrorBytesBudgetGuard;

impl Drop for ErrorBytesBudgetGuard {
    fn drop(&mut self) {
        ERROR_BYTES_LEFT.set(None);
    }
}

/// Returns `None` if the errors that `collect` finds in `body` take too much memory.
pub(super) fn with_error_limit<T>(body: &Value, collect: impl FnOnce() -> T) -> Option<T> {
    let _guard = ErrorBytesBudgetGuard;
    ERROR_BYTES_LEFT.set(Some(MAX_ERROR_BYTES + size_of_copy(body)));
    interrupt::catch::<TooManyErrors, T>(collect).ok()
}

fn count_error(value: &Value) {
    let Some(left) = ERROR_BYTES_LEFT.get() else {
        return;
    };
    match left.checked_sub(ERROR_BYTES + size_of_copy(value)) {
        None => resume_unwind(Box::new(TooManyErrors)),
        left => ERROR_BYTES_LEFT.set(left),
    }
}

fn size_of_copy(value: &Value) -> usize {
    let content = match value {
        Value::String(text) => text.len(),
        Value::Array(items) => items.iter().map(size_of_copy).sum(),
        Value::Object(members) => members
            .iter()
            .map(|(name, value)| name.len() + size_of_copy(value))
            .sum(),
        _ => 0,
    };
    VALUE_BYTES + content
}

pub(super) struct MeteredJson;

/// A value, an object or an array of [`MeteredJson`].
#[derive(Clone, Copy)]
pub(super) struct MeteredNode<T>(T);

type ValueNode<'a> = MeteredNode<&'a Value>;
type ObjectMembers = serde_json::Map<String, Value>;

pub(super) fn node(value: &Value) -> ValueNode<'_> {
    checkpoint();
    MeteredNode(value)
}

impl Json for MeteredJson {
    type Node<'a> = ValueNode<'a>;
    type PreparedKey = String;
    type StringBuffer = ();

    const KEYS_PER_LOOKUP: usize = SerdeJson::KEYS_PER_LOOKUP;
    const SORTED_MEMBERS: bool = SerdeJson::SORTED_MEMBERS;
    const ACYCLIC: bool = true;

    fn prepare_key(key: &str) -> String {
        key.to_owned()
    }

    fn with_string_node<T>(buffer: &mut (), text: &str, f: impl FnOnce(ValueNode<'_>) -> T) -> T {
        SerdeJson::with_string_node(buffer, text, |it| f(node(it)))
    }
}

impl<'a> Node<'a, MeteredJson> for ValueNode<'a> {
    type Object = MeteredNode<&'a ObjectMembers>;
    type Array = MeteredNode<&'a [Value]>;
    type Number = &'a serde_json::Number;

    fn as_object(&self) -> Option<Self::Object> {
        self.0.as_object().map(MeteredNode)
    }

    fn as_array(&self) -> Option<Self::Array> {
        self.0.as_array().map(|it| MeteredNode(it.as_slice()))
    }

    fn as_string(&self) -> Option<Cow<'a, str>> {
        self.0.as_str().map(Cow::Borrowed)
    }

    fn as_number(&self) -> Option<Self::Number> {
        self.0.as_number()
    }

    fn as_boolean(&self) -> Option<bool> {
        self.0.as_bool()
    }

    fn is_null(&self) -> bool {
        self.0.is_null()
    }

    fn json_type(&self) -> JsonType {
        self.0.json_type()
    }

    fn string_length_within(&self, min: u64, max: u64) -> Option<bool> {
        self.0.string_length_within(min, max)
    }

    fn equals_value(&self, expected: &Value) -> bool {
        self.0.equals_value(expected)
    }

    /// The validator calls this for each error.
    fn to_value(&self) -> Cow<'a, Value> {
        checkpoint();
        count_error(self.0);
        Cow::Borrowed(self.0)
    }

    fn identity(&self) -> Option<NodeIdentity> {
        self.0.identity()
    }
}

impl<'a> Object<'a, MeteredJson> for MeteredNode<&'a ObjectMembers> {
    type Node = ValueNode<'a>;
    type MemberName = &'a str;
    type MembersIter =
        Map<serde_json::map::Iter<'a>, fn((&'a String, &'a Value)) -> (&'a str, ValueNode<'a>)>;

    fn len(&self) -> usize {
        self.0.len()
    }

    fn get(&self, key: &String) -> Option<Self::Node> {
        self.0.get(key).map(node)
    }

    fn members(&self) -> Self::MembersIter {
        self.0.iter().map(|(name, value)| (name, node(value)))
    }
}

impl<'a> Array<'a, MeteredJson> for MeteredNode<&'a [Value]> {
    type Node = ValueNode<'a>;
    type ElementsIter = Map<std::slice::Iter<'a, Value>, fn(&'a Value) -> ValueNode<'a>>;

    fn len(&self) -> usize {
        self.0.len()
    }

    fn elements(&self) -> Self::ElementsIter {
        self.0.iter().map(node)
    }

    fn is_unique(&self) -> bool {
        self.0.is_unique()
    }
}
