//! Coalesces concurrent linearizable reads into one request for the read index.

use std::{collections::HashMap, sync::Arc};

use parking_lot::Mutex;
use tokio::sync::oneshot;

use crate::rt;

/// Lets callers that arrive while a request is in flight share the next one. A response is valid for every caller that arrived
/// before its request was sent. At most one request is in flight.
#[derive(Debug)]
pub(super) struct ReadCoalescer<T> {
    shared: Arc<Mutex<CoalescerState<T>>>,
}

/// One coalescer per tokio runtime, so that a caller never waits for another runtime's threads.
#[derive(Debug)]
pub(super) struct PerRuntimeReadCoalescers<T>(Mutex<HashMap<rt::RuntimeId, ReadCoalescer<T>>>);

impl<T> Default for PerRuntimeReadCoalescers<T> {
    fn default() -> Self {
        Self(Mutex::default())
    }
}

impl<T> PerRuntimeReadCoalescers<T> {
    /// Returns the coalescer of the caller's runtime.
    pub(super) fn for_current_runtime(&self) -> ReadCoalescer<T> {
        let mut coalescers = self.0.lock();
        let coalescer = coalescers.entry(rt::current_runtime_id()).or_default();
        ReadCoalescer {
            shared: coalescer.shared.clone(),
        }
    }
}

#[derive(Debug)]
struct CoalescerState<T> {
    callers: Vec<oneshot::Sender<T>>,
    is_in_flight: bool,
}

impl<T> Default for ReadCoalescer<T> {
    fn default() -> Self {
        let state = CoalescerState {
            callers: Vec::new(),
            is_in_flight: false,
        };
        Self {
            shared: Arc::new(Mutex::new(state)),
        }
    }
}

impl<T> CoalescerState<T> {
    /// Takes the callers that share the next request. If there are none, the coalescer becomes idle.
    fn take_callers(&mut self) -> Vec<oneshot::Sender<T>> {
        let callers = std::mem::take(&mut self.callers);
        self.is_in_flight = !callers.is_empty();
        callers
    }
}

impl<T: Clone + Send + 'static> ReadCoalescer<T> {
    /// Returns the response to a request sent after this call began, or `None` if `send_request` panicked. `send_request` must
    /// have its own timeout.
    pub(super) async fn request<F, Fut>(&self, send_request: F) -> Option<T>
    where
        F: Fn() -> Fut + Send + 'static,
        Fut: Future<Output = T> + Send + 'static,
    {
        let (sender, receiver) = oneshot::channel();
        let should_spawn = {
            let mut state = self.shared.lock();
            state.callers.push(sender);
            !std::mem::replace(&mut state.is_in_flight, true)
        };
        if should_spawn {
            // Runs in its own task, because this caller may be cancelled while others still wait.
            rt::spawn(serve(self.shared.clone(), send_request));
        }
        receiver.await.ok()
    }
}

async fn serve<T, F, Fut>(shared: Arc<Mutex<CoalescerState<T>>>, send_request: F)
where
    T: Clone,
    F: Fn() -> Fut,
    Fut: Future<Output = T>,
{
    /// Resets the coalescer if a request panics, so that later callers are not blocked forever.
    struct ResetOnPanicGuard<'a, T>(&'a Mutex<CoalescerState<T>>);
    impl<T> Drop for ResetOnPanicGuard<'_, T> {
        fn drop(&mut self) {
            if std::thread::panicking() {
                let mut state = self.0.lock();
                state.callers.clear();
                state.is_in_flight = false;
            }
        }
    }
    let _guard = ResetOnPanicGuard(&shared);
    loop {
        let callers = shared.lock().take_callers();
        if callers.is_empty() {
            return;
        }
        let response = send_request().await;
        for caller in callers {
            // Sending fails only if the caller was cancelled.
            let _ = caller.send(response.clone());
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicU32, Ordering};

    use tokio::sync::Semaphore;

    use super::*;

    #[tokio::test]
    async fn callers_share_the_next_request_and_never_one_that_was_already_sent() {
        let coalescer = Arc::new(ReadCoalescer::<u32>::default());
        let request_count = Arc::new(AtomicU32::new(0));
        let may_respond = Arc::new(Semaphore::new(0));
        let call = || {
            let (coalescer, request_count, may_respond) = (
                coalescer.clone(),
                request_count.clone(),
                may_respond.clone(),
            );
            tokio::spawn(async move {
                coalescer
                    .request(move || {
                        let number = request_count.fetch_add(1, Ordering::SeqCst) + 1;
                        let may_respond = may_respond.clone();
                        async move {
                            may_respond.acquire().await.expect("open").forget();
                            number
                        }
                    })
                    .await
            })
        };
        let first = call();
        while request_count.load(Ordering::SeqCst) == 0 {
            tokio::task::yield_now().await;
        }
        // Ten more callers arrive while the first request is in flight.
        let rest: Vec<_> = (0..10).map(|_| call()).collect();
        while coalescer.shared.lock().callers.len() < 10 {
            tokio::task::yield_now().await;
        }
        may_respond.add_permits(2);
        assert_eq!(first.await.unwrap(), Some(1));
        for caller in rest {
            assert_eq!(caller.await.unwrap(), Some(2));
        }
        may_respond.add_permits(1);
        assert_eq!(call().await.unwrap(), Some(3));
    }

    #[tokio::test]
    async fn a_request_that_panics_does_not_block_later_callers() {
        let coalescer = ReadCoalescer::<u32>::default();
        let response = coalescer.request(|| async { panic!("on purpose") }).await;
        assert_eq!(response, None);
        assert_eq!(coalescer.request(|| async { 7 }).await, Some(7));
    }

    #[tokio::test]
    async fn a_caller_that_gives_up_does_not_take_the_others_answer_away() {
        let coalescer = Arc::new(ReadCoalescer::<u32>::default());
        let may_respond = Arc::new(Semaphore::new(0));
        let send_request = {
            let may_respond = may_respond.clone();
            move || {
                let may_respond = may_respond.clone();
                async move {
                    may_respond.acquire().await.expect("open").forget();
                    1
                }
            }
        };
        let cancelled = tokio::spawn({
            let (coalescer, send_request) = (coalescer.clone(), send_request.clone());
            async move { coalescer.request(send_request).await }
        });
        while !coalescer.shared.lock().is_in_flight {
            tokio::task::yield_now().await;
        }
        let remaining = tokio::spawn({
            let (coalescer, send_request) = (coalescer.clone(), send_request.clone());
            async move { coalescer.request(send_request).await }
        });
        cancelled.abort();
        may_respond.add_permits(2);
        assert_eq!(remaining.await.unwrap(), Some(1));
    }
}
