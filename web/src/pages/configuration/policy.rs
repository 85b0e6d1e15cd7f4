//! The dialog that edits the fleet's rollout policy and freezes or unfreezes the fleet.

use crate::data::api::{self, RequestError};
use crate::data::store::{AppStore, AsyncAction};
use crate::pure::policy::{self, FIELDS};
use crate::pure::precondition::ShownResource;
use crate::ui::button::ActionButton;
use crate::ui::control::SegmentedControl;
use crate::ui::dialog::ModalDialog;
use gloo_net::http::Method;
use krakend_api::Permission;
use leptos::prelude::*;
use leptos::task::spawn_local;
use serde_json::{Value, json};
use std::sync::Arc;

const SAVED_MESSAGE: &str = "The policy is saved. The next rollout follows it.";

/// The state of the policy dialog's inputs.
#[derive(Clone, Copy)]
struct PolicyForm {
    open: RwSignal<bool>,
    kind: RwSignal<String>,
    texts: RwSignal<Vec<String>>,
    /// The policy that the dialog was opened with.
    stored: RwSignal<Value>,
    /// Describes how a rollout would proceed under the saved policy.
    preview: RwSignal<String>,
    /// Describes how the saved policy is enforced.
    enforcement: RwSignal<Option<(String, String)>>,
    reason: RwSignal<String>,
    error: RwSignal<String>,
}

/// Fetches the selected fleet's policy and its preview.
pub async fn fetch(store: AppStore) -> Result<Value, RequestError> {
    api::get(&untrack(|| store.fleet_path("policy?consistency=stale"))).await
}

/// Returns the policy button, and the dialog that it opens once the policy has loaded.
pub fn dialog(store: AppStore) -> (AnyView, AnyView) {
    let form = PolicyForm {
        open: RwSignal::new(false),
        kind: RwSignal::default(),
        texts: RwSignal::default(),
        stored: RwSignal::default(),
        preview: RwSignal::default(),
        enforcement: RwSignal::default(),
        reason: RwSignal::default(),
        error: RwSignal::default(),
    };
    let show = move |_| {
        spawn_local(async move {
            match fetch(store).await {
                Ok(response) => form.show(&response),
                Err(failure) => store.show_toast(failure.message(), true),
            }
        });
    };
    let label = move || match store.with_fleet(|f| f.freeze.as_ref().map(drop)) {
        Some(()) => "Policy: frozen".to_owned(),
        None => "Policy".to_owned(),
    };
    (
        view! { <button type="button" class="button" data-testid="policy" aria-haspopup="dialog" on:click=show>{label}</button> }.into_any(),
        view! { <ModalDialog open=form.open title="Rollout policy" wide=true>{body(store, form)}</ModalDialog> }.into_any(),
    )
}

impl PolicyForm {
    fn show(self, response: &Value) {
        let (kind, texts) = policy::form_values(response);
        self.kind.set(kind.to_owned());
        self.texts.set(texts);
        self.stored.set(response["policy"].clone());
        self.preview.set(match policy::preview(response) {
            Some((bold, rest)) => format!(
                "As saved: {} {rest}",
                bold.replacen("Goes", "a version goes", 1)
            ),
            None => "As saved: a version goes to all nodes at once.".to_owned(),
        });
        self.enforcement.set(policy::enforcement_notice(response));
        self.reason.set(String::new());
        self.error.set(String::new());
        self.open.set(true);
    }

    /// Runs the action. An error is shown inside the dialog, because the dialog covers the toasts.
    fn send(self, store: AppStore, action: &AsyncAction) {
        let future = action();
        spawn_local(async move {
            match future.await {
                Ok(text) => {
                    self.open.set(false);
                    store.show_toast(text, false);
                }
                Err(failure) => self.error.set(failure.message()),
            }
        });
    }

    fn save(self, store: AppStore) {
        let kind = self.kind.get_untracked();
        let (method, body) = match policy::request_body(&kind, &self.texts.get_untracked()) {
            _ if kind == "default" => (Method::DELETE, None),
            Ok(body) => (Method::PUT, Some(body)),
            Err(error) => return self.error.set(error.to_string()),
        };
        let path = untrack(|| store.fleet_path("policy"));
        let action: AsyncAction = Arc::new(move || {
            let method = method.clone();
            let path = path.clone();
            let body = body.clone();
            let shown = ShownResource {
                pointer: "/policy",
                value: self.stored.get_untracked(),
            };
            Box::pin(async move {
                api::replace(method, &path, body.as_deref(), &[], &shown).await?;
                Ok(SAVED_MESSAGE.to_owned())
            })
        });
        self.send(store, &action);
    }

    fn toggle_freeze(self, store: AppStore, is_frozen: bool) {
        let reason = json!({ "reason": self.reason.get_untracked().trim() });
        let (method, body, success_message) = if is_frozen {
            (Method::DELETE, None, "The fleet is unfrozen.")
        } else {
            (
                Method::PUT,
                Some(reason.to_string()),
                "The fleet is frozen.",
            )
        };
        let path = untrack(|| store.fleet_path("freeze"));
        self.send(
            store,
            &api::write_action(method, path, body, success_message.to_owned()),
        );
    }
}

fn body(store: AppStore, form: PolicyForm) -> AnyView {
    let kinds = [
        ("default", "Default"),
        ("recommended", "Recommended"),
        ("own", "Own values"),
        ("none", "None"),
    ];
    let choices = kinds.map(|(kind, label)| (kind.to_owned(), label)).to_vec();
    let fields = move || {
        let note = match form.kind.get().as_str() {
            "default" => {
                return view! { <p class="note">"One canary is judged for a minute, and a failure rolls back. A fleet without requests switches at once."</p> }
                    .into_any();
            }
            "none" => {
                return view! { <p class="note">"Every version goes to all nodes at once, and a bad one is not rolled back."</p> }
                    .into_any();
            }
            "recommended" => {
                "Canary, batches and verification follow from the size of the fleet. What you fill in overrides them."
            }
            _ => "What stays empty has its default.",
        };
        let fields: Vec<_> = (0..FIELDS.len()).map(|index| field(form, index)).collect();
        view! { <p class="note">{note}</p> <div class="pair-of-fields">{fields}</div> }.into_any()
    };
    let choose = move |kind: String| form.kind.set(kind);
    let enforcement = form.enforcement.get_untracked();
    let needs = if enforcement.is_some() {
        Permission::Administer
    } else {
        Permission::Operate
    };
    view! {
        <p data-testid="policy-preview">{move || form.preview.get()}</p>
        {enforcement.map(|(bold, rest)| view! { <p data-testid="policy-enforcement"><strong>{bold}</strong> " " {rest}</p> })}
        <SegmentedControl label="Policy" choices chosen=form.kind choose />
        {fields}
        <p class="field-note" role="alert" data-testid="policy-wrong">{move || form.error.get()}</p>
        <div class="dialog-foot">
            <button type="button" class="button" on:click=move |_| form.open.set(false)>"Cancel"</button>
            <ActionButton store label="Save policy" needs class="primary" testid="policy-save" run=move || form.save(store) />
        </div>
        {freeze_section(store, form)}
    }
    .into_any()
}

fn field(form: PolicyForm, index: usize) -> AnyView {
    let field = FIELDS[index];
    let value = form.texts.with_untracked(|texts| texts[index].clone());
    let set = move |e: web_sys::Event| {
        form.error.set(String::new());
        form.texts
            .update(|texts| texts[index] = event_target_value(&e));
    };
    let control = if field.choices.is_empty() {
        view! { <input data-testid=field.key value=value placeholder=field.hint autocomplete="off" /> }.into_any()
    } else {
        let all = [("", "default")].iter().chain(field.choices);
        let options = all.map(|(it, label)| {
            view! { <option value=*it selected=*it == value>{*label}</option> }.into_any()
        });
        let options: Vec<_> = options.collect();
        view! { <select data-testid=field.key>{options}</select> }.into_any()
    };
    view! { <label on:input=set>{field.label} <span class="field">{control}</span></label> }
        .into_any()
}

fn freeze_section(store: AppStore, form: PolicyForm) -> AnyView {
    let frozen = untrack(|| store.with_fleet(|f| f.freeze.as_ref().map(policy::freeze_notice)));
    let is_frozen = frozen.is_some();
    let label = if is_frozen { "Unfreeze" } else { "Freeze" };
    let (bold, rest) = frozen.unwrap_or_else(|| {
        let rest = "While the fleet is frozen, pipelines cannot publish. People can, and anybody can roll back.";
        ("Not frozen.".to_owned(), rest.to_owned())
    });
    view! {
        <div class="freezing">
            <p><strong>{bold}</strong> " " {rest}</p>
            <span class="field" hidden=is_frozen>
                <input data-testid="freeze-reason" aria-label="Reason" placeholder="Reason" maxlength="500" on:input=move |e| form.reason.set(event_target_value(&e)) />
            </span>
            <ActionButton store label needs=Permission::Operate testid="freeze" run=move || form.toggle_freeze(store, is_frozen) />
        </div>
    }
    .into_any()
}
