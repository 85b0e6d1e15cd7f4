//! Finds the partials and settings that templates refer to by name, in every branch and without rendering.

use std::collections::BTreeSet;

use gotmpl::parse::{Expr, ListNode, Node, PipeNode, SmolStr};

use crate::parse::TemplateDefinition;
use crate::{SettingsReference, SourcePosition};

/// The partials and settings that one template refers to by name.
#[derive(Default)]
pub(crate) struct NamedInputs {
    /// The literal arguments of `include`.
    pub includes: BTreeSet<String>,
    /// The fields that the template reads from its own argument. For the main file, these are the settings files.
    pub fields: Vec<SettingsReference>,
    file: String,
}

impl NamedInputs {
    pub fn of(definition: &TemplateDefinition) -> Self {
        let mut inputs = Self {
            file: definition.file.clone(),
            ..Self::default()
        };
        inputs.visit_list(&definition.body, true);
        inputs
    }

    fn visit_list(&mut self, list: &ListNode, dot_is_root: bool) {
        for node in &list.nodes {
            match node {
                Node::List(list) => self.visit_list(list, dot_is_root),
                Node::Action(action) => self.visit_pipeline(&action.pipe, dot_is_root),
                Node::If(branch) | Node::With(branch) | Node::Range(branch) => {
                    self.visit_pipeline(&branch.pipe, dot_is_root);
                    self.visit_list(&branch.body, dot_is_root && matches!(node, Node::If(_)));
                    if let Some(else_body) = &branch.else_body {
                        self.visit_list(else_body, dot_is_root);
                    }
                }
                Node::Template(call) => {
                    call.pipe
                        .iter()
                        .for_each(|pipe| self.visit_pipeline(pipe, dot_is_root));
                }
                Node::Text(_) | Node::Define(_) | Node::Break(_) | Node::Continue(_) => {}
            }
        }
    }

    fn visit_pipeline(&mut self, pipeline: &PipeNode, dot_is_root: bool) {
        let mut commands = pipeline.commands.iter().map(|command| &command.args[..]);
        if let (Some([Expr::Identifier(_, function), Expr::String(_, name)]), _)
        | (Some([Expr::String(_, name)]), Some([Expr::Identifier(_, function)])) =
            (commands.next(), commands.next())
            && function == "include"
        {
            self.includes.insert(name.to_string());
        }
        for operand in pipeline.commands.iter().flat_map(|command| &command.args) {
            self.visit_operand(operand, dot_is_root);
        }
    }

    fn visit_operand(&mut self, operand: &Expr, dot_is_root: bool) {
        match operand {
            Expr::Pipe(_, pipeline) => self.visit_pipeline(pipeline, dot_is_root),
            Expr::Chain(_, receiver, _) => self.visit_operand(receiver, dot_is_root),
            Expr::Field(pos, fields) if dot_is_root => self.add_field(fields, pos.line),
            Expr::Variable(pos, name, fields) if name == "$" => self.add_field(fields, pos.line),
            _ => {}
        }
    }

    fn add_field(&mut self, fields: &[SmolStr], line: usize) {
        let file = self.file.clone();
        self.fields
            .extend(fields.first().map(|name| SettingsReference {
                name: name.to_string(),
                position: SourcePosition { file, line },
            }));
    }
}
