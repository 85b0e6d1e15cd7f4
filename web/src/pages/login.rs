//! The sign-in page, which links to the providers, and exchanges an access token for a session cookie.

use crate::data::api::{self, RequestError};
use crate::data::browser;
use crate::data::store::AppStore;
use crate::pure::event::StatusMark;
use crate::pure::{contours, route};
use crate::ui::command::CopyableCommand;
use crate::ui::layout::{Brand, ThemeButton};
use crate::ui::mark::MarkIcon;
use krakend_api::SignInOptions;
use leptos::html::Input;
use leptos::prelude::*;
use leptos::task::spawn_local;

/// The page that is shown while there is no session.
#[component]
pub fn LoginPage(store: AppStore) -> impl IntoView {
    let options = RwSignal::new(SignInOptions::default());
    // Without a response, a token still works.
    spawn_local(async move { options.set(api::get("/v1/sign-in").await.unwrap_or_default()) });
    view! {
        <div class="login">
            <main class="login-pane">
                <Brand />
                <div class="login-body">
                    <h1>"Sign in to " {browser::host()}</h1>
                    {move || options.with(provider_links)}
                    <LoginForm store has_providers=Signal::derive(move || options.with(|options| !options.providers.is_empty())) />
                    <hr />
                    <p class="hint">"No token? Root can read the first one on any manager:"</p>
                    <CopyableCommand text="sudo cat /var/lib/krakend-cluster-manager/admin-token" />
                </div>
                <LoginFooter />
            </main>
            <ContourBackground />
        </div>
    }
}

/// Links and not a form, because the security policy lets no form lead to another site.
fn provider_links(options: &SignInOptions) -> AnyView {
    if options.providers.is_empty() {
        return view! { <p class="lead">"Use an access token. This browser stores a session cookie, not the token."</p> }.into_any();
    }
    let return_to = browser::current_url();
    let links = options.providers.iter().map(|name| {
        let url = route::build_url("/v1/sign-in/start", &[("provider", name), ("return_to", &return_to)]);
        view! { <a class="button primary wide" href=url data-testid=format!("sign-in-{name}")>{format!("Sign in with {name}")}</a> }
    });
    let failure = options.failure.as_ref().map(|reason| {
        view! { <p class="field-note" role="alert" data-testid="sign-in-failure">{reason.clone()}</p> }
    });
    view! {
        <div class="providers">{failure} {links.collect_view()}</div>
        <hr />
    }
    .into_any()
}

#[component]
fn LoginForm(store: AppStore, has_providers: Signal<bool>) -> impl IntoView {
    let field = NodeRef::<Input>::new();
    let busy = RwSignal::new(false);
    let is_revealed = RwSignal::new(false);
    let error = RwSignal::new(None::<String>);
    Effect::new(move |_| {
        if let Some(field) = field.get() {
            field.focus().unwrap_or_default();
        }
    });
    let submit = move |event: web_sys::SubmitEvent| {
        event.prevent_default();
        let token = field
            .get_untracked()
            .map(|f| f.value().trim().to_owned())
            .unwrap_or_default();
        if token.is_empty() {
            error.set(Some("Paste a token.".to_owned()));
            return;
        }
        busy.set(true);
        spawn_local(async move {
            match api::sign_in(&token).await {
                Ok(session) => store.on_signed_in(session),
                Err(failure) => {
                    error.set(Some(error_message(&failure)));
                    busy.set(false);
                }
            }
        });
    };
    view! {
        <form on:submit=submit novalidate>
            <label for="token">"Access token"</label>
            <div class="field" class:wrong=move || error.get().is_some()>
                <input id="token" data-testid="login-token" node_ref=field autocomplete="off" spellcheck="false"
                    type=move || if is_revealed.get() { "text" } else { "password" }
                    aria-invalid=move || error.get().is_some().to_string() aria-describedby="token-wrong"
                    on:input=move |_| error.set(None) />
                <button type="button" class="link" on:click=move |_| is_revealed.update(|s| *s = !*s)>
                    {move || if is_revealed.get() { "Hide" } else { "Show" }}
                </button>
            </div>
            <p class="field-note" id="token-wrong" role="alert">{move || error.get()}</p>
            <button type="submit" class="button wide" class:primary=move || !has_providers.get() data-testid="login-submit" prop:disabled=move || busy.get()>
                {move || if busy.get() { "Signing in\u{2026}" } else { "Sign in" }}
            </button>
        </form>
    }
}

fn error_message(failure: &RequestError) -> String {
    match failure {
        RequestError::SignedOut(_) => {
            "Unknown or revoked token. Copy the complete line from the file.".to_owned()
        }
        other => other.message(),
    }
}

#[component]
fn LoginFooter() -> impl IntoView {
    let ready = RwSignal::new(None::<Result<bool, RequestError>>);
    spawn_local(async move { ready.set(Some(api::ready().await)) });
    view! {
        <div class="login-foot" role="status">
            {move || match ready.get() {
                None => ().into_any(),
                Some(Err(_)) => view! { <MarkIcon mark=StatusMark::Reconnecting /> <span>{browser::host()} " is not responding"</span> }.into_any(),
                Some(Ok(ready)) => {
                    let (mark, text) = if ready { (StatusMark::Leader, "ready") } else { (StatusMark::ManagerUnreachable, "not ready") };
                    view! { <MarkIcon mark=StatusMark::Live /> <span>{browser::host()} " is up"</span> <MarkIcon mark /> <span>{text}</span> }.into_any()
                }
            }}
            <span class="grow"></span>
            <ThemeButton />
            <span>{env!("CARGO_PKG_VERSION")}</span>
        </div>
    }
}

/// Draws decorative contour lines, which are hidden from screen readers.
#[component]
fn ContourBackground() -> impl IntoView {
    let rings = (0..26)
        .map(|step| {
            let class = if step % 5 == 4 {
                "contour strong"
            } else {
                "contour"
            };
            view! { <path class=class d=contours::ring(step, 37.0) /> }
        })
        .collect_view();
    view! {
        <svg class="contours" viewBox="-480 -400 880 900" preserveAspectRatio="xMidYMid slice" aria-hidden="true">{rings}</svg>
    }
}
