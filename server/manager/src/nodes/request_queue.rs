//! What is asked of one node over its session, and who waits for the answers.

use std::collections::HashMap;

use krakend_proto::node::{Answer, Question, question::Question as RequestKind};
use tokio::sync::{mpsc, oneshot};

/// Questions to one node that wait to be sent, and as many that wait for their answer.
const MAX_PENDING: usize = 8;

/// A question, and where its answer goes.
pub struct QueuedNodeRequest {
    pub request: RequestKind,
    pub response_sender: oneshot::Sender<Answer>,
}

/// The session's end of it. Whoever still waits when it is dropped hears that nothing will come.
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

    /// The next question to be sent. Cancel safe.
    pub async fn next(&mut self) -> Question {
        loop {
            let Some(queued) = self.receiver.recv().await else {
                // The entry of a newer session has taken the place of this one's.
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
            // Who asked may have gone.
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
        // The one that gave up has made room for exactly one.
        queue.next().await;
        drop(queue);
        assert!(over_limit.await.is_err(), "its session has ended");
        assert!(within_limit.await.is_err());
    }
}
