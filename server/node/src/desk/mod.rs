//! What operators want of this node: that it takes no new traffic, that its gateway starts anew, its newest log lines; and
//! what they must hear of: a gateway's file that somebody else has changed.

mod agent;
mod drain;
mod file;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use krakend_bundle::krakend::{RenderError, SelfContainedTemplate};
use krakend_proto::node::question::Question as Asked;
use krakend_proto::node::{Answer, Drain, FileState, LogLine, Question};
use tokio::sync::{Semaphore, watch};

use crate::applier::Applier;
use crate::disk;
use crate::local_config::LocalFile;
use crate::runtime::Runtime;
use crate::store::{Store, StoreError};

pub use agent::answer_agent_checks;
use drain::DrainSwitch;

/// Questions at a time.
const MAX_QUESTIONS: usize = 4;
/// Lines of one answer, and all their text together: a message holds 4 MiB.
const MAX_LINES: usize = 2_000;
const MAX_DOCUMENT: usize = 3 * 1024 * 1024;
/// How often the gateway's file is looked at.
const LOOK_EVERY: Duration = Duration::from_secs(5);

/// See the module.
pub struct Desk {
    runtime: Arc<dyn Runtime>,
    applier: Arc<Applier>,
    store: Arc<Store>,
    /// The configuration that the machine came with.
    local: Option<Arc<LocalFile>>,
    drain: DrainSwitch,
    /// Once set, no manager can put the node back into traffic.
    is_stopping: AtomicBool,
    file: watch::Sender<FileState>,
    places: Semaphore,
}

impl Desk {
    /// A node that was drained before its restart is so again, before any manager is asked.
    pub fn open(
        store: &Arc<Store>,
        runtime: Arc<dyn Runtime>,
        applier: Arc<Applier>,
        local: Option<Arc<LocalFile>>,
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
            file: watch::Sender::new(FileState::default()),
            places: Semaphore::new(MAX_QUESTIONS),
        })
    }

    /// Takes the word of an authenticated session, unless a newer one was taken.
    pub fn obey(&self, word: &Drain) {
        match self.drain.obey(word) {
            Ok(Some(true)) => tracing::info!(
                "an operator drained this node: its health path answers 503, but requests are still served"
            ),
            Ok(Some(false)) => tracing::info!("this node takes traffic again"),
            Ok(None) => {}
            // It holds all the same, until the next start.
            Err(error) => tracing::error!("cannot save this node's drain state: {error}"),
        }
        self.runtime
            .set_draining(self.drain.is_draining() || self.is_stopping());
    }

    /// Reports not ready and asks clients to reconnect, for the rest of this run.
    pub fn drain_for_shutdown(&self) {
        self.is_stopping.store(true, Ordering::SeqCst);
        self.runtime.set_draining(true);
    }

    pub fn is_stopping(&self) -> bool {
        self.is_stopping.load(Ordering::SeqCst)
    }

    /// Whether the gateway's file is what was written.
    pub fn file_state(&self) -> watch::Receiver<FileState> {
        self.file.subscribe()
    }

    /// Looks at the gateway's file now and then, until it is dropped.
    pub async fn watch_files(&self) {
        let mut ticks = tokio::time::interval(LOOK_EVERY);
        ticks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        let mut looked = file::Looked::default();
        loop {
            ticks.tick().await;
            let state =
                disk::aside(|| looked.look(self.runtime.as_ref(), &self.applier, &self.store));
            self.file.send_if_modified(|told| {
                let changed = *told != state;
                if changed {
                    if state.drifted {
                        tracing::warn!("{}: {}", state.reason, state.file);
                    } else {
                        tracing::info!("the gateway's file is restored");
                    }
                    *told = state;
                }
                changed
            });
        }
    }

    /// Does what is asked, and says what came of it.
    pub async fn answer(&self, question: Question) -> Answer {
        let mut answer = Answer {
            id: question.id,
            ..Answer::default()
        };
        let Ok(_place) = self.places.try_acquire() else {
            answer.problem = format!("the node is already handling {MAX_QUESTIONS} such requests");
            return answer;
        };
        match question.question {
            Some(Asked::Restart(_)) => {
                let began = Instant::now();
                match self.applier.restart().await {
                    Ok(_) => tracing::info!("an operator restarted the gateway"),
                    Err(error) => answer.problem = error.to_string(),
                }
                answer.took_ms = began.elapsed().as_millis() as u64;
            }
            Some(Asked::ReadLog(asked)) => {
                // Who comes with another program's place has read nothing here.
                let after =
                    (!asked.after.is_empty()).then(|| asked.after.parse().unwrap_or_default());
                let part = krakend_log::read(after, (asked.lines as usize).min(MAX_LINES));
                answer.lines = part.lines.into_iter().map(wire_line).collect();
                answer.log_place = part.cursor.to_string();
                answer.missed_lines = part.missed;
            }
            Some(Asked::ReadLogLevel(_)) => answer.level = krakend_log::level(),
            Some(Asked::SetLogLevel(asked)) => match krakend_log::set_level(&asked.level) {
                Ok(level) => {
                    tracing::info!("an operator set the log level to {level}");
                    answer.level = level;
                }
                Err(error) => answer.problem = error.to_string(),
            },
            Some(Asked::ReadDocument(_)) => match disk::aside(|| self.unpublished()) {
                Ok(document) => answer.document = document.into(),
                Err(problem) => answer.problem = problem,
            },
            Some(Asked::Render(asked)) => match self.render(&asked.template).await {
                Ok(text) => answer.document = text.into(),
                Err(RenderError::Rejected(why)) => answer.refusal = why,
                Err(RenderError::NotRun(why)) => answer.problem = why.to_string(),
            },
            // The session answers these: it has the manager to download from.
            Some(Asked::CheckDocument(_) | Asked::Prepare(_)) | None => {
                answer.problem = format!(
                    "this node's version ({}) does not support that request: upgrade it",
                    env!("CARGO_PKG_VERSION")
                );
            }
        }
        answer.problem = krakend_log::redact(&answer.problem).into_owned();
        answer
    }

    async fn render(&self, template: &[u8]) -> Result<String, RenderError> {
        let program = self.runtime.krakend_program();
        let program = program.ok_or_else(|| std::io::Error::other("it runs no KrakenD"))?;
        let template = serde_json::from_slice::<SelfContainedTemplate>(template)
            .map_err(std::io::Error::other)?;
        match disk::aside(|| template.render(&program))? {
            text if text.len() > MAX_DOCUMENT => Err(RenderError::Rejected(format!(
                "the result has over {MAX_DOCUMENT} bytes: install KrakenD where you publish"
            ))),
            text => Ok(text),
        }
    }

    /// What this node has and its fleet has not.
    fn unpublished(&self) -> Result<Vec<u8>, String> {
        let state = file::Looked::default().look(self.runtime.as_ref(), &self.applier, &self.store);
        let document = match (self.applier.applied(), state.drifted) {
            (_, true) => {
                let found = std::fs::read(&state.file)
                    .map_err(|error| format!("{}: {error}", state.reason))?;
                match self.applier.served_document() {
                    // The embedded engine's file is the version, with its references.
                    Some(_) if self.runtime.krakend_program().is_none() => found,
                    Some(ready) => {
                        ready.restore(self.runtime.source_of(found, Some(ready.source()))?)?
                    }
                    None => self.local_document(Some(found))?,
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
            bytes if bytes > MAX_DOCUMENT => Err(format!(
                "the file has {bytes} bytes, over the session's limit of {MAX_DOCUMENT}: publish it from the machine with `config publish`"
            )),
            _ => Ok(document),
        }
    }

    /// The machine's own configuration without the secrets of its environment, and with the edits in the gateway's file `edited`.
    fn local_document(&self, edited: Option<Vec<u8>>) -> Result<Vec<u8>, String> {
        let local = self.local.as_ref().and_then(|file| file.current());
        let local = local.ok_or("the node has no configuration")?;
        let source = local.publishable.clone().ok_or(
            "the node's configuration is a template, and its rendering holds this machine's values: publish the directory with `config publish DIR`",
        )?;
        let Some(edited) = edited else {
            return Ok(source);
        };
        let merged = self.runtime.source_of(edited, Some(&source))?;
        match &local.substitutions {
            Some(substitutions) => substitutions.restore(&merged).map_err(|it| it.to_string()),
            None => Ok(merged),
        }
    }
}

fn wire_line(line: krakend_log::BufferedLogLine) -> LogLine {
    LogLine {
        time_ms: line.time_ms,
        level: line.level.into(),
        source: line.source.into(),
        message: line.message,
    }
}
