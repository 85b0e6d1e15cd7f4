//! Sprig's functions for defaults and control flow.

use super::ParameterType::{Any, Bool, Text};
use super::{FunctionCall, TemplateFunction};
use crate::error::execution_error;
use crate::value::Value;

pub(super) const FUNCTIONS: &[TemplateFunction] = &[
    TemplateFunction::variadic("default", &[Any, Any], |call| {
        let given = call
            .arguments
            .get(1)
            .filter(|given| call.context.is_true(given));
        Ok(given.unwrap_or(call.value(0)).clone())
    }),
    TemplateFunction::new("empty", &[Any], |call| {
        Ok(first_true(call).is_none().into())
    }),
    TemplateFunction::variadic("coalesce", &[Any], |call| {
        Ok(first_true(call).unwrap_or(Value::Nil))
    }),
    TemplateFunction::variadic("any", &[Any], |call| Ok(first_true(call).is_some().into())),
    TemplateFunction::variadic("all", &[Any], |call| {
        let mut values = call.arguments.iter();
        Ok(values.all(|value| call.context.is_true(value)).into())
    }),
    TemplateFunction::new("ternary", &[Any, Any, Bool], |call| {
        let chosen = if call.context.is_true(call.value(2)) {
            0
        } else {
            1
        };
        Ok(call.value(chosen).clone())
    }),
    TemplateFunction::new("fail", &[Text], |call| Err(execution_error(call.text(0)))),
];

fn first_true(call: &FunctionCall) -> Option<Value> {
    let mut values = call.arguments.iter();
    values.find(|value| call.context.is_true(value)).cloned()
}
