//! A parsed set of templates, ready to be rendered any number of times.

use std::collections::{BTreeMap, BTreeSet};

use crate::context::RenderContext;
use crate::executor::TemplateExecutor;
use crate::named_inputs::NamedInputs;
use crate::parse::{self, TemplatesByName};
use crate::{
    ComparedValues, RenderOptions, RenderOutput, SettingsReference, SourcePosition, TemplateError,
    TemplateHost, VariableUses,
};

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SourceFile {
    /// The path that errors show. Its last component is the name of the template.
    pub path: String,
    /// The content, without a byte order mark.
    pub text: String,
}

impl SourceFile {
    pub(crate) fn template_name(&self) -> &str {
        self.path.rsplit('/').next().unwrap_or_default()
    }
}

/// A main file and the templates that it can call.
#[derive(Clone, Debug)]
pub struct TemplateProgram {
    main_name: String,
    /// Always contains `main_name`.
    definitions: TemplatesByName,
}

impl TemplateProgram {
    /// Parses the main file, then the templates in the given order.
    ///
    /// As with Go's `ParseFiles`, a later definition replaces an earlier one of the same name
    /// unless it is empty. Unknown functions are reported here, even in branches that never run.
    pub fn parse(main: &SourceFile, templates: &[SourceFile]) -> Result<Self, TemplateError> {
        let mut definitions = TemplatesByName::new();
        for file in std::iter::once(main).chain(templates) {
            for (name, definition) in parse::parse_file(file)? {
                if !definition.body.is_empty_tree() || !definitions.contains_key(&name) {
                    definitions.insert(name, definition);
                }
            }
        }
        Ok(Self {
            main_name: main.template_name().to_owned(),
            definitions,
        })
    }

    /// The variables that any of the templates reads, found without rendering.
    pub fn variable_uses(&self) -> VariableUses {
        VariableUses::collect(&self.definitions)
    }

    /// The literals that any of the templates compares variables with.
    pub fn compared_values(&self) -> ComparedValues {
        ComparedValues::collect(&self.definitions)
    }

    /// The file names that the templates pass to `include` as literals.
    pub fn literal_includes(&self) -> BTreeSet<String> {
        let definitions = self.definitions.values();
        definitions
            .flat_map(|it| NamedInputs::of(it).includes)
            .collect()
    }

    /// The settings files that the main file refers to. References in other templates are only found by rendering.
    pub fn named_settings(&self) -> Vec<SettingsReference> {
        NamedInputs::of(&self.definitions[&self.main_name]).fields
    }

    /// Whether there is any template besides the main file's own text.
    pub fn has_named_templates(&self) -> bool {
        self.definitions.len() > 1
    }

    /// The position of the first `block` or `define` that `file` would override if it were among the templates.
    ///
    /// A file with text outside its definitions counts as another main file, so only the template that is named after the file
    /// can override a definition.
    pub fn definition_replaced_by(&self, file: &SourceFile) -> Option<SourcePosition> {
        let mut replacements = parse::parse_file(file).ok()?;
        replacements.retain(|_, it| !it.body.is_empty_tree());
        let own_name = file.template_name();
        if replacements.contains_key(own_name) {
            replacements.retain(|name, _| name == own_name);
        }
        replacements.remove(&self.main_name);
        let replaced = replacements
            .keys()
            .find_map(|name| self.definitions.get(name))?;
        Some(SourcePosition {
            file: replaced.file.clone(),
            line: replaced.body.pos.line,
        })
    }

    /// Renders the main file. Each entry of `settings` is available as `.NAME`.
    ///
    /// An unsupported function is an error even in a branch that never runs, so that it does not depend on the machine.
    /// Blocks the calling thread for up to about `options.timeout`.
    pub fn render(
        &self,
        settings: &BTreeMap<String, serde_json::Value>,
        host: &mut dyn TemplateHost,
        options: &RenderOptions,
    ) -> Result<RenderOutput, TemplateError> {
        if let Some(error) = self
            .definitions
            .values()
            .find_map(|it| it.unsupported.clone())
            .filter(|_| options.unsupported_result.is_none())
        {
            return Err(error);
        }
        let main = &self.definitions[&self.main_name];
        let context = RenderContext::new(host, options, &main.file);
        TemplateExecutor::new(&self.definitions, context).run(main, settings)
    }
}
