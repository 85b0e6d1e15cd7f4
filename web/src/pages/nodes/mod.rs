//! The nodes page: a virtualised table of the fleet's nodes, with filtering and sorting.

mod add;
mod columns;
mod drain;
pub mod row;
mod seatless;
mod table;

pub use add::AddNodeDialog;

use crate::data::navigation;
use crate::data::store::AppStore;
use crate::pure::columns::NodeColumn;
use crate::pure::event::StatusMark;
use crate::pure::nodes::{self, NodeFilter, NodeSortOrder, VersionStatusFilter};
use crate::pure::status_label;
use crate::pure::{format, route};
use crate::ui::button::ActionButton;
use crate::ui::cell;
use crate::ui::control::{Dropdown, SearchField, TimeRangePicker};
use crate::ui::empty::EmptyState;
use crate::ui::interaction::HoverFocusTracker;
use crate::ui::layout::PageHeader;
use crate::ui::mark::MarkIcon;
use krakend_api::{NodeState, Permission};
use leptos::prelude::*;

/// The filter, sort order and columns of the nodes page. The filter is stored in the URL, so that it can be shared.
#[derive(Clone, Copy)]
pub struct NodesPageState {
    pub filter: Memo<NodeFilter>,
    pub order: RwSignal<NodeSortOrder>,
    pub columns: RwSignal<Vec<NodeColumn>>,
    /// Ids of the nodes that are shown, in order.
    pub rows: Memo<Vec<String>>,
    pub label_keys: Memo<Vec<String>>,
    pub interaction: HoverFocusTracker,
}

const STATES: [NodeState; 4] = [
    NodeState::Active,
    NodeState::Unreachable,
    NodeState::Down,
    NodeState::Removed,
];

/// The page that lists the fleet's nodes.
#[component]
pub fn NodesPage(store: AppStore) -> impl IntoView {
    let filter = Memo::new(move |_| store.location.with(read_filter));
    let order = RwSignal::new(nodes::default_order());
    let interaction = HoverFocusTracker::new();
    let stable = Memo::new(move |previous: Option<&nodes::NodeRowOrder>| {
        store.nodes.with(|n| {
            let nodes = n.value.as_deref().unwrap_or_default();
            nodes::stable_rows(
                previous,
                nodes,
                (filter.get(), order.get()),
                interaction.is_active(),
            )
        })
    });
    let rows = Memo::new(move |_| stable.with(|stable| stable.rows.clone()));
    let label_keys = Memo::new(move |_| {
        store
            .nodes
            .with(|n| nodes::label_keys(n.value.as_deref().unwrap_or_default()))
    });
    let page = NodesPageState {
        filter,
        order,
        columns: columns::load(label_keys),
        label_keys,
        rows,
        interaction,
    };
    let (adding, draining) = (RwSignal::new(false), RwSignal::new(false));
    let seats = Signal::derive(move || {
        store.license.with(|l| {
            l.value.as_ref().map_or_else(String::new, |l| {
                format::n_of_m(l.seats_used.into(), l.max_nodes.into()) + " seats in use"
            })
        })
    });
    let actions = view! {
        <TimeRangePicker store />
        <ActionButton store label="Drain\u{2026}" needs=Permission::Operate testid="drain-nodes" run=move || draining.set(true) />
        <ActionButton store label="Add node" needs=Permission::Administer class="primary add" testid="add-node" run=move || adding.set(true) />
    }
    .into_any();
    let state = Memo::new(move |_| {
        store.nodes.with(|n| match &n.value {
            Some(nodes) => Ok(nodes.is_empty()),
            None => Err(n.failure.clone()),
        })
    });
    view! {
        <PageHeader store title="Nodes" context=seats actions />
        {seatless::list(store)}
        {move || match state.get() {
            Err(failure) => view! { <div class="cell">{cell::placeholder(failure.as_ref())}</div> }.into_any(),
            Ok(true) => empty_state(store).into_any(),
            Ok(false) => view! { <div class="page-fill"><NodesToolbar store page /> <table::NodeTable store page /></div> }.into_any(),
        }}
        <AddNodeDialog store open=adding />
        <drain::DrainDialog store page open=draining />
    }
}

fn read_filter(location: &route::PageLocation) -> NodeFilter {
    let configuration = location.get("configuration").unwrap_or_default();
    NodeFilter {
        text: location.get("q").unwrap_or_default().to_lowercase(),
        state: STATES
            .into_iter()
            .find(|s| location.get("state") == Some(status_label::for_node_state(*s).1)),
        configuration: VersionStatusFilter::ALL
            .into_iter()
            .find(|(_, name)| *name == configuration)
            .map_or(VersionStatusFilter::Any, |(value, _)| value),
        group: location.get("group").unwrap_or_default().to_owned(),
    }
}

/// Writes the filter to the URL's query string.
fn write_filter(store: AppStore, filter: &NodeFilter) {
    let configuration = filter.configuration;
    let name = VersionStatusFilter::ALL
        .into_iter()
        .find(|(value, _)| *value == configuration && configuration != VersionStatusFilter::Any)
        .map_or("", |(_, name)| name);
    let state = filter
        .state
        .map_or("", |s| status_label::for_node_state(s).1);
    let pairs = [
        ("q", filter.text.as_str()),
        ("state", state),
        ("configuration", name),
        ("group", &filter.group),
    ];
    navigation::replace(store, &route::build_url("/nodes", &pairs));
}

#[component]
fn NodesToolbar(store: AppStore, page: NodesPageState) -> impl IntoView {
    let set = move |change: &dyn Fn(&mut NodeFilter)| {
        let mut filter = page.filter.get_untracked();
        change(&mut filter);
        write_filter(store, &filter);
    };
    let count = move |state: Option<NodeState>| {
        store.nodes.with(|n| {
            let nodes = n.value.as_deref().unwrap_or_default();
            match state {
                Some(state) => nodes.iter().filter(|n| n.state == state).count(),
                None => nodes::count_members(nodes),
            }
        })
    };
    let state_button = move |state: Option<NodeState>| {
        let (mark, name) = match state {
            Some(state) => {
                let (mark, name) = status_label::for_node_state(state);
                (Some(mark), name)
            }
            None => (None, "all"),
        };
        view! {
            <button type="button" aria-pressed=move || (page.filter.get().state == state).to_string() on:click=move |_| set(&|f| f.state = state)>
                {mark.map(|mark| view! { <MarkIcon mark /> })}
                <span class="capital">{name} " " {move || format::integer(count(state) as u64)}</span>
            </button>
        }
    };
    let text = Signal::derive(move || page.filter.with(|f| f.text.clone()));
    let configuration = Signal::derive(move || {
        let chosen = page.filter.with(|f| f.configuration);
        let found = VersionStatusFilter::ALL
            .into_iter()
            .find(|(v, _)| *v == chosen);
        found.map_or_else(String::new, |(_, name)| name.to_owned())
    });
    let choices: Vec<(String, String)> = VersionStatusFilter::ALL
        .iter()
        // During a rollout, a node's desired version is not necessarily the newest.
        .map(|(_, name)| ((*name).to_owned(), name.replace("newest", "as desired")))
        .collect();
    let choose = move |name: String| {
        let found = VersionStatusFilter::ALL
            .into_iter()
            .find(|(_, w)| *w == name);
        set(&|f| f.configuration = found.map_or(VersionStatusFilter::Any, |(v, _)| v));
    };
    let grouping = move || {
        let keys = page.label_keys.get();
        let mut choices = vec![(String::new(), "none".to_owned())];
        choices.extend(keys.iter().map(|key| (key.clone(), key.clone())));
        let chosen = Signal::derive(move || page.filter.with(|f| f.group.clone()));
        let choose = move |key: String| set(&|f| f.group.clone_from(&key));
        if keys.is_empty() {
            ().into_any()
        } else {
            view! { <Dropdown label="Group" choices=Signal::stored(choices) chosen choose testid="group" /> }.into_any()
        }
    };
    view! {
        <div class="toolbar">
            <SearchField placeholder="Filter by id, host, address, label" text change=move |t: String| set(&|f| f.text = t.to_lowercase()) />
            <div class="segments states" role="group" aria-label="State">
                {state_button(None)}
                {STATES.into_iter().map(|s| state_button(Some(s))).collect_view()}
            </div>
            <Dropdown label="Configuration" choices=Signal::stored(choices) chosen=configuration choose />
            {grouping}
            <span class="grow"></span>
            <span class="context" role="status">{move || {
                let (visible, all) = (page.rows.with(Vec::len), store.nodes.with(|n| n.value.as_ref().map_or(0, Vec::len)));
                (visible < all).then(|| format::n_of_m(visible as u64, all as u64) + " shown")
            }}</span>
            <columns::ColumnChooser columns=page.columns />
        </div>
    }
}

fn empty_state(store: AppStore) -> impl IntoView {
    let listening = move || {
        store.managers.with(|m| {
            let names: Vec<String> = m.value.iter().flatten().map(|m| m.name.clone()).collect();
            format!("Ready: {}", names.join(", "))
        })
    };
    let command = store
        .managers
        .with_untracked(|managers| nodes::join_commands(managers.value.as_deref()));
    let publish = view! { "If none is published yet, it keeps using its own file. " <a href="/configuration">"Configuration"</a> };
    view! {
        <EmptyState title="No nodes yet" text="Create a join token with Add node, and save it as join-token on a machine with krakend-node. Then run this there. It sets the address of one manager; the node finds the others."
            command
            steps=vec![
                ("The node joins and takes a seat", "It gets an id, such as krakend_3f20a44d, and a lease of 7 days.".into_any()),
                ("It applies the fleet\u{2019}s configuration", publish.into_any()),
                ("It serves with or without managers", "If all managers fail, it keeps running until its lease expires.".into_any()),
            ]>
            <p class="waiting-line"><MarkIcon mark=StatusMark::Applying /> <strong>"Waiting for the first node"</strong> <span>{listening}</span></p>
        </EmptyState>
    }
}
