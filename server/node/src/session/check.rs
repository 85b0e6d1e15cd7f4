//! What this node's gateway says of a document that may be published.

use std::sync::Arc;

use krakend_proto::digest_from;
use krakend_proto::node::node_service_client::NodeServiceClient;
use krakend_proto::node::{Answer, CheckDocument};
use tokio::sync::Semaphore;
use tonic::transport::Channel;

use crate::applier::download;
use crate::orders::Wanted;
use crate::runtime::{ApplyError, Runtime};

/// Documents at a time: each costs a process, and the gateway that serves needs the processor more.
static PLACES: Semaphore = Semaphore::const_new(2);

/// Has the gateway judge the document; nothing that serves is touched.
pub async fn answer(
    id: u64,
    asked: &CheckDocument,
    manager: NodeServiceClient<Channel>,
    runtime: Arc<dyn Runtime>,
) -> Answer {
    let mut answer = Answer {
        id,
        ..Answer::default()
    };
    match check(asked, manager, runtime).await {
        Ok(refusal) => answer.refusal = refusal.unwrap_or_default(),
        Err(problem) => answer.problem = problem,
    }
    answer
}

async fn check(
    asked: &CheckDocument,
    manager: NodeServiceClient<Channel>,
    runtime: Arc<dyn Runtime>,
) -> Result<Option<String>, String> {
    let Ok(_place) = PLACES.try_acquire() else {
        return Err("the node is busy checking other documents".into());
    };
    let digest = |field, bytes: &[u8]| digest_from(field, bytes).map_err(|it| it.to_string());
    let wanted = Wanted {
        number: 0,
        digest: digest("digest", &asked.digest)?,
        body_sha256: digest("body_sha256", &asked.body_sha256)?,
        size_bytes: asked.size_bytes,
    };
    let document = download::document(manager, &wanted).await;
    let document = document.map_err(|error| error.to_string())?;
    match runtime.check(&document).await {
        Ok(()) => Ok(None),
        Err(ApplyError::Refused(refusal)) => Ok(Some(refusal.text)),
        Err(error) => Err(error.to_string()),
    }
}
