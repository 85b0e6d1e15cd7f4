//! Proposes a change that has passed its checks.

use bytes::Bytes;
use krakend_domain::{
    ChangeCommand, ChangeContent, ChangeEffect, ChangeReceipt, ChangeRequest, ClusterState,
    CommandError, CommandOutput, ComposedVersion, Decision, Digest, FleetName, Precondition,
    Proposal, UploadChunk, VersionPublication,
};
use krakend_gateway::ConfigReport;
use uuid::Uuid;

use crate::{AdmissionContext, PublishContext, PublishError, document};

const MAX_COMPOSITION_ATTEMPTS: u32 = 10;
const UNCHANGED: ChangeReceipt = ChangeReceipt {
    effect: ChangeEffect::Unchanged,
    change: None,
    version: None,
    rollout: None,
};

pub struct Submission {
    pub fleet: FleetName,
    pub request: ChangeRequest,
    pub content: ChangeContent,
    pub precondition: Option<Precondition>,
    pub warnings: ConfigReport,
}

pub struct Receipt<Write> {
    pub change: ChangeReceipt,
    /// `None` if nothing had to be written.
    pub write: Option<Write>,
    pub warnings: ConfigReport,
}

pub type Submitted<C> =
    Result<Receipt<<C as PublishContext>::Write>, PublishError<<C as AdmissionContext>::Error>>;

/// Prepares a change and proposes it. Begins again if another owner's version came in between.
pub async fn submit<C: PublishContext, Preparation>(
    context: &C,
    prepare: impl Fn() -> Preparation,
) -> Submitted<C>
where
    Preparation: Future<Output = Result<Submission, PublishError<C::Error>>>,
{
    let mut attempts_left = MAX_COMPOSITION_ATTEMPTS;
    loop {
        attempts_left -= 1;
        match attempt(context, Box::pin(prepare()).await).await {
            Err(PublishError::Rejected(rejection))
                if rejection.is_stale_composition() && attempts_left > 0 => {}
            result => return result,
        }
    }
}

async fn attempt<C: PublishContext>(
    context: &C,
    prepared: Result<Submission, PublishError<C::Error>>,
) -> Submitted<C> {
    let unwritten = match prepared {
        Ok(submission) => match find_unchanged(context, &submission).await? {
            Some(change) => Ok(Receipt {
                change,
                write: None,
                warnings: submission.warnings,
            }),
            None => return propose(context, submission).await,
        },
        Err(error) => Err(error),
    };
    // The first attempt of a retried request may have changed what the checks see.
    previous_receipt(context).await?.map_or(unwritten, Ok)
}

/// The receipt of an earlier attempt of this request, if that was written.
pub async fn previous_receipt<C: PublishContext>(
    context: &C,
) -> Result<Option<Receipt<C::Write>>, PublishError<C::Error>> {
    let write = Box::pin(context.previous_result()).await?;
    Ok(write.map(|write| Receipt {
        change: receipt_of(write.as_ref()),
        write: Some(write),
        warnings: ConfigReport::default(),
    }))
}

impl Submission {
    /// Predicts the state machine's decision in this state.
    pub fn decide<C: AdmissionContext>(
        &self,
        context: &C,
        state: &ClusterState,
    ) -> Result<Decision, CommandError> {
        let submitter = context.submitter(state, &self.fleet);
        Proposal::new(state, &self.fleet, &self.request, &submitter, &self.content)
            .at(state.time_at(context.now_ms()))
            .decide()
    }

    /// See [`Proposal::ensure_nothing_overwritten`]. The state machine's own refusals come first.
    pub fn ensure_nothing_overwritten<C: AdmissionContext>(
        &self,
        context: &C,
        state: &ClusterState,
    ) -> Result<(), CommandError> {
        let decision = self.decide(context, state);
        if matches!(decision, Err(_) | Ok(Decision::Unchanged(_))) {
            return Ok(());
        }
        let submitter = context.submitter(state, &self.fleet);
        Proposal::new(state, &self.fleet, &self.request, &submitter, &self.content)
            .ensure_nothing_overwritten()
    }

    /// Whether the document's parent is the newest version in this state, and serves.
    pub fn follows_serving_version(&self, state: &ClusterState) -> bool {
        let ChangeContent::Document(version) = &self.content else {
            return false;
        };
        let newest = state.newest_version(&self.fleet);
        newest.map(|newest| newest.digest) == version.publication.parent
            && newest.map_or(0, |newest| newest.number) == state.serving_version(&self.fleet)
    }

    pub fn ensure_parent<E>(&self, state: &ClusterState) -> Result<(), PublishError<E>> {
        let ChangeContent::Document(version) = &self.content else {
            return Ok(());
        };
        let parent = version.publication.parent;
        let newest = state.newest_version(&self.fleet);
        let current = newest.map(|newest| (newest.number, newest.digest));
        if current.map(|(_, digest)| digest) == parent {
            return Ok(());
        }
        let rejection = CommandError::StaleParent { current };
        Err(PublishError::StaleParent { parent, rejection })
    }
}

/// Returns the receipt if the request changes nothing, and need not be recorded either.
async fn find_unchanged<C: AdmissionContext>(
    context: &C,
    submission: &Submission,
) -> Result<Option<ChangeReceipt>, PublishError<C::Error>> {
    let find = |state: &ClusterState| {
        let Ok(Decision::Unchanged(receipt)) = submission.decide(context, state) else {
            return None;
        };
        let Submission {
            fleet,
            request,
            content,
            ..
        } = submission;
        (!state.needs_record_of(fleet, request, content)).then_some(receipt)
    };
    let repeats_parent = matches!(
        &submission.content,
        ChangeContent::Document(version) if version.publication.parent == Some(version.publication.digest)
    );
    // Most publications are new, and should not pay for a linearizable read.
    if !repeats_parent && find(&context.inspect(ClusterState::clone)).is_none() {
        return Ok(None);
    }
    Ok(find(&Box::pin(context.latest_state()).await?))
}

fn receipt_of(output: &CommandOutput) -> ChangeReceipt {
    match output {
        CommandOutput::Change(receipt) => *receipt,
        _ => UNCHANGED,
    }
}

async fn propose<C: PublishContext>(context: &C, mut submission: Submission) -> Submitted<C> {
    let mut upload = None;
    let mut parent = None;
    let mut digest = None;
    if let ChangeContent::Document(version) = &mut submission.content {
        upload = upload_if_large(context, version).await?;
        parent = version.publication.parent;
        digest = Some(version.publication.digest);
    }
    let Submission {
        fleet,
        request,
        content,
        precondition,
        warnings,
    } = submission;
    let request = Box::new(request);
    let command = ChangeCommand::Submit { request, content }.in_fleet(&fleet);
    let written = context.propose(precondition, command).await;
    // Discard the upload after a success too, because a replayed request does not consume its chunks.
    context.discard_upload(upload);
    let (change, write) = match written {
        Ok(write) => (receipt_of(write.as_ref()), Some(write)),
        // A concurrent request published the same content.
        Err(PublishError::Rejected(CommandError::StaleParent {
            current: Some((number, newest)),
        })) if Some(newest) == digest => {
            let existing = ChangeReceipt {
                version: Some((number, newest)),
                rollout: context.inspect(|state| Some(state.rollout_of(&fleet, number)?.id)),
                ..UNCHANGED
            };
            (existing, None)
        }
        Err(PublishError::Rejected(rejection @ CommandError::StaleParent { .. })) => {
            return Err(PublishError::StaleParent { parent, rejection });
        }
        Err(error) => return Err(error),
    };
    Ok(Receipt {
        change,
        write,
        warnings,
    })
}

/// Compresses a document into the version that a command carries.
pub fn new_version(
    fleet: &FleetName,
    request: &ChangeRequest,
    text: &[u8],
    digest: Digest,
) -> Result<ComposedVersion, document::DocumentError> {
    Ok(ComposedVersion {
        publication: VersionPublication {
            fleet: fleet.clone(),
            parent: None,
            digest,
            body: Bytes::from(document::compress(text)?),
            size_bytes: text.len() as u64,
            author: request.author.clone(),
            message: request.message.clone(),
        },
        upload: None,
        files: document::file_digests(text)?,
    })
}

/// Moves a body that is too large for one log entry into an upload.
pub async fn upload_if_large<C: PublishContext>(
    context: &C,
    version: &mut ComposedVersion,
) -> Result<Option<Uuid>, PublishError<C::Error>> {
    let body = &mut version.publication.body;
    if body.len() > UploadChunk::MAX_BYTES {
        version.upload = Some(Box::pin(context.upload(std::mem::take(body))).await?);
    }
    Ok(version.upload)
}
