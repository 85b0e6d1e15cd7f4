//! Finds the variables that templates read, and whether each is only printed.
//!
//! The value of a variable that is only printed can be substituted after rendering.

use std::collections::{BTreeMap, BTreeSet};

use gotmpl::parse::{Expr, ListNode, Node, Number, PipeNode};

use crate::format;
use crate::parse::TemplatesByName;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct VariableUses {
    pub named: BTreeMap<String, VariableUse>,
    /// The variables that some action prints through `quote` or `toJson`.
    pub quoted: BTreeSet<String>,
    /// The variables that some action prints as they are.
    pub unquoted: BTreeSet<String>,
    /// Whether a template calls `expandenv`, or `env` with anything but a string literal.
    pub has_computed_names: bool,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum VariableUse {
    /// Every use is a whole printing action of the form `env "X"` or `"X" | env`, possibly in
    /// parentheses. It may have a literal default (`| default "lit"`, `default "lit" (env "X")`)
    /// without `}`, `\` or `"`, and may end in `| quote`, or `| toJson` if the default is a string.
    /// All uses have the same default, given here as it prints.
    Printed { default: Option<String> },
    /// The value takes part in a condition or computation, or the defaults differ.
    Computed,
}

/// A call of `env` with a literal name, and the default applied to its result.
struct EnvLookup<'a> {
    name: &'a str,
    default: Option<String>,
    is_quoted: bool,
}

/// The operands of each command of a pipeline.
type PipelineStages<'a> = Vec<&'a [Expr]>;

impl VariableUses {
    pub(crate) fn collect(definitions: &TemplatesByName) -> Self {
        let mut uses = Self::default();
        for definition in definitions.values() {
            uses.visit_list(&definition.body);
        }
        uses
    }

    fn record(&mut self, name: &str, new: VariableUse) {
        let known = self.named.entry(name.to_owned()).or_insert(new.clone());
        if *known != new {
            *known = VariableUse::Computed;
        }
    }

    fn visit_list(&mut self, list: &ListNode) {
        for node in &list.nodes {
            match node {
                Node::List(list) => self.visit_list(list),
                Node::Action(action) => match printed_lookup(&action.pipe) {
                    Some(EnvLookup {
                        name,
                        default,
                        is_quoted,
                    }) => {
                        if is_quoted {
                            self.quoted.insert(name.to_owned());
                        } else {
                            self.unquoted.insert(name.to_owned());
                        }
                        self.record(name, VariableUse::Printed { default });
                    }
                    None => self.visit_pipeline(&action.pipe),
                },
                Node::If(branch) | Node::With(branch) | Node::Range(branch) => {
                    self.visit_pipeline(&branch.pipe);
                    self.visit_list(&branch.body);
                    if let Some(else_body) = &branch.else_body {
                        self.visit_list(else_body);
                    }
                }
                Node::Template(call) => call.pipe.iter().for_each(|p| self.visit_pipeline(p)),
                Node::Text(_) | Node::Define(_) | Node::Break(_) | Node::Continue(_) => {}
            }
        }
    }

    fn visit_pipeline(&mut self, pipeline: &PipeNode) {
        let stages = stages(pipeline);
        let mut remaining = &stages[..];
        // A call with a literal name is `env "X"` or `"X" | env` at the start of the pipeline.
        for length in 1..=2 {
            if let Some(name) = stages.get(..length).and_then(literal_name) {
                self.record(name, VariableUse::Computed);
                remaining = &stages[length..];
            }
        }
        for operand in remaining.iter().copied().flatten() {
            self.visit_operand(operand);
        }
    }

    fn visit_operand(&mut self, operand: &Expr) {
        match operand {
            Expr::Pipe(_, pipeline) => self.visit_pipeline(pipeline),
            Expr::Chain(_, receiver, _) => self.visit_operand(receiver),
            _ => self.has_computed_names |= is_function(operand, &["env", "expandenv"]),
        }
    }
}

/// Flattens parentheses around the first command: `(a | b) | c` has the stages of `a | b | c`.
pub(crate) fn stages(pipeline: &PipeNode) -> PipelineStages<'_> {
    let mut result = PipelineStages::new();
    for command in &pipeline.commands {
        match &command.args[..] {
            [Expr::Pipe(_, inner)] if result.is_empty() => result = stages(inner),
            operands => result.push(operands),
        }
    }
    result
}

fn printed_lookup(pipeline: &PipeNode) -> Option<EnvLookup<'_>> {
    if !pipeline.decl.is_empty() {
        return None;
    }
    let mut stages = stages(pipeline);
    let quoting =
        stages.pop_if(|last| matches!(last, [only] if is_function(only, &["quote", "toJson"])));
    let (name, default) = match &stages[..] {
        [[function, default, Expr::Pipe(_, given)]] if is_function(function, &["default"]) => {
            (literal_name(&self::stages(given))?, Some(default))
        }
        [given @ .., [function, default]] if is_function(function, &["default"]) => {
            (literal_name(given)?, Some(default))
        }
        all => (literal_name(all)?, None),
    };
    // `toJson` keeps the type of a number or boolean default, but quotes the variable's own value.
    let keeps_type = quoting.is_some_and(|it| is_function(&it[0], &["toJson"]));
    if keeps_type && default.is_some_and(|it| !matches!(it, Expr::String(..))) {
        return None;
    }
    let default = match default {
        Some(literal) => Some(default_text(literal)?),
        None => None,
    };
    Some(EnvLookup {
        name,
        default,
        is_quoted: quoting.is_some(),
    })
}

/// The variable's name, if the stages are exactly `env "X"` or `"X" | env`.
pub(crate) fn literal_name<'a>(stages: &[&'a [Expr]]) -> Option<&'a str> {
    match *stages {
        [[function, Expr::String(_, name)]] | [[Expr::String(_, name)], [function]] => {
            is_function(function, &["env"]).then_some(name)
        }
        _ => None,
    }
}

fn default_text(literal: &Expr) -> Option<String> {
    match literal {
        Expr::String(_, text) if !text.contains(['}', '\\', '"']) => Some(text.to_string()),
        Expr::Number(_, Number::Int(number)) => Some(number.to_string()),
        Expr::Number(_, Number::Float(number)) => Some(format::float_text(*number)),
        Expr::Bool(_, value) => Some(value.to_string()),
        _ => None,
    }
}

pub(crate) fn is_function(operand: &Expr, names: &[&str]) -> bool {
    matches!(operand, Expr::Identifier(_, name) if names.contains(&name.as_str()))
}
