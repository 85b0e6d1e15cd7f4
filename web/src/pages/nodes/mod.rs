//! All nodes of the fleet: filter, sort, and a table that draws what is seen.

mod add;
mod columns;
pub mod row;
mod table;

use crate::data::navigation;
use crate::data::store::Store;
use crate::pure::columns::Column;
use crate::pure::event::Mark;
use crate::pure::nodes::{self, Configuration, Filter, Order};
use crate::pure::state;
use crate::pure::{format, route};
use crate::ui::button::Action;
use crate::ui::cell;
use crate::ui::control::{Choice, Ranges, SearchField};
use crate::ui::empty::Empty;
use crate::ui::frame::Head;
use crate::ui::mark::MarkIcon;
use crate::ui::reader::Reader;
use krakend_api::{NodeState, Role};
use leptos::prelude::*;

/// Filter and order of the page. The filter is in the address, so it can be sent to somebody.
#[derive(Clone, Copy)]
pub struct View {
    pub filter: Memo<Filter>,
    pub order: RwSignal<Order>,
    pub columns: RwSignal<Vec<Column>>,
    /// Ids of the nodes that are shown, in order.
    pub rows: Memo<Vec<String>>,
    pub label_keys: Memo<Vec<String>>,
    pub reader: Reader,
}

const STATES: [NodeState; 4] = [
    NodeState::Active,
    NodeState::Unreachable,
    NodeState::Down,
    NodeState::Removed,
];

/// The page.
#[component]
pub fn Nodes(store: Store) -> impl IntoView {
    let filter = Memo::new(move |_| store.place.with(read_filter));
    let order = RwSignal::new(nodes::default_order());
    let reader = Reader::new();
    let held = Memo::new(move |before: Option<&nodes::Rows>| {
        store.nodes.with(|n| {
            let nodes = n.value.as_deref().unwrap_or_default();
            nodes::held(before, nodes, (filter.get(), order.get()), reader.is_busy())
        })
    });
    let rows = Memo::new(move |_| held.with(|held| held.rows.clone()));
    let label_keys = Memo::new(move |_| {
        store
            .nodes
            .with(|n| nodes::label_keys(n.value.as_deref().unwrap_or_default()))
    });
    let page = View {
        filter,
        order,
        columns: columns::remembered(label_keys),
        label_keys,
        rows,
        reader,
    };
    let adding = RwSignal::new(false);
    let seats = Signal::derive(move || {
        store.license.with(|l| {
            l.value.as_ref().map_or_else(String::new, |l| {
                format::of(l.seats_used.into(), l.max_nodes.into()) + " seats in use"
            })
        })
    });
    let actions = view! {
        <Ranges store />
        <Action store label="Add node" need=Role::Admin class="primary add" testid="add-node" run=move || adding.set(true) />
    }
    .into_any();
    let state = Memo::new(move |_| {
        store.nodes.with(|n| match &n.value {
            Some(nodes) => Ok(nodes.is_empty()),
            None => Err(n.failure.clone()),
        })
    });
    view! {
        <Head store title="Nodes" context=seats actions />
        {move || match state.get() {
            Err(failure) => view! { <div class="cell">{cell::missing(failure.as_ref())}</div> }.into_any(),
            Ok(true) => nothing(store).into_any(),
            Ok(false) => view! { <div class="page-fill"><Toolbar store page /> <table::Table store page /></div> }.into_any(),
        }}
        <add::AddNode store open=adding />
    }
}

fn read_filter(place: &route::Place) -> Filter {
    let configuration = place.get("configuration").unwrap_or_default();
    Filter {
        text: place.get("q").unwrap_or_default().to_lowercase(),
        state: STATES
            .into_iter()
            .find(|s| place.get("state") == Some(state::of_node(*s).1)),
        configuration: Configuration::ALL
            .into_iter()
            .find(|(_, word)| *word == configuration)
            .map_or(Configuration::Any, |(value, _)| value),
        group: place.get("group").unwrap_or_default().to_owned(),
    }
}

/// Puts the filter into the address.
fn filtered(store: Store, filter: &Filter) {
    let configuration = filter.configuration;
    let word = Configuration::ALL
        .into_iter()
        .find(|(value, _)| *value == configuration && configuration != Configuration::Any)
        .map_or("", |(_, word)| word);
    let state = filter.state.map_or("", |s| state::of_node(s).1);
    let pairs = [
        ("q", filter.text.as_str()),
        ("state", state),
        ("configuration", word),
        ("group", &filter.group),
    ];
    navigation::replace(store, &route::address("/nodes", &pairs));
}

#[component]
fn Toolbar(store: Store, page: View) -> impl IntoView {
    let set = move |change: &dyn Fn(&mut Filter)| {
        let mut filter = page.filter.get_untracked();
        change(&mut filter);
        filtered(store, &filter);
    };
    let count = move |state: Option<NodeState>| {
        store.nodes.with(|n| {
            let nodes = n.value.as_deref().unwrap_or_default();
            match state {
                Some(state) => nodes.iter().filter(|n| n.state == state).count(),
                None => nodes::living(nodes),
            }
        })
    };
    let state_button = move |state: Option<NodeState>| {
        let (mark, word) = match state {
            Some(state) => {
                let (mark, word) = state::of_node(state);
                (Some(mark), word)
            }
            None => (None, "all"),
        };
        view! {
            <button type="button" aria-pressed=move || (page.filter.get().state == state).to_string() on:click=move |_| set(&|f| f.state = state)>
                {mark.map(|mark| view! { <MarkIcon mark /> })}
                <span class="capital">{word} " " {move || format::integer(count(state) as u64)}</span>
            </button>
        }
    };
    let text = Signal::derive(move || page.filter.with(|f| f.text.clone()));
    let configuration = Signal::derive(move || {
        let chosen = page.filter.with(|f| f.configuration);
        let found = Configuration::ALL.into_iter().find(|(v, _)| *v == chosen);
        found.map_or_else(String::new, |(_, word)| word.to_owned())
    });
    let choices: Vec<(String, String)> = Configuration::ALL
        .iter()
        // During a rollout what a node is to serve need not be the newest version.
        .map(|(_, word)| ((*word).to_owned(), word.replace("newest", "as desired")))
        .collect();
    let choose = move |word: String| {
        let found = Configuration::ALL.into_iter().find(|(_, w)| *w == word);
        set(&|f| f.configuration = found.map_or(Configuration::Any, |(v, _)| v));
    };
    let grouping = move || {
        let keys = page.label_keys.get();
        let mut choices = vec![(String::new(), "none".to_owned())];
        choices.extend(keys.iter().map(|key| (key.clone(), key.clone())));
        let chosen = Signal::derive(move || page.filter.with(|f| f.group.clone()));
        let choose = move |key: String| set(&|f| f.group.clone_from(&key));
        match keys.is_empty() {
            true => ().into_any(),
            false => view! { <Choice label="Group" choices=Signal::stored(choices) chosen choose testid="group" /> }.into_any(),
        }
    };
    view! {
        <div class="toolbar">
            <SearchField placeholder="Filter by id, host, address, label" text change=move |t: String| set(&|f| f.text = t.to_lowercase()) />
            <div class="segments states" role="group" aria-label="State">
                {state_button(None)}
                {STATES.into_iter().map(|s| state_button(Some(s))).collect_view()}
            </div>
            <Choice label="Configuration" choices=Signal::stored(choices) chosen=configuration choose />
            {grouping}
            <span class="grow"></span>
            <span class="context" role="status">{move || {
                let (shown, all) = (page.rows.with(Vec::len), store.nodes.with(|n| n.value.as_ref().map_or(0, Vec::len)));
                (shown < all).then(|| format::of(shown as u64, all as u64) + " shown")
            }}</span>
            <columns::Chooser columns=page.columns />
        </div>
    }
}

fn nothing(store: Store) -> impl IntoView {
    let listening = move || {
        store.managers.with(|m| {
            let names: Vec<String> = m.value.iter().flatten().map(|m| m.name.clone()).collect();
            format!("Ready: {}", names.join(", "))
        })
    };
    let command = store
        .managers
        .with_untracked(|m| nodes::join_command(m.value.as_deref()));
    let publish = view! { "If none is published yet, it keeps using its own file. " <a href="/configuration">"Configuration"</a> };
    view! {
        <Empty title="No nodes yet" text="Create a join token with Add node, then run this on the machine with krakend-node. It sets the address of one manager; the node finds the others."
            command
            steps=vec![
                ("The node joins and takes a seat", "It gets an id, such as krakend_3f20a44d, and a lease of 7 days.".into_any()),
                ("It applies the fleet\u{2019}s configuration", publish.into_any()),
                ("It serves with or without managers", "If all managers fail, it keeps running until its lease expires.".into_any()),
            ]>
            <p class="waiting-line"><MarkIcon mark=Mark::Applying /> <strong>"Waiting for the first node"</strong> <span>{listening}</span></p>
        </Empty>
    }
}
