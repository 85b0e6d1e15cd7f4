//! The page on which a draft is edited, in a form or as text, and then checked and published.

use super::check::{self, FindingsPanel};
use super::draft::EditorDraft;
use super::form::EndpointForm;
use super::origin::OriginNotice;
use super::publish::PublishButton;
use super::text_editor::DraftTextEditor;
use super::{context, submitted, tabs};
use crate::data::store::{AppStore, LoginState, RemoteData};
use crate::data::{navigation, resource};
use crate::pure::route::PageRoute;
use crate::pure::{clock, format, team};
use crate::ui::button::ActionButton;
use crate::ui::cell;
use crate::ui::control::Dropdown;
use crate::ui::layout::PageHeader;
use krakend_api::{Permission, Team, TeamList};
use leptos::prelude::*;

/// The page for editing, checking and publishing a draft.
#[component]
pub fn EditorPage(store: AppStore) -> impl IntoView {
    let list =
        resource::polled::<TeamList>(store, move || store.fleet_path("teams?consistency=stale"));
    let teams = Memo::new(move |_| list.get().value.map(|list| list.teams).unwrap_or_default());
    // The outer `None` lasts until the teams are known.
    let owner = Memo::new(move |_| {
        list.read().value.as_ref()?;
        Some(chosen_team(store, &teams.read()))
    });
    move || {
        match owner.get() {
        Some(team) => view! { <DraftEditor store teams team /> }.into_any(),
        None => view! {
            <PageHeader store title="Configuration" context=context(store) />
            <div class="cell">{move || list.with(|list| cell::placeholder(list.failure.as_ref()))}</div>
        }
        .into_any(),
    }
    }
}

/// The team whose draft is shown, or `None` for the platform's.
fn chosen_team(store: AppStore, teams: &[Team]) -> Option<String> {
    if !store.query_param("node").is_empty() {
        return None;
    }
    let route = store.query_param("route");
    if let Some(path) = route.split_whitespace().last() {
        return team::owner(teams, path).map(|owner| owner.name.clone());
    }
    let mut name = store.query_param("team");
    if name.is_empty()
        && let LoginState::SignedIn(session) = &*store.login.read()
    {
        name = session
            .only_team(Permission::Publish, &store.fleet_name.read())?
            .to_owned();
    }
    teams.iter().any(|team| team.name == name).then_some(name)
}

fn owner_choice(store: AppStore, draft: EditorDraft) -> AnyView {
    let choices = Memo::new(move |_| {
        let teams = draft.teams.get().into_iter();
        let mut choices = vec![(String::new(), "the platform".to_owned())];
        choices.extend(teams.map(|team| (team.name.clone(), team.name)));
        choices
    });
    let chosen = Signal::stored(draft.team.get_value().unwrap_or_default());
    let choose = move |name: String| {
        navigation::update_query(store, &[("team", &name), ("endpoint", ""), ("route", "")])
    };
    let has_teams = Memo::new(move |_| !draft.teams.read().is_empty());
    (move || {
        has_teams.get().then(
            || view! { <Dropdown label="Owner" choices chosen choose testid="draft-owner" /> },
        )
    })
    .into_any()
}

#[component]
fn DraftEditor(store: AppStore, teams: Memo<Vec<Team>>, team: Option<String>) -> impl IntoView {
    let draft = EditorDraft::new(store, teams, team);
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
    let check_label = Signal::derive(move || {
        if draft.checking.get() {
            "Checking\u{2026}"
        } else {
            "Check"
        }
        .to_owned()
    });
    let check = move || leptos::task::spawn_local(check::run(store, draft));
    let actions = view! {
        <span class="head-note">{note}</span>
        <ActionButton store label=check_label needs={draft.needs(Permission::Check)} testid="check" run=check />
        <PublishButton store draft />
    }
    .into_any();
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
                        {untrack(|| submitted::notice(store, draft))}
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
        None if draft.team.read_value().is_some() => "based on the team\u{2019}s source".to_owned(),
        None => "first version".to_owned(),
    };
    let behind = move || {
        // A team's draft is merged when it is published.
        if draft.team.read_value().is_some() {
            return None;
        }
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
        let unsaved = store.unsaved_drafts.read();
        unsaved.iter().any(|other| other.name() == draft.name())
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
            {owner_choice(store, draft)}
            <span title=move || draft.saved_ms.get().map(clock::format_utc)>{parent} {saved}</span>
            {move || unsaved().then(|| view! { <span class="tag warn" data-testid="unsaved">"not saved: too large for this browser"</span> })}
            {move || behind().map(|text| view! { <span class="tag warn">{text}</span> <button type="button" class="link" data-testid="start-from-it" on:click=move |_| draft.confirm_discard(store)>"Start over from it"</button> })}
            <span class="grow"></span>
            {move || has_draft.get().then(|| view! { <button type="button" class="link" data-testid="discard" on:click=move |_| draft.confirm_discard(store)>"Discard"</button> })}
            {move || shows_text.get().then(|| view! { <span class="hide-phone">"JSON, " {lines}</span> <span class="hide-phone">{cursor}</span> })}
        </div>
    }
}
