//! Validates a body's text in place, and bounds the validator's time and memory.
//!
//! A recursive `oneOf` can take time exponential in a body's depth. The validator also collects the errors of every branch before
//! it returns the first, and copies the failing value into each. So the limits are checked each time the validator enters a nested
//! value, and each error counts against a memory budget.

use std::borrow::Cow;
use std::cell::Cell;
use std::collections::HashSet;
use std::iter::Map;
use std::panic::resume_unwind;

use jsonschema::JsonType;
use jsonschema::json::{Array, Json, JsonText, JsonTextNode, Node, NodeIdentity, Object, unique};
use jsonschema_value::LazyInstance;
use serde_json::Value;

use super::sent_number::SentNumber;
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
pub(super) fn with_error_limit<T>(
    body: JsonTextNode<'_>,
    collect: impl FnOnce() -> T,
) -> Option<T> {
    let _guard = ErrorBytesBudgetGuard;
    ERROR_BYTES_LEFT.set(Some(MAX_ERROR_BYTES + size_of_copy(&body.to_value())));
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

type ValueNode<'a> = MeteredNode<JsonTextNode<'a>>;
type TextObject<'a> = <JsonTextNode<'a> as Node<'a, JsonText>>::Object;
type TextArray<'a> = <JsonTextNode<'a> as Node<'a, JsonText>>::Array;
type MemberName<'a> = <TextObject<'a> as Object<'a, JsonText>>::MemberName;

pub(super) fn node(value: JsonTextNode<'_>) -> ValueNode<'_> {
    checkpoint();
    MeteredNode(value)
}

impl Json for MeteredJson {
    type Node<'a> = ValueNode<'a>;
    type PreparedKey = <JsonText as Json>::PreparedKey;
    type StringBuffer = <JsonText as Json>::StringBuffer;

    const KEYS_PER_LOOKUP: usize = JsonText::KEYS_PER_LOOKUP;
    const MEMBERS_PER_PROPERTY: usize = JsonText::MEMBERS_PER_PROPERTY;
    const SORTED_MEMBERS: bool = JsonText::SORTED_MEMBERS;
    const ACYCLIC: bool = true;

    fn prepare_key(key: &str) -> Self::PreparedKey {
        JsonText::prepare_key(key)
    }

    fn with_string_node<T>(
        buffer: &mut Self::StringBuffer,
        text: &str,
        f: impl FnOnce(ValueNode<'_>) -> T,
    ) -> T {
        JsonText::with_string_node(buffer, text, |string| f(node(string)))
    }
}

impl<'a> Node<'a, MeteredJson> for ValueNode<'a> {
    type Object = MeteredNode<TextObject<'a>>;
    type Array = MeteredNode<TextArray<'a>>;
    type Number = SentNumber<'a>;

    fn as_object(&self) -> Option<Self::Object> {
        self.0.as_object().map(MeteredNode)
    }

    fn as_array(&self) -> Option<Self::Array> {
        self.0.as_array().map(MeteredNode)
    }

    fn as_string(&self) -> Option<Cow<'a, str>> {
        self.0.as_string()
    }

    fn as_number(&self) -> Option<Self::Number> {
        let nearest = self.0.as_number()?;
        let LazyInstance::Deferred { bytes, .. } = self.0.lazy_value() else {
            return None;
        };
        Some(SentNumber::new(str::from_utf8(bytes).ok()?, nearest))
    }

    fn as_boolean(&self) -> Option<bool> {
        self.0.as_boolean()
    }

    fn is_null(&self) -> bool {
        self.0.is_null()
    }

    fn is_number(&self) -> bool {
        self.0.is_number()
    }

    fn json_type(&self) -> JsonType {
        self.0.json_type()
    }

    fn string_length_within(&self, min: u64, max: u64) -> Option<bool> {
        self.0.string_length_within(min, max)
    }

    fn equals_value(&self, expected: &Value) -> bool {
        // The schema's own numbers are rounded beyond 64 bits, so those cannot be told apart.
        let is_comparable = expected
            .as_f64()
            .is_some_and(|number| number.abs() < u64::MAX as f64);
        let is_rounded = || {
            self.as_number()
                .is_some_and(|number| number.if_rounded().is_some())
        };
        self.0.equals_value(expected) && !(is_comparable && is_rounded())
    }

    /// The validator calls this for each error.
    fn to_value(&self) -> Cow<'a, Value> {
        checkpoint();
        let value = self.0.to_value();
        count_error(&value);
        value
    }

    fn identity(&self) -> Option<NodeIdentity> {
        self.0.identity()
    }
}

impl<'a> Object<'a, MeteredJson> for MeteredNode<TextObject<'a>> {
    type Node = ValueNode<'a>;
    type MemberName = MemberName<'a>;
    type MembersIter = Map<
        <TextObject<'a> as Object<'a, JsonText>>::MembersIter,
        fn((MemberName<'a>, JsonTextNode<'a>)) -> (MemberName<'a>, ValueNode<'a>),
    >;

    fn len(&self) -> usize {
        self.0.len()
    }

    fn get(&self, key: &<JsonText as Json>::PreparedKey) -> Option<Self::Node> {
        // A lookup scans the members, also if it finds none.
        checkpoint();
        self.0.get(key).map(MeteredNode)
    }

    fn members(&self) -> Self::MembersIter {
        self.0.members().map(|(name, value)| (name, node(value)))
    }
}

impl<'a> Array<'a, MeteredJson> for MeteredNode<TextArray<'a>> {
    type Node = ValueNode<'a>;
    type ElementsIter = Map<
        <TextArray<'a> as Array<'a, JsonText>>::ElementsIter,
        fn(JsonTextNode<'a>) -> ValueNode<'a>,
    >;

    fn len(&self) -> usize {
        self.0.len()
    }

    fn elements(&self) -> Self::ElementsIter {
        self.0.elements().map(node)
    }

    fn is_unique(&self) -> bool {
        if self.0.is_unique() {
            return true;
        }
        let mut rounded = HashSet::new();
        let mut others = Vec::new();
        for element in self.elements() {
            match element.as_number().and_then(|number| number.if_rounded()) {
                Some(exact) => {
                    if !rounded.insert(exact) {
                        return false;
                    }
                }
                None => others.push(element.0),
            }
        }
        !rounded.is_empty() && unique::is_unique(&Vec::from_iter(others.iter().map(Node::to_value)))
    }
}
