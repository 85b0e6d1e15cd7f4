//! The tokens page: access tokens with their roles and expiry dates, and join tokens for nodes and managers.

mod create;
mod join;
mod people;
mod restore;

use crate::data::api;
use crate::data::resource;
use crate::data::store::{AppStore, AsyncAction, ConfirmPrompt, LoginState};
use crate::pure::sort::SortExt;
use crate::pure::{clock, format, route, token};
use crate::pure::{event::StatusMark, requirement::Requirement};
use crate::ui::button::{ActionButton, confirm};
use crate::ui::cell;
use crate::ui::command::CopyableCommand;
use crate::ui::layout::PageHeader;
use crate::ui::mark::MarkIcon;
use gloo_net::http::Method;
use krakend_api::{Permission, ScopedGrant, Token, TokenList};
use leptos::prelude::*;
use std::sync::Arc;

/// An access token gets a warning icon when it has less than this time left.
const EXPIRY_WARNING_MS: i64 = 7 * 86_400_000;

const RIGHTS: [(&str, &str); 8] = [
    ("Viewer", "read everything except secrets"),
    (
        "Operator",
        "also publish, roll back, drain and remove nodes",
    ),
    ("Admin", "also manage managers, licence, tokens and keys"),
    ("check", "check and compare a draft"),
    ("publish", "also publish and roll back, within the policy"),
    ("member", "also respond to a team\u{2019}s incidents"),
    ("review", "approve and reject changes"),
    ("audit", "read the audit trail"),
];

/// The page that lists, creates and revokes tokens.
#[component]
pub fn TokensPage(store: AppStore) -> impl IntoView {
    let list = resource::polled_with::<TokenList>(store, Permission::Administer, || {
        "/v1/tokens?exchanged=false&consistency=stale".to_owned()
    });
    let signed_in = resource::polled_with::<TokenList>(store, Permission::Administer, || {
        "/v1/tokens?exchanged=true&limit=200&consistency=stale".to_owned()
    });
    let signed_in = move || signed_in.with(|list| signed_in_section(store, list.value.as_ref()?));
    let creating = RwSignal::new(false);
    let count = Signal::derive(move || {
        list.with(|l| {
            l.value.as_ref().map_or_else(String::new, |l| {
                if l.tokens.len() == 1 {
                    "1 token".to_owned()
                } else {
                    format!("{} tokens", l.tokens.len())
                }
            })
        })
    });
    let actions = view! { <people::SignOutButton store /> <ActionButton store label="Create token" needs={Requirement::everywhere(Permission::Administer)} class="primary" testid="create-token" run=move || creating.set(true) /> }.into_any();
    view! {
        <PageHeader store title="Tokens" context=count actions />
        <div class="page-text cell"><p class="text">"Tokens are stored as hashes and shown only once. Revoking a token ends its sessions immediately. Every change made with it is in the " <a href="/events?tab=audit">"audit trail"</a> "."</p></div>
        <div class="row row-tokens">
            <div class="stack">
                <restore::RestoreReviewSection store />
                <people::RuleCombinationOffer store />
                <section class="flush" aria-label="Tokens">{cell::remote(list, move |l: &TokenList| table(store, l))}</section>
                {signed_in}
                <join::JoinTokens store />
            </div>
            <section class="cell" aria-labelledby="roles-title">
                <h2 id="roles-title">"Roles and grants"</h2>
                <ul class="rows states-list">
                    {RIGHTS.map(|(name, text)| view! { <li><b>{name}</b> <span>{text}</span></li> }).into_iter().collect_view()}
                </ul>
                <p class="note">"Rights add up, each in its own fleets or team. Give every machine its own token with an expiry date."</p>
                <CopyableCommand text="krakendctl token create ci --grant publish --fleets default --ttl 90d" />
            </section>
        </div>
        <create::CreateTokenDialog store open=creating />
    }
}

/// Empty unless the user may read the resource, so that no refusal enters the audit trail.
fn admin_url(store: AppStore, path: &str) -> String {
    match store.missing_permission_reason(&Requirement::everywhere(Permission::Administer)) {
        Some(_) => String::new(),
        None => format!("{path}?consistency=stale"),
    }
}

fn signed_in_section(store: AppStore, list: &TokenList) -> Option<AnyView> {
    if list.tokens.is_empty() {
        return None;
    }
    let more = list
        .next_cursor
        .as_ref()
        .map(|_| "The first 200; `token list --signed-in` has all");
    let section = view! {
        <section class="flush" aria-labelledby="signed-in-title" data-testid="signed-in">
            <div class="cell cell-head"><h2 id="signed-in-title">"Signed in"</h2> <span class="context">{more}</span></div>
            {table(store, list)}
        </section>
    };
    Some(section.into_any())
}

fn table(store: AppStore, list: &TokenList) -> impl IntoView + use<> {
    let mut sorted = list.tokens.clone();
    sorted.order_by(|a, b| b.role.cmp(&a.role).then_with(|| a.name.cmp(&b.name)));
    let rows = sorted.into_iter().map(|t| row(store, t)).collect_view();
    view! {
        <table class="table tokens-table" data-testid="tokens">
            <thead><tr><th scope="col">"Name"</th><th scope="col">"Role"</th><th class="hide-phone" scope="col">"Fleets"</th><th class="hide-phone" scope="col">"Limits"</th><th class="hide-phone" scope="col">"Created"</th><th class="hide-phone" scope="col">"Last used"</th><th scope="col">"Expires"</th><th><span class="reader">"Actions"</span></th></tr></thead>
            <tbody>{rows}</tbody>
        </table>
    }
}

fn role_cell(shown: &Token) -> AnyView {
    let teams = shown
        .teams
        .iter()
        .map(|team| view! { " " <span class="tag">{format!("team {team}")}</span> });
    view! { {token::format_rights(shown.role, shown.grant, &shown.grants)} {teams.collect_view()} }
        .into_any()
}

fn row(store: AppStore, t: Token) -> impl IntoView {
    let is_own_token = store
        .login
        .with_untracked(|l| matches!(l, LoginState::SignedIn(s) if s.name == t.name));
    let limits = token::format_limits(t.requests_per_s, t.concurrent);
    let (id, name) = (t.id.clone(), t.name.clone());
    let revoke = move || {
        let mut consequences = vec![(
            "Access ends immediately.".to_owned(),
            "Programs that use it fail on their next request.".to_owned(),
        )];
        if is_own_token {
            consequences.push((
                "You are signed in with a token of this name.".to_owned(),
                "If it is this one, you will be signed out.".to_owned(),
            ));
        }
        confirm(
            store,
            ConfirmPrompt {
                title: format!("Revoke {name}?"),
                consequences,
                required_input: Some(name.clone()),
                cancel_label: format!("Keep {name}"),
                confirm_label: format!("Revoke {name}"),
                dangerous: true,
                run: revoke_action(&id, format!("{name} revoked.")),
            },
        );
    };
    let (rights, fleets) = match ScopedGrant::beyond_one_role(&t.grants) {
        Some(grants) => (
            grants
                .into_iter()
                .map(|grant| view! { <div>{grant}</div> })
                .collect_view()
                .into_any(),
            "as granted".to_owned(),
        ),
        None => (role_cell(&t), token::format_fleets(&t.fleets)),
    };
    view! {
        <tr data-testid="token-row" data-name=t.name.clone()>
            <td class="wide"><strong title=format!("{} ({})", t.name, t.id)>{t.name.clone()}</strong> {is_own_token.then(|| view! { <span class="tag">"yours"</span> })}</td>
            <td>{rights}</td>
            <td class="hide-phone" title=t.fleets.join(", ")>{fleets}
            </td>
            <td class="hide-phone">{limits.unwrap_or_else(|| "none".to_owned())}</td>
            <td class="hide-phone" title=format!("by {}", t.created_by)>{age(store, t.created_at.as_deref(), "unknown")}</td>
            <td class="hide-phone">{age(store, t.last_used_at.as_deref(), "not yet")}</td>
            <td>{expiry(store, t.expires_at.as_deref(), if t.exchanged { 0 } else { EXPIRY_WARNING_MS })}</td>
            <td class="c-menu"><ActionButton store label="Revoke" needs={Requirement::everywhere(Permission::Administer)} class="danger small" testid="revoke" run=revoke /></td>
        </tr>
    }
}

fn age(store: AppStore, time: Option<&str>, if_missing: &str) -> String {
    match time.and_then(clock::parse) {
        Some(at_ms) => format!("{} ago", format::duration((store.now_ms() - at_ms).max(0))),
        None => if_missing.to_owned(),
    }
}

/// Renders a token's expiry, with a warning icon if less than `warning_ms` is left.
fn expiry(store: AppStore, expires_at: Option<&str>, warning_ms: i64) -> AnyView {
    let now = store.now_ms();
    let expiry = expires_at.and_then(clock::parse);
    let label = match expiry {
        None => "never".to_owned(),
        Some(at) if at <= now => "expired".to_owned(),
        Some(at) => format!("in {}", format::duration(at - now)),
    };
    let soon = expiry.is_some_and(|at| at - now < warning_ms);
    view! { <time title=expiry.map(clock::format_utc)>{soon.then(|| view! { <MarkIcon mark=StatusMark::Expiring /> " " })} {label}</time> }.into_any()
}

/// Returns the action that revokes an access token or a join token.
fn revoke_action(id: &str, success_message: String) -> AsyncAction {
    let path = format!("/v1/tokens/{}", route::encode(id));
    Arc::new(move || {
        let (path, success_message) = (path.clone(), success_message.clone());
        Box::pin(async move {
            api::write(Method::DELETE, &path, None, &[])
                .await
                .map(|_| success_message)
        })
    })
}
