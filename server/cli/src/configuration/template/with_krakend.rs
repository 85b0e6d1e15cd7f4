//! Renders a template with a real KrakenD when it calls functions that the built-in renderer lacks. Uses this machine's KrakenD,
//! or else a node's.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Context, ensure};
use krakend_api as api;
use krakend_bundle::files::stored_name;
use krakend_bundle::krakend::{SelfContainedTemplate, find_krakend};
use krakend_bundle::{FlexibleConfig, TemplatePreview, TemplatePreviewer};

use super::request::TemplateRenderRequest;
use crate::{api_path::percent_encode, client::ApiRequest};

/// Allows the manager enough time to try rendering on three nodes in sequence.
const NODE_RENDER_TIMEOUT: Duration = Duration::from_secs(90);
const RENDERS_ONCE_MESSAGE: &str = "a real KrakenD could render it, but only once for all nodes";

/// Returns the result, and which KrakenD rendered it.
pub async fn render(
    request: &TemplateRenderRequest<'_>,
    flexible: &FlexibleConfig,
    previewer: &TemplatePreviewer<'_>,
    sources: &BTreeMap<String, String>,
) -> anyhow::Result<(TemplatePreview, String)> {
    ensure!(
        previewer.knows_all_computed(),
        "{RENDERS_ONCE_MESSAGE}: give each variable that the template computes with as --var NAME=VALUE, and compute no names"
    );
    // KrakenD does not report missing includes, so check for them here.
    for name in flexible
        .literal_includes()
        .iter()
        .filter(|_| !request.allows_gaps)
    {
        let path = flexible.include_path(name);
        ensure!(
            sources.contains_key(&path),
            "KrakenD would include nothing for {name:?}, because the directory has no {path}: set FC_PARTIALS"
        );
    }
    let layout = flexible.layout();
    let stored = |dir: &Option<String>| dir.as_deref().and_then(stored_name);
    let template = SelfContainedTemplate {
        main: layout.main.clone(),
        settings: stored(&layout.settings),
        partials: stored(&layout.partials),
        templates: stored(&layout.templates),
        files: sources.clone(),
        environment: previewer.environment(),
    };
    let api::Rendered { text, by } = match find_krakend(None) {
        Some(program) => api::Rendered {
            text: template.render(&program)?,
            by: program.display().to_string(),
        },
        None => {
            let path = format!("/v1/fleets/{}/render", percent_encode(request.fleet));
            let api_request = ApiRequest {
                timeout: NODE_RENDER_TIMEOUT,
                read_only: true,
                ..ApiRequest::post(path, &serde_json::to_value(&template)?)
            };
            serde_json::from_slice(&request.client.request(api_request).await?)?
        }
    };
    ensure!(
        request.allows_gaps || !text.contains("<no value>"),
        "{by} printed <no value>: a setting is misspelt, or FC_SETTINGS is wrong"
    );
    let mut preview = previewer.finish(&text)?.with_context(|| {
        format!("{RENDERS_ONCE_MESSAGE}, so variables may stand only in values, not in keys or unquoted in lists")
    })?;
    preview.missing_inputs = previewer.missing_inputs();
    Ok((preview, by))
}
