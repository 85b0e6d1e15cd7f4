//! Renders a template for publication.
//!
//! A template's `env "NAME"` means the environment of the gateway's machine. Where every variable is only printed into a value, the
//! result has references that each node fills in, and it is the version. Otherwise each node renders the sources itself, and the
//! result is a preview for checks and diffs, with placeholders for the values that the publisher does not know.

use std::collections::{BTreeMap, BTreeSet};

use krakend_document::{ConfigFormat, FormatError};
use krakend_redact::without_secrets;
use krakend_template::{RenderOptions, TemplateVariable, VariableUse, VariableUses};

use crate::files::FileSource;
use crate::flexible_config::{
    FlexibleConfig, FlexibleConfigError, MissingInput, MissingInputKind, is_reserved_variable,
    is_secret_value, is_secret_variable, is_trivial_value,
};
use crate::markers::{
    close_truncated_markers, has_dollar_before_marker, marker, references_suffice, text_reference,
    unmark_json, unmark_text,
};
use crate::preview_document::TextWithMarkers;
use crate::references::{TextSegment, is_valid_name, parse_segments};
use crate::required_variables::{RequiredVariableProbe, VariableAssignment};
use crate::{ReferenceKind, VariableReference};

/// A template cannot be published.
#[derive(Debug, thiserror::Error)]
pub enum PreviewError {
    #[error(transparent)]
    Render(#[from] FlexibleConfigError),
    #[error(
        "--var {0} would put a secret into the version: set {0} on the nodes, in `secrets_dir` or the environment; if the preview needs a value, make one up and pass --example {0}=VALUE"
    )]
    SecretValue(String),
    #[error("the rendered template is {0}")]
    Format(#[from] FormatError),
    #[error("{reason}\nthe preview was rendered without {}: give typical values with --var NAME=VALUE, or made-up ones for secrets with --example", unknown.join(", "))]
    NeedsValues {
        reason: String,
        unknown: Vec<String>,
    },
}

/// The result of rendering for publication.
#[derive(Debug, Default)]
pub struct TemplatePreview {
    /// The rendered document. It is JSON unless the template itself is broken, in which case the gateway's check reports the
    /// line.
    pub document: String,
    pub has_references: bool,
    pub missing_inputs: Vec<MissingInput>,
    /// The texts of the included files, by path.
    pub includes: BTreeMap<String, String>,
    /// The variables that are left to the nodes.
    pub deferred: Vec<String>,
    /// Present when each node renders the sources: the variables that a node must have if its rendering reads them.
    pub required_on_nodes: Option<BTreeSet<String>>,
}

/// How the variables that the publisher does not know are rendered, from the most to the least informative way.
#[derive(Clone, Copy, PartialEq, Eq)]
enum UnknownVariableMode {
    /// Printed as a placeholder, and false in conditions, like an unset variable.
    UnsetPlaceholder,
    /// Printed as a placeholder, and true in conditions; for templates that `fail` without the variable.
    SetPlaceholder,
    /// Rendered as empty text if the template uses the variable in a computation.
    EmptyWhenComputed,
}

/// A template and the values that its publisher knows.
pub struct TemplatePreviewer<'p> {
    pub(crate) flexible: &'p FlexibleConfig,
    files: &'p dyn FileSource,
    uses: VariableUses,
    known: BTreeMap<String, String>,
    /// Example values that are used only for the preview.
    examples: BTreeMap<String, String>,
    pub(crate) keeps_own_references: bool,
}

impl<'p> TemplatePreviewer<'p> {
    /// `values` are those of `--var`. A variable that the template computes with is also taken from `environment`, unless it may be
    /// a secret. With `keeps_own_references`, a `${NAME}` in the template's text is a reference.
    ///
    /// # Errors
    /// `values` has a secret.
    pub fn new(
        flexible: &'p FlexibleConfig,
        files: &'p dyn FileSource,
        values: &BTreeMap<String, String>,
        environment: &dyn Fn(&str) -> Option<String>,
        keeps_own_references: bool,
    ) -> Result<Self, PreviewError> {
        let uses = flexible.variable_uses();
        let is_read = |name: &str| uses.has_computed_names || uses.named.contains_key(name);
        let mut given = values.iter().filter(|(name, _)| is_read(name));
        if let Some((name, _)) = given.find(|it| is_secret_value(it.0, it.1)) {
            return Err(PreviewError::SecretValue(name.clone()));
        }
        let mut known = values.clone();
        for (name, used) in &uses.named {
            let value = environment(name).filter(|_| *used == VariableUse::Computed);
            let is_public = |value: &String| {
                let may_be_secret = is_secret_variable(name) || without_secrets(value) != *value;
                !is_reserved_variable(name) && (!may_be_secret || is_trivial_value(value))
            };
            if let Some(value) = value.filter(is_public) {
                known.entry(name.clone()).or_insert(value);
            }
        }
        Ok(Self {
            flexible,
            files,
            uses,
            known,
            examples: BTreeMap::new(),
            keeps_own_references,
        })
    }

    /// Renders the preview with these example values. They are not sent to nodes, so each node must set its own.
    #[must_use]
    pub fn with_examples(mut self, examples: &BTreeMap<String, String>) -> Self {
        self.known.retain(|name, _| !examples.contains_key(name));
        self.examples.clone_from(examples);
        self
    }

    /// The values that the publisher knows. They are the defaults for nodes that do not set the variable.
    pub fn known(&self) -> &BTreeMap<String, String> {
        &self.known
    }

    /// The variables that the template uses in computations, rather than only printing them.
    pub fn computed_variables(&self) -> Vec<&str> {
        let named = self.uses.named.iter();
        let computed_variables =
            named.filter(|(name, used)| **used == VariableUse::Computed || !is_valid_name(name));
        computed_variables.map(|(name, _)| name.as_str()).collect()
    }

    /// The variables that are printed only without quoting; see
    /// [`TemplateRecord::unquoted_variables`](crate::TemplateRecord::unquoted_variables).
    pub fn unquoted_variables(&self) -> BTreeSet<String> {
        &self.uses.unquoted - &self.uses.quoted
    }

    /// Whether references give exactly what each node would render. They cannot if the template computes with a variable, or
    /// prints one both with and without `quote`, which differ for a value with a backslash.
    pub fn references_are_exact(&self) -> bool {
        self.computed_variables().is_empty() && self.uses.quoted.is_disjoint(&self.uses.unquoted)
    }

    /// Whether the publisher knows every variable that cannot become a reference.
    pub fn knows_all_computed(&self) -> bool {
        let is_known = |name: &&str| self.known.contains_key(*name);
        !self.uses.has_computed_names && self.computed_variables().iter().all(is_known)
    }

    /// The environment for [`TemplatePreviewer::with_references`], for a real KrakenD to render with.
    pub fn environment(&self) -> BTreeMap<String, String> {
        let value =
            |name: &String| match self.variable(name, UnknownVariableMode::EmptyWhenComputed) {
                TemplateVariable::Plain(text)
                | TemplateVariable::Secret(text)
                | TemplateVariable::Placeholder(text) => text,
            };
        let names = self.uses.named.keys();
        names.map(|name| (name.clone(), value(name))).collect()
    }

    /// The settings and includes that a real KrakenD would silently miss. It reports none itself, so the built-in renderer looks
    /// for them, without the functions that it lacks.
    pub fn missing_inputs(&self) -> Vec<MissingInput> {
        let mut variables =
            |name: &str| self.variable(name, UnknownVariableMode::EmptyWhenComputed);
        let mut missing_inputs = self.flexible.missing_settings();
        let rendered =
            skipping_options().map(|it| self.flexible.render(self.files, &mut variables, &it));
        for missing in rendered
            .into_iter()
            .flatten()
            .flat_map(|it| it.missing_inputs)
        {
            if missing.kind != MissingInputKind::Value
                && missing_inputs.iter().all(|it| it.kind != missing.kind)
            {
                missing_inputs.push(missing);
            }
        }
        missing_inputs
    }

    /// The paths that a node or a real KrakenD may include. A `*` stands for a variable's value.
    pub fn possible_includes(&self) -> BTreeSet<String> {
        let mut known = |name: &str| self.variable(name, UnknownVariableMode::EmptyWhenComputed);
        let mut any = |_: &str| TemplateVariable::Plain("*".to_owned());
        let mut paths = BTreeSet::new();
        for options in skipping_options() {
            paths.extend(
                self.flexible
                    .requested_includes(self.files, &mut known, &options),
            );
            paths.extend(
                self.flexible
                    .requested_includes(self.files, &mut any, &options),
            );
        }
        paths
    }

    /// Renders once for all nodes, with the publisher's values for computed variables. `None` if references cannot express the result.
    ///
    /// # Errors
    /// The template cannot be rendered.
    pub fn with_references(&self) -> Result<Option<TemplatePreview>, PreviewError> {
        let mut variables =
            |name: &str| self.variable(name, UnknownVariableMode::EmptyWhenComputed);
        let options = RenderOptions::default();
        let rendered = self.flexible.render(self.files, &mut variables, &options)?;
        Ok(self.finish(&rendered.text)?.map(|preview| TemplatePreview {
            missing_inputs: rendered.missing_inputs,
            includes: rendered.includes,
            ..preview
        }))
    }

    /// The second half of [`TemplatePreviewer::with_references`], for text that was rendered with [`TemplatePreviewer::environment`].
    ///
    /// # Errors
    /// The text is not valid YAML or TOML.
    pub fn finish(&self, text: &str) -> Result<Option<TemplatePreview>, PreviewError> {
        let has_markers = unmark_text(text) != text;
        let format = self.flexible.layout().format();
        if has_markers && (format != ConfigFormat::Json || has_dollar_before_marker(text)) {
            return Ok(None);
        }
        let unmarked = unmark_json(&format.to_json(text.to_owned())?, self.keeps_own_references);
        let parsed = serde_json::from_str(&unmarked.text);
        if has_markers && !parsed.is_ok_and(|document| references_suffice(&document)) {
            return Ok(None);
        }
        let computed = self.computed_variables();
        let names = self.uses.named.keys();
        let deferred = names.filter(|name| !computed.contains(&name.as_str()));
        Ok(Some(TemplatePreview {
            document: unmarked.text,
            has_references: unmarked.has_references,
            deferred: deferred.cloned().collect(),
            ..TemplatePreview::default()
        }))
    }

    /// Renders the document with placeholders even for the variables that the publisher knows. The result shows which file paths
    /// depend on them.
    pub fn without_values(&self) -> Option<String> {
        let previewer = Self {
            uses: self.uses.clone(),
            known: BTreeMap::new(),
            examples: self.examples.clone(),
            ..*self
        };
        let mut variables =
            |name: &str| previewer.variable(name, UnknownVariableMode::SetPlaceholder);
        let rendered = self
            .flexible
            .render(self.files, &mut variables, &RenderOptions::default());
        previewer.document(&rendered.ok()?.text).ok()
    }

    /// Renders the preview of a template that each node renders itself.
    ///
    /// # Errors
    /// None of the modes for unknown variables yields a JSON object.
    pub fn for_nodes(&self) -> Result<TemplatePreview, PreviewError> {
        let mut unknown = BTreeSet::new();
        let mut first = None;
        for mode in [
            UnknownVariableMode::UnsetPlaceholder,
            UnknownVariableMode::SetPlaceholder,
            UnknownVariableMode::EmptyWhenComputed,
        ] {
            match self.try_render(mode, &mut unknown) {
                Ok(preview) if preview.missing_inputs.is_empty() => return Ok(preview),
                Ok(preview) if !matches!(first, Some(Ok(_))) => first = Some(Ok(preview)),
                Ok(_) => {}
                // An exceeded limit or an unsupported function would fail every attempt in the same way.
                Err(PreviewError::Render(error)) if !error.depends_on_values() => {
                    return Err(error.into());
                }
                Err(error) => drop(first.get_or_insert(Err(error))),
            }
        }
        match first {
            Some(Err(error)) if !unknown.is_empty() => Err(PreviewError::NeedsValues {
                reason: error.to_string(),
                unknown: unknown.into_iter().collect(),
            }),
            first => first.unwrap_or_else(|| Ok(TemplatePreview::default())),
        }
    }

    fn try_render(
        &self,
        mode: UnknownVariableMode,
        unknown: &mut BTreeSet<String>,
    ) -> Result<TemplatePreview, PreviewError> {
        let mut read: BTreeSet<String> = self.uses.named.keys().cloned().collect();
        let mut variables = |name: &str| {
            read.insert(name.to_owned());
            if !self.known.contains_key(name) {
                unknown.insert(name.to_owned());
            }
            self.variable(name, mode)
        };
        let options = RenderOptions {
            placeholders_are_empty: mode == UnknownVariableMode::UnsetPlaceholder,
            ..RenderOptions::default()
        };
        let rendered = self.flexible.render(self.files, &mut variables, &options)?;
        let document = self.document(&rendered.text)?;
        // A variable whose value would end up in the document must not silently be empty there.
        let is_required = |name: &&String| {
            let has_marker = |kind| {
                rendered
                    .text
                    .contains(&marker(&reference(name, kind, None)))
            };
            self.uses.named.get(*name) == Some(&VariableUse::Printed { default: None })
                || self.examples.contains_key(*name)
                || [ReferenceKind::Text, ReferenceKind::Secret]
                    .into_iter()
                    .any(has_marker)
        };
        let mut required: BTreeSet<String> = read.iter().filter(is_required).cloned().collect();
        let is_unknown = |name: &&String| {
            let is_printed = matches!(
                self.uses.named.get(*name),
                Some(VariableUse::Printed { .. })
            );
            is_valid_name(name) && !is_printed && !self.known.contains_key(*name)
        };
        let candidates = read.difference(&required).filter(is_unknown);
        let candidates: Vec<&str> = candidates.map(String::as_str).collect();
        if !candidates.is_empty() {
            let probe = RequiredVariableProbe {
                flexible: self.flexible,
                text: &rendered.text,
                document: &ConfigFormat::Json.parse(&document)?,
                shows_defaults: mode == UnknownVariableMode::UnsetPlaceholder,
                render: &|changed| self.render_with(mode, &options, changed),
                parse: &|text| ConfigFormat::Json.parse(&self.document(text).ok()?).ok(),
            };
            let found = probe.required(&candidates);
            required.extend(found);
        }
        Ok(TemplatePreview {
            required_on_nodes: Some(required),
            deferred: read.into_iter().collect(),
            document,
            has_references: true,
            missing_inputs: rendered
                .missing_inputs
                .into_iter()
                .map(unmark_missing_input)
                .collect(),
            includes: rendered.includes,
        })
    }

    /// The preview's document for a text that was rendered with markers.
    fn document(&self, text: &str) -> Result<String, FormatError> {
        let value_of = |marker: &str| match parse_segments(&text_reference(marker)).as_slice() {
            [TextSegment::VariableReference(it)] => {
                let known = self.known.get(it.name).map(String::as_str);
                known.or(it.default).unwrap_or_default().to_owned()
            }
            _ => String::new(),
        };
        let marked = TextWithMarkers {
            text: &close_truncated_markers(text),
            format: self.flexible.layout().format(),
            keeps_own_references: self.keeps_own_references,
            value_of: &value_of,
        };
        marked.to_json()
    }

    /// The preview's text with the `changed` values.
    fn render_with(
        &self,
        mode: UnknownVariableMode,
        options: &RenderOptions,
        changed: &VariableAssignment<'_>,
    ) -> Option<String> {
        let mut variables = |name: &str| match changed.get(name) {
            Some(value) => TemplateVariable::Plain((*value).to_owned()),
            None => self.variable(name, mode),
        };
        let rendered = self.flexible.render(self.files, &mut variables, options);
        rendered.ok().map(|it| it.text)
    }

    fn variable(&self, name: &str, mode: UnknownVariableMode) -> TemplateVariable {
        let known = self.known.get(name);
        let marker_with = |default: Option<&str>| {
            let is_secret = is_secret_variable(name) && default.is_none() && known.is_none();
            let kind = if is_secret {
                ReferenceKind::Secret
            } else {
                ReferenceKind::Text
            };
            marker(&reference(name, kind, default))
        };
        match (self.uses.named.get(name), known) {
            (Some(VariableUse::Printed { default }), _) if is_valid_name(name) => {
                TemplateVariable::Plain(marker_with(default.as_deref()))
            }
            (_, Some(value)) => TemplateVariable::Plain(value.clone()),
            _ if self.examples.contains_key(name) => {
                TemplateVariable::Plain(self.examples[name].clone())
            }
            _ if matches!(
                mode,
                UnknownVariableMode::UnsetPlaceholder | UnknownVariableMode::SetPlaceholder
            ) && is_valid_name(name) =>
            {
                TemplateVariable::Placeholder(marker_with(None))
            }
            _ => TemplateVariable::Plain(String::new()),
        }
    }
}

fn unmark_missing_input(mut missing: MissingInput) -> MissingInput {
    if let MissingInputKind::Include { name, path } = &mut missing.kind {
        (*name, *path) = (unmark_text(name), unmark_text(path));
    }
    missing
}

fn reference<'r>(
    name: &'r str,
    kind: ReferenceKind,
    default: Option<&'r str>,
) -> VariableReference<'r> {
    VariableReference {
        kind,
        name,
        default,
    }
}

/// Options that skip the functions which only KrakenD has, and take each branch of a condition on them.
fn skipping_options() -> [RenderOptions; 2] {
    ["", "true"].map(|result| RenderOptions {
        unsupported_result: Some(result),
        ..RenderOptions::default()
    })
}
