//! Moves long computations off the threads that serve connections, so that one large message delays no other request.

use std::sync::{Arc, LazyLock};
use std::time::{Duration, Instant};

use bytes::Bytes;
use tokio::sync::Semaphore;
use tokio_util::sync::CancellationToken;

use crate::cores;
use crate::interrupt::{self, InterruptTrigger};
use crate::json::JsonShape;
use crate::memory_budget::{MemoryBudgetError, MemoryReservation, UNCOUNTED_BYTES};

/// A validation that takes longer starts again on a blocking thread.
const MAX_INLINE_TIME: Duration = Duration::from_millis(1);

/// Allows one computation per core. Running more at a time would only use more memory.
static WORKERS: LazyLock<Semaphore> = LazyLock::new(|| Semaphore::new(cores::count()));

/// Runs `work` on a blocking thread. If the future is dropped before a worker is free, it never runs.
pub async fn run<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> T {
    run_with_permit(WORKERS.acquire().await, work).await
}

async fn run_with_permit<T: Send + 'static>(
    permit: impl Send + 'static,
    work: impl FnOnce() -> T + Send + 'static,
) -> T {
    let task = tokio::task::spawn_blocking(move || {
        let _permit = permit;
        work()
    });
    match task.await.map_err(tokio::task::JoinError::try_into_panic) {
        Ok(result) => result,
        Err(Ok(panic)) => std::panic::resume_unwind(panic),
        // The runtime is shutting down, and drops this task next.
        Err(Err(_)) => std::future::pending().await,
    }
}

/// Runs `work`, which parses the JSON `text` into a tree. A large text gets a thread, and memory from the budget.
pub async fn with_json_tree<T: Send + 'static>(
    text: Bytes,
    work: impl FnOnce(&Bytes) -> T + Send + 'static,
) -> Result<T, MemoryBudgetError> {
    if text.len() <= UNCOUNTED_BYTES {
        return Ok(work(&text));
    }
    Box::pin(run(move || within_budget(&text, work))).await
}

fn within_budget<T>(text: &Bytes, work: impl FnOnce(&Bytes) -> T) -> Result<T, MemoryBudgetError> {
    let _tree = MemoryReservation::try_new(JsonShape::measure(text).tree_bytes())?;
    Ok(work(text))
}

/// The workers of one JSON schema or list of CEL rules. Each has its own, because even a small input can take very long to
/// validate, which must not block other validations.
pub struct ValidationWorkers(Arc<Semaphore>);

impl Default for ValidationWorkers {
    fn default() -> Self {
        Self(Arc::new(Semaphore::new(cores::count())))
    }
}

impl ValidationWorkers {
    /// As [`with_json_tree`], for `work` that calls [`interrupt::checkpoint`]. Dropping the future interrupts it.
    pub async fn run<T: Send + 'static>(
        &self,
        text: Bytes,
        work: impl Fn(&Bytes) -> T + Send + 'static,
    ) -> Result<T, MemoryBudgetError> {
        if text.len() <= UNCOUNTED_BYTES {
            let trigger = InterruptTrigger::Deadline(Instant::now() + MAX_INLINE_TIME);
            if let Some(result) = interrupt::run(trigger, || work(&text)) {
                return Ok(result);
            }
        }
        let token = CancellationToken::new();
        let _cancel_on_drop = token.clone().drop_guard();
        let permit = self.0.clone().acquire_owned().await;
        let work = move || {
            interrupt::run(InterruptTrigger::Cancellation(token), || {
                within_budget(&text, work)
            })
        };
        let result = run_with_permit(permit, work).await;
        result.expect("the work is interrupted only after this future is dropped")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn only_a_large_text_leaves_the_calling_thread() {
        let caller = std::thread::current().id();
        for (length, stays) in [(UNCOUNTED_BYTES, true), (UNCOUNTED_BYTES + 1, false)] {
            let text = Bytes::from(" ".repeat(length));
            let thread = with_json_tree(text, |_| std::thread::current().id()).await;
            assert_eq!(thread.expect("it fits") == caller, stays);
        }
    }

    #[tokio::test]
    async fn endless_validations_hold_up_no_other_and_end_when_they_are_dropped() {
        let (costly, other) = (ValidationWorkers::default(), ValidationWorkers::default());
        let large = Bytes::from(" ".repeat(UNCOUNTED_BYTES + 1));
        let endless = (0..cores::count()).map(|_| {
            costly.run::<()>(Bytes::new(), |_| {
                loop {
                    interrupt::checkpoint()
                }
            })
        });
        tokio::select! {
            biased;
            _ = futures::future::join_all(endless) => panic!("they have no end"),
            result = other.run(large.clone(), |_| ()) => assert_eq!(result, Ok(())),
        }
        assert_eq!(costly.run(large, |_| ()).await, Ok(()));
    }

    #[tokio::test]
    async fn a_small_text_with_a_huge_tree_is_not_parsed() {
        let text = Bytes::from("[{}],".repeat(2_000_000));
        let result = with_json_tree(text, |_| ()).await;
        assert!(matches!(result, Err(MemoryBudgetError::TooLarge(_))));
    }
}
