//! The dialogs that create, rotate and import API keys.

use super::{DAY_S, HOUR_S};
use crate::data::api;
use crate::data::store::AppStore;
use crate::pure::{access, route};
use crate::ui::command::CopyableCommand;
use crate::ui::dialog::ModalDialog;
use crate::ui::form::{DialogSubmission, duration_field, text_field};
use gloo_net::http::Method;
use krakend_api::{AccessRevision, ApiKeyImportResult, NewApiKey};
use leptos::prelude::*;
use serde_json::{Value, json};

const TTL_OPTIONS: [(u64, &str); 4] = [
    (30 * DAY_S, "30 days"),
    (90 * DAY_S, "90 days"),
    (365 * DAY_S, "1 year"),
    (0, "Never"),
];
const OVERLAP_OPTIONS: [(u64, &str); 4] = [
    (0, "Not at all"),
    (HOUR_S, "1 hour"),
    (DAY_S, "1 day"),
    (7 * DAY_S, "7 days"),
];

#[derive(Clone, PartialEq, Eq)]
pub(super) enum KeyTask {
    Create,
    /// Rotates the key of this name.
    Rotate(String),
    /// Changes the key of this name, which has these roles.
    SetRoles(String, Vec<String>),
    Import,
}

/// The state of the page's dialog.
#[derive(Clone, Copy)]
pub(super) struct KeyDialog {
    store: AppStore,
    open: RwSignal<bool>,
    task: RwSignal<KeyTask>,
    created: RwSignal<Option<NewApiKey>>,
}

impl KeyDialog {
    pub(super) fn new(store: AppStore) -> Self {
        Self {
            store,
            open: RwSignal::new(false),
            task: RwSignal::new(KeyTask::Create),
            created: RwSignal::new(None),
        }
    }

    pub(super) fn start(self, task: KeyTask) {
        self.created.set(None);
        self.task.set(task);
        self.open.set(true);
    }

    pub(super) fn view(self) -> AnyView {
        let title = Signal::derive(move || match self.task.get() {
            KeyTask::Create => "Create an API key".to_owned(),
            KeyTask::Rotate(name) => format!("Rotate {name}"),
            KeyTask::SetRoles(name, _) => format!("Change the roles of {name}"),
            KeyTask::Import => "Import API keys".to_owned(),
        });
        let content = move || match (self.created.get(), self.task.get()) {
            (Some(created), _) => self.new_key(created),
            (None, KeyTask::Create) => self.create_form(),
            (None, KeyTask::Rotate(name)) => self.rotate_form(name),
            (None, KeyTask::SetRoles(name, roles)) => self.roles_form(&name, &roles),
            (None, KeyTask::Import) => self.import_form(),
        };
        let ignores_escape = Signal::derive(move || self.created.with(Option::is_some));
        view! { <ModalDialog open=self.open title wide=true ignores_escape>{content}</ModalDialog> }
            .into_any()
    }

    /// Opens the dialog again if it was closed during the request, because the key is shown only once.
    fn request_key(self, submission: DialogSubmission, resource: &str, body: &Value) {
        let show = move |text: String| {
            self.created.try_set(Some(api::parse(&text)?));
            self.open.try_set(true);
            Ok(())
        };
        submission.post(resource, body, Box::new(show));
    }

    fn new_key(self, created: NewApiKey) -> AnyView {
        view! {
            <p>"API key " <strong>{created.api_key.name}</strong> ". " <strong>"Copy it now, it won\u{2019}t be shown again."</strong></p>
            <div data-testid="key-text"><CopyableCommand text=created.key /></div>
            {Vec::from_iter(created.warnings.iter().map(|warning| view! { <p class="field-note">{format!("Warning: {warning}.")}</p> }))}
            <div class="dialog-foot"><button type="button" class="button primary" data-testid="key-done" on:click=move |_| self.open.set(false)>"Done"</button></div>
        }
        .into_any()
    }

    fn create_form(self) -> AnyView {
        let submission = DialogSubmission::new(self.store, self.open);
        let (name, roles) = (RwSignal::new(String::new()), RwSignal::new(String::new()));
        let ttl_s = RwSignal::new(90 * DAY_S);
        let submit = move || {
            let body = json!({
                "name": name.get_untracked().trim(),
                "roles": access::parse_roles(&roles.get_untracked()),
                "ttl_s": Some(ttl_s.get_untracked()).filter(|it| *it > 0),
            });
            self.request_key(submission, "api-keys", &body);
        };
        let fields = view! {
            {text_field("Name", "key-name", "acme-billing", name)}
            {text_field("Roles", "key-roles", "gold, user", roles)}
            <p class="note">"An endpoint accepts the key if it lists one of these roles in " <code>"auth/api-keys"</code> "."</p>
            {duration_field("Expires after", &TTL_OPTIONS, ttl_s)}
        };
        submission.form(fields.into_any(), "Create key", Box::new(submit))
    }

    fn rotate_form(self, name: String) -> AnyView {
        let submission = DialogSubmission::new(self.store, self.open);
        let overlap_s = RwSignal::new(DAY_S);
        let resource = format!("api-keys/{}/rotate", route::encode_segment(&name));
        let submit = move || {
            let body = json!({ "overlap_s": overlap_s.get_untracked() });
            self.request_key(submission, &resource, &body);
        };
        let fields = view! {
            <p>"The new key has the same name, roles and lifetime."</p>
            {duration_field("The present key stays valid for", &OVERLAP_OPTIONS, overlap_s)}
        };
        submission.form(fields.into_any(), "Rotate key", Box::new(submit))
    }

    fn roles_form(self, name: &str, current: &[String]) -> AnyView {
        let submission = DialogSubmission::new(self.store, self.open);
        let roles = RwSignal::new(current.join(", "));
        let path = untrack(|| {
            self.store
                .fleet_path(&format!("api-keys/{}/roles", route::encode_segment(name)))
        });
        let message = format!("{name} has its new roles.");
        let submit = move || {
            let body = json!({ "roles": access::parse_roles(&roles.get_untracked()) });
            let close = submission.close_with(message.clone());
            let report = move |text: String| {
                let changed: AccessRevision = api::parse(&text)?;
                if changed.warnings.is_empty() {
                    return close(text);
                }
                submission.fail(format!("Saved, but {}.", changed.warnings.join("; ")));
                Ok(())
            };
            submission.send(Method::PUT, path.clone(), &body, Box::new(report));
        };
        let fields = view! {
            {text_field("Roles", "key-roles", "gold, user", roles)}
            <p class="note">"The key itself stays the same. Its streams are closed on the endpoints that accept none of these roles."</p>
        };
        submission.form(fields.into_any(), "Change roles", Box::new(submit))
    }

    fn import_form(self) -> AnyView {
        let submission = DialogSubmission::new(self.store, self.open);
        let text = RwSignal::new(String::new());
        let report = move |text: String| {
            let result: ApiKeyImportResult = api::parse(&text)?;
            self.open.try_set(false);
            self.store
                .show_toast(access::describe_import(&result), false);
            Ok(())
        };
        let submit = move || match access::parse_import(&text.get_untracked()) {
            Ok(keys) => submission.post(
                "api-key-imports",
                &json!({ "keys": keys }),
                Box::new(report),
            ),
            Err(message) => submission.fail(message),
        };
        let fleet = self.store.fleet_name.get_untracked();
        let fields = view! {
            <label for="key-import">"One key on each line: its name, the key, and its roles"</label>
            <textarea id="key-import" data-testid="key-import" class="message mono" rows="8" autocomplete="off" spellcheck="false" placeholder="acme, 4d2c61e1-34c4-e96c-9456-15bd983c5019, gold" on:input=move |it| text.set(event_target_value(&it))></textarea>
            <p class="note">"Only their hashes are stored. For more than 1,000 keys, or for the keys of a configuration:"</p>
            <CopyableCommand text=format!("krakendctl api-keys import krakend.json --fleet {fleet}") />
        };
        submission.form(fields.into_any(), "Import keys", Box::new(submit))
    }
}
