//! Publishing as the releases up to feature level 13 do it.

use krakend_domain::{
    ChangeContent, ChangeEffect, ChangeId, ChangeKind, ChangeReceipt, ChangeRequest, ClusterState,
    Command, CommandError, CommandOutput, ComposedVersion, Digest, FleetName, NodeState, Owner,
    ROLLOUT_LEVEL, Repetition, RolloutOptions, TeamCommand, TeamRollback, TeamSubmission,
    VersionRecord,
};

use crate::{AdmissionContext, AdmissionError, PublishError, submission::Submission};

/// Translates a change into the command of a released level.
pub fn command(
    fleet: &FleetName,
    request: ChangeRequest,
    content: ChangeContent,
    level: u32,
) -> Result<Command, AdmissionError> {
    let command = match (request.kind.clone(), content) {
        (ChangeKind::Publish(Owner::Team(team)), ChangeContent::Endpoints { content, .. }) => {
            if request.options.urgent.is_some() {
                return Err(AdmissionError::ChangeLevel("`--now` for a team"));
            }
            TeamCommand::Submit(TeamSubmission {
                team,
                digest: request.digests.part,
                content,
                author: request.author,
                message: request.message,
                expected: request.judge.expected,
                attended: request.options.attended,
                is_retry: request.is_retry,
            })
        }
        (ChangeKind::Undo(Owner::Team(team), _), ChangeContent::Document(version)) => {
            TeamCommand::RollBack(TeamRollback {
                team,
                digest: request.digests.part,
                version: *version,
            })
        }
        _ if request.is_retry => return Err(AdmissionError::ChangeLevel("the platform's `retry`")),
        _ if request.repetition == Repetition::IfChanged => {
            return Err(AdmissionError::ChangeLevel("the platform's `if_changed`"));
        }
        (_, ChangeContent::Document(version)) => {
            return Ok(
                publish_command(*version, request.options, level).with_judge_options(request.judge)
            );
        }
        _ => return Err(AdmissionError::ChangeLevel("this change")),
    };
    Ok(command.in_fleet(fleet))
}

/// Below the feature level for rollouts there are no policies or freezes, so the options are only
/// included if the caller requested stages, in which case the command is rejected.
fn publish_command(version: ComposedVersion, options: RolloutOptions, level: u32) -> Command {
    let ComposedVersion {
        publication,
        upload,
        files,
    } = version;
    if options.wants_stages() || (options != RolloutOptions::default() && level >= ROLLOUT_LEVEL) {
        return Command::PublishWith {
            publication,
            upload,
            options: Box::new(options),
            files,
        };
    }
    match upload {
        Some(upload) => Command::PublishUpload {
            upload,
            publication,
        },
        None => Command::Publish(publication),
    }
}

pub fn receipt(output: &CommandOutput) -> ChangeReceipt {
    let mut receipt = ChangeReceipt {
        effect: ChangeEffect::Created,
        change: None,
        version: None,
        rollout: None,
    };
    match *output {
        CommandOutput::Published { number, digest, .. } => receipt.version = Some((number, digest)),
        CommandOutput::RollingOut {
            number,
            digest,
            rollout,
        } => {
            receipt.version = Some((number, digest));
            receipt.rollout = Some(rollout);
        }
        CommandOutput::TeamPublication { id } => receipt.change = Some(ChangeId::Team(id)),
        _ => receipt.effect = ChangeEffect::Unchanged,
    }
    receipt
}

/// The receipt that refers the caller to an existing version.
pub fn unchanged(
    state: &ClusterState,
    fleet: &FleetName,
    number: u64,
    digest: Digest,
) -> ChangeReceipt {
    ChangeReceipt {
        effect: ChangeEffect::Unchanged,
        change: None,
        version: Some((number, digest)),
        rollout: state.rollout_of(fleet, number).map(|rollout| rollout.id),
    }
}

/// Why the content is refused without other options, if it is.
pub fn bar(state: &ClusterState, submission: &Submission) -> Option<CommandError> {
    let Submission { fleet, request, .. } = submission;
    let digest = request.digests.part;
    match request.kind.owner() {
        Owner::Platform => {
            state.rejection_of_failed_content(fleet, digest, &request.judge.expected)
        }
        Owner::Team(team) => {
            let earlier = state.barring_publication(fleet, team, digest)?;
            Some(CommandError::FailedTeamContent(earlier.describe()))
        }
    }
}

/// Returns the receipt if the fleet is already meant to serve this content.
pub async fn find_unchanged<C: AdmissionContext>(
    context: &C,
    submission: &Submission,
) -> Result<Option<ChangeReceipt>, PublishError<C::Error>> {
    let repeats_parent = matches!(
        &submission.content,
        ChangeContent::Document(version)
            if version.publication.parent == Some(version.publication.digest)
    );
    // Most publications are new, and should not pay for a linearizable read.
    if !repeats_parent && context.inspect(|state| unchanged_in(state, submission).is_none()) {
        return Ok(None);
    }
    let state = Box::pin(context.latest_state()).await?;
    Ok(unchanged_in(&state, submission))
}

pub fn unchanged_in(state: &ClusterState, submission: &Submission) -> Option<ChangeReceipt> {
    let Submission { fleet, request, .. } = submission;
    let version = match (&request.kind, &submission.content) {
        _ if request.repetition == Repetition::Always => return None,
        (ChangeKind::Publish(Owner::Team(team)), ChangeContent::Endpoints { is_served, .. }) => {
            return unchanged_endpoints(state, submission, team, *is_served);
        }
        (ChangeKind::Publish(_), ChangeContent::Document(version)) => {
            let digest = version.publication.digest;
            version_beneath_teams(state, fleet, digest)
                .or_else(|| reusable_version(state, submission, digest))?
        }
        (ChangeKind::Restore(_), ChangeContent::Document(version)) => {
            reusable_version(state, submission, version.publication.digest)?
        }
        _ => return None,
    };
    Some(unchanged(state, fleet, version.number, version.digest))
}

fn unchanged_endpoints(
    state: &ClusterState,
    submission: &Submission,
    team: &str,
    is_served: bool,
) -> Option<ChangeReceipt> {
    let Submission { fleet, request, .. } = submission;
    let receipt = |id: Option<u64>| ChangeReceipt {
        effect: ChangeEffect::Unchanged,
        change: id.map(ChangeId::Team),
        version: None,
        rollout: None,
    };
    let skips_repeats = request.repetition == Repetition::IfChanged && !request.is_retry;
    let mut publications = state.publications_of(fleet, team);
    if let Some(last) = publications.find(|publication| !publication.is_rollback)
        && last.digest == request.digests.part
        && (last.status.is_pending() || skips_repeats)
    {
        return Some(receipt(Some(last.id)));
    }
    if is_served && state.pending_publication(fleet, team).is_none() {
        let serving = state.serving_publication(fleet, team);
        return Some(receipt(serving.map(|publication| publication.id)));
    }
    None
}

/// The serving version, if it has this content and only teams' batches are newer. Publishing it
/// again would interrupt them for nothing.
fn version_beneath_teams<'s>(
    state: &'s ClusterState,
    fleet: &FleetName,
    digest: Digest,
) -> Option<&'s VersionRecord> {
    let serving = state.version(fleet, state.serving_version(fleet))?;
    let is_newest = state.newest_version(fleet)?.number == serving.number;
    if is_newest || serving.digest != digest || !state.has_only_team_versions_after(fleet, digest) {
        return None;
    }
    Some(serving)
}

/// The newest version, if it has this content and publishing again would have no effect. It has
/// one if a gateway refused the version, because only that makes it retry, or if the caller wants
/// to bypass the running rollout, as a rollback does, or change the judge's options.
fn reusable_version<'s>(
    state: &'s ClusterState,
    submission: &Submission,
    digest: Digest,
) -> Option<&'s VersionRecord> {
    let Submission { fleet, request, .. } = submission;
    let newest = state.newest_version(fleet)?;
    if newest.digest != digest {
        return None;
    }
    if state.serving_version(fleet) != newest.number {
        let rollout = state.rollout_of(fleet, newest.number)?;
        let has_other_options = request.judge.changes(state.judge_options(rollout));
        let may_bypass = request.options.urgent.is_some() || request.options.rollback_to.is_some();
        if !rollout.is_in_progress() || may_bypass || has_other_options {
            return None;
        }
    }
    let mut nodes = state.nodes_of(fleet);
    if nodes
        .any(|node| node.state != NodeState::Removed && node.refusal_of(newest.number).is_some())
    {
        return None;
    }
    Some(newest)
}
