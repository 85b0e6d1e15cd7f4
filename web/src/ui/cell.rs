//! The loading and error states of a cell, which is one panel in a page's grid.

use super::mark::MarkIcon;
use crate::data::api::RequestError;
use crate::data::store::{AppStore, RemoteData};
use crate::pure::event::StatusMark;
use leptos::prelude::*;

/// Renders remote data: a skeleton while it loads, an error message if loading failed, and `content` otherwise.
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

/// Renders the placeholder for missing data: the error if there is one, otherwise a loading skeleton.
pub fn placeholder(failure: Option<&RequestError>) -> AnyView {
    match failure {
        Some(failure) => view! { <LoadErrorMessage text=failure.clone() /> }.into_any(),
        None => view! { <LoadingSkeleton /> }.into_any(),
    }
}

/// Derives whether a chart's data is missing, and the error if loading it failed.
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

/// `None` if the data has loaded, `Some(None)` while it is loading, and `Some(Some(_))` if loading failed.
pub type MissingDataState = Option<Option<RequestError>>;

/// A loading skeleton of grey bars, which appears after 200 ms.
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

/// Shows a load error inside one cell, leaving the rest of the page intact. Offers a retry, unless the user's role forbids the
/// request.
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
