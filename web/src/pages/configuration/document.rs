//! The document itself: as it is shown, and as a file.

use super::VersionsPageState;
use crate::data::api::{self, RequestError};
use crate::data::browser;
use crate::data::store::{AppStore, RemoteData};
use crate::pure::route;
use crate::ui::cell;
use krakend_api::{Version, VersionList};
use leptos::prelude::*;
use leptos::task::spawn_local;

/// The document of a version, indented, its keys in the order in which they were published.
pub async fn fetch(fleet: &str, number: u64) -> Result<String, RequestError> {
    let path = format!(
        "/v1/fleets/{}/versions/{number}?consistency=stale",
        route::encode(fleet)
    );
    let version: Version = api::get(&path).await?;
    serde_json::to_string_pretty(&version.document).map_err(|_| RequestError::InvalidResponse)
}

/// The number and document of the version that the fleet serves. Managers of release 0.1 name none, so then it is the `newest`.
pub async fn fetch_serving(fleet: &str, newest: u64) -> Result<(u64, String), RequestError> {
    let path = format!(
        "/v1/fleets/{}/versions?consistency=stale&limit=1",
        route::encode(fleet)
    );
    let list: VersionList = api::get(&path).await?;
    let number = list.serving_version.map_or(newest, |it| it.min(newest));
    Ok((number, fetch(fleet, number).await?))
}

/// The same document with a line for each value; what is no JSON stays as it is.
pub fn pretty_print(text: &str) -> String {
    let value = serde_json::from_str::<serde_json::Value>(text);
    let pretty = value.and_then(|value| serde_json::to_string_pretty(&value));
    pretty.unwrap_or_else(|_| text.to_owned())
}

/// Keeps the shown version as a file.
#[component]
pub fn ExportButton(store: AppStore, page: VersionsPageState) -> impl IntoView {
    let number = move || {
        page.selected
            .with(|s| s.as_ref().map(|s| s.number))
            .unwrap_or_default()
    };
    let export = move |_| {
        let (fleet, number) = (store.fleet_name.get_untracked(), number());
        spawn_local(async move {
            match fetch(&fleet, number).await {
                Ok(text) => browser::download(
                    &format!("{fleet}-v{number}.json"),
                    "application/json",
                    &text,
                ),
                Err(failure) => store.show_toast(failure.message(), true),
            }
        });
    };
    view! { <button type="button" class="button hide-phone" data-testid="export" on:click=export>{move || format!("Export v{}", number())}</button> }
}

/// All of the document.
#[component]
pub fn DocumentView(store: AppStore, page: VersionsPageState) -> impl IntoView {
    let text = RwSignal::new(RemoteData::<String>::default());
    // Versions do not change: one that is there is not read again.
    let loaded = StoredValue::new(None);
    Effect::new(move |_| {
        store.refresh_count.track();
        let number = page.selected.with(|s| s.as_ref().map(|s| s.number));
        let requested = number.map(|number| (store.fleet_name.get(), number));
        if let Some((fleet, number)) = requested
            .clone()
            .filter(|_| loaded.get_value() != requested)
        {
            spawn_local(async move {
                match fetch(&fleet, number).await {
                    Ok(value) => {
                        text.set(RemoteData::loaded(value));
                        loaded.update_value(|loaded| *loaded = requested);
                    }
                    Err(failure) => text.set(RemoteData {
                        value: None,
                        failure: Some(failure),
                    }),
                }
            });
        }
    });
    view! { <div class="document">{cell::remote(text, |text: &String| view! { <pre tabindex="0">{text.clone()}</pre> })}</div> }
}
