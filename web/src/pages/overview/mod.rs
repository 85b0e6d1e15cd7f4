//! The overview: the answer first, then the numbers that prove it.

mod configuration;
mod events;
mod licence;
mod nodes;
pub mod traffic;
mod verdict;

use crate::data::api;
use crate::data::navigation;
use crate::data::store::{Remote, Store};
use crate::pure::{endpoints, route};
use crate::ui::control::{Ranges, SearchField};
use crate::ui::frame::Head;
use krakend_api::{Node, Version};
use leptos::prelude::*;
use leptos::task::spawn_local;

/// The page.
#[component]
pub fn Overview(store: Store) -> impl IntoView {
    let text = RwSignal::new(String::new());
    let open = Callback::new(move |text: String| {
        let version = text
            .trim()
            .strip_prefix('v')
            .and_then(|n| n.parse::<u64>().ok());
        if let Some(number) = version {
            return navigation::go(store, &format!("/configuration/{number}"));
        }
        let nodes = || route::address("/nodes", &[("q", text.trim())]);
        let listed = |n: &Remote<Vec<Node>>| {
            endpoints::means_nodes(n.value.as_deref().unwrap_or_default(), &text)
        };
        let newest = untrack(|| store.newest_version());
        if newest.is_empty() || store.nodes.with_untracked(listed) {
            return navigation::go(store, &nodes());
        }
        spawn_local(async move {
            let document = api::get::<Version>(&newest).await.map(|it| it.document);
            let endpoints = document.as_ref().map_or_else(|_| Vec::new(), endpoints::of);
            let nodes = || route::address("/nodes", &[("q", text.trim())]);
            navigation::go(
                store,
                &endpoints::found(&endpoints, &text).unwrap_or_else(nodes),
            );
        });
    });
    let actions = view! {
        <SearchField placeholder="Search nodes, endpoints, versions" text change=move |t| text.set(t) enter=open />
        <Ranges store />
    }
    .into_any();
    view! {
        <Head store title="Overview" actions />
        <div class="overview">
            <div class="row row-verdict">
                <verdict::VerdictCell store />
                <verdict::AttentionCell store />
            </div>
            <div class="row row-thirds">
                <traffic::RequestsCell store />
                <traffic::ErrorsCell store />
                <traffic::LatencyCell store />
            </div>
            <div class="row row-rest">
                <nodes::NodesCell store />
                <div class="stack">
                    <configuration::ConfigurationCell store />
                    <licence::LicenceCell store />
                </div>
                <events::EventsCell store />
            </div>
        </div>
    }
}
