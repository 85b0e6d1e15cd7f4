//! Parses one source file into named templates, accepting what Go's parser accepts.
//!
//! `gotmpl` builds the syntax tree. Its parser is more lenient than Go's, so [`scanner`] checks
//! the text beforehand and [`checker`] checks the tree afterwards.

mod checker;
mod scanner;
mod string_literal;

use std::collections::BTreeMap;

use gotmpl::parse::{ListNode, Parser};

use crate::{SourceFile, TemplateError, TemplateErrorKind};

/// The body of a file, a `define` or a `block`.
#[derive(Clone, Debug)]
pub(crate) struct TemplateDefinition {
    pub file: String,
    pub body: ListNode,
    /// The error for the first call of a function that KrakenD supports and this crate does not.
    pub unsupported: Option<TemplateError>,
}

/// Maps each template's name to its definition.
pub(crate) type TemplatesByName = BTreeMap<String, TemplateDefinition>;

pub(crate) fn parse_file(file: &SourceFile) -> Result<TemplatesByName, TemplateError> {
    let text = scanner::normalize(file)?;
    let (root, defines) = Parser::with_name(Some(&file.path), &text, "{{", "}}")
        .and_then(Parser::parse)
        .map_err(|error| convert_error(file, error))?;
    let bodies = defines
        .into_iter()
        .map(|define| (define.name.to_string(), define.body))
        .chain([(file.template_name().to_owned(), root)]);

    let mut definitions = TemplatesByName::new();
    for (name, body) in bodies {
        let unsupported = checker::check(&file.path, &body)?;
        let earlier = definitions.get(&name);
        if earlier.is_none_or(|earlier| earlier.body.is_empty_tree()) {
            let file = file.path.clone();
            definitions.insert(
                name,
                TemplateDefinition {
                    file,
                    body,
                    unsupported,
                },
            );
        } else if !body.is_empty_tree() {
            let message = format!("template {name:?} is defined twice in this file; rename one");
            let kind = TemplateErrorKind::Syntax(message);
            return Err(TemplateError::new(&file.path, body.pos.line, kind));
        }
    }
    Ok(definitions)
}

fn convert_error(file: &SourceFile, error: gotmpl::TemplateError) -> TemplateError {
    use gotmpl::TemplateError::{Lex, Parse};
    let (line, message) = match error {
        Lex { line, message, .. } | Parse { line, message, .. } => (line.max(1), message),
        other => (1, other.to_string()),
    };
    TemplateError::new(&file.path, line, TemplateErrorKind::Syntax(message))
}
