//! Lets requests with large heads take turns. Reading a megabyte of list items in `Cookie` or `X-Forwarded-For` takes tens of
//! milliseconds, and pipelining or HPACK lets a client send hundreds of such heads at once.

use std::sync::LazyLock;

use tokio::sync::Mutex;

use crate::base::cores;

/// A head up to this size is processed at once. Ordinary cookies and tokens fit.
pub(super) const MAX_ORDINARY_HEAD_BYTES: usize = 16 * 1024;

static CORE_QUEUES: LazyLock<Vec<Mutex<()>>> =
    LazyLock::new(|| (0..cores::count()).map(|_| Mutex::default()).collect());

/// The large heads of one connection. Only the first waits in its core's queue, so that connections alternate.
#[derive(Default)]
pub(super) struct LargeHeadQueue(Mutex<()>);

impl LargeHeadQueue {
    /// Returns once the core has polled its sockets since the previous large head.
    pub async fn wait_for_turn(&self) {
        let _connection = self.0.lock().await;
        let core = cores::current().unwrap_or(0) % CORE_QUEUES.len();
        let _core = CORE_QUEUES[core].lock().await;
        tokio::task::yield_now().await;
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use tokio::net::UnixStream;

    use super::*;

    #[tokio::test]
    async fn connections_alternate_and_sockets_are_polled_between_their_heads() {
        let (sender, receiver) = UnixStream::pair().unwrap();
        sender.writable().await.unwrap();
        let shared = Arc::new((sender, receiver, parking_lot::Mutex::new(Vec::new())));
        let queues = [(); 2].map(|()| Arc::new(LargeHeadQueue::default()));
        let tasks = [0, 0, 1].map(|connection| {
            let (queue, shared) = (queues[connection].clone(), shared.clone());
            tokio::spawn(async move {
                queue.wait_for_turn().await;
                let (sender, receiver, turns) = &*shared;
                // A read succeeds only if the runtime has polled the socket since it was last found empty.
                let was_polled = receiver.try_read(&mut [0; 8]).is_ok();
                assert!(receiver.try_read(&mut [0; 8]).is_err());
                sender.try_write(b"x").unwrap();
                turns.lock().push((connection, was_polled));
            })
        });
        for task in tasks {
            task.await.unwrap();
        }
        assert_eq!(*shared.2.lock(), [(0, false), (1, true), (0, true)]);
    }
}
