//! Guides a new fleet to its first node and its first endpoint.

use crate::data::store::AppStore;
use crate::pages::nodes::AddNodeDialog;
use crate::pure::event::StatusMark;
use crate::pure::nodes;
use crate::ui::button::ActionButton;
use crate::ui::mark::MarkIcon;
use krakend_api::Permission;
use leptos::prelude::*;

/// Shows the two steps until both are done.
#[component]
pub fn FirstSteps(store: AppStore) -> impl IntoView {
    let adding = RwSignal::new(false);
    let progress = Memo::new(move |_| {
        let has_node = store
            .nodes
            .with(|it| Some(nodes::count_members(it.value.as_ref()?) > 0))?;
        let has_version = store.newest.with(|it| Some(it.value.as_ref()?.is_some()))?;
        Some((has_node, has_version)).filter(|_| !(has_node && has_version))
    });
    let step = |is_done: bool, title: &'static str, text: &'static str, action: AnyView| {
        let mark = if is_done {
            StatusMark::Applied
        } else {
            StatusMark::Pending
        };
        view! {
            <li class="cell">
                <h2><MarkIcon mark /> {title} {is_done.then(|| view! { <span class="tag ok">"done"</span> })}</h2>
                <p class="text">{text}</p>
                {(!is_done).then_some(action)}
            </li>
        }
    };
    view! {
        {move || progress.get().map(|(has_node, has_version)| view! {
            <ol class="row row-halves first-steps" aria-label="First steps" data-testid="first-steps">
                {step(has_node, "1. Add a node", "A node is a gateway. It needs a join token and the address of one manager.",
                    view! { <ActionButton store label="Add node" needs=Permission::Administer class="primary add" testid="first-node" run=move || adding.set(true) /> }.into_any())}
                {step(has_version, "2. Publish an endpoint", "An endpoint is a path that clients call, and the backend behind it.",
                    view! { <a class="button primary add" href="/configuration/endpoints?add=1" data-testid="first-endpoint">"Add endpoint"</a> }.into_any())}
            </ol>
        })}
        <AddNodeDialog store open=adding />
    }
}
