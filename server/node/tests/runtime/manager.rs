//! A mock manager that only serves document downloads, and counts them.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use krakend_proto::node::node_service_client::NodeServiceClient;
use krakend_proto::node::node_service_server::{NodeService, NodeServiceServer};
use krakend_proto::node::{self as wire, Desired};
use parking_lot::Mutex;
use sha2::{Digest, Sha256};
use tokio_stream::wrappers::TcpListenerStream;
use tonic::transport::{Channel, Server};
use tonic::{Request, Response, Status, Streaming};

type GrpcResult<T> = Result<Response<T>, Status>;

#[derive(Clone, Default)]
pub struct MockManager {
    documents: Arc<Mutex<HashMap<Vec<u8>, Vec<u8>>>>,
    downloads: Arc<AtomicUsize>,
}

impl MockManager {
    pub async fn start() -> (Self, NodeServiceClient<Channel>) {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await;
        let listener = listener.expect("a port");
        let url = format!("http://{}", listener.local_addr().expect("an address"));
        let manager = Self::default();
        let server = Server::builder().add_service(NodeServiceServer::new(manager.clone()));
        tokio::spawn(server.serve_with_incoming(TcpListenerStream::new(listener)));
        let client = NodeServiceClient::connect(url).await.expect("connected");
        (manager, client)
    }

    /// Offers a document for download, and returns the order for it. The version number equals the generation.
    pub fn publish(&self, generation: u64, document: &[u8]) -> Desired {
        let digest = Sha256::digest(document).to_vec();
        let mut documents = self.documents.lock();
        documents.insert(digest.clone(), document.to_vec());
        Desired {
            epoch: 1,
            generation,
            number: generation,
            digest: digest.clone().into(),
            body_sha256: digest.into(),
            size_bytes: document.len() as u64,
            ..Desired::default()
        }
    }

    pub fn downloads(&self) -> usize {
        self.downloads.load(Ordering::SeqCst)
    }
}

#[async_trait::async_trait]
impl NodeService for MockManager {
    type SessionStream = tokio_stream::Empty<Result<wire::ManagerMessage, Status>>;
    type DownloadStream = tokio_stream::Once<Result<wire::DocumentChunk, Status>>;

    async fn download(
        &self,
        request: Request<wire::DownloadRequest>,
    ) -> GrpcResult<Self::DownloadStream> {
        self.downloads.fetch_add(1, Ordering::SeqCst);
        let documents = self.documents.lock();
        let document = documents.get(&request.get_ref().digest[..]).cloned();
        let data = document.ok_or_else(|| Status::not_found("no such version"))?;
        let chunk = wire::DocumentChunk {
            data: zstd::bulk::compress(&data, 1)?.into(),
            is_zstd: true,
        };
        Ok(Response::new(tokio_stream::once(Ok(chunk))))
    }

    async fn discover(
        &self,
        _: Request<wire::DiscoverRequest>,
    ) -> GrpcResult<wire::DiscoverResponse> {
        Err(Status::unimplemented(""))
    }

    async fn report_unknown_secret(
        &self,
        _: Request<wire::UnknownSecret>,
    ) -> GrpcResult<wire::UnknownSecret> {
        Err(Status::unimplemented(""))
    }

    async fn enroll(&self, _: Request<wire::EnrollRequest>) -> GrpcResult<wire::EnrollResponse> {
        Err(Status::unimplemented(""))
    }

    async fn enroll_manager(
        &self,
        _: Request<wire::EnrollManagerRequest>,
    ) -> GrpcResult<wire::EnrollManagerResponse> {
        Err(Status::unimplemented(""))
    }

    type RelayedSessionStream = tokio_stream::Empty<Result<wire::Frame, Status>>;

    async fn relayed_session(
        &self,
        _: Request<Streaming<wire::Frame>>,
    ) -> GrpcResult<Self::RelayedSessionStream> {
        Err(Status::unimplemented("no sessions"))
    }

    async fn session(
        &self,
        _: Request<Streaming<wire::NodeMessage>>,
    ) -> GrpcResult<Self::SessionStream> {
        Err(Status::unimplemented(""))
    }

    async fn renew(&self, _: Request<wire::RenewRequest>) -> GrpcResult<wire::RenewResponse> {
        Err(Status::unimplemented(""))
    }
}
