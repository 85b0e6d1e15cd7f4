//! Operator actions on this node, such as draining, restarting the gateway and reading logs. Also reports drift, which is an
//! outside change to the gateway's file.

mod agent_check;
mod drain;
mod drift;
pub mod request_samples;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use krakend_bundle::krakend::{RenderError, SelfContainedTemplate};
use krakend_proto::node::question::Question as OperationRequest;
use krakend_proto::node::{Answer, Drain, FileState, LogLine, Question};
use tokio::sync::{Semaphore, watch};

use crate::access::NodeAccess;
use crate::applier::OrderApplier;
use crate::disk::{self, DiskMutex};
use crate::local_config::LocalConfigFile;
use crate::runtime::GatewayRuntime;
use crate::store::{NodeStore, StoreError};

pub use agent_check::serve_agent_checks;
use drain::DrainSwitch;

/// How many operator requests are handled concurrently.
const MAX_CONCURRENT_REQUESTS: usize = 4;
/// The maximum number of log lines in one response, which must fit into a 4 MiB message.
const MAX_LOG_LINES: usize = 2_000;
const MAX_DOCUMENT_BYTES: usize = 3 * 1024 * 1024;
/// How often the gateway's file is checked for drift.
const DRIFT_CHECK_INTERVAL: Duration = Duration::from_secs(5);
/// A node without its access list gives up on the managers after this long without one. It covers a
/// seed that does not respond, and an election.
const MANAGER_CONTACT_TIMEOUT: Duration = Duration::from_secs(10);

/// Executes the operator requests that a manager forwards to this node, and watches for drift.
pub struct NodeOperations {
    runtime: Arc<dyn GatewayRuntime>,
    applier: Arc<OrderApplier>,
    store: Arc<NodeStore>,
    /// The node's local configuration file, if it has one.
    local: Option<Arc<LocalConfigFile>>,
    drain: DrainSwitch,
    /// Once set, no manager can put the node back into traffic.
    is_stopping: AtomicBool,
    /// Locked while the gateway's readiness is updated, so that no stale update wins.
    awaits_access_list: DiskMutex<bool>,
    file: watch::Sender<FileState>,
    permits: Semaphore,
}

impl NodeOperations {
    /// Restores the persisted drain state, so that a drained node stays drained after a restart, even before it reaches a
    /// manager.
    pub fn open(
        store: &Arc<NodeStore>,
        runtime: Arc<dyn GatewayRuntime>,
        applier: Arc<OrderApplier>,
        local: Option<Arc<LocalConfigFile>>,
    ) -> Result<Self, StoreError> {
        let drain = DrainSwitch::open(store.clone())?;
        runtime.set_draining(drain.is_draining());
        Ok(Self {
            runtime,
            applier,
            store: store.clone(),
            local,
            drain,
            is_stopping: AtomicBool::new(false),
            awaits_access_list: DiskMutex::new(false),
            file: watch::Sender::new(FileState::default()),
            permits: Semaphore::new(MAX_CONCURRENT_REQUESTS),
        })
    }

    /// Applies a drain command from an authenticated session, unless a newer one was already applied.
    pub fn apply_drain(&self, command: &Drain) {
        match self.drain.apply(command) {
            Ok(Some(true)) => tracing::info!(
                "an operator drained this node: its health path answers 503, but requests are still served"
            ),
            Ok(Some(false)) => tracing::info!("this node takes traffic again"),
            Ok(None) => {}
            // The command still takes effect, but only until the next restart.
            Err(error) => tracing::error!("cannot save this node's drain state: {error}"),
        }
        self.update_readiness();
    }

    /// Keeps the node out of traffic until it has its access list again, because it would accept
    /// revoked tokens. Without a manager it becomes ready anyway, because traffic comes first.
    pub fn await_access_list(self: &Arc<Self>, access: Arc<NodeAccess>) {
        tracing::warn!(
            "the API keys and revocations are lost: not ready until a manager has sent them"
        );
        *self.awaits_access_list.lock() = true;
        self.update_readiness();
        let operations = self.clone();
        tokio::spawn(async move {
            if !access.wait_for_list(MANAGER_CONTACT_TIMEOUT).await {
                tracing::error!(
                    "no manager responds: ready without the fleet's API keys and revocations"
                );
            }
            *operations.awaits_access_list.lock() = false;
            operations.update_readiness();
        });
    }

    fn update_readiness(&self) {
        let awaits_access_list = self.awaits_access_list.lock();
        self.runtime
            .set_draining(*awaits_access_list || self.drain.is_draining() || self.is_stopping());
    }

    /// Reports not ready and asks clients to reconnect, for the rest of this run.
    pub fn drain_for_shutdown(&self) {
        self.is_stopping.store(true, Ordering::SeqCst);
        self.runtime.set_draining(true);
    }

    pub fn is_stopping(&self) -> bool {
        self.is_stopping.load(Ordering::SeqCst)
    }

    /// Subscribes to the drift state of the gateway's file.
    pub fn file_state(&self) -> watch::Receiver<FileState> {
        self.file.subscribe()
    }

    /// Periodically checks the gateway's file for drift, until the future is dropped.
    pub async fn watch_files(&self) {
        let mut ticks = tokio::time::interval(DRIFT_CHECK_INTERVAL);
        ticks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        let mut detector = drift::DriftDetector::default();
        loop {
            ticks.tick().await;
            let state = disk::run_blocking(|| {
                detector.check(self.runtime.as_ref(), &self.applier, &self.store)
            });
            self.file.send_if_modified(|current| {
                let changed = *current != state;
                if changed {
                    if state.drifted {
                        tracing::warn!("{}: {}", state.reason, state.file);
                    } else {
                        tracing::info!("the gateway's file is restored");
                    }
                    *current = state;
                }
                changed
            });
        }
    }

    /// Executes an operator's request and returns the reply.
    pub async fn reply(&self, request: Question) -> Answer {
        let mut reply = Answer {
            id: request.id,
            ..Answer::default()
        };
        let Ok(_permit) = self.permits.try_acquire() else {
            reply.problem =
                format!("the node is already handling {MAX_CONCURRENT_REQUESTS} such requests");
            return reply;
        };
        match request.question {
            Some(OperationRequest::Restart(_)) => {
                let started = Instant::now();
                match self.applier.restart().await {
                    Ok(_) => tracing::info!("an operator restarted the gateway"),
                    Err(error) => reply.problem = error.to_string(),
                }
                reply.took_ms = started.elapsed().as_millis() as u64;
            }
            Some(OperationRequest::ReadLog(params)) => {
                // A log cursor that is not from this process means that the caller has read none of its lines.
                let after =
                    (!params.after.is_empty()).then(|| params.after.parse().unwrap_or_default());
                let page = krakend_log::read(after, (params.lines as usize).min(MAX_LOG_LINES));
                reply.lines = page.lines.into_iter().map(wire_line).collect();
                reply.log_place = page.cursor.to_string();
                reply.missed_lines = page.missed;
            }
            Some(OperationRequest::SearchRequests(params)) => {
                match request_samples::search(self.runtime.sampler(), &params.query) {
                    Ok(result) => reply.request_samples = result.into(),
                    Err(error) => reply.problem = format!("the query is unreadable: {error}"),
                }
            }
            Some(OperationRequest::ReadLogLevel(_)) => reply.level = krakend_log::level(),
            Some(OperationRequest::SetLogLevel(params)) => {
                match krakend_log::set_level(&params.level) {
                    Ok(level) => {
                        tracing::info!("an operator set the log level to {level}");
                        reply.level = level;
                    }
                    Err(error) => reply.problem = error.to_string(),
                }
            }
            Some(OperationRequest::ReadDocument(_)) => {
                match disk::run_blocking(|| self.unpublished_document()) {
                    Ok(document) => reply.document = document.into(),
                    Err(problem) => reply.problem = problem,
                }
            }
            Some(OperationRequest::Render(params)) => match self.render(&params.template).await {
                Ok(text) => reply.document = text.into(),
                Err(RenderError::Rejected(reason)) => reply.refusal = reason,
                Err(RenderError::NotRun(reason)) => reply.problem = reason.to_string(),
            },
            // The session handles these requests, because they download from its manager.
            Some(
                OperationRequest::CheckDocument(_)
                | OperationRequest::Prepare(_)
                | OperationRequest::TryDocument(_),
            )
            | None => {
                reply.problem = format!(
                    "this node's version ({}) does not support that request: upgrade it",
                    env!("CARGO_PKG_VERSION")
                );
            }
        }
        reply.problem = krakend_log::redact(&reply.problem).into_owned();
        reply
    }

    async fn render(&self, template: &[u8]) -> Result<String, RenderError> {
        let program = self.runtime.krakend_binary();
        let program = program.ok_or_else(|| std::io::Error::other("it runs no KrakenD"))?;
        let template = serde_json::from_slice::<SelfContainedTemplate>(template)
            .map_err(std::io::Error::other)?;
        match disk::run_blocking(|| template.render(&program))? {
            text if text.len() > MAX_DOCUMENT_BYTES => Err(RenderError::Rejected(format!(
                "the result has over {MAX_DOCUMENT_BYTES} bytes: install KrakenD where you publish"
            ))),
            text => Ok(text),
        }
    }

    /// Returns the configuration that exists only on this node: a drifted file, or the local configuration.
    fn unpublished_document(&self) -> Result<Vec<u8>, String> {
        let state = drift::DriftDetector::default().check(
            self.runtime.as_ref(),
            &self.applier,
            &self.store,
        );
        let document = match (self.applier.applied(), state.drifted) {
            (_, true) => {
                let content = std::fs::read(&state.file)
                    .map_err(|error| format!("{}: {error}", state.reason))?;
                match self.applier.served_document() {
                    // The embedded engine's file is the published version, whose references are not filled in.
                    Some(_) if self.runtime.krakend_binary().is_none() => content,
                    Some(resolved) => {
                        let source = self
                            .runtime
                            .recover_source(content, Some(resolved.source()));
                        let source = source.map_err(|error| error.to_string())?;
                        resolved
                            .restore(source)
                            .map_err(|error| error.to_string())?
                    }
                    None => self.local_document(Some(content))?,
                }
            }
            (Some(good), false) => {
                return Err(format!(
                    "nothing differs: the node's file is version {} as it was published",
                    good.number
                ));
            }
            (None, false) => self.local_document(None)?,
        };
        match document.len() {
            bytes if bytes > MAX_DOCUMENT_BYTES => Err(format!(
                "the file has {bytes} bytes, over the session's limit of {MAX_DOCUMENT_BYTES}: publish it from the machine with `config publish`"
            )),
            _ => Ok(document),
        }
    }

    /// Returns the local configuration without the secrets from the environment. If the gateway's file was `edited`, those edits
    /// are merged in.
    fn local_document(&self, edited: Option<Vec<u8>>) -> Result<Vec<u8>, String> {
        let local = self.local.as_ref().and_then(|file| file.current());
        let local = local.ok_or("the node has no configuration")?;
        let source = local.publishable.clone().ok_or(
            "the node's configuration is a template, and its rendering holds this machine's values: publish the directory with `config publish DIR`",
        )?;
        let Some(edited) = edited else {
            return Ok(source);
        };
        let merged = self.runtime.recover_source(edited, Some(&source));
        let merged = merged.map_err(|error| error.to_string())?;
        match &local.substitutions {
            Some(substitutions) => substitutions.restore(&merged).map_err(|it| it.to_string()),
            None => Ok(merged),
        }
    }
}

fn wire_line(line: krakend_log::BufferedLogLine) -> LogLine {
    let step = krakend_proto::node::ApplyStep::from_str_name(&line.apply_tag.step);
    LogLine {
        time_ms: line.time_ms,
        level: line.level.into(),
        source: line.source.into(),
        message: line.message,
        apply_step: step.unwrap_or_default().into(),
        apply_version: line.apply_tag.version,
    }
}
