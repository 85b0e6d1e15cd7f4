//! Renders a template for publication.
//!
//! A template's `env "NAME"` means the environment of the gateway's machine. Where every variable is only printed into a value, the
//! result has references that each node fills in, and it is the version. Otherwise each node renders the sources itself, and the
//! result is a preview for checks and diffs, with placeholders for the values that the publisher does not know.

use std::collections::{BTreeMap, BTreeSet};

use krakend_document::{Format, FormatError};
use krakend_redact::without_secrets;
use krakend_template::{RenderOptions, Variable, VariableUse, VariableUses};

use crate::files::FileSource;
use crate::flexible::{
    Flexible, FlexibleError, Gap, GapKind, is_reserved_variable, is_secret_value,
    is_secret_variable, is_trivial_value,
};
use crate::markers::{
    close_cut_markers, has_dollar_before_marker, marker, references_suffice, text_reference,
    unmark_json, unmark_text,
};
use crate::preview_document::MarkedText;
use crate::references::{Part, is_name, parts};
use crate::required_variables::{Assignment, Probe};
use crate::{Kind, Reference};

/// A template cannot be published.
#[derive(Debug, thiserror::Error)]
pub enum PreviewError {
    #[error(transparent)]
    Render(#[from] FlexibleError),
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
pub struct Preview {
    /// JSON, unless the template itself is broken; the gateway's check then names the line.
    pub document: String,
    pub has_references: bool,
    pub gaps: Vec<Gap>,
    /// The texts of the included files, by path.
    pub includes: BTreeMap<String, String>,
    /// The variables that are left to the nodes.
    pub deferred: Vec<String>,
    /// Present when each node renders the sources: the variables that a node must have if its rendering reads them.
    pub required_on_nodes: Option<BTreeSet<String>>,
}

/// How the variables that the publisher does not know are rendered, from the most to the least informative way.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Unknown {
    /// Printed as a placeholder, and false in conditions, like an unset variable.
    UnsetPlaceholder,
    /// Printed as a placeholder, and true in conditions; for templates that `fail` without the variable.
    SetPlaceholder,
    /// Empty where the template computes with it.
    EmptyWhenComputed,
}

/// A template and the values that its publisher knows.
pub struct Previewer<'p> {
    flexible: &'p Flexible,
    files: &'p dyn FileSource,
    uses: VariableUses,
    known: BTreeMap<String, String>,
    /// Made-up values, for the preview alone.
    examples: BTreeMap<String, String>,
    keeps_own_references: bool,
}

impl<'p> Previewer<'p> {
    /// `values` are those of `--var`. A variable that the template computes with is also taken from `environment`, unless it may be
    /// a secret. With `keeps_own_references`, a `${NAME}` in the template's text is a reference.
    ///
    /// # Errors
    /// `values` has a secret.
    pub fn new(
        flexible: &'p Flexible,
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

    /// Renders the preview with these values, which no node gets: each must have its own.
    #[must_use]
    pub fn with_examples(mut self, examples: &BTreeMap<String, String>) -> Self {
        self.known.retain(|name, _| !examples.contains_key(name));
        self.examples.clone_from(examples);
        self
    }

    /// The values that hold on nodes which have none of their own.
    pub fn known(&self) -> &BTreeMap<String, String> {
        &self.known
    }

    /// The variables that the template does more with than print.
    pub fn computed(&self) -> Vec<&str> {
        let named = self.uses.named.iter();
        let computed =
            named.filter(|(name, used)| **used == VariableUse::Computed || !is_name(name));
        computed.map(|(name, _)| name.as_str()).collect()
    }

    /// See [`TemplateRecord::unquoted_variables`](crate::TemplateRecord::unquoted_variables).
    pub fn unquoted(&self) -> BTreeSet<String> {
        &self.uses.unquoted - &self.uses.quoted
    }

    /// Whether references give exactly what each node would render. They cannot if the template computes with a variable, or
    /// prints one both with and without `quote`, which differ for a value with a backslash.
    pub fn references_are_exact(&self) -> bool {
        self.computed().is_empty() && self.uses.quoted.is_disjoint(&self.uses.unquoted)
    }

    /// Whether the publisher knows every variable that cannot become a reference.
    pub fn knows_all_computed(&self) -> bool {
        let is_known = |name: &&str| self.known.contains_key(*name);
        !self.uses.has_computed_names && self.computed().iter().all(is_known)
    }

    /// The environment for [`Previewer::with_references`], for a real KrakenD to render with.
    pub fn environment(&self) -> BTreeMap<String, String> {
        let value = |name: &String| match self.variable(name, Unknown::EmptyWhenComputed) {
            Variable::Plain(text) | Variable::Secret(text) | Variable::Placeholder(text) => text,
        };
        let names = self.uses.named.keys();
        names.map(|name| (name.clone(), value(name))).collect()
    }

    /// The settings and includes that a real KrakenD would silently miss. It reports none itself, so the built-in renderer looks
    /// for them, without the functions that it lacks.
    pub fn missing_inputs(&self) -> Vec<Gap> {
        let mut variables = |name: &str| self.variable(name, Unknown::EmptyWhenComputed);
        let mut gaps = self.flexible.missing_settings();
        let rendered =
            skipping_options().map(|it| self.flexible.render(self.files, &mut variables, &it));
        for gap in rendered.into_iter().flatten().flat_map(|it| it.gaps) {
            if gap.kind != GapKind::Value && gaps.iter().all(|it| it.kind != gap.kind) {
                gaps.push(gap);
            }
        }
        gaps
    }

    /// The paths that a node or a real KrakenD may include. A `*` stands for a variable's value.
    pub fn possible_includes(&self) -> BTreeSet<String> {
        let mut known = |name: &str| self.variable(name, Unknown::EmptyWhenComputed);
        let mut any = |_: &str| Variable::Plain("*".to_owned());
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
    pub fn with_references(&self) -> Result<Option<Preview>, PreviewError> {
        let mut variables = |name: &str| self.variable(name, Unknown::EmptyWhenComputed);
        let options = RenderOptions::default();
        let rendered = self.flexible.render(self.files, &mut variables, &options)?;
        Ok(self.finish(&rendered.text)?.map(|preview| Preview {
            gaps: rendered.gaps,
            includes: rendered.includes,
            ..preview
        }))
    }

    /// The second half of [`Previewer::with_references`], for text that was rendered with [`Previewer::environment`].
    ///
    /// # Errors
    /// The text is not valid YAML or TOML.
    pub fn finish(&self, text: &str) -> Result<Option<Preview>, PreviewError> {
        let has_markers = unmark_text(text) != text;
        let format = self.flexible.layout().format();
        if has_markers && (format != Format::Json || has_dollar_before_marker(text)) {
            return Ok(None);
        }
        let unmarked = unmark_json(&format.to_json(text.to_owned())?, self.keeps_own_references);
        let parsed = serde_json::from_str(&unmarked.text);
        if has_markers && !parsed.is_ok_and(|document| references_suffice(&document)) {
            return Ok(None);
        }
        let computed = self.computed();
        let names = self.uses.named.keys();
        let deferred = names.filter(|name| !computed.contains(&name.as_str()));
        Ok(Some(Preview {
            document: unmarked.text,
            has_references: unmarked.has_references,
            deferred: deferred.cloned().collect(),
            ..Preview::default()
        }))
    }

    /// The document with placeholders for the variables that the publisher knows, too. It shows which files they select.
    pub fn without_values(&self) -> Option<String> {
        let blind = Self {
            uses: self.uses.clone(),
            known: BTreeMap::new(),
            examples: self.examples.clone(),
            ..*self
        };
        let mut variables = |name: &str| blind.variable(name, Unknown::SetPlaceholder);
        let rendered = self
            .flexible
            .render(self.files, &mut variables, &RenderOptions::default());
        blind.document(&rendered.ok()?.text).ok()
    }

    /// Renders the preview of a template that each node renders itself.
    ///
    /// # Errors
    /// No way to render the unknown variables gives a JSON object.
    pub fn for_nodes(&self) -> Result<Preview, PreviewError> {
        let mut unknown = BTreeSet::new();
        let mut first = None;
        for way in [
            Unknown::UnsetPlaceholder,
            Unknown::SetPlaceholder,
            Unknown::EmptyWhenComputed,
        ] {
            match self.attempt(way, &mut unknown) {
                Ok(preview) if preview.gaps.is_empty() => return Ok(preview),
                Ok(preview) if !matches!(first, Some(Ok(_))) => first = Some(Ok(preview)),
                Ok(_) => {}
                // A limit or an unsupported function would end every attempt alike.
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
            first => first.unwrap_or_else(|| Ok(Preview::default())),
        }
    }

    fn attempt(
        &self,
        way: Unknown,
        unknown: &mut BTreeSet<String>,
    ) -> Result<Preview, PreviewError> {
        let mut read: BTreeSet<String> = self.uses.named.keys().cloned().collect();
        let mut variables = |name: &str| {
            read.insert(name.to_owned());
            if !self.known.contains_key(name) {
                unknown.insert(name.to_owned());
            }
            self.variable(name, way)
        };
        let options = RenderOptions {
            placeholders_are_empty: way == Unknown::UnsetPlaceholder,
            ..RenderOptions::default()
        };
        let rendered = self.flexible.render(self.files, &mut variables, &options)?;
        let document = self.document(&rendered.text)?;
        // A variable whose value would end up in the document must not silently be empty there.
        let is_required = |name: &&String| {
            let shows = |kind| {
                rendered
                    .text
                    .contains(&marker(&reference(name, kind, None)))
            };
            self.uses.named.get(*name) == Some(&VariableUse::Printed { default: None })
                || self.examples.contains_key(*name)
                || [Kind::Text, Kind::Secret].into_iter().any(shows)
        };
        let mut required: BTreeSet<String> = read.iter().filter(is_required).cloned().collect();
        let is_unknown = |name: &&String| {
            let is_printed = matches!(
                self.uses.named.get(*name),
                Some(VariableUse::Printed { .. })
            );
            is_name(name) && !is_printed && !self.known.contains_key(*name)
        };
        let candidates = read.difference(&required).filter(is_unknown);
        let candidates: Vec<&str> = candidates.map(String::as_str).collect();
        if !candidates.is_empty() {
            let probe = Probe {
                flexible: self.flexible,
                text: &rendered.text,
                document: &Format::Json.parse(&document)?,
                shows_defaults: way == Unknown::UnsetPlaceholder,
                render: &|changed| self.render_with(way, &options, changed),
                parse: &|text| Format::Json.parse(&self.document(text).ok()?).ok(),
            };
            let found = probe.required(&candidates);
            required.extend(found);
        }
        Ok(Preview {
            required_on_nodes: Some(required),
            deferred: read.into_iter().collect(),
            document,
            has_references: true,
            gaps: rendered.gaps.into_iter().map(unmark_gap).collect(),
            includes: rendered.includes,
        })
    }

    /// The preview's document for a text that was rendered with markers.
    fn document(&self, text: &str) -> Result<String, FormatError> {
        let value_of = |marker: &str| match parts(&text_reference(marker)).as_slice() {
            [Part::Reference(it)] => {
                let known = self.known.get(it.name).map(String::as_str);
                known.or(it.default).unwrap_or_default().to_owned()
            }
            _ => String::new(),
        };
        let marked = MarkedText {
            text: &close_cut_markers(text),
            format: self.flexible.layout().format(),
            keeps_own_references: self.keeps_own_references,
            value_of: &value_of,
        };
        marked.to_json()
    }

    /// The preview's text with the `changed` values.
    fn render_with(
        &self,
        way: Unknown,
        options: &RenderOptions,
        changed: &Assignment<'_>,
    ) -> Option<String> {
        let mut variables = |name: &str| match changed.get(name) {
            Some(value) => Variable::Plain((*value).to_owned()),
            None => self.variable(name, way),
        };
        let rendered = self.flexible.render(self.files, &mut variables, options);
        rendered.ok().map(|it| it.text)
    }

    fn variable(&self, name: &str, way: Unknown) -> Variable {
        let known = self.known.get(name);
        let marker_with = |default: Option<&str>| {
            let is_secret = is_secret_variable(name) && default.is_none() && known.is_none();
            let kind = if is_secret { Kind::Secret } else { Kind::Text };
            marker(&reference(name, kind, default))
        };
        match (self.uses.named.get(name), known) {
            (Some(VariableUse::Printed { default }), _) if is_name(name) => {
                Variable::Plain(marker_with(default.as_deref()))
            }
            (_, Some(value)) => Variable::Plain(value.clone()),
            _ if self.examples.contains_key(name) => Variable::Plain(self.examples[name].clone()),
            _ if matches!(way, Unknown::UnsetPlaceholder | Unknown::SetPlaceholder)
                && is_name(name) =>
            {
                Variable::Placeholder(marker_with(None))
            }
            _ => Variable::Plain(String::new()),
        }
    }
}

fn unmark_gap(mut gap: Gap) -> Gap {
    if let GapKind::Include { name, path } = &mut gap.kind {
        (*name, *path) = (unmark_text(name), unmark_text(path));
    }
    gap
}

fn reference<'r>(name: &'r str, kind: Kind, default: Option<&'r str>) -> Reference<'r> {
    Reference {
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
