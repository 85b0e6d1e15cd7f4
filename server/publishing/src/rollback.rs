//! Undoes one owner's last change, or returns the whole fleet to an earlier version.

use krakend_domain::{
    ChangeContent, ChangeKind, ChangeRequest, CommandError, ComposedVersion, ContentDigests,
    Digest, FleetName, VersionPublication,
};
use krakend_gateway::{ConfigReport, Finding, FindingSeverity};

use crate::{
    AdmissionContext, AdmissionError, FleetComposer, Precondition, PublishContext, PublishError,
    certificates::warn_of_invalid_certificates,
    document::raw_document,
    require_fleet,
    submission::{Submission, Submitted, new_version, submit},
    team_draft::{endpoints_digest, violation_report},
    validate_document,
};

/// Gives all nodes at once the serving version with the owner's previous part. Without
/// `checks_grant`, a team gets back even adopted endpoints that are outside its grant.
pub async fn undo<C: PublishContext>(
    context: &C,
    fleet: &FleetName,
    request: &ChangeRequest,
    checks_grant: bool,
) -> Submitted<C> {
    let prepare = || prepare_undo(context, fleet, request.clone(), checks_grant);
    submit(context, prepare).await
}

async fn prepare_undo<C: AdmissionContext>(
    context: &C,
    fleet: &FleetName,
    mut request: ChangeRequest,
    checks_grant: bool,
) -> Result<Submission, PublishError<C::Error>> {
    let Some(team) = request.kind.owner().team().map(str::to_owned) else {
        return Err(AdmissionError::ChangeLevel("a rollback of the platform alone").into());
    };
    let composer = FleetComposer::new(&context.latest_state().await?, fleet);
    composer.state.require_team(fleet, &team)?;
    let Some(target) = composer.state.team_rollback_target(fleet, &team) else {
        return Err(CommandError::TeamState(format!(
            "team {team} has nothing to roll back since its last rollback or its newest prefix: publish the endpoints that you want, or stop a pending publication with `queue cancel`"
        ))
        .into());
    };
    if request.message.is_empty() {
        request.message = format!("Roll team {team} back to its endpoints in v{target}");
    }
    let precondition = Precondition::same_composition(&composer.state, fleet);
    let compose = move || -> Result<_, PublishError<C::Error>> {
        let previous = composer.endpoints_in(target, &team)?;
        let mut composition = composer.serving()?;
        let violations = composer.violations(&team, &previous, &composition)?;
        if checks_grant && !violations.is_empty() {
            return Err(PublishError::Invalid(violation_report(violations)));
        }
        let part = endpoints_digest(&previous)?;
        composition.replace(&team, previous);
        Ok((part, composition.into_document()))
    };
    let (part, document) = context.run(compose).await??;
    request.digests = ContentDigests::of_whole(part);
    let (_, digest) = validate_document(context, fleet, &document).await?;
    let version = new_version(fleet, &request, &document, digest)?;
    Ok(Submission {
        fleet: fleet.clone(),
        request,
        content: ChangeContent::Document(Box::new(version)),
        precondition: Some(precondition),
        warnings: ConfigReport::default(),
    })
}

/// Publishes the content of the version that the request names. `parent` is the version that the
/// caller takes for the newest.
pub async fn restore<C: PublishContext>(
    context: &C,
    fleet: &FleetName,
    request: &ChangeRequest,
    parent: Option<Digest>,
) -> Submitted<C> {
    let prepare = || prepare_restore(context, fleet, request.clone(), parent);
    submit(context, prepare).await
}

async fn prepare_restore<C: AdmissionContext>(
    context: &C,
    fleet: &FleetName,
    mut request: ChangeRequest,
    parent: Option<Digest>,
) -> Result<Submission, PublishError<C::Error>> {
    let state = context.latest_state().await?;
    require_fleet(&state, fleet)?;
    let number = match request.kind {
        ChangeKind::Restore(number) => number,
        _ => 0,
    };
    let (Some(old), Some(newest)) = (state.version(fleet, number), state.newest_version(fleet))
    else {
        let fleet = fleet.clone();
        return Err(AdmissionError::UnknownVersion { fleet, number }.into());
    };
    if newest.number == number {
        let fleet = fleet.clone();
        return Err(AdmissionError::AlreadyNewest { fleet, number }.into());
    }
    // The fleet's gateways may have changed, or the checks become stricter. But the version that a
    // staged rollout started from is always allowed.
    let (mut warnings, digest) = if state.rollback_target(fleet) == Some(number) {
        (ConfigReport::default(), old.digest)
    } else {
        validate_document(context, fleet, &raw_document(old)?).await?
    };
    let files = state.files_of(fleet, number).map(<[_]>::to_vec);
    if files.is_some() {
        let document = raw_document(old)?;
        warn_of_invalid_certificates(&mut warnings, &state, fleet, &document, context.now_ms());
    }
    let mut precondition = None;
    if state.has_teams(fleet) {
        let composer = FleetComposer::new(&state, fleet);
        warnings.prepend(
            context
                .run(move || team_warnings(&composer, number))
                .await?,
        );
        precondition = Some(Precondition::same_composition(&state, fleet));
    }
    if request.message.is_empty() {
        request.message = format!("Roll back to v{number}");
    }
    request.digests = ContentDigests::of_whole(digest);
    request.options.rollback_to = Some(number);
    request.options.needs_preparing = files.is_some();
    let version = ComposedVersion {
        publication: VersionPublication {
            fleet: fleet.clone(),
            parent: parent.or(Some(newest.digest)),
            digest,
            body: old.body.clone(),
            size_bytes: old.size_bytes,
            author: request.author.clone(),
            message: request.message.clone(),
        },
        upload: None,
        files,
    };
    Ok(Submission {
        fleet: fleet.clone(),
        request,
        content: ChangeContent::Document(Box::new(version)),
        precondition,
        warnings,
    })
}

/// Names the teams whose endpoints change if the fleet returns to this version.
fn team_warnings(composer: &FleetComposer, number: u64) -> ConfigReport {
    let notified = composer.state.teams_reverted_by(&composer.fleet, number);
    // A version that cannot be split must not prevent its rollback.
    let mut adopters = composer.teams_differing_in(number).unwrap_or_default();
    adopters.retain(|team| !notified.contains(&team.as_str()));
    let mut messages = Vec::new();
    if !notified.is_empty() {
        messages.push(format!(
            "this also reverts the endpoints of these teams, which are told: {}",
            notified.join(", ")
        ));
    }
    if !adopters.is_empty() {
        messages.push(format!(
            "this also changes endpoints that these teams have adopted, and they get no incident, so tell them: {}",
            adopters.join(", ")
        ));
    }
    let findings = messages.into_iter().map(|message| {
        Finding::new(
            FindingSeverity::Warning,
            "reverts-teams",
            String::new(),
            message,
        )
    });
    ConfigReport::from_findings(findings.collect())
}
