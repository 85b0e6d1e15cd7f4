//! All versions, newest first.

use super::View;
use crate::data::navigation;
use crate::data::store::Store;
use crate::pure::clock;
use crate::pure::event::Mark;
use crate::pure::standing::Standing;
use crate::ui::mark::MarkIcon;
use krakend_api::VersionSummary;
use leptos::prelude::*;

/// The list; two can be chosen to compare.
#[component]
pub fn List(store: Store, page: View) -> impl IntoView {
    let comparing = RwSignal::new(false);
    let standing = Memo::new(move |_| store.standing().unwrap_or_default());
    let rows = move || {
        page.versions.with(|versions| {
            versions
                .iter()
                .map(|v| row(store, page, comparing, v, standing))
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
    store: Store,
    page: View,
    comparing: RwSignal<bool>,
    version: &VersionSummary,
    standing: Memo<Standing>,
) -> impl IntoView + use<> {
    let number = version.number;
    let at = clock::parse(&version.published_at);
    let when = move || at.map(|at| store.zone().event_short(at, store.clock_ms.get()));
    let listed = version.clone();
    let state = Memo::new(move |_| {
        standing.with(|now| {
            store
                .nodes
                .with(|n| now.listed(&listed, n.value.as_deref().unwrap_or_default()))
        })
    });
    let current = move || {
        page.shown
            .with(|s| s.as_ref().is_some_and(|s| s.number == number))
    };
    let against = move || {
        page.against
            .with(|s| s.as_ref().is_some_and(|s| s.number == number))
    };
    let message = if version.message.is_empty() {
        "no message".to_owned()
    } else {
        version.message.clone()
    };
    let href = move || match (
        comparing.get(),
        page.shown.with(|s| s.as_ref().map(|s| s.number)),
    ) {
        (true, Some(shown)) if shown != number => format!("/configuration/{shown}?from={number}"),
        _ => format!("/configuration/{number}"),
    };
    let open = move |e: web_sys::MouseEvent| {
        // The list stays where it is scrolled to.
        e.prevent_default();
        navigation::go(store, &href());
    };
    view! {
        <li>
            <a class="version row-link" href=href class:against=against aria-current=move || current().then_some("true") data-testid="version" data-number=number on:click=open>
                <span class="version-head">
                    <strong>{format!("v{number}")}</strong>
                    {move || { let (mark, word) = state.get(); view! { <MarkIcon mark /> <span class:bad=mark == Mark::Refused>{word}</span> } }}
                    <span class="grow"></span>
                    <time title=at.map(clock::utc)>{when}</time>
                </span>
                <span class="version-text">{message} " " <small>{version.author.clone()}</small></span>
            </a>
        </li>
    }
}
