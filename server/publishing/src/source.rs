//! Identifies the source of a draft, and gives the draft its fleet's values.

use bytes::Bytes;
use krakend_bundle::{BundleManifest, MANIFEST_KEY, TemplateRecord};
use krakend_domain::{ContentDigests, Digest, Owner, SourceDocument};
use krakend_gateway::ConfigReport;

use crate::document::{self, DocumentError, parse_text};
use crate::template::is_rendering;
use crate::variables::{self, may_use_variables};
use crate::{AdmissionContext, AdmissionError, Draft, FleetComposer, PublishError, digests};

/// A draft with its fleet's values.
pub struct FilledDraft {
    pub draft: Draft,
    pub warnings: ConfigReport,
}

pub async fn fill_in<C: AdmissionContext>(
    context: &C,
    draft: &Draft,
) -> Result<FilledDraft, PublishError<C::Error>> {
    let mut draft = draft.clone();
    // Most documents are plain, and should not pay for a linearizable read.
    let has_rule = context.inspect(|state| state.promotion_rule(&draft.fleet).is_some());
    if !has_rule && !may_use_variables(&draft.body) {
        let warnings = ConfigReport::default();
        return Ok(FilledDraft { draft, warnings });
    }
    let composer = FleetComposer::new(&Box::pin(context.latest_state()).await?, &draft.fleet);
    let fill = move || -> Result<_, AdmissionError> {
        let values = composer.state.fleet_variables(&draft.fleet);
        let filled = variables::fill_in(values, &draft.body);
        draft.body = filled.body;
        let of_template = template_source(&composer, &draft.body)?;
        if draft.request.digests.source.is_none() {
            let source = of_template.or_else(|| source_in_first_stage(&composer, &draft));
            draft.request.digests.source = source;
            draft.request.digests.is_template = of_template.is_some();
        }
        let warnings = filled.warnings;
        Ok(FilledDraft { draft, warnings })
    };
    Ok(context.run(fill).await??)
}

/// The platform's source leaves out the endpoints of teams, and the fleets of a pipeline can have
/// different teams. So they all go by those of the first, unless that leaves out something which
/// would serve here.
fn source_in_first_stage(composer: &FleetComposer, draft: &Draft) -> Option<Digest> {
    let FleetComposer { state, fleet } = composer;
    let first = FleetComposer::new(state, state.first_stage(fleet));
    if first.fleet == *fleet || *draft.request.kind.owner() != Owner::Platform {
        return None;
    }
    let own = composer.without_teams(&draft.body);
    if first
        .without_teams(own.as_deref().unwrap_or(&draft.body))
        .is_some()
    {
        return None;
    }
    let part = first.without_teams(&draft.body);
    let digests = digests::of_input(part.as_deref().unwrap_or(&draft.body)).ok()?;
    digests.source.filter(|_| !digests.is_template)
}

/// The source of a document that was rendered once with a fleet's values, if it still is that rendering.
fn template_source(
    composer: &FleetComposer,
    body: &[u8],
) -> Result<Option<Digest>, AdmissionError> {
    let Ok(document) = parse_text(body) else {
        return Ok(None);
    };
    let Some(Ok(manifest)) = document.get(MANIFEST_KEY).map(BundleManifest::from_member) else {
        return Ok(None);
    };
    if let Some(render) = &manifest.render {
        if let Ok(template) = composer.template(&manifest, &render.layout) {
            composer.ensure_own_values(&template, &manifest.variables.unwrap_or_default())?;
        }
        return Ok(None);
    }
    let Some(record) = composer.template_record(&manifest) else {
        return Ok(None);
    };
    let Some(inputs) = &record.rendered_with else {
        return Ok(None);
    };
    let Ok(template) = composer.template(&manifest, &record.layout) else {
        return Ok(None);
    };
    composer.ensure_own_values(&template, &inputs.values)?;
    if !is_rendering(&document, &template, inputs) {
        return Ok(None);
    }
    Ok(digests::of_template(&manifest, &record.layout).ok())
}

impl Draft {
    /// The digests of the body. A source that the request names already is retained. In a fleet
    /// with teams, `composer` tells the platform's part from the endpoints that are ignored.
    pub(crate) fn digests(
        &self,
        composer: Option<&FleetComposer>,
    ) -> Result<ContentDigests, DocumentError> {
        let mut digests = digests::of_input(&self.body)?;
        let known = &self.request.digests;
        if known.source.is_some() {
            digests.source = known.source;
            digests.is_template = known.is_template;
        } else if *self.request.kind.owner() == Owner::Platform
            && let Some(own) = composer.and_then(|composer| composer.without_teams(&self.body))
        {
            digests.source = digests::of_input(&own)?.source;
        }
        Ok(digests)
    }
}

/// The form in which a team's document is retained for a promotion.
pub fn source_document(
    composer: &FleetComposer,
    body: &Bytes,
) -> Result<SourceDocument, DocumentError> {
    let manifest = document::parse_manifest(body)?.unwrap_or_default();
    let record = composer.template_record(&manifest);
    let is_rendered_again = record.is_some_and(|record| record.rendered_with.is_some());
    let sources = manifest
        .sources
        .iter()
        .filter(|(name, _)| is_rendered_again || *name == TemplateRecord::FILE);
    let files = manifest.specs.iter().chain(sources);
    Ok(SourceDocument {
        body: document::compress(body)?.into(),
        files: files
            .filter_map(|(_, file)| file.sha256.parse().ok())
            .collect(),
    })
}
