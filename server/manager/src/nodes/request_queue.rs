//! Queues the requests for one node's session, and routes each response to its caller.

use std::collections::HashMap;

use krakend_proto::node::{Answer, Question, question::Question as RequestKind};
use tokio::sync::{mpsc, oneshot};

/// Maximum number of queued requests per node, and also of requests awaiting a response.
const MAX_PENDING: usize = 8;

/// A request for a node, with the channel for its response.
pub struct QueuedNodeRequest {
    pub request: RequestKind,
    pub response_sender: oneshot::Sender<Answer>,
}

/// The session's end of the request queue. Dropping it fails all callers that are still waiting.
pub struct NodeRequestQueue {
    receiver: mpsc::Receiver<QueuedNodeRequest>,
    in_flight: HashMap<u64, oneshot::Sender<Answer>>,
    last_id: u64,
}

impl NodeRequestQueue {
    pub fn new() -> (mpsc::Sender<QueuedNodeRequest>, Self) {
        let (sender, receiver) = mpsc::channel(MAX_PENDING);
        let queue = Self {
            receiver,
            in_flight: HashMap::new(),
            last_id: 0,
        };
        (sender, queue)
    }

    /// Returns the next request to send. Cancel safe.
    pub async fn next(&mut self) -> Question {
        loop {
            let Some(queued) = self.receiver.recv().await else {
                // The sender was dropped, because a newer session has replaced this one in the registry.
                return std::future::pending().await;
            };
            self.in_flight.retain(|_, sender| !sender.is_closed());
            if self.in_flight.len() >= MAX_PENDING {
                continue;
            }
            self.last_id += 1;
            self.in_flight.insert(self.last_id, queued.response_sender);
            return Question {
                id: self.last_id,
                question: Some(queued.request),
            };
        }
    }

    pub fn complete(&mut self, response: Answer) {
        if let Some(sender) = self.in_flight.remove(&response.id) {
            // The caller may have stopped waiting.
            let _ = sender.send(response);
        }
    }
}

#[cfg(test)]
mod tests {
    use krakend_proto::node::ReadLog;

    use super::*;

    fn enqueue(sender: &mpsc::Sender<QueuedNodeRequest>) -> oneshot::Receiver<Answer> {
        let (response_sender, receiver) = oneshot::channel();
        let request = RequestKind::ReadLog(ReadLog::default());
        assert!(
            sender
                .try_send(QueuedNodeRequest {
                    request,
                    response_sender
                })
                .is_ok(),
            "room"
        );
        receiver
    }

    #[tokio::test]
    async fn responses_reach_their_callers_and_pending_requests_are_limited() {
        let (sender, mut queue) = NodeRequestQueue::new();
        let (one, two) = (enqueue(&sender), enqueue(&sender));
        let (first, second) = (queue.next().await, queue.next().await);
        let response = |id, problem: &str| Answer {
            id,
            problem: problem.into(),
            ..Answer::default()
        };
        queue.complete(response(second.id, "two"));
        queue.complete(response(first.id, "one"));
        queue.complete(response(99, "nobody asked"));
        assert_eq!(two.await.expect("answered").problem, "two");
        assert_eq!(one.await.expect("answered").problem, "one");
        let mut receivers = Vec::new();
        for _ in 0..MAX_PENDING {
            receivers.push(enqueue(&sender));
            queue.next().await;
        }
        let over_limit = enqueue(&sender);
        drop(receivers.pop());
        let within_limit = enqueue(&sender);
        // The cancelled request has freed exactly one slot.
        queue.next().await;
        drop(queue);
        assert!(over_limit.await.is_err(), "its session has ended");
        assert!(within_limit.await.is_err());
    }
}
