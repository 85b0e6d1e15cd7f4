//! The draft as a list of endpoints and a form. The form has no state of its own: every input edits the draft's text.

mod field;
mod list;
mod section;
mod trial;

use super::draft::EditorDraft;
use crate::data::store::AppStore;
use crate::data::{browser, navigation};
use crate::pure::endpoint_form::{self, EndpointRow, endpoints_path};
use crate::pure::json_edit::{self, JsonEdit, JsonPath, SyntaxError};
use crate::ui::cell;
use krakend_api::{Finding, FormatSection};
use leptos::prelude::*;
use serde_json::Value;

/// The state that the form's components share.
#[derive(Clone, Copy)]
struct FormState {
    store: AppStore,
    draft: EditorDraft,
    document: Memo<Result<Value, SyntaxError>>,
    /// The findings of the last check that still apply.
    findings: Memo<Vec<Finding>>,
    /// The index of the selected endpoint. `None` selects the settings of all endpoints.
    selected: Memo<Option<usize>>,
    last_removal: RwSignal<Option<Removal>>,
}

/// A removal that can be undone until the next change.
#[derive(Clone)]
struct Removal {
    name: String,
    text_before: String,
    /// Undoing is offered only for this text, because it would erase what another tab has changed since.
    text_after: String,
}

impl FormState {
    fn new(store: AppStore, draft: EditorDraft) -> Self {
        let document = Memo::new(move |_| draft.text.with(|it| json_edit::parse(it)));
        let checked = Memo::new(move |_| {
            draft.check_result.with(|it| {
                let result = it.as_ref().filter(|it| !it.findings.is_empty())?;
                Some((
                    json_edit::parse(&result.text).ok()?,
                    result.findings.clone(),
                ))
            })
        });
        let findings = Memo::new(move |_| match (&*checked.read(), &*document.read()) {
            (Some((checked, findings)), Ok(current)) => {
                endpoint_form::current_findings(findings, checked, current)
            }
            _ => Vec::new(),
        });
        let selected = Memo::new(move |_| {
            let count = document.with(|it| {
                endpoints_path()
                    .get(it.as_ref().ok()?)
                    .as_array()
                    .map(Vec::len)
            });
            let last = count?.checked_sub(1)?;
            store.location.with(|it| match it.get("endpoint") {
                Some("all") => None,
                index => Some(index.and_then(|it| it.parse().ok()).unwrap_or(0).min(last)),
            })
        });
        Self {
            store,
            draft,
            document,
            findings,
            selected,
            last_removal: RwSignal::new(None),
        }
    }

    /// Applies `read` to the value at `path`, which is null if there is none.
    fn with<T>(self, path: &JsonPath, read: impl FnOnce(&Value) -> T) -> T {
        self.document
            .with(|it| read(it.as_ref().map_or(&Value::Null, |it| path.get(it))))
    }

    fn count(self, list: &JsonPath) -> usize {
        self.with(list, |it| it.as_array().map_or(0, Vec::len))
    }

    fn section(self, id: &str) -> FormatSection {
        let find = |it: &krakend_api::ConfigurationFormat| it.section(id).cloned();
        let section = self
            .draft
            .format
            .with_untracked(|it| it.value.as_ref().and_then(find));
        section.unwrap_or_default()
    }

    /// Changes the draft. Returns false, and explains why, if that is not possible.
    fn edit(self, path: &JsonPath, edit: &JsonEdit) -> bool {
        let Some(text) = self.draft.text.with_untracked(|it| path.edit(it, edit)) else {
            let reason =
                "This part is written in a way that the form cannot change. Use the editor.";
            self.store.show_toast(reason.to_owned(), true);
            return false;
        };
        if self.draft.text.with_untracked(|it| *it != text) {
            self.last_removal.set(None);
            self.draft.set_text(self.store, text);
        }
        true
    }

    fn remove(self, path: &JsonPath, name: String) {
        let text_before = self.draft.text.get_untracked();
        if self.edit(path, &JsonEdit::Remove) {
            let text_after = self.draft.text.get_untracked();
            self.last_removal.set(Some(Removal {
                name,
                text_before,
                text_after,
            }));
            request_animation_frame(|| browser::focus("[data-testid=undo]"));
        }
    }

    fn add_endpoint(self) {
        let index = untrack(|| self.count(&endpoints_path()));
        let mut endpoint = endpoint_form::new_endpoint();
        let teams = self.draft.teams.get_untracked();
        let name = self.draft.team.get_value();
        let owner = teams.iter().find(|team| Some(&team.name) == name.as_ref());
        if let Some(prefix) = owner.and_then(|owner| owner.grant.prefixes.first()) {
            endpoint["endpoint"] = format!("{prefix}/").into();
        }
        if self.edit(&endpoints_path(), &JsonEdit::Append(endpoint)) {
            let index_text = index.to_string();
            navigation::update_query(
                self.store,
                &[("endpoint", &index_text), ("q", ""), ("add", "")],
            );
            field::focus_first(&endpoints_path().index(index));
        }
    }

    /// Keeps the selection on its endpoint when another tab adds or removes one above it.
    fn follow_selected_endpoint(self) {
        Effect::new(move |previous: Option<(String, Vec<EndpointRow>)>| {
            let query = self
                .store
                .location
                .with(|it| it.get("endpoint").unwrap_or("0").to_owned());
            let rows = self
                .document
                .with(|it| Some(endpoint_form::rows(it.as_ref().ok()?, "")));
            let Some(rows) = rows else {
                return previous.unwrap_or_default();
            };
            let old_rows = previous.filter(|it| it.0 == query && it.1.len() != rows.len());
            if let Some(old) = old_rows.and_then(|it| it.1.into_iter().nth(query.parse().ok()?)) {
                let same = rows
                    .iter()
                    .filter(|it| (&it.method, &it.path) == (&old.method, &old.path));
                match same.min_by_key(|it| it.index.abs_diff(old.index)) {
                    Some(row) => navigation::update_query(
                        self.store,
                        &[("endpoint", &row.index.to_string())],
                    ),
                    // The form now shows another endpoint, which must not receive the user's typing.
                    None => browser::focus(".endpoint-list [aria-current]"),
                }
            }
            (query, rows)
        });
    }

    /// Other pages name an endpoint by its route, because they do not know its position in the draft.
    fn select_linked_endpoint(self) {
        Effect::new(move |_| {
            let route = self.store.query_param("route");
            if route.is_empty() || !self.store.query_param("endpoint").is_empty() {
                return;
            }
            let is_wanted = |row: &&EndpointRow| {
                route == row.path || route == format!("{} {}", row.method, row.path)
            };
            let rows = self
                .document
                .read()
                .as_ref()
                .ok()
                .map(|document| endpoint_form::rows(document, ""));
            if let Some(row) = rows.iter().flatten().find(is_wanted) {
                let team = self.draft.team.get_value().unwrap_or_default();
                navigation::update_query(
                    self.store,
                    &[
                        ("endpoint", &row.index.to_string()),
                        ("route", ""),
                        ("team", &team),
                    ],
                );
            }
        });
    }

    fn show_in_editor(self, path: &JsonPath) {
        let line = self.draft.text.with_untracked(|it| path.line_in(it));
        self.draft.show_in_editor(self.store, line.unwrap_or(1), 1);
    }
}

/// Selects the endpoint that a finding belongs to, and focuses its field. Returns false if the form has no place for it.
pub fn show_finding(store: AppStore, finding: &Finding) -> bool {
    let Some(index) = endpoint_form::endpoint_index(&finding.pointer) else {
        return false;
    };
    navigation::update_query(store, &[("endpoint", &index.to_string())]);
    field::focus_nearest(finding.pointer.clone());
    true
}

#[component]
pub fn EndpointForm(store: AppStore, draft: EditorDraft) -> impl IntoView {
    let form = FormState::new(store, draft);
    form.follow_selected_endpoint();
    form.select_linked_endpoint();
    let syntax_error = Memo::new(move |_| form.document.with(|it| it.as_ref().err().copied()));
    let has_format = Memo::new(move |_| draft.format.with(|it| it.value.is_some()));
    // Other pages link here to add an endpoint.
    Effect::new(move |_| {
        let is_requested = store.location.with(|it| it.get("add").is_some());
        if is_requested && has_format.get() && syntax_error.get().is_none() {
            untrack(|| form.add_endpoint());
        }
    });
    move || {
        match syntax_error.get() {
        _ if !has_format.get() => {
            let placeholder = move || draft.format.with(|it| cell::placeholder(it.failure.as_ref()));
            view! { <div class="cell">{placeholder}</div> }.into_any()
        }
        Some(SyntaxError { line, column }) => view! {
            <p class="cell text" data-testid="not-json">
                {format!("The draft is not valid JSON at line {line}, column {column}. ")}
                <button type="button" class="link" on:click=move |_| draft.show_in_editor(store, line, column)>"Fix it in the editor"</button>
            </p>
        }.into_any(),
        None => view! {
            <div class="form-view">
                {list::endpoint_list(form)}
                <div class="form-body" tabindex="-1">
                    {move || undo_notice(form)}
                    {move || match form.selected.get() {
                        Some(index) => untrack(|| section::endpoint(form, index)),
                        None if draft.team.read_value().is_some() => view! { <p class="cell calm">"Choose an endpoint, or add one. The settings for all endpoints belong to the platform."</p> }.into_any(),
                        None => untrack(|| section::service(form)),
                    }}
                </div>
            </div>
        }.into_any(),
    }
    }
}

fn undo_notice(form: FormState) -> Option<AnyView> {
    let name = form.last_removal.with(|it| {
        it.as_ref()
            .filter(|it| form.draft.text.with(|text| *text == it.text_after))
            .map(|it| it.name.clone())
    })?;
    let undo = move |_| {
        if let Some(removal) = form.last_removal.try_update(Option::take).flatten() {
            form.draft.set_text(form.store, removal.text_before);
            request_animation_frame(|| browser::focus(".endpoint-list [aria-current]"));
        }
    };
    Some(view! {
        <p class="undo-notice" role="status">"Removed " {name} " from the draft. " <button type="button" class="link" data-testid="undo" on:click=undo>"Undo"</button></p>
    }.into_any())
}
