//! Admission checks beyond a new document's validity: the fleet's nodes must be able to serve it, and it must not silently drop a
//! protection.

use bytes::Bytes;
use krakend_bundle::preview_digest;
use krakend_domain::{ClusterState, Digest, FleetName, NodeCapability, NodeRecord, NodeState};
use krakend_gateway::{ConfigReport, may_have_wildcards};

use super::{
    AdmissionContext, AdmissionError, PublishError,
    edition::{require_embedded_gateway, require_enforcement},
    validate_document,
};
use crate::{
    certificates::warn_of_invalid_certificates,
    document::{parse_manifest, raw_document},
    outages::refuse_new_outages,
    protection_gaps::new_gaps,
    required_capabilities,
};

/// An error message names at most this many nodes.
const MAX_LISTED_NODES: usize = 10;

/// Runs all checks on a document that is to be published. Returns its warnings and its digest.
pub async fn admit<C: AdmissionContext>(
    context: &C,
    fleet: &FleetName,
    body: &Bytes,
    allow_warnings: bool,
) -> Result<(ConfigReport, Digest), PublishError<C::Error>> {
    // Check capabilities first, because an outdated node would reject the document with a misleading message.
    Box::pin(require_capabilities(context, fleet, body)).await?;
    Box::pin(require_embedded_gateway(context, fleet, body)).await?;
    Box::pin(require_enforcement(context, fleet, body)).await?;
    let (mut report, digest) = validate_document(context, fleet, body).await?;
    require_unedited_preview(context, body).await?;
    if !allow_warnings {
        Box::pin(refuse_new_outages(context, fleet, body, &report)).await?;
    }
    if !allow_warnings && report.warnings().any(|it| it.drops_protection) {
        let state = Box::pin(context.latest_state()).await?;
        let fleet = fleet.clone();
        let body = body.clone();
        let checked = report.clone();
        let find = move || new_gaps(&state, &fleet, &body, &checked);
        let findings = context.run(find).await?;
        if !findings.is_empty() {
            return Err(PublishError::Invalid(ConfigReport::from_findings(findings)));
        }
    }
    if may_have_wildcards(body) {
        let state = Box::pin(context.latest_state()).await?;
        let (fleet, body) = (fleet.clone(), body.clone());
        report = context
            .run(move || with_removed_routes(report, &state, &fleet, &body))
            .await?;
    }
    if parse_manifest(body)?.is_some_and(|it| !it.files.is_empty()) {
        let state = Box::pin(context.latest_state()).await?;
        let (fleet, body) = (fleet.clone(), body.clone());
        let now = context.now_ms();
        report = context
            .run(move || {
                warn_of_invalid_certificates(&mut report, &state, &fleet, &body, now);
                report
            })
            .await?;
    }
    Ok((report, digest))
}

/// Adds the findings about routes of the serving version that `body` removes.
fn with_removed_routes(
    report: ConfigReport,
    state: &ClusterState,
    fleet: &FleetName,
    body: &[u8],
) -> ConfigReport {
    let serving = state.version(fleet, state.serving_version(fleet));
    match serving.and_then(|it| raw_document(it).ok()) {
        Some(serving) => report.with_removed_routes(body, &serving),
        None => report,
    }
}

pub fn running_nodes<'s>(
    state: &'s ClusterState,
    fleet: &'s FleetName,
) -> impl Iterator<Item = &'s NodeRecord> {
    let nodes = state.nodes_of(fleet);
    nodes.filter(|node| matches!(node.state, NodeState::Active | NodeState::Unreachable))
}

async fn require_capabilities<C: AdmissionContext>(
    context: &C,
    fleet: &FleetName,
    body: &Bytes,
) -> Result<(), PublishError<C::Error>> {
    let lacks_any = |state: &ClusterState| {
        running_nodes(state, fleet).any(|node| !state.missing_capabilities(node.id).is_empty())
    };
    // A fully upgraded fleet has every capability, so the document need not be parsed.
    if !context.inspect(lacks_any) {
        return Ok(());
    }
    let body = body.clone();
    let find = move || required_capabilities(&body, NodeCapability::ALL);
    let required = context.run(find).await?;
    let state = context.latest_state().await?;
    for capability in required {
        let lacking = running_nodes(&state, fleet)
            .filter(|node| state.missing_capabilities(node.id).contains(&capability));
        let names: Vec<&str> = lacking.map(|node| node.name.as_str()).collect();
        if !names.is_empty() {
            let feature = capability.namespace;
            let nodes = list_names(names);
            return Err(AdmissionError::MissingCapability { feature, nodes }.into());
        }
    }
    Ok(())
}

pub fn list_names(mut names: Vec<&str>) -> String {
    names.sort_unstable();
    let more = match names.len().saturating_sub(MAX_LISTED_NODES) {
        0 => String::new(),
        more => format!(" and {more} more"),
    };
    names.truncate(MAX_LISTED_NODES);
    names.join(", ") + &more
}

/// Rejects a document that is an edited preview of a template. Nodes render the template's sources, so the edit would have no
/// effect.
async fn require_unedited_preview<C: AdmissionContext>(
    context: &C,
    body: &Bytes,
) -> Result<(), PublishError<C::Error>> {
    let Some(rendering) = parse_manifest(body)?.and_then(|it| it.render) else {
        return Ok(());
    };
    let body = body.clone();
    let digest =
        context.run(move || preview_digest(&serde_json::from_slice(&body).unwrap_or_default()));
    if digest.await? == rendering.preview_sha256 {
        return Ok(());
    }
    Err(AdmissionError::EditedPreview.into())
}
