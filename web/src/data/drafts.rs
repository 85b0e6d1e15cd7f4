//! Stores each owner's draft in this browser.

use leptos::prelude::*;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::browser;
use super::store::AppStore;

const KEY_PREFIX: &str = "draft:";

/// A configuration that has been edited and not yet published.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoredDraft {
    pub fleet: String,
    /// `None` for the platform's draft.
    #[serde(default)]
    pub team: Option<TeamOrigin>,
    pub text: String,
    /// The number and digest of the newest version when the platform's draft was started.
    pub parent: Option<(u64, String)>,
    /// The serving version whose text the draft started from, if that was not the parent.
    pub base: Option<u64>,
}

/// The source from which a team's draft started.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TeamOrigin {
    pub team: String,
    /// Publishing requires that the team's endpoints still have this digest.
    pub base: String,
    pub document: Value,
}

/// A draft that has been published, and is retained until its change serves.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SubmittedDraft {
    pub change: String,
    pub draft: StoredDraft,
    pub message: String,
}

/// Identifies one owner's draft in one fleet.
#[must_use]
pub fn draft_name(fleet: &str, team: Option<&str>) -> String {
    match team {
        Some(team) => format!("{fleet}/{team}"),
        None => fleet.to_owned(),
    }
}

impl StoredDraft {
    #[must_use]
    pub fn name(&self) -> String {
        draft_name(
            &self.fleet,
            self.team.as_ref().map(|origin| origin.team.as_str()),
        )
    }
}

impl SubmittedDraft {
    #[must_use]
    pub fn load(name: &str) -> Option<Self> {
        serde_json::from_str(&browser::storage_get(&submitted_key(name))?).ok()
    }

    pub fn save(&self) {
        let text = serde_json::to_string(self).unwrap_or_default();
        browser::storage_set(&submitted_key(&self.draft.name()), &text);
    }

    pub fn delete(name: &str) {
        browser::storage_remove(&submitted_key(name));
    }
}

fn submitted_key(name: &str) -> String {
    format!("submitted:{name}")
}

/// The local storage keys of a draft: its text, its parent, its base and its team's origin.
fn storage_keys(name: &str) -> [String; 4] {
    ["", ":parent", ":base", ":team"].map(|suffix| format!("{KEY_PREFIX}{name}{suffix}"))
}

fn message_key(name: &str) -> String {
    format!("{KEY_PREFIX}{name}:message")
}

/// The message with which the draft is to be published.
pub fn message_of(name: &str) -> String {
    browser::storage_get(&message_key(name)).unwrap_or_default()
}

pub fn save_message(name: &str, message: &str) {
    browser::storage_set(&message_key(name), message);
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
    pub fn draft_of(&self, name: &str) -> Option<StoredDraft> {
        let find = |all: &Vec<StoredDraft>| all.iter().find(|draft| draft.name() == name).cloned();
        self.unsaved_drafts.with_untracked(find).or_else(|| {
            let [text, parent, base, team] =
                storage_keys(name).map(|key| browser::storage_get(&key));
            let parent = parent.as_deref().and_then(|it| it.split_once(' '));
            Some(StoredDraft {
                fleet: name.split('/').next()?.to_owned(),
                team: team.and_then(|origin| serde_json::from_str(&origin).ok()),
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
            let name = key
                .strip_prefix(KEY_PREFIX)
                .filter(|name| !name.contains(':'));
            let name = name.filter(|name| !drafts.iter().any(|draft| draft.name() == *name));
            drafts.extend(name.and_then(|name| self.draft_of(name)));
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
        let origin = draft
            .team
            .as_ref()
            .and_then(|origin| serde_json::to_string(origin).ok());
        let name = draft.name();
        let [text_key, parent_key, base_key, team_key] = storage_keys(&name);
        // An empty value means that there is no draft, but an emptied editor is one.
        let text = if draft.text.is_empty() {
            "\n"
        } else {
            &draft.text
        };
        let is_saved = browser::storage_set(&team_key, &origin.unwrap_or_default())
            && browser::storage_set(&text_key, text)
            && browser::storage_set(&parent_key, &parent.unwrap_or_default())
            && browser::storage_set(&base_key, &base.unwrap_or_default());
        self.unsaved_drafts.update(|all| {
            all.retain(|other| other.name() != name);
            all.extend((!is_saved).then_some(draft));
        });
        is_saved
    }

    pub fn delete_draft(&self, name: &str) {
        for key in storage_keys(name).into_iter().chain([message_key(name)]) {
            browser::storage_remove(&key);
        }
        self.unsaved_drafts
            .update(|all| all.retain(|draft| draft.name() != name));
    }
}
