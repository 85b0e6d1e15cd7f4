//! Takes the next step of a fleet's queue: composes and admits a batch, or ends one that has stalled.

use std::sync::Arc;

use bytes::Bytes;
use krakend_domain::{
    Change, ChangeCommand, ChangeId, ChangeKind, ChangeRequest, Owner, Precondition, QueueStep,
};

use crate::{
    ComposeError, FleetComposer, PublishContext, PublishError,
    admission::admit,
    composition::check_size,
    losses, pending_endpoints,
    submission::{new_version, upload_if_large},
};

const MAX_AUTHOR_CHARS: usize = 100;
const MAX_MESSAGE_CHARS: usize = 500;

enum ComposedBatch {
    Document(Bytes),
    /// The grant has become narrower since this publication was submitted.
    OutsideGrant {
        id: ChangeId,
        reason: String,
    },
}

/// Proposes a step that was planned on the composer's state.
pub async fn advance_queue<C: PublishContext>(
    context: &C,
    composer: &FleetComposer,
    step: QueueStep,
) -> Result<(), PublishError<C::Error>> {
    let FleetComposer { state, fleet } = composer;
    let mut command = match step {
        QueueStep::Expire { rollout } => ChangeCommand::Expire { rollout },
        QueueStep::Advance(id) => ChangeCommand::Advance { id },
        QueueStep::Compose(members) => start_command(context, composer, members).await?,
    };
    let mut upload = None;
    if let ChangeCommand::Start { version, .. } = &mut command {
        upload = upload_if_large(context, version).await?;
    }
    let command = command.in_fleet(fleet);
    let precondition = Precondition::same_composition(state, fleet);
    let proposed = context.propose(Some(precondition), command).await;
    if proposed.is_err() {
        context.discard_upload(upload);
    }
    proposed.map(drop)
}

/// Composes and admits the members' version. If that cannot succeed, the command fails them.
async fn start_command<C: PublishContext>(
    context: &C,
    composer: &FleetComposer,
    members: Vec<Arc<Change>>,
) -> Result<ChangeCommand, PublishError<C::Error>> {
    let ids = members.iter().map(|member| member.id).collect();
    let credit = credit(composer, &members);
    // The platform has had its warnings when it published, and may have accepted them.
    let allows_warnings = members
        .iter()
        .all(|member| *member.owner() == Owner::Platform);
    let reader = composer.clone();
    let batch = members.clone();
    let document = match context.run(move || compose(&reader, &batch)).await? {
        Ok(ComposedBatch::Document(document)) => document,
        Ok(ComposedBatch::OutsideGrant { id, reason }) => {
            let ids = vec![id];
            return Ok(ChangeCommand::Fail { ids, reason });
        }
        Err(error) => {
            let reason = error.to_string();
            return Ok(ChangeCommand::Fail { ids, reason });
        }
    };
    let admitted = async {
        check_size(context, &document)?;
        admit(context, &composer.fleet, &document, allows_warnings).await
    };
    let reason = match admitted.await {
        Ok((_, digest)) => {
            let undeclared = losses::find_undeclared_member(context, composer, &members, &document);
            if let Some((id, losses)) = Box::pin(undeclared).await? {
                let ids = vec![id];
                let reason = losses.to_string();
                return Ok(ChangeCommand::Fail { ids, reason });
            }
            let version = Box::new(new_version(&composer.fleet, &credit, &document, digest)?);
            return Ok(ChangeCommand::Start { ids, version });
        }
        Err(PublishError::Invalid(report)) => {
            let reader = composer.clone();
            let report = context
                .run(move || reader.name_owners(report, &document))
                .await?;
            Vec::from_iter(report.errors().map(|finding| finding.message.as_str())).join("; ")
        }
        Err(PublishError::Admission(error)) => error.to_string(),
        Err(transient) => return Err(transient),
    };
    Ok(ChangeCommand::Fail { ids, reason })
}

/// The author and the message of the members' version.
fn credit(composer: &FleetComposer, members: &[Arc<Change>]) -> ChangeRequest {
    let mut teams = Vec::new();
    let mut messages = Vec::new();
    for member in members {
        let ChangeRequest {
            author, message, ..
        } = &member.request;
        let Owner::Team(team) = member.owner() else {
            let earlier = member
                .version
                .and_then(|number| composer.state.version(&composer.fleet, number));
            let author = earlier.map_or(author, |earlier| &earlier.author).clone();
            return ChangeRequest {
                author,
                ..member.request.clone()
            };
        };
        teams.push(team.as_str());
        messages.push(match message.as_str() {
            "" => format!("{team} by {author}"),
            message => format!("{team} by {author}: {message}"),
        });
    }
    let noun = if teams.len() == 1 { "team" } else { "teams" };
    let author = shorten(&format!("{noun} {}", teams.join(", ")), MAX_AUTHOR_CHARS);
    ChangeRequest {
        message: shorten(&messages.join("; "), MAX_MESSAGE_CHARS),
        ..ChangeRequest::new(ChangeKind::Publish(Owner::Platform), &author)
    }
}

fn compose(
    composer: &FleetComposer,
    members: &[Arc<Change>],
) -> Result<ComposedBatch, ComposeError> {
    if let [change] = members
        && *change.owner() == Owner::Platform
    {
        let own = change.version.unwrap_or_default();
        let base = composer.state.replaced_version(&composer.fleet, own);
        composer.ensure_same_owners(change, base, own)?;
        return Ok(ComposedBatch::Document(composer.document_of(change)?));
    }
    let mut composition = composer.serving()?;
    for member in members {
        let team = member.owner().team().unwrap_or_default();
        let endpoints = pending_endpoints(member)?;
        let violations = composer.violations(team, &endpoints, &composition)?;
        if let Some(violation) = violations.into_iter().next() {
            return Ok(ComposedBatch::OutsideGrant {
                id: member.id,
                reason: violation.message,
            });
        }
        composition.replace(team, endpoints);
    }
    Ok(ComposedBatch::Document(composition.into_document().into()))
}

fn shorten(text: &str, max_chars: usize) -> String {
    if text.chars().count() <= max_chars {
        return text.into();
    }
    text.chars().take(max_chars - 1).chain(['…']).collect()
}
