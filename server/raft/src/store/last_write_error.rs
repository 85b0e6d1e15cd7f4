use std::sync::{Mutex, MutexGuard, PoisonError};

/// Why something is not on disk that will be written again, for as long as that is so. Whoever writes only notes it here:
/// some of them begin before there are alarms.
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
