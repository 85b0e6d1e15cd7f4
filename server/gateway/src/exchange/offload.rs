//! Moves long computations off the threads that serve connections, so that one large message delays no other request.

use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use tokio::sync::Semaphore;
use tokio_util::sync::CancellationToken;

use crate::base::holder::Holder;
use crate::base::interrupt::{self, InterruptTrigger};
use crate::base::json::{JsonShape, LazyJson};
use crate::base::memory_budget::{MemoryBudgetError, MemoryReservation, UNCOUNTED_BYTES};
use crate::base::{cores, working_memory};
use crate::upstream::client::BackendCallError;

/// A validation or a rendering that takes longer starts again on a blocking thread.
const MAX_INLINE_TIME: Duration = Duration::from_millis(1);
/// Longer JSON is transformed on a blocking thread. A transform may expand every value.
pub const MAX_INLINE_TRANSFORM_BYTES: usize = 32 * 1024;
/// The limit for work that only scans or copies JSON, which is far cheaper.
pub const MAX_INLINE_SCAN_BYTES: usize = 256 * 1024;

/// Runs the long computations of one layer of one endpoint, at most one per core at a time. No two layers share workers, so a
/// costly layer delays only its own requests.
pub struct Workers(Arc<Semaphore>);

impl Default for Workers {
    fn default() -> Self {
        Self(Arc::new(Semaphore::new(cores::count())))
    }
}

impl Workers {
    /// Runs `work` on a blocking thread. Dropping the future interrupts it at its next [`interrupt::checkpoint`].
    async fn run<T: Send + 'static>(&self, work: impl FnOnce() -> T + Send + 'static) -> T {
        let token = CancellationToken::new();
        let _cancel_on_drop = token.clone().drop_guard();
        let permit = self.0.clone().acquire_owned().await;
        let work = Holder::bind(work);
        let task = tokio::task::spawn_blocking(move || {
            let _permit = permit;
            interrupt::run(InterruptTrigger::Cancellation(token), work)
        });
        match task.await.map_err(tokio::task::JoinError::try_into_panic) {
            Ok(result) => {
                result.expect("the work is interrupted only after this future is dropped")
            }
            Err(Ok(panic)) => std::panic::resume_unwind(panic),
            // The runtime is shutting down, and drops this task next.
            Err(Err(_)) => std::future::pending().await,
        }
    }

    /// Runs `work` for a backend's response on a blocking thread, and counts its [`working_memory`].
    pub async fn process_response<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> Result<T, BackendCallError> + Send + 'static,
    ) -> Result<T, BackendCallError> {
        let result = Box::pin(self.run(|| working_memory::track(work))).await;
        result.map_err(BackendCallError::from_response_budget)?
    }

    /// Changes the data of a response with `apply`. Large data gets a thread, and comes back compacted.
    pub async fn transform<C: Send + Sync + 'static>(
        &self,
        config: &Arc<C>,
        data: LazyJson,
        apply: fn(&C, LazyJson) -> Result<LazyJson, BackendCallError>,
    ) -> Result<LazyJson, BackendCallError> {
        if !data.is_longer_than(MAX_INLINE_TRANSFORM_BYTES) {
            return apply(config, data);
        }
        let config = config.clone();
        let work = move || apply(&config, data).map(LazyJson::compact);
        Box::pin(self.process_response(work)).await
    }

    /// Runs `work`, which parses all of the JSON `text` into a tree. A large text gets a thread, and memory from the budget.
    pub async fn with_json_tree<T: Send + 'static>(
        &self,
        text: Bytes,
        work: impl FnOnce(&Bytes) -> T + Send + 'static,
    ) -> Result<T, MemoryBudgetError> {
        if text.len() <= UNCOUNTED_BYTES {
            return Ok(work(&text));
        }
        Box::pin(self.run(move || within_budget(&text, work))).await
    }

    /// As [`Workers::with_json_tree`], for `work` that can take very long even on a small text. It must call
    /// [`interrupt::checkpoint`].
    pub async fn validate<T: Send + 'static>(
        &self,
        text: Bytes,
        work: impl Fn(&Bytes) -> T + Send + 'static,
    ) -> Result<T, MemoryBudgetError> {
        if text.len() <= MAX_INLINE_TRANSFORM_BYTES {
            let trigger = InterruptTrigger::Deadline(Instant::now() + MAX_INLINE_TIME);
            if let Some(result) = interrupt::run(trigger, || work(&text)) {
                return Ok(result);
            }
        }
        self.run(move || within_budget(&text, work)).await
    }
}

/// Runs `work` for a small response on the calling thread, and counts its [`working_memory`]. Returns `None` if it takes long,
/// so that it must start again on a worker.
pub fn try_inline<T>(
    work: impl FnOnce() -> Result<T, BackendCallError>,
) -> Option<Result<T, BackendCallError>> {
    let trigger = InterruptTrigger::Deadline(Instant::now() + MAX_INLINE_TIME);
    let result = interrupt::run(trigger, || working_memory::track(work))?;
    Some(result.unwrap_or_else(|error| Err(BackendCallError::from_response_budget(error))))
}

fn within_budget<T>(text: &Bytes, work: impl FnOnce(&Bytes) -> T) -> Result<T, MemoryBudgetError> {
    let _tree = MemoryReservation::try_new(JsonShape::measure(text).tree_bytes())?;
    Ok(work(text))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn only_a_large_text_leaves_the_calling_thread() {
        let caller = std::thread::current().id();
        for (length, stays) in [(UNCOUNTED_BYTES, true), (UNCOUNTED_BYTES + 1, false)] {
            let text = Bytes::from(" ".repeat(length));
            let workers = Workers::default();
            let thread = workers
                .with_json_tree(text, |_| std::thread::current().id())
                .await;
            assert_eq!(thread.expect("it fits") == caller, stays);
        }
    }

    #[tokio::test]
    async fn endless_validations_hold_up_no_other_and_end_when_they_are_dropped() {
        let (costly, other) = (Workers::default(), Workers::default());
        let large = Bytes::from(" ".repeat(UNCOUNTED_BYTES + 1));
        let endless = (0..cores::count()).map(|_| {
            costly.validate::<()>(Bytes::new(), |_| {
                loop {
                    interrupt::checkpoint()
                }
            })
        });
        tokio::select! {
            biased;
            _ = futures::future::join_all(endless) => panic!("they have no end"),
            result = other.validate(large.clone(), |_| ()) => assert_eq!(result, Ok(())),
        }
        assert_eq!(costly.validate(large, |_| ()).await, Ok(()));
    }

    #[tokio::test]
    async fn a_small_text_with_a_huge_tree_is_not_parsed() {
        let text = Bytes::from("[{}],".repeat(2_000_000));
        let result = Workers::default().with_json_tree(text, |_| ()).await;
        assert!(matches!(result, Err(MemoryBudgetError::TooLarge(_))));
    }

    #[tokio::test]
    async fn a_worker_charges_its_buffers_to_the_endpoint_of_the_request() {
        let holder = Arc::<Holder>::default();
        let workers = Workers::default();
        let reserving = workers.run(|| MemoryReservation::for_existing(UNCOUNTED_BYTES + 1));
        let _reservation = holder.clone().scope(reserving).await;
        let held = &holder.endpoint.buffered_bytes;
        assert_eq!(
            held.load(std::sync::atomic::Ordering::Relaxed),
            UNCOUNTED_BYTES + 1
        );
    }
}
