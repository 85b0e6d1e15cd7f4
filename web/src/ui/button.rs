//! Buttons for write actions, and helpers that run or confirm an action.

use crate::{
    data::store::{AppStore, AsyncAction, ConfirmPrompt},
    pure::requirement::Requirement,
};
use leptos::prelude::*;
use leptos::task::spawn_local;

/// A button for an action that needs a permission and a leader. While it is disabled, its tooltip gives the reason.
#[component]
pub fn ActionButton(
    store: AppStore,
    #[prop(into)] label: Signal<String>,
    #[prop(into)] needs: Requirement,
    /// Extra CSS classes, such as `primary`, `danger` or `small`.
    #[prop(optional, into)]
    class: String,
    #[prop(optional, into)] testid: String,
    /// An additional reason, specific to this action, why the button is disabled.
    #[prop(optional, into)]
    blocked: Option<Signal<Option<String>>>,
    #[prop(into)] run: Callback<()>,
) -> impl IntoView {
    let reason = Memo::new(move |_| {
        store
            .write_blocked_reason(&needs)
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

/// A link that downloads an API response under the file name that the manager gives. While it is disabled, its tooltip gives the
/// reason. It is hidden on phones, which have no use for the file.
#[component]
pub fn DownloadLink(
    store: AppStore,
    label: &'static str,
    #[prop(into)] needs: Requirement,
    #[prop(into)] href: Signal<String>,
    testid: &'static str,
) -> impl IntoView {
    let reason = Memo::new(move |_| store.write_blocked_reason(&needs));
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

/// Runs an action without confirmation, and shows the result in a toast.
pub fn run_action(store: AppStore, run_action: &AsyncAction) {
    let future = run_action();
    spawn_local(async move {
        match future.await {
            Ok(text) => store.show_toast(text, false),
            Err(failure) => store.show_toast(failure.message(), true),
        }
    });
}

/// Opens the confirmation dialog, which runs the prompt's action if the user confirms.
pub fn confirm(store: AppStore, prompt: ConfirmPrompt) {
    confirm_with_options(store, prompt, Vec::new());
}

/// Like [`confirm`], with check boxes given as (value, label) pairs. All start unchecked, and the action reads the selection from
/// `store.checked_options`.
pub fn confirm_with_options(
    store: AppStore,
    prompt: ConfirmPrompt,
    options: Vec<(String, String)>,
) {
    store.prompt_options.set(options);
    store.prompt_fleet.set(store.page_fleet());
    store.checked_options.set(Vec::new());
    store.prompt.set(Some(prompt));
}

/// Like [`confirm`], for an action that concerns another fleet than the page's, or none.
pub fn confirm_in_fleet(store: AppStore, prompt: ConfirmPrompt, fleet: Option<&str>) {
    confirm(store, prompt);
    store.prompt_fleet.set(fleet.map(Into::into));
}
