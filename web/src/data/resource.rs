//! Fetches API resources that only one page needs, and that are therefore not in the store.

use super::store::LoginState;
use krakend_api::Permission;
use leptos::prelude::*;
use leptos::task::spawn_local;
use serde::de::DeserializeOwned;
use std::rc::Rc;

use super::api::{self, RequestError};
use super::store::{AppStore, RemoteData};

/// Fetches `url` now, whenever it changes, and on every refresh of the store. An empty URL fetches nothing.
///
/// If only the query string changes, the old value remains until the new one arrives.
pub fn polled<T>(
    store: AppStore,
    url: impl Fn() -> String + Send + Sync + 'static,
) -> RwSignal<RemoteData<T>>
where
    T: DeserializeOwned + Send + Sync + 'static,
{
    create(store, url, true)
}

/// Like [`polled`], for an immutable resource: stops fetching a URL after the first success.
pub fn once<T>(
    store: AppStore,
    url: impl Fn() -> String + Send + Sync + 'static,
) -> RwSignal<RemoteData<T>>
where
    T: DeserializeOwned + Send + Sync + 'static,
{
    create(store, url, false)
}

/// Like [`polled`], for a resource that needs a permission. A user who has it nowhere gets the reason without a request, which the
/// audit trail would record as a refusal.
pub fn polled_with<T>(
    store: AppStore,
    permission: Permission,
    url: impl Fn() -> String + Send + Sync + 'static,
) -> RwSignal<RemoteData<T>>
where
    T: DeserializeOwned + Send + Sync + 'static,
{
    create_if_permitted(store, permission, url, true)
}

/// The same for [`once`].
pub fn once_with<T>(
    store: AppStore,
    permission: Permission,
    url: impl Fn() -> String + Send + Sync + 'static,
) -> RwSignal<RemoteData<T>>
where
    T: DeserializeOwned + Send + Sync + 'static,
{
    create_if_permitted(store, permission, url, false)
}

fn create_if_permitted<T>(
    store: AppStore,
    permission: Permission,
    url: impl Fn() -> String + Send + Sync + 'static,
    keep_polling: bool,
) -> RwSignal<RemoteData<T>>
where
    T: DeserializeOwned + Send + Sync + 'static,
{
    let lacks_permission = matches!(
        &*store.login.read_untracked(),
        LoginState::SignedIn(session) if session.held(permission).next().is_none()
    );
    if !lacks_permission {
        return create(store, url, keep_polling);
    }
    let reason = untrack(|| store.missing_permission_reason(&permission.into()));
    let failure = RequestError::Status {
        status: 403,
        detail: reason.unwrap_or_default(),
        problem: Box::default(),
    };
    RwSignal::new(RemoteData {
        failure: Some(failure),
        ..RemoteData::default()
    })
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

/// The non-generic part of a resource, which is separate so that the binary contains it only once. `on_response` returns true if
/// the URL need not be fetched again.
fn watch_url(
    store: AppStore,
    url: Box<dyn Fn() -> String + Send + Sync>,
    on_response: Rc<dyn Fn(Result<String, RequestError>) -> bool>,
    clear: Box<dyn Fn()>,
) {
    let url = Memo::new(move |_| url());
    // The URL that is not fetched again, because the resource is immutable or the user's role forbids it.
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
                // The component may have been unmounted, or the URL may have changed, during the request.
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
