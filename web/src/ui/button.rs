//! Buttons that change something.

use crate::data::store::{AppStore, AsyncAction, ConfirmPrompt};
use krakend_api::Role;
use leptos::prelude::*;
use leptos::task::spawn_local;

/// A button for what needs a role and a leader. While it cannot be used it says why.
#[component]
pub fn ActionButton(
    store: AppStore,
    #[prop(into)] label: Signal<String>,
    need: Role,
    /// Its look: `primary`, `danger`, `small`.
    #[prop(optional, into)]
    class: String,
    #[prop(optional)] testid: &'static str,
    /// Why it cannot be used for a reason of its own.
    #[prop(optional, into)]
    blocked: Option<Signal<Option<String>>>,
    #[prop(into)] run: Callback<()>,
) -> impl IntoView {
    let reason = Memo::new(move |_| {
        store
            .write_blocked_reason(need)
            .or_else(|| blocked.and_then(|b| b.get()))
    });
    view! {
        <button type="button" class=format!("button {class}") data-testid=testid title=move || reason.get()
            aria-disabled=move || reason.get().is_some().to_string()
            on:click=move |_| if reason.get_untracked().is_none() { run.run(()) }>
            {label}
            {move || reason.get().map(|reason| view! { <span class="reader">" (" {reason} ")"</span> })}
        </button>
    }
}

/// A link that saves what the manager answers, under the name that it gives. While it cannot be used it says why. A phone has no place for the file.
#[component]
pub fn DownloadLink(
    store: AppStore,
    label: &'static str,
    need: Role,
    href: &'static str,
    testid: &'static str,
) -> impl IntoView {
    let reason = Memo::new(move |_| store.write_blocked_reason(need));
    move || {
        match reason.get() {
        None => {
            view! { <a class="button hide-phone" href=href download data-testid=testid>{label}</a> }
                .into_any()
        }
        Some(reason) => {
            view! { <span class="button hide-phone" aria-disabled="true" title=reason>{label}</span> }
                .into_any()
        }
    }
    }
}

/// Does something at once and tells what came of it.
pub fn run_action(store: AppStore, run_action: &AsyncAction) {
    let future = run_action();
    spawn_local(async move {
        match future.await {
            Ok(text) => store.show_toast(text, false),
            Err(failure) => store.show_toast(failure.message(), true),
        }
    });
}

/// Asks before it is done.
pub fn confirm(store: AppStore, prompt: ConfirmPrompt) {
    confirm_with_options(store, prompt, Vec::new());
}

/// The same with check boxes, each a value and its label. None is ticked at first; the action reads `store.ticked`.
pub fn confirm_with_options(
    store: AppStore,
    prompt: ConfirmPrompt,
    options: Vec<(String, String)>,
) {
    store.prompt_options.set(options);
    store.checked_options.set(Vec::new());
    store.prompt.set(Some(prompt));
}
