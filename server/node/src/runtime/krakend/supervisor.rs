//! Keeps a KrakenD process serving the desired configuration: switches to new processes, drains old ones, and restarts after
//! crashes.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::{Duration, Instant};

use krakend_proto::node::ApplyStep;
use tokio::sync::Mutex;
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;

use super::KrakendDocument;
use super::instance::KrakendInstance;
use super::launch::KrakendLauncher;
use super::proxy_state::FrontProxyState;
use super::relay::ListenerRelays;
use crate::runtime::{AppliedConfig, ApplyError};

/// The delay before the second consecutive restart. It doubles up to `MAX_BACKOFF`.
const INITIAL_BACKOFF: Duration = Duration::from_millis(100);
const MAX_BACKOFF: Duration = Duration::from_secs(10);
/// After a process has run this long, the backoff is reset and its next restart is immediate.
const STABLE_AFTER: Duration = Duration::from_secs(30);
/// The interval between liveness checks. It is longer than the sample period, so that a metrics scrape usually spares an idle
/// gateway the health check and its log line.
const CHECK_INTERVAL: Duration = Duration::from_secs(11);
const RECHECK_INTERVAL: Duration = Duration::from_secs(1);
/// A gateway counts as hung after this many failed checks. One that is merely overloaded still sends some response in that time.
const HUNG_AFTER_CHECKS: u32 = 8;
/// How many replaced processes may drain at once. With two, a rollback need not wait for the process that preceded the bad
/// version. Each further one would cost more memory.
const MAX_DRAINING: usize = 2;
/// The upper bound on draining. Only streams reach it, because the endpoints' timeouts end other requests earlier.
const MAX_DRAIN_TIME: Duration = Duration::from_secs(3_600);

/// Manages the life cycle of KrakenD processes.
pub(crate) struct KrakendSupervisor {
    pub(crate) proxy: Arc<FrontProxyState>,
    pub(crate) launcher: KrakendLauncher,
    pub(crate) relays: ListenerRelays,
    drain_timeout: Duration,
    stop_timeout: Duration,
    /// This lock serializes apply, restart and stop.
    state: Mutex<SupervisorState>,
    /// Cancels a running launch, so that a stop need not wait for it.
    stopping: CancellationToken,
    restarts: AtomicU32,
    consecutive_failures: AtomicU32,
}

#[derive(Default)]
struct SupervisorState {
    source: Option<Arc<Vec<u8>>>,
    /// The replaced processes that are still draining, oldest first.
    draining: VecDeque<DrainingGateway>,
    stopped: bool,
}

/// A replaced gateway that finishes its requests.
struct DrainingGateway {
    task: JoinHandle<()>,
    /// Cancelling this token stops the process as soon as its drain timeout has elapsed.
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

impl KrakendSupervisor {
    pub(crate) fn new(
        proxy: Arc<FrontProxyState>,
        launcher: KrakendLauncher,
        drain_timeout: Duration,
        stop_timeout: Duration,
    ) -> Arc<Self> {
        Arc::new(Self {
            proxy,
            relays: ListenerRelays::new(launcher.cancel.clone()),
            launcher,
            drain_timeout,
            stop_timeout,
            state: Mutex::default(),
            stopping: CancellationToken::new(),
            restarts: AtomicU32::new(0),
            consecutive_failures: AtomicU32::new(0),
        })
    }

    /// Runs KrakenD's own check, then parses the document for the front proxy.
    pub(crate) async fn check(&self, source: &[u8]) -> Result<KrakendDocument, ApplyError> {
        let binary = self.launcher.installed_binary().await?;
        binary.check_source(source, &self.launcher.work_dir).await?;
        let document = KrakendDocument::parse(source)?;
        document.refuse_ignored_protections()?;
        Ok(document)
    }

    /// Applies the configuration. `on_ready` is called after the last step that can fail, and before the first request reaches
    /// the new configuration.
    pub(crate) async fn apply(
        self: &Arc<Self>,
        source: &[u8],
        on_ready: impl FnOnce() + Send,
    ) -> Result<AppliedConfig, ApplyError> {
        let document = self.check(source).await?;
        let mut state = self.state.lock().await;
        if state.stopped {
            return Err(ApplyError::Stopping);
        }
        if let (Some(instance), Some(current_source)) = (self.proxy.current(), &state.source)
            && current_source.as_slice() == source
            && !instance.process.has_exited()
        {
            on_ready();
            return Ok(AppliedConfig {
                rendered_digest: instance.digest,
            });
        }
        self.replace(&mut state, Arc::new(source.to_vec()), &document, on_ready)
            .await
    }

    /// Replaces the serving process with a new one that has the same configuration.
    pub(crate) async fn restart_gracefully(self: &Arc<Self>) -> Result<AppliedConfig, ApplyError> {
        let mut state = self.state.lock().await;
        if state.stopped {
            return Err(ApplyError::Stopping);
        }
        let source = state.source.clone().ok_or(ApplyError::NoConfiguration)?;
        let document = KrakendDocument::parse(&source)?;
        self.replace(&mut state, source, &document, || ()).await
    }

    async fn replace(
        self: &Arc<Self>,
        state: &mut SupervisorState,
        source: Arc<Vec<u8>>,
        document: &KrakendDocument,
        on_ready: impl FnOnce() + Send,
    ) -> Result<AppliedConfig, ApplyError> {
        state.draining.retain(|it| !it.task.is_finished());
        while state.draining.len() >= MAX_DRAINING
            && let Some(oldest) = state.draining.pop_front()
        {
            tracing::info!(target: "gateway", "the new gateway waits for the oldest one to end");
            oldest.evict().await;
        }
        let instance = self.launch(&source, document).await?;
        let handover = match self.relays.replay_revocations(&instance.listeners).await {
            Ok(handover) => handover,
            Err(error) => {
                instance.process.kill().await;
                return Err(ApplyError::NotHealthy {
                    reason: format!("did not accept the revoked tokens: {error}"),
                    last_lines: instance.process.output.without_trace(),
                });
            }
        };
        on_ready();
        state.source = Some(source);
        self.consecutive_failures.store(0, Ordering::Relaxed);
        let rendered_digest = instance.digest;
        let old = self.install(Arc::clone(&instance));
        self.relays.retarget(&instance).await;
        drop(handover);
        state
            .draining
            .extend(old.map(|old| self.start_draining(old)));
        Ok(AppliedConfig { rendered_digest })
    }

    /// Drains and stops the process, and serves nothing until the next `apply`. Call this once new requests go to the other
    /// engine.
    pub(crate) async fn deactivate(self: &Arc<Self>) {
        let mut state = self.state.lock().await;
        state.source = None;
        // Close the relays again, because a restart after a crash may have reopened them.
        self.relays.close().await;
        self.proxy.set_comparison(None);
        let Some(instance) = self.proxy.current() else {
            return;
        };
        self.proxy.remove(&instance);
        state.draining.push_back(self.start_draining(instance));
    }

    /// Stops the serving and the draining processes. Call this after the front proxy has closed.
    pub(crate) async fn stop(self: &Arc<Self>) {
        self.stopping.cancel();
        let mut state = self.state.lock().await;
        state.stopped = true;
        let draining = std::mem::take(&mut state.draining);
        drop(state);
        if let Some(instance) = self.proxy.current() {
            // Connections that outlived the grace time are cut off now.
            instance.retire();
            instance.collect_settled(&self.proxy.statistics).await;
            instance.process.stop(self.stop_timeout).await;
            self.proxy.remove(&instance);
        }
        for gateway in draining {
            gateway.evict().await;
        }
    }

    /// Returns how many times a crashed gateway was restarted.
    pub(crate) fn restarts(&self) -> u32 {
        self.restarts.load(Ordering::Relaxed)
    }

    async fn launch(
        &self,
        source: &[u8],
        document: &KrakendDocument,
    ) -> Result<Arc<KrakendInstance>, ApplyError> {
        tokio::select! {
            launched = self.launcher.launch(source, document) => launched,
            () = self.stopping.cancelled() => Err(ApplyError::Stopping),
        }
    }

    /// Makes `instance` the serving one and starts monitoring it. Returns the previous instance.
    fn install(self: &Arc<Self>, instance: Arc<KrakendInstance>) -> Option<Arc<KrakendInstance>> {
        tracing::info!(target: "gateway", pid = instance.process.pid, port = instance.port, apply_step = ApplyStep::TookOver.as_str_name(), "a gateway took over");
        let old = self.proxy.switch(Arc::clone(&instance));
        tokio::spawn(Arc::clone(self).watch(instance, Instant::now()));
        old
    }

    fn start_draining(self: &Arc<Self>, old: Arc<KrakendInstance>) -> DrainingGateway {
        let evict = CancellationToken::new();
        let task = tokio::spawn(Arc::clone(self).retire(old, evict.clone()));
        DrainingGateway { task, evict }
    }

    /// Lets `old` finish its requests, collects its final counters, and stops it.
    async fn retire(self: Arc<Self>, old: Arc<KrakendInstance>, evict: CancellationToken) {
        old.retire();
        tracing::info!(target: "gateway", pid = old.process.pid, apply_step = ApplyStep::Draining.as_str_name(), "the old gateway drains");
        let deadline = async {
            tokio::time::sleep(self.drain_timeout).await;
            let _ = tokio::time::timeout(MAX_DRAIN_TIME, evict.cancelled()).await;
        };
        tokio::select! {
            () = old.wait_until_drained() => {}
            () = deadline => {
                tracing::warn!(target: "gateway", pid = old.process.pid, "requests of the old configuration are cut off after the drain limit");
            }
        }
        old.collect_settled(&self.proxy.statistics).await;
        old.process.stop(self.stop_timeout).await;
        tracing::info!(target: "gateway", pid = old.process.pid, apply_step = ApplyStep::Drained.as_str_name(), "the old gateway has stopped");
    }

    async fn watch(self: Arc<Self>, instance: Arc<KrakendInstance>, since: Instant) {
        let status = tokio::select! {
            status = instance.process.wait() => status,
            () = wait_until_hung(&instance) => {
                tracing::error!(target: "gateway", pid = instance.process.pid, "the gateway no longer responds, not even to health checks; killing it");
                instance.process.kill().await;
                instance.process.wait().await
            }
        };
        if instance.is_retired()
            || self.launcher.cancel.is_cancelled()
            || !self.proxy.remove(&instance)
        {
            return;
        }
        if since.elapsed() >= STABLE_AFTER {
            self.consecutive_failures.store(0, Ordering::Relaxed);
        }
        let exit_status = status.map_or_else(|| "in an unknown way".to_owned(), |s| s.to_string());
        tracing::error!(target: "gateway", pid = instance.process.pid, how = exit_status, "the gateway died; starting it again");
        // The future is boxed because `watch` and `restart_after_crash` are mutually recursive.
        let restart: std::pin::Pin<Box<dyn Future<Output = ()> + Send>> =
            Box::pin(self.restart_after_crash());
        restart.await;
    }

    async fn restart_after_crash(self: Arc<Self>) {
        loop {
            let failures = self.consecutive_failures.fetch_add(1, Ordering::Relaxed);
            tokio::select! {
                () = tokio::time::sleep(restart_backoff(failures)) => {}
                () = self.launcher.cancel.cancelled() => return,
            }
            let state = self.state.lock().await;
            let source = match (&state.source, self.proxy.current()) {
                (Some(source), None) if !state.stopped => Arc::clone(source),
                _ => return,
            };
            let launched = match KrakendDocument::parse(&source) {
                Ok(document) => self.launch(&source, &document).await,
                Err(refusal) => Err(refusal.into()),
            };
            match launched {
                Ok(instance) => {
                    let handover = self.relays.replay_revocations(&instance.listeners).await;
                    if let Err(error) = &handover {
                        // Continue anyway, because a gateway without the revocations is better than no gateway.
                        tracing::error!(target: "gateway", %error, "the new gateway does not know which tokens are revoked");
                    }
                    self.restarts.fetch_add(1, Ordering::Relaxed);
                    self.install(Arc::clone(&instance));
                    self.relays.retarget(&instance).await;
                    return;
                }
                Err(error) => {
                    tracing::error!(target: "gateway", %error, "cannot restart the gateway")
                }
            }
        }
    }
}

/// Returns once the process is unresponsive. It counts failed checks instead of time, so that a pause of the whole machine is not
/// mistaken for a hang.
async fn wait_until_hung(instance: &KrakendInstance) {
    let mut failures = 0;
    while failures < HUNG_AFTER_CHECKS {
        let interval = if failures == 0 {
            CHECK_INTERVAL
        } else {
            RECHECK_INTERVAL
        };
        tokio::time::sleep(interval).await;
        let is_fine = instance.is_retired() || instance.is_responsive().await;
        failures = if is_fine { 0 } else { failures + 1 };
    }
}

fn restart_backoff(failures: u32) -> Duration {
    match failures {
        0 => Duration::ZERO,
        n => MAX_BACKOFF.min(INITIAL_BACKOFF * 2u32.pow((n - 1).min(10))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pauses_grow_to_a_limit() {
        assert_eq!(restart_backoff(0), Duration::ZERO);
        assert_eq!(restart_backoff(1), INITIAL_BACKOFF);
        assert_eq!(restart_backoff(3), INITIAL_BACKOFF * 4);
        assert_eq!(restart_backoff(u32::MAX), MAX_BACKOFF);
    }
}
