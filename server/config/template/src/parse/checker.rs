//! Checks a syntax tree for the errors that Go reports while parsing and `gotmpl` does not:
//! unknown functions, undefined variables, misplaced `break` and literals in a pipeline.

use std::collections::HashSet;

use gotmpl::parse::{BranchNode, Expr, ListNode, Node, PipeNode};

use crate::functions::{self, UNSUPPORTED_FUNCTIONS};
use crate::{TemplateError, TemplateErrorKind};

type CheckResult = Result<(), TemplateError>;

/// Checks a template's body. If it is valid but calls an unsupported Sprig function, returns the error that rendering reports for
/// the first such call.
pub(super) fn check(file: &str, body: &ListNode) -> Result<Option<TemplateError>, TemplateError> {
    let mut checker = SyntaxChecker {
        file,
        variables: HashSet::from(["$"]),
        declaration_order: Vec::new(),
        range_depth: 0,
        unsupported: None,
    };
    checker.check_list(body)?;
    Ok(checker.unsupported)
}

struct SyntaxChecker<'a> {
    file: &'a str,
    /// The variables in scope.
    variables: HashSet<&'a str>,
    /// The variables in scope except `$`, in order of declaration, so that a block can remove the ones it declared.
    declaration_order: Vec<&'a str>,
    range_depth: usize,
    unsupported: Option<TemplateError>,
}

impl<'a> SyntaxChecker<'a> {
    fn reject(&self, line: usize, message: impl Into<String>) -> CheckResult {
        let kind = TemplateErrorKind::Syntax(message.into());
        Err(TemplateError::new(self.file, line, kind))
    }

    fn check_list(&mut self, list: &'a ListNode) -> CheckResult {
        for node in &list.nodes {
            match node {
                Node::List(list) => self.check_list(list),
                Node::Action(action) => self.check_pipeline(&action.pipe),
                Node::If(branch) | Node::With(branch) => self.check_branch(branch, 0),
                Node::Range(branch) => self.check_branch(branch, 1),
                Node::Template(call) => call.pipe.iter().try_for_each(|p| self.check_pipeline(p)),
                Node::Break(pos) | Node::Continue(pos) if self.range_depth == 0 => {
                    self.reject(pos.line, "`break` and `continue` must be inside `range`")
                }
                Node::Text(_) | Node::Define(_) | Node::Break(_) | Node::Continue(_) => Ok(()),
            }?;
        }
        Ok(())
    }

    fn check_branch(&mut self, branch: &'a BranchNode, added_range_depth: usize) -> CheckResult {
        let outer_variables = self.declaration_order.len();
        self.check_pipeline(&branch.pipe)?;
        self.range_depth += added_range_depth;
        self.check_list(&branch.body)?;
        self.range_depth -= added_range_depth;
        if let Some(else_body) = &branch.else_body {
            self.check_list(else_body)?;
        }
        for name in self.declaration_order.drain(outer_variables..) {
            self.variables.remove(name);
        }
        Ok(())
    }

    fn check_pipeline(&mut self, pipeline: &'a PipeNode) -> CheckResult {
        // Go's parser treats an assignment as a declaration. Assigning to an undeclared variable only fails at run time.
        for name in &pipeline.decl {
            if self.variables.insert(name) {
                self.declaration_order.push(name);
            }
        }
        for (stage, command) in pipeline.commands.iter().enumerate() {
            let is_literal = matches!(
                command.args.first(),
                Some(
                    Expr::Bool(..)
                        | Expr::Dot(_)
                        | Expr::Nil(_)
                        | Expr::Number(..)
                        | Expr::String(..)
                )
            );
            if stage > 0 && is_literal {
                return self.reject(command.pos.line, "`|` must be followed by a function");
            }
            for operand in &command.args {
                self.check_operand(operand)?;
            }
        }
        Ok(())
    }

    fn check_operand(&mut self, operand: &'a Expr) -> CheckResult {
        match operand {
            Expr::Identifier(pos, name) => self.check_function(pos.line, name),
            Expr::Variable(pos, name, _) if !self.variables.contains(name.as_str()) => self.reject(
                pos.line,
                format!("undefined variable `{name}`; declare it with `:=`"),
            ),
            Expr::Pipe(_, pipeline) => self.check_pipeline(pipeline),
            Expr::Chain(_, receiver, _) => self.check_operand(receiver),
            _ => Ok(()),
        }
    }

    fn check_function(&mut self, line: usize, name: &str) -> CheckResult {
        if functions::find(name).is_some() {
            return Ok(());
        }
        if UNSUPPORTED_FUNCTIONS.contains(&name) {
            let kind = TemplateErrorKind::UnsupportedFunction(name.to_owned());
            self.unsupported
                .get_or_insert(TemplateError::new(self.file, line, kind));
            return Ok(());
        }
        self.reject(line, format!("function `{name}` is not defined"))
    }
}
