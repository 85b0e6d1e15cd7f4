//! The page that shows which clients a fleet's rate limits reject.

use super::{relative_time, tabs};
use crate::data::resource;
use crate::data::store::AppStore;
use crate::pure::format;
use crate::ui::cell;
use crate::ui::layout::PageHeader;
use krakend_api::{LimitedClient, LimitedClientReport};
use leptos::prelude::*;

#[component]
pub fn RateLimitsPage(store: AppStore) -> impl IntoView {
    let report = resource::polled_with::<LimitedClientReport>(
        store,
        krakend_api::Permission::Inspect,
        move || store.fleet_path("limited-clients"),
    );
    view! {
        <PageHeader store title="Access" middle=tabs(2) />
        <div class="page-text cell"><p class="text">"The clients that fleet-wide limits, tiers and the limits of API keys rejected in the last hour. A limit with " <code>"shadow_mode"</code> " only counts them."</p></div>
        {cell::remote(report, move |it: &LimitedClientReport| table(store, &it.clients))}
    }
}

fn table(store: AppStore, clients: &[LimitedClient]) -> AnyView {
    let rows: Vec<_> = clients.iter().map(|it| row(store, it.clone())).collect();
    view! {
        <table class="table access-table" data-testid="limited-clients">
            <thead><tr>
                <th scope="col">"Client"</th>
                <th scope="col">"Limit"</th>
                <th class="number" scope="col">"Rejected"</th>
                <th class="hide-phone" scope="col">"Last"</th>
            </tr></thead>
            <tbody>{rows}</tbody>
        </table>
        {clients.is_empty().then(|| view! { <div class="cell more-rows"><p class="calm">"No client was limited in the last hour."</p></div> })}
    }
    .into_any()
}

fn row(store: AppStore, limited: LimitedClient) -> AnyView {
    let client = match limited.client {
        Some(client) => view! { <strong title=client.clone()>{client.clone()}</strong> }.into_any(),
        None => "all clients together".into_any(),
    };
    let shadow = limited.shadow.then(
        || view! { <span class="tag" title="These requests were served.">"shadow"</span> " " },
    );
    view! {
        <tr data-testid="limited-row">
            <td class="wide">{client}</td>
            <td class="wide" title=limited.limit.clone()>{limited.limit.clone()}</td>
            <td class="number">{shadow} {format::integer(limited.requests)}</td>
            <td class="hide-phone">{relative_time(store, Some(&limited.last_at))}</td>
        </tr>
    }
    .into_any()
}
