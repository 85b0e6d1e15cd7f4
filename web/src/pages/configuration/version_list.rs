//! The list of all versions, newest first.

use super::VersionsPageState;
use crate::data::navigation;
use crate::data::store::AppStore;
use crate::pure::clock;
use crate::pure::config_status::FleetConfigStatus;
use crate::pure::event::StatusMark;
use crate::ui::mark::MarkIcon;
use krakend_api::VersionSummary;
use leptos::prelude::*;

/// Lists the versions, and lets the user select two to compare.
#[component]
pub fn VersionListPanel(store: AppStore, page: VersionsPageState) -> impl IntoView {
    let comparing = RwSignal::new(false);
    let config_status = Memo::new(move |_| store.config_status().unwrap_or_default());
    let rows = move || {
        page.versions.with(|versions| {
            versions
                .iter()
                .map(|v| row(store, page, comparing, v, config_status))
                .collect_view()
        })
    };
    view! {
        <section class="version-list" aria-labelledby="versions-title">
            <div class="list-head">
                <h2 id="versions-title">"Versions"</h2>
                <span class="grow"></span>
                <button type="button" class="link" data-testid="compare-two" aria-pressed=move || comparing.get().to_string() on:click=move |_| comparing.update(|c| *c = !*c)>
                    {move || if comparing.get() { "Done" } else { "Compare two" }}
                </button>
            </div>
            {move || comparing.get().then(|| view! { <p class="list-note">"Choose a version to compare with."</p> })}
            <ul>{rows}</ul>
        </section>
    }
}

fn row(
    store: AppStore,
    page: VersionsPageState,
    comparing: RwSignal<bool>,
    version: &VersionSummary,
    config_status: Memo<FleetConfigStatus>,
) -> impl IntoView + use<> {
    let number = version.number;
    let at = clock::parse(&version.published_at);
    let when = move || at.map(|at| store.zone().format_compact(at, store.clock_ms.get()));
    let summary = version.clone();
    let state = Memo::new(move |_| {
        config_status.with(|status| {
            store
                .nodes
                .with(|n| status.version_label(&summary, n.value.as_deref().unwrap_or_default()))
        })
    });
    let current = move || {
        page.selected
            .with(|s| s.as_ref().is_some_and(|s| s.number == number))
    };
    let against = move || {
        page.baseline
            .with(|s| s.as_ref().is_some_and(|s| s.number == number))
    };
    let message = if version.message.is_empty() {
        "no message".to_owned()
    } else {
        version.message.clone()
    };
    let href = move || match (
        comparing.get(),
        page.selected.with(|s| s.as_ref().map(|s| s.number)),
    ) {
        (true, Some(selected)) if selected != number => {
            format!("/configuration/{selected}?from={number}")
        }
        _ => format!("/configuration/{number}"),
    };
    let open = move |e: web_sys::MouseEvent| {
        // Navigate here, so that the list retains its scroll position.
        e.prevent_default();
        navigation::navigate(store, &href());
    };
    view! {
        <li>
            <a class="version row-link" href=href class:against=against aria-current=move || current().then_some("true") data-testid="version" data-number=number on:click=open>
                <span class="version-head">
                    <strong>{format!("v{number}")}</strong>
                    {move || { let (mark, label) = state.get(); view! { <MarkIcon mark /> <span class:bad=mark == StatusMark::Refused>{label}</span> } }}
                    <span class="grow"></span>
                    <time title=at.map(clock::format_utc)>{when}</time>
                </span>
                <span class="version-text">{message} " " <small>{version.author.clone()} {(version.from_pipeline && version.teams.is_empty()).then_some(", pipeline")}</small></span>
            </a>
        </li>
    }
}
