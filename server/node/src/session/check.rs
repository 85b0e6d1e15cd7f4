//! Handles a manager's requests to check a document before publication, and to prepare a version before it is ordered.

use std::sync::Arc;

use krakend_log::redact;
use krakend_proto::digest_from;
use krakend_proto::node::node_service_client::NodeServiceClient;
use krakend_proto::node::{Answer, CheckDocument, Prepare};
use tokio::sync::{Semaphore, SemaphorePermit};
use tonic::transport::Channel;

use crate::applier::{OrderApplier, download};
use crate::orders::DesiredVersion;
use crate::runtime::ApplyError;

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
    let digest = |field, bytes: &[u8]| digest_from(field, bytes).map_err(|it| it.to_string());
    let version = DesiredVersion {
        number: 0,
        digest: digest("digest", &request.digest)?,
        body_sha256: digest("body_sha256", &request.body_sha256)?,
        size_bytes: request.size_bytes,
    };
    let document = download::document(manager, &version).await;
    let document = document.map_err(|error| error.to_string())?;
    match applier.check(Arc::new(document)).await {
        Ok(()) => Ok(None),
        Err(ApplyError::Refused(refusal)) => Ok(Some(refusal.text)),
        Err(error) => Err(error.to_string()),
    }
}
