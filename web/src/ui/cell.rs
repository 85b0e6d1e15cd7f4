//! A cell of the ruled sheet, and the states that every cell has.

use super::mark::MarkIcon;
use crate::data::api::RequestError;
use crate::data::store::{AppStore, RemoteData};
use crate::pure::event::StatusMark;
use leptos::prelude::*;

/// Shows a remote value: grey bars before it is there, a sentence when it could not be read, else the content.
pub fn remote<T, V>(
    data: RwSignal<RemoteData<T>>,
    content: impl Fn(&T) -> V + Send + 'static,
) -> impl IntoView
where
    T: Send + Sync + 'static,
    V: IntoAny,
{
    move || {
        data.with(|remote| match &remote.value {
            Some(value) => content(value).into_any(),
            None => placeholder(remote.failure.as_ref()),
        })
    }
}

/// What stands in the place of something that is not there: why it could not be read, or grey bars while it is.
pub fn placeholder(failure: Option<&RequestError>) -> AnyView {
    match failure {
        Some(failure) => view! { <LoadErrorMessage text=failure.clone() /> }.into_any(),
        None => view! { <LoadingSkeleton /> }.into_any(),
    }
}

/// While there is nothing to draw a chart from: why, once that is known.
pub fn missing_state<T: Send + Sync + 'static>(
    data: RwSignal<RemoteData<T>>,
) -> Signal<MissingDataState> {
    Signal::derive(move || {
        data.with(|remote| match &remote.value {
            Some(_) => None,
            None => Some(remote.failure.clone()),
        })
    })
}

/// See [`lost`].
pub type MissingDataState = Option<Option<RequestError>>;

/// Grey bars, after 200 ms.
#[component]
pub fn LoadingSkeleton() -> impl IntoView {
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
pub fn LoadErrorMessage(text: RequestError) -> impl IntoView {
    let store = use_context::<AppStore>().filter(|_| !text.is_forbidden());
    let retry = store.map(|store| {
        let next = move || {
            let at = store.next_refresh_ms.get();
            (at > store.clock_ms.get()).then(|| format!("Retrying at {}. ", store.zone().format_hms(at)))
        };
        view! { <p>{next} <button type="button" class="link" data-testid="again" on:click=move |_| store.fetch_all()>"Retry now"</button></p> }
    });
    let title = if retry.is_some() {
        "Could not load"
    } else {
        "Not allowed"
    };
    view! {
        <div class="failed" data-testid="failed">
            <MarkIcon mark=StatusMark::Refused />
            <div>
                <strong>{title}</strong>
                <p>{text.message()}</p>
                {retry}
            </div>
        </div>
    }
}
