//! The functions of Go's `text/template`. Sprig replaces `slice`, which is in `lists`.

use super::ParameterType::{Any, Text};
use super::{FunctionCall, TemplateFunction};
use crate::budget::{BoundedString, RenderBudget};
use crate::error::{Result, execution_error};
use crate::value::{ElementType, Value};
use crate::{TemplateErrorKind, format};

pub(super) const FUNCTIONS: &[TemplateFunction] = &[
    // The executor handles short-circuiting. If no operand short-circuits, the result is the last argument.
    TemplateFunction::variadic("and or", &[Any, Any], |call| {
        Ok(call.value(call.arguments.len() - 1).clone())
    }),
    TemplateFunction::new("not", &[Any], |call| {
        Ok((!call.context.is_true(call.value(0))).into())
    }),
    TemplateFunction::variadic("eq", &[Any, Any, Any], |call| Ok(equals_any(call)?.into())),
    TemplateFunction::new("ne", &[Any, Any], |call| Ok((!equals_any(call)?).into())),
    TemplateFunction::new("lt", &[Any, Any], |call| Ok(is_less(call)?.into())),
    TemplateFunction::new("le", &[Any, Any], |call| Ok(is_at_most(call)?.into())),
    TemplateFunction::new("gt", &[Any, Any], |call| Ok((!is_at_most(call)?).into())),
    TemplateFunction::new("ge", &[Any, Any], |call| Ok((!is_less(call)?).into())),
    TemplateFunction::new("len", &[Any], len),
    TemplateFunction::variadic("index", &[Any, Any], |call| {
        let container = call.value(0).clone();
        if container.is_nil() {
            return Err(execution_error("cannot index a missing value"));
        }
        call.arguments[1..].iter().try_fold(container, index)
    }),
    TemplateFunction::variadic("call", &[Any, Any], |_| {
        Err(execution_error("argument 1 is not a function"))
    }),
    TemplateFunction::variadic("print", &[Any], |call| {
        Ok(print(call.arguments, call.budget())?.into())
    }),
    TemplateFunction::variadic("println", &[Any], println),
    TemplateFunction::variadic("printf", &[Text, Any], |call| {
        format::printf(call.text(0), &call.arguments[1..], call.budget())
    }),
    TemplateFunction::variadic("html", &[Any], |call| escape(call, gotmpl::html_escape)),
    TemplateFunction::variadic("js", &[Any], |call| escape(call, js_escape)),
    TemplateFunction::variadic("urlquery", &[Any], |call| escape(call, gotmpl::url_encode)),
];

fn equals_any(call: &FunctionCall) -> Result<bool> {
    let resolve = |value: &Value| {
        let is_empty = call.context.is_empty_placeholder(value);
        if is_empty {
            Value::from("")
        } else {
            value.clone()
        }
    };
    let left = resolve(call.value(0));
    for right in &call.arguments[1..] {
        if equals(&left, &resolve(right))? {
            return Ok(true);
        }
    }
    Ok(false)
}

fn equals(left: &Value, right: &Value) -> Result<bool> {
    if let (Some(left), Some(right)) = (left.as_integer(), right.as_integer()) {
        return Ok(left == right);
    }
    let is_nil = |value: &Value| match value {
        Value::List(list) => list.is_nil,
        Value::Map(map) => map.is_nil,
        other => other.is_nil(),
    };
    // A collection can only be compared with nil.
    let is_same_kind = left.kind_name() == right.kind_name();
    let has_nil =
        left.is_nil() || right.is_nil() || is_same_kind && (is_nil(left) || is_nil(right));
    match (left, right) {
        (Value::Bool(left), Value::Bool(right)) => Ok(left == right),
        (Value::Float(left), Value::Float(right)) => Ok(left == right),
        (Value::String(left), Value::String(right)) => Ok(left == right),
        _ if has_nil => Ok(is_nil(left) == is_nil(right)),
        _ => Err(comparison_error(left, right)),
    }
}

fn is_less(call: &FunctionCall) -> Result<bool> {
    match (call.value(0), call.value(1)) {
        (Value::Float(left), Value::Float(right)) => Ok(left < right),
        (Value::String(left), Value::String(right)) => Ok(left < right),
        (left, right) => match (left.as_integer(), right.as_integer()) {
            (Some(left), Some(right)) => Ok(left < right),
            _ => Err(comparison_error(left, right)),
        },
    }
}

fn is_at_most(call: &FunctionCall) -> Result<bool> {
    Ok(is_less(call)? || equals(call.value(0), call.value(1))?)
}

fn comparison_error(left: &Value, right: &Value) -> TemplateErrorKind {
    let advice = match (left, right) {
        (Value::Float(_), other) | (other, Value::Float(_)) if other.as_integer().is_some() => {
            "; numbers from settings are floats, so convert them with `int` or write 1.0 for 1"
        }
        _ => "",
    };
    let (left, right) = (left.description(), right.description());
    execution_error(format!("cannot compare {left} with {right}{advice}"))
}

fn len(call: &mut FunctionCall) -> Result<Value> {
    let length = match call.value(0) {
        Value::String(text) => text.len(),
        Value::List(list) => list.items.len(),
        Value::Map(map) => map.entries.borrow().len(),
        other => {
            return Err(execution_error(format!(
                "{} has no length",
                other.description()
            )));
        }
    };
    Ok(Value::Int(length as i64))
}

fn index(container: Value, key: &Value) -> Result<Value> {
    let position = key
        .as_integer()
        .map(|number| usize::try_from(number).unwrap_or(usize::MAX));
    let item = match (&container, key, position) {
        (Value::Map(map), Value::String(key), _) => map.get(key).or_else(|| {
            let holds_strings = map.element_type == ElementType::String;
            Some(if holds_strings { "".into() } else { Value::Nil })
        }),
        (Value::List(list), _, Some(position)) => list.items.get(position).cloned(),
        (Value::String(text), _, Some(position)) => {
            text.as_bytes().get(position).copied().map(Value::Byte)
        }
        _ => {
            let (container, key) = (container.description(), key.description());
            return Err(execution_error(format!(
                "cannot index {container} with {key}"
            )));
        }
    };
    item.ok_or_else(|| execution_error("the index is out of range"))
}

/// Go's `fmt.Sprint`: a space separates two values if neither is a string.
fn print(values: &[Value], budget: &RenderBudget) -> Result<BoundedString> {
    let mut output = BoundedString::default();
    let mut follows_string = true;
    for value in values {
        let is_string = matches!(value, Value::String(_));
        if !is_string && !follows_string {
            output.push(' ')?;
        }
        output.push_str(&format::to_text(value, budget)?)?;
        follows_string = is_string;
    }
    Ok(output)
}

fn println(call: &mut FunctionCall) -> Result<Value> {
    let mut output = BoundedString::default();
    for index in 0..call.arguments.len() {
        output.push_str(if index > 0 { " " } else { "" })?;
        output.push_str(&call.printed(index)?)?;
    }
    output.push('\n')?;
    Ok(output.into())
}

fn escape(call: &FunctionCall, escaper: fn(&str) -> String) -> Result<Value> {
    let printable = |value: &Value| {
        if value.is_nil() {
            "<no value>".into()
        } else {
            value.clone()
        }
    };
    let values: Vec<Value> = call.arguments.iter().map(printable).collect();
    Ok(escaper(&print(&values, call.budget())?.into_string()).into())
}

/// `gotmpl` leaves most unprintable characters outside ASCII unescaped.
fn js_escape(text: &str) -> String {
    let mut escaped = String::new();
    for c in gotmpl::js_escape(text).chars() {
        if c.is_ascii() || format::is_printable(c) {
            escaped.push(c);
        } else {
            escaped.push_str(&format!("\\u{:04X}", u32::from(c)));
        }
    }
    escaped
}
