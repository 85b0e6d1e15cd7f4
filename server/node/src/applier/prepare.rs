//! Downloads and dry-runs a version before the node is ordered to serve it.

use std::sync::Arc;

use krakend_bundle::SpecRequest;
use krakend_domain::Digest;
use krakend_proto::FieldLengthError;
use krakend_proto::node::Desired;
use krakend_proto::node::node_service_client::NodeServiceClient;
use tonic::transport::Channel;

use super::OrderApplier;
use super::download::{self, DownloadError};
use crate::bundles::ResolvedVersion;
use crate::orders::{DesiredVersion, NodeOrder};
use crate::runtime::{ApplyError, ConfigRefusedError, TrialOutcome};

/// The most recently prepared document. It is cached in memory, because only ordered versions are stored on disk.
pub(super) struct PreparedDocument {
    body_sha256: Digest,
    document: Arc<Vec<u8>>,
}

/// A dry run ended before the gateway could accept or refuse the version.
#[derive(Debug, thiserror::Error)]
pub enum PrepareError {
    #[error(transparent)]
    InvalidOrder(#[from] FieldLengthError),
    #[error(transparent)]
    Download(#[from] DownloadError),
    #[error(transparent)]
    Gateway(#[from] ApplyError),
}

impl OrderApplier {
    /// Dry-runs an order without affecting the serving gateway. Returns the gateway's refusal message, or `None` if the order
    /// would succeed.
    ///
    /// # Errors
    /// A transient failure, after which the caller should retry.
    pub async fn prepare(
        &self,
        desired: &Desired,
        manager: NodeServiceClient<Channel>,
    ) -> Result<Option<String>, PrepareError> {
        let order = NodeOrder::from_wire(desired)?;
        if order.engine.is_none() && !desired.gateway_kind.is_empty() {
            let kind = &desired.gateway_kind;
            return Ok(Some(format!(
                "this node knows no engine `{kind}`: upgrade it"
            )));
        }
        let engine = order.engine.unwrap_or(self.runtime.kind().engine());
        if let Err(refusal) = self.runtime.check_engine(engine).await {
            return Ok(Some(refusal.text));
        }
        let Some(version) = &order.version else {
            return Ok(None);
        };
        let document = self.fetch(manager.clone(), version).await?;
        *self.prepared.lock() = Some(PreparedDocument {
            body_sha256: version.body_sha256,
            document: document.clone(),
        });
        self.bundles.fetch(&manager, &document).await?;
        let number = version.number;
        let dry_run = async {
            let served = self.served_document();
            let resolved = self
                .bundles
                .resolved_successor(&document, served.as_ref())?;
            resolved.require_protection(served.as_ref())?;
            self.require_enforcement(engine, &resolved).await?;
            let specs = self.bundles.specs(&document, served.as_ref())?;
            self.runtime.dry_run(engine, resolved.document()).await?;
            self.runtime
                .run_specs(engine, resolved.document(), &specs)
                .await
        };
        let refusal = match dry_run.await {
            Ok(()) => {
                tracing::info!("version {number} is prepared");
                return Ok(None);
            }
            Err(ApplyError::Refused(refusal)) => refusal.text,
            Err(error @ ApplyError::NotHealthy { .. }) => error.to_string(),
            Err(error) => return Err(error.into()),
        };
        tracing::warn!("version {number} would not serve: {refusal}");
        Ok(Some(refusal))
    }

    /// Runs the gateway's check on a candidate for publication, resolved with this node's values.
    ///
    /// # Errors
    /// The same as [`GatewayRuntime::check`](crate::runtime::GatewayRuntime::check).
    pub async fn check(&self, document: Arc<Vec<u8>>) -> Result<(), ApplyError> {
        self.runtime
            .check(self.resolve_next(&document)?.document())
            .await
    }

    /// Sends one request through a candidate for publication, resolved with this node's values.
    ///
    /// # Errors
    /// A file cannot be downloaded, or the trial gateway does not start.
    pub async fn try_request(
        &self,
        manager: &NodeServiceClient<Channel>,
        document: Arc<Vec<u8>>,
        request: &SpecRequest,
    ) -> Result<TrialOutcome, PrepareError> {
        self.bundles.fetch(manager, &document).await?;
        let resolved = self.resolve_next(&document).map_err(ApplyError::from)?;
        Ok(self
            .runtime
            .try_request(resolved.document(), request)
            .await?)
    }

    pub(super) fn resolve_next(
        &self,
        document: &Arc<Vec<u8>>,
    ) -> Result<ResolvedVersion, ConfigRefusedError> {
        self.bundles
            .resolved_successor(document, self.served_document().as_ref())
    }

    /// Returns the version's document from the prepared cache or the store, or else downloads it.
    pub(super) async fn fetch(
        &self,
        manager: NodeServiceClient<Channel>,
        version: &DesiredVersion,
    ) -> Result<Arc<Vec<u8>>, DownloadError> {
        let prepared = (self.prepared.lock().as_ref())
            .filter(|it| it.body_sha256 == version.body_sha256)
            .map(|it| it.document.clone());
        let stored = || self.store.document(&version.digest, &version.body_sha256);
        match prepared.or_else(|| stored().map(Arc::new)) {
            Some(document) => Ok(document),
            None => download::document(manager, version).await.map(Arc::new),
        }
    }

    /// Drops the cached document of this version. Called once the document is stored on disk.
    pub(super) fn clear_prepared(&self, version: &DesiredVersion) {
        self.prepared
            .lock()
            .take_if(|it| it.body_sha256 == version.body_sha256);
    }

    pub(super) fn prepared_document(&self) -> Option<Arc<Vec<u8>>> {
        self.prepared.lock().as_ref().map(|it| it.document.clone())
    }
}
