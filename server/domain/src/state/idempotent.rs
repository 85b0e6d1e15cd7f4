//! Applies a command at most once per idempotency key, so that retrying after a timeout is safe.

use std::sync::Arc;

use super::ApplyTransaction;
use crate::{Command, CommandError, CommandOutput, Digest, IdempotencyRecord};

impl ApplyTransaction<'_> {
    pub(super) fn apply_idempotent(
        &mut self,
        key: &str,
        request: &Digest,
        command: &Command,
    ) -> Result<CommandOutput, CommandError> {
        if let Some(first) = self.state.idempotency.get(key) {
            let is_expired =
                self.now.saturating_sub(first.at_ms) >= IdempotencyRecord::RETENTION_MS;
            if !is_expired && first.request != *request {
                return Err(CommandError::IdempotencyKeyReused { index: first.index });
            }
            if !is_expired {
                return Ok(CommandOutput::Replayed {
                    index: first.index,
                    result: Box::new(first.result.clone()),
                });
            }
        }
        // `Idempotent` wrappers do not nest: an inner wrapper is ignored, and its command runs directly.
        let caller_key = key
            .split_once(':')
            .map_or(key, |(_, caller_key)| caller_key);
        self.idempotency_key = Some(caller_key.into());
        let result = match command {
            Command::Idempotent { command, .. } => self.run(command),
            command => self.run(command),
        };
        if result
            .as_ref()
            .is_err_and(CommandError::is_stale_composition)
        {
            return result;
        }
        let record = IdempotencyRecord {
            request: *request,
            index: self.index,
            at_ms: self.now,
            result: result.clone(),
        };
        if let Some(old) = self.state.idempotency.insert(key.into(), Arc::new(record)) {
            self.state.idempotency_age.remove(&(old.at_ms, old.index));
        }
        let age = (self.now, self.index);
        self.state.idempotency_age.insert(age, key.into());
        self.prune_idempotency_keys();
        result
    }
}
