//! Rejects a template with gaps, which are includes, settings or values that do not exist, and suggests the variable to set.

use std::collections::BTreeSet;
use std::path::Path;

use anyhow::bail;
use krakend_bundle::files::join;
use krakend_bundle::{MissingInputKind, TemplatePreview, TemplatePreviewer, is_secret_variable};

use super::request::TemplateRenderRequest;
use crate::configuration::files::list_files;

/// The maximum number of gaps (missing template inputs) that are listed.
const MAX_LISTED: usize = 10;

/// Fails if the template has missing inputs. With `--allow-warnings`, returns them as warnings instead.
pub fn check(
    preview: &TemplatePreview,
    previewer: &TemplatePreviewer<'_>,
    request: &TemplateRenderRequest<'_>,
) -> anyhow::Result<Vec<String>> {
    let gaps = preview.missing_inputs.iter().take(MAX_LISTED);
    if request.allows_gaps || preview.missing_inputs.is_empty() {
        return Ok(gaps.map(|gap| format!("warning: {gap}")).collect());
    }
    let mut lines: Vec<String> = gaps.map(ToString::to_string).collect();
    if preview.missing_inputs.len() > MAX_LISTED {
        lines.push(format!(
            "and {} more",
            preview.missing_inputs.len() - MAX_LISTED
        ));
    }
    let kinds = preview.missing_inputs.iter().map(|gap| &gap.kind);
    lines.extend(hints(kinds, request.dir));
    let computed = previewer.computed_variables().into_iter();
    let (secrets, unknown): (Vec<_>, Vec<_>) = computed
        .filter(|it| !previewer.known().contains_key(*it))
        .partition(|it| is_secret_variable(it));
    if !secrets.is_empty() {
        lines.push(format!(
            "a preview never has the secret {}: make up a value with --example NAME=VALUE",
            secrets.join(", ")
        ));
    }
    if !unknown.is_empty() {
        lines.push(format!(
            "the preview was rendered without {}: give typical values with --var NAME=VALUE",
            unknown.join(", ")
        ));
    }
    bail!(
        "parts of {} would silently drop out (--allow-warnings publishes it all the same):\n  {}",
        request.main,
        lines.join("\n  ")
    )
}

/// Suggests `FC_*` values that point to the directories below `dir` which contain the missing files.
fn hints<'k>(kinds: impl Iterator<Item = &'k MissingInputKind>, dir: &Path) -> BTreeSet<String> {
    let files = list_files(dir, ".").unwrap_or_default();
    let hint = |kind: &MissingInputKind| {
        let (variable, file) = match kind {
            MissingInputKind::Include { name, .. } => ("FC_PARTIALS", join("/", name)),
            MissingInputKind::Settings { name } => ("FC_SETTINGS", format!("/{name}.json")),
            MissingInputKind::Template { path } => {
                return Some(format!("set FC_TEMPLATES={}", join(path, "..")));
            }
            MissingInputKind::Value => return None,
        };
        let dirs = files.iter().filter_map(|path| path.strip_suffix(&file));
        let choices: Vec<_> = dirs
            .map(|it| format!("{variable}={}", join("", it)))
            .collect();
        (!choices.is_empty()).then(|| format!("set {}", choices.join(" or ")))
    };
    kinds.filter_map(hint).collect()
}
