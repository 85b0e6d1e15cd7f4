//! Finds the literals that templates compare variables with, in every branch and without rendering.
//!
//! Rendering with these values reaches the branches that an unset variable skips.

use std::collections::{BTreeMap, BTreeSet};

use gotmpl::parse::{Expr, ListNode, Node, Number, PipeNode};

use crate::parse::TemplatesByName;
use crate::variable_uses::{is_function, literal_name, stages};

/// Functions that use their literal arguments as a default or a format, and not for a comparison.
const SHAPING_FUNCTIONS: [&str; 2] = ["default", "printf"];

/// The values that are likely to change what a template renders.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ComparedValues {
    /// For each environment variable, the literal arguments of the calls that receive its value.
    pub by_variable: BTreeMap<String, BTreeSet<String>>,
    /// Every literal argument in the templates. This covers variables that reach a comparison indirectly, through a template's
    /// argument or a dictionary.
    pub literals: BTreeSet<String>,
}

/// The environment variables and literals that an operand is computed from.
#[derive(Clone, Default)]
struct OperandInputs {
    variables: BTreeSet<String>,
    literals: BTreeSet<String>,
}

impl OperandInputs {
    fn add(&mut self, other: Self) {
        self.variables.extend(other.variables);
        self.literals.extend(other.literals);
    }
}

#[derive(Default)]
struct LiteralCollector {
    values: ComparedValues,
    /// The inputs of each `$name`, regardless of scope.
    declared: BTreeMap<String, OperandInputs>,
}

impl ComparedValues {
    pub(crate) fn collect(definitions: &TemplatesByName) -> Self {
        let mut collector = LiteralCollector::default();
        for definition in definitions.values() {
            collector.declared.clear();
            collector.visit_list(&definition.body);
        }
        collector.values
    }
}

impl LiteralCollector {
    fn visit_list(&mut self, list: &ListNode) {
        for node in &list.nodes {
            match node {
                Node::List(list) => self.visit_list(list),
                Node::Action(action) => drop(self.visit_pipeline(&action.pipe)),
                Node::If(branch) | Node::With(branch) | Node::Range(branch) => {
                    self.visit_pipeline(&branch.pipe);
                    self.visit_list(&branch.body);
                    if let Some(else_body) = &branch.else_body {
                        self.visit_list(else_body);
                    }
                }
                Node::Template(call) => drop(call.pipe.as_ref().map(|it| self.visit_pipeline(it))),
                Node::Text(_) | Node::Define(_) | Node::Break(_) | Node::Continue(_) => {}
            }
        }
    }

    fn visit_pipeline(&mut self, pipeline: &PipeNode) -> OperandInputs {
        let stages = stages(pipeline);
        let lookup =
            (1..=2).find_map(|length| Some((length, literal_name(stages.get(..length)?)?)));
        let mut inputs = OperandInputs::default();
        inputs.variables.extend(lookup.map(|it| it.1.to_owned()));
        for operands in &stages[lookup.map_or(0, |it| it.0)..] {
            for operand in *operands {
                let operand_inputs = self.visit_operand(operand);
                inputs.add(operand_inputs);
            }
            if inputs.variables.is_empty() {
                continue;
            }
            // Literals count for the innermost call only: `and (eq A "a") (eq B "b")` does not compare A with "b".
            let literals = std::mem::take(&mut inputs.literals);
            if !operands
                .iter()
                .any(|it| is_function(it, &SHAPING_FUNCTIONS))
            {
                for variable in &inputs.variables {
                    let values = self.values.by_variable.entry(variable.clone());
                    values.or_default().extend(literals.iter().cloned());
                }
            }
        }
        for name in &pipeline.decl {
            let declared = self.declared.entry(name.to_string()).or_default();
            declared.add(inputs.clone());
        }
        inputs
    }

    fn visit_operand(&mut self, operand: &Expr) -> OperandInputs {
        let literal = match operand {
            Expr::Pipe(_, pipeline) => return self.visit_pipeline(pipeline),
            Expr::Chain(_, receiver, _) => return self.visit_operand(receiver),
            Expr::Variable(_, name, _) => {
                return self
                    .declared
                    .get(name.as_str())
                    .cloned()
                    .unwrap_or_default();
            }
            Expr::String(_, text) if !text.is_empty() => text.to_string(),
            Expr::Number(_, Number::Int(number)) => number.to_string(),
            _ => return OperandInputs::default(),
        };
        self.values.literals.insert(literal.clone());
        OperandInputs {
            variables: BTreeSet::new(),
            literals: BTreeSet::from([literal]),
        }
    }
}
