//! The form that adds a team, or changes its grant.

use super::team_path;
use crate::data::store::AppStore;
use crate::pure::team::parse_list;
use crate::ui::form::{DialogSubmission, lines_field, text_field};
use gloo_net::http::Method;
use krakend_api::Team;
use leptos::prelude::*;
use serde_json::{Value, json};

pub fn grant_form(
    store: AppStore,
    open: RwSignal<bool>,
    edited: Option<Team>,
    teams: Memo<Vec<Team>>,
) -> AnyView {
    let shown = json!(edited.as_ref().map(|team| &team.grant));
    let submission = DialogSubmission::new(store, open).replacing("/grant", shown);
    let is_new = edited.is_none();
    let name = RwSignal::new(
        edited
            .as_ref()
            .map(|team| team.name.clone())
            .unwrap_or_default(),
    );
    let grant = edited.map(|team| team.grant).unwrap_or_default();
    let [prefixes, hosts, secrets, exempt, namespaces] = [
        grant.prefixes,
        grant.hosts,
        grant.secrets,
        grant.exempt,
        grant.namespaces,
    ]
    .map(|list| RwSignal::new(list.join(", ")));
    let required = RwSignal::new(String::new());
    if !grant.required.is_empty() {
        required.set(json!(grant.required).to_string());
    }
    let submit = move || {
        let name = name.get_untracked().trim().to_owned();
        if name.is_empty()
            || (is_new && teams.with_untracked(|teams| teams.iter().any(|team| team.name == name)))
        {
            return submission.fail("Enter a name that no other team has.");
        }
        let list = |field: RwSignal<String>| json!(parse_list(&field.get_untracked()));
        let mut body = json!({
            "prefixes": list(prefixes),
            "hosts": list(hosts),
            "secrets": list(secrets),
            "exempt": list(exempt),
            "namespaces": list(namespaces),
        });
        match required.get_untracked().trim() {
            "" => {}
            text => match serde_json::from_str::<Value>(text) {
                Ok(namespaces) => body["required"] = namespaces,
                Err(error) => {
                    return submission
                        .fail(format!("The required namespaces are no JSON: {error}."));
                }
            },
        }
        submission.send(
            Method::PUT,
            team_path(store, &name, ""),
            &body,
            submission.close_with(format!("{name} saved.")),
        );
    };
    let heading = if is_new {
        text_field("Name", "team-name", "orders", name)
    } else {
        view! { <p><strong>{name.get_untracked()}</strong></p> }.into_any()
    };
    let fields = view! {
        {heading}
        {text_field("Path prefixes", "team-prefixes", "/orders, /v2/orders", prefixes)}
        <p class="note">"The team adopts the endpoints that the fleet serves under them."</p>
        {text_field("Hosts that it may call", "team-hosts", "orders:8080, *.orders.svc", hosts)}
        {text_field("Secrets that it may use", "team-secrets", "ORDERS_KEY", secrets)}
        {lines_field("Required namespaces, with their fixed options", "team-required", "{\"auth/validator\": {\"issuer\": \"https://id.example.com\"}}", required)}
        {text_field("Endpoints that are exempt from those", "team-exempt", "GET /orders/health", exempt)}
        {text_field("Further namespaces that it may use", "team-namespaces", "modifier/martian", namespaces)}
    };
    submission.form(fields.into_any(), "Save team", Box::new(submit))
}
