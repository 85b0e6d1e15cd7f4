//! Handles a publication whose content equals the newest version.

use krakend_domain::{ClusterState, Digest, FleetName, NodeState, VersionRecord};
use krakend_raft::StateView;

use super::{FleetComposer, PublishContext, PublishError, PublishOutcome, ValidatedPublication};

/// Returns the outcome if the fleet is already meant to serve this content, so that nothing needs to be proposed.
pub async fn find_outcome<C: PublishContext>(
    context: &C,
    submission: &ValidatedPublication,
) -> Result<Option<PublishOutcome>, PublishError<C::Error>> {
    let publication = &submission.publication;
    let is_newest = |state: &ClusterState| {
        let newest = state.newest_version(&publication.fleet);
        newest.is_some_and(|newest| newest.digest == publication.digest)
    };
    // Most publications are new, and should not pay for a linearizable read.
    let may_be_unchanged = !submission.even_if_unchanged
        && (publication.parent == Some(publication.digest) || context.group().inspect(is_newest));
    if !may_be_unchanged {
        return Ok(None);
    }
    let view = Box::pin(context.latest_view()).await?;
    let Some(newest) = reusable_version(&view.state, submission) else {
        return Ok(None);
    };
    // This may be a retry of the request that published the newest version.
    Ok(Some(match Box::pin(context.previous_result()).await? {
        Some(replayed) => PublishOutcome::Committed(replayed),
        None => outcome(&view, &publication.fleet, newest.number, newest.digest),
    }))
}

/// Returns the outcome if the fleet serves this content, and only teams' batches are newer. Publishing
/// it again would interrupt them for nothing.
pub fn find_beneath_teams<C: PublishContext>(
    context: &C,
    composer: &FleetComposer,
    digest: Digest,
) -> Option<PublishOutcome> {
    let FleetComposer { state, fleet } = composer;
    let serving = state.version(fleet, composer.serving_version())?;
    let is_newest = state.newest_version(fleet)?.number == serving.number;
    if is_newest || serving.digest != digest || !state.has_only_team_versions_after(fleet, digest) {
        return None;
    }
    Some(outcome(
        &context.group().stale(),
        fleet,
        serving.number,
        digest,
    ))
}

/// The outcome that refers the caller to an existing version.
pub fn outcome(view: &StateView, fleet: &FleetName, number: u64, digest: Digest) -> PublishOutcome {
    PublishOutcome::Unchanged {
        number,
        digest,
        index: view.applied_index,
        rollout: view.state.rollout_of(fleet, number).map(|it| it.id),
    }
}

/// Returns the newest version if it has the same content and publishing again would have no effect. Publishing again does have an
/// effect if a gateway refused the version, because only that makes it retry, or if the caller wants to bypass the running
/// rollout, as a rollback does, or change the judge's options.
fn reusable_version<'a>(
    state: &'a ClusterState,
    submission: &ValidatedPublication,
) -> Option<&'a VersionRecord> {
    let publication = &submission.publication;
    let newest = state.newest_version(&publication.fleet)?;
    if state.serving_version(&newest.fleet) != newest.number {
        let rollout = state.rollout_of(&newest.fleet, newest.number)?;
        let has_other_options = submission
            .judge_options
            .changes(state.judge_options(rollout));
        let options = &submission.rollout_options;
        let may_bypass = options.urgent.is_some() || options.rollback_to.is_some();
        if !rollout.is_in_progress() || may_bypass || has_other_options {
            return None;
        }
    }
    let mut nodes = state.nodes_of(&publication.fleet);
    let is_refused = nodes
        .any(|node| node.state != NodeState::Removed && node.refusal_of(newest.number).is_some());
    (newest.digest == publication.digest && !is_refused).then_some(newest)
}
