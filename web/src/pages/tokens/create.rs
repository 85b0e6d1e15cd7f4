//! The dialog that creates an access token with a name, role, lifetime, fleets and rate limits.

use crate::data::api::{self, RequestError};
use crate::data::store::AppStore;
use crate::pure::token;
use crate::ui::command::CopyableCommand;
use crate::ui::control::{FleetCheckboxes, SegmentedControl};
use crate::ui::dialog::ModalDialog;
use crate::ui::form::text_field;
use gloo_net::http::Method;
use krakend_api::{Grant, Role, Token};
use leptos::html::Input;
use leptos::prelude::*;
use leptos::task::spawn_local;
use serde_json::json;

const DAY_S: u64 = 86_400;
const TTL_OPTIONS: [(u64, &str); 4] = [
    (DAY_S, "1 day"),
    (30 * DAY_S, "30 days"),
    (365 * DAY_S, "1 year"),
    (0, "Never"),
];

#[derive(Clone, Copy, PartialEq, Eq)]
enum Rights {
    Role(Role),
    Grant(Grant),
    Member,
    Review,
    Audit,
}

const RIGHTS: [(Rights, &str); 8] = [
    (Rights::Role(Role::Viewer), "Viewer"),
    (Rights::Grant(Grant::Check), "Check"),
    (Rights::Grant(Grant::Publish), "Publish"),
    (Rights::Member, "Member"),
    (Rights::Review, "Review"),
    (Rights::Audit, "Audit"),
    (Rights::Role(Role::Operator), "Operator"),
    (Rights::Role(Role::Admin), "Admin"),
];

impl Rights {
    fn description(self) -> &'static str {
        match self {
            Self::Role(role) => role_description(role),
            Self::Grant(Grant::Check) => "check and compare documents, without secrets",
            Self::Grant(Grant::Publish) => {
                "publish and roll back under the fleet\u{2019}s policy, without secrets"
            }
            Self::Member => "publish for one team, and respond to its incidents",
            Self::Review => "approve and reject changes, without secrets",
            Self::Audit => "read the audit trails, without secrets",
        }
    }

    /// The placeholder of the field for a team, if it has that field.
    fn team_placeholder(self) -> Option<&'static str> {
        match self {
            Self::Role(_) | Self::Audit => None,
            Self::Member => Some("required"),
            Self::Grant(_) | Self::Review => Some("the whole configuration"),
        }
    }
}

/// The state of the token dialog's inputs.
#[derive(Clone, Copy)]
struct TokenForm {
    name: NodeRef<Input>,
    rights: RwSignal<Rights>,
    team: RwSignal<String>,
    ttl_s: RwSignal<u64>,
    fleets: RwSignal<Vec<String>>,
    rate: NodeRef<Input>,
    concurrent: NodeRef<Input>,
}

impl TokenForm {
    fn new() -> Self {
        Self {
            name: NodeRef::new(),
            rights: RwSignal::new(Rights::Role(Role::Viewer)),
            team: RwSignal::default(),
            ttl_s: RwSignal::new(30 * DAY_S),
            fleets: RwSignal::new(Vec::new()),
            rate: NodeRef::new(),
            concurrent: NodeRef::new(),
        }
    }

    /// Builds the request body, or returns a validation error.
    fn body(self) -> Result<String, &'static str> {
        let text = |field: NodeRef<Input>| {
            let value = field.get_untracked().map(|f| f.value());
            value.unwrap_or_default().trim().to_owned()
        };
        let name = text(self.name);
        if name.is_empty() {
            return Err("Enter a name: who or what uses the token.");
        }
        let fleets = self.fleets.get_untracked();
        let ttl_s = Some(self.ttl_s.get_untracked()).filter(|ttl_s| *ttl_s > 0);
        let mut body = json!({
            "name": name,
            "fleets": fleets,
            "ttl_s": ttl_s,
            "requests_per_s": token::limit(&text(self.rate))?,
            "concurrent": token::limit(&text(self.concurrent))?,
        });
        let rights = self.rights.get_untracked();
        let team = self.team.get_untracked().trim().to_owned();
        let has_team = !team.is_empty() && rights.team_placeholder().is_some();
        if rights == Rights::Member && !has_team {
            return Err("Enter the team of which it is a member.");
        }
        let team = json!(has_team.then_some(team));
        let mut grant_only = |kind: &str| {
            body["grants"] = json!([{"kind": kind, "team": team, "fleets": fleets}]);
            body["fleets"] = json!([]);
        };
        match rights {
            Rights::Member => grant_only("member"),
            Rights::Review => grant_only("review"),
            Rights::Audit => grant_only("audit"),
            Rights::Role(role) => body["role"] = json!(role),
            Rights::Grant(grant) => {
                body["grant"] = json!(grant);
                body["team"] = team;
            }
        }
        Ok(body.to_string())
    }
}

/// The dialog that creates an access token. The secret is shown only once.
#[component]
pub fn CreateTokenDialog(store: AppStore, open: RwSignal<bool>) -> impl IntoView {
    let form = TokenForm::new();
    let created = RwSignal::new(None::<Token>);
    let error = RwSignal::new(None::<String>);
    let busy = RwSignal::new(false);
    Effect::new(move |_| {
        if !open.get() {
            created.set(None);
            error.set(None);
            busy.set(false);
            form.fleets.set(Vec::new());
            form.team.set(String::new());
            form.rights.set(Rights::Role(Role::Viewer));
        }
    });
    let create = move |_| {
        let body = match form.body() {
            Ok(body) => body,
            Err(problem) => return error.set(Some(problem.to_owned())),
        };
        busy.set(true);
        spawn_local(async move {
            let response = api::write(Method::POST, "/v1/tokens", Some(&body), &[]).await;
            busy.set(false);
            match response.and_then(|text| api::parse::<Token>(&text)) {
                Ok(token) => {
                    created.set(Some(token));
                    store.refresh_soon();
                }
                Err(failure) => error.set(Some(RequestError::message(&failure))),
            }
        });
    };
    view! {
        <ModalDialog open title="Create a token" wide=true ignores_escape=Signal::derive(move || created.with(Option::is_some))>
            {move || match created.get() {
                None => view! {
                    <label for="token-name">"Name"</label>
                    <div class="field"><input id="token-name" data-testid="token-name" node_ref=form.name autocomplete="off" maxlength="100" required autofocus on:input=move |_| error.set(None) /></div>
                    <p class="label">"Role"</p>
                    <SegmentedControl label="Role" choices=RIGHTS.to_vec() chosen=form.rights choose=move |rights| form.rights.set(rights) />
                    <p class="note">{move || form.rights.get().description()}</p>
                    {move || form.rights.get().team_placeholder().map(|placeholder| text_field("Only for this team", "token-team", placeholder, form.team))}
                    <p class="label">"Expires after"</p>
                    <SegmentedControl label="Expires after" choices=TTL_OPTIONS.to_vec() chosen=form.ttl_s choose=move |l| form.ttl_s.set(l) />
                    <FleetCheckboxes store chosen=form.fleets testid_prefix="token-fleet" />
                    <p class="note">{move || if form.fleets.with(Vec::is_empty) { "Reaches all fleets." } else { "Sees nothing of other fleets." }}</p>
                    <div class="pair-of-fields">
                        <label>"Requests per second" <span class="field"><input data-testid="token-rate" node_ref=form.rate inputmode="numeric" pattern="0*[1-9][0-9]*" autocomplete="off" placeholder="no limit" on:input=move |_| error.set(None) /></span></label>
                        <label>"Concurrent requests" <span class="field"><input data-testid="token-concurrent" node_ref=form.concurrent inputmode="numeric" pattern="0*[1-9][0-9]*" autocomplete="off" placeholder="no limit" on:input=move |_| error.set(None) /></span></label>
                    </div>
                    <p class="field-note" role="alert">{move || error.get()}</p>
                    <div class="dialog-foot">
                        <button type="button" class="button" on:click=move |_| open.set(false)>"Cancel"</button>
                        <button type="button" class="button primary" data-testid="token-submit" prop:disabled=move || busy.get() on:click=create>"Create token"</button>
                    </div>
                }.into_any(),
                Some(t) => view! {
                    <p>"Token " <strong>{t.name.clone()}</strong> ", " {token::format_rights(t.role, t.grant, &t.grants)} ". " <strong>"Copy it now, it won\u{2019}t be shown again."</strong></p>
                    <div data-testid="token-text"><CopyableCommand text=t.token.clone().unwrap_or_default() /></div>
                    <div class="dialog-foot"><button type="button" class="button primary" data-testid="token-done" on:click=move |_| open.set(false)>"Done"</button></div>
                }.into_any(),
            }}
        </ModalDialog>
    }
}

fn role_description(role: Role) -> &'static str {
    match role {
        Role::Viewer => "read everything except secrets",
        Role::Operator => "publish, roll back, drain and remove nodes",
        Role::Admin => "manage everything: managers, licence, tokens, keys",
    }
}
