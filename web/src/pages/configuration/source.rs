//! The document itself: as it is shown, and as a file.

use super::View;
use crate::data::api::{self, Failure};
use crate::data::browser;
use crate::data::store::{Remote, Store};
use crate::pure::route;
use crate::ui::cell;
use krakend_api::{Version, VersionList};
use leptos::prelude::*;
use leptos::task::spawn_local;

/// The document of a version, indented, its keys in the order in which they were published.
pub async fn read(fleet: &str, number: u64) -> Result<String, Failure> {
    let path = format!(
        "/v1/fleets/{}/versions/{number}?consistency=stale",
        route::encode(fleet)
    );
    let version: Version = api::get(&path).await?;
    serde_json::to_string_pretty(&version.document).map_err(|_| Failure::Unreadable)
}

/// The number and document of the version that the fleet serves. Managers of release 0.1 name none, so then it is the `newest`.
pub async fn read_serving(fleet: &str, newest: u64) -> Result<(u64, String), Failure> {
    let path = format!(
        "/v1/fleets/{}/versions?consistency=stale&limit=1",
        route::encode(fleet)
    );
    let list: VersionList = api::get(&path).await?;
    let number = list.serving_version.map_or(newest, |it| it.min(newest));
    Ok((number, read(fleet, number).await?))
}

/// The same document with a line for each value; what is no JSON stays as it is.
pub fn indented(text: &str) -> String {
    let value = serde_json::from_str::<serde_json::Value>(text);
    let pretty = value.and_then(|value| serde_json::to_string_pretty(&value));
    pretty.unwrap_or_else(|_| text.to_owned())
}

/// Keeps the shown version as a file.
#[component]
pub fn Export(store: Store, page: View) -> impl IntoView {
    let number = move || {
        page.shown
            .with(|s| s.as_ref().map(|s| s.number))
            .unwrap_or_default()
    };
    let export = move |_| {
        let (fleet, number) = (store.fleet_name.get_untracked(), number());
        spawn_local(async move {
            match read(&fleet, number).await {
                Ok(text) => browser::download(
                    &format!("{fleet}-v{number}.json"),
                    "application/json",
                    &text,
                ),
                Err(failure) => store.say(failure.text(), true),
            }
        });
    };
    view! { <button type="button" class="button hide-phone" data-testid="export" on:click=export>{move || format!("Export v{}", number())}</button> }
}

/// All of the document.
#[component]
pub fn Document(store: Store, page: View) -> impl IntoView {
    let text = RwSignal::new(Remote::<String>::default());
    // Versions do not change: one that is there is not read again.
    let there = StoredValue::new(None);
    Effect::new(move |_| {
        store.beat.track();
        let number = page.shown.with(|s| s.as_ref().map(|s| s.number));
        let wanted = number.map(|number| (store.fleet_name.get(), number));
        if let Some((fleet, number)) = wanted.clone().filter(|_| there.get_value() != wanted) {
            spawn_local(async move {
                match read(&fleet, number).await {
                    Ok(value) => {
                        text.set(Remote::of(value));
                        there.update_value(|there| *there = wanted);
                    }
                    Err(failure) => text.set(Remote {
                        value: None,
                        failure: Some(failure),
                    }),
                }
            });
        }
    });
    view! { <div class="document">{cell::remote(text, |text: &String| view! { <pre tabindex="0">{text.clone()}</pre> })}</div> }
}
