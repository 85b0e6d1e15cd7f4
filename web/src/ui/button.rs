//! Buttons that change something.

use crate::data::store::{Act, Ask, Store};
use krakend_api::Role;
use leptos::prelude::*;
use leptos::task::spawn_local;

/// A button for what needs a role and a leader. While it cannot be used it says why.
#[component]
pub fn Action(
    store: Store,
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
    let why = Memo::new(move |_| {
        store
            .hindrance(need)
            .or_else(|| blocked.and_then(|b| b.get()))
    });
    view! {
        <button type="button" class=format!("button {class}") data-testid=testid title=move || why.get()
            aria-disabled=move || why.get().is_some().to_string()
            on:click=move |_| if why.get_untracked().is_none() { run.run(()) }>
            {label}
            {move || why.get().map(|why| view! { <span class="reader">" (" {why} ")"</span> })}
        </button>
    }
}

/// A link that saves what the manager answers, under the name that it gives. While it cannot be used it says why. A phone has no place for the file.
#[component]
pub fn Download(
    store: Store,
    label: &'static str,
    need: Role,
    href: &'static str,
    testid: &'static str,
) -> impl IntoView {
    let why = Memo::new(move |_| store.hindrance(need));
    move || match why.get() {
        None => {
            view! { <a class="button hide-phone" href=href download data-testid=testid>{label}</a> }
                .into_any()
        }
        Some(why) => {
            view! { <span class="button hide-phone" aria-disabled="true" title=why>{label}</span> }
                .into_any()
        }
    }
}

/// Does something at once and tells what came of it.
pub fn act(store: Store, act: &Act) {
    let doing = act();
    spawn_local(async move {
        match doing.await {
            Ok(text) => store.say(text, false),
            Err(failure) => store.say(failure.text(), true),
        }
    });
}

/// Asks before it is done.
pub fn ask(store: Store, question: Ask) {
    ask_with(store, question, Vec::new());
}

/// The same with check boxes, each a value and its label. None is ticked at first; the action reads `store.ticked`.
pub fn ask_with(store: Store, question: Ask, choices: Vec<(String, String)>) {
    store.choices.set(choices);
    store.ticked.set(Vec::new());
    store.ask.set(Some(question));
}
