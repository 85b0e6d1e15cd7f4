//! Serves the documents and files that nodes download.

use bytes::Bytes;
use futures::{StreamExt, stream::BoxStream};
use krakend_domain::Digest;
use krakend_proto::node as wire;
use tonic::Status;

use super::{
    LOOKUP_TIMEOUT, NodeServiceContext, candidates, certificates::AuthenticatedNode, find_in_state,
};

/// A node's timeout counts from its last chunk, so chunks must arrive often on a slow link too.
const CHUNK_BYTES: usize = 16 << 10;
/// A candidate is downloaded once or twice, so its compression must be quick.
const CANDIDATE_COMPRESSION_LEVEL: i32 = 1;

pub(super) type ChunkStream = BoxStream<'static, Result<wire::DocumentChunk, Status>>;

/// Returns a version's document, a bundle's file or a candidate, if it belongs to the node's fleet.
pub(super) async fn download(
    context: &NodeServiceContext,
    identity: &AuthenticatedNode,
    request: &wire::DownloadRequest,
) -> Result<ChunkStream, Status> {
    let digest = krakend_proto::digest_from("digest", &request.digest)
        .map_err(|error| Status::invalid_argument(error.to_string()))?;
    let body = match candidates::download(context, identity.node_id, &digest) {
        Some(candidate) => compress(candidate).await?,
        None => stored_body(context, identity, digest).await?,
    };
    let chunks = (0..body.len()).step_by(CHUNK_BYTES).map(move |offset| {
        let data = body.slice(offset..body.len().min(offset + CHUNK_BYTES));
        Ok(wire::DocumentChunk {
            data,
            is_zstd: true,
        })
    });
    Ok(futures::stream::iter(chunks).boxed())
}

async fn compress(body: Bytes) -> Result<Bytes, Status> {
    let compressing = tokio::task::spawn_blocking(move || {
        zstd::bulk::compress(&body, CANDIDATE_COMPRESSION_LEVEL)
    });
    let compressed = compressing
        .await
        .map_err(|error| Status::internal(error.to_string()))?;
    Ok(compressed?.into())
}

/// The state has every body compressed.
async fn stored_body(
    context: &NodeServiceContext,
    identity: &AuthenticatedNode,
    digest: Digest,
) -> Result<Bytes, Status> {
    // A node without a seat has no record.
    let fleet = context
        .group
        .inspect(|state| Some(state.node(identity.node_id)?.fleet.clone()));
    let fleet = fleet.unwrap_or_else(|| identity.fleet.clone());
    // A local read suffices: the node already has the document that references the file, so this manager has the file too.
    if let Some(file) = context
        .group
        .inspect(|state| state.file(&fleet, &digest).cloned())
    {
        return Ok(file.body);
    }
    let version = find_in_state(context, LOOKUP_TIMEOUT, |state| {
        state.version_by_digest(&fleet, &digest).cloned()
    });
    let version = version
        .await?
        .ok_or_else(|| Status::not_found(format!("fleet {fleet} has no version {digest}")))?;
    if !version.has_document() {
        let text = format!("the document of version {} was dropped", version.number);
        return Err(Status::not_found(text));
    }
    Ok(version.body.clone())
}
