//! Signs a person out, and lets the rights of sign-in rules add up.

use crate::data::store::{AppStore, ConfirmPrompt};
use crate::data::{api, resource};
use crate::pure::{format, requirement::Requirement};
use crate::ui::button::{ActionButton, confirm};
use crate::ui::dialog::ModalDialog;
use crate::ui::form::{DialogSubmission, text_field};
use gloo_net::http::Method;
use krakend_api::{Permission, RuleCombination, SignOut};
use leptos::prelude::*;
use serde_json::json;

#[component]
pub fn SignOutButton(store: AppStore) -> impl IntoView {
    let open = RwSignal::new(false);
    view! {
        <ActionButton store label="Sign a person out" needs={Requirement::everywhere(Permission::Administer)} class="hide-phone" testid="sign-person-out" run=move || open.set(true) />
        <ModalDialog open title="Sign a person out">{sign_out_form(store, open)}</ModalDialog>
    }
}

fn sign_out_form(store: AppStore, open: RwSignal<bool>) -> AnyView {
    let submission = DialogSubmission::new(store, open);
    let person = RwSignal::new(String::new());
    let revokes = RwSignal::new(false);
    let result = RwSignal::new(String::new());
    let submit = move || {
        let body = json!({ "person": person.get_untracked().trim(), "revoke_tokens": revokes.get_untracked() });
        let show = move |response: String| {
            result.try_set(describe(&api::parse(&response)?));
            Ok(())
        };
        submission.send(
            Method::POST,
            "/v1/sign-outs".to_owned(),
            &body,
            Box::new(show),
        );
    };
    let fields = view! {
        <p class="note">"This ends their sessions in all fleets. Disable the account at the provider too, or they can sign in again."</p>
        {text_field("Their name in the audit trail", "person", "maria@example.com", person)}
        <label class="check">
            <input type="checkbox" data-testid="revoke-their-tokens" on:change=move |event| revokes.set(event_target_checked(&event)) />
            "Also revoke the tokens that they have made"
        </label>
        <p role="status" data-testid="sign-out-result">{result}</p>
    };
    submission.form(fields.into_any(), "Sign out", Box::new(submit))
}

fn describe(result: &SignOut) -> String {
    let sessions = format::capitalize(&format::count(result.ended_sessions.into(), "session"));
    let mut names = Vec::from_iter(result.tokens.iter().map(|token| token.name.clone()));
    if !result.join_tokens.is_empty() {
        names.push(format::count(result.join_tokens.len() as u64, "join token"));
    }
    if names.is_empty() {
        return format!("{sessions} ended. They have made no tokens.");
    }
    let status = if result.revoked {
        "Revoked"
    } else {
        "Still valid"
    };
    format!("{sessions} ended. {status}: {}.", names.join(", "))
}

/// Shown in a group whose rules date from before rights added up.
#[component]
pub fn RuleCombinationOffer(store: AppStore) -> impl IntoView {
    const PATH: &str = "/v1/sign-in/rule-combination";
    let remote = resource::polled::<RuleCombination>(store, move || super::admin_url(store, PATH));
    let offer = Memo::new(move |_| {
        remote
            .get()
            .value
            .filter(|stored| !stored.combined && !stored.rules.is_empty())
    });
    let run = move || {
        let stored = offer.get_untracked().unwrap_or_default();
        let rules = stored.rules.iter().map(|rule| {
            let text = format!(
                "also gives {} to those who match {}.",
                rule.grant,
                rule.outranked_by.join(" or ")
            );
            (format!("Rule {}", rule.name), text)
        });
        let people = stored.people.iter().map(|person| {
            let gains = Vec::from_iter(person.gains.iter().map(ToString::to_string));
            (person.name.clone(), format!("gains {}.", gains.join("; ")))
        });
        let body = json!({ "combined": true }).to_string();
        let prompt = ConfirmPrompt {
            title: "Let the rights of sign-in rules add up?".to_owned(),
            consequences: rules.chain(people).collect(),
            required_input: None,
            cancel_label: "Cancel".to_owned(),
            confirm_label: "Add them up".to_owned(),
            dangerous: true,
            run: api::write_action(
                Method::PUT,
                PATH.to_owned(),
                Some(body),
                "Rights add up from the next sign-in.".to_owned(),
            ),
        };
        confirm(store, prompt);
    };
    view! {
        <Show when=move || offer.with(Option::is_some)>
            <div class="cell offer">
                <p class="text">"Only a person\u{2019}s highest sign-in rule counts here, so joining a group can take rights away."</p>
                <ActionButton store label="See who would gain" needs={Requirement::everywhere(Permission::Administer)} class="small" testid="combine-rules" run />
            </div>
        </Show>
    }
}
