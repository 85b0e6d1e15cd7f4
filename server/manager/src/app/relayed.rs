//! Hands each question of another manager to the part that can answer it.

use std::sync::{Arc, Weak};

use crate::{
    http::{self, Api},
    licensing, measure, nodes,
    relay::{self, AskNodeError, Relayed, RelayedAnswer},
};

pub fn answer_with(api: &Arc<Api>) {
    // Weak, because the group keeps the handler and the API keeps the group.
    let weak = Arc::downgrade(api);
    api.group.set_relay(Box::new(move |body| {
        let api = weak.clone();
        Box::pin(async move { postcard::to_stdvec(&answer(api, &body).await).unwrap_or_default() })
    }));
}

async fn answer(api: Weak<Api>, body: &[u8]) -> RelayedAnswer {
    let stopping = || AskNodeError::Leader("the leader is stopping".into());
    let api = api.upgrade().ok_or_else(stopping)?;
    let relayed: Relayed = postcard::from_bytes(body).map_err(relay::unreadable)?;
    let question = &relayed.question;
    Ok(match relayed.subject {
        relay::FIGURES => measure::answer(&api.measure, question).await,
        relay::KNOWN => http::answer_known(&api, question).await,
        relay::VOTE => licensing::answer(&api.licensing, question),
        relay::CANDIDATE => nodes::answer_candidate(&api.nodes, question).await,
        relay::LAST_MINUTES => http::answer_last_minutes(&api, question).await,
        _ => nodes::answer_relayed(&api.nodes, &relayed).await?,
    })
}
