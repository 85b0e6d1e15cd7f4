//! Displays a shell command that the user can copy.

use super::icon::{IconName, IconView};
use crate::data::browser;
use leptos::prelude::*;
use std::time::Duration;

/// A command in a box with a button that copies it.
#[component]
pub fn CopyableCommand(#[prop(into)] text: String) -> impl IntoView {
    let copied = RwSignal::new(false);
    let displayed = text.clone();
    let copy = move |_| {
        browser::copy_to_clipboard(&text);
        copied.set(true);
        set_timeout(move || copied.set(false), Duration::from_secs(2));
    };
    view! {
        <div class="command">
            <code>{displayed}</code>
            <button type="button" class="quiet-icon" aria-label="Copy the command" on:click=copy>
                {move || if copied.get() { view! { <span class="copied">"Copied"</span> }.into_any() } else { view! { <IconView icon=IconName::Copy /> }.into_any() }}
            </button>
        </div>
    }
}
