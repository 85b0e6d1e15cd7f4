//! Bounds the memory that a manager uses besides its state: the work of concurrent requests, and the allocator's freed pages.

use std::time::Duration;

use krakend_allocator::PurgeMode;
use krakend_domain::PROCESS_BYTES;
use tokio::{sync::Semaphore, task::JoinError};

use crate::document::LARGE_DOCUMENT_BYTES;

const MIB: u64 = 1024 * 1024;
/// A queue runs one job at a time for each multiple of this in the memory limit. A job can take tens of megabytes.
const MEMORY_BYTES_PER_JOB: u64 = 512 * MIB;
const MAX_CONCURRENT_JOBS: u64 = 16;
/// Freed pages are returned at once while the process uses more than its limit divided by this.
const PRESSURE_DIVISOR: u64 = 3;
const RELEASE_INTERVAL: Duration = Duration::from_secs(1);
/// The memory of a parsed JSON document for each comma, object and array, including the spare capacity of maps and vectors.
const PARSED_BYTES_PER_ELEMENT: u64 = 170;
/// A diff holds up to four parsed documents, in the half of the memory that the state's budget leaves.
const MEMORY_PER_PARSED_DOCUMENT: u64 = 8;

/// Statistics queries have their own queue, so that a rollback never waits for dashboards.
pub static STATISTICS_QUEUE: WorkQueue = WorkQueue::new();
/// Checks and comparisons of documents, and scans of the state.
pub static GENERAL_QUEUE: WorkQueue = WorkQueue::new();
/// The handbook needs no token, so its readers get one core and delay no operator.
pub static HANDBOOK_QUEUE: WorkQueue = WorkQueue::new();

/// Runs a limited number of jobs at a time on the blocking pool, in the order of their arrival.
pub struct WorkQueue {
    permits: Semaphore,
}

impl WorkQueue {
    const fn new() -> Self {
        Self {
            permits: Semaphore::const_new(1),
        }
    }

    /// # Errors
    /// The job panics, or the manager is shutting down.
    pub async fn run<T: Send + 'static>(
        &'static self,
        job: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, JoinError> {
        let permit = self.permits.acquire().await;
        // The job owns the permit, because it continues if its request is cancelled.
        let running = tokio::task::spawn_blocking(move || {
            let _permit = permit;
            job()
        });
        running.await
    }
}

/// Sizes the queues, and then returns freed memory to the kernel for as long as the process runs. The allocator does not do that
/// by itself on an idle thread.
pub async fn manage(limit_bytes: u64) {
    let jobs = (limit_bytes / MEMORY_BYTES_PER_JOB).clamp(1, MAX_CONCURRENT_JOBS);
    for queue in [&STATISTICS_QUEUE, &GENERAL_QUEUE] {
        queue.permits.add_permits(jobs as usize - 1);
    }
    loop {
        let resident_bytes = krakend_allocator::resident_bytes().unwrap_or(0);
        // Pages that were freed with a delay are purged only in that mode.
        krakend_allocator::set_purge_mode(PurgeMode::Delayed);
        krakend_allocator::release_unused_memory();
        if resident_bytes > limit_bytes / PRESSURE_DIVISOR {
            krakend_allocator::set_purge_mode(PurgeMode::Immediate);
        }
        tokio::time::sleep(RELEASE_INTERVAL).await;
    }
}

/// Whether a manager with this memory limit can check and compare the document.
pub fn fits_document(limit_bytes: u64, text: &[u8]) -> bool {
    text.len() < LARGE_DOCUMENT_BYTES || required_for_document(text) <= limit_bytes
}

/// Estimates the memory limit that a manager needs for this JSON document, without parsing it.
pub fn required_for_document(text: &[u8]) -> u64 {
    let mut elements = 0;
    let mut is_in_string = false;
    let mut bytes = text.iter();
    while let Some(byte) = bytes.next() {
        match byte {
            b'\\' => {
                bytes.next();
            }
            b'"' => is_in_string = !is_in_string,
            b',' | b'{' | b'[' if !is_in_string => elements += 1,
            _ => {}
        }
    }
    let parsed_bytes = elements * PARSED_BYTES_PER_ELEMENT + text.len() as u64;
    PROCESS_BYTES + parsed_bytes * MEMORY_PER_PARSED_DOCUMENT
}

#[cfg(test)]
mod tests {
    use tokio::sync::oneshot;

    use super::*;

    #[test]
    fn many_values_need_more_memory_than_a_string_of_the_same_size() {
        let values = format!("[{}0]", r#"{"a":["b"]},"#.repeat(100_000));
        assert!(required_for_document(values.as_bytes()) > 512 * MIB);
        let string = serde_json::to_vec(&format!("\"{values}")).unwrap();
        assert!(required_for_document(&string) < 256 * MIB);
    }

    #[tokio::test]
    async fn the_job_of_a_cancelled_request_occupies_the_queue_until_it_ends() {
        static QUEUE: WorkQueue = WorkQueue::new();
        let (report_start, started) = oneshot::channel();
        let (finish, finished) = oneshot::channel::<()>();
        let request = tokio::spawn(QUEUE.run(move || {
            report_start.send(()).unwrap();
            finished.blocking_recv()
        }));
        started.await.unwrap();
        request.abort();
        request.await.unwrap_err();
        assert_eq!(QUEUE.permits.available_permits(), 0);
        finish.send(()).unwrap();
        assert_eq!(QUEUE.run(|| 7).await.unwrap(), 7);
    }
}
