//! Sprig's functions for dictionaries. `set`, `unset` and the merges change their first argument.

use std::collections::HashSet;
use std::rc::Rc;

use super::ParameterType::{Any, Dictionary, Text};
use super::lists::string_list;
use super::{FunctionCall, TemplateFunction};
use crate::budget::{self, RenderBudget};
use crate::context::RenderContext;
use crate::error::{Result, execution_error};
use crate::value::{ElementType, MapEntries, MapValue, Value};

pub(super) const FUNCTIONS: &[TemplateFunction] = &[
    TemplateFunction::variadic("dict", &[Any], dict),
    TemplateFunction::new("get", &[Dictionary, Text], |call| {
        Ok(call.map(0)?.get(call.text(1)).unwrap_or_else(|| "".into()))
    }),
    TemplateFunction::new("hasKey", &[Dictionary, Text], |call| {
        Ok(call.map(0)?.get(call.text(1)).is_some().into())
    }),
    TemplateFunction::new("set", &[Dictionary, Text, Any], |call| {
        let (map, key) = (call.map(0)?, call.printed(1)?);
        call.context.insert(map, key, call.value(2).clone())?;
        Ok(call.value(0).clone())
    }),
    TemplateFunction::new("unset", &[Dictionary, Text], |call| {
        call.map(0)?.entries.borrow_mut().remove(call.text(1));
        Ok(call.value(0).clone())
    }),
    TemplateFunction::variadic("pluck", &[Text, Dictionary], pluck),
    TemplateFunction::variadic("keys", &[Dictionary], keys),
    TemplateFunction::new("values", &[Dictionary], |call| {
        Ok(Value::list(
            call.map(0)?.entries.borrow().values().cloned().collect(),
        ))
    }),
    TemplateFunction::variadic("pick", &[Dictionary, Text], |call| {
        filter(call, |is_listed| is_listed)
    }),
    TemplateFunction::variadic("omit", &[Dictionary, Text], |call| {
        filter(call, |is_listed| !is_listed)
    }),
    TemplateFunction::variadic("dig", &[Any, Any, Any, Any], dig),
    TemplateFunction::variadic("merge mustMerge", &[Dictionary, Dictionary], |call| {
        merge(call, MergePrecedence::Target)
    }),
    TemplateFunction::variadic(
        "mergeOverwrite mustMergeOverwrite",
        &[Dictionary, Dictionary],
        |call| merge(call, MergePrecedence::Source),
    ),
    TemplateFunction::new("deepCopy mustDeepCopy", &[Any], |call| {
        if call.value(0).is_nil() {
            return Err(execution_error("cannot copy a missing value"));
        }
        deep_copy(call.value(0), call.budget(), 0)
    }),
];

/// Charged for each container while copying, because copying shared values can take exponential
/// memory before the result is complete.
const COPIED_CONTAINER_BYTES: usize = 500;

fn dict(call: &mut FunctionCall) -> Result<Value> {
    let mut entries = MapEntries::new();
    for index in (0..call.arguments.len()).step_by(2) {
        let key = call.printed(index)?;
        call.budget().allocate(key.len())?;
        let value = call.arguments.get(index + 1).cloned();
        entries.insert(key, value.unwrap_or_else(|| "".into()));
    }
    Ok(Value::map(entries))
}

fn pluck(call: &mut FunctionCall) -> Result<Value> {
    let mut items = Vec::new();
    for index in 1..call.arguments.len() {
        items.extend(call.map(index)?.get(call.text(0)));
    }
    Ok(Value::list(items))
}

/// The keys of each dictionary in sorted order. Go's order is random.
fn keys(call: &mut FunctionCall) -> Result<Value> {
    let mut keys = Vec::new();
    for index in 0..call.arguments.len() {
        keys.extend(call.map(index)?.entries.borrow().keys().cloned());
        budget::check_item_count(keys.len())?;
    }
    Ok(string_list(keys))
}

fn filter(call: &FunctionCall, retain: fn(is_listed: bool) -> bool) -> Result<Value> {
    let listed: HashSet<_> = (1..call.arguments.len())
        .map(|index| call.text(index))
        .collect();
    let mut entries = call.map(0)?.entries.borrow().clone();
    entries.retain(|key, _| retain(listed.contains(&**key)));
    Ok(Value::map(entries))
}

/// Implements `dig KEY… DEFAULT DICTIONARY`, which follows the keys through nested dictionaries.
fn dig(call: &mut FunctionCall) -> Result<Value> {
    let key_count = call.arguments.len() - 2;
    if !call.arguments[..key_count]
        .iter()
        .all(|key| matches!(key, Value::String(_)))
    {
        return Err(execution_error("the keys must be strings"));
    }
    let mut current = Value::Map(call.map(key_count + 1)?.clone());
    for index in 0..key_count {
        let next = match &current {
            Value::Map(map) if map.element_type == ElementType::Any => map.get(call.text(index)),
            other => {
                let message = format!(
                    "key {index} leads to {}, not a dictionary",
                    other.description()
                );
                return Err(execution_error(message));
            }
        };
        let Some(next) = next else {
            return Ok(call.value(key_count).clone());
        };
        current = next;
    }
    Ok(current)
}

/// Which value wins a merge when both dictionaries have the same key.
#[derive(Clone, Copy, PartialEq)]
enum MergePrecedence {
    /// The target's value wins, unless it is empty.
    Target,
    Source,
}

fn merge(call: &mut FunctionCall, precedence: MergePrecedence) -> Result<Value> {
    let mut target = call.map(0)?.clone();
    for index in 1..call.arguments.len() {
        let source = call.map(index)?;
        if target.is_nil && !source.is_nil {
            target = Rc::new(MapValue::new(ElementType::Any, MapEntries::new()));
        }
        let mut merger = DictionaryMerger {
            context: call.context,
            precedence,
        };
        merger.merge(&target, source, 0)?;
    }
    Ok(Value::Map(target))
}

struct DictionaryMerger<'c, 'a> {
    context: &'c mut RenderContext<'a>,
    precedence: MergePrecedence,
}

impl DictionaryMerger<'_, '_> {
    fn merge(&mut self, target: &Rc<MapValue>, source: &MapValue, depth: usize) -> Result<()> {
        let depth = self.context.budget.descend(depth)?;
        // The source may be the target or a part of it, so the loop runs over a copy.
        let entries = source.entries.borrow().clone();
        self.context
            .budget
            .allocate(entries.len() * size_of::<Value>())?;
        for (key, incoming) in entries {
            let existing = target.get(&key).unwrap_or(Value::Nil);
            if let (Value::Map(inner_target), Value::Map(inner_source)) = (&existing, &incoming)
                && !inner_target.is_nil
            {
                self.merge(inner_target, inner_source, depth)?;
                if !existing.is_empty() {
                    continue;
                }
            }
            let fills_gap = !incoming.is_nil() && !self.context.is_true(&existing);
            if fills_gap || self.precedence == MergePrecedence::Source {
                self.context.insert(target, key, incoming)?;
            }
        }
        Ok(())
    }
}

fn deep_copy(value: &Value, budget: &RenderBudget, depth: usize) -> Result<Value> {
    let depth = budget.descend(depth)?;
    budget.allocate(size_of::<Value>())?;
    match value {
        Value::List(list) if !list.is_nil => {
            budget.allocate(COPIED_CONTAINER_BYTES)?;
            let mut items = Vec::with_capacity(list.items.len());
            for item in &list.items {
                items.push(deep_copy(item, budget, depth)?);
            }
            Ok(Value::typed_list(list.element_type, items))
        }
        Value::Map(map) if !map.is_nil => {
            budget.allocate(COPIED_CONTAINER_BYTES)?;
            let mut entries = MapEntries::new();
            for (key, value) in map.entries.borrow().iter() {
                entries.insert(key.clone(), deep_copy(value, budget, depth)?);
            }
            Ok(Value::typed_map(map.element_type, entries))
        }
        other => Ok(other.clone()),
    }
}
