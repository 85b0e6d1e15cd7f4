//! Moves long computations off the threads that serve connections, so that one large message delays no other request.

use std::sync::LazyLock;

use bytes::Bytes;
use tokio::sync::Semaphore;

use crate::cores;
use crate::json::Shape;
use crate::memory_budget::{BudgetError, Reservation, UNCOUNTED_BYTES};

/// More computations at a time would only take more memory.
static WORKERS: LazyLock<Semaphore> = LazyLock::new(|| Semaphore::new(cores::number()));

/// Runs `work` on a blocking thread. If the future is dropped before a worker is free, it never runs.
pub async fn run<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> T {
    let permit = WORKERS.acquire().await;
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
) -> Result<T, BudgetError> {
    if text.len() <= UNCOUNTED_BYTES {
        return Ok(work(&text));
    }
    let budgeted = move || {
        let _tree = Reservation::of(Shape::of(&text).tree_bytes())?;
        Ok(work(&text))
    };
    Box::pin(run(budgeted)).await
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
    async fn a_small_text_with_a_huge_tree_is_not_parsed() {
        let text = Bytes::from("[{}],".repeat(2_000_000));
        let result = with_json_tree(text, |_| ()).await;
        assert!(matches!(result, Err(BudgetError::TooLarge(_))));
    }
}
