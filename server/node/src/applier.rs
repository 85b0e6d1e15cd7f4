//! Carries orders out, one at a time, whatever becomes of the session that brought them.

pub mod download;
mod prepare;

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use krakend_domain::Digest;
use krakend_proto::node::Acknowledgement;
use krakend_proto::node::node_service_client::NodeServiceClient;
use tokio::sync::watch;
use tonic::transport::Channel;

use crate::orders::{Decision, Order, Standing, Wanted, decide};
use crate::runtime::{Applied, ApplyError, EngineKind, Runtime};
use crate::store::{LastGood, Store, StoreError};
use prepare::Prepared;

const RETRY: Duration = Duration::from_secs(2);

/// An order and the manager that holds its document.
#[derive(Clone)]
struct Task {
    order: Order,
    manager: NodeServiceClient<Channel>,
}

/// See the module.
pub struct Applier {
    store: Arc<Store>,
    runtime: Arc<dyn Runtime>,
    standing: Mutex<Standing>,
    tasks: watch::Sender<Option<Task>>,
    answers: watch::Sender<Option<Acknowledgement>>,
    /// The document that serves, as it was downloaded.
    document: Mutex<Option<Arc<Vec<u8>>>>,
    prepared: Mutex<Option<Prepared>>,
    /// Grows when work on an order begins and when it ends: odd while it lasts.
    turn: AtomicU64,
    /// Why the engine of the newest order is not followed, as it was told.
    unfollowed: Mutex<Option<String>>,
}

/// A time in which one order serves and no other is being carried out. Two are equal when nothing came between them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Calm {
    /// Of the order.
    pub generation: u64,
    turn: u64,
}

/// Why an order was not carried out; it is tried again.
#[derive(Debug, thiserror::Error)]
enum Obstacle {
    #[error(transparent)]
    Store(#[from] StoreError),
    #[error(transparent)]
    Download(#[from] download::DownloadError),
    #[error(transparent)]
    Gateway(ApplyError),
}

impl Applier {
    pub fn new(store: Arc<Store>, runtime: Arc<dyn Runtime>) -> Result<Self, StoreError> {
        let standing = Standing {
            seen: store.seen()?,
            last_good: store.last_good()?,
            serving: false,
            refused: None,
            restarted: None,
            engine: runtime.kind().engine(),
        };
        Ok(Self {
            store,
            runtime,
            standing: Mutex::new(standing),
            tasks: watch::Sender::new(None),
            answers: watch::Sender::new(None),
            document: Mutex::new(None),
            prepared: Mutex::new(None),
            turn: AtomicU64::new(0),
            unfollowed: Mutex::new(None),
        })
    }

    /// Serves the last good version from disk, before any manager is asked. False: there is none that works.
    pub async fn serve_last_good(&self) -> bool {
        let Some(good) = self.standing().last_good else {
            return false;
        };
        let number = good.number;
        let Some(document) = self.store.document(&good.digest, &good.body_sha256) else {
            tracing::error!(
                "the stored document of version {number} is missing or damaged; a manager must send it again"
            );
            return false;
        };
        match self.runtime.apply(&document).await {
            Ok(applied) => {
                let mut standing = self.standing();
                self.serves(Arc::new(document));
                standing.serving = true;
                if let Some(good) = &mut standing.last_good {
                    good.rendered = Digest(applied.rendered_digest);
                }
                tracing::info!("serving version {number} from the local store");
                true
            }
            Err(error) => {
                tracing::error!("cannot start the last good version {number}: {error}");
                false
            }
        }
    }

    /// What serves now, when that came from a version.
    pub fn applied(&self) -> Option<LastGood> {
        let standing = self.standing();
        let mut good = standing.last_good.filter(|_| standing.serving)?;
        // It changes when a gateway that died came back on other ports.
        if let Some(rendered) = self.runtime.rendered_digest() {
            good.rendered = Digest(rendered);
        }
        Some(good)
    }

    /// `None` while no version serves, or an order is being carried out.
    pub fn calm(&self) -> Option<Calm> {
        let standing = self.standing();
        let turn = self.turn.load(Ordering::SeqCst);
        let is_calm = standing.serving && turn.is_multiple_of(2);
        let generation = standing.last_good.filter(|_| is_calm)?.generation;
        Some(Calm { generation, turn })
    }

    /// The newest answer, a refusal included.
    pub fn last_answer(&self) -> Option<Acknowledgement> {
        self.answers.borrow().clone()
    }

    /// Takes an order from an authenticated session; a newer one replaces one that waits.
    pub fn order(&self, order: Order, manager: NodeServiceClient<Channel>) {
        self.tasks.send_replace(Some(Task { order, manager }));
    }

    /// Drops an order that waits: the free version obeys none.
    pub fn forget_order(&self) {
        self.tasks.send_replace(None);
    }

    /// The newest order that was taken: epoch and generation.
    pub fn desired(&self) -> crate::store::Seen {
        self.standing().seen
    }

    /// What became of the orders.
    pub fn answers(&self) -> watch::Receiver<Option<Acknowledgement>> {
        self.answers.subscribe()
    }

    /// Works until it is dropped between two orders.
    pub async fn run(&self) {
        let mut tasks = self.tasks.subscribe();
        loop {
            let task = tasks.borrow_and_update().clone();
            if let Some(task) = task
                && let Err(obstacle) = self.carry_out(&task).await
            {
                let number = task
                    .order
                    .version
                    .as_ref()
                    .map_or(0, |wanted| wanted.number);
                tracing::warn!("version {number} is not serving yet: {obstacle}; trying again");
                let _ = tokio::time::timeout(RETRY, tasks.changed()).await;
                continue;
            }
            if tasks.changed().await.is_err() {
                return;
            }
        }
    }

    async fn carry_out(&self, task: &Task) -> Result<(), Obstacle> {
        let order = &self.as_far_as_followed(&task.order).await;
        let decision = decide(order, &self.standing());
        if decision != Decision::Ignore && order.at > self.standing().seen {
            // Before anything else: after a crash an older order must not win.
            self.store.set_seen(order.at)?;
            self.standing().seen = order.at;
        }
        let Some(wanted) = &order.version else {
            return Ok(());
        };
        match decision {
            Decision::Ignore => {
                let seen = self.standing().seen;
                tracing::warn!(
                    "ignoring an order of {}: already accepted one of {seen}",
                    order.at
                );
            }
            Decision::Note => {}
            Decision::RefuseAgain => self.answers.send_modify(|_| {}),
            Decision::Acknowledge => self.acknowledge(),
            Decision::Renumber => {
                let _working = Working::on(&self.turn);
                let rendered = self.standing().last_good.map(|good| good.rendered);
                self.keep(order, wanted, rendered.unwrap_or(Digest([0; 32])))?;
            }
            Decision::Restart => self.restart_for(order, wanted).await?,
            Decision::Apply => self.apply(order, wanted, &task.manager, None).await?,
            Decision::ChangeEngine(to) => {
                self.apply(order, wanted, &task.manager, Some(to)).await?
            }
        }
        Ok(())
    }

    /// Without an engine that this node cannot have: the version matters more.
    async fn as_far_as_followed(&self, order: &Order) -> Order {
        let mut order = order.clone();
        let Some(engine) = order.engine else {
            return order;
        };
        let reason = self.runtime.offers(engine).await.err().map(|it| it.text);
        let mut told = self
            .unfollowed
            .lock()
            .unwrap_or_else(PoisonError::into_inner);
        if let Some(reason) = &reason {
            order.engine = None;
            if told.as_ref() != Some(reason) {
                tracing::warn!(
                    "the fleet runs on {engine}, but this node keeps its engine: {reason}"
                );
            }
        }
        *told = reason;
        order
    }

    async fn restart_for(&self, order: &Order, wanted: &Wanted) -> Result<(), Obstacle> {
        let _working = Working::on(&self.turn);
        match self.restart().await {
            Ok(applied) => {
                tracing::info!("a rollout restarted the gateway");
                self.standing().restarted = Some(order.restart());
                self.keep(order, wanted, Digest(applied.rendered_digest))?;
            }
            Err(error @ ApplyError::Stopping) => return Err(Obstacle::Gateway(error)),
            Err(error) => self.refuse(order, wanted, format!("the restart failed: {error}")),
        }
        Ok(())
    }

    /// With the engine that runs, unless another one is named.
    async fn apply(
        &self,
        order: &Order,
        wanted: &Wanted,
        manager: &NodeServiceClient<Channel>,
        other: Option<EngineKind>,
    ) -> Result<(), Obstacle> {
        let _working = Working::on(&self.turn);
        let number = wanted.number;
        let document = self.fetch(manager.clone(), wanted).await?;
        self.store.set_document(&wanted.digest, &document)?;
        self.forget_prepared(wanted);
        // The dashboard shows these lines as steps (web/src/pure/steps.rs).
        let bytes = document.len();
        tracing::info!("version {number} is received, {bytes} bytes");
        let outcome = match other {
            Some(engine) => self.runtime.change_engine(engine, &document).await,
            None => self.check_and_serve(number, &document).await,
        };
        let refusal = match outcome {
            Ok(applied) => {
                self.serves(document);
                if let Some(engine) = other {
                    let mut standing = self.standing();
                    standing.engine = engine;
                    standing.restarted = Some(order.restart());
                }
                self.keep(order, wanted, Digest(applied.rendered_digest))?;
                self.store.forget_documents(&wanted.digest);
                tracing::info!("serving version {number}");
                return Ok(());
            }
            Err(ApplyError::Refused(refusal)) => refusal.text,
            Err(error @ ApplyError::NotHealthy { .. }) => error.to_string(),
            Err(error @ ApplyError::Io { .. }) if other.is_some() => error.to_string(),
            Err(error) => return Err(Obstacle::Gateway(error)),
        };
        self.refuse(order, wanted, refusal);
        Ok(())
    }

    async fn check_and_serve(&self, number: u64, document: &[u8]) -> Result<Applied, ApplyError> {
        self.runtime.check(document).await?;
        tracing::info!("the gateway has checked version {number}");
        self.runtime.apply(document).await
    }

    fn serves(&self, document: Arc<Vec<u8>>) {
        let mut kept = self.document.lock().unwrap_or_else(PoisonError::into_inner);
        *kept = Some(document);
    }

    /// The document of the version that serves, as it was published.
    pub fn served_document(&self) -> Option<Arc<Vec<u8>>> {
        let kept = self.document.lock().unwrap_or_else(PoisonError::into_inner);
        self.applied().and(kept.clone())
    }

    /// Starts the gateway anew from what it serves.
    ///
    /// # Errors
    /// The gateway before serves on.
    pub async fn restart(&self) -> Result<Applied, ApplyError> {
        // What it would be started from after the next reboot.
        if let Err(error) = self.restore_document() {
            tracing::error!("cannot rewrite the stored configuration: {error}");
        }
        self.runtime.restart().await
    }

    /// Writes the stored document of the version that serves anew, in case somebody else has changed it.
    fn restore_document(&self) -> Result<(), StoreError> {
        let kept = {
            let kept = self.document.lock().unwrap_or_else(PoisonError::into_inner);
            kept.clone()
        };
        match (self.applied(), kept) {
            (Some(good), Some(document)) => self.store.set_document(&good.digest, &document),
            _ => Ok(()),
        }
    }

    fn keep(&self, order: &Order, wanted: &Wanted, rendered: Digest) -> Result<(), StoreError> {
        let chosen = self.standing().last_good.and_then(|good| good.engine);
        let good = LastGood {
            epoch: order.at.epoch,
            generation: order.at.generation,
            number: wanted.number,
            digest: wanted.digest,
            body_sha256: wanted.body_sha256,
            rendered,
            engine: order.engine.or(chosen),
        };
        self.store.set_last_good(&good)?;
        {
            let mut standing = self.standing();
            standing.last_good = Some(good);
            standing.serving = true;
        }
        self.acknowledge();
        Ok(())
    }

    fn acknowledge(&self) {
        let applied = self.applied();
        self.answers
            .send_replace(applied.map(|good| acknowledgement(&good)));
    }

    fn refuse(&self, order: &Order, wanted: &Wanted, text: String) {
        tracing::error!("the gateway refuses version {}: {text}", wanted.number);
        self.standing().refused = Some(order.at);
        self.answers.send_replace(Some(Acknowledgement {
            epoch: order.at.epoch,
            generation: order.at.generation,
            number: wanted.number,
            digest: wanted.digest.0.to_vec().into(),
            rendered_digest: Default::default(),
            refusal: text,
        }));
    }

    fn standing(&self) -> MutexGuard<'_, Standing> {
        self.standing.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Work on an order, until it is dropped.
struct Working<'a>(&'a AtomicU64);

impl<'a> Working<'a> {
    fn on(turn: &'a AtomicU64) -> Self {
        turn.fetch_add(1, Ordering::SeqCst);
        Self(turn)
    }
}

impl Drop for Working<'_> {
    fn drop(&mut self) {
        self.0.fetch_add(1, Ordering::SeqCst);
    }
}

/// The words in which a manager hears what serves.
pub fn acknowledgement(good: &LastGood) -> Acknowledgement {
    Acknowledgement {
        epoch: good.epoch,
        generation: good.generation,
        number: good.number,
        digest: good.digest.0.to_vec().into(),
        rendered_digest: good.rendered.0.to_vec().into(),
        refusal: String::new(),
    }
}
