//! Moves drafts to the page of another manager, whose origin has its own local storage.
//!
//! The old page opens the new one in another tab. The new page announces itself, receives the drafts in a message, and replies with
//! the fleets that it took, whose drafts the old page then deletes. A URL would not do: drafts can be large and hold secrets, and
//! anyone can write a link. The browser vouches for a message's origin, and delivers it only to the origin that the sender names.

use std::cell::Cell;
use std::sync::Arc;

use leptos::ev;
use leptos::prelude::*;
use serde::{Deserialize, Serialize};
use wasm_bindgen::{JsCast, JsValue};
use web_sys::{MessageEvent, Window};

use super::browser;
use super::drafts::{self, StoredDraft};
use super::store::{AppStore, ConfirmPrompt};
use crate::pure::failover;

#[derive(Serialize, Deserialize)]
enum TransferMessage {
    Ready,
    Drafts(Vec<MovedDraft>),
    /// The names of the drafts that were saved.
    Accepted(Vec<String>),
}

#[derive(Serialize, Deserialize)]
struct MovedDraft {
    draft: StoredDraft,
    message: String,
}

thread_local!(static HAS_MOVED_DRAFTS: Cell<bool> = const { Cell::new(false) });

/// Whether this page has handed drafts to another manager's page. It must then not move on to a third one, which lacks them.
pub fn has_moved_drafts() -> bool {
    HAS_MOVED_DRAFTS.get()
}

fn post(to: &Window, origin: &str, message: &TransferMessage) {
    let text = serde_json::to_string(message).unwrap_or_default();
    // If the other page is gone, the drafts stay where they are.
    to.post_message(&text.into(), origin).unwrap_or_default();
}

/// Calls `handle` with the origin and content of each message from `peer`, for the lifetime of the page.
fn listen(peer: JsValue, handle: Box<dyn Fn(String, TransferMessage)>) {
    let _listener = window_event_listener(ev::message, move |event: MessageEvent| {
        let is_from_peer = event.source().is_some_and(|it| JsValue::from(it) == peer);
        let text = event.data().as_string().filter(|_| is_from_peer);
        if let Some(message) = text.and_then(|it| serde_json::from_str(&it).ok()) {
            handle(event.origin(), message);
        }
    });
}

/// Opens `url` in a new tab and hands it the drafts. Browsers allow this only during a click.
pub fn open_with_drafts(store: AppStore, url: &str) {
    let target = web_sys::Url::new(url)
        .map(|it| it.origin())
        .unwrap_or_default();
    let Ok(Some(tab)) = window().open_with_url(url) else {
        let text =
            "The browser blocked the new tab that takes your draft. Allow pop-ups for this page.";
        return store.show_toast(text.to_owned(), true);
    };
    let peer = JsValue::from(tab.clone());
    let handle = move |origin: String, message| match message {
        _ if origin != target => {}
        TransferMessage::Ready => {
            let moved = store.drafts().into_iter().map(|draft| MovedDraft {
                message: drafts::message_of(&draft.name()),
                draft,
            });
            post(&tab, &target, &TransferMessage::Drafts(moved.collect()));
        }
        TransferMessage::Accepted(fleets) if !fleets.is_empty() => {
            HAS_MOVED_DRAFTS.set(true);
            fleets.iter().for_each(|it| store.delete_draft(it));
            store.draft_revision.update(|it| *it += 1);
            store.show_toast("Your draft has moved to the new tab.".to_owned(), false);
        }
        TransferMessage::Accepted(_) => {
            let text = "Your draft stays in this tab, because the new tab has another one.";
            store.show_toast(text.to_owned(), true);
        }
        TransferMessage::Drafts(_) => {}
    };
    listen(peer, Box::new(handle));
}

/// Requests the drafts of the page that opened this one, once the user is signed in and the managers are known.
pub fn receive_from_opener(store: AppStore) {
    let Some(opener) = window().opener().ok().filter(JsValue::is_truthy) else {
        return;
    };
    let handle = move |origin: String, message| {
        if let TransferMessage::Drafts(drafts) = message {
            offer(store, origin, drafts);
        }
    };
    listen(opener.clone(), Box::new(handle));
    Effect::new(move |was_ready: Option<bool>| {
        let is_ready = was_ready == Some(true) || store.managers.with(|it| it.value.is_some());
        if is_ready && was_ready != Some(true) {
            post(opener.unchecked_ref(), "*", &TransferMessage::Ready);
        }
        is_ready
    });
}

/// Takes the drafts if they come from a manager's address. Any other origin, such as a load balancer's, needs confirmation.
fn offer(store: AppStore, origin: String, drafts: Vec<MovedDraft>) {
    let host = origin
        .strip_prefix(&format!("{}//", browser::scheme()))
        .unwrap_or_default();
    let is_manager = store.managers.with_untracked(|it| {
        !host.is_empty() && failover::is_direct(it.value.as_deref().unwrap_or_default(), host)
    });
    if drafts.is_empty() {
        return;
    }
    if is_manager {
        return store.show_toast(accept(store, &origin, &drafts), false);
    }
    store.prompt_options.set(Vec::new());
    store.prompt_fleet.set(None);
    store.prompt.set(Some(ConfirmPrompt {
        title: "Continue with the draft from the other tab?".to_owned(),
        consequences: vec![(
            format!("It comes from {origin}."),
            "Continue only if you wrote it there.".to_owned(),
        )],
        required_input: None,
        cancel_label: "Leave it there".to_owned(),
        confirm_label: "Take the draft".to_owned(),
        dangerous: false,
        run: Arc::new(move || {
            let result = accept(store, &origin, &drafts);
            Box::pin(async { Ok(result) })
        }),
    }));
}

/// Saves the drafts, but never over another one. Returns a message for the user.
fn accept(store: AppStore, origin: &str, moved: &[MovedDraft]) -> String {
    let (mut accepted, mut conflicts) = (Vec::new(), Vec::new());
    for MovedDraft { draft, message } in moved {
        if store.draft_of(&draft.name()).is_some_and(|it| it != *draft) {
            conflicts.push(draft.name());
        } else if store.save_draft(draft.clone()) {
            drafts::save_message(&draft.name(), message);
            accepted.push(draft.name());
        }
    }
    store.draft_revision.update(|it| *it += 1);
    let opener = window().opener().unwrap_or_default();
    post(
        opener.unchecked_ref(),
        origin,
        &TransferMessage::Accepted(accepted),
    );
    if conflicts.is_empty() {
        return "Your draft came with you.".to_owned();
    }
    let fleets = conflicts.join(", ");
    format!(
        "There is an earlier draft for {fleets} here. Your newer one stays in the other tab: discard this one and switch again."
    )
}
