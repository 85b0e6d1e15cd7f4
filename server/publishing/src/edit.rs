//! Admits a whole configuration as its author has edited it. In a fleet with teams, it gets their
//! endpoints from the serving version.

use bytes::Bytes;
use krakend_domain::{ClusterState, Digest};
use krakend_gateway::ConfigReport;

use super::{
    AdmissionContext, AdmissionError, PublishError,
    admission::admit,
    composition::{self, FleetComposer},
    history::FleetHistory,
    ignored_features::refuse_ignored_features,
    validate_document,
};
use crate::{Draft, DraftBase, diff::DocumentDigests};

pub struct AdmittedEdit {
    /// The document to publish.
    pub body: Bytes,
    pub digest: Digest,
    pub warnings: ConfigReport,
    /// The state that the teams' endpoints were taken from, if the fleet has teams.
    pub composed_from: Option<ClusterState>,
}

pub async fn admit_edit<C: AdmissionContext>(
    context: &C,
    edit: &Draft,
) -> Result<AdmittedEdit, PublishError<C::Error>> {
    let fleet = &edit.fleet;
    Box::pin(refuse_ignored_features(context, fleet, None, &edit.body)).await?;
    // A manager that has the parent also knows every team that has published. So most publications
    // need not pay for a linearizable read.
    let is_local_enough = context.inspect(|state| {
        let newest = state.newest_version(fleet).map(|newest| newest.digest);
        let history = FleetHistory { state, fleet };
        newest == edit.parent && !state.has_teams(fleet) && !history.has_cause_for_warnings()
    });
    if is_local_enough && edit.base.is_none() {
        return admit_alone(context, edit).await;
    }
    // Boxed because this future is large.
    Box::pin(admit_with_history(context, edit)).await
}

async fn admit_alone<C: AdmissionContext>(
    context: &C,
    edit: &Draft,
) -> Result<AdmittedEdit, PublishError<C::Error>> {
    let (warnings, digest) = admit(context, &edit.fleet, &edit.body, edit.allow_warnings).await?;
    Ok(AdmittedEdit {
        body: edit.body.clone(),
        digest,
        warnings,
        composed_from: None,
    })
}

async fn admit_with_history<C: AdmissionContext>(
    context: &C,
    edit: &Draft,
) -> Result<AdmittedEdit, PublishError<C::Error>> {
    let state = context.latest_state().await?;
    let mut admitted = if state.has_teams(&edit.fleet) {
        admit_composed(context, edit, &state).await?
    } else {
        admit_alone(context, edit).await?
    };
    let fleet = edit.fleet.clone();
    let base = match edit.base {
        Some(DraftBase::Version(number)) => Some(number),
        _ => None,
    };
    let body = admitted.body.clone();
    let digest = admitted.digest;
    let compare = move || -> Result<_, PublishError<C::Error>> {
        let history = FleetHistory {
            state: &state,
            fleet: &fleet,
        };
        if base.is_none() && !history.has_cause_for_warnings() {
            return Ok(Vec::new());
        }
        let digests = DocumentDigests::new(&body);
        if let Some(base) = base {
            if base > state.fleet(&fleet).map_or(0, |record| record.newest) {
                return Err(AdmissionError::UnknownBase(base).into());
            }
            if let Some(dropped) = history.dropped_changes(base, &digests)? {
                return Err(PublishError::DropsChanges(dropped));
            }
        }
        Ok(history.warnings(&digests, digest))
    };
    let warnings = context.run(compare).await??;
    admitted
        .warnings
        .prepend(ConfigReport::from_findings(warnings));
    Ok(admitted)
}

async fn admit_composed<C: AdmissionContext>(
    context: &C,
    edit: &Draft,
    state: &ClusterState,
) -> Result<AdmittedEdit, PublishError<C::Error>> {
    // Composing parses the text, so its syntax errors must be found before.
    validate_document(context, &edit.fleet, &edit.body).await?;
    let composer = FleetComposer::new(state, &edit.fleet);
    let own = edit.body.clone();
    let compose = move || -> Result<_, PublishError<C::Error>> {
        let edits = composer.edits_of_teams(&own)?;
        if edits.has_errors() {
            return Err(PublishError::Invalid(edits));
        }
        Ok(composer.with_teams(&own, composer.serving_version())?)
    };
    let composed = context.run(compose).await??;
    composition::check_size(context, &composed.document)?;
    let admitted = admit(
        context,
        &edit.fleet,
        &composed.document,
        edit.allow_warnings,
    )
    .await;
    let (mut warnings, digest) =
        composition::relocate(context, admitted, &composed.document, &edit.body).await?;
    warnings.prepend(composed.warnings);
    Ok(AdmittedEdit {
        body: composed.document,
        digest,
        warnings,
        composed_from: Some(state.clone()),
    })
}
