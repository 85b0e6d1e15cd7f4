//! Checks or publishes an owner's part.

use bytes::Bytes;
use krakend_domain::{
    ChangeContent, ChangeRequest, ClusterState, CommandError, ContentDigests, Decision, Digest,
    FleetName, JudgeSettings, Owner, Precondition, Proposal, Repetition, ResourceKey,
    RolloutPolicy,
};
use krakend_gateway::{ConfigReport, Finding, FindingSeverity};
use krakend_teams::scope_declarations;

use crate::{
    AdmissionContext, AdmissionError, ComposeError, FleetComposer, PublishContext, PublishError,
    TeamDraft, UndeclaredLosses,
    diff::Consequence,
    document::{DocumentError, LARGE_DOCUMENT_BYTES},
    edit::admit_edit,
    endpoints_base, losses,
    revert::declare_revert,
    source::{self, FilledDraft},
    submission::{Submission, Submitted, new_version, submit},
};

/// A team's source shares a log entry with its endpoints. A larger one cannot be promoted.
const MAX_SOURCE_BYTES: usize = 1 << 20;

/// A document that has not been checked yet. A team's has only its endpoints.
#[derive(Clone)]
pub struct Draft {
    pub fleet: FleetName,
    pub body: Bytes,
    /// Its digests are computed from the body. A promotion names its source itself.
    pub request: ChangeRequest,
    /// The version that the platform takes for the newest, or `None` for a fleet's first version.
    pub parent: Option<Digest>,
    pub base: Option<DraftBase>,
    pub allow_warnings: bool,
}

/// The starting point of an edit.
#[derive(Clone)]
pub enum DraftBase {
    Version(u64),
    /// A result of [`endpoints_base`].
    Endpoints(String),
}

pub async fn publish<C: PublishContext>(context: &C, draft: &Draft) -> Submitted<C> {
    submit(context, || async {
        let prepared = prepare(context, draft).await?;
        Box::pin(prepared.ensure_harmless(context)).await?;
        Ok(prepared.submission)
    })
    .await
}

/// A draft that has passed its checks.
struct PreparedDraft {
    submission: Submission,
    /// The owner's new part with the platform's. `None` for a repetition.
    document: Option<Bytes>,
}

impl PreparedDraft {
    /// Rejects a draft that overwrites a rollback or a fix, or that has undeclared losses.
    async fn ensure_harmless<C: AdmissionContext>(
        &self,
        context: &C,
    ) -> Result<(), PublishError<C::Error>> {
        if self.document.is_none() {
            return Ok(());
        }
        let submission = &self.submission;
        let mut state = context.inspect(ClusterState::clone);
        // The parent makes a write conditional on the newest version, so most publications need
        // not pay for a linearizable read.
        if !submission.follows_serving_version(&state) {
            state = context.latest_state().await?;
        }
        let refusal = match submission.ensure_nothing_overwritten(context, &state) {
            Err(rejection) => rejection.into(),
            Ok(()) => match self.compare(context, state.clone(), false).await? {
                (_, Some(undeclared)) => AdmissionError::UndeclaredLosses(undeclared).into(),
                (_, None) => return Ok(()),
            },
        };
        // A version that the author has not seen is the likelier cause.
        submission.ensure_parent(&state)?;
        Err(refusal)
    }

    /// Returns the consequences, and those of them that lack their declarations.
    async fn compare<C: AdmissionContext>(
        &self,
        context: &C,
        state: ClusterState,
        shows_client_names: bool,
    ) -> Result<(Vec<Consequence>, Option<UndeclaredLosses>), PublishError<C::Error>> {
        let Submission { fleet, request, .. } = &self.submission;
        let Some(document) = self.document.clone() else {
            return Ok((Vec::new(), None));
        };
        let composer = FleetComposer::new(&state, fleet);
        let owner = request.kind.owner().clone();
        let found =
            losses::consequences(context, composer, owner, document, shows_client_names).await?;
        let mut undeclared = None;
        if losses::must_declare(context, &state, &self.submission) {
            undeclared = losses::undeclared(&state, fleet, request, &found);
        }
        Ok((found, undeclared))
    }
}

/// The expected outcome of publishing a valid draft.
pub struct Prediction {
    /// An error is a refusal that passes with time, or that another option lifts.
    pub decision: Result<Decision, CommandError>,
    /// Whether it would be refused for losses that are not declared. They are among the warnings.
    pub lacks_declarations: bool,
    pub warnings: ConfigReport,
}

/// Decides as [`publish`] would, and writes nothing. With `shows_client_names`, the warnings quote the names that clients choose.
pub async fn check<C: AdmissionContext>(
    context: &C,
    draft: &Draft,
    shows_client_names: bool,
) -> Result<Prediction, PublishError<C::Error>> {
    let prepared = prepare(context, draft).await?;
    // A check also works without a quorum.
    let state = context.inspect(ClusterState::clone);
    let mut decision = prepared.submission.decide(context, &state);
    if let Err(refusal) = prepared
        .submission
        .ensure_nothing_overwritten(context, &state)
    {
        decision = Err(refusal);
    }
    let (consequences, undeclared) =
        Box::pin(prepared.compare(context, state, shows_client_names)).await?;
    let mut warnings = prepared.submission.warnings;
    warnings.prepend(losses::to_warnings(&consequences, undeclared.as_ref()));
    if let Err(refusal) = &decision {
        let code = match refusal {
            CommandError::PolicyEnforced { .. } | CommandError::PolicyBindsGrant(_) => {
                return Err(refusal.clone().into());
            }
            CommandError::FailedContent { .. } | CommandError::BarredContent(_) => "failed-content",
            CommandError::UnprovenSource { .. } => "unproven-source",
            _ => "refused-for-now",
        };
        let cause = CommandError::cause(refusal).unwrap_or_else(|| refusal.to_string());
        let message = format!("publishing it with the same options will be refused: {cause}");
        let finding = Finding::new(FindingSeverity::Warning, code, String::new(), message);
        warnings.prepend(ConfigReport::from_finding(finding));
    }
    Ok(Prediction {
        decision,
        lacks_declarations: undeclared.is_some(),
        warnings,
    })
}

async fn prepare<C: AdmissionContext>(
    context: &C,
    draft: &Draft,
) -> Result<PreparedDraft, PublishError<C::Error>> {
    let FilledDraft { draft, warnings } = source::fill_in(context, draft).await?;
    let mut prepared = prepare_filled(context, &draft).await?;
    prepared.submission.warnings.prepend(warnings);
    Ok(prepared)
}

async fn prepare_filled<C: AdmissionContext>(
    context: &C,
    draft: &Draft,
) -> Result<PreparedDraft, PublishError<C::Error>> {
    if draft.request.repetition == Repetition::IfChanged
        && let Some(repeated) = Box::pin(find_repeated_job(context, draft)).await?
    {
        return Ok(PreparedDraft {
            submission: repeated,
            document: None,
        });
    }
    match draft.request.kind.owner() {
        Owner::Platform => prepare_document(context, draft).await,
        Owner::Team(team) => Box::pin(prepare_endpoints(context, draft, team)).await,
    }
}

/// A job's last input is not checked again, because the checks may have become stricter.
async fn find_repeated_job<C: AdmissionContext>(
    context: &C,
    draft: &Draft,
) -> Result<Option<Submission>, PublishError<C::Error>> {
    let state = context.latest_state().await?;
    let mut request = scoped_request(&state, draft)?;
    let input = draft.clone();
    let composer = FleetComposer::new(&state, &draft.fleet);
    let Ok(digests) = context.run(move || input.digests(Some(&composer))).await? else {
        return Ok(None);
    };
    request.digests = digests;
    let submitter = context.submitter(&state, &draft.fleet);
    let content = ChangeContent::None;
    let repeated =
        Proposal::new(&state, &draft.fleet, &request, &submitter, &content).repeated_job();
    let Some(receipt) = repeated else {
        return Ok(None);
    };
    let earlier = receipt
        .change
        .and_then(|id| state.change(&draft.fleet, id).ok());
    let mut warnings = ConfigReport::default();
    if let Some(earlier) = earlier
        && !earlier.moved.gained.is_empty()
    {
        let message = format!(
            "{} has gained paths since change {}, and their endpoints stay as they are: publish once without `--if-changed` to replace them",
            earlier.owner(),
            earlier.id
        );
        warnings = ConfigReport::from_finding(Finding::new(
            FindingSeverity::Warning,
            "gained-paths",
            String::new(),
            message,
        ));
    }
    Ok(Some(Submission {
        fleet: draft.fleet.clone(),
        request,
        content,
        precondition: None,
        warnings,
    }))
}

/// Confines a team's declarations to its own endpoints.
fn scoped_request<E>(
    state: &ClusterState,
    draft: &Draft,
) -> Result<ChangeRequest, PublishError<E>> {
    let mut request = draft.request.clone();
    if let Owner::Team(team) = draft.request.kind.owner() {
        if request.options.policy != RolloutPolicy::default()
            || request.judge.settings != JudgeSettings::default()
        {
            return Err(AdmissionError::SharedRollout.into());
        }
        let scoped = scope_declarations(
            state.require_team(&draft.fleet, team)?,
            request.judge.expected,
            std::mem::take(&mut request.options.removals_confirmed),
        );
        request.judge.expected = scoped.map_err(AdmissionError::from)?;
    }
    Ok(request)
}

async fn prepare_document<C: AdmissionContext>(
    context: &C,
    draft: &Draft,
) -> Result<PreparedDraft, PublishError<C::Error>> {
    let fleet = &draft.fleet;
    let admitted = admit_edit(context, draft).await?;
    let mut request = draft.request.clone();
    let mut version = new_version(fleet, &request, &admitted.body, admitted.digest)?;
    let composer = admitted
        .composed_from
        .as_ref()
        .map(|state| FleetComposer::new(state, fleet));
    let is_quick = composer.is_none() && draft.body.len() < LARGE_DOCUMENT_BYTES;
    let input = draft.clone();
    let read = move || -> Result<_, DocumentError> {
        let mut digests = input.digests(composer.as_ref())?;
        if let Some(composer) = composer {
            let Draft { body, request, .. } = &input;
            digests.part = composer.platform_digest(body)?;
            digests.legacy = digest_as_a_whole(&composer, body, &request.author).or(digests.legacy);
        }
        Ok(digests)
    };
    request.digests = if is_quick {
        read()?
    } else {
        context.run(read).await??
    };
    request.options.needs_preparing = version.files.is_some();
    let composer = context.inspect(|state| FleetComposer::new(state, fleet));
    declare_revert(context, composer, &mut request, &admitted.body).await?;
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
    let submission = Submission {
        fleet: fleet.clone(),
        request,
        content: ChangeContent::Document(Box::new(version)),
        precondition,
        warnings: admitted.warnings,
    };
    Ok(PreparedDraft {
        submission,
        document: Some(admitted.body),
    })
}

async fn prepare_endpoints<C: AdmissionContext>(
    context: &C,
    draft: &Draft,
    team: &str,
) -> Result<PreparedDraft, PublishError<C::Error>> {
    let composer = FleetComposer::new(&context.latest_state().await?, &draft.fleet);
    let team_draft = TeamDraft::read(context, &composer, team, &draft.body).await?;
    let mut request = scoped_request(&composer.state, draft)?;
    let part = team_draft.digest()?;
    let input = draft.clone();
    let reader = composer.clone();
    let read = move || -> Result<_, DocumentError> {
        Ok((
            input.digests(None)?,
            source::source_document(&reader, &input.body)?,
        ))
    };
    let (digests, source) = context.run(read).await??;
    request.digests = ContentDigests {
        part,
        legacy: Some(part),
        ..digests
    };
    // New specs run in a rollout of their own, because a promotion rule can depend on them.
    let serving = composer
        .state
        .serving_source(&draft.fleet, request.kind.owner());
    let has_new_specs =
        digests.specs.is_some() && serving.is_some_and(|serving| serving.specs != digests.specs);
    let is_served = team_draft.is_served && !has_new_specs;
    let mut submission = Submission {
        fleet: draft.fleet.clone(),
        request,
        content: ChangeContent::Endpoints {
            content: team_draft.content()?,
            is_served,
            source: Some(source).filter(|source| source.body.len() <= MAX_SOURCE_BYTES),
        },
        precondition: None,
        warnings: ConfigReport::default(),
    };
    // Pipelines publish every commit, and most change no endpoint.
    let is_unchanged = matches!(
        submission.decide(context, &composer.state),
        Ok(Decision::Unchanged(_))
    );
    if is_unchanged || is_served {
        submission.precondition = Some(Precondition::same_composition(
            &composer.state,
            &draft.fleet,
        ));
    }
    if is_unchanged {
        return Ok(PreparedDraft {
            submission,
            document: None,
        });
    }
    if let Some(DraftBase::Endpoints(base)) = &draft.base {
        submission.precondition = Some(require_base(context, &composer, team, base).await?);
    }
    submission.warnings = team_draft.admit(context, &composer).await?;
    declare_revert(
        context,
        composer,
        &mut submission.request,
        &team_draft.with_platform,
    )
    .await?;
    Ok(PreparedDraft {
        submission,
        document: Some(team_draft.with_platform),
    })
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
        let newest = match state.newest_change(fleet, &Owner::Team(team.into())) {
            Some(newest) => format!(
                " (the newest is {} by {})",
                newest.subject(),
                newest.request.author
            ),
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

/// The digest under which a version from before 0.4.0 has this part of the platform.
fn digest_as_a_whole(composer: &FleetComposer, own: &Bytes, author: &str) -> Option<Digest> {
    let FleetComposer { state, fleet } = composer;
    state
        .versions_known_as_a_whole(fleet, author)
        .into_iter()
        .find_map(|number| {
            let digest =
                crate::document::digest_of(&composer.with_teams(own, number).ok()?.document)
                    .ok()?;
            (digest == state.version(fleet, number)?.digest).then_some(digest)
        })
}
