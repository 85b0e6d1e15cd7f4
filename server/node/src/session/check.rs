//! What this node's gateway says of a document that may be published, or of a version that is to be ordered.

use std::sync::Arc;

use krakend_log::redact;
use krakend_proto::digest_from;
use krakend_proto::node::node_service_client::NodeServiceClient;
use krakend_proto::node::{Answer, CheckDocument, Prepare};
use tokio::sync::{Semaphore, SemaphorePermit};
use tonic::transport::Channel;

use crate::applier::{Applier, download};
use crate::orders::Wanted;
use crate::runtime::ApplyError;

/// Documents at a time: each costs a process, and the gateway that serves needs the processor more.
static PLACES: Semaphore = Semaphore::const_new(2);

/// Has the gateway judge the document; nothing that serves is touched.
pub async fn answer(
    id: u64,
    asked: &CheckDocument,
    manager: NodeServiceClient<Channel>,
    applier: &Applier,
) -> Answer {
    told(id, check(asked, manager, applier).await)
}

/// Fetches and tries a version; nothing that serves is touched.
pub async fn prepare(
    id: u64,
    asked: &Prepare,
    manager: NodeServiceClient<Channel>,
    applier: &Applier,
) -> Answer {
    let preparing = async {
        let _place = place()?;
        let order = asked.order.as_ref().ok_or("no order is named")?;
        applier.prepare(order, manager).await
    };
    told(id, preparing.await)
}

fn told(id: u64, outcome: Result<Option<String>, String>) -> Answer {
    let mut answer = Answer {
        id,
        ..Answer::default()
    };
    match outcome {
        Ok(refusal) => answer.refusal = redact(&refusal.unwrap_or_default()).into_owned(),
        Err(problem) => answer.problem = redact(&problem).into_owned(),
    }
    answer
}

fn place() -> Result<SemaphorePermit<'static>, String> {
    let busy = |_| "the node is busy checking other documents".into();
    PLACES.try_acquire().map_err(busy)
}

async fn check(
    asked: &CheckDocument,
    manager: NodeServiceClient<Channel>,
    applier: &Applier,
) -> Result<Option<String>, String> {
    let _place = place()?;
    let digest = |field, bytes: &[u8]| digest_from(field, bytes).map_err(|it| it.to_string());
    let wanted = Wanted {
        number: 0,
        digest: digest("digest", &asked.digest)?,
        body_sha256: digest("body_sha256", &asked.body_sha256)?,
        size_bytes: asked.size_bytes,
    };
    let document = download::document(manager, &wanted).await;
    let document = document.map_err(|error| error.to_string())?;
    match applier.check(Arc::new(document)).await {
        Ok(()) => Ok(None),
        Err(ApplyError::Refused(refusal)) => Ok(Some(refusal.text)),
        Err(error) => Err(error.to_string()),
    }
}
