//! A template function: its signature, and the checks and accounting around each call.

use std::rc::Rc;
use std::sync::Arc;

use crate::budget::{self, RenderBudget};
use crate::context::RenderContext;
use crate::error::{Result, execution_error};
use crate::value::{ElementType, ListValue, MapValue, Value};
use crate::{TemplateErrorKind, format};

/// The Go type of a parameter. Go converts nothing: a `String` parameter rejects a number.
#[derive(Clone, Copy)]
pub(crate) enum ParameterType {
    Any,
    Bool,
    Int,
    Float,
    Text,
    Dictionary,
}

type FunctionBody = fn(&mut FunctionCall) -> Result<Value>;

pub(crate) struct TemplateFunction {
    /// The name and its aliases, separated by spaces. Most `must…` forms are aliases, because Go
    /// turns the plain form's panic into the same template error.
    names: &'static str,
    parameters: &'static [ParameterType],
    /// Whether the last parameter takes any number of arguments, including none.
    is_variadic: bool,
    derives_secrets: bool,
    body: FunctionBody,
}

impl TemplateFunction {
    pub(super) const fn new(
        names: &'static str,
        parameters: &'static [ParameterType],
        body: FunctionBody,
    ) -> Self {
        Self {
            names,
            parameters,
            is_variadic: false,
            derives_secrets: true,
            body,
        }
    }

    pub(super) const fn variadic(
        names: &'static str,
        parameters: &'static [ParameterType],
        body: FunctionBody,
    ) -> Self {
        Self {
            is_variadic: true,
            ..Self::new(names, parameters, body)
        }
    }

    /// Marks a function whose result is not computed from the text of its arguments.
    pub(super) const fn without_derived_secrets(mut self) -> Self {
        self.derives_secrets = false;
        self
    }

    pub(super) fn names(&self) -> impl Iterator<Item = &'static str> {
        self.names.split(' ')
    }

    pub fn parameter(&self, index: usize) -> ParameterType {
        let parameter = self.parameters.get(index).or(self.parameters.last());
        parameter.copied().unwrap_or(ParameterType::Any)
    }

    pub fn check_argument_count(&self, name: &str, count: usize) -> Result<()> {
        let required = self.parameters.len() - usize::from(self.is_variadic);
        if count == required || self.is_variadic && count > required {
            return Ok(());
        }
        let at_least = if self.is_variadic { "at least " } else { "" };
        let plural = if required == 1 { "" } else { "s" };
        Err(execution_error(format!(
            "`{name}` takes {at_least}{required} argument{plural}, not {count}"
        )))
    }

    /// Calls the function. The number of arguments has been checked.
    pub fn call(
        &self,
        name: &str,
        mut arguments: Vec<Value>,
        context: &mut RenderContext,
    ) -> Result<Value> {
        context.budget.check_time()?;
        budget::check_argument_size(arguments.iter().map(string_length).sum())?;
        let result = self.convert_arguments(&mut arguments).and_then(|()| {
            let arguments = &arguments;
            (self.body)(&mut FunctionCall { arguments, context })
        });
        let value = result.map_err(|error| match error {
            TemplateErrorKind::Execution(message) => {
                execution_error(format!("`{name}`: {message}"))
            }
            TemplateErrorKind::UnusableText(message) => {
                TemplateErrorKind::UnusableText(format!("`{name}`: {message}"))
            }
            other => other,
        })?;
        let mut new_strings = Vec::new();
        context.account_for(&value, &mut new_strings)?;
        if self.derives_secrets {
            context
                .secrets
                .record_derived(&arguments, new_strings, &context.budget)?;
        }
        Ok(value)
    }

    fn convert_arguments(&self, arguments: &mut [Value]) -> Result<()> {
        for (index, argument) in arguments.iter_mut().enumerate() {
            match (self.parameter(index), &*argument) {
                (ParameterType::Any, Value::Missing) => *argument = Value::Nil,
                (ParameterType::Dictionary, Value::Missing) => *argument = Value::nil_map(),
                (ParameterType::Dictionary, Value::Map(map))
                    if map.element_type == ElementType::Any => {}
                (ParameterType::Any, _)
                | (ParameterType::Bool, Value::Bool(_))
                | (ParameterType::Int, Value::Int(_))
                | (ParameterType::Float, Value::Float(_))
                | (ParameterType::Text, Value::String(_)) => {}
                (parameter, _) => return Err(type_error(index, parameter, argument)),
            }
        }
        Ok(())
    }
}

fn string_length(value: &Value) -> usize {
    match value {
        Value::String(text) => text.len(),
        _ => 0,
    }
}

fn type_error(index: usize, expected: ParameterType, actual: &Value) -> TemplateErrorKind {
    let (expected, advice) = match expected {
        ParameterType::Any => ("a value", ""),
        ParameterType::Bool => ("a bool", "; compare it with `eq` or test it with `empty`"),
        ParameterType::Int => ("an int", "; convert it with `int`"),
        ParameterType::Float => ("a float64", "; convert it with `float64`"),
        ParameterType::Text => ("a string", "; convert it with `toString`"),
        ParameterType::Dictionary => ("a dictionary", ""),
    };
    let advice = if actual.is_nil() {
        "; check the key or add a `default`"
    } else {
        advice
    };
    let (number, actual) = (index + 1, actual.description());
    execution_error(format!(
        "argument {number} must be {expected}, not {actual}{advice}"
    ))
}

/// The arguments of one call. They match the function's signature and are never `Missing`.
pub(super) struct FunctionCall<'c, 'a> {
    pub arguments: &'c [Value],
    pub context: &'c mut RenderContext<'a>,
}

impl<'c> FunctionCall<'c, '_> {
    pub fn budget(&self) -> &RenderBudget {
        &self.context.budget
    }

    pub fn value(&self, index: usize) -> &'c Value {
        &self.arguments[index]
    }

    /// The argument of a `Text` parameter.
    pub fn text(&self, index: usize) -> &'c str {
        match self.value(index) {
            Value::String(text) => text,
            _ => "",
        }
    }

    /// The argument of an `Int` parameter.
    pub fn int(&self, index: usize) -> i64 {
        self.value(index).as_integer().unwrap_or(0)
    }

    /// Formats an argument of any type like Go's `%v`.
    pub fn printed(&self, index: usize) -> Result<Arc<str>> {
        format::to_text(self.value(index), self.budget())
    }

    pub fn map(&self, index: usize) -> Result<&'c Rc<MapValue>> {
        match self.value(index) {
            Value::Map(map) if map.element_type == ElementType::Any => Ok(map),
            other => Err(type_error(index, ParameterType::Dictionary, other)),
        }
    }

    pub fn list(&self, index: usize) -> Result<&'c ListValue> {
        match self.value(index) {
            Value::List(list) => Ok(list),
            other => Err(execution_error(format!(
                "argument {} must be a list, not {}",
                index + 1,
                other.description()
            ))),
        }
    }

    pub fn items(&self, index: usize) -> Result<&'c [Value]> {
        Ok(&self.list(index)?.items)
    }
}
