//! Takes the next step of a fleet's queue: composes and admits a batch, or ends one that has stalled.

use std::sync::Arc;

use bytes::Bytes;
use krakend_domain::{ChangeKind, ChangeRequest, Owner, QueueStep, TeamCommand, TeamPublication};

use crate::{
    ComposeError, FleetComposer, Precondition, PublishContext, PublishError,
    admission::admit,
    composition::check_size,
    document::{self, DocumentError},
    pending_endpoints,
    submission::{new_version, upload_if_large},
};

const MAX_AUTHOR_CHARS: usize = 100;
const MAX_MESSAGE_CHARS: usize = 500;

enum ComposedBatch {
    Document(Bytes),
    /// The grant has become narrower since this publication was submitted.
    OutsideGrant {
        id: u64,
        reason: String,
    },
}

/// Proposes a step that was planned on the composer's state.
pub async fn advance_queue<C: PublishContext>(
    context: &C,
    composer: &FleetComposer,
    step: QueueStep,
) -> Result<(), PublishError<C::Error>> {
    let mut command = match step {
        QueueStep::Expire { rollout } => TeamCommand::ExpireBatch { rollout },
        QueueStep::Compose(members) => batch_command(context, composer, members).await?,
        QueueStep::Resume { version } => resume_command(context, composer, version).await?,
    };
    let mut upload = None;
    if let TeamCommand::StartBatch { version, .. } | TeamCommand::Resume(version) = &mut command {
        upload_if_large(context, version).await?;
        upload = version.upload;
    }
    let FleetComposer { state, fleet } = composer;
    let precondition = Precondition::same_composition(state, fleet);
    let proposed = context
        .propose(Some(precondition), command.in_fleet(fleet))
        .await;
    if proposed.is_err() {
        context.discard_upload(upload);
    }
    proposed.map(drop)
}

async fn batch_command<C: PublishContext>(
    context: &C,
    composer: &FleetComposer,
    members: Vec<Arc<TeamPublication>>,
) -> Result<TeamCommand, PublishError<C::Error>> {
    let ids = members.iter().map(|member| member.id).collect();
    let credit = batch_credit(&members);
    let reader = composer.clone();
    let document = match context.run(move || compose(&reader, &members)).await? {
        Ok(ComposedBatch::Document(document)) => document,
        Ok(ComposedBatch::OutsideGrant { id, reason }) => {
            let ids = vec![id];
            return Ok(TeamCommand::RejectBatch { ids, reason });
        }
        Err(error) => {
            let reason = error.to_string();
            return Ok(TeamCommand::RejectBatch { ids, reason });
        }
    };
    let admitted = async {
        check_size(context, &document)?;
        admit(context, &composer.fleet, &document, false).await
    };
    let reason = match admitted.await {
        Ok((_, digest)) => {
            let version = new_version(&composer.fleet, &credit, &document, digest)?;
            return Ok(TeamCommand::StartBatch { ids, version });
        }
        // Positions in the composed document would mean nothing to a team.
        Err(PublishError::Invalid(report)) => {
            Vec::from_iter(report.errors().map(|finding| finding.message.as_str())).join("; ")
        }
        Err(PublishError::Admission(error)) => error.to_string(),
        Err(transient) => return Err(transient),
    };
    Ok(TeamCommand::RejectBatch { ids, reason })
}

/// Both parts have been admitted before. If they conflict, the nodes refuse the version, which
/// tells the platform as any failed rollout does.
async fn resume_command<C: PublishContext>(
    context: &C,
    composer: &FleetComposer,
    number: u64,
) -> Result<TeamCommand, PublishError<C::Error>> {
    let composer = composer.clone();
    let compose = move || -> Result<_, ComposeError> {
        let document = composer.resumed(number)?;
        let value = serde_json::from_slice(&document).map_err(DocumentError::Canonicalization)?;
        let mut credit = ChangeRequest::new(ChangeKind::Publish(Owner::Platform), "");
        if let Some(interrupted) = composer.state.version(&composer.fleet, number) {
            credit.author.clone_from(&interrupted.author);
            credit.message.clone_from(&interrupted.message);
        }
        let digest = document::canonical_digest(&value)?;
        Ok(new_version(&composer.fleet, &credit, &document, digest)?)
    };
    Ok(TeamCommand::Resume(context.run(compose).await??))
}

/// The author and the message of a batch's version.
fn batch_credit(members: &[Arc<TeamPublication>]) -> ChangeRequest {
    let teams = Vec::from_iter(members.iter().map(|member| member.team.as_str())).join(", ");
    let noun = if members.len() == 1 { "team" } else { "teams" };
    let messages = members.iter().map(|member| match member.message.as_str() {
        "" => format!("{} by {}", member.team, member.author),
        message => format!("{} by {}: {message}", member.team, member.author),
    });
    let author = shorten(&format!("{noun} {teams}"), MAX_AUTHOR_CHARS);
    ChangeRequest {
        message: shorten(&Vec::from_iter(messages).join("; "), MAX_MESSAGE_CHARS),
        ..ChangeRequest::new(ChangeKind::Publish(Owner::Platform), &author)
    }
}

fn compose(
    composer: &FleetComposer,
    members: &[Arc<TeamPublication>],
) -> Result<ComposedBatch, ComposeError> {
    let mut composition = composer.serving()?;
    for member in members {
        let endpoints = pending_endpoints(member)?;
        let violations = composer.violations(&member.team, &endpoints, &composition)?;
        if let Some(violation) = violations.into_iter().next() {
            return Ok(ComposedBatch::OutsideGrant {
                id: member.id,
                reason: violation.message,
            });
        }
        composition.replace(&member.team, endpoints);
    }
    Ok(ComposedBatch::Document(composition.into_document().into()))
}

fn shorten(text: &str, max_chars: usize) -> String {
    if text.chars().count() <= max_chars {
        return text.into();
    }
    text.chars().take(max_chars - 1).chain(['…']).collect()
}
