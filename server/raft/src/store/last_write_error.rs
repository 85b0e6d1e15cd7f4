//! Passes the errors of background writes to the task that raises alarms.

use parking_lot::Mutex;

/// The error of a failed background write, retained until a retry succeeds. Writers record it here instead of raising an alarm,
/// because some of them start before the alarms exist.
#[derive(Debug, Default)]
pub(crate) struct LastWriteError(Mutex<Option<String>>);

impl LastWriteError {
    pub(crate) fn set(&self, reason: String) {
        *self.0.lock() = Some(reason);
    }

    pub(crate) fn clear(&self) {
        *self.0.lock() = None;
    }

    pub(crate) fn reason(&self) -> Option<String> {
        self.0.lock().clone()
    }
}
