//! What only one page reads.

use leptos::prelude::*;
use leptos::task::spawn_local;
use serde::de::DeserializeOwned;
use std::rc::Rc;

use super::api::{self, RequestError};
use super::store::{AppStore, RemoteData};

/// Reads an address now, with every change of it, and with every beat of the store. An empty address reads nothing.
///
/// When only the query changes, the old value stays until the new one is there.
pub fn polled<T>(
    store: AppStore,
    url: impl Fn() -> String + Send + Sync + 'static,
) -> RwSignal<RemoteData<T>>
where
    T: DeserializeOwned + Send + Sync + 'static,
{
    create(store, url, true)
}

/// The same of what never changes: it is read until it is there.
pub fn once<T>(
    store: AppStore,
    url: impl Fn() -> String + Send + Sync + 'static,
) -> RwSignal<RemoteData<T>>
where
    T: DeserializeOwned + Send + Sync + 'static,
{
    create(store, url, false)
}

fn create<T>(
    store: AppStore,
    url: impl Fn() -> String + Send + Sync + 'static,
    keep_polling: bool,
) -> RwSignal<RemoteData<T>>
where
    T: DeserializeOwned + Send + Sync + 'static,
{
    let data = RwSignal::new(RemoteData::<T>::default());
    let on_response = move |response: Result<String, RequestError>| match response
        .and_then(|it| api::parse(&it))
    {
        Ok(value) => {
            data.set(RemoteData::loaded(value));
            !keep_polling
        }
        Err(failure) => {
            store.record_failure(data, &failure);
            failure.is_forbidden()
        }
    };
    let clear = move || data.set(RemoteData::default());
    watch_url(store, Box::new(url), Rc::new(on_response), Box::new(clear));
    data
}

/// What is the same for every type, so that the browser loads it once. `take` says whether the address is done with.
fn watch_url(
    store: AppStore,
    url: Box<dyn Fn() -> String + Send + Sync>,
    on_response: Rc<dyn Fn(Result<String, RequestError>) -> bool>,
    clear: Box<dyn Fn()>,
) {
    let url = Memo::new(move |_| url());
    // What is not asked for again: it does not change, or the reader's role does not allow it.
    let finished_url = StoredValue::new(String::new());
    Effect::new(move |previous: Option<String>| {
        store.refresh_count.track();
        let current = url.get();
        let path = |text: &str| text.split('?').next().unwrap_or_default().to_owned();
        if previous
            .is_some_and(|previous| !previous.is_empty() && path(&previous) != path(&current))
        {
            clear();
        }
        if !current.is_empty() && finished_url.with_value(|finished_url| *finished_url != current) {
            let (requested, on_response) = (current.clone(), on_response.clone());
            spawn_local(async move {
                let response = api::get_text(&requested).await;
                // The page may be gone, or ask for something else by now.
                if url.try_get_untracked().as_ref() != Some(&requested) {
                    return;
                }
                if on_response(response) {
                    finished_url.set_value(requested);
                }
            });
        }
        current
    });
}
