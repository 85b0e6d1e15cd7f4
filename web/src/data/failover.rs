//! Finds another manager when the one that served the page is gone, and opens the same page there.
//!
//! Pages may not read what another address answers, so all that is asked is whether anybody answers; the manager's content
//! security policy names the addresses that may be asked. The session's cookie is good at every manager that the browser
//! knows by the same host name. Under another one the page exchanges a ticket, which the stream renews and which lives for minutes;
//! without it the sign-in page opens, with the page that was asked for behind it.

use leptos::prelude::*;
use std::cell::RefCell;

use gloo_net::http::RequestBuilder;
use leptos::task::spawn_local;
use web_sys::{RequestCache, RequestCredentials, RequestMode};

use super::browser;
use super::model::{EventStreamState, FailoverTarget};
use super::store::AppStore;
use crate::pure::failover;

thread_local! {
    /// Keeps the reader signed in at another manager; nowhere else is it kept.
    static TICKET: RefCell<String> = const { RefCell::new(String::new()) };
}

/// Keeps the newest ticket. An empty one forgets it.
pub fn set_ticket(ticket: String) {
    TICKET.set(ticket);
}

/// The ticket, which is forgotten; empty without.
pub fn take_ticket() -> String {
    TICKET.take()
}

/// Opens a page at another manager, signed in as here.
pub fn switch_to(url: &str) {
    TICKET.with_borrow(|ticket| browser::navigate_to(&failover::with_ticket(url, ticket)));
}

/// Once a second while nothing is heard. `turn` moves with every call.
pub fn probe_next_manager(store: AppStore, attempt: u64) {
    let EventStreamState::Reconnecting { last_message_ms } = store.connection.get_untracked()
    else {
        return;
    };
    let silent_ms = store.now_ms() - last_message_ms;
    let request_failed = store.status.with_untracked(|s| s.failure.is_some());
    if silent_ms < failover::FAILOVER_DELAY_MS
        || !(request_failed || silent_ms > failover::STALL_TIMEOUT_MS)
    {
        return;
    }
    let host = browser::host();
    let found = store.managers.with_untracked(|m| {
        let managers = m.value.as_deref().unwrap_or_default();
        let next = failover::next_candidate(managers, &host, attempt).cloned();
        next.map(|next| (next, failover::is_direct(managers, &host)))
    });
    let Some((next, direct)) = found else { return };
    store.probed_manager.set(Some(next.name.clone()));
    let scheme = browser::scheme();
    let url = failover::target_url(
        &scheme,
        &next,
        &browser::current_url(),
        browser::storage_get,
    );
    spawn_local(async move {
        let is_up = is_reachable(&format!("{scheme}//{}/livez", next.http_address)).await;
        let is_disconnected = matches!(
            store.connection.get_untracked(),
            EventStreamState::Reconnecting { .. }
        );
        if !is_up || !is_disconnected {
            return;
        }
        if direct && !has_unsaved_input(store) {
            switch_to(&url);
        } else {
            let name = next.name;
            store
                .failover_target
                .set(Some(FailoverTarget { name, url }));
        }
    });
}

/// Takes over what the page brought along from another manager.
pub fn restore_transferred_state() {
    let Some(fragment) = browser::take_failover_fragment() else {
        return;
    };
    for (key, value) in failover::parse_preferences(&fragment).unwrap_or_default() {
        browser::storage_set(key, &value);
    }
    set_ticket(failover::parse_ticket(&fragment).to_owned());
}

/// True while something is typed or shown that would be lost: then the reader says when to go.
fn has_unsaved_input(store: AppStore) -> bool {
    // Another address has a storage of its own: a draft would stay behind.
    has_draft(store) || browser::has_element("dialog[open]")
}

/// True while this browser keeps a draft for this address, of whichever fleet.
pub fn has_draft(store: AppStore) -> bool {
    let unsaved = store.unsaved_drafts.with_untracked(|all| !all.is_empty());
    unsaved || browser::storage_has_prefix("draft:")
}

/// Whether anybody answers there; what it answers cannot be read.
async fn is_reachable(url: &str) -> bool {
    let request = RequestBuilder::new(url)
        .mode(RequestMode::NoCors)
        .credentials(RequestCredentials::Omit)
        .cache(RequestCache::NoStore);
    request.send().await.is_ok()
}
