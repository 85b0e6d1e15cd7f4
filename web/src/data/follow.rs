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
use super::model::{Connection, Elsewhere};
use super::store::Store;
use crate::pure::follow;

thread_local! {
    /// Keeps the reader signed in at another manager; nowhere else is it kept.
    static TICKET: RefCell<String> = const { RefCell::new(String::new()) };
}

/// Keeps the newest ticket. An empty one forgets it.
pub fn keep_ticket(ticket: String) {
    TICKET.set(ticket);
}

/// The ticket, which is forgotten; empty without.
pub fn take_ticket() -> String {
    TICKET.take()
}

/// Opens a page at another manager, signed in as here.
pub fn leave_for(address: &str) {
    TICKET.with_borrow(|ticket| browser::leave_for(&follow::with_ticket(address, ticket)));
}

/// Once a second while nothing is heard. `turn` moves with every call.
pub fn step(store: Store, turn: u64) {
    let Connection::Reconnecting { heard_ms } = store.connection.get_untracked() else {
        return;
    };
    let silent_ms = store.now_ms() - heard_ms;
    let refused = store.status.with_untracked(|s| s.failure.is_some());
    if silent_ms < follow::PATIENCE_MS || !(refused || silent_ms > follow::STALLED_MS) {
        return;
    }
    let host = browser::host();
    let found = store.managers.with_untracked(|m| {
        let managers = m.value.as_deref().unwrap_or_default();
        let next = follow::next(managers, &host, turn).cloned();
        next.map(|next| (next, follow::is_direct(managers, &host)))
    });
    let Some((next, direct)) = found else { return };
    store.trying.set(Some(next.name.clone()));
    let scheme = browser::scheme();
    let address = follow::address(&scheme, &next, &browser::address(), browser::recall);
    spawn_local(async move {
        let there = answers(&format!("{scheme}//{}/livez", next.http_address)).await;
        let lost = matches!(
            store.connection.get_untracked(),
            Connection::Reconnecting { .. }
        );
        if !there || !lost {
            return;
        }
        if direct && !is_busy(store) {
            leave_for(&address);
        } else {
            let name = next.name;
            store.elsewhere.set(Some(Elsewhere { name, address }));
        }
    });
}

/// Takes over what the page brought along from another manager.
pub fn arrive() {
    let Some(brought) = browser::brought() else {
        return;
    };
    for (key, value) in follow::carried(&brought).unwrap_or_default() {
        browser::remember(key, &value);
    }
    keep_ticket(follow::ticket(&brought).to_owned());
}

/// True while something is typed or shown that would be lost: then the reader says when to go.
fn is_busy(store: Store) -> bool {
    // Another address has a storage of its own: a draft would stay behind.
    has_draft(store) || browser::has("dialog[open]")
}

/// True while this browser keeps a draft for this address, of whichever fleet.
pub fn has_draft(store: Store) -> bool {
    let unsaved = store.unsaved.with_untracked(|all| !all.is_empty());
    unsaved || browser::remembers_any("draft:")
}

/// Whether anybody answers there; what it answers cannot be read.
async fn answers(url: &str) -> bool {
    let request = RequestBuilder::new(url)
        .mode(RequestMode::NoCors)
        .credentials(RequestCredentials::Omit)
        .cache(RequestCache::NoStore);
    request.send().await.is_ok()
}
