//! The list of join tokens for nodes and managers.

use super::{expiry, revoke_action};
use crate::data::resource;
use crate::data::store::{AppStore, ConfirmPrompt};
use crate::pure::sort::SortExt;
use crate::pure::{format, requirement::Requirement};
use crate::ui::button::{ActionButton, confirm};
use crate::ui::cell;
use krakend_api::{JoinRole, JoinToken, JoinTokenList, Permission};
use leptos::prelude::*;

/// Lists the join tokens, with the usable ones first.
#[component]
pub fn JoinTokens(store: AppStore) -> impl IntoView {
    let list = resource::polled_with(store, Permission::Administer, || {
        "/v1/join-tokens?consistency=stale".to_owned()
    });
    view! {
        <section class="cell flush" aria-labelledby="join-title">
            <div class="cell-head"><h2 id="join-title">"Join tokens"</h2> <span class="context">"for new nodes and managers"</span></div>
            {cell::remote(list, move |l: &JoinTokenList| table(store, l))}
        </section>
    }
}

fn table(store: AppStore, list: &JoinTokenList) -> AnyView {
    if list.join_tokens.is_empty() {
        return view! { <p class="calm">"None. Create one with " <a href="/nodes">"Add node"</a> " or " <a href="/managers">"Add manager"</a> "."</p> }.into_any();
    }
    let mut sorted: Vec<&JoinToken> = list.join_tokens.iter().collect();
    sorted.order_by(|a, b| {
        let usable = b.usable.cmp(&a.usable);
        usable.then_with(|| a.expires_at.cmp(&b.expires_at))
    });
    let rows = sorted.into_iter().map(|t| row(store, t)).collect_view();
    view! {
        <table class="table tokens-table" data-testid="join-tokens">
            <thead><tr><th scope="col">"For"</th><th class="number hide-phone" scope="col">"Used"</th><th class="hide-phone" scope="col">"Created by"</th><th scope="col">"Expires"</th><th class="hide-phone" scope="col">"Id"</th><th><span class="reader">"Actions"</span></th></tr></thead>
            <tbody>{rows}</tbody>
        </table>
    }
    .into_any()
}

fn row(store: AppStore, t: &JoinToken) -> impl IntoView + use<> {
    let needs = Requirement::from(Permission::Administer).in_fleet(t.fleet.as_deref());
    let admits = match (t.role, &t.fleet) {
        (JoinRole::Manager, _) => "a manager".to_owned(),
        (JoinRole::Node, fleet) => format!("nodes of {}", fleet.as_deref().unwrap_or("any fleet")),
    };
    let used = t.max_uses.saturating_sub(t.uses_left);
    let used = format::n_of_m(used.into(), t.max_uses.into());
    let (id, short) = (t.id.clone(), format::short_id(&t.id).to_owned());
    let (name, gone) = (format!("join token {short}"), !t.usable);
    let revoke = move || {
        confirm(
            store,
            ConfirmPrompt {
                title: format!("Revoke {name}?"),
                consequences: vec![(
                    "It can no longer be used to join.".to_owned(),
                    "Nodes and managers that have already joined are not affected.".to_owned(),
                )],
                required_input: None,
                cancel_label: "Keep it".to_owned(),
                confirm_label: "Revoke".to_owned(),
                dangerous: true,
                run: revoke_action(&id, format!("{} revoked.", format::capitalize(&name))),
            },
        );
    };
    view! {
        <tr class:gone=gone data-testid="join-row" data-id=t.id.clone()>
            <td class="wide">{admits}</td>
            <td class="number hide-phone">{used}</td>
            <td class="hide-phone">{t.created_by.clone()}</td>
            <td>{expiry(store, Some(&t.expires_at), 0)}</td>
            <td class="hide-phone"><code title=t.id.clone()>{short}</code></td>
            <td class="c-menu"><ActionButton store label="Revoke" needs class="danger small" testid="revoke-join" run=revoke /></td>
        </tr>
    }
}
