//! A script of a configuration: its states, and the threads on which they run.

use std::sync::{Arc, Mutex, PoisonError};

use tokio::sync::Semaphore;
use tokio::time::timeout_at;

use super::concurrency::{MAX_RUNNING, SlotGuard};
use super::failure::refusal;
use super::options::Options;
use super::run::Run;
use super::state::{Side, State};
use crate::engine::{CallError, Refusal};

/// States that wait for a request.
const MAX_IDLE: usize = 64;

pub struct Script {
    pub options: Options,
    side: Side,
    idle: Mutex<Vec<State>>,
    turns: Arc<Semaphore>,
}

/// When a script runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Moment {
    Before,
    After,
}

/// A state that serves a request. Goes back to the others when it is dropped.
pub struct Held {
    script: Arc<Script>,
    state: Option<State>,
}

impl Script {
    /// Fails with the reason where a file is missing, or the script is no Lua.
    pub fn read(options: &serde_json::Value, side: Side) -> Result<Arc<Self>, String> {
        let options = Options::read(options)?;
        let first = State::new(&options, side)?;
        Ok(Arc::new(Script {
            options,
            side,
            idle: Mutex::new(vec![first]),
            turns: Arc::new(Semaphore::new(MAX_RUNNING)),
        }))
    }

    /// Runs on a thread that may be blocked, until the exchange's time is up.
    pub async fn run(
        self: &Arc<Self>,
        held: Option<Held>,
        run: Run,
        moment: Moment,
    ) -> Result<(Held, Run), CallError> {
        let deadline = run.deadline;
        let turn = timeout_at(deadline, self.turns.clone().acquire_owned());
        let turn = turn.await.map_err(|_| CallError::Timeout)?;
        let script = self.clone();
        let work = tokio::task::spawn_blocking(move || {
            let _slot = turn.map(SlotGuard::new);
            let mut held = match held {
                Some(held) => held,
                None => script.hold()?,
            };
            let run = held.run(run, moment)?;
            Ok((held, run))
        });
        match timeout_at(deadline, work).await {
            Ok(Ok(done)) => done,
            Ok(Err(_)) => Err(lost()),
            Err(_) => Err(CallError::Timeout),
        }
    }

    fn hold(self: &Arc<Self>) -> Result<Held, CallError> {
        let idle = self.idle.lock();
        let idle = idle.unwrap_or_else(PoisonError::into_inner).pop();
        let state = match idle {
            Some(state) => state,
            None => State::new(&self.options, self.side).map_err(broken)?,
        };
        Ok(Held {
            script: self.clone(),
            state: Some(state),
        })
    }
}

/// The script's thread gave nothing back.
pub fn lost() -> CallError {
    broken("the script was aborted".to_owned())
}

fn broken(why: String) -> CallError {
    let refusal = Refusal::new(http::StatusCode::INTERNAL_SERVER_ERROR, why);
    CallError::Refused(Box::new(refusal))
}

impl Held {
    fn run(&mut self, run: Run, moment: Moment) -> Result<Run, CallError> {
        let options = &self.script.options;
        let mut run = Some(run);
        let Some(state) = &mut self.state else {
            return Err(broken("the script has no state".to_owned()));
        };
        let done = state.with(&mut run, |state| match moment {
            Moment::Before => state.begin(options),
            Moment::After => state.end(),
        });
        done.map_err(|(error, part)| CallError::Refused(Box::new(refusal(&error, part, options))))?;
        run.ok_or_else(lost)
    }
}

impl Drop for Held {
    fn drop(&mut self) {
        let idle = self.script.idle.lock();
        let mut idle = idle.unwrap_or_else(PoisonError::into_inner);
        if let Some(mut state) = self.state.take()
            && state.forget()
            && idle.len() < MAX_IDLE
        {
            idle.push(state);
        }
    }
}
