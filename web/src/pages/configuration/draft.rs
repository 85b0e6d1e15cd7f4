//! The draft that the form and the text editor both change. It is one owner's source, and is stored
//! in this browser.

use super::check::DraftCheckResult;
use super::origin::{self, OriginWarning};
use super::{document, team_draft};
use crate::data::drafts::{StoredDraft, TeamOrigin, draft_name};
use crate::data::store::{AppStore, AsyncAction, ConfirmPrompt, RemoteData};
use crate::data::{api, navigation, resource};
use crate::pure::route::PageRoute;
use crate::pure::{draft_review, requirement::Requirement, route, team, text_position};
use crate::ui::button::confirm;
use krakend_api::{ConfigurationFormat, Permission, Problem, RolloutChange, Team, VersionList};
use leptos::prelude::*;
use leptos::task::spawn_local;
use std::sync::Arc;

const FIRST_DRAFT: &str = "{\n  \"version\": 3,\n  \"timeout\": \"3s\",\n  \"endpoints\": []\n}";

/// The state that the editor's components share.
#[derive(Clone, Copy)]
pub struct EditorDraft {
    /// Fixed for the life of the page, so that no late event or response can reach another fleet's draft.
    pub fleet: StoredValue<String>,
    /// `None` for the platform. It is fixed like the fleet.
    pub team: StoredValue<Option<String>>,
    pub text: RwSignal<String>,
    pub team_origin: RwSignal<Option<TeamOrigin>>,
    /// What merging has done to the draft, each as a bold lead and the remaining text.
    pub merge_notices: RwSignal<Vec<(String, String)>>,
    /// The number and digest of the newest version when the platform's draft was started. Publishing requires that it is still the newest.
    pub parent: RwSignal<Option<(u64, String)>>,
    /// The serving version whose text the draft started from. `None` if the text came from the parent or from a node's file.
    pub base: RwSignal<Option<u64>>,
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
    pub saved_ms: RwSignal<Option<i64>>,
    /// Line and column of the caret.
    pub cursor: RwSignal<(usize, usize)>,
    /// The line and column to which the text editor moves its caret once it is visible.
    caret_request: RwSignal<Option<(usize, usize)>>,
    pub format: RwSignal<RemoteData<ConfigurationFormat>>,
    pub origin_warning: OriginWarning,
    pub teams: Memo<Vec<Team>>,
    /// The newest versions. They are loaded only in a fleet with teams.
    versions: RwSignal<RemoteData<VersionList>>,
}

impl EditorDraft {
    pub fn new(store: AppStore, teams: Memo<Vec<Team>>, team: Option<String>) -> Self {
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
        let (parent, base) = (RwSignal::new(None::<(u64, String)>), RwSignal::new(None));
        let source_version = Signal::derive(move || base.get().or(parent.get().map(|it| it.0)));
        let is_of_team = team.is_some();
        let team_origin = RwSignal::new(None);
        let versions = resource::polled(store, move || {
            if is_of_team || teams.with(Vec::is_empty) {
                return String::new();
            }
            store.fleet_path("versions?consistency=stale&limit=200")
        });
        Self {
            teams,
            versions,
            team: StoredValue::new(team),
            team_origin,
            merge_notices: RwSignal::default(),
            fleet: StoredValue::new(store.fleet_name.get_untracked()),
            text,
            parent,
            base,
            check_result,
            finding_lines,
            error_count,
            checking: RwSignal::new(false),
            conflict: RwSignal::new(None),
            loaded: RwSignal::default(),
            saved_ms: RwSignal::new(None),
            cursor: RwSignal::new((1, 1)),
            caret_request: RwSignal::new(None),
            format: resource::once(store, || "/v1/format".to_owned()),
            origin_warning: origin::warning(store, source_version, team_origin),
        }
    }

    pub fn saved(self, store: AppStore) -> Option<StoredDraft> {
        self.fleet.try_get_value()?;
        store.draft_of(&self.name())
    }

    pub fn name(self) -> String {
        draft_name(&self.fleet.read_value(), self.team.read_value().as_deref())
    }

    /// The URL of one of the fleet's operations on this owner's source.
    pub fn url(self, operation: &str, query: &[(&str, &str)]) -> String {
        let path = format!(
            "/v1/fleets/{}/{operation}",
            route::encode(&self.fleet.read_value())
        );
        let team = self.team.get_value().unwrap_or_default();
        route::build_url(&path, &[query, &[("team", &team)]].concat())
    }

    pub fn needs(self, permission: Permission) -> Requirement {
        Requirement::for_owner(permission, self.team.read_value().as_deref())
    }

    pub fn to_stored(self) -> StoredDraft {
        StoredDraft {
            fleet: self.fleet.get_value(),
            team: self.team_origin.get_untracked(),
            text: self.text.get_untracked(),
            parent: self.parent.get_untracked(),
            base: self.base.get_untracked(),
        }
    }

    /// Whether the last check was of the current text.
    pub fn is_checked(self) -> bool {
        self.check_result.with(|it| {
            it.as_ref()
                .is_some_and(|it| self.text.with(|text| *text == it.text))
        })
    }

    /// The version whose text the draft started from.
    pub fn source_version(self) -> Option<u64> {
        self.base
            .get()
            .or(self.parent.get().map(|(number, _)| number))
    }

    /// Whether only teams have published after this version. The draft overwrites nothing of theirs.
    pub fn has_only_team_versions_after(self, number: u64) -> bool {
        self.versions.with(|list| {
            let versions = list.value.as_ref().map_or(&[][..], |list| &list.versions);
            team::has_only_team_versions_after(versions, number)
        })
    }

    /// Warns if the fleet has moved on from the version that the draft started from.
    pub fn outdated_warning(self, store: AppStore) -> Option<(String, String)> {
        let source = self.source_version()?;
        let current = store.with_fleet(|fleet| {
            let newest = fleet.version?;
            let rollout = fleet
                .rollout
                .as_ref()
                .filter(|it| it.version == newest && it.change == RolloutChange::Version);
            Some(draft_review::current_version(
                fleet.completed_version?,
                newest,
                rollout.map(|it| it.phase),
            ))
        })?;
        if source < current && self.has_only_team_versions_after(source) {
            return None;
        }
        draft_review::outdated_source(source, current)
    }

    /// Opens the text editor at this position.
    pub fn show_in_editor(self, store: AppStore, line: usize, column: usize) {
        if store
            .location
            .with_untracked(|it| it.page != PageRoute::Editor)
        {
            navigation::navigate(store, "/configuration/editor");
        }
        // A hidden editor can neither scroll nor take the focus.
        request_animation_frame(move || self.caret_request.set(Some((line, column))));
    }

    /// Returns and clears the position from [`Self::show_in_editor`]. An effect that calls this runs again for the next one.
    pub fn take_caret_request(self) -> Option<(usize, usize)> {
        self.caret_request.track();
        self.caret_request.write_untracked().take()
    }

    /// Updates the text and saves the draft in local storage, if it fits.
    pub fn set_text(&self, store: AppStore, text: String) {
        // A pasted file may begin with a byte order mark, which nobody can see or delete.
        let text = text
            .strip_prefix('\u{feff}')
            .map(str::to_owned)
            .unwrap_or(text);
        let is_saved = store.save_draft(StoredDraft {
            text: text.clone(),
            ..self.to_stored()
        });
        self.text.set(text);
        self.saved_ms.set(is_saved.then(|| store.now_ms()));
    }

    fn delete_saved(&self, store: AppStore) {
        store.delete_draft(&self.name());
        self.saved_ms.set(None);
    }

    /// Discards the draft and starts over. Prompts for confirmation first if there are changes.
    pub fn confirm_discard(self, store: AppStore) {
        let start_over = move || {
            self.delete_saved(store);
            store.draft_revision.update(|it| *it += 1);
        };
        if self.saved(store).is_none() {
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
                    "The editor loads the fleet\u{2019}s current version.".to_owned(),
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

    /// Starts a new draft from the serving version, or from the one that is being rolled out.
    fn reset(self, store: AppStore) {
        self.start_new(store);
        let fleet = self.fleet.get_value();
        if let Some(team) = self.team.get_value() {
            return spawn_local(self.load_team_source(store, fleet, team));
        }
        spawn_local(async move {
            match document::fetch_draft_source(store, &fleet).await {
                // A draft has arrived from another tab during the request.
                _ if self.saved(store).is_some() => {}
                Ok(None) => self.finish_loading(FIRST_DRAFT.to_owned()),
                Ok(Some(source)) => {
                    let newest = source.newest;
                    self.base
                        .set(Some(source.number).filter(|it| *it != newest.number));
                    self.parent.set(Some((newest.number, newest.digest)));
                    self.finish_loading(source.text);
                }
                Err(failure) => self.loaded.update(|l| l.failure = Some(failure)),
            }
        });
    }

    async fn load_team_source(self, store: AppStore, fleet: String, team: String) {
        match team_draft::fetch_origin(&fleet, &team).await {
            _ if self.saved(store).is_some() => {}
            Ok(origin) => {
                let text = format!("{:#}", origin.document);
                self.team_origin.set(Some(origin));
                self.finish_loading(text);
            }
            Err(failure) => self.loaded.update(|loaded| loaded.failure = Some(failure)),
        }
    }

    /// Deletes the saved draft, and makes the newest version the parent of the next one.
    fn start_new(self, store: AppStore) {
        let newest = store.newest.with_untracked(|n| {
            n.value
                .as_ref()
                .and_then(Option::as_ref)
                .map(|n| (n.number, n.digest.clone()))
        });
        if self.team.read_value().is_none() {
            self.parent.set(newest);
        }
        self.base.set(None);
        self.merge_notices.set(Vec::new());
        self.check_result.set(None);
        self.delete_saved(store);
    }

    /// Starts a draft from a node's drifted file, with the newest version as its parent.
    fn adopt(self, store: AppStore, node: &str) {
        // A user who may not read the node's file can still get here through a shared link.
        if let Some(reason) = store.missing_permission_reason(&Permission::Inspect.into()) {
            store.show_toast(reason, true);
            return self.reset(store);
        }
        let path = format!("/v1/nodes/{}/document", route::encode(node));
        spawn_local(async move {
            match api::get_text(&path).await {
                _ if self.fleet.is_disposed() => {}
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

    /// Loads the saved draft, or starts a new one.
    pub fn restore(self, store: AppStore) {
        let saved = self.saved(store);
        let node = store
            .location
            .with_untracked(|p| p.get("node").map(str::to_owned));
        let saved = match (saved, node) {
            (Some(saved), None) => saved,
            (Some(saved), Some(_)) => {
                let reason = "Discard your draft before you adopt the node's file.";
                store.show_toast(reason.to_owned(), true);
                saved
            }
            (None, Some(node)) => return self.adopt(store, &node),
            (None, None) => return self.reset(store),
        };
        self.team_origin.set(saved.team);
        self.parent.set(saved.parent);
        self.base.set(saved.base);
        self.finish_loading(saved.text);
    }
}
