//! The diff between two versions: first by endpoint, then line by line.

use super::VersionsPageState;
use super::document::DocumentView;
use crate::data::browser;
use crate::data::resource;
use crate::data::store::AppStore;
use crate::pure::draft_review;
use crate::pure::{clock, format, route};
use crate::ui::cell;
use crate::ui::control::SegmentedControl;
use crate::ui::diff::{SideBySideDiff, UnifiedDiff};
use krakend_api::{ChangeKind, ConfigurationChange, ConfigurationDiff, FileDiff, VersionSummary};
use leptos::prelude::*;

/// Shows the structural changes, followed by a side-by-side or unified diff.
#[component]
pub fn VersionDiff(store: AppStore, page: VersionsPageState) -> impl IntoView {
    let view_mode = if browser::is_phone() {
        "unified"
    } else {
        "side"
    };
    let view_mode = RwSignal::new(view_mode.to_owned());
    let diff = resource::polled::<ConfigurationDiff>(store, move || {
        let fleet = store.fleet_name.get();
        match (page.baseline.get(), page.selected.get()) {
            (Some(from), Some(to)) => format!(
                "/v1/fleets/{}/diff?from={}&to={}",
                route::encode(&fleet),
                from.number,
                to.number
            ),
            _ => String::new(),
        }
    });
    let choices = vec![
        ("side".to_owned(), "Side by side"),
        ("unified".to_owned(), "Unified"),
        ("document".to_owned(), "Document"),
    ];
    let title = move || match (page.baseline.get(), page.selected.get()) {
        (Some(from), Some(to)) => format!("v{} to v{}", from.number, to.number),
        (None, Some(to)) => format!("v{}, the first version", to.number),
        _ => String::new(),
    };
    let counts = move || diff.with(|d| d.value.as_ref().map(counts));
    view! {
        <section class="compare" aria-labelledby="compare-title">
            <div class="cell-head">
                <h2 id="compare-title">{title}</h2>
                <span class="context">{counts}</span>
                <span class="grow"></span>
                <SegmentedControl label="View" choices chosen=view_mode choose=move |s| view_mode.set(s) />
            </div>
            {move || {
                let first = page.baseline.with(Option::is_none);
                if first || view_mode.get() == "document" {
                    return view! { <DocumentView store page /> }.into_any();
                }
                let side_by_side = view_mode.get() == "side";
                cell::remote(diff, move |d: &ConfigurationDiff| body(store, page, d, side_by_side)).into_any()
            }}
        </section>
    }
}

fn counts(diff: &ConfigurationDiff) -> String {
    let endpoints = |n: u32| {
        if n == 1 {
            "1 endpoint".to_owned()
        } else {
            format!("{n} endpoints")
        }
    };
    let mut parts = Vec::new();
    if diff.endpoints_changed > 0 {
        parts.push(format!("{} changed", endpoints(diff.endpoints_changed)));
    }
    if diff.endpoints_added > 0 {
        parts.push(format!("{} added", diff.endpoints_added));
    }
    if diff.endpoints_removed > 0 {
        parts.push(format!("{} removed", diff.endpoints_removed));
    }
    if parts.is_empty() {
        "no endpoints changed".to_owned()
    } else {
        parts.join(", ")
    }
}

fn body(
    store: AppStore,
    page: VersionsPageState,
    diff: &ConfigurationDiff,
    side_by_side: bool,
) -> impl IntoView + use<> {
    let same = diff.changes.is_empty();
    let head = move |v: Option<VersionSummary>| {
        v.map(|v| {
        let at = clock::parse(&v.published_at);
        let when = at.map(|at| store.zone().format_datetime(at, store.now_ms()));
        view! { <strong>{format!("v{}", v.number)}</strong> <code title=v.digest.clone()>{v.digest.get(..8).unwrap_or_default().to_owned()}</code> <span title=at.map(clock::format_utc)>{v.author} ", " {when}</span> }
    })
    };
    let unified = diff.unified.clone();
    let file = |it: &FileDiff| {
        view! { <div class="diff-heads"><p><code>{it.name.clone()}</code></p></div> <UnifiedDiff unified=it.unified.clone() /> }.into_any()
    };
    let files: Vec<_> = diff.files.iter().map(file).collect();
    let consequences = draft_review::consequence_lines(diff).into_iter().map(
        |(lead, rest)| view! { <p class="cell story notice"><strong>{lead}</strong> " " {rest}</p> },
    );
    let consequences = Vec::from_iter(consequences);
    view! {
        {consequences}
        <ChangeList changes=diff.changes.clone() />
        {files}
        {same.then(|| view! { <p class="cell calm">"No differences"</p> })}
        {(!same && side_by_side).then(|| view! { <div class="diff-heads"><p>{head(page.baseline.get_untracked())}</p><p>{head(page.selected.get_untracked())}</p></div> })}
        {(!same).then(|| if side_by_side { view! { <SideBySideDiff unified /> }.into_any() } else { view! { <UnifiedDiff unified /> }.into_any() })}
    }
}

/// Lists structural changes, one per line, such as `~ GET /v1/orders/{id} timeout 2s, then 3s`.
#[component]
pub fn ChangeList(changes: Vec<ConfigurationChange>) -> impl IntoView {
    let lines = changes
        .into_iter()
        .map(|change| {
            let (sign, class, label) = match change.kind {
                ChangeKind::Added => ("+", "sign new", "added"),
                ChangeKind::Changed => ("~", "sign", "changed"),
                ChangeKind::Removed => ("\u{2212}", "sign old", "removed"),
            };
            let subject = match (&change.method, &change.endpoint) {
                (Some(method), Some(endpoint)) => format!("{method} {endpoint}"),
                _ => change.subject.clone(),
            };
            let details = if change.details.is_empty() { label.to_owned() } else { change.details.join(", ") };
            // The font has no arrow glyph.
            let details = details.replace('\u{2192}', "to");
            let requests = change.requests.map(|requests| format!(", {} in the last 24 h", format::count(requests, "request")));
            view! { <li><span class=class aria-label=label>{sign}</span> <code>{subject}</code> <span>{details} {requests}</span></li> }
        })
        .collect_view();
    view! { <ul class="changes" data-testid="changes">{lines}</ul> }
}
