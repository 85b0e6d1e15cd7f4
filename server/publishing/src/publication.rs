//! Checks or publishes an owner's part.

use bytes::Bytes;
use krakend_domain::{
    ChangeContent, ChangeRequest, CommandError, ContentDigests, Digest, FleetName, Owner,
    ResourceKey,
};
use krakend_gateway::{ConfigReport, Finding, FindingSeverity};
use krakend_teams::scope_declarations;

use crate::{
    AdmissionContext, AdmissionError, ComposeError, FleetComposer, Precondition, PublishContext,
    PublishError, TeamDraft,
    edit::admit_edit,
    endpoints_base, legacy,
    submission::{Submission, Submitted, new_version, submit},
};

/// A document that has not been checked yet. A team's has only its endpoints.
pub struct Draft {
    pub fleet: FleetName,
    pub body: Bytes,
    /// Its digests are computed from the body.
    pub request: ChangeRequest,
    /// The version that the platform takes for the newest, or `None` for a fleet's first version.
    pub parent: Option<Digest>,
    pub base: Option<DraftBase>,
    pub allow_warnings: bool,
}

/// What the author started from.
pub enum DraftBase {
    Version(u64),
    /// A result of [`endpoints_base`].
    Endpoints(String),
}

pub async fn publish<C: PublishContext>(context: &C, draft: &Draft) -> Submitted<C> {
    submit(context, || prepare(context, draft)).await
}

/// Fails as [`publish`] would, and returns its warnings. Writes nothing.
pub async fn check<C: AdmissionContext>(
    context: &C,
    draft: &Draft,
) -> Result<ConfigReport, PublishError<C::Error>> {
    let submission = prepare(context, draft).await?;
    let rejection = context.inspect(|state| legacy::bar(state, &submission));
    let mut report = submission.warnings;
    // It is no error, because the publication may come with options that allow the content.
    if let Some(rejection) = rejection {
        report.prepend(refusal_warning(&rejection));
    }
    Ok(report)
}

fn refusal_warning(rejection: &CommandError) -> ConfigReport {
    let message = format!("publishing it with the same options will be refused: {rejection}");
    ConfigReport::from_finding(Finding::new(
        FindingSeverity::Warning,
        "failed-content",
        String::new(),
        message,
    ))
}

async fn prepare<C: AdmissionContext>(
    context: &C,
    draft: &Draft,
) -> Result<Submission, PublishError<C::Error>> {
    match draft.request.kind.owner() {
        Owner::Platform => prepare_document(context, draft).await,
        Owner::Team(team) => Box::pin(prepare_endpoints(context, draft, team)).await,
    }
}

async fn prepare_document<C: AdmissionContext>(
    context: &C,
    draft: &Draft,
) -> Result<Submission, PublishError<C::Error>> {
    let fleet = &draft.fleet;
    let admitted = admit_edit(context, draft).await?;
    let mut request = draft.request.clone();
    request.digests = ContentDigests::of_whole(admitted.digest);
    let mut version = new_version(fleet, &request, &admitted.body, admitted.digest)?;
    request.options.needs_preparing = version.files.is_some();
    let mut parent = draft.parent;
    let mut precondition = None;
    if let Some(state) = &admitted.composed_from {
        // The platform overwrites nothing of the teams', so their versions make no parent stale.
        if parent.is_some_and(|parent| state.has_only_team_versions_after(fleet, parent)) {
            parent = state.newest_version(fleet).map(|newest| newest.digest);
        }
        precondition = Some(Precondition::same_composition(state, fleet));
    }
    version.publication.parent = parent;
    Ok(Submission {
        fleet: fleet.clone(),
        request,
        content: ChangeContent::Document(Box::new(version)),
        precondition,
        warnings: admitted.warnings,
    })
}

async fn prepare_endpoints<C: AdmissionContext>(
    context: &C,
    draft: &Draft,
    team: &str,
) -> Result<Submission, PublishError<C::Error>> {
    let composer = FleetComposer::new(&context.latest_state().await?, &draft.fleet);
    let team_draft = TeamDraft::read(context, &composer, team, &draft.body).await?;
    let mut request = draft.request.clone();
    request.digests = ContentDigests::of_whole(team_draft.digest()?);
    let scoped = scope_declarations(
        composer.state.require_team(&draft.fleet, team)?,
        request.judge.expected,
        std::mem::take(&mut request.options.removals_confirmed),
    );
    request.judge.expected = scoped.map_err(AdmissionError::from)?;
    let mut submission = Submission {
        fleet: draft.fleet.clone(),
        request,
        content: ChangeContent::Endpoints {
            content: team_draft.content()?,
            is_served: team_draft.is_served,
        },
        precondition: None,
        warnings: ConfigReport::default(),
    };
    // Pipelines publish every commit, and most change no endpoint.
    if legacy::unchanged_in(&composer.state, &submission).is_some() {
        return Ok(submission);
    }
    if let Some(DraftBase::Endpoints(base)) = &draft.base {
        submission.precondition = Some(require_base(context, &composer, team, base).await?);
    }
    submission.warnings = team_draft.admit(context, &composer).await?;
    Ok(submission)
}

async fn require_base<C: AdmissionContext>(
    context: &C,
    composer: &FleetComposer,
    team: &str,
    base: &str,
) -> Result<Precondition, PublishError<C::Error>> {
    let FleetComposer { state, fleet } = composer;
    let reader = composer.clone();
    let name = team.to_owned();
    let read_base = move || -> Result<_, ComposeError> {
        Ok(endpoints_base(&reader.newest_endpoints(&name)?)?)
    };
    let current = context.run(read_base).await??;
    if base.len() != current.len() {
        return Err(AdmissionError::MalformedBase.into());
    }
    if base != current {
        let newest = match state.newest_publication(fleet, team) {
            Some(newest) => format!(" (the newest is {} by {})", newest.subject(), newest.author),
            None => String::new(),
        };
        return Err(AdmissionError::StaleBase(newest).into());
    }
    let resource = ResourceKey::TeamEndpoints(fleet.clone(), team.into());
    Ok(Precondition {
        revision: state.revision(&resource),
        resource,
    })
}
