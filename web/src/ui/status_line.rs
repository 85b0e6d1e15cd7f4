//! The status line at the bottom of every page.

use super::mark::MarkIcon;
use crate::data::browser;
use crate::data::failover;
use crate::data::store::{AppStore, EventStreamState};
use crate::data::stream;
use crate::pure::event::StatusMark;
use crate::pure::format;
use krakend_api::GroupStatus;
use leptos::prelude::*;

/// The minimum interval between screen reader announcements.
const ANNOUNCE_INTERVAL_MS: i64 = 10_000;

/// Shows the connection state, leader, manager and node counts, generation, log index, time zone and clock.
#[component]
pub fn StatusLine(store: AppStore) -> impl IntoView {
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
            <span class="reader" role="status" data-testid="announced">{announcement(store)}</span>
            {connection(store)}
            {move || if stale.get() { disconnected_notice(store).into_any() } else { group_summary(store).into_any() }}
            <span class="grow"></span>
            {move || stale.get().then(|| view! {
                <button type="button" class="link" on:click=move |_| stream::open(store)>"Retry now"</button>
            })}
            <span class="part zone">"Times in " {browser::zone_name()}</span>
            <time class="part clock" aria-hidden="true">{move || store.zone().format_hms(store.clock_ms.get())}</time>
        </footer>
    }
}

/// Returns the status text for screen readers. It is updated at most every ten seconds, and only if it has changed.
fn announcement(store: AppStore) -> Memo<String> {
    let slot = Memo::new(move |_| store.clock_ms.get() / ANNOUNCE_INTERVAL_MS);
    Memo::new(move |_| {
        // Read the memo instead of only tracking it. Nothing else reads it, and a memo that was never read does not subscribe to
        // its sources.
        slot.get();
        store.status.with_untracked(|s| {
            let parts = s
                .value
                .as_ref()
                .map(|s| [leader_text(s), quorum_text(s), nodes_text(s)]);
            parts.map_or_else(String::new, |parts| parts.join("; "))
        })
    })
}

fn leader_text(s: &GroupStatus) -> String {
    match &s.leader_name {
        Some(name) => format!("Leader {name}, term {}", s.term),
        None => format!("No leader, term {}", s.term),
    }
}

fn quorum_text(s: &GroupStatus) -> String {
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

fn nodes_text(s: &GroupStatus) -> String {
    match s.nodes_total {
        0 => "No nodes".to_owned(),
        all => format::n_of_m(s.nodes_active.into(), all.into()) + " nodes active",
    }
}

fn connection(store: AppStore) -> impl IntoView {
    let state = move || match store.connection.get() {
        EventStreamState::Live => "live",
        EventStreamState::Reconnecting { .. } => "reconnecting",
        EventStreamState::Connecting => "connecting",
    };
    let label = move || {
        let name = store
            .status
            .with(|s| s.value.as_ref().map(|s| s.answered_by_name.clone()));
        match (store.connection.get(), name) {
            (EventStreamState::Live, Some(name)) => format!("Live from {name}"),
            (EventStreamState::Live, None) => "Live".to_owned(),
            (EventStreamState::Reconnecting { .. }, _) => "Reconnecting".to_owned(),
            (EventStreamState::Connecting, _) => "Connecting".to_owned(),
        }
    };
    view! {
        <span class="connection" data-testid="live" data-state=state>
            {move || {
                let mark = match store.connection.get() {
                    EventStreamState::Live => StatusMark::Live,
                    EventStreamState::Reconnecting { .. } => StatusMark::Reconnecting,
                    EventStreamState::Connecting => StatusMark::Applying,
                };
                view! { <MarkIcon mark /> }
            }}
            {label}
        </span>
    }
}

fn group_summary(store: AppStore) -> impl IntoView {
    move || {
        store.status.with(|s| {
            let s = s.value.as_ref()?;
            let mark = if s.leader_id.is_some() { StatusMark::Leader } else { StatusMark::ManagerUnreachable };
            Some(view! {
                <a class="part leader" href="/managers"><MarkIcon mark /> {leader_text(s)}</a>
                <a class="part managers" href="/managers">{quorum_text(s)}</a>
                <a class="part nodes" href="/nodes">{nodes_text(s)}</a>
                <a class="part generation" href="/configuration">{format!("Generation {}", format::integer(s.generation))}</a>
                <span class="part index" aria-hidden="true">{format!("Index {}", format::integer(s.applied_index))}</span>
            })
        })
    }
}

fn disconnected_notice(store: AppStore) -> impl IntoView {
    move || {
        let EventStreamState::Reconnecting { last_message_ms } = store.connection.get() else {
            return None;
        };
        let name = store.status.with(|s| {
            s.value
                .as_ref()
                .map_or_else(browser::host, |s| s.answered_by_name.clone())
        });
        let at = store.zone().format_hms(last_message_ms);
        let age = move || format::duration(store.clock_ms.get() - last_message_ms);
        Some(view! {
            <span class="part" role="alert">{format!("No response from {name} since {at}")}</span>
            {move || match (store.failover_target.get(), store.probed_manager.get()) {
                (Some(target), _) => {
                    let draft = if store.drafts().is_empty() { "" } else { " with your draft" };
                    let text = format!("Switch to {}{draft}", target.name);
                    let url = target.url.clone();
                    let on_click = move |e: web_sys::MouseEvent| {
                        e.prevent_default();
                        failover::switch_to(store, &url);
                    };
                    view! { <a class="part link" data-testid="elsewhere" href=target.url on:click=on_click>{text}</a> }.into_any()
                }
                (None, Some(name)) => view! { <span class="part managers" data-testid="trying">{format!("Trying {name}")}</span> }.into_any(),
                (None, None) => view! { <span class="part managers">"Retrying automatically"</span> }.into_any(),
            }}
            <span class="part nodes" aria-hidden="true">{format!("Data from {at}, ")} {age} " old"</span>
        })
    }
}
