//! Shows drift: configuration files that were changed after their node wrote them.

use super::{context, tabs};
use crate::data::navigation;
use crate::data::store::AppStore;
use crate::pure::event::StatusMark;
use crate::pure::{clock, route};
use crate::ui::button::ActionButton;
use crate::ui::cell;
use crate::ui::layout::PageHeader;
use crate::ui::mark::MarkIcon;
use krakend_api::{Node, Permission};
use leptos::prelude::*;

/// The page that lists the nodes with drift.
#[component]
pub fn DriftPage(store: AppStore) -> impl IntoView {
    view! {
        <PageHeader store title="Configuration" context=context(store) middle=tabs(store, 4) />
        {cell::remote(store.nodes, move |nodes: &Vec<Node>| {
            let rows: Vec<_> = nodes.iter().filter_map(|n| row(store, n)).collect();
            if rows.is_empty() {
                return view! {
                    <section class="cell verdict-cell" data-testid="no-drift">
                        <MarkIcon mark=StatusMark::Applied />
                        <div><h2>"No drift"</h2><p>"Every gateway runs the published file. A file that is edited on its node shows up here: adopt it as the next version, or restart the gateway to restore it."</p></div>
                    </section>
                }
                .into_any();
            }
            view! {
                <table class="table">
                    <thead><tr><th scope="col">"Node"</th><th scope="col">"Change"</th><th scope="col">"File"</th><th scope="col">"Expected"</th><th scope="col">"Actual"</th><th class="number" scope="col">"Detected"</th><th><span class="reader">"Actions"</span></th></tr></thead>
                    <tbody>{rows}</tbody>
                </table>
            }
            .into_any()
        })}
    }
}

fn row(store: AppStore, node: &Node) -> Option<AnyView> {
    node.drift.clone().map(|drift| {
        let at = clock::parse(&drift.found_at);
        let when = at.map(|at| store.zone().format_datetime(at, store.now_ms()));
        let editor = route::build_url("/configuration/editor", &[("node", &node.id)]);
        let short = |digest: &str| digest.get(..8).unwrap_or(digest).to_owned();
        view! {
            <tr class="attention">
                <td><MarkIcon mark=StatusMark::Drift /> <a class="row-link" href=format!("/nodes/{}", node.id)>{node.name.clone()}</a></td>
                <td>{drift.reason.clone()}</td>
                <td class="wide"><code>{drift.file.clone()}</code></td>
                <td><code title=drift.expected_digest.clone()>{short(&drift.expected_digest)}</code></td>
                <td><code title=drift.found_digest.clone()>{short(&drift.found_digest)}</code></td>
                <td class="number"><time title=at.map(clock::format_utc)>{when}</time></td>
                <td class="c-adopt"><ActionButton store label="Adopt" needs=Permission::Inspect class="small" testid="adopt" run=move || navigation::navigate(store, &editor) /></td>
            </tr>
        }
        .into_any()
    })
}
