//! The overview page: the health verdict first, then the metrics that support it.

mod configuration;
mod events;
mod license;
mod nodes;
pub mod traffic;
mod verdict;

use crate::data::api;
use crate::data::navigation;
use crate::data::store::{AppStore, RemoteData};
use crate::pure::{endpoints, route};
use crate::ui::control::{SearchField, TimeRangePicker};
use crate::ui::layout::PageHeader;
use krakend_api::{Node, Version};
use leptos::prelude::*;
use leptos::task::spawn_local;

/// The dashboard's start page.
#[component]
pub fn OverviewPage(store: AppStore) -> impl IntoView {
    let text = RwSignal::new(String::new());
    let open = Callback::new(move |text: String| {
        let version = text
            .trim()
            .strip_prefix('v')
            .and_then(|n| n.parse::<u64>().ok());
        if let Some(number) = version {
            return navigation::navigate(store, &format!("/configuration/{number}"));
        }
        let nodes = || route::build_url("/nodes", &[("q", text.trim())]);
        let matches_node = |n: &RemoteData<Vec<Node>>| {
            endpoints::matches_any_node(n.value.as_deref().unwrap_or_default(), &text)
        };
        let newest = untrack(|| store.newest_version_url());
        if newest.is_empty() || store.nodes.with_untracked(matches_node) {
            return navigation::navigate(store, &nodes());
        }
        spawn_local(async move {
            let document = api::get::<Version>(&newest).await.map(|it| it.document);
            let endpoints = document
                .as_ref()
                .map_or_else(|_| Vec::new(), endpoints::from_document);
            let nodes = || route::build_url("/nodes", &[("q", text.trim())]);
            navigation::navigate(
                store,
                &endpoints::search_url(&endpoints, &text).unwrap_or_else(nodes),
            );
        });
    });
    let actions = view! {
        <SearchField placeholder="Search nodes, endpoints, versions" text change=move |t| text.set(t) enter=open />
        <TimeRangePicker store />
    }
    .into_any();
    view! {
        <PageHeader store title="Overview" actions />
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
                    <license::LicenseCell store />
                </div>
                <events::EventsCell store />
            </div>
        </div>
    }
}
