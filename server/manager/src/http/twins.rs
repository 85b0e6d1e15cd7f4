//! Ids that two living processes use: a copied data directory, or a cloned machine.

use krakend_api as api;
use krakend_domain::NodeId;
use krakend_raft::StateView;

use super::Api;
use crate::{clock, nodes::Twins};

/// As the sessions with nodes and gossip see them, each id once. Two machines behind one address are told apart by their
/// sessions, which name where each serves.
fn all(api: &Api) -> Vec<Twins> {
    let mut all = api.nodes.sessions.twins();
    for seen in in_gossip(api) {
        match all.iter_mut().find(|known| known.id == seen.id) {
            Some(known) => known.known_ms = known.known_ms.max(seen.known_ms),
            None => all.push(seen),
        }
    }
    all
}

/// The same for one id.
pub fn of(api: &Api, id: NodeId) -> Option<Twins> {
    let seen = in_gossip(api).find(|twins| twins.id == id);
    match api.nodes.sessions.twins_of(id) {
        Some(mut twins) => {
            twins.known_ms = twins.known_ms.max(seen.map_or(0, |seen| seen.known_ms));
            Some(twins)
        }
        None => seen,
    }
}

fn in_gossip(api: &Api) -> impl Iterator<Item = Twins> {
    let seen = api.gossip.duplicates().into_iter();
    seen.map(|seen| Twins {
        id: NodeId(seen.id),
        addresses: seen.addrs.map(|addr| addr.to_string()),
        known_ms: seen.since_first_seen_ms,
    })
}

/// One alarm for each such id.
pub fn alarms(api: &Api, view: &StateView) -> Vec<api::Alarm> {
    let state = &view.state;
    let now_ms = clock::decide_ms(state);
    let alarms = all(api).into_iter().map(|twins| {
        let id = twins.id;
        let [one, other] = twins.addresses;
        let members = api.group.status().members;
        let manager = members.iter().find(|it| it.id == id.0);
        let name = match (state.node(id), manager) {
            (Some(node), _) => format!("{} ({})", node.name, id.to_prefixed_string()),
            (None, Some(manager)) => format!("the manager {} ({})", manager.node.name, id.0),
            (None, None) => id.to_prefixed_string(),
        };
        api::Alarm {
            kind: "duplicate-id".into(),
            message: format!(
                "two processes run as {name}, at {one} and at {other}: a data directory was copied or a machine cloned. Stop one of them, empty its data directory, and let it enrol under an id of its own"
            ),
            since: clock::rfc3339(now_ms.saturating_sub(twins.known_ms)),
            fleet: state.node(id).map(|node| node.fleet.to_string()),
        }
    });
    alarms.collect()
}
