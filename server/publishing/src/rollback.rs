//! Undoes one owner's last change, or returns the whole fleet to an earlier version.

use bytes::Bytes;
use krakend_domain::{
    ChangeContent, ChangeKind, ChangeRequest, ComposedVersion, ContentDigests, Digest, FleetName,
    Owner, Precondition, UndoTarget, VersionPublication,
};
use krakend_gateway::{ConfigReport, Finding, FindingSeverity};
use krakend_teams::Composition;

use crate::{
    AdmissionContext, AdmissionError, FleetComposer, PublishContext, PublishError,
    certificates::warn_of_invalid_certificates,
    document::{digest_of, raw_document},
    require_fleet,
    submission::{Submission, Submitted, new_version, submit},
    team_draft::{endpoints_digest, violation_report},
    validate_document,
};

/// Gives all nodes at once the serving version with the owner's previous part.
pub async fn undo<C: PublishContext>(
    context: &C,
    fleet: &FleetName,
    request: &ChangeRequest,
) -> Submitted<C> {
    let prepare = || prepare_undo(context, fleet, request.clone());
    submit(context, prepare).await
}

async fn prepare_undo<C: AdmissionContext>(
    context: &C,
    fleet: &FleetName,
    mut request: ChangeRequest,
) -> Result<Submission, PublishError<C::Error>> {
    let composer = FleetComposer::new(&context.latest_state().await?, fleet);
    let state = &composer.state;
    let owner = request.kind.owner().clone();
    let mut undone_change = None;
    let named = match request.kind {
        ChangeKind::Undo(_, named) => named,
        _ => None,
    };
    let target = match state.undo_target(fleet, &owner, named)? {
        UndoTarget::Pending => None,
        UndoTarget::Version { number, undone } => {
            undone_change = Some(state.change(fleet, undone)?.clone());
            Some(number)
        }
    };
    let mut content = ChangeContent::None;
    let mut warnings = ConfigReport::default();
    if let Some(target) = target {
        if request.message.is_empty() {
            let part = if owner == Owner::Platform {
                "part"
            } else {
                "endpoints"
            };
            request.message = format!("Roll {owner} back to its {part} in v{target}");
        }
        let checks_grant = is_bound_by_grants(context, &composer);
        let reader = composer.clone();
        let compose = move || {
            if let Some(undone) = undone_change {
                reader.ensure_same_owners(&undone, undone.version.unwrap_or_default(), target)?;
            }
            with_previous_part(&reader, &owner, target, checks_grant)
        };
        let (part, document) = context.run(compose).await??;
        request.digests = ContentDigests::of_whole(part);
        let digest;
        (warnings, digest) = validate_undo(context, &composer, &document, target).await?;
        warn_of_invalid_certificates(&mut warnings, state, fleet, &document, context.now_ms());
        content =
            ChangeContent::Document(Box::new(new_version(fleet, &request, &document, digest)?));
    }
    Ok(Submission {
        fleet: fleet.clone(),
        request,
        content,
        precondition: Some(Precondition::same_composition(state, fleet)),
        warnings,
    })
}

/// Only an operator can bring back endpoints that are outside their team's grant, such as adopted ones.
fn is_bound_by_grants<C: AdmissionContext>(context: &C, composer: &FleetComposer) -> bool {
    context
        .submitter(&composer.state, &composer.fleet)
        .has_grant
}

/// Returns the digest of the owner's part in version `number`, and the serving document with it.
fn with_previous_part<E>(
    composer: &FleetComposer,
    owner: &Owner,
    number: u64,
    checks_grant: bool,
) -> Result<(Digest, Bytes), PublishError<E>> {
    let Owner::Team(team) = owner else {
        let document = composer.platform_part_of(number)?;
        return Ok((composer.platform_digest(&document)?, document));
    };
    let previous = composer.endpoints_in(number, team)?;
    let mut composition = composer.serving()?;
    let part = endpoints_digest(&previous)?;
    composition.replace(team, previous);
    if checks_grant {
        require_grant(composer, team, &composition)?;
    }
    Ok((part, composition.into_document().into()))
}

fn require_grant<E>(
    composer: &FleetComposer,
    team: &str,
    composition: &Composition,
) -> Result<(), PublishError<E>> {
    let endpoints = composition.team(team).cloned().unwrap_or_default();
    let mut violations = composer.violations(team, &endpoints, composition)?;
    if violations.is_empty() {
        return Ok(());
    }
    for violation in &mut violations {
        violation.message = format!(
            "only an operator can restore these endpoints of team {team}: {}",
            violation.message
        );
    }
    Err(PublishError::Invalid(violation_report(violations)))
}

/// The other owners may have come to depend on what is undone. The refusal then names them, or a warning
/// names the protections that are left without effect.
async fn validate_undo<C: AdmissionContext>(
    context: &C,
    composer: &FleetComposer,
    document: &Bytes,
    target: u64,
) -> Result<(ConfigReport, Digest), PublishError<C::Error>> {
    let FleetComposer { state, fleet } = composer;
    if !state.has_teams(fleet) && state.rollback_target(fleet) == Some(target) {
        let document = document.clone();
        let digest = context.run(move || digest_of(&document)).await??;
        return Ok((ConfigReport::default(), digest));
    }
    match validate_document(context, fleet, document).await {
        Err(PublishError::Invalid(report)) => {
            let composer = composer.clone();
            let document = document.clone();
            Err(PublishError::Invalid(
                context
                    .run(move || composer.name_owners(report, &document))
                    .await?,
            ))
        }
        validated => {
            let (report, digest) = validated?;
            let gaps = report.filter_map(|finding| finding.drops_protection.then_some(finding));
            Ok((gaps, digest))
        }
    }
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
        let checks_grants = is_bound_by_grants(context, &composer);
        let compare = move || -> Result<_, PublishError<C::Error>> {
            if checks_grants {
                let restored = composer.split_version(number)?;
                for team in composer.teams_differing_in(number)? {
                    require_grant(&composer, &team, &restored)?;
                }
            }
            Ok(team_warnings(&composer, number))
        };
        warnings.prepend(context.run(compare).await??);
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
pub fn team_warnings(composer: &FleetComposer, number: u64) -> ConfigReport {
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
