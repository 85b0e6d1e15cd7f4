//! Publishing as the releases up to feature level 13 do it. This module is frozen.

use std::sync::Arc;

use bytes::Bytes;
use krakend_domain::{
    Change, ChangeCommand, ChangeContent, ChangeEffect, ChangeId, ChangeKind, ChangeReceipt,
    ChangeRequest, ClusterState, Command, CommandError, CommandOutput, ComposedVersion, Decision,
    Digest, FleetName, NodeState, Owner, ROLLOUT_LEVEL, Repetition, RolloutOptions, TeamCommand,
    TeamRollback, TeamSubmission, VersionRecord,
};

use crate::{
    AdmissionError, ComposeError, FleetComposer, PublishError, document,
    submission::{Submission, new_version},
};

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

/// Predicts as much as those releases do: whether the content is unchanged, or barred.
pub fn decide(state: &ClusterState, submission: &Submission) -> Result<Decision, CommandError> {
    if let Some(receipt) = unchanged_in(state, submission) {
        return Ok(Decision::Unchanged(receipt));
    }
    let Submission { fleet, request, .. } = submission;
    let digest = request.digests.part;
    let owner = request.kind.owner();
    let mut own = state.changes_of(fleet, owner);
    let rejection = match own.find(|earlier| earlier.request.digests.part == digest) {
        Some(earlier) if state.is_barred(fleet, earlier) => {
            Some(CommandError::BarredContent(earlier.describe()))
        }
        _ => match &submission.content {
            ChangeContent::Document(version) => state.rejection_of_failed_content(
                fleet,
                version.publication.digest,
                &request.judge.expected,
            ),
            _ => None,
        },
    };
    rejection.map_or(Ok(Decision::RollOut), Err)
}

/// Only a team can undo, and it always goes back from its serving publication.
pub fn undo_target<E>(
    state: &ClusterState,
    fleet: &FleetName,
    kind: &ChangeKind,
) -> Result<u64, PublishError<E>> {
    let owner = kind.owner();
    if let ChangeKind::Undo(_, Some(named)) = kind
        && state.serving_change(fleet, owner).map(|serving| serving.id) != Some(*named)
    {
        return Err(AdmissionError::ChangeLevel("naming the change to roll back").into());
    }
    let Owner::Team(team) = owner else {
        return Err(AdmissionError::ChangeLevel("a rollback of the platform alone").into());
    };
    state.require_team(fleet, team)?;
    state.previous_part(fleet, owner).ok_or_else(|| {
        PublishError::Rejected(CommandError::TeamState(format!(
            "team {team} has nothing to roll back since its last rollback or its newest prefix: publish the endpoints that you want, or stop a pending publication with `queue cancel`"
        )))
    })
}

/// Translates a step of the queue.
pub fn queue_command(command: ChangeCommand) -> Option<TeamCommand> {
    let numbers = |ids: Vec<ChangeId>| ids.into_iter().map(ChangeId::number).collect();
    Some(match command {
        ChangeCommand::Start { ids, version } => TeamCommand::StartBatch {
            ids: numbers(ids),
            version: *version,
        },
        ChangeCommand::Fail { ids, reason } => TeamCommand::RejectBatch {
            ids: numbers(ids),
            reason,
        },
        ChangeCommand::Expire { rollout } => TeamCommand::ExpireBatch { rollout },
        ChangeCommand::Approve {
            id: ChangeId::Team(id),
            by,
        } => TeamCommand::Approve { id, by },
        ChangeCommand::Cancel {
            id: ChangeId::Team(id),
            by,
        } => TeamCommand::Cancel { id, by },
        _ => return None,
    })
}

/// This version, with the serving endpoints of the teams that have rolled back since. Both parts have
/// been admitted before. If they conflict, the nodes refuse the version.
pub fn resumed_version(
    composer: &FleetComposer,
    number: u64,
) -> Result<ComposedVersion, ComposeError> {
    let FleetComposer { state, fleet } = composer;
    let serving = composer.serving()?;
    let mut composition = composer.split_version(number)?;
    for later in number + 1..=composer.serving_version() {
        for team in state.teams_changed_by(fleet, later) {
            if let Some(endpoints) = serving.team(&team) {
                composition.replace(&team, endpoints.clone());
            }
        }
    }
    let text = composition.into_document();
    let mut credit = ChangeRequest::new(ChangeKind::Publish(Owner::Platform), "");
    if let Some(interrupted) = state.version(fleet, number) {
        credit.author.clone_from(&interrupted.author);
        credit.message.clone_from(&interrupted.message);
    }
    Ok(new_version(
        fleet,
        &credit,
        &text,
        document::digest_of(&text)?,
    )?)
}

/// The digest under which a version from below the level has this part of the platform.
pub fn digest_of_part(composer: &FleetComposer, own: &Bytes, author: &str) -> Option<Digest> {
    let FleetComposer { state, fleet } = composer;
    state
        .versions_known_as_a_whole(fleet, author)
        .into_iter()
        .find_map(|number| {
            let digest =
                document::digest_of(&composer.with_teams(own, number).ok()?.document).ok()?;
            (digest == state.version(fleet, number)?.digest).then_some(digest)
        })
}

fn unchanged_in(state: &ClusterState, submission: &Submission) -> Option<ChangeReceipt> {
    let Submission { fleet, request, .. } = submission;
    let version = match (&request.kind, &submission.content) {
        _ if request.repetition == Repetition::Always => return None,
        (ChangeKind::Publish(owner), ChangeContent::Endpoints { is_served, .. }) => {
            return unchanged_endpoints(state, submission, owner, *is_served);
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
    owner: &Owner,
    is_served: bool,
) -> Option<ChangeReceipt> {
    let Submission { fleet, request, .. } = submission;
    let receipt = |change: Option<&Arc<Change>>| ChangeReceipt {
        effect: ChangeEffect::Unchanged,
        change: change.map(|change| change.id),
        version: None,
        rollout: None,
    };
    let skips_repeats = request.repetition == Repetition::IfChanged && !request.is_retry;
    let mut changes = state.changes_of(fleet, owner);
    if let Some(last) = changes.find(|change| !change.request.kind.is_rollback())
        && last.request.digests.part == request.digests.part
        && (last.status.is_pending() || skips_repeats)
    {
        return Some(receipt(Some(last)));
    }
    if is_served && state.pending_change(fleet, owner).is_none() {
        return Some(receipt(state.serving_change(fleet, owner)));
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
