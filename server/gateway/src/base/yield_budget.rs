//! Lets a task that always has more input, such as gzip or a pipelining connection, share its core with other connections.

use std::pin::pin;
use std::task::{Context, Poll};

/// Counts the bytes or requests that a task has processed since it last yielded.
#[derive(Debug, Default)]
pub struct YieldBudget<const LIMIT: usize> {
    used: usize,
}

impl<const LIMIT: usize> YieldBudget<LIMIT> {
    pub fn consume(&mut self, amount: usize) {
        self.used += amount;
    }

    /// Yields once if the budget is used up.
    pub fn poll_proceed(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        if self.used < LIMIT {
            return Poll::Ready(());
        }
        self.used = 0;
        // A task that wakes itself would run 61 more times before Tokio polls the other connections' sockets.
        pin!(tokio::task::yield_now()).poll(cx)
    }
}

#[cfg(test)]
mod tests {
    use std::future::poll_fn;

    use tokio::net::UnixStream;

    use super::*;

    #[tokio::test]
    async fn other_sockets_are_polled_at_each_yield() {
        let task = tokio::spawn(async {
            let (sender, receiver) = UnixStream::pair().unwrap();
            sender.writable().await.unwrap();
            sender.try_write(b"x").unwrap();
            let mut budget = YieldBudget::<1>::default();
            budget.consume(1);
            poll_fn(|cx| budget.poll_proceed(cx)).await;
            receiver.try_read(&mut [0]).is_ok()
        });
        assert!(task.await.unwrap());
    }
}
