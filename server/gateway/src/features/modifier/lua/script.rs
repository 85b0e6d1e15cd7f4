//! A configured script, with its pool of Lua VMs and the blocking threads on which they run.

use std::sync::Arc;

use tokio::runtime::Handle;
use tokio::sync::Semaphore;
use tokio::time::timeout_at;

use super::ScriptLoadError;
use super::concurrency::{MAX_RUNNING, ScriptSlotGuard};
use super::context::ScriptContext;
use super::errors::rejection;
use super::idle_vms::IdleVms;
use super::options::LuaScriptOptions;
use super::vm::{LuaVm, ScriptLayerKind};
use crate::base::holder::Holder;
use crate::upstream::client::{BackendCallError, RejectionError};

pub struct LuaScript {
    pub options: LuaScriptOptions,
    kind: ScriptLayerKind,
    idle: Arc<IdleVms>,
    slots: Arc<Semaphore>,
}

/// Whether a script runs before or after the next layer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ScriptPhase {
    Pre,
    Post,
}

/// A VM that is serving a request. It returns to the pool when dropped.
pub struct PooledLuaVm {
    script: Arc<LuaScript>,
    vm: Option<LuaVm>,
}

impl LuaScript {
    /// Loads and compiles the script. Fails if a file is missing or the code is not valid Lua.
    pub fn load(
        options: &serde_json::Value,
        kind: ScriptLayerKind,
    ) -> Result<Arc<Self>, ScriptLoadError> {
        let options = LuaScriptOptions::load(options)?;
        let idle = IdleVms::new();
        idle.put(LuaVm::new(&options, kind)?);
        Ok(Arc::new(LuaScript {
            options,
            kind,
            idle,
            slots: Arc::new(Semaphore::new(MAX_RUNNING)),
        }))
    }

    /// Runs one phase of the script on a blocking thread, at most until the request's deadline.
    pub async fn run(
        self: &Arc<Self>,
        vm: Option<PooledLuaVm>,
        context: ScriptContext,
        phase: ScriptPhase,
    ) -> Result<(PooledLuaVm, ScriptContext), BackendCallError> {
        let deadline = context.deadline;
        let permit = timeout_at(deadline, self.slots.clone().acquire_owned());
        let permit = permit.await.map_err(|_| BackendCallError::Timeout)?;
        let script = self.clone();
        let task = tokio::task::spawn_blocking(Holder::bind(move || {
            let _slot = permit.map(ScriptSlotGuard::new);
            let mut vm = match vm {
                Some(vm) => vm,
                None => script.acquire_vm()?,
            };
            let mut context = vm.run(context, phase)?;
            if phase == ScriptPhase::Post {
                context.finish()?;
            }
            Ok((vm, context))
        }));
        match timeout_at(deadline, task).await {
            Ok(Ok(result)) => result,
            Ok(Err(_)) => Err(aborted_error()),
            Err(_) => Err(BackendCallError::Timeout),
        }
    }

    fn acquire_vm(self: &Arc<Self>) -> Result<PooledLuaVm, BackendCallError> {
        let vm = match self.idle.take() {
            Some(vm) => vm,
            None => LuaVm::new(&self.options, self.kind)
                .map_err(|error| internal_error(error.to_string()))?,
        };
        Ok(PooledLuaVm {
            script: self.clone(),
            vm: Some(vm),
        })
    }
}

/// The error for a script whose thread returned no result.
pub fn aborted_error() -> BackendCallError {
    internal_error("the script was aborted".to_owned())
}

fn internal_error(reason: String) -> BackendCallError {
    let rejection = RejectionError::new(http::StatusCode::INTERNAL_SERVER_ERROR, reason);
    BackendCallError::Rejected(Box::new(rejection))
}

impl PooledLuaVm {
    fn run(
        &mut self,
        context: ScriptContext,
        phase: ScriptPhase,
    ) -> Result<ScriptContext, BackendCallError> {
        let options = &self.script.options;
        let mut context = Some(context);
        let Some(vm) = &mut self.vm else {
            return Err(internal_error("the script has no state".to_owned()));
        };
        let result = vm.with_context(&mut context, |vm| match phase {
            ScriptPhase::Pre => vm.run_pre(options),
            ScriptPhase::Post => vm.run_post(),
        });
        result.map_err(|(error, section)| {
            BackendCallError::Rejected(Box::new(rejection(&error, section, options)))
        })?;
        context.ok_or_else(aborted_error)
    }
}

impl Drop for PooledLuaVm {
    fn drop(&mut self) {
        let Some(mut vm) = self.vm.take() else { return };
        if !vm.recycle() {
            // Freeing a large VM takes too long for a thread that serves connections.
            if let Ok(runtime) = Handle::try_current() {
                runtime.spawn_blocking(move || drop(vm));
            }
            return;
        }
        self.script.idle.put(vm);
    }
}
