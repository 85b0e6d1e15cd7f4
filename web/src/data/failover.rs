//! Fails over to another manager when the one that served the page is gone, and opens the same page there.
//!
//! A page cannot read cross-origin responses, so the probe only checks that there is a response. The manager's content security
//! policy lists the origins that may be probed. The session cookie is valid at every manager that has the same host name. For
//! another host name, the page signs in with a ticket that the event stream renews and that lives for a few minutes. Without a
//! ticket, the sign-in page opens first and then leads to the requested page.

use leptos::prelude::*;
use std::cell::RefCell;

use gloo_net::http::RequestBuilder;
use krakend_api::{Manager, ManagerRole};
use leptos::task::spawn_local;
use web_sys::{RequestCache, RequestCredentials, RequestMode};

use super::browser;
use super::model::{EventStreamState, FailoverTarget};
use super::store::AppStore;
use crate::pure::failover;

thread_local! {
    /// The ticket that signs the user in at another manager. It is stored only here, in memory.
    static TICKET: RefCell<String> = const { RefCell::new(String::new()) };
}

/// Stores the newest ticket. An empty string clears it.
pub fn set_ticket(ticket: String) {
    TICKET.set(ticket);
}

/// Removes and returns the ticket, or an empty string if there is none.
pub fn take_ticket() -> String {
    TICKET.take()
}

/// Opens `url` at another manager, and passes the ticket so that the user stays signed in. With drafts, it opens a new tab.
pub fn switch_to(store: AppStore, url: &str) {
    let url = TICKET.with_borrow(|ticket| failover::with_ticket(url, ticket));
    if store.drafts().is_empty() {
        browser::navigate_to(&url);
    } else {
        super::draft_transfer::open_with_drafts(store, &url);
    }
}

/// The URL of this page at another manager, if `removed` is the one that serves it.
pub fn url_after_removal(store: AppStore, removed: &Manager) -> Option<String> {
    let host = browser::host();
    if !failover::is_direct(std::slice::from_ref(removed), &host) {
        return None;
    }
    let mut managers = store.managers.get_untracked().value?;
    managers.retain(|manager| manager.role != ManagerRole::Unreachable);
    let next = failover::next_candidate(&managers, &host, 0)?;
    let (scheme, location) = (browser::scheme(), browser::current_url());
    Some(failover::target_url(
        &scheme,
        next,
        &location,
        browser::storage_get,
    ))
}

/// Probes another manager and fails over if it responds. Called periodically while the event stream is down, with an increasing
/// `attempt`.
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
        // Check this after the probe, because the drafts can move while it is in flight.
        let has_target = store.failover_target.with_untracked(Option::is_some);
        if has_target && super::draft_transfer::has_moved_drafts() {
            return;
        }
        if direct && !has_unsaved_input(store) {
            switch_to(store, &url);
        } else {
            let name = next.name;
            store
                .failover_target
                .set(Some(FailoverTarget { name, url }));
        }
    });
}

/// After a failover, restores the preferences and the ticket that were passed in the URL fragment. Returns whether a
/// failover opened this page.
pub fn restore_transferred_state() -> bool {
    let Some(fragment) = browser::take_failover_fragment() else {
        return false;
    };
    for (key, value) in failover::parse_preferences(&fragment).unwrap_or_default() {
        browser::storage_set(key, &value);
    }
    set_ticket(failover::parse_ticket(&fragment).to_owned());
    true
}

/// Whether there is a draft, whose transfer needs a click, or an open dialog. If so, the user decides when to fail over.
fn has_unsaved_input(store: AppStore) -> bool {
    !store.drafts().is_empty() || browser::has_element("dialog[open]")
}

/// Whether a server responds at `url`. The cross-origin response itself is opaque.
async fn is_reachable(url: &str) -> bool {
    let request = RequestBuilder::new(url)
        .mode(RequestMode::NoCors)
        .credentials(RequestCredentials::Omit)
        .cache(RequestCache::NoStore);
    request.send().await.is_ok()
}
