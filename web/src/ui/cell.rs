//! A cell of the ruled sheet, and the states that every cell has.

use super::mark::MarkIcon;
use crate::data::api::Failure;
use crate::data::store::{Remote, Store};
use crate::pure::event::Mark;
use leptos::prelude::*;

/// Shows a remote value: grey bars before it is there, a sentence when it could not be read, else the content.
pub fn remote<T, V>(
    cell: RwSignal<Remote<T>>,
    content: impl Fn(&T) -> V + Send + 'static,
) -> impl IntoView
where
    T: Send + Sync + 'static,
    V: IntoAny,
{
    move || {
        cell.with(|remote| match &remote.value {
            Some(value) => content(value).into_any(),
            None => missing(remote.failure.as_ref()),
        })
    }
}

/// What stands in the place of something that is not there: why it could not be read, or grey bars while it is.
pub fn missing(failure: Option<&Failure>) -> AnyView {
    match failure {
        Some(failure) => view! { <Failed text=failure.clone() /> }.into_any(),
        None => view! { <Waiting /> }.into_any(),
    }
}

/// While there is nothing to draw a chart from: why, once that is known.
pub fn lost<T: Send + Sync + 'static>(cell: RwSignal<Remote<T>>) -> Signal<Lost> {
    Signal::derive(move || {
        cell.with(|remote| match &remote.value {
            Some(_) => None,
            None => Some(remote.failure.clone()),
        })
    })
}

/// See [`lost`].
pub type Lost = Option<Option<Failure>>;

/// Grey bars, after 200 ms.
#[component]
pub fn Waiting() -> impl IntoView {
    view! {
        <div class="waiting" role="img" aria-label="Loading">
            <span></span>
            <span></span>
            <span></span>
        </div>
    }
}

/// A cell fails alone. What the reader's role does not allow is not tried again.
#[component]
pub fn Failed(text: Failure) -> impl IntoView {
    let store = use_context::<Store>().filter(|_| !text.is_refusal());
    let again = store.map(|store| {
        let next = move || {
            let at = store.beat_ms.get();
            (at > store.clock_ms.get()).then(|| format!("Retrying at {}. ", store.zone().seconds(at)))
        };
        view! { <p>{next} <button type="button" class="link" data-testid="again" on:click=move |_| store.read_all()>"Retry now"</button></p> }
    });
    let title = if again.is_some() {
        "Could not load"
    } else {
        "Not allowed"
    };
    view! {
        <div class="failed" data-testid="failed">
            <MarkIcon mark=Mark::Refused />
            <div>
                <strong>{title}</strong>
                <p>{text.text()}</p>
                {again}
            </div>
        </div>
    }
}
