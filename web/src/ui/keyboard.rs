//! The global keyboard shortcuts, and the dialog that lists them.

use super::dialog::ModalDialog;
use crate::data::browser;
use crate::data::navigation;
use crate::data::store::{AppStore, LoginState};
use crate::pure::route::NavSection;
use crate::pure::shortcuts::{ShortcutAction, ShortcutParser};
use leptos::ev;
use leptos::prelude::*;
use wasm_bindgen::JsCast;
use web_sys::{Element, HtmlElement, KeyboardEvent};

/// Handles keyboard shortcuts for the lifetime of the page.
pub fn listen(store: AppStore) {
    let keys = StoredValue::new(ShortcutParser::default());
    let _listener = window_event_listener(ev::keydown, move |event: KeyboardEvent| {
        let has_modifier = event.ctrl_key() || event.meta_key() || event.alt_key();
        if has_modifier || !matches!(store.login.get_untracked(), LoginState::SignedIn(_)) {
            return;
        }
        let target: Option<Element> = event.target().and_then(|t| t.dyn_into().ok());
        let is_inside = |selector: &str| {
            target
                .as_ref()
                .is_some_and(|t| t.closest(selector).ok().flatten().is_some())
        };
        let typing = is_inside("input, textarea, select, [contenteditable]");
        if is_inside("dialog") || event.default_prevented() {
            return;
        }
        let action = keys.try_update_value(|keys| keys.press(&event.key(), typing));
        if let Some(Some(action)) = action {
            perform(store, action, &event);
        }
    });
}

fn perform(store: AppStore, action: ShortcutAction, event: &KeyboardEvent) {
    match action {
        ShortcutAction::Search => {
            event.prevent_default();
            browser::focus("#sheet input[type=search]");
        }
        ShortcutAction::Open(section) => navigation::navigate(store, section.path()),
        ShortcutAction::NextRow => move_row_focus(1),
        ShortcutAction::PreviousRow => move_row_focus(-1),
        ShortcutAction::ShorterRange => store.step_range(false),
        ShortcutAction::LongerRange => store.step_range(true),
        ShortcutAction::Help => store.help_open.set(true),
        ShortcutAction::Close => {
            store.toast.set(None);
            browser::focus("#sheet");
        }
    }
}

/// Moves the focus among the rows of the page; Enter then follows the row's own link.
pub fn move_row_focus(delta: i32) {
    let Some(document) = web_sys::window().and_then(|w| w.document()) else {
        return;
    };
    let Ok(rows) = document.query_selector_all("#sheet .row-link") else {
        return;
    };
    let count = i32::try_from(rows.length()).unwrap_or(0);
    let active = document.active_element();
    let current = (0..count).find(|index| {
        let row = rows.get(index.unsigned_abs());
        row.is_some() && row == active.clone().map(Into::into)
    });
    let next = match current {
        Some(current) => current + delta,
        None if delta > 0 => 0,
        None => count - 1,
    };
    let next = next.clamp(0, (count - 1).max(0));
    let element = rows
        .get(next.unsigned_abs())
        .and_then(|n| n.dyn_into::<HtmlElement>().ok());
    if let Some(element) = element {
        element.focus().unwrap_or_default();
    }
}

/// The dialog that lists all keyboard shortcuts.
#[component]
pub fn ShortcutsDialog(store: AppStore) -> impl IntoView {
    let pages = || {
        NavSection::ALL
            .into_iter()
            .map(|s| view! { <li><span><kbd>"g"</kbd> <kbd>{s.shortcut_key().to_string()}</kbd></span> <span>{s.name()}</span></li> })
            .collect_view()
    };
    view! {
        <ModalDialog open=store.help_open title="Keyboard shortcuts" omits_fleet=true>
            <ul class="keys">
                {pages()}
                <li><span><kbd>"/"</kbd></span> <span>"Search or filter"</span></li>
                <li><span><kbd>"j"</kbd> <kbd>"k"</kbd></span> <span>"Next or previous row"</span></li>
                <li><span><kbd>"Enter"</kbd></span> <span>"Open the row"</span></li>
                <li><span><kbd>"["</kbd> <kbd>"]"</kbd></span> <span>"Shorter or longer time range"</span></li>
                <li><span><kbd>"?"</kbd></span> <span>"Show shortcuts"</span></li>
                <li><span><kbd>"Esc"</kbd></span> <span>"Close"</span></li>
            </ul>
            <div class="dialog-foot"><button type="button" class="button" on:click=move |_| store.help_open.set(false)>"Close"</button></div>
        </ModalDialog>
    }
}
