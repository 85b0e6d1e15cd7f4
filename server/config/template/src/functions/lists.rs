//! Sprig's functions for lists. None of them changes its argument.

use std::sync::Arc;

use super::ParameterType::{Any, Int, Text};
use super::conversion::to_integer;
use super::{FunctionCall, TemplateFunction};
use crate::budget::{self, BoundedString, RenderBudget};
use crate::error::{Result, execution_error};
use crate::format;
use crate::value::{ElementType, Value};

pub(super) const FUNCTIONS: &[TemplateFunction] = &[
    TemplateFunction::variadic("list tuple", &[Any], |call| {
        Ok(Value::list(call.arguments.to_vec()))
    }),
    TemplateFunction::new("append mustAppend push mustPush", &[Any, Any], |call| {
        Ok(Value::list([call.items(0)?, &call.arguments[1..]].concat()))
    }),
    TemplateFunction::new("prepend mustPrepend", &[Any, Any], |call| {
        Ok(Value::list([&call.arguments[1..], call.items(0)?].concat()))
    }),
    TemplateFunction::variadic("concat", &[Any], concat),
    TemplateFunction::new("first mustFirst", &[Any], |call| {
        Ok(call.items(0)?.first().cloned().unwrap_or(Value::Nil))
    }),
    TemplateFunction::new("last mustLast", &[Any], |call| {
        Ok(call.items(0)?.last().cloned().unwrap_or(Value::Nil))
    }),
    TemplateFunction::new("rest mustRest", &[Any], |call| {
        Ok(remainder(call.items(0)?.split_first()))
    }),
    TemplateFunction::new("initial mustInitial", &[Any], |call| {
        Ok(remainder(call.items(0)?.split_last()))
    }),
    TemplateFunction::new("reverse mustReverse", &[Any], |call| {
        Ok(Value::list(call.items(0)?.iter().rev().cloned().collect()))
    }),
    TemplateFunction::new("compact mustCompact", &[Any], |call| {
        let items = call
            .items(0)?
            .iter()
            // A placeholder stays, so that a preview shows where the variable's items go.
            .filter(|item| !item.is_empty());
        Ok(Value::list(items.cloned().collect()))
    }),
    TemplateFunction::new("uniq mustUniq", &[Any], uniq),
    TemplateFunction::variadic("without mustWithout", &[Any, Any], without),
    TemplateFunction::new("has mustHas", &[Any, Any], |call| {
        let items = if call.value(1).is_nil() {
            &[]
        } else {
            call.items(1)?
        };
        Ok(contains(items, call.value(0), call.budget())?.into())
    }),
    TemplateFunction::variadic("slice mustSlice", &[Any, Any], slice),
    TemplateFunction::new("chunk mustChunk", &[Int, Any], chunk),
    TemplateFunction::new("join", &[Text, Any], join),
    TemplateFunction::new("toStrings", &[Any], |call| match call.value(0) {
        Value::List(list) if list.element_type == ElementType::String => Ok(call.value(0).clone()),
        other => Ok(string_list(to_strings(other, call.budget())?)),
    }),
    TemplateFunction::new("sortAlpha", &[Any], sort_alphabetically),
];

fn remainder(split: Option<(&Value, &[Value])>) -> Value {
    match split {
        Some((_, items)) => Value::list(items.to_vec()),
        None => Value::nil_list(ElementType::Any),
    }
}

fn concat(call: &mut FunctionCall) -> Result<Value> {
    let mut items = Vec::new();
    for index in 0..call.arguments.len() {
        items.extend_from_slice(call.items(index)?);
        budget::check_item_count(items.len())?;
    }
    if items.is_empty() {
        return Ok(Value::nil_list(ElementType::Any));
    }
    Ok(Value::list(items))
}

fn contains(items: &[Value], wanted: &Value, budget: &RenderBudget) -> Result<bool> {
    for item in items {
        if item.deep_equal(wanted, budget, 0)? {
            return Ok(true);
        }
    }
    Ok(false)
}

fn uniq(call: &mut FunctionCall) -> Result<Value> {
    let mut items = Vec::new();
    for item in call.items(0)? {
        if !contains(&items, item, call.budget())? {
            items.push(item.clone());
        }
    }
    Ok(Value::list(items))
}

fn without(call: &mut FunctionCall) -> Result<Value> {
    let mut items = Vec::new();
    for item in call.items(0)? {
        if !contains(&call.arguments[1..], item, call.budget())? {
            items.push(item.clone());
        }
    }
    Ok(Value::list(items))
}

fn slice(call: &mut FunctionCall) -> Result<Value> {
    let list = call.list(0)?;
    if list.items.is_empty() {
        return Ok(Value::Nil);
    }
    let bound = |index: usize| {
        let number = to_integer(call.arguments.get(index)?);
        Some(usize::try_from(number).unwrap_or(usize::MAX))
    };
    let range = bound(1).unwrap_or(0)..bound(2).unwrap_or(list.items.len());
    match list.items.get(range) {
        Some(items) => Ok(Value::typed_list(list.element_type, items.to_vec())),
        None => Err(execution_error("the bounds are out of range")),
    }
}

fn chunk(call: &mut FunctionCall) -> Result<Value> {
    let Ok(size @ 1..) = usize::try_from(call.int(0)) else {
        return Err(execution_error("the size must be positive"));
    };
    let chunks = call
        .items(1)?
        .chunks(size)
        .map(|items| Value::list(items.to_vec()));
    Ok(Value::typed_list(ElementType::List, chunks.collect()))
}

/// The printed items of a list without its nils. Any other value counts as a list of one item.
fn to_strings(value: &Value, budget: &RenderBudget) -> Result<Vec<Arc<str>>> {
    let items = match value {
        Value::List(list) => &list.items[..],
        other => std::slice::from_ref(other),
    };
    let mut texts = Vec::new();
    let mut total_bytes = 0;
    for item in items.iter().filter(|item| !item.is_nil()) {
        let text = format::to_text(item, budget)?;
        total_bytes += text.len();
        budget::check_string_size(total_bytes)?;
        texts.push(text);
    }
    Ok(texts)
}

pub(super) fn string_list<T: Into<Arc<str>>>(texts: Vec<T>) -> Value {
    let items = texts.into_iter().map(|text| Value::String(text.into()));
    Value::typed_list(ElementType::String, items.collect())
}

fn join(call: &mut FunctionCall) -> Result<Value> {
    let mut output = BoundedString::default();
    for (index, text) in to_strings(call.value(1), call.budget())?.iter().enumerate() {
        output.push_str(if index > 0 { call.text(0) } else { "" })?;
        output.push_str(text)?;
    }
    Ok(output.into())
}

fn sort_alphabetically(call: &mut FunctionCall) -> Result<Value> {
    let mut texts = match call.value(0) {
        Value::List(list) if list.is_nil && list.element_type == ElementType::String => {
            return Ok(call.value(0).clone());
        }
        list @ Value::List(_) => to_strings(list, call.budget())?,
        _ => vec![call.printed(0)?],
    };
    texts.sort_unstable();
    Ok(string_list(texts))
}
