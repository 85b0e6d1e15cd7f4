//! Proposes a change that has passed its checks.

use bytes::Bytes;
use krakend_domain::{
    ChangeContent, ChangeReceipt, ChangeRequest, CommandError, ComposedVersion, Digest, FleetName,
    UploadChunk, VersionPublication,
};
use krakend_gateway::ConfigReport;

use crate::{Precondition, PublishContext, PublishError, document, legacy};

const MAX_COMPOSITION_ATTEMPTS: u32 = 10;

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

pub type Submitted<C> = Result<
    Receipt<<C as PublishContext>::Write>,
    PublishError<<C as crate::AdmissionContext>::Error>,
>;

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
        Ok(submission) => match legacy::find_unchanged(context, &submission).await? {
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
    match Box::pin(context.previous_result()).await? {
        Some(write) => Ok(Receipt {
            change: legacy::receipt(write.as_ref()),
            write: Some(write),
            warnings: ConfigReport::default(),
        }),
        None => unwritten,
    }
}

async fn propose<C: PublishContext>(context: &C, mut submission: Submission) -> Submitted<C> {
    let mut upload = None;
    let mut parent = None;
    let mut digest = None;
    if let ChangeContent::Document(version) = &mut submission.content {
        upload_if_large(context, version).await?;
        upload = version.upload;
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
    let level = context.inspect(|state| state.meta().feature_level);
    let written = match legacy::command(&fleet, request, content, level) {
        Ok(command) => context.propose(precondition, command).await,
        Err(error) => Err(error.into()),
    };
    // Discard the upload after a success too, because a replayed request does not consume its chunks.
    context.discard_upload(upload);
    let (change, write) = match written {
        Ok(write) => (legacy::receipt(write.as_ref()), Some(write)),
        // A concurrent request published the same content.
        Err(PublishError::Rejected(CommandError::StaleParent {
            current: Some((number, newest)),
        })) if Some(newest) == digest => {
            let existing =
                context.inspect(|state| legacy::unchanged(state, &fleet, number, newest));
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
) -> Result<(), PublishError<C::Error>> {
    let body = &mut version.publication.body;
    if body.len() > UploadChunk::MAX_BYTES {
        version.upload = Some(Box::pin(context.upload(std::mem::take(body))).await?);
    }
    Ok(())
}
