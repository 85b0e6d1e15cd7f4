//! Carries orders out, one at a time, whatever becomes of the session that brought them.

pub mod download;
mod local;
mod prepare;
mod retry;

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use krakend_domain::Digest;
use krakend_proto::node::Acknowledgement;
use krakend_proto::node::node_service_client::NodeServiceClient;
use tokio::sync::watch;
use tonic::transport::Channel;

use crate::bundles::{Bundles, Ready};
use crate::conceal;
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
    bundles: Bundles,
    served: Mutex<Option<Served>>,
    /// So that an operator's restart does not put back what an order has just replaced.
    changing: tokio::sync::Mutex<()>,
    prepared: Mutex<Option<Prepared>>,
    /// Grows when work on an order begins and when it ends: odd while it lasts.
    turn: AtomicU64,
    /// Becomes true when a manager says that the fleet has no version.
    fleet_is_empty: watch::Sender<bool>,
    /// Why the engine of the newest order is not followed, as it was told.
    unfollowed: Mutex<Option<String>>,
    incomplete: Mutex<Option<retry::Incomplete>>,
}

/// The document that serves.
#[derive(Clone)]
struct Served {
    published: Arc<Vec<u8>>,
    ready: Ready,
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
    pub fn new(
        store: Arc<Store>,
        runtime: Arc<dyn Runtime>,
        bundles: Bundles,
    ) -> Result<Self, StoreError> {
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
            bundles,
            served: Mutex::new(None),
            changing: tokio::sync::Mutex::new(()),
            prepared: Mutex::new(None),
            turn: AtomicU64::new(0),
            fleet_is_empty: watch::Sender::new(false),
            unfollowed: Mutex::new(None),
            incomplete: Mutex::new(None),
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
        let published = Arc::new(document);
        let serving = async {
            let ready = self.bundles.ready(&published)?;
            Ok::<_, ApplyError>((self.runtime.apply(ready.document()).await?, ready))
        };
        match serving.await {
            Ok((applied, ready)) => {
                let mut standing = self.standing();
                *self.served() = Some(Served { published, ready });
                standing.serving = true;
                if let Some(good) = &mut standing.last_good {
                    good.rendered = Digest(applied.rendered_digest);
                }
                tracing::info!("serving version {number} from the local store");
                true
            }
            Err(error) => {
                tracing::error!("cannot start the last good version {number}: {error}");
                self.note_failure(number, &published);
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
        good.rendered = Digest(conceal::digest(&good.rendered.0));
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
            tokio::select! {
                changed = tasks.changed() => if changed.is_err() { return },
                () = self.inputs_arrived() => {
                    if tasks.borrow().is_none() {
                        self.serve_last_good().await;
                    }
                }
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
            self.fleet_is_empty.send_replace(true);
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
        self.bundles.fetch(manager, &document).await?;
        self.store.set_document(&wanted.digest, &document)?;
        self.forget_prepared(wanted);
        // The dashboard shows these lines as steps (web/src/pure/steps.rs).
        let bytes = document.len();
        tracing::info!("version {number} is received, {bytes} bytes");
        let refusal = match self.check_and_serve(number, &document, other).await {
            Ok(applied) => {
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
        self.note_failure(number, &document);
        Ok(())
    }

    async fn check_and_serve(
        &self,
        number: u64,
        document: &Arc<Vec<u8>>,
        other: Option<EngineKind>,
    ) -> Result<Applied, ApplyError> {
        let _alone = self.changing.lock().await;
        let ready = self.bundles.ready(document)?;
        let engine = other.unwrap_or_else(|| self.runtime.kind().engine());
        self.runtime.check_files(engine, ready.document())?;
        let applied = match other {
            Some(engine) => self.runtime.change_engine(engine, ready.document()).await?,
            None => {
                self.runtime.check(ready.document()).await?;
                tracing::info!("the gateway has checked version {number}");
                self.runtime.apply(ready.document()).await?
            }
        };
        let published = document.clone();
        let before = self.served().replace(Served { published, ready });
        // The gateway before may still be ending its requests.
        let others = [before.map(|it| it.published), self.prepared_document()];
        self.bundles.tidy(others.iter().flatten().chain([document]));
        Ok(applied)
    }

    fn served(&self) -> MutexGuard<'_, Option<Served>> {
        self.served.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The version that serves, as its gateway got it.
    pub fn served_document(&self) -> Option<Ready> {
        self.applied()?;
        self.served().as_ref().map(|it| it.ready.clone())
    }

    /// Starts the gateway anew from what it serves, with variables and secrets as they are at this moment.
    ///
    /// # Errors
    /// The gateway before serves on.
    pub async fn restart(&self) -> Result<Applied, ApplyError> {
        let _alone = self.changing.lock().await;
        let served = self.served().clone();
        let Some((
            good,
            Served {
                published,
                ready: before,
            },
        )) = self.applied().zip(served)
        else {
            return self.runtime.restart().await;
        };
        // What it would be started from after the next reboot; somebody else may have changed it.
        if let Err(error) = self.store.set_document(&good.digest, &published) {
            tracing::error!("cannot rewrite the stored configuration: {error}");
        }
        let ready = self.bundles.ready(&published)?;
        if ready.document() == before.document() {
            return self.runtime.restart().await;
        }
        let applied = self.runtime.apply(ready.document()).await?;
        *self.served() = Some(Served { published, ready });
        Ok(applied)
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
            refusal: krakend_log::redact(&text).into_owned(),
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
