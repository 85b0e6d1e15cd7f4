//! Refuses a template that asked for includes, settings or values which do not exist, and finds the variable that would help.

use std::collections::BTreeSet;
use std::path::Path;

use anyhow::bail;
use krakend_bundle::files::join;
use krakend_bundle::{GapKind, Preview, Previewer, is_secret_variable};

use super::TemplateRequest;
use crate::configuration::source::listed;

/// A refusal lists at most this many gaps.
const MAX_LISTED: usize = 10;

/// Returns the gaps as warnings if the publisher allows them.
pub fn judge(
    preview: &Preview,
    previewer: &Previewer<'_>,
    request: &TemplateRequest<'_>,
) -> anyhow::Result<Vec<String>> {
    let gaps = preview.gaps.iter().take(MAX_LISTED);
    if request.allows_gaps || preview.gaps.is_empty() {
        return Ok(gaps.map(|gap| format!("warning: {gap}")).collect());
    }
    let mut lines: Vec<String> = gaps.map(ToString::to_string).collect();
    if preview.gaps.len() > MAX_LISTED {
        lines.push(format!("and {} more", preview.gaps.len() - MAX_LISTED));
    }
    let kinds = preview.gaps.iter().map(|gap| &gap.kind);
    lines.extend(hints(kinds, request.dir));
    let computed = previewer.computed().into_iter();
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

/// Names the directories below `dir` that have the missing files.
fn hints<'k>(kinds: impl Iterator<Item = &'k GapKind>, dir: &Path) -> BTreeSet<String> {
    let all = listed(dir, ".").unwrap_or_default();
    let hint = |kind: &GapKind| {
        let (variable, file) = match kind {
            GapKind::Include { name, .. } => ("FC_PARTIALS", join("/", name)),
            GapKind::Settings { name } => ("FC_SETTINGS", format!("/{name}.json")),
            GapKind::Template { path } => {
                return Some(format!("set FC_TEMPLATES={}", join(path, "..")));
            }
            GapKind::Value => return None,
        };
        let dirs = all.iter().filter_map(|path| path.strip_suffix(&file));
        let choices: Vec<_> = dirs
            .map(|it| format!("{variable}={}", join("", it)))
            .collect();
        (!choices.is_empty()).then(|| format!("set {}", choices.join(" or ")))
    };
    kinds.filter_map(hint).collect()
}
