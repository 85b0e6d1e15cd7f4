//! Turns the source that one fleet serves into a draft for another, with that fleet's values.

mod checks;
mod serving_source;
mod values;

use std::collections::BTreeMap;

use krakend_bundle::{
    BundleManifest, FileRef, PreviewError, RenderInputs, StoredTemplate, TemplateRecord,
};
use krakend_domain::{ChangeRequest, ClusterState, CommandError, Commit, Digest, FleetName, Owner};
use krakend_gateway::{ConfigReport, Finding, FindingSeverity};

use crate::{ComposeError, Draft, FleetComposer};
use serving_source::ServingSource;
pub(crate) use serving_source::split_manifest;

pub struct Promotion {
    pub from: FleetName,
    pub fleet: FleetName,
    /// A commit in it is the one that the caller expects `from` to serve.
    pub request: ChangeRequest,
    /// The source that the caller expects `from` to serve.
    pub expected_source: Option<Digest>,
    /// Values for variables that the target fleet does not have.
    pub values: BTreeMap<String, String>,
    pub allow_warnings: bool,
}

pub struct PromotedDraft {
    pub draft: Draft,
    /// The files of the origin that the target needs too.
    pub copied_files: Vec<Digest>,
    /// The record of a template that was rendered again, which the target must store.
    pub new_file: Option<Vec<u8>>,
    pub warnings: ConfigReport,
}

#[derive(Debug, thiserror::Error)]
pub enum PromotionError {
    #[error("a source is promoted to another fleet than its own")]
    SameFleet,
    #[error(
        "fleet {fleet} has no record of the source that it serves for {owner}: publish it there, even if it is unchanged"
    )]
    UnknownSource { fleet: FleetName, owner: Owner },
    #[error(
        "fleet {fleet} has rolled commit {commit:.12} back, so nothing was promoted: correct it"
    )]
    RolledBack { fleet: FleetName, commit: String },
    #[error(
        "fleet {fleet} has no record that commit {commit:.12} has served, so nothing was promoted: unless a later commit has replaced it, publish it there, and wait for the outcome"
    )]
    NotServed { fleet: FleetName, commit: String },
    #[error(
        "fleet {fleet} serves {serving} instead of commit {commit:.12}, so nothing was promoted"
    )]
    OtherCommit {
        fleet: FleetName,
        commit: String,
        serving: String,
    },
    #[error("fleet {0} has rolled this source back, so nothing was promoted: correct it")]
    SourceRolledBack(FleetName),
    #[error(
        "{endpoints}: left by a team in fleet {from}, and no part of the platform's source there. Publish the platform's files in {from} first, with or without them"
    )]
    InheritedEndpoints { from: FleetName, endpoints: String },
    #[error("fleet {0} serves another source by now, so nothing was promoted")]
    OtherSource(FleetName),
    #[error("{names}: set in fleet {from}, but not in {fleet}. Add them to its variables")]
    MissingValues {
        from: FleetName,
        fleet: FleetName,
        names: String,
    },
    #[error(
        "{endpoints}: a team's in fleet {from}, but the platform's in {fleet}, which would lose them. Give the team its prefixes in both fleets"
    )]
    OtherOwners {
        from: FleetName,
        fleet: FleetName,
        endpoints: String,
    },
    #[error(
        "the template cannot be rendered for fleet {fleet}: {reason}. Publish it there from its directory"
    )]
    Template { fleet: FleetName, reason: String },
    #[error(transparent)]
    Compose(#[from] ComposeError),
    #[error(transparent)]
    Rejected(#[from] CommandError),
}

/// A document for the target, before its manifest is attached.
struct TargetDocument {
    text: String,
    manifest: BundleManifest,
    record: Option<String>,
}

impl Promotion {
    /// This parses documents and renders templates, so it belongs on the blocking pool.
    pub fn to_draft(&self, state: &ClusterState) -> Result<PromotedDraft, PromotionError> {
        let owner = self.request.kind.owner();
        if self.from == self.fleet {
            return Err(PromotionError::SameFleet);
        }
        state.ensure_owner(&self.from, owner)?;
        state.ensure_owner(&self.fleet, owner)?;
        self.ensure_commit_serves(state)?;
        self.ensure_source_serves(state)?;
        let origin = FleetComposer::new(state, &self.from);
        let target = FleetComposer::new(state, &self.fleet);
        let source = ServingSource::load(&origin, owner)?;
        // A fleet's first promotion replaces nothing.
        let replaced = ServingSource::load(&target, owner).ok();
        self.ensure_nothing_inherited(state, &source)?;
        self.ensure_same_owners(&target)?;
        self.ensure_same_settings(&source, replaced.as_ref())?;
        let template = source
            .template(&origin)
            .map_err(|reason| self.template_error(reason))?;
        let mut warnings = Vec::from_iter(self.unknown_source_warning(state));
        warnings.extend(self.literal_secret_warning(&origin, &source));
        let values = self.target_values(
            state,
            &source,
            template.as_ref(),
            replaced.as_ref(),
            &mut warnings,
        );
        self.ensure_values(&source, template.as_ref(), &values)?;
        let document = match &template {
            Some(template) => self.render(state, &source, template, values)?,
            None => TargetDocument {
                text: format!("{:#}\n", source.document),
                manifest: BundleManifest {
                    variables: source.manifest.variables.as_ref().map(|_| values),
                    ..source.manifest.clone()
                },
                record: None,
            },
        };
        Ok(PromotedDraft {
            draft: Draft {
                fleet: self.fleet.clone(),
                body: document.manifest.attach(&document.text).into(),
                request: self.to_request(state),
                parent: state
                    .newest_version(&self.fleet)
                    .map(|newest| newest.digest),
                base: None,
                allow_warnings: self.allow_warnings
                    || source.record.is_some_and(|record| record.allow_warnings),
            },
            copied_files: source.files,
            new_file: document.record.map(String::into_bytes),
            warnings: ConfigReport::from_findings(warnings),
        })
    }

    fn to_request(&self, state: &ClusterState) -> ChangeRequest {
        let mut request = self.request.clone();
        request.promoted_from = Some(self.from.clone());
        request.commit = None;
        if let Some(source) = state.serving_source(&self.from, request.kind.owner()) {
            request.digests.source = Some(source.digest);
            request.digests.is_template = source.is_template;
            request.commit = state.commit_of(&self.from, source).map(|id| Commit {
                id: id.into(),
                after: None,
            });
        }
        if request.message.is_empty() {
            // The serving change may be an undo, whose message says nothing about the source.
            let mut changes = state.changes_of(&self.from, request.kind.owner());
            let change = changes.find(|change| {
                !change.request.kind.is_rollback()
                    && change.request.digests.source == request.digests.source
            });
            request.message =
                change.map_or_else(String::new, |change| change.request.message.clone());
        }
        request
    }

    /// Renders as `config publish` would for the target, except that a template which was rendered
    /// once in the origin is not left to the nodes.
    fn render(
        &self,
        state: &ClusterState,
        source: &ServingSource,
        template: &StoredTemplate,
        values: BTreeMap<String, String>,
    ) -> Result<TargetDocument, PromotionError> {
        let error = |error: PreviewError| self.template_error(error.to_string());
        let inputs = RenderInputs {
            values,
            fills_references: source.fills_references(),
        };
        let previewer = template.previewer(&inputs).map_err(error)?;
        let is_once_preferred = source.manifest.render.is_none()
            || state.has_teams(&self.fleet)
            || previewer.computes_only_with(state.fleet_variables(&self.fleet));
        let mut preview = None;
        if is_once_preferred && previewer.knows_all_computed() {
            preview = previewer.with_references().map_err(error)?;
        }
        let preview = match preview {
            Some(preview) => preview,
            None => previewer.for_nodes().map_err(error)?,
        };
        let allows_gaps = source
            .record
            .as_ref()
            .is_some_and(|record| record.allow_warnings);
        if let Some(gap) = preview.missing_inputs.first().filter(|_| !allows_gaps) {
            return Err(self.template_error(gap.to_string()));
        }
        let version = previewer
            .to_version(&preview, &inputs.values, allows_gaps)
            .map_err(|error| self.template_error(error.to_string()))?;
        let mut manifest = BundleManifest {
            variables: version.variables,
            render: version.render,
            ..source.manifest.clone()
        };
        let record = FileRef::from_content(version.record.as_bytes());
        manifest.sources.insert(TemplateRecord::FILE.into(), record);
        Ok(TargetDocument {
            text: preview.document,
            manifest,
            record: Some(version.record),
        })
    }

    fn template_error(&self, reason: String) -> PromotionError {
        let fleet = self.fleet.clone();
        PromotionError::Template { fleet, reason }
    }
}

fn warning(code: &'static str, message: String) -> Finding {
    Finding::new(FindingSeverity::Warning, code, String::new(), message)
}
