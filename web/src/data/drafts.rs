//! Stores each fleet's draft in this browser.

use leptos::prelude::*;
use serde::{Deserialize, Serialize};

use super::browser;
use super::store::AppStore;

const KEY_PREFIX: &str = "draft:";

/// A configuration that has been edited and not yet published.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoredDraft {
    pub fleet: String,
    pub text: String,
    /// The number and digest of the newest version when the draft was started.
    pub parent: Option<(u64, String)>,
    /// The serving version whose text the draft started from, if that was not the parent.
    pub base: Option<u64>,
}

/// The local storage keys of a fleet's draft: its text, its parent and its base.
fn storage_keys(fleet: &str) -> [String; 3] {
    ["", ":parent", ":base"].map(|suffix| format!("{KEY_PREFIX}{fleet}{suffix}"))
}

fn message_key(fleet: &str) -> String {
    format!("{KEY_PREFIX}{fleet}:message")
}

/// The message with which the fleet's draft is to be published.
pub fn message_of(fleet: &str) -> String {
    browser::storage_get(&message_key(fleet)).unwrap_or_default()
}

pub fn save_message(fleet: &str, message: &str) {
    browser::storage_set(&message_key(fleet), message);
}

/// Follows the edits that other tabs make, and prompts before a draft that is only in memory is lost.
pub fn listen(store: AppStore) {
    let _storage = window_event_listener(leptos::ev::storage, move |event| {
        if event.key().is_none_or(|key| key.starts_with(KEY_PREFIX)) {
            store.draft_revision.update(|it| *it += 1);
        }
    });
    let _unload = window_event_listener_untyped("beforeunload", move |event| {
        if store.unsaved_drafts.with_untracked(|all| !all.is_empty()) {
            event.prevent_default();
        }
    });
}

impl AppStore {
    #[must_use]
    pub fn draft_of(&self, fleet: &str) -> Option<StoredDraft> {
        let find = |all: &Vec<StoredDraft>| all.iter().find(|it| it.fleet == fleet).cloned();
        self.unsaved_drafts.with_untracked(find).or_else(|| {
            let [text, parent, base] = storage_keys(fleet).map(|key| browser::storage_get(&key));
            let parent = parent.as_deref().and_then(|it| it.split_once(' '));
            Some(StoredDraft {
                fleet: fleet.to_owned(),
                text: text.filter(|it| !it.is_empty())?,
                parent: parent
                    .and_then(|(number, digest)| Some((number.parse().ok()?, digest.to_owned()))),
                base: base.and_then(|it| it.parse().ok()),
            })
        })
    }

    /// Returns the drafts of all fleets.
    #[must_use]
    pub fn drafts(&self) -> Vec<StoredDraft> {
        let mut drafts = self.unsaved_drafts.get_untracked();
        for key in browser::storage_keys() {
            let fleet = key.strip_prefix(KEY_PREFIX).filter(|it| !it.contains(':'));
            let fleet = fleet.filter(|fleet| !drafts.iter().any(|it| it.fleet == *fleet));
            drafts.extend(fleet.and_then(|it| self.draft_of(it)));
        }
        drafts
    }

    /// Saves a draft in local storage. If that fails, retains it in memory and returns false.
    pub fn save_draft(&self, draft: StoredDraft) -> bool {
        let parent = draft
            .parent
            .as_ref()
            .map(|(number, digest)| format!("{number} {digest}"));
        let base = draft.base.map(|it| it.to_string());
        let [text_key, parent_key, base_key] = storage_keys(&draft.fleet);
        // An empty value means that there is no draft, but an emptied editor is one.
        let text = if draft.text.is_empty() {
            "\n"
        } else {
            &draft.text
        };
        let is_saved = browser::storage_set(&text_key, text)
            && browser::storage_set(&parent_key, &parent.unwrap_or_default())
            && browser::storage_set(&base_key, &base.unwrap_or_default());
        self.unsaved_drafts.update(|all| {
            all.retain(|it| it.fleet != draft.fleet);
            all.extend((!is_saved).then_some(draft));
        });
        is_saved
    }

    pub fn delete_draft(&self, fleet: &str) {
        for key in storage_keys(fleet).into_iter().chain([message_key(fleet)]) {
            browser::storage_remove(&key);
        }
        self.unsaved_drafts
            .update(|all| all.retain(|it| it.fleet != fleet));
    }
}
