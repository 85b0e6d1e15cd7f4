//! What operators want of this node: that it takes no new traffic, that its gateway starts anew, its newest log lines; and
//! what they must hear of: a gateway's file that somebody else has changed.

mod agent;
mod drain;
mod file;

use std::sync::{Arc, PoisonError, RwLock};
use std::time::{Duration, Instant};

use krakend_bundle::template::{RenderError, Template};
use krakend_proto::node::question::Question as Asked;
use krakend_proto::node::{Answer, Drain, FileState, LogLine, Question};
use tokio::sync::{Semaphore, watch};

use crate::applier::Applier;
use crate::bundles::Ready;
use crate::disk;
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
    local: RwLock<Option<Vec<u8>>>,
    drain: DrainSwitch,
    file: watch::Sender<FileState>,
    places: Semaphore,
}

impl Desk {
    /// A node that was drained before its restart is so again, before any manager is asked.
    pub fn open(
        store: &Arc<Store>,
        runtime: Arc<dyn Runtime>,
        applier: Arc<Applier>,
        local: Option<Vec<u8>>,
    ) -> Result<Self, StoreError> {
        let drain = DrainSwitch::open(store.clone())?;
        runtime.set_draining(drain.is_draining());
        Ok(Self {
            runtime,
            applier,
            store: store.clone(),
            local: RwLock::new(local),
            drain,
            file: watch::Sender::new(FileState::default()),
            places: Semaphore::new(MAX_QUESTIONS),
        })
    }

    /// The machine's own configuration has changed.
    pub fn set_local(&self, document: Vec<u8>) {
        *self.local.write().unwrap_or_else(PoisonError::into_inner) = Some(document);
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
        self.runtime.set_draining(self.drain.is_draining());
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
                answer.log_place = part.place.to_string();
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
                Err(RenderError::Refused(why)) => answer.refusal = why,
                Err(RenderError::NotRun(why)) => answer.problem = why,
            },
            // The session answers these: it has the manager to download from.
            Some(Asked::CheckDocument(_) | Asked::Prepare(_)) | None => {
                answer.problem = format!(
                    "this node's version ({}) does not support that request: upgrade it",
                    env!("CARGO_PKG_VERSION")
                );
            }
        }
        answer.problem = krakend_log::hidden(&answer.problem).into_owned();
        answer
    }

    async fn render(&self, template: &[u8]) -> Result<String, RenderError> {
        let program = self.runtime.krakend_program();
        let program = program.ok_or_else(|| RenderError::NotRun("it runs no KrakenD".into()))?;
        let template = serde_json::from_slice::<Template>(template);
        let template = template.map_err(|error| RenderError::NotRun(error.to_string()))?;
        match template.render(&program).await? {
            text if text.len() > MAX_DOCUMENT => Err(RenderError::Refused(format!(
                "the result has over {MAX_DOCUMENT} bytes: install KrakenD where you publish"
            ))),
            text => Ok(text),
        }
    }

    /// What this node has and its fleet has not.
    fn unpublished(&self) -> Result<Vec<u8>, String> {
        let state = file::Looked::default().look(self.runtime.as_ref(), &self.applier, &self.store);
        let local = self.local.read().unwrap_or_else(PoisonError::into_inner);
        let document = match (self.applier.applied(), state.drifted) {
            (_, true) => {
                let found = std::fs::read(&state.file)
                    .map_err(|error| format!("{}: {error}", state.reason))?;
                let served = self.applier.served_document();
                let source = served.as_ref().map(Ready::document).or(local.as_deref());
                let found = self.runtime.source_of(found, source)?;
                match served {
                    // The embedded engine's file is the version, with its references.
                    Some(Ready::Bundle(resolved)) if self.runtime.krakend_program().is_some() => {
                        resolved.put_back(&found)?
                    }
                    _ => found,
                }
            }
            (Some(good), false) => {
                return Err(format!(
                    "nothing differs: the node's file is version {} as it was published",
                    good.number
                ));
            }
            (None, false) => local.clone().ok_or("the node has no configuration")?,
        };
        match document.len() {
            bytes if bytes > MAX_DOCUMENT => Err(format!(
                "the file has {bytes} bytes, over the session's limit of {MAX_DOCUMENT}: publish it from the machine with `config publish`"
            )),
            _ => Ok(document),
        }
    }
}

fn wire_line(line: krakend_log::Line) -> LogLine {
    LogLine {
        time_ms: line.time_ms,
        level: line.level.into(),
        source: line.source.into(),
        message: line.message,
    }
}
