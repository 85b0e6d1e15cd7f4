//! Sends a dialog's request, and shows its progress and its error.

use crate::data::api::{self, RequestError};
use crate::data::store::AppStore;
use gloo_net::http::Method;
use leptos::prelude::*;
use leptos::task::spawn_local;
use serde_json::Value;

#[derive(Clone, Copy)]
pub(super) struct DialogSubmission {
    store: AppStore,
    open: RwSignal<bool>,
    error: RwSignal<Option<String>>,
    is_busy: RwSignal<bool>,
}

impl DialogSubmission {
    pub(super) fn new(store: AppStore, open: RwSignal<bool>) -> Self {
        Self {
            store,
            open,
            error: RwSignal::new(None),
            is_busy: RwSignal::new(false),
        }
    }

    pub(super) fn fail(self, message: impl Into<String>) {
        self.error.try_set(Some(message.into()));
    }

    /// Posts `body` to a resource of the selected fleet, and passes the response to `on_response`.
    pub(super) fn post(
        self,
        resource: &str,
        body: &Value,
        on_response: Box<dyn FnOnce(String) -> Result<(), RequestError>>,
    ) {
        let (path, body) = (
            untrack(|| self.store.fleet_path(resource)),
            body.to_string(),
        );
        self.is_busy.set(true);
        self.error.set(None);
        spawn_local(async move {
            let response = api::write(Method::POST, &path, Some(&body), &[]).await;
            self.is_busy.try_set(false);
            self.store.refresh_soon();
            if let Err(failure) = response.and_then(on_response) {
                self.fail(failure.message());
            }
        });
    }

    /// Wraps `fields` in a form, so that Enter submits it.
    pub(super) fn form(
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
        view! {
            <form on:submit=on_submit on:input=move |_| self.error.set(None)>
                {fields}
                <p class="field-note" role="alert">{move || self.error.get()}</p>
                <div class="dialog-foot">
                    <button type="button" class="button" on:click=move |_| self.open.set(false)>"Cancel"</button>
                    <button type="submit" class="button primary" data-testid="access-submit" prop:disabled=move || self.is_busy.get()>{submit_label}</button>
                </div>
            </form>
        }
        .into_any()
    }
}
