//! The page on which a draft is edited, in a form or as text, and then checked and published.

use super::check::{self, FindingsPanel};
use super::draft::EditorDraft;
use super::form::EndpointForm;
use super::origin::OriginNotice;
use super::publish::PublishButton;
use super::team_publish::{TeamPublishButton, own_team};
use super::text_editor::DraftTextEditor;
use super::{context, tabs};
use crate::data::store::{AppStore, RemoteData};
use crate::pure::route::PageRoute;
use crate::pure::{clock, format};
use crate::ui::button::ActionButton;
use crate::ui::cell;
use crate::ui::layout::PageHeader;
use krakend_api::Permission;
use leptos::prelude::*;

/// The page for editing, checking and publishing a draft.
#[component]
pub fn EditorPage(store: AppStore) -> impl IntoView {
    let draft = EditorDraft::new(store);
    // Wait until the newest version has loaded, or is known not to exist.
    let ready = Memo::new(move |_| store.newest.with(|n| n.value.is_some()));
    Effect::new(move |_| {
        store.draft_revision.track();
        draft.loaded.set(RemoteData::default());
        if ready.get() {
            draft.restore(store);
        }
    });
    Effect::new(move |_| {
        store.refresh_count.track();
        if draft.loaded.with_untracked(|l| l.load_error().is_some()) {
            draft.restore(store);
        }
    });
    let is_loaded = Memo::new(move |_| draft.loaded.with(|l| l.value.is_some()));
    let missing = move || {
        let newest = store.newest.with(|n| n.load_error().cloned());
        let failure = draft.loaded.with(|l| l.failure.clone());
        cell::placeholder(failure.or(newest).as_ref())
    };
    let note = move || {
        let n = draft.error_count.get();
        (n > 0 && draft.is_checked()).then(|| {
            if n == 1 {
                "1 error to fix before publishing".to_owned()
            } else {
                format!("{n} errors to fix before publishing")
            }
        })
    };
    let own_team = Memo::new(move |_| own_team(store, draft));
    let buttons = move || {
        if let Some(owner) = own_team.get() {
            return view! { <TeamPublishButton store draft owner class="primary" testid="publish" /> }.into_any();
        }
        let check_label = Signal::derive(move || {
            if draft.checking.get() {
                "Checking\u{2026}"
            } else {
                "Check"
            }
            .to_owned()
        });
        let check = move || leptos::task::spawn_local(check::run(store, draft));
        view! {
            <ActionButton store label=check_label needs=Permission::Check testid="check" run=check />
            <PublishButton store draft />
        }
        .into_any()
    };
    let actions = view! { <span class="head-note">{note}</span> {buttons} }.into_any();
    let shows_text = Memo::new(move |_| store.location.with(|it| it.page == PageRoute::Editor));
    // The text editor is loaded when it is first shown. It then stays mounted, so that it keeps its undo history.
    let needs_editor =
        Memo::new(move |needed: Option<&bool>| shows_text.get() || needed == Some(&true));
    let middle = (move || tabs(store, if shows_text.get() { 3 } else { 2 })).into_any();
    view! {
        <PageHeader store title="Configuration" context=context(store) middle actions />
        <div class="editor-page">
            <div class="editor-pane">
                {move || if is_loaded.get() {
                    view! {
                        <EditorHeader store draft shows_text />
                        <OriginNotice warning=draft.origin_warning />
                        {move || (!shows_text.get()).then(|| view! { <EndpointForm store draft /> })}
                        <div class="text-view" hidden=move || !shows_text.get()>
                            {move || needs_editor.get().then(|| view! { <DraftTextEditor store draft /> })}
                        </div>
                    }.into_any()
                } else {
                    view! { <div class="cell">{missing}</div> }.into_any()
                }}
            </div>
            <FindingsPanel store draft />
        </div>
    }
}

#[component]
fn EditorHeader(store: AppStore, draft: EditorDraft, shows_text: Memo<bool>) -> impl IntoView {
    let parent = move || match draft.parent.get() {
        Some((number, _)) => match draft.base.get() {
            Some(base) => format!("based on v{base}, not on v{number}"),
            None => format!("based on v{number}"),
        },
        None => "first version".to_owned(),
    };
    let behind = move || {
        let newest = store
            .newest
            .with(|n| n.value.as_ref().and_then(Option::as_ref).map(|n| n.number))?;
        let parent = draft.parent.get().map_or(0, |p| p.0);
        let outdated = || {
            draft
                .outdated_warning(store)
                .map(|_| "the fleet is on another version".to_owned())
        };
        (newest > parent && !draft.has_only_team_versions_after(parent))
            .then(|| format!("v{newest} was published since"))
            .or_else(outdated)
    };
    let saved = move || {
        draft
            .saved_ms
            .get()
            .map(|at| format!(", saved in this browser {}", store.zone().format_hms(at)))
    };
    let unsaved = move || {
        let fleet = store.fleet_name.get();
        store
            .unsaved_drafts
            .with(|all| all.iter().any(|it| it.fleet == fleet))
    };
    let has_draft = Memo::new(move |_| {
        draft.text.track();
        draft.saved(store).is_some()
    });
    let lines = move || match draft.text.with(|t| t.lines().count()) {
        1 => "1 line".to_owned(),
        count => format!("{} lines", format::integer(count as u64)),
    };
    let cursor = move || {
        let (line, column) = draft.cursor.get();
        format!("line {line}, column {column}")
    };
    view! {
        <div class="editor-head">
            <strong>"Draft" <span class="phone-only">" of " {draft.fleet.get_value()}</span></strong>
            <span title=move || draft.saved_ms.get().map(clock::format_utc)>{parent} {saved}</span>
            {move || unsaved().then(|| view! { <span class="tag warn" data-testid="unsaved">"not saved: too large for this browser"</span> })}
            {move || behind().map(|text| view! { <span class="tag warn">{text}</span> <button type="button" class="link" data-testid="start-from-it" on:click=move |_| draft.confirm_discard(store)>"Start over from it"</button> })}
            <span class="grow"></span>
            {move || has_draft.get().then(|| view! { <button type="button" class="link" data-testid="discard" on:click=move |_| draft.confirm_discard(store)>"Discard"</button> })}
            {move || shows_text.get().then(|| view! { <span class="hide-phone">"JSON, " {lines}</span> <span class="hide-phone">{cursor}</span> })}
        </div>
    }
}
