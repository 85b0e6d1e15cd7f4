//! The configuration pages: versions, the draft as a form and as text, and drift.

mod check;
mod compare;
mod document;
mod draft;
mod drift;
mod editor;
mod form;
mod origin;
mod policy;
mod progress;
mod publish;
mod rollback;
mod staged_rollout;
mod submission;
mod submitted;
mod team_draft;
mod text_area;
mod text_editor;
mod version_list;

pub use drift::DriftPage;
pub use editor::EditorPage;
pub use progress::version_comparison;
pub use rollback::{confirm_undo, version_changes};
pub use staged_rollout::run_rollout_action;

use crate::data::resource;
use crate::data::store::{AppStore, RemoteData};
use crate::pure::format;
use crate::pure::route::{self, PageRoute};
use crate::ui::cell;
use crate::ui::empty::EmptyState;
use crate::ui::layout::{HeaderTabs, PageHeader};
use krakend_api::{Node, VersionList, VersionSummary};
use leptos::prelude::*;

/// Renders the tabs that link to the configuration pages.
pub fn tabs(store: AppStore, current: usize) -> AnyView {
    let drifted = Signal::derive(move || {
        store.nodes.with(|n| {
            let drifted = |all: &Vec<Node>| all.iter().filter(|n| n.drift.is_some()).count();
            let drifted = n.value.as_ref().map(drifted);
            drifted.map_or_else(String::new, |n| format::integer(n as u64))
        })
    });
    let tabs = vec![
        ("/configuration".to_owned(), "Versions", None),
        ("/configuration/changes".to_owned(), "Changes", None),
        ("/configuration/endpoints".to_owned(), "Form", None),
        ("/configuration/editor".to_owned(), "Editor", None),
        ("/configuration/drift".to_owned(), "Drift", Some(drifted)),
        ("/configuration/teams".to_owned(), "Teams", None),
    ];
    view! { <HeaderTabs tabs current /> }.into_any()
}

/// Returns the fleet's name, which appears next to the page title.
pub fn context(store: AppStore) -> Signal<String> {
    Signal::derive(move || store.fleet_name.get())
}

/// The state that the components of the versions page share.
#[derive(Clone, Copy)]
pub struct VersionsPageState {
    pub versions: Memo<Vec<VersionSummary>>,
    /// The selected version, and the baseline that it is compared with.
    pub selected: Memo<Option<VersionSummary>>,
    pub baseline: Memo<Option<VersionSummary>>,
}

/// The page that lists and compares versions.
#[component]
pub fn VersionsPage(store: AppStore) -> impl IntoView {
    let list = resource::polled::<VersionList>(store, move || {
        let fleet = store.fleet_name.get();
        format!(
            "/v1/fleets/{}/versions?consistency=stale&limit=200",
            route::encode(&fleet)
        )
    });
    let number = Memo::new(move |_| {
        store.location.with(|p| match p.page {
            PageRoute::Versions(number) => number,
            _ => None,
        })
    });
    let from = Memo::new(move |_| {
        store
            .location
            .with(|p| p.get("from").and_then(|f| f.parse::<u64>().ok()))
    });
    let older_versions = older_versions(store, list, number, from);
    let versions = Memo::new(move |_| {
        let all = |l: &RemoteData<VersionList>| l.value.as_ref().map(|l| l.versions.clone());
        let mut versions = list.with(all).unwrap_or_default();
        let last = versions.last().map_or(0, |v| v.number);
        let more = older_versions.with(all).into_iter().flatten();
        versions.extend(more.filter(|v| v.number < last));
        versions
    });
    let selected = Memo::new(move |_| {
        versions.with(|v| match number.get() {
            Some(number) => v.iter().find(|v| v.number == number).cloned(),
            None => v.first().cloned(),
        })
    });
    let baseline = Memo::new(move |_| {
        let selected = selected.get()?;
        versions.with(|v| match from.get().or(selected.replaces) {
            Some(number) if from.get().is_some() || v.iter().any(|v| v.number == number) => {
                v.iter().find(|v| v.number == number).cloned()
            }
            // The replaced version is not among the loaded ones, so use the closest earlier version.
            _ => v.iter().find(|v| v.number < selected.number).cloned(),
        })
    });
    let page = VersionsPageState {
        versions,
        selected,
        baseline,
    };
    let rollout = staged_rollout::selected_rollout(store, page);
    let is_staged = Memo::new(move |_| rollout.with(Option::is_some));
    let progress = move || {
        if is_staged.get() {
            staged_rollout::panel(store, rollout)
        } else {
            view! { <progress::PublishProgress store page /> }.into_any()
        }
    };
    let (policy, dialog) = policy::dialog(store);
    let actions = view! {
        {policy}
        {move || selected.get().is_some().then(|| view! { <document::ExportButton store page /> <rollback::RollBackButton store page /> })}
        <a class="button primary hide-phone" href="/configuration/endpoints" data-testid="edit">"Edit"</a>
    }
    .into_any();
    let state = Memo::new(move |_| {
        list.with(|l| match &l.value {
            Some(l) => Ok(l.versions.is_empty()),
            None => Err(l.failure.clone()),
        })
    });
    let absent = Memo::new(move |_| number.get().is_some() && selected.with(Option::is_none));
    let placeholder = move || {
        older_versions.with(|o| match (&o.value, number.get()) {
            (Some(_), Some(number)) => format!("There is no v{number}.").into_any(),
            _ => cell::placeholder(o.failure.as_ref()),
        })
    };
    view! {
        <PageHeader store title="Configuration" context=context(store) middle=tabs(store, 0) actions />
        {move || match state.get() {
            Err(failure) => view! { <div class="cell">{cell::placeholder(failure.as_ref())}</div> }.into_any(),
            Ok(true) => empty_state().into_any(),
            Ok(false) => view! {
                <div class="list-and-rest">
                    <version_list::VersionListPanel store page />
                    <div class="rest">
                        {move || if absent.get() {
                            view! { <div class="cell" data-testid="absent">{placeholder}</div> }.into_any()
                        } else {
                            view! { {progress} <compare::VersionDiff store page /> }.into_any()
                        }}
                    </div>
                </div>
            }.into_any(),
        }}
        {dialog}
    }
}

/// Fetches versions that are too old for the list, which events and nodes may still link to. The preceding version is included as
/// the baseline for the comparison.
fn older_versions(
    store: AppStore,
    list: RwSignal<RemoteData<VersionList>>,
    number: Memo<Option<u64>>,
    from: Memo<Option<u64>>,
) -> RwSignal<RemoteData<VersionList>> {
    resource::polled(store, move || {
        let is_listed = |number: &u64| {
            list.with(|l| {
                let all = l.value.as_ref().map(|l| l.versions.as_slice());
                all.is_none_or(|all| all.iter().any(|v| v.number == *number))
            })
        };
        let mut missing = vec![number.get(), from.get()];
        missing.retain(|number| number.is_some_and(|number| !is_listed(&number)));
        let (Some(Some(first)), Some(Some(last))) = (missing.iter().min(), missing.iter().max())
        else {
            return String::new();
        };
        let fleet = route::encode(&store.fleet_name.get());
        let (cursor, limit) = (last + 1, last - first + 2);
        format!("/v1/fleets/{fleet}/versions?consistency=stale&cursor={cursor}&limit={limit}")
    })
}

fn empty_state() -> impl IntoView {
    view! {
        <EmptyState title="No version yet" text="Until a configuration is published, nodes answer 503 or serve their own file. Any KrakenD configuration of version 3 works."
            command="krakendctl config publish krakend.json -m 'First version'"
            steps=vec![
                ("It is checked as a gateway would", view! { "Each finding has its line and column. " <a href="/configuration/editor">"Paste a file into the editor"</a> }.into_any()),
                ("Every node applies it", "A new gateway starts and takes over; no requests are lost.".into_any()),
                ("It is kept", "Versions never change: roll back to any of them.".into_any()),
            ]>
            <p class="form-actions"><a class="button primary add" href="/configuration/endpoints?add=1" data-testid="first-endpoint">"Add the first endpoint"</a></p>
        </EmptyState>
    }
}
