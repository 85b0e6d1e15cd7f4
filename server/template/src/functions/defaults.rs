//! Sprig's functions for defaults and control flow.

use super::Parameter::{Any, Bool, Text};
use super::{Call, Function};
use crate::error::execution_error;
use crate::value::Value;

pub(super) const FUNCTIONS: &[Function] = &[
    Function::variadic("default", &[Any, Any], |call| {
        let given = call
            .arguments
            .get(1)
            .filter(|given| call.context.is_true(given));
        Ok(given.unwrap_or(call.value(0)).clone())
    }),
    Function::new("empty", &[Any], |call| {
        Ok(first_true(call).is_none().into())
    }),
    Function::variadic("coalesce", &[Any], |call| {
        Ok(first_true(call).unwrap_or(Value::Nil))
    }),
    Function::variadic("any", &[Any], |call| Ok(first_true(call).is_some().into())),
    Function::variadic("all", &[Any], |call| {
        let mut values = call.arguments.iter();
        Ok(values.all(|value| call.context.is_true(value)).into())
    }),
    Function::new("ternary", &[Any, Any, Bool], |call| {
        let chosen = if call.context.is_true(call.value(2)) {
            0
        } else {
            1
        };
        Ok(call.value(chosen).clone())
    }),
    Function::new("fail", &[Text], |call| Err(execution_error(call.text(0)))),
];

fn first_true(call: &Call) -> Option<Value> {
    let mut values = call.arguments.iter();
    values.find(|value| call.context.is_true(value)).cloned()
}
