//! The page on which a signed-in person confirms the command line's `login`.

use gloo_net::http::Method;
use leptos::prelude::*;
use leptos::task::spawn_local;
use serde_json::json;

use crate::data::api;
use crate::data::store::AppStore;
use crate::ui::layout::PageHeader;

#[component]
pub fn ConfirmLoginPage(store: AppStore, key: String) -> impl IntoView {
    let path = StoredValue::new(format!("/v1/sign-in/logins/{key}"));
    let code = RwSignal::new(String::new());
    let error = RwSignal::new(None::<String>);
    let is_confirmed = RwSignal::new(false);
    let submit = move |event: web_sys::SubmitEvent| {
        event.prevent_default();
        let path = path.get_value();
        let body = json!({ "code": code.get_untracked() }).to_string();
        spawn_local(async move {
            match api::write(Method::PUT, &path, Some(&body), &[]).await {
                Ok(_) => is_confirmed.set(true),
                Err(failure) => error.set(Some(failure.message())),
            }
        });
    };
    view! {
        <PageHeader store title="Sign in a command line" />
        <div class="cell confirm-login">
            <p class="text" role="status" data-testid="login-confirmed">
                {move || if is_confirmed.get() { "The command line is signed in. You can close this page." } else { "" }}
            </p>
            <form on:submit=submit novalidate hidden=is_confirmed>
                <p class="text">
                    <strong>"Go on only if you have just run " <code>"login"</code> " yourself."</strong>
                    " That terminal gets your name and all your rights. Never enter a code that somebody has sent you."
                </p>
                <label for="login-code">"The code that your terminal shows"</label>
                <div class="field" class:wrong=move || error.with(Option::is_some)>
                    <input id="login-code" data-testid="login-code" autocomplete="off" spellcheck="false" placeholder="XXXX-XXXX"
                        on:input=move |event| { error.set(None); code.set(event_target_value(&event)); } />
                </div>
                <p class="field-note" role="alert">{error}</p>
                <button type="submit" class="button primary" data-testid="login-confirm">"Sign in the command line"</button>
            </form>
        </div>
    }
}
