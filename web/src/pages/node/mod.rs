//! One node: what it is, what it serves, what it was told, and its log.

mod actions;
mod facts;
mod history;
mod log;
mod target;
mod traffic;

use crate::data::api::Failure;
use crate::data::store::{Remote, Store};
use crate::data::{choices, navigation, resource};
use crate::pure::clock;
use crate::pure::route::{self, Page, Place};
use crate::ui::cell;
use crate::ui::control::Ranges;
use crate::ui::frame::Head;
use crate::ui::icon::{Icon, IconView};
use krakend_api::{EventList, Node, NodeLog, Statistics};
use leptos::prelude::*;

/// Lines of the log that are read.
const LINES: u32 = 200;

/// What the cells of the page share.
#[derive(Clone, Copy)]
pub struct View {
    pub id: StoredValue<String>,
    pub node: Memo<Option<Node>>,
    pub statistics: RwSignal<Remote<Statistics>>,
    pub events: RwSignal<Remote<EventList>>,
    pub log: RwSignal<Remote<NodeLog>>,
    /// The node as it is read by itself: lists do not tell how gossip stands with it.
    pub alone: RwSignal<Remote<Node>>,
}

impl View {
    /// A value of the node.
    pub fn of<T: Default>(&self, read: impl FnOnce(&Node) -> T) -> T {
        self.node.with(|n| n.as_ref().map(read).unwrap_or_default())
    }

    /// A time of the node.
    pub fn time(&self, read: impl FnOnce(&Node) -> Option<String>) -> Option<i64> {
        self.of(read).as_deref().and_then(clock::parse)
    }
}

/// The page.
#[component]
pub fn NodePage(store: Store, id: String) -> impl IntoView {
    let wanted = id.clone();
    let alone = resource::live::<Node>(store, {
        let path = format!("/v1/nodes/{}?consistency=stale", route::encode(&id));
        move || path.clone()
    });
    // The list is live; a node of another fleet, or beyond the first thousand, is read by itself.
    let node = Memo::new(move |_| {
        let listed = store.nodes.with(|n| {
            let nodes = n.value.as_deref().unwrap_or_default();
            nodes.iter().find(|n| n.id == wanted).cloned()
        });
        listed.or_else(|| alone.with(|n| n.value.clone()))
    });
    let node_id = id.clone();
    let statistics = resource::live::<Statistics>(store, move || {
        choices::statistics(&store.fleet_name.get(), &node_id, store.range_s.get())
    });
    let events = history::events(store, id.clone());
    let log_of = id.clone();
    let log = resource::live::<NodeLog>(store, move || {
        format!("/v1/nodes/{log_of}/log?lines={LINES}&consistency=stale")
    });
    let page = View {
        id: StoredValue::new(id),
        node,
        statistics,
        events,
        log,
        alone,
    };
    // All on this page is of the node's fleet, whichever the address names.
    Effect::new(move |_| {
        let fleet = page.of(|n| n.fleet.clone());
        let is_shown = |place: &Place| {
            page.id
                .with_value(|id| place.page == Page::Node(id.clone()))
        };
        let other = !fleet.is_empty() && fleet != store.fleet_name.get_untracked();
        if other && store.place.with_untracked(is_shown) {
            navigation::change(store, &[("fleet", &fleet)]);
        }
    });
    let there = Memo::new(move |_| node.with(Option::is_some));
    // The figures of a removed node outlive its record.
    let left = move || {
        let href = (page.id).with_value(|id| route::address("/traffic", &[("node", id)]));
        let unknown = alone.with(|a| a.failure.as_ref().is_some_and(Failure::is_unknown));
        unknown.then(|| view! { <p><a href=href>"Its traffic"</a></p> })
    };
    let title = Signal::derive(move || page.of(|n| n.name.clone()));
    let full = page.id.with_value(|id| format!("krakend_{id}"));
    let copy = full.clone();
    let middle = view! {
        <code class="head-id">{full}</code>
        <button type="button" class="quiet-icon" aria-label="Copy the id" on:click=move |_| crate::data::browser::copy(&copy)><IconView icon=Icon::Copy /></button>
    }
    .into_any();
    let buttons = view! { <Ranges store /> <actions::Actions store page /> }.into_any();
    view! {
        <nav class="crumbs" aria-label="Path"><a href="/nodes">"Nodes"</a></nav>
        <Head store title middle actions=buttons />
        {move || if there.get() {
            view! {
                <facts::Facts store page />
                <div class="row row-thirds">
                    <traffic::RequestsCell store page />
                    <traffic::LatencyCell store page />
                    <target::TargetCell store page />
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
            view! { <div class="cell">{move || alone.with(|a| cell::missing(a.failure.as_ref()))} {left}</div> }.into_any()
        }}
    }
}
