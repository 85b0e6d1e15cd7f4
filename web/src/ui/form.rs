//! A dialog's form: its fields, and the progress and the error of its request.

use super::control::SegmentedControl;
use crate::data::api::{self, RequestError};
use crate::data::store::AppStore;
use crate::pure::precondition::ShownResource;
use gloo_net::http::Method;
use leptos::prelude::*;
use leptos::task::spawn_local;
use serde_json::Value;

type ResponseHandler = Box<dyn FnOnce(String) -> Result<(), RequestError>>;

#[derive(Clone, Copy)]
pub struct DialogSubmission {
    store: AppStore,
    open: RwSignal<bool>,
    error: RwSignal<Option<String>>,
    is_busy: RwSignal<bool>,
    /// Set if the form replaces a resource.
    shown: Option<StoredValue<ShownResource>>,
    /// Whether the form shows what its present values would remove.
    shows_consequences: RwSignal<bool>,
}

impl DialogSubmission {
    pub fn new(store: AppStore, open: RwSignal<bool>) -> Self {
        Self {
            store,
            open,
            error: RwSignal::new(None),
            is_busy: RwSignal::new(false),
            shown: None,
            shows_consequences: RwSignal::new(false),
        }
    }

    /// Makes the form's write fail if the resource no longer has `value` at this JSON pointer.
    #[must_use]
    pub fn replacing(self, pointer: &'static str, value: Value) -> Self {
        Self {
            shown: Some(StoredValue::new(ShownResource { pointer, value })),
            ..self
        }
    }

    pub fn fail(self, message: impl Into<String>) {
        self.error.try_set(Some(message.into()));
    }

    /// Posts `body` to a resource of the selected fleet, and passes the response to `on_response`.
    pub fn post(self, resource: &str, body: &Value, on_response: ResponseHandler) {
        self.send(
            Method::POST,
            untrack(|| self.store.fleet_path(resource)),
            body,
            on_response,
        );
    }

    /// A handler that closes the dialog, and confirms the change.
    pub fn close_with(self, message: String) -> ResponseHandler {
        Box::new(move |_| {
            self.open.try_set(false);
            self.store.show_toast(message, false);
            Ok(())
        })
    }

    pub fn send(self, method: Method, path: String, body: &Value, on_response: ResponseHandler) {
        let body = body.to_string();
        let shown = self.shown.map(|shown| shown.get_value());
        self.is_busy.set(true);
        self.error.set(None);
        spawn_local(async move {
            let is_confirmed = self.shows_consequences.try_get_untracked() == Some(true);
            let confirmation = is_confirmed.then_some(api::REMOVAL_CONFIRMED);
            let headers = confirmation.as_slice();
            let response = match &shown {
                Some(shown) => api::replace(method, &path, Some(&body), headers, shown).await,
                None => api::write(method, &path, Some(&body), headers).await,
            };
            self.shows_consequences.try_set(
                response
                    .as_ref()
                    .is_err_and(RequestError::needs_confirmation),
            );
            self.is_busy.try_set(false);
            self.store.refresh_soon();
            if let Err(failure) = response.and_then(on_response) {
                self.fail(failure.message());
            }
        });
    }

    /// Wraps `fields` in a form, so that Enter submits it.
    pub fn form(
        self,
        fields: AnyView,
        submit_label: &'static str,
        submit: Box<dyn Fn()>,
    ) -> AnyView {
        let on_submit = move |event: web_sys::SubmitEvent| {
            event.prevent_default();
            if !self.is_busy.get_untracked() {
                submit();
            }
        };
        let on_input = move |_| {
            self.error.set(None);
            self.shows_consequences.set(false);
        };
        view! {
            <form on:submit=on_submit on:input=on_input>
                {fields}
                <p class="field-note" role="alert">{move || self.error.get()}</p>
                <div class="dialog-foot">
                    <button type="button" class="button" on:click=move |_| self.open.set(false)>"Cancel"</button>
                    <button type="submit" class="button primary" data-testid="dialog-submit" prop:disabled=move || self.is_busy.get()>{submit_label}</button>
                </div>
            </form>
        }
        .into_any()
    }
}

/// A labelled text field of a dialog.
pub fn text_field(
    label: &'static str,
    testid: &'static str,
    placeholder: &'static str,
    text: RwSignal<String>,
) -> AnyView {
    view! {
        <label for=testid>{label}</label>
        <div class="field"><input id=testid data-testid=testid placeholder=placeholder autocomplete="off" spellcheck="false" prop:value=text on:input=move |it| text.set(event_target_value(&it)) /></div>
    }
    .into_any()
}

/// A labelled choice of a number of seconds.
pub fn duration_field(
    label: &'static str,
    choices: &[(u64, &'static str)],
    seconds: RwSignal<u64>,
) -> AnyView {
    view! {
        <p class="label">{label}</p>
        <SegmentedControl label choices=choices.to_vec() chosen=seconds choose=move |it| seconds.set(it) />
    }
    .into_any()
}

/// A labelled field for several lines.
pub fn lines_field(
    label: &'static str,
    testid: &'static str,
    placeholder: &'static str,
    text: RwSignal<String>,
) -> AnyView {
    view! {
        <label for=testid>{label}</label>
        <textarea class="message mono lines" id=testid data-testid=testid rows="2" placeholder=placeholder spellcheck="false" prop:value=text on:input=move |event| text.set(event_target_value(&event))></textarea>
    }
    .into_any()
}
