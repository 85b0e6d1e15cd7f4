//! The overview's search field, and the dialog with its results.

use crate::data::api;
use crate::data::store::AppStore;
use crate::pure::search::{self, SearchResult, SearchSources};
use crate::pure::{endpoints, route};
use crate::ui::control::SearchField;
use crate::ui::dialog::ModalDialog;
use krakend_api::{Version, VersionList};
use leptos::prelude::*;
use leptos::task::spawn_local;

#[component]
pub fn OverviewSearch(store: AppStore) -> impl IntoView {
    let (text, open) = (RwSignal::new(String::new()), RwSignal::new(false));
    let results = RwSignal::new(Vec::new());
    let enter = Callback::new(move |text: String| {
        if !text.trim().is_empty() {
            spawn_local(async move {
                results.set(find(store, &text).await);
                open.set(true);
            });
        }
    });
    let row = |(index, it): (usize, SearchResult)| {
        view! {
            <li><a href=it.url autofocus=index == 0 data-testid="search-result"><small>{it.kind}</small> <span>{it.title}</span></a></li>
        }
    };
    view! {
        <SearchField placeholder="Search nodes, endpoints, events" text change=move |it| text.set(it) enter />
        <ModalDialog open title=Signal::derive(move || format!("Results for \u{201c}{}\u{201d}", text.get().trim())) wide=true>
            <ul class="search-results">{results.get().into_iter().enumerate().map(row).collect_view()}</ul>
            <div class="dialog-foot"><button type="button" class="button" on:click=move |_| open.set(false)>"Close"</button></div>
        </ModalDialog>
    }
}

async fn find(store: AppStore, text: &str) -> Vec<SearchResult> {
    let fleet = store.fleet_name.get_untracked();
    let path = format!("/v1/fleets/{}/versions", route::encode(&fleet));
    // If a request fails, the other kinds are still searched.
    let versions = api::get::<VersionList>(&format!("{path}?consistency=stale&limit=100")).await;
    let versions = versions.map(|it| it.versions).unwrap_or_default();
    let version = match versions.first() {
        Some(newest) => api::get::<Version>(&format!("{path}/{}?consistency=stale", newest.number))
            .await
            .ok(),
        None => None,
    };
    let sources = SearchSources {
        fleet: &fleet,
        versions: &versions,
        nodes: &store.nodes.get_untracked().value.unwrap_or_default(),
        endpoints: &version.map_or_else(Vec::new, |it| endpoints::from_document(&it.document)),
        events: &store.events.get_untracked().value.unwrap_or_default(),
    };
    search::search(&sources, text)
}
