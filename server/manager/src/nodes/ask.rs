//! Asks a node something over its session, which is with the leader: any other manager relays.

use std::time::{Duration, Instant};

use krakend_domain::{NodeId, NodeState};
use krakend_proto::node::{Answer, Question, question::Question as Asks};
use prost::Message;
use tokio::sync::{mpsc, oneshot};

use super::{NodePort, questions::Asked};
use crate::relay::{AskNodeError, ON_THE_WAY, Relayed, RelayedAnswer, unreadable};

/// A node that counts as active finds the leader within so long.
const SESSION_WITHIN: Duration = Duration::from_secs(3);
const LOOK_EVERY: Duration = Duration::from_millis(25);

/// The node's answer, whichever manager this is.
pub async fn ask_node(
    port: &NodePort,
    node_id: NodeId,
    question: Asks,
    within: Duration,
) -> Result<Answer, AskNodeError> {
    if port.group.leadership().borrow().is_me {
        return ask_here(port, node_id, question, within).await;
    }
    let question = Question {
        id: 0,
        question: Some(question),
    };
    let relayed = Relayed::new(node_id.0, question.encode_to_vec(), within);
    let answer = relayed.send(&port.group, within + ON_THE_WAY).await?;
    Answer::decode(answer.as_slice()).map_err(|error| AskNodeError::Leader(error.to_string()))
}

/// Asks a node what another manager has relayed to this one, the leader.
pub async fn answer_relayed(port: &NodePort, relayed: &Relayed) -> RelayedAnswer {
    let question = Question::decode(relayed.question.as_slice()).map_err(unreadable)?;
    let question = question
        .question
        .ok_or_else(|| unreadable("it comes from a newer version"))?;
    let within = Duration::from_millis(relayed.within_ms.min(120_000));
    let answer = ask_here(port, NodeId(relayed.subject), question, within).await?;
    Ok(answer.encode_to_vec())
}

/// The session of a node that is about to have one: it has just joined, or lost the leader before this one.
async fn session(
    port: &NodePort,
    node_id: NodeId,
    within: Duration,
) -> Result<mpsc::Sender<Asked>, AskNodeError> {
    let deadline = Instant::now() + within.min(SESSION_WITHIN);
    loop {
        if let Some(questions) = port.sessions.questions(node_id) {
            return Ok(questions);
        }
        let state = port.group.stale().state;
        let comes = state
            .node(node_id)
            .is_some_and(|node| node.state == NodeState::Active);
        if !comes || Instant::now() >= deadline {
            return Err(AskNodeError::NoSession);
        }
        drop(state);
        tokio::time::sleep(LOOK_EVERY).await;
    }
}

/// A request that changes nothing is repeated once if its session ends: a node reconnects right after it has joined, and when its
/// gateway changes.
pub(super) async fn ask_here(
    port: &NodePort,
    node_id: NodeId,
    question: Asks,
    within: Duration,
) -> Result<Answer, AskNodeError> {
    let is_read_only = matches!(
        question,
        Asks::ReadDocument(_) | Asks::ReadLog(_) | Asks::ReadLogLevel(_) | Asks::CheckDocument(_)
    );
    let retry = is_read_only.then(|| question.clone());
    let started = Instant::now();
    match (ask_once(port, node_id, question, within).await, retry) {
        (Err(AskNodeError::Ended), Some(question)) => {
            // The ended session leaves the registry a moment after it drops its requests.
            tokio::time::sleep(LOOK_EVERY).await;
            ask_once(
                port,
                node_id,
                question,
                within.saturating_sub(started.elapsed()),
            )
            .await
        }
        (result, _) => result,
    }
}

async fn ask_once(
    port: &NodePort,
    node_id: NodeId,
    question: Asks,
    within: Duration,
) -> Result<Answer, AskNodeError> {
    let questions = session(port, node_id, within).await?;
    let (answer, answered) = oneshot::channel();
    let asked = Asked { question, answer };
    questions.try_send(asked).map_err(|_| AskNodeError::Busy)?;
    match tokio::time::timeout(within, answered).await {
        Ok(Ok(answer)) => Ok(answer),
        Ok(Err(_)) => Err(AskNodeError::Ended),
        Err(_) => Err(AskNodeError::Late(within.as_secs())),
    }
}
