//! The page that lists, adds and removes a fleet's revocations of tokens.

use super::{DAY_S, HOUR_S, list_footer, list_url, recovered_tag, relative_time, tabs, toolbar};
use crate::data::store::{AppStore, ConfirmPrompt};
use crate::data::{api, resource};
use crate::pure::route;
use crate::ui::button::{ActionButton, confirm};
use crate::ui::cell;
use crate::ui::dialog::ModalDialog;
use crate::ui::form::{DialogSubmission, duration_field, text_field};
use crate::ui::layout::PageHeader;
use gloo_net::http::Method;
use krakend_api::{Permission, Revocation, RevocationList};
use leptos::prelude::*;
use serde_json::json;

const EMPTY_TEXT: &str = "No revocations. A revocation makes every node reject the tokens whose claim has a value, such as one jti or one sub.";
const TTL_OPTIONS: [(u64, &str); 4] = [
    (HOUR_S, "1 hour"),
    (DAY_S, "1 day"),
    (30 * DAY_S, "30 days"),
    (0, "Until removed"),
];

#[component]
pub fn RevocationsPage(store: AppStore) -> impl IntoView {
    let list = resource::polled_with::<RevocationList>(store, Permission::Inspect, move || {
        list_url(store, "revocations")
    });
    let revocations = move || {
        list.with(|it| it.value.as_ref().map(|it| it.revocations.clone()))
            .unwrap_or_default()
    };
    let footer = move || {
        list.with(|list| match &list.value {
            None => cell::placeholder(list.failure.as_ref()),
            Some(it) => list_footer(
                store,
                it.revocations.is_empty(),
                it.next_cursor.clone(),
                EMPTY_TEXT,
            ),
        })
    };
    let open = RwSignal::new(false);
    let actions = view! { <ActionButton store label="Revoke tokens" needs=Permission::Operate class="primary" testid="add-revocation" run=move || open.set(true) /> }.into_any();
    view! {
        <PageHeader store title="Access" middle=tabs(1) actions />
        {toolbar(store, "Filter by claim or value", None)}
        <table class="table access-table" data-testid="revocations">
            <thead><tr>
                <th scope="col">"Claim"</th>
                <th scope="col">"Value"</th>
                <th class="hide-phone" scope="col">"Added"</th>
                <th class="hide-phone" scope="col">"By"</th>
                <th class="hide-phone" scope="col">"Ends"</th>
                <th><span class="reader">"Actions"</span></th>
            </tr></thead>
            <tbody><For each=revocations key={|it| (it.id.clone(), it.active, it.expires_at.clone())} let(revocation)>{row(store, revocation)}</For></tbody>
        </table>
        <div class="cell more-rows">{footer}</div>
        <ModalDialog open title="Revoke tokens" wide=true>{add_form(store, open)}</ModalDialog>
    }
}

fn row(store: AppStore, revocation: Revocation) -> AnyView {
    let Revocation {
        claim,
        value,
        created_at,
        expires_at,
        ..
    } = revocation.clone();
    let (created_by, recovered) = (revocation.created_by.clone(), revocation.recovered);
    let action = match revocation.active {
        true => view! { <ActionButton store label="Remove" needs=Permission::Operate class="danger small" testid="remove" run=move || confirm_removal(store, &revocation) /> }.into_any(),
        false => view! { <span class="tag">"ended"</span> }.into_any(),
    };
    view! {
        <tr data-testid="revocation-row">
            <td class="access-text"><code title=claim.clone()>{claim.clone()}</code></td>
            <td class="wide"><strong title=value.clone()>{value.clone()}</strong> {recovered_tag(recovered)}</td>
            <td class="hide-phone">{move || relative_time(store, Some(&created_at))}</td>
            <td class="hide-phone access-text">{created_by}</td>
            <td class="hide-phone">{move || relative_time(store, expires_at.as_deref())}</td>
            <td class="c-menu">{action}</td>
        </tr>
    }
    .into_any()
}

fn confirm_removal(store: AppStore, revocation: &Revocation) {
    let resource = format!("revocations/{}", route::encode(&revocation.id));
    let path = untrack(|| store.fleet_path(&resource));
    let prompt = ConfirmPrompt {
        title: "Remove this revocation?".to_owned(),
        consequences: vec![(
            format!(
                "Tokens whose {} is {} work again,",
                revocation.claim, revocation.value
            ),
            "unless they have expired.".to_owned(),
        )],
        required_input: None,
        cancel_label: "Keep it".to_owned(),
        confirm_label: "Remove it".to_owned(),
        dangerous: true,
        run: api::write_action(Method::DELETE, path, None, "Revocation removed.".to_owned()),
    };
    confirm(store, prompt);
}

fn add_form(store: AppStore, open: RwSignal<bool>) -> AnyView {
    let submission = DialogSubmission::new(store, open);
    let (claim, value) = (RwSignal::new(String::new()), RwSignal::new(String::new()));
    let ttl_s = RwSignal::new(0);
    let submit = move || {
        let body = json!({
            "claim": claim.get_untracked().trim(),
            "value": value.get_untracked().trim(),
            "ttl_s": Some(ttl_s.get_untracked()).filter(|it| *it > 0),
        });
        submission.post(
            "revocations",
            &body,
            submission.close_with("Tokens revoked.".to_owned()),
        );
    };
    let fields = view! {
        {text_field("Claim", "revocation-claim", "jti, sub or org.id", claim)}
        {text_field("Value", "revocation-value", "", value)}
        <p class="note">"Every token with this value is rejected, also one that is issued later. Its open WebSockets and streams are closed."</p>
        {duration_field("Lasts", &TTL_OPTIONS, ttl_s)}
    };
    submission.form(fields.into_any(), "Revoke tokens", Box::new(submit))
}
