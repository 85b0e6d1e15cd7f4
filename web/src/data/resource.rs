//! What only one page reads.

use leptos::prelude::*;
use leptos::task::spawn_local;
use serde::de::DeserializeOwned;
use std::rc::Rc;

use super::api::{self, Failure};
use super::store::{Remote, Store};

/// Reads an address now, with every change of it, and with every beat of the store. An empty address reads nothing.
///
/// When only the query changes, the old value stays until the new one is there.
pub fn live<T>(
    store: Store,
    address: impl Fn() -> String + Send + Sync + 'static,
) -> RwSignal<Remote<T>>
where
    T: DeserializeOwned + Send + Sync + 'static,
{
    read(store, address, true)
}

/// The same of what never changes: it is read until it is there.
pub fn once<T>(
    store: Store,
    address: impl Fn() -> String + Send + Sync + 'static,
) -> RwSignal<Remote<T>>
where
    T: DeserializeOwned + Send + Sync + 'static,
{
    read(store, address, false)
}

fn read<T>(
    store: Store,
    address: impl Fn() -> String + Send + Sync + 'static,
    again: bool,
) -> RwSignal<Remote<T>>
where
    T: DeserializeOwned + Send + Sync + 'static,
{
    let into = RwSignal::new(Remote::<T>::default());
    let take = move |answer: Result<String, Failure>| match answer.and_then(|it| api::parse(&it)) {
        Ok(value) => {
            into.set(Remote::of(value));
            !again
        }
        Err(failure) => {
            store.failed(into, &failure);
            failure.is_refusal()
        }
    };
    let forget = move || into.set(Remote::default());
    follow(store, Box::new(address), Rc::new(take), Box::new(forget));
    into
}

/// What is the same for every type, so that the browser loads it once. `take` says whether the address is done with.
fn follow(
    store: Store,
    address: Box<dyn Fn() -> String + Send + Sync>,
    take: Rc<dyn Fn(Result<String, Failure>) -> bool>,
    forget: Box<dyn Fn()>,
) {
    let address = Memo::new(move |_| address());
    // What is not asked for again: it does not change, or the reader's role does not allow it.
    let done = StoredValue::new(String::new());
    Effect::new(move |before: Option<String>| {
        store.beat.track();
        let now = address.get();
        let path = |text: &str| text.split('?').next().unwrap_or_default().to_owned();
        if before.is_some_and(|before| !before.is_empty() && path(&before) != path(&now)) {
            forget();
        }
        if !now.is_empty() && done.with_value(|done| *done != now) {
            let (asked, take) = (now.clone(), take.clone());
            spawn_local(async move {
                let answer = api::get_text(&asked).await;
                // The page may be gone, or ask for something else by now.
                if address.try_get_untracked().as_ref() != Some(&asked) {
                    return;
                }
                if take(answer) {
                    done.set_value(asked);
                }
            });
        }
        now
    });
}
