//! Turns a flexible configuration into a version: a document, and every file that rendering it may read.

mod detection;
mod gaps;
mod includes;
mod layout;
mod request;
mod scripts;
mod with_krakend;

use std::collections::{BTreeMap, BTreeSet};

use anyhow::Context;
use krakend_api as api;
use krakend_bundle::{
    FlexibleConfig, FlexibleConfigError, NodeRendering, PreviewError, TemplatePreview,
    TemplatePreviewer, TemplateRecord,
    files::{FileSource, PublishedDirectory, join, stored_name},
    needs_filling,
};

use super::files::list_files;
use crate::api_path::fleet_path;
use detection::{has_commented_actions, is_certainly_template, reads_variables};
pub use detection::{is_single_template, may_be_template};
pub use layout::recorded_layout;
pub use request::TemplateRenderRequest;
pub use scripts::{possible_paths, selectable_paths};

/// The result of rendering a template, with the data for its manifest.
pub struct RenderedTemplate {
    pub document: String,
    /// The template's source files, keyed by their name in the bundle.
    pub sources: BTreeMap<String, String>,
    /// The variable values to record in the manifest.
    pub variables: Option<BTreeMap<String, String>>,
    pub render: Option<NodeRendering>,
    /// Whether other values can make the template refer to other files.
    pub depends_on_values: bool,
    /// Whether it was rendered once for all nodes, although it computes with variables.
    pub is_rendered_with_values: bool,
    /// The files that other values of the variables may select.
    pub selectable_paths: BTreeSet<String>,
    /// Notes to print for the user who publishes.
    pub notes: Vec<String>,
}

impl TemplateRenderRequest<'_> {
    /// Renders the template. Returns `None` if the file turns out to be a plain document.
    pub async fn render(&self) -> anyhow::Result<Option<RenderedTemplate>> {
        layout::require_own_directories(
            self.dir,
            &krakend_bundle::TemplateLayout::from_environment(self.main),
        )?;
        let files = PublishedDirectory(self.dir.to_owned());
        let flexible = match layout::load(&files, self.main, self.text) {
            Err(error) if self.falls_back_to_plain(&error) => return Ok(None),
            loaded => loaded?,
        };
        let mut sources = self.sources(&flexible, &files)?;
        let mut of_fleet = self
            .fleet_values
            .referenced_in(sources.values().map(String::as_str));
        of_fleet.extend(
            self.fleet_values
                .select(|name| flexible.reads_variable(name)),
        );
        let mut notes = Vec::new();
        let mut values = self.values.clone();
        for (name, value) in of_fleet {
            if values.get(&name).is_some_and(|given| *given != value) {
                notes.push(format!(
                    "warning: {name} belongs to the fleet, whose value replaces the given one"
                ));
            }
            values.insert(name, value);
        }
        let environment = |name: &str| std::env::var(name).ok().filter(|it| !it.is_empty());
        let new_previewer = |has_references| {
            TemplatePreviewer::new(&flexible, &files, &values, &environment, has_references)
                .map(|previewer| previewer.with_examples(self.examples))
        };
        let possible_includes = new_previewer(false)?.possible_includes();
        for (path, text) in includes::matching_files(&files, &possible_includes) {
            sources.extend(stored_name(&path).map(|name| (name, text)));
        }
        let has_references =
            self.has_references || sources.values().any(|text| needs_filling(text));
        let previewer = new_previewer(has_references)?;
        let mut preview = match self.preview(&previewer, &values).await {
            Err(PreviewError::Render(error)) if error.is_unsupported_function() => {
                let (preview, renderer) =
                    with_krakend::render(self, &flexible, &previewer, &sources)
                        .await
                        .with_context(|| error.to_string())?;
                notes.push(format!("{} was rendered by {renderer}", self.main));
                preview
            }
            preview => preview?,
        };
        let list_paths = || list_files(self.dir, ".").unwrap_or_default();
        let unread = flexible.unread_templates(&files, list_paths);
        preview.missing_inputs.extend(unread);
        notes.extend(gaps::check(&preview, &previewer, self)?);
        for (path, text) in &preview.includes {
            sources.insert(require_stored_name(path)?, text.clone());
        }
        notes.extend(self.rendering_notes(&preview, &previewer));
        let version = previewer.to_version(&preview, &values, self.allows_gaps)?;
        sources.insert(TemplateRecord::FILE.into(), version.record);
        let without_values = version
            .render
            .as_ref()
            .and_then(|_| previewer.without_values());
        Ok(Some(RenderedTemplate {
            selectable_paths: selectable_paths(
                self.dir,
                &without_values.unwrap_or_default(),
                &values,
            ),
            is_rendered_with_values: version.render.is_none()
                && !previewer.computed_variables().is_empty(),
            depends_on_values: version.depends_on_values,
            variables: version.variables,
            document: preview.document,
            sources,
            render: version.render,
            notes,
        }))
    }

    /// Whether to use the file as a plain document after it failed to load as a template. KrakenD does that too, but here it must
    /// not leave a variable unfilled or drop a template action.
    fn falls_back_to_plain(&self, error: &FlexibleConfigError) -> bool {
        error.falls_back_to_raw_file()
            && !is_certainly_template(self.main, self.text)
            && !reads_variables(self.text)
            && !has_commented_actions(self.main, self.text)
    }

    /// Renders the preview. Rendering is left to the nodes only when necessary, so that other bundles stay readable for every
    /// node.
    async fn preview(
        &self,
        previewer: &TemplatePreviewer<'_>,
        values: &BTreeMap<String, String>,
    ) -> Result<TemplatePreview, PreviewError> {
        // A variable that merely happens to be in the publisher's shell must not decide for a fleet.
        let is_explicit = previewer
            .computed_variables()
            .iter()
            .all(|name| values.contains_key(*name));
        let renders_once = previewer.knows_all_computed()
            && (previewer.references_are_exact()
                || previewer.computes_only_with(&self.fleet_values.0)
                || (is_explicit && self.has_teams().await));
        let once = renders_once.then(|| previewer.with_references());
        once.transpose()?
            .flatten()
            .map_or_else(|| previewer.for_nodes(), Ok)
    }

    /// Teams' endpoints cannot be added to a document that each node renders.
    async fn has_teams(&self) -> bool {
        let path = fleet_path(self.fleet, "/teams?limit=1");
        let list = self.client.get::<api::TeamList>(&path).await;
        list.is_ok_and(|list| !list.teams.is_empty())
    }

    /// Collects the template's own files, the includes of every branch, and all partials, since a computed name may select any of
    /// them.
    fn sources(
        &self,
        flexible: &FlexibleConfig,
        files: &PublishedDirectory,
    ) -> anyhow::Result<BTreeMap<String, String>> {
        let mut sources = BTreeMap::new();
        for (path, text) in flexible.sources() {
            sources.insert(require_stored_name(path)?, text.clone());
        }
        let literal = flexible.literal_includes().into_iter();
        let mut paths: Vec<String> = literal.map(|name| flexible.include_path(&name)).collect();
        // Skip a partials directory of `.` or `..`, which would pull in a whole repository.
        let partials = flexible.layout().partials.as_deref();
        if let Some(partials) = partials.filter(|it| !it.ends_with('.')) {
            let dir = files.locate(partials)?;
            let names = if dir.is_dir() {
                list_files(&dir, ".")?
            } else {
                Vec::new()
            };
            paths.extend(names.iter().map(|name| join(partials, name)));
        }
        for path in paths {
            // Skip unreadable files. Rendering reports an error if it needs one of them.
            if let Ok(text) = files.read_text(&path) {
                sources.insert(require_stored_name(&path)?, text);
            }
        }
        Ok(sources)
    }

    fn rendering_notes(
        &self,
        preview: &TemplatePreview,
        previewer: &TemplatePreviewer<'_>,
    ) -> Vec<String> {
        let mut notes = Vec::new();
        let deferred = preview.deferred.join(", ");
        let computed = previewer.computed_variables().into_iter();
        let known = computed.filter_map(|name| Some((name, previewer.known().get(name)?)));
        if preview.required_on_nodes.is_some() {
            notes.push(format!(
                "each node renders {} with its own {deferred}; checks and diffs see a preview",
                self.main
            ));
            notes.extend(known.map(|(name, value)| {
                let value = krakend_redact::without_secrets(value);
                format!("the preview, and nodes without their own {name}, use {name}={value}")
            }));
        } else {
            notes.extend(known.map(|(name, _)| {
                format!("the template computes with {name}, so its value here holds for all nodes")
            }));
            notes.extend((!deferred.is_empty()).then(|| format!("each node fills in: {deferred}")));
        }
        let outside = preview
            .includes
            .keys()
            .filter(|path| path.starts_with("../"));
        notes.extend(outside.map(|path| {
            format!(
                "{path} is outside {}, and is published too",
                self.dir.display()
            )
        }));
        notes.push(format!(
            "{} is a template; findings name lines of its result, which `krakend-node check` writes to FC_OUT",
            self.main
        ));
        notes
    }
}

fn require_stored_name(path: &str) -> anyhow::Result<String> {
    stored_name(path)
        .with_context(|| format!("{path} cannot be part of a bundle: use a relative path"))
}
