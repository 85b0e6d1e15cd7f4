//! Tokens: who may do what until when, and what nodes and managers join by.

mod create;
mod join;

use crate::data::api;
use crate::data::resource;
use crate::data::store::{Act, Ask, Login, Store};
use crate::pure::event::Mark;
use crate::pure::order::Ordered;
use crate::pure::{clock, format, route, token};
use crate::ui::button::{Action, ask};
use crate::ui::cell;
use crate::ui::command::Command;
use crate::ui::frame::Head;
use crate::ui::mark::MarkIcon;
use gloo_net::http::Method;
use krakend_api::Role;
use leptos::prelude::*;
use serde::Deserialize;
use std::sync::Arc;

/// So long before its end an access token has a mark.
const SOON_MS: i64 = 7 * 86_400_000;

/// A token as the list tells it.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
struct Token {
    id: String,
    name: String,
    role: Role,
    created_by: String,
    expires_at: Option<String>,
    /// The only ones that it may change; none are all.
    fleets: Vec<String>,
    requests_per_s: Option<u32>,
    concurrent: Option<u32>,
    token: Option<String>,
}

#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
struct TokenList {
    tokens: Vec<Token>,
}

fn may(role: Role) -> &'static str {
    match role {
        Role::Viewer => "read everything except secrets",
        Role::Operator => "publish, roll back, drain and remove nodes",
        Role::Admin => "manage everything: managers, licence, tokens, keys",
    }
}

/// The page.
#[component]
pub fn Tokens(store: Store) -> impl IntoView {
    let list = resource::live::<TokenList>(store, || "/v1/tokens?consistency=stale".to_owned());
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
    let actions = view! { <Action store label="Create token" need=Role::Admin class="primary" testid="create-token" run=move || creating.set(true) /> }.into_any();
    view! {
        <Head store title="Tokens" context=count actions />
        <div class="page-text cell"><p class="text">"Tokens are stored as hashes and shown only once. Revoking a token ends its sessions immediately. Every change made with it is in the " <a href="/events?tab=audit">"audit trail"</a> "."</p></div>
        <div class="row row-tokens">
            <div class="stack">
                <section class="flush" aria-label="Tokens">{cell::remote(list, move |l: &TokenList| table(store, l))}</section>
                <join::JoinTokens store />
            </div>
            <section class="cell" aria-labelledby="roles-title">
                <h2 id="roles-title">"Roles"</h2>
                <ul class="rows states-list">
                    {[Role::Viewer, Role::Operator, Role::Admin].map(|r| view! { <li><b>{format::role(r)}</b> <span>{may(r)}</span></li> }).into_iter().collect_view()}
                </ul>
                <p class="note">"Each role includes the ones above it. Give every machine its own token with an expiry date."</p>
                <Command text="krakend-cluster-manager token create ci --role operator --ttl 90d" />
            </section>
        </div>
        <create::Create store open=creating />
    }
}

fn table(store: Store, list: &TokenList) -> impl IntoView + use<> {
    let mut sorted = list.tokens.clone();
    sorted.order_by(|a, b| b.role.cmp(&a.role).then_with(|| a.name.cmp(&b.name)));
    let rows = sorted.into_iter().map(|t| row(store, t)).collect_view();
    view! {
        <table class="table tokens-table" data-testid="tokens">
            <thead><tr><th scope="col">"Name"</th><th scope="col">"Role"</th><th class="hide-phone" scope="col">"Fleets"</th><th class="hide-phone" scope="col">"Limits"</th><th class="hide-phone" scope="col">"Created by"</th><th scope="col">"Expires"</th><th class="hide-phone" scope="col">"Id"</th><th><span class="reader">"Actions"</span></th></tr></thead>
            <tbody>{rows}</tbody>
        </table>
    }
}

fn row(store: Store, t: Token) -> impl IntoView {
    let mine = store
        .login
        .with_untracked(|l| matches!(l, Login::In(s) if s.name == t.name));
    let limits = token::limits(t.requests_per_s, t.concurrent);
    let (id, name) = (t.id.clone(), t.name.clone());
    let revoke = move || {
        let mut consequence = vec![(
            "Access ends immediately.".to_owned(),
            "Programs that use it fail on their next request.".to_owned(),
        )];
        if mine {
            consequence.push((
                "You are signed in with a token of this name.".to_owned(),
                "If it is this one, you will be signed out.".to_owned(),
            ));
        }
        ask(
            store,
            Ask {
                title: format!("Revoke {name}?"),
                consequence,
                typed: Some(name.clone()),
                safe: format!("Keep {name}"),
                danger: format!("Revoke {name}"),
                dangerous: true,
                run: revoking(&id, format!("{name} revoked.")),
            },
        );
    };
    view! {
        <tr data-testid="token-row" data-name=t.name.clone()>
            <td class="wide"><strong title=t.name.clone()>{t.name.clone()}</strong> {mine.then(|| view! { <span class="tag">"yours"</span> })}</td>
            <td>{format::role(t.role)}</td>
            <td class="hide-phone" title=t.fleets.join(", ")>{token::fleets(&t.fleets)}</td>
            <td class="hide-phone">{limits.unwrap_or_else(|| "none".to_owned())}</td>
            <td class="hide-phone">{t.created_by.clone()}</td>
            <td>{end(store, t.expires_at.as_deref(), SOON_MS)}</td>
            <td class="hide-phone"><code title=t.id.clone()>{format::short_id(&t.id).to_owned()}</code></td>
            <td class="c-menu"><Action store label="Revoke" need=Role::Admin class="danger small" testid="revoke" run=revoke /></td>
        </tr>
    }
}

/// When a token ends, with a mark when less than `soon_ms` is left.
fn end(store: Store, expires_at: Option<&str>, soon_ms: i64) -> AnyView {
    let now = store.now_ms();
    let end = expires_at.and_then(clock::parse);
    let words = match end {
        None => "never".to_owned(),
        Some(at) if at <= now => "expired".to_owned(),
        Some(at) => format!("in {}", format::duration(at - now)),
    };
    let soon = end.is_some_and(|at| at - now < soon_ms);
    view! { <time title=end.map(clock::utc)>{soon.then(|| view! { <MarkIcon mark=Mark::Expiring /> " " })} {words}</time> }.into_any()
}

/// Revokes a token of either kind; `said` is what is told then.
fn revoking(id: &str, said: String) -> Act {
    let path = format!("/v1/tokens/{}", route::encode(id));
    Arc::new(move || {
        let (path, said) = (path.clone(), said.clone());
        Box::pin(async move {
            api::write(Method::DELETE, &path, None, &[])
                .await
                .map(|_| said)
        })
    })
}
