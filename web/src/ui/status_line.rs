//! The line at the bottom of every page.

use super::button::ask;
use super::mark::MarkIcon;
use crate::data::browser;
use crate::data::follow;
use crate::data::store::{Ask, Connection, Store};
use crate::data::stream;
use crate::pure::event::Mark;
use crate::pure::format;
use krakend_api::GroupStatus;
use leptos::prelude::*;
use std::sync::Arc;

/// So often at most readers are told what has changed.
const SAID_EVERY_MS: i64 = 10_000;

/// Connection, leader, managers, nodes, generation, index, zone, clock.
#[component]
pub fn StatusLine(store: Store) -> impl IntoView {
    let stale = Memo::new(move |_| store.is_stale());
    let no_leader = Memo::new(move |_| {
        store
            .status
            .with(|s| s.value.as_ref().is_some_and(|s| s.leader_id.is_none()))
    });
    let class = move || match (stale.get(), no_leader.get()) {
        (true, _) => "status-line reconnecting",
        (_, true) => "status-line no-leader",
        _ => "status-line",
    };
    view! {
        <footer class=class data-testid="status-line">
            <span class="reader" role="status" data-testid="announced">{announced(store)}</span>
            {connection(store)}
            {move || if stale.get() { old(store).into_any() } else { facts(store).into_any() }}
            <span class="grow"></span>
            {move || stale.get().then(|| view! {
                <button type="button" class="link" on:click=move |_| stream::open(store)>"Retry now"</button>
            })}
            <span class="part zone">"Times in " {browser::zone_name()}</span>
            <time class="part clock" aria-hidden="true">{move || store.zone().seconds(store.clock_ms.get())}</time>
        </footer>
    }
}

/// What readers hear of the line: at most every ten seconds, and only what is new.
fn announced(store: Store) -> Memo<String> {
    let slot = Memo::new(move |_| store.clock_ms.get() / SAID_EVERY_MS);
    Memo::new(move |_| {
        // Read, not just tracked: nobody else does, and a memo that was never read follows nothing.
        slot.get();
        store.status.with_untracked(|s| {
            let parts = s.value.as_ref().map(|s| [leader(s), writes(s), nodes(s)]);
            parts.map_or_else(String::new, |parts| parts.join("; "))
        })
    })
}

fn leader(s: &GroupStatus) -> String {
    match &s.leader_name {
        Some(name) => format!("Leader {name}, term {}", s.term),
        None => format!("No leader, term {}", s.term),
    }
}

fn writes(s: &GroupStatus) -> String {
    if s.leader_id.is_none() {
        return format!(
            "{} of {} managers needed for changes",
            s.voters / 2 + 1,
            s.voters
        );
    }
    let can_lose = match s.can_lose {
        0 => "none can fail".to_owned(),
        n => format!("{n} can fail"),
    };
    format!(
        "{} of {} managers, {can_lose}",
        s.reachable_voters, s.voters
    )
}

fn nodes(s: &GroupStatus) -> String {
    match s.nodes_total {
        0 => "No nodes".to_owned(),
        all => format::of(s.nodes_active.into(), all.into()) + " nodes active",
    }
}

fn connection(store: Store) -> impl IntoView {
    let state = move || match store.connection.get() {
        Connection::Live => "live",
        Connection::Reconnecting { .. } => "reconnecting",
        Connection::Connecting => "connecting",
    };
    let from = move || {
        let name = store
            .status
            .with(|s| s.value.as_ref().map(|s| s.answered_by_name.clone()));
        match (store.connection.get(), name) {
            (Connection::Live, Some(name)) => format!("Live from {name}"),
            (Connection::Live, None) => "Live".to_owned(),
            (Connection::Reconnecting { .. }, _) => "Reconnecting".to_owned(),
            (Connection::Connecting, _) => "Connecting".to_owned(),
        }
    };
    view! {
        <span class="connection" data-testid="live" data-state=state>
            {move || {
                let mark = match store.connection.get() {
                    Connection::Live => Mark::Live,
                    Connection::Reconnecting { .. } => Mark::Reconnecting,
                    Connection::Connecting => Mark::Applying,
                };
                view! { <MarkIcon mark /> }
            }}
            {from}
        </span>
    }
}

fn facts(store: Store) -> impl IntoView {
    move || {
        store.status.with(|s| {
            let s = s.value.as_ref()?;
            let mark = if s.leader_id.is_some() { Mark::Leader } else { Mark::ManagerUnreachable };
            Some(view! {
                <a class="part leader" href="/managers"><MarkIcon mark /> {leader(s)}</a>
                <a class="part managers" href="/managers">{writes(s)}</a>
                <a class="part nodes" href="/nodes">{nodes(s)}</a>
                <a class="part generation" href="/configuration">{format!("Generation {}", format::integer(s.generation))}</a>
                <span class="part index" aria-hidden="true">{format!("Index {}", format::integer(s.applied_index))}</span>
            })
        })
    }
}

fn old(store: Store) -> impl IntoView {
    move || {
        let Connection::Reconnecting { heard_ms } = store.connection.get() else {
            return None;
        };
        let name = store.status.with(|s| {
            s.value
                .as_ref()
                .map_or_else(browser::host, |s| s.answered_by_name.clone())
        });
        let at = store.zone().seconds(heard_ms);
        let age = move || format::duration(store.clock_ms.get() - heard_ms);
        Some(view! {
            <span class="part" role="alert">{format!("No response from {name} since {at}")}</span>
            {move || match (store.elsewhere.get(), store.trying.get()) {
                (Some(there), _) => {
                    let text = format!("Switch to {}", there.name);
                    let address = there.address.clone();
                    let leave = move |e: web_sys::MouseEvent| {
                        e.prevent_default();
                        leave(store, &address);
                    };
                    view! { <a class="part link" data-testid="elsewhere" href=there.address on:click=leave>{text}</a> }.into_any()
                }
                (None, Some(name)) => view! { <span class="part managers" data-testid="trying">{format!("Trying {name}")}</span> }.into_any(),
                (None, None) => view! { <span class="part managers">"Retrying automatically"</span> }.into_any(),
            }}
            <span class="part nodes" aria-hidden="true">{format!("Data from {at}, ")} {age} " old"</span>
        })
    }
}

/// Opens the page at another manager. A draft cannot go along, so it is asked for.
fn leave(store: Store, address: &str) {
    if !follow::has_draft(store) {
        return follow::leave_for(address);
    }
    let address = address.to_owned();
    let here = browser::host();
    ask(
        store,
        Ask {
            title: "Switch without your draft?".to_owned(),
            consequence: vec![(
                format!("Your draft stays at {here}."),
                "It is there again when you return to that address.".to_owned(),
            )],
            typed: None,
            safe: "Stay here".to_owned(),
            danger: "Switch".to_owned(),
            dangerous: true,
            run: Arc::new(move || {
                follow::leave_for(&address);
                Box::pin(async { Ok("Switching.".to_owned()) })
            }),
        },
    );
}
