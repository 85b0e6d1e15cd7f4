//! Sprig's integer and float arithmetic, and its sequences. Integers wrap on overflow, as in Go.

use super::ParameterType::{Any, Float, Int};
use super::conversion::{to_float, to_integer};
use super::decimal::BigDecimal;
use super::{FunctionCall, TemplateFunction};
use crate::budget;
use crate::error::{Result, execution_error};
use crate::value::{ElementType, Value};

pub(super) const FUNCTIONS: &[TemplateFunction] = &[
    TemplateFunction::variadic("add", &[Any], |call| fold_integers(call, i64::wrapping_add)),
    TemplateFunction::new("add1", &[Any], |call| {
        Ok(Value::Int64(to_integer(call.value(0)).wrapping_add(1)))
    }),
    TemplateFunction::new("sub", &[Any, Any], |call| {
        fold_integers(call, i64::wrapping_sub)
    }),
    TemplateFunction::variadic("mul", &[Any, Any], |call| {
        fold_integers(call, i64::wrapping_mul)
    }),
    TemplateFunction::new("div", &[Any, Any], |call| divide(call, i64::wrapping_div)),
    TemplateFunction::new("mod", &[Any, Any], |call| divide(call, i64::wrapping_rem)),
    TemplateFunction::variadic("max biggest", &[Any, Any], |call| {
        fold_integers(call, i64::max)
    }),
    TemplateFunction::variadic("min", &[Any, Any], |call| fold_integers(call, i64::min)),
    TemplateFunction::variadic("addf", &[Any], |call| fold_decimals(call, BigDecimal::add)),
    TemplateFunction::new("add1f", &[Any], |call| {
        let number = BigDecimal::from_float(to_float(call.value(0)))?;
        Ok(number.add(BigDecimal::from_float(1.0)?)?.to_float().into())
    }),
    TemplateFunction::variadic("subf", &[Any, Any], |call| {
        fold_decimals(call, BigDecimal::subtract)
    }),
    TemplateFunction::variadic("mulf", &[Any, Any], |call| {
        fold_decimals(call, BigDecimal::multiply)
    }),
    TemplateFunction::variadic("divf", &[Any, Any], |call| {
        fold_decimals(call, BigDecimal::divide)
    }),
    TemplateFunction::variadic("maxf", &[Any, Any], |call| {
        Ok(largest(call.arguments.iter().map(to_float)).into())
    }),
    TemplateFunction::variadic("minf", &[Any, Any], |call| {
        let negated = call.arguments.iter().map(|value| -to_float(value));
        Ok((-largest(negated)).into())
    }),
    TemplateFunction::new("ceil", &[Any], |call| {
        Ok(to_float(call.value(0)).ceil().into())
    }),
    TemplateFunction::new("floor", &[Any], |call| {
        Ok(to_float(call.value(0)).floor().into())
    }),
    TemplateFunction::variadic("round", &[Any, Int, Float], round),
    TemplateFunction::new("until", &[Int], |call| {
        integer_list(0, call.int(0), call.int(0).signum())
    }),
    TemplateFunction::new("untilStep", &[Int, Int, Int], |call| {
        integer_list(call.int(0), call.int(1), call.int(2))
    }),
    TemplateFunction::variadic("seq", &[Int], seq),
];

fn fold_integers(call: &FunctionCall, operation: fn(i64, i64) -> i64) -> Result<Value> {
    let numbers = call.arguments.iter().map(to_integer);
    Ok(Value::Int64(numbers.reduce(operation).unwrap_or(0)))
}

fn divide(call: &FunctionCall, operation: fn(i64, i64) -> i64) -> Result<Value> {
    if to_integer(call.value(1)) == 0 {
        return Err(execution_error("division by zero"));
    }
    fold_integers(call, operation)
}

fn fold_decimals(
    call: &FunctionCall,
    operation: fn(BigDecimal, BigDecimal) -> Result<BigDecimal>,
) -> Result<Value> {
    let mut numbers = call.arguments.iter().map(to_float);
    let mut result = BigDecimal::from_float(numbers.next().unwrap_or(0.0))?;
    for number in numbers {
        call.budget().check_time()?;
        result = operation(result, BigDecimal::from_float(number)?)?;
    }
    Ok(result.to_float().into())
}

/// Go's `math.Max`: infinity wins over NaN, NaN over other numbers, and 0 over -0.
fn largest(numbers: impl Iterator<Item = f64>) -> f64 {
    numbers.fold(f64::NEG_INFINITY, |left, right| {
        if left == f64::INFINITY || right == f64::INFINITY {
            f64::INFINITY
        } else if left.is_nan() || right.is_nan() {
            f64::NAN
        } else {
            std::cmp::max_by(left, right, f64::total_cmp)
        }
    })
}

/// The fraction keeps its sign, so Sprig rounds every negative number down.
fn round(call: &mut FunctionCall) -> Result<Value> {
    let threshold = call.arguments.get(2).map_or(0.5, to_float);
    let scale = 10_f64.powi(call.int(1).clamp(-400, 400) as i32);
    let scaled = to_float(call.value(0)) * scale;
    let rounded = if scaled.fract() >= threshold {
        scaled.ceil()
    } else {
        scaled.floor()
    };
    Ok((rounded / scale).into())
}

/// The numbers from `start` up or down to `end`, which is excluded.
fn sequence(start: i64, end: i64, step: i64) -> Result<Vec<i64>> {
    let numbers = std::iter::successors(Some(start), |number| number.checked_add(step));
    budget::collect_items(
        numbers.take_while(|number| step > 0 && *number < end || step < 0 && *number > end),
    )
}

fn integer_list(start: i64, end: i64, step: i64) -> Result<Value> {
    let items = sequence(start, end, step)?.into_iter().map(Value::Int);
    Ok(Value::typed_list(ElementType::Int, items.collect()))
}

fn seq(call: &mut FunctionCall) -> Result<Value> {
    let (start, step, last) = match call.arguments.len() {
        1 => (1, None, call.int(0)),
        2 => (call.int(0), None, call.int(1)),
        3 => (call.int(0), Some(call.int(1)), call.int(2)),
        _ => return Ok("".into()),
    };
    let direction = if last < start { -1 } else { 1 };
    let numbers = sequence(
        start,
        last.wrapping_add(direction),
        step.unwrap_or(direction),
    )?;
    let texts: Vec<_> = numbers.iter().map(i64::to_string).collect();
    Ok(texts.join(" ").into())
}
