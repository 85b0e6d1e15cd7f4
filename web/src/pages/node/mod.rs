//! The page of one node: its properties, traffic, desired version and log.

mod actions;
mod desired_version;
mod history;
mod log;
mod summary;
mod traffic;

pub use actions::{confirm_drain, confirm_restart};

use crate::data::api::RequestError;
use crate::data::store::{AppStore, RemoteData};
use crate::data::{navigation, resource, selection};
use crate::pure::clock;
use crate::pure::route::{self, PageLocation, PageRoute};
use crate::ui::cell;
use crate::ui::control::TimeRangePicker;
use crate::ui::icon::{IconName, IconView};
use crate::ui::layout::PageHeader;
use krakend_api::{EventList, Node, NodeLog, Statistics};
use leptos::prelude::*;

/// The number of log lines to fetch.
const LOG_LINES: u32 = 200;
/// A search covers all lines that the node retains.
const SEARCHED_LOG_LINES: u32 = 2_000;

/// The state that the components of the node page share.
#[derive(Clone, Copy)]
pub struct NodePageState {
    pub id: StoredValue<String>,
    pub node: Memo<Option<Node>>,
    pub statistics: RwSignal<RemoteData<Statistics>>,
    pub events: RwSignal<RemoteData<EventList>>,
    pub log: RwSignal<RemoteData<NodeLog>>,
    /// The text to search the log for.
    pub log_search: RwSignal<String>,
    /// The node as fetched individually. Unlike the node list, this includes its gossip status.
    pub detail: RwSignal<RemoteData<Node>>,
}

impl NodePageState {
    /// Applies `read` to the node. Returns the default value until the node has loaded.
    pub fn with_node<T: Default>(&self, read: impl FnOnce(&Node) -> T) -> T {
        self.node.with(|n| n.as_ref().map(read).unwrap_or_default())
    }

    /// Parses the node's timestamp that `read` selects into Unix milliseconds.
    pub fn timestamp(&self, read: impl FnOnce(&Node) -> Option<String>) -> Option<i64> {
        self.with_node(read).as_deref().and_then(clock::parse)
    }
}

/// The detail page of the node `id`.
#[component]
pub fn NodePage(store: AppStore, id: String) -> impl IntoView {
    let target_id = id.clone();
    let detail = resource::polled::<Node>(store, {
        let path = format!("/v1/nodes/{}?consistency=stale", route::encode(&id));
        move || path.clone()
    });
    // Prefer the node list, which the stream updates. Fall back to the individual fetch for a node of another fleet or beyond the
    // first thousand.
    let node = Memo::new(move |_| {
        let listed = store.nodes.with(|n| {
            let nodes = n.value.as_deref().unwrap_or_default();
            nodes.iter().find(|n| n.id == target_id).cloned()
        });
        listed.or_else(|| detail.with(|n| n.value.clone()))
    });
    let node_id = id.clone();
    let statistics = resource::polled::<Statistics>(store, move || {
        selection::statistics_url(&store.fleet_name.get(), &node_id, store.range_s.get())
    });
    let events = history::events(store, id.clone());
    let log_node_id = id.clone();
    let log_search = RwSignal::new(String::new());
    let log =
        resource::polled_with::<NodeLog>(store, krakend_api::Permission::Inspect, move || {
            let lines = if log_search.with(String::is_empty) {
                LOG_LINES
            } else {
                SEARCHED_LOG_LINES
            };
            format!("/v1/nodes/{log_node_id}/log?lines={lines}&consistency=stale")
        });
    let page = NodePageState {
        id: StoredValue::new(id),
        node,
        statistics,
        events,
        log,
        log_search,
        detail,
    };
    // Everything on this page belongs to the node's fleet, so switch to it if the URL names another one.
    Effect::new(move |_| {
        let fleet = page.with_node(|n| n.fleet.clone());
        let is_current_page = |location: &PageLocation| {
            page.id
                .with_value(|id| location.page == PageRoute::Node(id.clone()))
        };
        let is_other_fleet = !fleet.is_empty() && fleet != store.fleet_name.get_untracked();
        if is_other_fleet && store.location.with_untracked(is_current_page) {
            navigation::update_query(store, &[("fleet", &fleet)]);
        }
    });
    let exists = Memo::new(move |_| node.with(Option::is_some));
    // The statistics of a removed node outlive its record, so link to them.
    let traffic_link = move || {
        let href = (page.id).with_value(|id| route::build_url("/traffic", &[("node", id)]));
        let unknown = detail.with(|a| a.failure.as_ref().is_some_and(RequestError::is_not_found));
        unknown.then(|| view! { <p><a href=href>"Its traffic"</a></p> })
    };
    let title = Signal::derive(move || page.with_node(|n| n.name.clone()));
    let full_id = page.id.with_value(|id| format!("krakend_{id}"));
    let copy = full_id.clone();
    let middle = view! {
        <code class="head-id">{full_id}</code>
        <button type="button" class="quiet-icon" aria-label="Copy the id" on:click=move |_| crate::data::browser::copy_to_clipboard(&copy)><IconView icon=IconName::Copy /></button>
    }
    .into_any();
    let buttons =
        view! { <TimeRangePicker store /> <actions::NodeActions store page /> }.into_any();
    view! {
        <nav class="crumbs" aria-label="Path"><a href="/nodes">"Nodes"</a></nav>
        <PageHeader store title middle actions=buttons />
        {move || if exists.get() {
            view! {
                <summary::NodeSummary store page />
                <div class="row row-thirds">
                    <traffic::RequestsCell store page />
                    <traffic::LatencyCell store page />
                    <desired_version::DesiredVersionCell store page />
                </div>
                <div class="row row-detail">
                    <div class="stack">
                        <history::HistoryCell store page />
                        <log::LogCell store page />
                    </div>
                    <div class="stack">
                        <traffic::BackendsCell store page />
                        <traffic::ProcessCell store page />
                    </div>
                </div>
            }.into_any()
        } else {
            view! { <div class="cell">{move || detail.with(|a| cell::placeholder(a.failure.as_ref()))} {traffic_link}</div> }.into_any()
        }}
    }
}
