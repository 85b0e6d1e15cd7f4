//! The review of a restore: the credentials and versions that it has brought back.

use crate::data::store::{AppStore, ConfirmPrompt};
use crate::data::{api, resource};
use crate::pure::requirement::Requirement;
use crate::ui::button::{ActionButton, confirm};
use gloo_net::http::Method;
use krakend_api::{Permission, RestoreReview};
use leptos::prelude::*;

#[component]
pub fn RestoreReviewSection(store: AppStore) -> impl IntoView {
    let remote = resource::polled::<RestoreReview>(store, move || {
        super::admin_url(store, "/v1/restore-review")
    });
    let review = Memo::new(move |_| {
        remote
            .get()
            .value
            .filter(|review| review.restored_at.is_some())
    });
    move || review.get().map(|review| section(store, review))
}

fn section(store: AppStore, review: RestoreReview) -> AnyView {
    let credentials = review.credentials.into_iter();
    let credentials = credentials.map(|credential| {
        [
            credential.kind.replace('-', " "),
            credential.name,
            credential.description,
        ]
    });
    let nodes = review.reverted_nodes.into_iter().map(|node| {
        let text = format!("went back from v{} of fleet {}", node.version, node.fleet);
        ["version".to_owned(), node.name, text]
    });
    let rows = credentials.chain(nodes).map(|[kind, name, text]| {
        view! { <tr><td>{kind}</td><td class="wraps"><strong>{name}</strong></td><td class="wraps">{text}</td></tr> }
    });
    let run = move || {
        let prompt = ConfirmPrompt {
            title: "Confirm the review of the restore?".to_owned(),
            consequences: vec![(
                "Every listed credential that you have not revoked stays valid.".to_owned(),
                "The list and its incident end.".to_owned(),
            )],
            required_input: None,
            cancel_label: "Not yet".to_owned(),
            confirm_label: "Confirm".to_owned(),
            dangerous: false,
            run: api::write_action(
                Method::POST,
                "/v1/restore-review/confirm".to_owned(),
                None,
                "The restore is reviewed.".to_owned(),
            ),
        };
        confirm(store, prompt);
    };
    view! {
        <section class="flush" aria-label="Review of the restore" data-testid="restore-review">
            <div class="cell offer">
                <p class="text"><strong>"A restore awaits review."</strong> " Revoke again what was revoked after the backup, and publish again what the nodes have lost."</p>
                <ActionButton store label="Confirm the review" needs={Requirement::everywhere(Permission::Administer)} class="small" testid="confirm-restore" run />
            </div>
            <table class="table alerting-table">
                <thead><tr><th scope="col">"Kind"</th><th scope="col">"Name"</th><th scope="col">"Since the restore"</th></tr></thead>
                <tbody>{rows.collect_view()}</tbody>
            </table>
        </section>
    }
    .into_any()
}
