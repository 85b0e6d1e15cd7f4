//! Applies orders one at a time, independently of the session that delivered them.

pub mod download;
mod edition;
mod local;
mod prepare;
mod restart;
mod retry;

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use krakend_domain::Digest;
use krakend_proto::node::Acknowledgement;
use krakend_proto::node::ApplyStep;
use krakend_proto::node::node_service_client::NodeServiceClient;
use parking_lot::Mutex;
use tokio::sync::watch;
use tonic::transport::Channel;

use crate::access::NodeAccess;
use crate::bundles::{BundleResolver, ResolvedVersion};
use crate::keyed_digest;
use crate::orders::{ApplierState, DesiredVersion, NodeOrder, OrderAction, decide};
use crate::runtime::{AppliedConfig, ApplyError, EngineKind, GatewayRuntime};
use crate::store::{LastGoodVersion, NodeStore, StoreError};
pub use prepare::PrepareError;
use prepare::PreparedDocument;

const RETRY_INTERVAL: Duration = Duration::from_secs(2);

/// An order, with a client for the manager from which its document can be downloaded.
#[derive(Clone)]
struct PendingOrder {
    order: NodeOrder,
    manager: NodeServiceClient<Channel>,
}

/// Downloads, checks and serves the ordered version, and reports the result.
pub struct OrderApplier {
    store: Arc<NodeStore>,
    runtime: Arc<dyn GatewayRuntime>,
    access: Arc<NodeAccess>,
    state: Mutex<ApplierState>,
    pending: watch::Sender<Option<PendingOrder>>,
    acknowledgements: watch::Sender<Option<Acknowledgement>>,
    bundles: BundleResolver,
    served: Mutex<Option<ServedVersion>>,
    /// Serializes gateway changes, so that an operator's restart cannot restore a version that an order has just replaced.
    change_lock: tokio::sync::Mutex<()>,
    prepared: Mutex<Option<PreparedDocument>>,
    /// Incremented when work on an order begins and ends, so it is odd during that work.
    work_seq: AtomicU64,
    /// Becomes true when a manager reports that the fleet has no version.
    fleet_is_empty: watch::Sender<bool>,
    /// The last logged reason why this node cannot run the engine of the newest order.
    engine_warning: Mutex<Option<String>>,
    incomplete: Mutex<Option<retry::IncompleteVersion>>,
}

/// The document being served, both as published and as resolved for this node.
#[derive(Clone)]
struct ServedVersion {
    published: Arc<Vec<u8>>,
    resolved: ResolvedVersion,
}

/// Identifies a period in which one order is served and no other is being applied. Two values are equal if no order was worked on
/// between them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StablePeriodId {
    /// The generation of the order being served.
    pub generation: u64,
    work_seq: u64,
}

/// A transient failure to apply an order. The order is retried.
#[derive(Debug, thiserror::Error)]
enum OrderError {
    #[error(transparent)]
    Store(#[from] StoreError),
    #[error(transparent)]
    Download(#[from] download::DownloadError),
    #[error(transparent)]
    Gateway(ApplyError),
}

impl OrderApplier {
    pub fn new(
        store: Arc<NodeStore>,
        runtime: Arc<dyn GatewayRuntime>,
        bundles: BundleResolver,
        access: Arc<NodeAccess>,
    ) -> Result<Self, StoreError> {
        let state = ApplierState {
            newest: store.newest_order()?,
            last_good: store.last_good()?,
            serving: false,
            refused: None,
            restarted: None,
            engine: runtime.kind().engine(),
        };
        Ok(Self {
            store,
            runtime,
            access,
            state: Mutex::new(state),
            pending: watch::Sender::new(None),
            acknowledgements: watch::Sender::new(None),
            bundles,
            served: Mutex::new(None),
            change_lock: tokio::sync::Mutex::new(()),
            prepared: Mutex::new(None),
            work_seq: AtomicU64::new(0),
            fleet_is_empty: watch::Sender::new(false),
            engine_warning: Mutex::new(None),
            incomplete: Mutex::new(None),
        })
    }

    /// Serves the last good version from disk, before any manager is contacted. Returns false if there is none or it fails to
    /// start.
    pub async fn serve_last_good(&self) -> bool {
        let Some(good) = self.state.lock().last_good else {
            return false;
        };
        let number = good.number;
        let Some(document) = self.store.document(&good.digest, &good.body_sha256) else {
            tracing::error!(
                "the stored document of version {number} is missing or damaged; a manager must send it again"
            );
            return false;
        };
        let published = Arc::new(document);
        let serving = async {
            let resolved = self.bundles.resolved_version(&published)?;
            self.require_enforcement(self.runtime.kind().engine(), &resolved)
                .await?;
            Ok::<_, ApplyError>((self.runtime.apply(resolved.document()).await?, resolved))
        };
        match serving.await {
            Ok((applied, resolved)) => {
                let mut state = self.state.lock();
                *self.served.lock() = Some(ServedVersion {
                    published,
                    resolved,
                });
                state.serving = true;
                self.runtime.sampler().set_version(number);
                if let Some(good) = &mut state.last_good {
                    good.rendered = Digest(applied.rendered_digest);
                }
                tracing::info!("serving version {number} from the local store");
                true
            }
            Err(error) => {
                tracing::error!("cannot start the last good version {number}: {error}");
                self.record_failure(number, &published);
                false
            }
        }
    }

    /// Returns the version being served, or `None` if the gateway serves no fleet version.
    pub fn applied(&self) -> Option<LastGoodVersion> {
        let state = self.state.lock();
        let mut good = state.last_good.filter(|_| state.serving)?;
        // The digest changes when a crashed gateway is restarted on other ports.
        if let Some(rendered) = self.runtime.rendered_digest() {
            good.rendered = Digest(rendered);
        }
        good.rendered = Digest(keyed_digest::digest(&good.rendered.0));
        Some(good)
    }

    /// Returns `None` while no version is served, or an order is being applied.
    pub fn stable_generation(&self) -> Option<StablePeriodId> {
        let state = self.state.lock();
        let work_seq = self.work_seq.load(Ordering::SeqCst);
        let is_stable = state.serving && work_seq.is_multiple_of(2);
        let generation = state.last_good.filter(|_| is_stable)?.generation;
        Some(StablePeriodId {
            generation,
            work_seq,
        })
    }

    /// Returns the result of the latest order, which may be a refusal.
    pub fn last_acknowledgement(&self) -> Option<Acknowledgement> {
        self.acknowledgements.borrow().clone()
    }

    /// Queues an order from an authenticated session, replacing any pending one.
    pub fn new_order(&self, new_order: NodeOrder, manager: NodeServiceClient<Channel>) {
        self.pending.send_replace(Some(PendingOrder {
            order: new_order,
            manager,
        }));
    }

    /// Returns the epoch and generation of the newest accepted order.
    pub fn desired(&self) -> crate::store::OrderId {
        self.state.lock().newest
    }

    /// Subscribes to the results of orders.
    pub fn acknowledgements(&self) -> watch::Receiver<Option<Acknowledgement>> {
        self.acknowledgements.subscribe()
    }

    /// Applies orders until the future is dropped, which should happen between two orders.
    pub async fn run(&self) {
        let mut pending = self.pending.subscribe();
        loop {
            let task = pending.borrow_and_update().clone();
            if let Some(task) = task
                && let Err(error) = self.execute(&task).await
            {
                let number = task
                    .order
                    .version
                    .as_ref()
                    .map_or(0, |version| version.number);
                tracing::warn!("version {number} is not serving yet: {error}; trying again");
                let _ = tokio::time::timeout(RETRY_INTERVAL, pending.changed()).await;
                continue;
            }
            tokio::select! {
                changed = pending.changed() => if changed.is_err() { return },
                () = self.wait_for_inputs() => {
                    if pending.borrow().is_none() {
                        self.serve_last_good().await;
                    }
                }
            }
        }
    }

    async fn execute(&self, task: &PendingOrder) -> Result<(), OrderError> {
        let order = &self.without_unavailable_engine(&task.order).await;
        let decision = decide(order, &self.state.lock());
        if decision != OrderAction::Ignore && order.id > self.state.lock().newest {
            // Persist the order's id first, so that no older order is accepted after a crash.
            self.store.set_newest_order(order.id)?;
            self.state.lock().newest = order.id;
        }
        let Some(version) = &order.version else {
            self.fleet_is_empty.send_replace(true);
            return Ok(());
        };
        match decision {
            OrderAction::Ignore => {
                let newest_order = self.state.lock().newest;
                tracing::warn!(
                    "ignoring an order of {}: already accepted one of {newest_order}",
                    order.id
                );
            }
            OrderAction::RecordOnly => {}
            OrderAction::RepeatRefusal => self.acknowledgements.send_modify(|_| {}),
            OrderAction::Acknowledge => self.acknowledge(),
            OrderAction::Renumber => {
                let _guard = ApplyInProgressGuard::begin(&self.work_seq);
                let rendered = self.state.lock().last_good.map(|good| good.rendered);
                self.save_last_good(order, version, rendered.unwrap_or(Digest([0; 32])))?;
            }
            OrderAction::Restart => self.restart_for(order, version).await?,
            OrderAction::Apply => self.apply(order, version, &task.manager, None).await?,
            OrderAction::ChangeEngine(to) => {
                self.apply(order, version, &task.manager, Some(to)).await?
            }
        }
        Ok(())
    }

    /// Removes the engine from the order if this node cannot run it, so that the version is still applied.
    async fn without_unavailable_engine(&self, order: &NodeOrder) -> NodeOrder {
        let mut order = order.clone();
        let Some(engine) = order.engine else {
            return order;
        };
        let reason = self
            .runtime
            .check_engine(engine)
            .await
            .err()
            .map(|it| it.text);
        let mut logged = self.engine_warning.lock();
        if let Some(reason) = &reason {
            order.engine = None;
            if logged.as_ref() != Some(reason) {
                tracing::warn!(
                    "the fleet runs on {engine}, but this node keeps its engine: {reason}"
                );
            }
        }
        *logged = reason;
        order
    }

    /// Downloads and serves a version, on `new_engine` if given and otherwise on the current one.
    async fn apply(
        &self,
        order: &NodeOrder,
        version: &DesiredVersion,
        manager: &NodeServiceClient<Channel>,
        new_engine: Option<EngineKind>,
    ) -> Result<(), OrderError> {
        let _guard = ApplyInProgressGuard::begin(&self.work_seq);
        let number = version.number;
        let document = self.fetch(manager.clone(), version).await?;
        self.bundles.fetch(manager, &document).await?;
        self.store.set_document(&version.digest, &document)?;
        self.clear_prepared(version);
        let bytes = document.len();
        tracing::info!(
            apply_step = ApplyStep::Received.as_str_name(),
            apply_version = number,
            "version {number} is received, {bytes} bytes"
        );
        let refusal = match self.check_and_serve(number, &document, new_engine).await {
            Ok(applied) => {
                if let Some(engine) = new_engine {
                    let mut state = self.state.lock();
                    state.engine = engine;
                    state.restarted = Some(order.restart_id());
                }
                let previous = self.state.lock().last_good.map(|good| good.digest);
                self.save_last_good(order, version, Digest(applied.rendered_digest))?;
                // Retain the previous document, so that a rollback does not wait for a slow link.
                if let Some(previous) = previous.filter(|digest| *digest != version.digest) {
                    self.store.prune_documents([version.digest, previous]);
                }
                tracing::info!(
                    apply_step = ApplyStep::Serving.as_str_name(),
                    "serving version {number}"
                );
                return Ok(());
            }
            Err(ApplyError::Refused(refusal)) => refusal.text,
            Err(error @ ApplyError::NotHealthy { .. }) => error.to_string(),
            Err(error @ ApplyError::Io { .. }) if new_engine.is_some() => error.to_string(),
            Err(error) => return Err(OrderError::Gateway(error)),
        };
        self.refuse(order, version, refusal);
        self.record_failure(number, &document);
        Ok(())
    }

    async fn check_and_serve(
        &self,
        number: u64,
        document: &Arc<Vec<u8>>,
        new_engine: Option<EngineKind>,
    ) -> Result<AppliedConfig, ApplyError> {
        let _guard = self.change_lock.lock().await;
        let resolved = self.resolve_next(document)?;
        let engine = new_engine.unwrap_or_else(|| self.runtime.kind().engine());
        self.require_enforcement(engine, &resolved).await?;
        self.runtime.check_files(engine, resolved.document())?;
        let applied = match new_engine {
            Some(engine) => {
                self.runtime
                    .change_engine(engine, resolved.document())
                    .await?
            }
            None => {
                self.runtime.check(resolved.document()).await?;
                tracing::info!(
                    apply_step = ApplyStep::Checked.as_str_name(),
                    "the gateway has checked version {number}"
                );
                self.runtime.apply(resolved.document()).await?
            }
        };
        self.runtime.sampler().set_version(number);
        let published = document.clone();
        let previous = self.served.lock().replace(ServedVersion {
            published,
            resolved,
        });
        // Keep the previous version's files, because its gateway may still be draining.
        let others = [previous.map(|it| it.published), self.prepared_document()];
        self.bundles
            .remove_unused_files(others.iter().flatten().chain([document]));
        Ok(applied)
    }

    /// Returns the served version in the form that was passed to the gateway.
    pub fn served_document(&self) -> Option<ResolvedVersion> {
        self.applied()?;
        self.served.lock().as_ref().map(|it| it.resolved.clone())
    }

    fn save_last_good(
        &self,
        order: &NodeOrder,
        version: &DesiredVersion,
        rendered: Digest,
    ) -> Result<(), StoreError> {
        let chosen = self.state.lock().last_good.and_then(|good| good.engine);
        let good = LastGoodVersion {
            epoch: order.id.epoch,
            generation: order.id.generation,
            number: version.number,
            digest: version.digest,
            body_sha256: version.body_sha256,
            rendered,
            engine: order.engine.or(chosen),
        };
        self.store.set_last_good(&good)?;
        {
            let mut state = self.state.lock();
            state.last_good = Some(good);
            state.serving = true;
        }
        self.acknowledge();
        Ok(())
    }

    fn acknowledge(&self) {
        let applied = self.applied();
        self.acknowledgements
            .send_replace(applied.map(|good| acknowledgement(&good)));
    }

    fn refuse(&self, order: &NodeOrder, version: &DesiredVersion, text: String) {
        tracing::error!(
            apply_step = ApplyStep::Refused.as_str_name(),
            "the gateway refuses version {}: {text}",
            version.number
        );
        self.state.lock().refused = Some(order.id);
        self.acknowledgements.send_replace(Some(Acknowledgement {
            epoch: order.id.epoch,
            generation: order.id.generation,
            number: version.number,
            digest: version.digest.0.to_vec().into(),
            rendered_digest: Default::default(),
            refusal: krakend_log::redact(&text).into_owned(),
        }));
    }
}

/// Marks an order as being worked on until the guard is dropped.
struct ApplyInProgressGuard<'a>(&'a AtomicU64);

impl<'a> ApplyInProgressGuard<'a> {
    fn begin(work_seq: &'a AtomicU64) -> Self {
        work_seq.fetch_add(1, Ordering::SeqCst);
        Self(work_seq)
    }
}

impl Drop for ApplyInProgressGuard<'_> {
    fn drop(&mut self) {
        self.0.fetch_add(1, Ordering::SeqCst);
    }
}

/// Builds the message that reports the served version to a manager.
pub fn acknowledgement(good: &LastGoodVersion) -> Acknowledgement {
    Acknowledgement {
        epoch: good.epoch,
        generation: good.generation,
        number: good.number,
        digest: good.digest.0.to_vec().into(),
        rendered_digest: good.rendered.0.to_vec().into(),
        refusal: String::new(),
    }
}
