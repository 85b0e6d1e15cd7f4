//! Handles a manager's requests to check or try a document before publication, and to prepare a version before it is ordered.

use std::sync::Arc;

use krakend_log::redact;
use krakend_proto::digest_from;
use krakend_proto::node::node_service_client::NodeServiceClient;
use krakend_proto::node::{
    Answer, CheckDocument, Prepare, TrialResponse, TryDocument, trial_response::Header,
};
use tokio::sync::{Semaphore, SemaphorePermit};
use tonic::transport::Channel;

use crate::applier::{OrderApplier, PrepareError, download};
use crate::operations::request_samples;
use crate::orders::DesiredVersion;
use crate::runtime::{ApplyError, TrialOutcome};

/// Limits concurrent checks. Each one starts a process, which competes with the serving gateway for CPU.
static CHECK_PERMITS: Semaphore = Semaphore::const_new(2);

/// Runs the gateway's check on the document, without affecting traffic.
pub async fn check_document(
    id: u64,
    request: &CheckDocument,
    manager: NodeServiceClient<Channel>,
    applier: &OrderApplier,
) -> Answer {
    build_response(id, check(request, manager, applier).await)
}

/// Sends one request through the document, without affecting traffic.
pub async fn try_document(
    id: u64,
    request: &TryDocument,
    manager: NodeServiceClient<Channel>,
    applier: &OrderApplier,
) -> Answer {
    let trying = async {
        let _permit = acquire_permit()?;
        let candidate = request.document.as_ref().ok_or("no document is named")?;
        let sent = serde_json::from_slice(&request.request).map_err(|error| error.to_string())?;
        let document = download_candidate(candidate, manager.clone()).await?;
        Ok(applier.try_request(&manager, document, &sent).await)
    };
    match trying.await {
        Ok(Ok(outcome)) => Answer {
            id,
            request_samples: request_samples::encode(&outcome.samples)
                .unwrap_or_default()
                .into(),
            trial: Some(trial_response(&outcome)),
            ..Answer::default()
        },
        Ok(Err(PrepareError::Gateway(ApplyError::Refused(refusal)))) => {
            build_response(id, Ok(Some(refusal.text)))
        }
        Ok(Err(PrepareError::Gateway(error @ ApplyError::NotHealthy { .. }))) => {
            build_response(id, Ok(Some(error.to_string())))
        }
        Ok(Err(error)) => build_response(id, Err(error.to_string())),
        Err(problem) => build_response(id, Err(problem)),
    }
}

/// A backend can echo a secret that the document has sent it.
fn trial_response(outcome: &TrialOutcome) -> TrialResponse {
    let hide = |text: &str| redact(text).into_owned();
    let headers = outcome.response.headers.iter().map(|(name, value)| Header {
        name: name.clone(),
        value: hide(value),
    });
    TrialResponse {
        status: outcome.response.status.into(),
        headers: headers.collect(),
        body: hide(&String::from_utf8_lossy(&outcome.response.body)),
        is_truncated: outcome.is_truncated,
        duration_us: outcome.duration.as_micros() as u64,
        error: hide(outcome.error.as_deref().unwrap_or_default()),
        log: outcome.log.iter().map(|line| hide(line)).collect(),
    }
}

/// Downloads and dry-runs a version, without affecting traffic.
pub async fn prepare(
    id: u64,
    request: &Prepare,
    manager: NodeServiceClient<Channel>,
    applier: &OrderApplier,
) -> Answer {
    let preparing = async {
        let _permit = acquire_permit()?;
        let order = request.order.as_ref().ok_or("no order is named")?;
        let prepared = applier.prepare(order, manager).await;
        prepared.map_err(|error| error.to_string())
    };
    build_response(id, preparing.await)
}

fn build_response(id: u64, outcome: Result<Option<String>, String>) -> Answer {
    let mut response = Answer {
        id,
        ..Answer::default()
    };
    match outcome {
        Ok(refusal) => response.refusal = redact(&refusal.unwrap_or_default()).into_owned(),
        Err(error) => response.problem = redact(&error).into_owned(),
    }
    response
}

fn acquire_permit() -> Result<SemaphorePermit<'static>, String> {
    let busy = |_| "the node is busy checking other documents".into();
    CHECK_PERMITS.try_acquire().map_err(busy)
}

async fn check(
    request: &CheckDocument,
    manager: NodeServiceClient<Channel>,
    applier: &OrderApplier,
) -> Result<Option<String>, String> {
    let _permit = acquire_permit()?;
    match applier
        .check(download_candidate(request, manager).await?)
        .await
    {
        Ok(()) => Ok(None),
        Err(ApplyError::Refused(refusal)) => Ok(Some(refusal.text)),
        Err(error) => Err(error.to_string()),
    }
}

async fn download_candidate(
    request: &CheckDocument,
    manager: NodeServiceClient<Channel>,
) -> Result<Arc<Vec<u8>>, String> {
    let digest = |field, bytes: &[u8]| digest_from(field, bytes).map_err(|error| error.to_string());
    let version = DesiredVersion {
        number: 0,
        digest: digest("digest", &request.digest)?,
        body_sha256: digest("body_sha256", &request.body_sha256)?,
        size_bytes: request.size_bytes,
    };
    let document = download::document(manager, &version).await;
    document.map(Arc::new).map_err(|error| error.to_string())
}
