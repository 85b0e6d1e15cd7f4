//! Passes the errors of background writes to the task that raises alarms.

use std::sync::{Mutex, MutexGuard, PoisonError};

/// The error of a failed background write, retained until a retry succeeds. Writers record it here instead of raising an alarm,
/// because some of them start before the alarms exist.
#[derive(Debug, Default)]
pub(crate) struct LastWriteError(Mutex<Option<String>>);

impl LastWriteError {
    pub(crate) fn set(&self, reason: String) {
        *self.lock() = Some(reason);
    }

    pub(crate) fn clear(&self) {
        *self.lock() = None;
    }

    pub(crate) fn reason(&self) -> Option<String> {
        self.lock().clone()
    }

    fn lock(&self) -> MutexGuard<'_, Option<String>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
