//! Lowers the scheduling priority of background threads.

use rustix::{process::setpriority_process, thread::gettid};

/// The nice value of the lowest scheduling priority.
const LOWEST_PRIORITY: i32 = 19;

/// Gives the current thread the lowest scheduling priority. Use it only for background work that no caller waits for, on a thread
/// that holds no lock while it works.
pub fn lower_thread_priority() {
    // On Linux each thread has its own priority, which is set through its thread id.
    if let Err(error) = setpriority_process(Some(gettid()), LOWEST_PRIORITY) {
        tracing::debug!(%error, "a background thread keeps its priority");
    }
}
