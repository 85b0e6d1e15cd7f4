//! Dispatches each request relayed by another manager to the component that handles it.

use std::sync::{Arc, Weak};
use std::time::Instant;

use crate::{
    group_metrics,
    http::{self, ApiContext},
    licensing, nodes,
    peer_status::{LEADER_TIMEOUT, SEAT_WAITERS_REQUEST, SECRETS_REQUEST, local_status},
    relay::{self, NodeRequestError, RelayRequest, RelayResponse},
};

pub fn install_handler(api: &Arc<ApiContext>) {
    // A weak reference avoids a cycle: the group owns the handler and the API owns the group.
    let weak = Arc::downgrade(api);
    api.group.set_relay(Box::new(move |body| {
        let api = weak.clone();
        Box::pin(async move { postcard::to_vec(&dispatch(api, &body).await).unwrap_or_default() })
    }));
}

async fn dispatch(api: Weak<ApiContext>, body: &[u8]) -> RelayResponse {
    let stopping = || NodeRequestError::Leader("the leader is stopping".into());
    let api = api.upgrade().ok_or_else(stopping)?;
    let relayed: RelayRequest = postcard::from_bytes(body).map_err(relay::decode_error)?;
    let payload = &relayed.payload;
    Ok(match relayed.subject {
        relay::GROUP_METRICS => group_metrics::handle_report(&api.metrics, payload).await,
        relay::PEER_STATUS => handle_peer_status_request(&api, payload).await,
        relay::LICENSE_VOTE => licensing::handle_vote_request(&api.licensing, payload),
        relay::CANDIDATE_CHECK => nodes::handle_candidate_check(&api.nodes, payload).await,
        relay::LIVE_STATISTICS => http::handle_live_statistics_request(&api, payload).await,
        relay::REQUEST_SEARCH => nodes::handle_request_search(&api.nodes, payload).await?,
        relay::ACCESS_QUERY => nodes::handle_access_query(&api.nodes, payload)?,
        relay::TRIAL => nodes::handle_relayed_trial(&api.nodes, payload).await?,
        _ => nodes::handle_relayed(&api.nodes, &relayed).await?,
    })
}

/// An empty response means failure.
async fn handle_peer_status_request(api: &ApiContext, request: &[u8]) -> Vec<u8> {
    let response = match request {
        SECRETS_REQUEST => {
            let view = api
                .group
                .linearizable(Instant::now() + LEADER_TIMEOUT)
                .await;
            let Ok(view) = view else { return Vec::new() };
            serde_json::to_vec(&http::secret_status(api, &view.state))
        }
        SEAT_WAITERS_REQUEST => serde_json::to_vec(&api.nodes.sessions.seat_waiters()),
        _ => serde_json::to_vec(&local_status(&api.group)),
    };
    response.unwrap_or_default()
}
