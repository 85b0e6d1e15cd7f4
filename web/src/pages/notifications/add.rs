//! The dialog that adds a destination.

use super::{FORMATS, destination_path};
use crate::data::api;
use crate::data::store::AppStore;
use crate::pure::objective;
use crate::pure::precondition::ShownResource;
use crate::ui::command::CopyableCommand;
use crate::ui::control::{FleetCheckboxes, SegmentedControl};
use crate::ui::dialog::ModalDialog;
use crate::ui::form::lines_field;
use gloo_net::http::Method;
use krakend_api::{Destination, DestinationRequest, Severity, StoredDestination};
use leptos::prelude::*;
use leptos::task::spawn_local;

/// The state of the dialog's inputs.
#[derive(Clone, Copy)]
struct DestinationForm {
    name: RwSignal<String>,
    format: RwSignal<&'static str>,
    url: RwSignal<String>,
    key: RwSignal<String>,
    severity: RwSignal<Severity>,
    fleets: RwSignal<Vec<String>>,
    labels: RwSignal<String>,
}

impl DestinationForm {
    fn request(self) -> Result<DestinationRequest, String> {
        let format = self.format.get_untracked();
        let text = |field: RwSignal<String>| {
            Some(field.get_untracked().trim().to_owned()).filter(|it| !it.is_empty())
        };
        let has_incidents = format != "heartbeat";
        let labels = if has_incidents {
            self.labels.get_untracked()
        } else {
            String::new()
        };
        Ok(DestinationRequest {
            labels: objective::parse_labels(&labels)?,
            format: Some(format.to_owned()),
            url: text(self.url),
            key: text(self.key).filter(|_| format == "pagerduty"),
            dashboard_url: web_sys::window().and_then(|it| it.location().origin().ok()),
            fleets: if has_incidents {
                self.fleets.get_untracked()
            } else {
                Vec::new()
            },
            severity: has_incidents.then(|| self.severity.get_untracked()),
            ..DestinationRequest::default()
        })
    }
}

#[component]
pub fn AddDestinationDialog(
    store: AppStore,
    open: RwSignal<bool>,
    existing: Memo<Option<Vec<Destination>>>,
) -> impl IntoView {
    let signing_key = RwSignal::new(None::<String>);
    Effect::new(move |_| {
        if !open.get() {
            signing_key.set(None);
        }
    });
    let ignores_escape = Signal::derive(move || signing_key.with(Option::is_some));
    view! { <ModalDialog open title="Add a destination" wide=true ignores_escape>{dialog_body(store, open, existing, signing_key)}</ModalDialog> }
}

/// Created anew whenever the dialog opens, so that no secret stays in the page.
fn dialog_body(
    store: AppStore,
    open: RwSignal<bool>,
    existing: Memo<Option<Vec<Destination>>>,
    signing_key: RwSignal<Option<String>>,
) -> impl IntoView {
    let form = DestinationForm {
        name: RwSignal::default(),
        format: RwSignal::new(FORMATS[0].0),
        url: RwSignal::default(),
        key: RwSignal::default(),
        severity: RwSignal::new(Severity::Info),
        fleets: RwSignal::default(),
        labels: RwSignal::default(),
    };
    let error = RwSignal::new(None::<String>);
    let is_busy = RwSignal::new(false);
    let replaces = move || {
        existing.with(|all| {
            all.iter()
                .flatten()
                .any(|it| it.name == form.name.get().trim())
        })
    };
    let submit = move |_| {
        let name = form.name.get_untracked().trim().to_owned();
        if name.is_empty() {
            return error.set(Some(
                "Enter a name, such as the team that is notified.".to_owned(),
            ));
        }
        let request = match form.request() {
            Ok(request) => request,
            Err(message) => return error.set(Some(message)),
        };
        let shown = ShownResource {
            pointer: "/name",
            value: serde_json::json!(untrack(replaces).then_some(&name)),
        };
        is_busy.set(true);
        spawn_local(async move {
            let body = serde_json::to_string(&request).unwrap_or_default();
            // The form has no field for the CA certificates of the destination that it replaces.
            let path = destination_path(&name) + "?retain=true";
            let response = api::replace(Method::PUT, &path, Some(&body), &[], &shown).await;
            store.refresh_soon();
            is_busy.try_set(false);
            match response
                .and_then(|text| api::parse::<StoredDestination>(&text))
                .map(|it| it.signing_key)
            {
                Ok(None) => drop(open.try_set(false)),
                Ok(key) => drop(signing_key.try_set(key)),
                Err(failure) => drop(error.try_set(Some(failure.message()))),
            }
        });
    };
    move || {
        match signing_key.get() {
        None => view! {
            {fields(store, form)}
            <p class="field-note" role="alert">{move || error.get()}</p>
            <div class="dialog-foot">
                <button type="button" class="button" on:click=move |_| open.set(false)>"Cancel"</button>
                <button type="button" class="button primary" data-testid="destination-submit" prop:disabled=move || is_busy.get() on:click=submit>
                    {move || if replaces() { "Replace destination" } else { "Add destination" }}
                </button>
            </div>
        }
        .into_any(),
        Some(key) => view! {
            <p>"Its requests are signed with this key. Give it to the receiver, which can then verify them."</p>
            <div data-testid="signing-key"><CopyableCommand text=key /></div>
            <div class="dialog-foot"><button type="button" class="button primary" data-testid="destination-done" on:click=move |_| open.set(false)>"Done"</button></div>
        }
        .into_any(),
    }
    }
}

fn fields(store: AppStore, form: DestinationForm) -> AnyView {
    let field = |id: &'static str, label: &'static str, value: RwSignal<String>| {
        view! {
            <label for=id>{label}</label>
            <div class="field"><input id=id data-testid=id autocomplete="off" spellcheck="false" prop:value=value on:input=move |e| value.set(event_target_value(&e)) /></div>
        }
    };
    let formats = FORMATS.map(|(name, label, _)| (name, label)).to_vec();
    let description = move || {
        FORMATS
            .iter()
            .find(|it| it.0 == form.format.get())
            .map(|it| format!("Sends {}.", it.2))
    };
    let severities = vec![
        (Severity::Info, "Everything"),
        (Severity::Warning, "Warning and critical"),
        (Severity::Critical, "Critical"),
    ];
    view! {
        {field("destination-name", "Name", form.name)}
        <p class="label">"Format"</p>
        <SegmentedControl label="Format" choices=formats chosen=form.format choose=move |it| form.format.set(it) />
        <p class="note">{description}</p>
        {move || match form.format.get() {
            "pagerduty" => view! { {field("destination-key", "Integration key", form.key)} {field("destination-url", "URL, only for a service outside the US region", form.url)} }.into_any(),
            _ => field("destination-url", "URL", form.url).into_any(),
        }}
        {move || (form.format.get() != "heartbeat").then(|| view! {
            <p class="label">"Severity"</p>
            <SegmentedControl label="Severity" choices=severities.clone() chosen=form.severity choose=move |it| form.severity.set(it) />
            <FleetCheckboxes store chosen=form.fleets testid_prefix="destination-fleet" />
            <p class="note">{move || if form.fleets.with(Vec::is_empty) { "Gets the incidents of all fleets and of the managers." } else { "Gets only the incidents of these fleets, and none of the managers." }}</p>
            {lines_field("Only incidents with these labels, one on each line", "destination-labels", "team=payments", form.labels)}
        })}
    }
    .into_any()
}
