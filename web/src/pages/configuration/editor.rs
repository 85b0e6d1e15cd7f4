//! The editor: a draft that stays in this browser, with what the check found at its lines.

use super::check::{self, Checked, Findings};
use super::publish::Publish;
use super::sheet::Sheet;
use super::{context, source, tabs};
use crate::data::api;
use crate::data::browser;
use crate::data::navigation;
use crate::data::store::{Act, Ask, Remote, Store};
use crate::pure::{clock, format, lines, route};
use crate::ui::button::{Action, ask};
use crate::ui::cell;
use crate::ui::frame::Head;
use krakend_api::{Problem, Role};
use leptos::html::Textarea;
use leptos::prelude::*;
use leptos::task::spawn_local;
use std::sync::Arc;

/// After the name of a draft: number and digest of the newest version when it was begun.
const PARENT: &str = ":parent";
/// After the name of a draft: the version whose text it started from.
const BASE: &str = ":base";
const TEMPLATE: &str = "{\n  \"version\": 3,\n  \"name\": \"\",\n  \"timeout\": \"3s\",\n  \"endpoints\": [\n    {\n      \"endpoint\": \"/example\",\n      \"backend\": [\n        {\n          \"url_pattern\": \"/example\",\n          \"host\": [\"http://127.0.0.1:8000\"]\n        }\n      ]\n    }\n  ]\n}";

/// What the parts of the editor share.
#[derive(Clone, Copy)]
pub struct Draft {
    pub text: RwSignal<String>,
    /// Number and digest of the newest version when it was begun, which its publication must follow.
    pub parent: RwSignal<Option<(u64, String)>>,
    /// The serving version, whose text it started from. `None` where that is the parent or a node's file.
    base: RwSignal<Option<u64>>,
    pub checked: RwSignal<Option<Checked>>,
    /// Where the lines of findings are by now; nothing for those that were changed since the check.
    pub lines: Memo<Vec<Option<usize>>>,
    /// How many it found.
    pub errors: Memo<usize>,
    pub checking: RwSignal<bool>,
    /// Of the newest version, when somebody else published it since.
    pub stale: RwSignal<Option<Problem>>,
    /// There once the text is; or why it could not be read.
    pub loaded: RwSignal<Remote<()>>,
    saved_ms: RwSignal<Option<i64>>,
    /// Line and column of the caret.
    pub cursor: RwSignal<(usize, usize)>,
    pub field: NodeRef<Textarea>,
}

impl Draft {
    /// Takes what was typed and keeps it in this browser, where there is room for it.
    pub fn write(&self, store: Store, text: String) {
        let parent = self.parent.get_untracked().map(|(n, d)| format!("{n} {d}"));
        browser::remember(&(store.draft_key() + PARENT), &parent.unwrap_or_default());
        let base = self.base.get_untracked().map(|it| it.to_string());
        browser::remember(&(store.draft_key() + BASE), &base.unwrap_or_default());
        let kept = store.keep_draft(&text);
        self.text.set(text);
        self.saved_ms.set(kept.then(|| store.now_ms()));
    }

    /// Forgets the draft, after it was published.
    pub fn forget(&self, store: Store) {
        store.keep_draft("");
        self.saved_ms.set(None);
    }

    /// Asks before what was written is gone, then begins anew.
    fn discard(self, store: Store) {
        let begin = move || {
            self.forget(store);
            self.restore(store);
        };
        if store.draft().is_none() {
            return begin();
        }
        let run: Act = Arc::new(move || {
            begin();
            Box::pin(async { Ok("Draft discarded.".to_owned()) })
        });
        ask(
            store,
            Ask {
                title: "Discard your draft?".to_owned(),
                consequence: vec![(
                    "Your changes will be lost.".to_owned(),
                    "The editor loads the serving version.".to_owned(),
                )],
                typed: None,
                safe: "Keep it".to_owned(),
                danger: "Discard".to_owned(),
                dangerous: true,
                run,
            },
        );
    }

    fn show(self, text: String) {
        self.text.set(text);
        self.loaded.set(Remote::of(()));
    }

    /// Begins with the serving version again.
    fn reset(self, store: Store) {
        let newest = self.begin(store);
        let fleet = store.fleet_name.get_untracked();
        match newest {
            None => self.show(TEMPLATE.to_owned()),
            Some((number, _)) => spawn_local(async move {
                match source::read_serving(&fleet, number).await {
                    Ok((serving, text)) => {
                        self.base.set(Some(serving).filter(|it| *it != number));
                        self.show(text);
                    }
                    Err(failure) => self.loaded.update(|l| l.failure = Some(failure)),
                }
            }),
        }
    }

    /// Forgets what was written; what comes follows the newest version.
    fn begin(self, store: Store) -> Option<(u64, String)> {
        let newest = store.newest.with_untracked(|n| {
            n.value
                .as_ref()
                .and_then(Option::as_ref)
                .map(|n| (n.number, n.digest.clone()))
        });
        self.parent.set(newest.clone());
        self.base.set(None);
        self.checked.set(None);
        self.forget(store);
        newest
    }

    /// Begins with what a node has and the fleet has not, on top of the newest version.
    fn adopt(self, store: Store, node: &str) {
        // A link that somebody sent may be opened by whoever may not read the node's file.
        if let Some(lacking) = store.lacks(Role::Operator) {
            store.say(lacking, true);
            return self.reset(store);
        }
        let path = format!("/v1/nodes/{}/document", route::encode(node));
        spawn_local(async move {
            match api::get_text(&path).await {
                Ok(text) => {
                    self.begin(store);
                    self.write(store, source::indented(&text));
                    self.loaded.set(Remote::of(()));
                    // It is a draft like any other from here on.
                    navigation::replace(store, "/configuration/editor");
                }
                Err(failure) => {
                    store.say(failure.text(), true);
                    self.reset(store);
                }
            }
        });
    }

    fn restore(self, store: Store) {
        let kept = store.draft();
        let node = store
            .place
            .with_untracked(|p| p.get("node").map(str::to_owned));
        let text = match (kept, node) {
            (Some(text), None) => text,
            (Some(text), Some(_)) => {
                let why = "Discard your draft before you adopt the node's file.";
                store.say(why.to_owned(), true);
                text
            }
            (None, Some(node)) => return self.adopt(store, &node),
            (None, None) => return self.reset(store),
        };
        let parent = browser::recall(&(store.draft_key() + PARENT));
        let parent = parent.and_then(|p| {
            p.split_once(' ')
                .and_then(|(n, d)| Some((n.parse().ok()?, d.to_owned())))
        });
        self.parent.set(parent);
        let base = browser::recall(&(store.draft_key() + BASE));
        self.base.set(base.and_then(|it| it.parse().ok()));
        self.show(text);
    }
}

/// The page.
#[component]
pub fn Editor(store: Store) -> impl IntoView {
    let (text, checked) = (RwSignal::new(String::new()), RwSignal::new(None::<Checked>));
    let lines = Memo::new(move |_| {
        let now = |c: &Checked| text.with(|t| lines::moved(&c.text, t, &c.findings));
        checked.with(|c| c.as_ref().map_or_else(Vec::new, now))
    });
    let errors = Memo::new(move |_| checked.with(|c| c.as_ref().map_or(0, |c| c.count("error"))));
    let draft = Draft {
        text,
        parent: RwSignal::new(None),
        base: RwSignal::new(None),
        checked,
        lines,
        errors,
        checking: RwSignal::new(false),
        stale: RwSignal::new(None),
        loaded: RwSignal::default(),
        saved_ms: RwSignal::new(None),
        cursor: RwSignal::new((1, 1)),
        field: NodeRef::new(),
    };
    // The newest version is known, or known not to exist.
    let ready = Memo::new(move |_| {
        store
            .newest
            .with(|n| n.value.is_some())
            .then(|| store.fleet_name.get())
    });
    Effect::new(move |_| {
        draft.loaded.set(Remote::default());
        if ready.get().is_some() {
            draft.restore(store);
        }
    });
    Effect::new(move |_| {
        store.beat.track();
        if draft.loaded.with_untracked(|l| l.lost().is_some()) {
            draft.restore(store);
        }
    });
    let there = Memo::new(move |_| draft.loaded.with(|l| l.value.is_some()));
    let missing = move || {
        let newest = store.newest.with(|n| n.lost().cloned());
        let failure = draft.loaded.with(|l| l.failure.clone());
        cell::missing(failure.or(newest).as_ref())
    };
    let note = move || {
        let n = errors.get();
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
        <Action store label=Signal::derive(move || if draft.checking.get() { "Checking\u{2026}" } else { "Check" }.to_owned()) need=Role::Operator testid="check" run=move || check::run(store, draft) />
        <Publish store draft />
    }
    .into_any();
    view! {
        <Head store title="Configuration" context=context(store) middle=tabs(store, 1) actions />
        <div class="editor-page">
            <div class="editor-pane">
                {move || if there.get() {
                    view! { <EditorHead store draft /> <Sheet store draft /> }.into_any()
                } else {
                    view! { <div class="cell">{missing}</div> }.into_any()
                }}
            </div>
            <Findings store draft />
        </div>
    }
}

#[component]
fn EditorHead(store: Store, draft: Draft) -> impl IntoView {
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
            .map(|at| format!(", saved in this browser {}", store.zone().seconds(at)))
    };
    let unsaved = move || {
        // It may be another fleet's.
        draft.text.track();
        let mine = |(of, _): &(String, String)| *of == store.draft_key();
        store.unsaved.with(|all| all.iter().any(mine))
    };
    let kept = move || {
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
            <span title=move || draft.saved_ms.get().map(clock::utc)>{parent} {saved}</span>
            {move || unsaved().then(|| view! { <span class="tag warn" data-testid="unsaved">"not saved: too large for this browser"</span> })}
            {move || behind().map(|text| view! { <span class="tag warn">{text}</span> <button type="button" class="link" data-testid="start-from-it" on:click=move |_| draft.discard(store)>"Start over from it"</button> })}
            <span class="grow"></span>
            {move || kept().then(|| view! { <button type="button" class="link" data-testid="discard" on:click=move |_| draft.discard(store)>"Discard"</button> })}
            <span>"JSON, " {lines}</span>
            <span>{cursor}</span>
        </div>
    }
}
