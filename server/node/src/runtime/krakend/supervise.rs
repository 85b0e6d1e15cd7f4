//! Keeps the wanted configuration served: switches, drains, restarts.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::{Duration, Instant};

use tokio::sync::Mutex;
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;

use super::Document;
use super::launch::Launcher;
use super::live::Live;
use super::relay::Relays;
use super::shared::Shared;
use crate::runtime::{Applied, ApplyError};

/// Pause before the second restart in a row; doubles up to the longest.
const FIRST_PAUSE: Duration = Duration::from_millis(100);
const LONGEST_PAUSE: Duration = Duration::from_secs(10);
/// A gateway that lived so long starts over with a first, immediate restart.
const STABLE_AFTER: Duration = Duration::from_secs(30);
/// Longer than a sample, so that reading the counters usually spares an idle gateway the health check and its log line.
const CHECK_INTERVAL: Duration = Duration::from_secs(11);
const RECHECK_INTERVAL: Duration = Duration::from_secs(1);
/// An overloaded gateway still responds to something in this time.
const HUNG_AFTER_CHECKS: u32 = 8;
/// With two, a rollback need not wait for the process before the bad version. Each further one would cost its memory.
const MAX_DRAINING: usize = 2;
/// The endpoints' timeouts end requests earlier, except for streams.
const MAX_DRAIN_TIME: Duration = Duration::from_secs(3_600);

/// See the module.
pub(crate) struct Supervisor {
    pub(crate) shared: Arc<Shared>,
    pub(crate) launcher: Launcher,
    pub(crate) relays: Relays,
    drain_timeout: Duration,
    stop_timeout: Duration,
    /// One change at a time: apply, restart or stop.
    wanted: Mutex<Wanted>,
    /// Ends a launch that a stop would have to wait for.
    stopping: CancellationToken,
    restarts: AtomicU32,
    failures_in_a_row: AtomicU32,
}

#[derive(Default)]
struct Wanted {
    source: Option<Arc<Vec<u8>>>,
    /// The oldest first.
    draining: VecDeque<DrainingGateway>,
    stopped: bool,
}

/// A replaced gateway that finishes its requests.
struct DrainingGateway {
    task: JoinHandle<()>,
    /// Ends it as soon as it has had the drain timeout.
    evict: CancellationToken,
}

impl DrainingGateway {
    async fn evict(self) {
        self.evict.cancel();
        if let Err(error) = self.task.await {
            tracing::error!(target: "gateway", %error, "retiring a gateway failed");
        }
    }
}

impl Supervisor {
    pub(crate) fn new(
        shared: Arc<Shared>,
        launcher: Launcher,
        drain_timeout: Duration,
        stop_timeout: Duration,
    ) -> Arc<Self> {
        Arc::new(Self {
            shared,
            relays: Relays::new(launcher.abandon.clone()),
            launcher,
            drain_timeout,
            stop_timeout,
            wanted: Mutex::default(),
            stopping: CancellationToken::new(),
            restarts: AtomicU32::new(0),
            failures_in_a_row: AtomicU32::new(0),
        })
    }

    /// KrakenD's own check, then what the front door needs.
    pub(crate) async fn check(&self, source: &[u8]) -> Result<Document, ApplyError> {
        let binary = self.launcher.installed().await?;
        binary.check_source(source, &self.launcher.work_dir).await?;
        Ok(Document::parse(source)?)
    }

    /// `ready` is called once nothing can fail any more, before the first request gets to the configuration.
    pub(crate) async fn apply(
        self: &Arc<Self>,
        source: &[u8],
        ready: impl FnOnce() + Send,
    ) -> Result<Applied, ApplyError> {
        let document = self.check(source).await?;
        let mut wanted = self.wanted.lock().await;
        if wanted.stopped {
            return Err(ApplyError::Stopping);
        }
        if let (Some(live), Some(same)) = (self.shared.current(), &wanted.source)
            && same.as_slice() == source
            && !live.process.has_exited()
        {
            ready();
            return Ok(Applied {
                rendered_digest: live.digest,
            });
        }
        self.replace(&mut wanted, Arc::new(source.to_vec()), &document, ready)
            .await
    }

    /// Another process for the configuration that is served.
    pub(crate) async fn renew(self: &Arc<Self>) -> Result<Applied, ApplyError> {
        let mut wanted = self.wanted.lock().await;
        if wanted.stopped {
            return Err(ApplyError::Stopping);
        }
        let source = wanted.source.clone().ok_or(ApplyError::NoConfiguration)?;
        let document = Document::parse(&source)?;
        self.replace(&mut wanted, source, &document, || ()).await
    }

    async fn replace(
        self: &Arc<Self>,
        wanted: &mut Wanted,
        source: Arc<Vec<u8>>,
        document: &Document,
        ready: impl FnOnce() + Send,
    ) -> Result<Applied, ApplyError> {
        wanted.draining.retain(|it| !it.task.is_finished());
        while wanted.draining.len() >= MAX_DRAINING
            && let Some(oldest) = wanted.draining.pop_front()
        {
            tracing::info!(target: "gateway", "the new gateway waits for the oldest one to end");
            oldest.evict().await;
        }
        let live = self.launch(&source, document).await?;
        let handed = match self.relays.hand_over(&live.listeners).await {
            Ok(handed) => handed,
            Err(error) => {
                live.process.kill().await;
                return Err(ApplyError::NotHealthy {
                    reason: format!("did not accept the revoked tokens: {error}"),
                    last_lines: live.process.last_lines.without_trace(),
                });
            }
        };
        ready();
        wanted.source = Some(source);
        self.failures_in_a_row.store(0, Ordering::Relaxed);
        let rendered_digest = live.digest;
        let old = self.install(Arc::clone(&live));
        self.relays.follow(&live).await;
        drop(handed);
        wanted
            .draining
            .extend(old.map(|old| self.start_draining(old)));
        Ok(Applied { rendered_digest })
    }

    /// Serves nothing until the next `apply`, after new requests go elsewhere. The gateway drains and ends.
    pub(crate) async fn give_way(self: &Arc<Self>) {
        let mut wanted = self.wanted.lock().await;
        wanted.source = None;
        // A gateway that died may have been started again, with its listeners.
        self.relays.close().await;
        self.shared.compare(None);
        let Some(live) = self.shared.current() else {
            return;
        };
        self.shared.remove(&live);
        wanted.draining.push_back(self.start_draining(live));
    }

    /// Ends the serving gateway, after the front door has closed.
    pub(crate) async fn stop(self: &Arc<Self>) {
        self.stopping.cancel();
        let mut wanted = self.wanted.lock().await;
        wanted.stopped = true;
        let draining = std::mem::take(&mut wanted.draining);
        drop(wanted);
        if let Some(live) = self.shared.current() {
            // Connections that outlived the grace time are cut off now.
            live.retire();
            live.collect_settled(&self.shared.statistics).await;
            live.process.stop(self.stop_timeout).await;
            self.shared.remove(&live);
        }
        for gateway in draining {
            gateway.evict().await;
        }
    }

    /// How often a gateway that died was started again.
    pub(crate) fn restarts(&self) -> u32 {
        self.restarts.load(Ordering::Relaxed)
    }

    async fn launch(&self, source: &[u8], document: &Document) -> Result<Arc<Live>, ApplyError> {
        tokio::select! {
            launched = self.launcher.launch(source, document) => launched,
            () = self.stopping.cancelled() => Err(ApplyError::Stopping),
        }
    }

    /// Makes `live` the one that serves and watches over it.
    fn install(self: &Arc<Self>, live: Arc<Live>) -> Option<Arc<Live>> {
        tracing::info!(target: "gateway", pid = live.process.pid, port = live.port, "a gateway took over");
        let old = self.shared.switch(Arc::clone(&live));
        tokio::spawn(Arc::clone(self).watch(live, Instant::now()));
        old
    }

    fn start_draining(self: &Arc<Self>, old: Arc<Live>) -> DrainingGateway {
        let evict = CancellationToken::new();
        let task = tokio::spawn(Arc::clone(self).retire(old, evict.clone()));
        DrainingGateway { task, evict }
    }

    /// Lets `old` finish its requests, reads its last counters, ends it.
    async fn retire(self: Arc<Self>, old: Arc<Live>, evict: CancellationToken) {
        old.retire();
        tracing::info!(target: "gateway", pid = old.process.pid, "the old gateway drains");
        let limit = async {
            tokio::time::sleep(self.drain_timeout).await;
            let _ = tokio::time::timeout(MAX_DRAIN_TIME, evict.cancelled()).await;
        };
        tokio::select! {
            () = old.drained() => {}
            () = limit => {
                tracing::warn!(target: "gateway", pid = old.process.pid, "requests of the old configuration are cut off after the drain limit");
            }
        }
        old.collect_settled(&self.shared.statistics).await;
        old.process.stop(self.stop_timeout).await;
        tracing::info!(target: "gateway", pid = old.process.pid, "the old gateway has stopped");
    }

    async fn watch(self: Arc<Self>, live: Arc<Live>, since: Instant) {
        let status = tokio::select! {
            status = live.process.exit() => status,
            () = until_hung(&live) => {
                tracing::error!(target: "gateway", pid = live.process.pid, "the gateway no longer responds, not even to health checks; killing it");
                live.process.kill().await;
                live.process.exit().await
            }
        };
        if live.is_retired() || self.launcher.abandon.is_cancelled() || !self.shared.remove(&live) {
            return;
        }
        if since.elapsed() >= STABLE_AFTER {
            self.failures_in_a_row.store(0, Ordering::Relaxed);
        }
        let how = status.map_or_else(|| "in an unknown way".to_owned(), |s| s.to_string());
        tracing::error!(target: "gateway", pid = live.process.pid, how, "the gateway died; starting it again");
        // Boxed: watching and restarting call each other.
        let restart: std::pin::Pin<Box<dyn Future<Output = ()> + Send>> = Box::pin(self.restart());
        restart.await;
    }

    async fn restart(self: Arc<Self>) {
        loop {
            let failures = self.failures_in_a_row.fetch_add(1, Ordering::Relaxed);
            tokio::select! {
                () = tokio::time::sleep(pause_after(failures)) => {}
                () = self.launcher.abandon.cancelled() => return,
            }
            let wanted = self.wanted.lock().await;
            let source = match (&wanted.source, self.shared.current()) {
                (Some(source), None) if !wanted.stopped => Arc::clone(source),
                _ => return,
            };
            let launched = match Document::parse(&source) {
                Ok(document) => self.launch(&source, &document).await,
                Err(refusal) => Err(refusal.into()),
            };
            match launched {
                Ok(live) => {
                    let handed = self.relays.hand_over(&live.listeners).await;
                    if let Err(error) = &handed {
                        // Better than no gateway at all.
                        tracing::error!(target: "gateway", %error, "the new gateway does not know which tokens are revoked");
                    }
                    self.restarts.fetch_add(1, Ordering::Relaxed);
                    self.install(Arc::clone(&live));
                    self.relays.follow(&live).await;
                    return;
                }
                Err(error) => {
                    tracing::error!(target: "gateway", %error, "cannot restart the gateway")
                }
            }
        }
    }
}

/// Checks are counted instead of time, so that a pause of the whole machine kills nothing.
async fn until_hung(live: &Live) {
    let mut failures = 0;
    while failures < HUNG_AFTER_CHECKS {
        let interval = if failures == 0 {
            CHECK_INTERVAL
        } else {
            RECHECK_INTERVAL
        };
        tokio::time::sleep(interval).await;
        let is_fine = live.is_retired() || live.is_responsive().await;
        failures = if is_fine { 0 } else { failures + 1 };
    }
}

fn pause_after(failures: u32) -> Duration {
    match failures {
        0 => Duration::ZERO,
        n => LONGEST_PAUSE.min(FIRST_PAUSE * 2u32.pow((n - 1).min(10))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pauses_grow_to_a_limit() {
        assert_eq!(pause_after(0), Duration::ZERO);
        assert_eq!(pause_after(1), FIRST_PAUSE);
        assert_eq!(pause_after(3), FIRST_PAUSE * 4);
        assert_eq!(pause_after(u32::MAX), LONGEST_PAUSE);
    }
}
