//! Executes `gotmpl`'s syntax tree with the semantics of Go's `text/template`.

use std::collections::BTreeMap;

use gotmpl::parse::{BranchNode, Expr, ListNode, Node, Number, PipeNode, SmolStr, TemplateNode};

use crate::budget::MAX_CALL_DEPTH;
use crate::context::RenderContext;
use crate::error::{Result, execution_error};
use crate::functions::{self, ParameterType};
use crate::parse::{TemplateDefinition, TemplatesByName};
use crate::settings_tracker::SettingsTracker;
use crate::value::{MapEntries, Value};
use crate::{RenderOutput, TemplateError, TemplateErrorKind, format};

/// Whether execution proceeds to the next node, or has reached a `break` or `continue`.
#[derive(Clone, Copy, PartialEq)]
enum LoopControl {
    Next,
    Break,
    Continue,
}

struct VariableBinding<'a> {
    name: &'a str,
    value: Value,
}

/// The arguments of a command: its operands, then the result of the previous command.
struct CommandArguments<'a> {
    operands: &'a [Expr],
    piped: Option<Value>,
}

impl CommandArguments<'_> {
    const NONE: Self = Self {
        operands: &[],
        piped: None,
    };

    fn len(&self) -> usize {
        self.operands.len() + usize::from(self.piped.is_some())
    }
}

pub(crate) struct TemplateExecutor<'a> {
    definitions: &'a TemplatesByName,
    context: RenderContext<'a>,
    /// The variables of the current template, innermost last.
    variables: Vec<VariableBinding<'a>>,
    depth: usize,
    settings: SettingsTracker,
}

impl<'a> TemplateExecutor<'a> {
    pub fn new(definitions: &'a TemplatesByName, context: RenderContext<'a>) -> Self {
        Self {
            definitions,
            context,
            variables: Vec::new(),
            depth: 0,
            settings: SettingsTracker::default(),
        }
    }

    pub fn run(
        mut self,
        main: &'a TemplateDefinition,
        settings: &BTreeMap<String, serde_json::Value>,
    ) -> Result<RenderOutput, TemplateError> {
        let root = self.load_settings(settings);
        match root.and_then(|root| self.run_template(main, root)) {
            Ok(()) => Ok(self.context.into_rendering()),
            Err(kind) => Err(self.context.locate(kind)),
        }
    }

    fn load_settings(&mut self, settings: &BTreeMap<String, serde_json::Value>) -> Result<Value> {
        let mut entries = MapEntries::new();
        for (name, json) in settings {
            let value = Value::from_json(json, &self.context.budget, 0)?;
            entries.insert(name.as_str().into(), value);
        }
        let root = Value::map(entries);
        self.settings = SettingsTracker::new(&root);
        Ok(root)
    }

    /// Enters one nesting level, and checks the depth and time limits. An error ends the rendering, so no error path restores the
    /// depth, variables or position.
    fn enter(&mut self) -> Result<()> {
        self.depth += 1;
        if self.depth > MAX_CALL_DEPTH {
            return Err(TemplateErrorKind::Limit(format!(
                "templates and blocks exceed the call depth limit of {MAX_CALL_DEPTH} levels; look for a template that calls itself"
            )));
        }
        self.context.budget.check_time()
    }

    fn run_template(&mut self, template: &'a TemplateDefinition, dot: Value) -> Result<()> {
        let root = VariableBinding {
            name: "$",
            value: dot.clone(),
        };
        let caller_variables = std::mem::replace(&mut self.variables, vec![root]);
        let caller_file = self.context.file;
        self.context.file = &template.file;
        self.context.line = template.body.pos.line;
        self.run_list(&template.body, &dot)?;
        self.context.file = caller_file;
        self.variables = caller_variables;
        Ok(())
    }

    fn run_list(&mut self, list: &'a ListNode, dot: &Value) -> Result<LoopControl> {
        self.enter()?;
        let mut flow = LoopControl::Next;
        for node in &list.nodes {
            flow = self.run_node(node, dot)?;
            if flow != LoopControl::Next {
                break;
            }
        }
        self.depth -= 1;
        Ok(flow)
    }

    fn run_node(&mut self, node: &'a Node, dot: &Value) -> Result<LoopControl> {
        let result = match node {
            Node::List(list) => return self.run_list(list, dot),
            Node::If(branch) => return self.run_condition(branch, dot, Some(dot)),
            Node::With(branch) => return self.run_condition(branch, dot, None),
            Node::Range(branch) => return self.run_range(branch, dot),
            Node::Break(_) => return Ok(LoopControl::Break),
            Node::Continue(_) => return Ok(LoopControl::Continue),
            Node::Text(text) => {
                self.context.line = text.pos.line;
                self.context.write(&text.text)
            }
            Node::Action(action) => self.run_action(&action.pipe, dot),
            Node::Template(call) => self.run_template_call(call, dot),
            Node::Define(_) => Ok(()),
        };
        result.map(|()| LoopControl::Next)
    }

    fn run_action(&mut self, pipeline: &'a PipeNode, dot: &Value) -> Result<()> {
        let value = self.evaluate_pipeline(pipeline, dot)?;
        self.context.line = pipeline.pos.line;
        if !pipeline.decl.is_empty() {
            Ok(())
        } else if value.is_nil() {
            self.context.write_missing_value()
        } else {
            let text = format::to_text(&value, &self.context.budget)?;
            self.context.write(&text)
        }
    }

    fn run_template_call(&mut self, call: &'a TemplateNode, dot: &Value) -> Result<()> {
        self.context.line = call.pos.line;
        let Some(template) = self.definitions.get(call.name.as_str()) else {
            return Err(execution_error(format!(
                "template {:?} is not defined; use the name of a `define` or a whole file name",
                call.name
            )));
        };
        let argument = match &call.pipe {
            Some(pipeline) => self.evaluate_pipeline(pipeline, dot)?,
            None => Value::Missing,
        };
        self.run_template(template, argument)
    }

    /// Runs `if` or `with`. Without `body_dot`, the body's dot is the value of the condition.
    fn run_condition(
        &mut self,
        branch: &'a BranchNode,
        dot: &Value,
        body_dot: Option<&Value>,
    ) -> Result<LoopControl> {
        let outer_variables = self.variables.len();
        let value = self.evaluate_pipeline(&branch.pipe, dot)?;
        let flow = if self.context.is_true(&value) {
            self.run_list(&branch.body, body_dot.unwrap_or(&value))
        } else {
            self.run_else(branch, dot)
        };
        self.variables.truncate(outer_variables);
        flow
    }

    fn run_else(&mut self, branch: &'a BranchNode, dot: &Value) -> Result<LoopControl> {
        match &branch.else_body {
            Some(body) => self.run_list(body, dot),
            None => Ok(LoopControl::Next),
        }
    }

    fn run_range(&mut self, branch: &'a BranchNode, dot: &Value) -> Result<LoopControl> {
        let outer_variables = self.variables.len();
        let collection = self.evaluate_pipeline(&branch.pipe, dot)?;
        self.context.line = branch.pos.line;
        self.settings
            .check_iteration(&collection, &mut self.context);
        let loop_variables = self.variables.len();
        let mut has_run = false;
        for (key, item) in self.iterate(&collection, branch.pipe.decl.len())? {
            has_run = true;
            self.context.line = branch.pos.line;
            self.bind_loop_variables(&branch.pipe, key, &item)?;
            let flow = self.run_list(&branch.body, &item)?;
            self.variables.truncate(loop_variables);
            if flow == LoopControl::Break {
                break;
            }
        }
        // In Go, `break` in the `else` branch ends this loop, but `continue` reaches the outer one.
        let continues = !has_run && self.run_else(branch, dot)? == LoopControl::Continue;
        self.variables.truncate(outer_variables);
        Ok(if continues {
            LoopControl::Continue
        } else {
            LoopControl::Next
        })
    }

    /// The keys and items that `range` visits.
    fn iterate<'v>(
        &self,
        collection: &'v Value,
        variable_count: usize,
    ) -> Result<Box<dyn Iterator<Item = (Value, Value)> + 'v>> {
        let without_key = |item| (Value::Missing, item);
        Ok(match collection {
            Value::Missing => Box::new(std::iter::empty()),
            Value::List(list) => Box::new((0..).map(Value::Int).zip(list.items.iter().cloned())),
            Value::Map(map) => {
                // The body may change the dictionary, so the loop runs over a copy.
                let entries = map.entries.borrow().clone();
                self.context
                    .budget
                    .allocate(entries.len() * size_of::<(Value, Value)>())?;
                Box::new(
                    entries
                        .into_iter()
                        .map(|(key, item)| (Value::String(key), item)),
                )
            }
            count if count.as_integer().is_some() && variable_count > 1 => {
                return Err(execution_error(
                    "`range` over an integer takes one variable",
                ));
            }
            Value::Int(count) => Box::new((0..*count).map(Value::Int).map(without_key)),
            Value::Int64(count) => Box::new((0..*count).map(Value::Int64).map(without_key)),
            Value::Byte(count) => Box::new((0..*count).map(Value::Byte).map(without_key)),
            other => {
                let message = format!("`range` cannot iterate over {}", other.description());
                return Err(execution_error(message));
            }
        })
    }

    fn bind_loop_variables(&mut self, pipeline: &PipeNode, key: Value, item: &Value) -> Result<()> {
        if let [key_name, _] = &pipeline.decl[..] {
            *self.variable(key_name)? = key;
        }
        if let Some(item_name) = pipeline.decl.last() {
            *self.variable(item_name)? = item.clone();
        }
        Ok(())
    }

    fn variable(&mut self, name: &str) -> Result<&mut Value> {
        let mut bindings = self.variables.iter_mut();
        match bindings.rfind(|binding| binding.name == name) {
            Some(binding) => Ok(&mut binding.value),
            None => Err(execution_error(format!(
                "undefined variable `{name}`; declare it with `:=`"
            ))),
        }
    }

    fn evaluate_pipeline(&mut self, pipeline: &'a PipeNode, dot: &Value) -> Result<Value> {
        self.context.line = pipeline.pos.line;
        self.enter()?;
        let mut piped = None;
        for command in &pipeline.commands {
            let Some((first, operands)) = command.args.split_first() else {
                continue;
            };
            piped = match self.evaluate_command(first, CommandArguments { operands, piped }, dot)? {
                Value::Nil => Some(Value::Missing),
                value => Some(value),
            };
        }
        self.depth -= 1;
        let value = piped.unwrap_or(Value::Missing);
        self.bind(pipeline, &value).map(|()| value)
    }

    fn bind(&mut self, pipeline: &'a PipeNode, value: &Value) -> Result<()> {
        for name in &pipeline.decl {
            let value = value.clone();
            if pipeline.is_assign {
                *self.variable(name)? = value;
            } else {
                self.variables.push(VariableBinding { name, value });
            }
        }
        Ok(())
    }

    fn evaluate_command(
        &mut self,
        first: &'a Expr,
        arguments: CommandArguments<'a>,
        dot: &Value,
    ) -> Result<Value> {
        self.context.line = first.pos().line;
        let (receiver, fields) = match first {
            Expr::Identifier(_, name) => return self.call_function(name, arguments, dot),
            Expr::Field(_, fields) => (Ok(dot.clone()), &fields[..]),
            Expr::Variable(_, name, fields) => (self.variable(name).cloned(), &fields[..]),
            Expr::Chain(_, receiver, fields) => (
                self.evaluate_command(receiver, CommandArguments::NONE, dot),
                &fields[..],
            ),
            Expr::Pipe(_, pipeline) => (self.evaluate_pipeline(pipeline, dot), &[][..]),
            Expr::Dot(_) => (Ok(dot.clone()), &[][..]),
            literal => (literal_value(literal), &[][..]),
        };
        let receiver = receiver?;
        let path = fields.iter().map(SmolStr::as_str);
        self.settings.check_path(&receiver, path, &mut self.context);
        select_fields(receiver, fields, &arguments)
    }

    fn call_function(
        &mut self,
        name: &str,
        arguments: CommandArguments<'a>,
        dot: &Value,
    ) -> Result<Value> {
        let line = self.context.line;
        // Only an unsupported function can be missing here, and only when `unsupported_result` is set. Unknown functions are
        // rejected while parsing.
        let Some(function) = functions::find(name) else {
            return Ok(self.context.unsupported_result().into());
        };
        function.check_argument_count(name, arguments.len())?;
        let mut values = Vec::with_capacity(arguments.len());
        for operand in arguments.operands {
            let value = self.evaluate_argument(operand, function.parameter(values.len()), dot)?;
            let is_decisive = match name {
                "and" => !self.context.is_true(&value),
                "or" => self.context.is_true(&value),
                _ => false,
            };
            if is_decisive {
                return Ok(value);
            }
            values.push(value);
        }
        values.extend(arguments.piped);
        self.context.line = line;
        self.settings.check_call(name, &values, &mut self.context);
        let copies_settings = self.settings.is_copied_by(name, &values);
        let result = function.call(name, values, &mut self.context)?;
        if copies_settings {
            self.settings.add_root(&result);
        }
        Ok(result)
    }

    /// A literal takes the type of its parameter where Go allows that: `2.0` can be an `int`.
    fn evaluate_argument(
        &mut self,
        operand: &'a Expr,
        parameter: ParameterType,
        dot: &Value,
    ) -> Result<Value> {
        match (operand, parameter) {
            (Expr::Nil(_), _) => Ok(Value::Missing),
            (Expr::Number(_, Number::Int(number)), ParameterType::Float) => {
                Ok(Value::Float(*number as f64))
            }
            (Expr::Number(_, Number::Float(number)), ParameterType::Int)
                if number.fract() == 0.0 && number.abs() < i64::MAX as f64 =>
            {
                Ok(Value::Int(*number as i64))
            }
            _ => self.evaluate_command(operand, CommandArguments::NONE, dot),
        }
    }
}

fn literal_value(literal: &Expr) -> Result<Value> {
    match literal {
        Expr::Bool(_, value) => Ok(Value::Bool(*value)),
        Expr::String(_, text) => Ok(Value::String(text.clone())),
        Expr::Number(_, Number::Int(number)) => Ok(Value::Int(*number)),
        Expr::Number(_, Number::Float(number)) if number.is_finite() => Ok(Value::Float(*number)),
        Expr::Number(..) => Err(execution_error("the number is too large")),
        _ => Err(execution_error("`nil` can only be an argument")),
    }
}

fn select_fields(
    mut value: Value,
    fields: &[SmolStr],
    arguments: &CommandArguments,
) -> Result<Value> {
    for field in fields {
        value = match &value {
            // Go ignores the arguments when the receiver is a missing value.
            Value::Missing => return Ok(value),
            Value::Map(map) => map.get(field).unwrap_or(Value::Missing),
            other => {
                let message = format!("cannot read the field `{field}` of {}", other.description());
                return Err(execution_error(message));
            }
        };
    }
    if arguments.len() > 0 {
        return Err(execution_error("only a function can take arguments"));
    }
    Ok(value)
}
