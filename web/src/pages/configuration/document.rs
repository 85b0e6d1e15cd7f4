//! Fetches, displays and exports the configuration document of a version.

use super::VersionsPageState;
use crate::data::api::{self, RequestError};
use crate::data::browser;
use crate::data::store::{AppStore, RemoteData};
use crate::pure::{draft_review, requirement::Requirement, route};
use crate::ui::cell;
use krakend_api::{Permission, Version, VersionList, VersionSummary};
use leptos::prelude::*;
use leptos::task::spawn_local;

/// Fetches a version's document as it was published. One that is a single line, or redacted for a viewer, is pretty-printed.
pub async fn fetch(store: AppStore, fleet: &str, number: u64) -> Result<String, RequestError> {
    fetch_part(store, fleet, number, "consistency=stale").await
}

async fn fetch_part(
    store: AppStore,
    fleet: &str,
    number: u64,
    query: &str,
) -> Result<String, RequestError> {
    let path = format!("/v1/fleets/{}/versions/{number}", route::encode(fleet));
    let needs = Requirement::from(Permission::Inspect).in_fleet(Some(fleet));
    if untrack(|| store.missing_permission_reason(&needs)).is_some() {
        let version: Version = api::get(&format!("{path}?{query}")).await?;
        return serde_json::to_string_pretty(&version.document)
            .map_err(|_| RequestError::InvalidResponse);
    }
    let text = api::get_text(&format!("{path}/document?{query}")).await?;
    if text.trim().contains('\n') {
        return Ok(text);
    }
    Ok(pretty_print(&text))
}

/// The version that the platform's new draft starts from. The text lacks the teams' endpoints.
pub struct DraftSource {
    pub number: u64,
    pub text: String,
    pub newest: VersionSummary,
}

/// Returns `None` if the fleet has no version. The store's newest version would lag right after a publication.
pub async fn fetch_draft_source(
    store: AppStore,
    fleet: &str,
) -> Result<Option<DraftSource>, RequestError> {
    let path = format!(
        "/v1/fleets/{}/versions?consistency=stale&limit=1",
        route::encode(fleet)
    );
    let list: VersionList = api::get(&path).await?;
    let Some(newest) = list.versions.into_iter().next() else {
        return Ok(None);
    };
    let serving = list.serving_version.unwrap_or(newest.number);
    let number = draft_review::current_version(serving, newest.number, newest.rollout_phase);
    let text = fetch_part(store, fleet, number, "consistency=stale&platform=true").await?;
    Ok(Some(DraftSource {
        number,
        text,
        newest,
    }))
}

/// Pretty-prints a JSON document. Text that is not valid JSON is returned unchanged.
pub fn pretty_print(text: &str) -> String {
    let value = serde_json::from_str::<serde_json::Value>(text);
    let pretty = value.and_then(|value| serde_json::to_string_pretty(&value));
    pretty.unwrap_or_else(|_| text.to_owned())
}

/// The button that downloads the selected version as a file.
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
            match fetch(store, &fleet, number).await {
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

/// Shows the full document of the selected version.
#[component]
pub fn DocumentView(store: AppStore, page: VersionsPageState) -> impl IntoView {
    let text = RwSignal::new(RemoteData::<String>::default());
    // Versions are immutable, so the loaded one is not fetched again.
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
                match fetch(store, &fleet, number).await {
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
