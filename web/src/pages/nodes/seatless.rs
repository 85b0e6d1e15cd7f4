//! The nodes that wait for a seat. They are not registered, so the table lacks them.

use crate::data::resource;
use crate::data::store::AppStore;
use crate::pure::{format, route};
use krakend_api::{NodeList, SeatlessNode};
use leptos::prelude::*;

const MAX_LISTED_NODES: usize = 10;

pub(super) fn list(store: AppStore) -> impl IntoView {
    let remote = resource::polled::<NodeList>(store, move || {
        let fleet = store.fleet_name.get();
        let query = [("fleet", &*fleet), ("limit", "1")];
        route::build_url("/v1/nodes", &query)
    });
    move || {
        let remote = remote.read();
        let nodes = &remote.value.as_ref()?.seatless;
        if nodes.is_empty() {
            return None;
        }
        let heading = format!(
            "{} without a seat: ",
            format::count(nodes.len() as u64, "node")
        );
        let names = Vec::from_iter(nodes.iter().take(MAX_LISTED_NODES).map(describe)).join(", ");
        Some(
            view! { <p class="cell text" data-testid="seatless"><strong>{heading}</strong> {names} ". " <a href="/licence">"See the licence"</a></p> },
        )
    }
}

fn describe(node: &SeatlessNode) -> String {
    let state = match node.applied_version {
        _ if node.silent => "silent".to_owned(),
        Some(number) => format!("serves v{number}"),
        None => "serves no version".to_owned(),
    };
    format!("{} ({state})", node.name)
}
