//! The configuration editor. The draft is stored in this browser, and the check's findings are shown at their lines.

use super::check::{self, DraftCheckResult, FindingsPanel};
use super::publish::PublishButton;
use super::text_area::DraftTextArea;
use super::{context, document, tabs};
use crate::data::api;
use crate::data::browser;
use crate::data::navigation;
use crate::data::store::{AppStore, AsyncAction, ConfirmPrompt, RemoteData};
use crate::pure::{clock, format, route, text_position};
use crate::ui::button::{ActionButton, confirm};
use crate::ui::cell;
use crate::ui::layout::PageHeader;
use krakend_api::{Problem, Role};
use leptos::html::Textarea;
use leptos::prelude::*;
use leptos::task::spawn_local;
use std::sync::Arc;

/// Suffix of the storage key for the draft's parent: the number and digest of the newest version when the draft was started.
const PARENT_KEY_SUFFIX: &str = ":parent";
/// Suffix of the storage key for the version whose text the draft started from.
const BASE_KEY_SUFFIX: &str = ":base";
const TEMPLATE: &str = "{\n  \"version\": 3,\n  \"name\": \"\",\n  \"timeout\": \"3s\",\n  \"endpoints\": [\n    {\n      \"endpoint\": \"/example\",\n      \"backend\": [\n        {\n          \"url_pattern\": \"/example\",\n          \"host\": [\"http://127.0.0.1:8000\"]\n        }\n      ]\n    }\n  ]\n}";

/// The state that the editor's components share.
#[derive(Clone, Copy)]
pub struct EditorDraft {
    pub text: RwSignal<String>,
    /// The number and digest of the newest version when the draft was started. Publishing requires that it is still the newest.
    pub parent: RwSignal<Option<(u64, String)>>,
    /// The serving version whose text the draft started from. `None` if the text came from the parent or from a node's file.
    base: RwSignal<Option<u64>>,
    pub check_result: RwSignal<Option<DraftCheckResult>>,
    /// The current line of each finding, or `None` if its line was edited after the check.
    pub finding_lines: Memo<Vec<Option<usize>>>,
    /// The number of errors that the check found.
    pub error_count: Memo<usize>,
    pub checking: RwSignal<bool>,
    /// The error response that describes a newer version, if one was published after the draft was started.
    pub conflict: RwSignal<Option<Problem>>,
    /// Has a value once the text has loaded, or the error if loading failed.
    pub loaded: RwSignal<RemoteData<()>>,
    saved_ms: RwSignal<Option<i64>>,
    /// Line and column of the caret.
    pub cursor: RwSignal<(usize, usize)>,
    pub field: NodeRef<Textarea>,
}

impl EditorDraft {
    /// Updates the text and saves the draft in local storage, if it fits.
    pub fn set_text(&self, store: AppStore, text: String) {
        let parent = self.parent.get_untracked().map(|(n, d)| format!("{n} {d}"));
        browser::storage_set(
            &(store.draft_key() + PARENT_KEY_SUFFIX),
            &parent.unwrap_or_default(),
        );
        let base = self.base.get_untracked().map(|it| it.to_string());
        browser::storage_set(
            &(store.draft_key() + BASE_KEY_SUFFIX),
            &base.unwrap_or_default(),
        );
        let is_saved = store.save_draft(&text);
        self.text.set(text);
        self.saved_ms.set(is_saved.then(|| store.now_ms()));
    }

    /// Deletes the saved draft, after it was published or discarded.
    pub fn delete_saved(&self, store: AppStore) {
        store.save_draft("");
        self.saved_ms.set(None);
    }

    /// Discards the draft and starts over. Prompts for confirmation first if there are changes.
    fn confirm_discard(self, store: AppStore) {
        let start_over = move || {
            self.delete_saved(store);
            self.restore(store);
        };
        if store.draft().is_none() {
            return start_over();
        }
        let run: AsyncAction = Arc::new(move || {
            start_over();
            Box::pin(async { Ok("Draft discarded.".to_owned()) })
        });
        confirm(
            store,
            ConfirmPrompt {
                title: "Discard your draft?".to_owned(),
                consequences: vec![(
                    "Your changes will be lost.".to_owned(),
                    "The editor loads the serving version.".to_owned(),
                )],
                required_input: None,
                cancel_label: "Keep it".to_owned(),
                confirm_label: "Discard".to_owned(),
                dangerous: true,
                run,
            },
        );
    }

    fn finish_loading(self, text: String) {
        self.text.set(text);
        self.loaded.set(RemoteData::loaded(()));
    }

    /// Starts a new draft from the serving version.
    fn reset(self, store: AppStore) {
        let newest = self.start_new(store);
        let fleet = store.fleet_name.get_untracked();
        match newest {
            None => self.finish_loading(TEMPLATE.to_owned()),
            Some((number, _)) => spawn_local(async move {
                match document::fetch_serving(&fleet, number).await {
                    Ok((serving, text)) => {
                        self.base.set(Some(serving).filter(|it| *it != number));
                        self.finish_loading(text);
                    }
                    Err(failure) => self.loaded.update(|l| l.failure = Some(failure)),
                }
            }),
        }
    }

    /// Deletes the saved draft, and makes the newest version the parent of the next one. Returns that parent.
    fn start_new(self, store: AppStore) -> Option<(u64, String)> {
        let newest = store.newest.with_untracked(|n| {
            n.value
                .as_ref()
                .and_then(Option::as_ref)
                .map(|n| (n.number, n.digest.clone()))
        });
        self.parent.set(newest.clone());
        self.base.set(None);
        self.check_result.set(None);
        self.delete_saved(store);
        newest
    }

    /// Starts a draft from a node's drifted file, with the newest version as its parent.
    fn adopt(self, store: AppStore, node: &str) {
        // A user who may not read the node's file can still get here through a shared link.
        if let Some(reason) = store.missing_role_reason(Role::Operator) {
            store.show_toast(reason, true);
            return self.reset(store);
        }
        let path = format!("/v1/nodes/{}/document", route::encode(node));
        spawn_local(async move {
            match api::get_text(&path).await {
                Ok(text) => {
                    self.start_new(store);
                    self.set_text(store, document::pretty_print(&text));
                    self.loaded.set(RemoteData::loaded(()));
                    // Remove the node from the URL, because this is now an ordinary draft.
                    navigation::replace(store, "/configuration/editor");
                }
                Err(failure) => {
                    store.show_toast(failure.message(), true);
                    self.reset(store);
                }
            }
        });
    }

    fn restore(self, store: AppStore) {
        let saved = store.draft();
        let node = store
            .location
            .with_untracked(|p| p.get("node").map(str::to_owned));
        let text = match (saved, node) {
            (Some(text), None) => text,
            (Some(text), Some(_)) => {
                let reason = "Discard your draft before you adopt the node's file.";
                store.show_toast(reason.to_owned(), true);
                text
            }
            (None, Some(node)) => return self.adopt(store, &node),
            (None, None) => return self.reset(store),
        };
        let parent = browser::storage_get(&(store.draft_key() + PARENT_KEY_SUFFIX));
        let parent = parent.and_then(|p| {
            p.split_once(' ')
                .and_then(|(n, d)| Some((n.parse().ok()?, d.to_owned())))
        });
        self.parent.set(parent);
        let base = browser::storage_get(&(store.draft_key() + BASE_KEY_SUFFIX));
        self.base.set(base.and_then(|it| it.parse().ok()));
        self.finish_loading(text);
    }
}

/// The page for editing, checking and publishing a draft.
#[component]
pub fn EditorPage(store: AppStore) -> impl IntoView {
    let (text, check_result) = (
        RwSignal::new(String::new()),
        RwSignal::new(None::<DraftCheckResult>),
    );
    let finding_lines = Memo::new(move |_| {
        let remap = |c: &DraftCheckResult| {
            text.with(|t| text_position::remap_findings(&c.text, t, &c.findings))
        };
        check_result.with(|c| c.as_ref().map_or_else(Vec::new, remap))
    });
    let error_count =
        Memo::new(move |_| check_result.with(|c| c.as_ref().map_or(0, |c| c.count("error"))));
    let draft = EditorDraft {
        text,
        parent: RwSignal::new(None),
        base: RwSignal::new(None),
        check_result,
        finding_lines,
        error_count,
        checking: RwSignal::new(false),
        conflict: RwSignal::new(None),
        loaded: RwSignal::default(),
        saved_ms: RwSignal::new(None),
        cursor: RwSignal::new((1, 1)),
        field: NodeRef::new(),
    };
    // Wait until the newest version has loaded, or is known not to exist.
    let ready = Memo::new(move |_| {
        store
            .newest
            .with(|n| n.value.is_some())
            .then(|| store.fleet_name.get())
    });
    Effect::new(move |_| {
        draft.loaded.set(RemoteData::default());
        if ready.get().is_some() {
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
        let n = error_count.get();
        (n > 0).then(|| {
            if n == 1 {
                "1 error to fix before publishing".to_owned()
            } else {
                format!("{n} errors to fix before publishing")
            }
        })
    };
    let actions = view! {
        <span class="head-note">{note}</span>
        <ActionButton store label=Signal::derive(move || if draft.checking.get() { "Checking\u{2026}" } else { "Check" }.to_owned()) required_role=Role::Operator testid="check" run=move || check::run(store, draft) />
        <PublishButton store draft />
    }
    .into_any();
    view! {
        <PageHeader store title="Configuration" context=context(store) middle=tabs(store, 1) actions />
        <div class="editor-page">
            <div class="editor-pane">
                {move || if is_loaded.get() {
                    view! { <EditorHeader store draft /> <DraftTextArea store draft /> }.into_any()
                } else {
                    view! { <div class="cell">{missing}</div> }.into_any()
                }}
            </div>
            <FindingsPanel store draft />
        </div>
    }
}

#[component]
fn EditorHeader(store: AppStore, draft: EditorDraft) -> impl IntoView {
    let parent = move || match draft.parent.get() {
        Some((number, _)) => match draft.base.get() {
            Some(base) => format!("based on the serving v{base}, not on v{number}"),
            None => format!("based on v{number}"),
        },
        None => "first version".to_owned(),
    };
    let behind = move || {
        let newest = store
            .newest
            .with(|n| n.value.as_ref().and_then(Option::as_ref).map(|n| n.number))?;
        let parent = draft.parent.get().map_or(0, |p| p.0);
        (newest > parent).then(|| format!("v{newest} was published since"))
    };
    let saved = move || {
        draft
            .saved_ms
            .get()
            .map(|at| format!(", saved in this browser {}", store.zone().format_hms(at)))
    };
    let unsaved = move || {
        // Re-evaluate when the text changes, because it may now belong to another fleet's draft.
        draft.text.track();
        let is_current = |(key, _): &(String, String)| *key == store.draft_key();
        store.unsaved_drafts.with(|all| all.iter().any(is_current))
    };
    let has_draft = move || {
        draft.text.track();
        store.draft().is_some()
    };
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
            <strong>"Draft"</strong>
            <span title=move || draft.saved_ms.get().map(clock::format_utc)>{parent} {saved}</span>
            {move || unsaved().then(|| view! { <span class="tag warn" data-testid="unsaved">"not saved: too large for this browser"</span> })}
            {move || behind().map(|text| view! { <span class="tag warn">{text}</span> <button type="button" class="link" data-testid="start-from-it" on:click=move |_| draft.confirm_discard(store)>"Start over from it"</button> })}
            <span class="grow"></span>
            {move || has_draft().then(|| view! { <button type="button" class="link" data-testid="discard" on:click=move |_| draft.confirm_discard(store)>"Discard"</button> })}
            <span>"JSON, " {lines}</span>
            <span>{cursor}</span>
        </div>
    }
}
