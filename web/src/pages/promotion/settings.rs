//! The dialogs for a fleet's variables and for its promotion rule.

use crate::data::api;
use crate::data::store::AppStore;
use crate::pure::{promotion, requirement::Requirement, route};
use crate::ui::button::ActionButton;
use crate::ui::control::Dropdown;
use crate::ui::dialog::ModalDialog;
use crate::ui::form::{DialogSubmission, lines_field, text_field};
use gloo_net::http::Method;
use krakend_api::{FleetPolicy, FleetVariables, Permission, PromotionRule, SourceFleet};
use leptos::prelude::*;
use leptos::task::spawn_local;
use serde_json::{Value, json};

#[derive(Clone, Copy)]
pub struct SettingsDialogs {
    store: AppStore,
    fleets: Memo<Vec<SourceFleet>>,
    fleet: RwSignal<String>,
    /// The permission that a change needs, which depends on the fleet's enforcement.
    permission: RwSignal<Permission>,
    variables: RwSignal<FleetVariables>,
    shows_variables: RwSignal<bool>,
    rule: RwSignal<Option<PromotionRule>>,
    shows_rule: RwSignal<bool>,
}

impl SettingsDialogs {
    pub fn new(store: AppStore, fleets: Memo<Vec<SourceFleet>>) -> Self {
        Self {
            store,
            fleets,
            fleet: RwSignal::default(),
            permission: RwSignal::new(Permission::Operate),
            variables: RwSignal::default(),
            shows_variables: RwSignal::new(false),
            rule: RwSignal::default(),
            shows_rule: RwSignal::new(false),
        }
    }

    pub fn buttons(self, fleet: &SourceFleet) -> AnyView {
        let button = |label: &'static str, testid: &'static str, dialog: RwSignal<bool>| {
            let name = fleet.name.clone();
            let run = move || spawn_local(self.open(name.clone(), dialog));
            view! { <ActionButton store=self.store label needs={Requirement::from(Permission::Read).in_fleet(Some(&fleet.name))} class="small" testid run /> }.into_any()
        };
        view! {
            {button("Variables", "fleet-variables", self.shows_variables)}
            {button("Rule", "promotion-rule", self.shows_rule)}
        }
        .into_any()
    }

    fn path(self, resource: &str) -> String {
        format!(
            "/v1/fleets/{}/{resource}",
            route::encode(&self.fleet.get_untracked())
        )
    }

    async fn open(self, fleet: String, dialog: RwSignal<bool>) {
        self.fleet.set(fleet);
        let variables = api::get::<FleetVariables>(&self.path("variables")).await;
        let policy = api::get::<FleetPolicy>(&self.path("policy")).await;
        match (variables, policy) {
            (Ok(variables), Ok(policy)) => {
                let is_enforced = policy.enforcement.is_some();
                self.permission.try_set(if is_enforced {
                    Permission::Administer
                } else {
                    Permission::Operate
                });
                self.variables.try_set(variables);
                self.rule.try_set(policy.promotion);
                dialog.try_set(true);
            }
            (Err(failure), _) | (_, Err(failure)) => self.store.show_toast(failure.message(), true),
        }
    }

    pub fn view(self) -> AnyView {
        let title = move |text: &'static str| {
            Signal::derive(move || format!("{text} of {}", self.fleet.get()))
        };
        view! {
            <ModalDialog open=self.shows_variables title=title("Variables") wide=true>{self.variables_form()}</ModalDialog>
            <ModalDialog open=self.shows_rule title=title("Promotion rule")>{self.rule_form()}</ModalDialog>
        }
        .into_any()
    }

    /// Why the user cannot change the settings, if they cannot.
    fn refusal(self) -> Option<String> {
        let fleet = self.fleet.get_untracked();
        let needs = Requirement::from(self.permission.get_untracked()).in_fleet(Some(&fleet));
        untrack(|| self.store.write_blocked_reason(&needs))
    }

    fn variables_form(self) -> AnyView {
        let opened = self.variables.get_untracked();
        let lines = promotion::format_variables(&opened.variables);
        if let Some(refusal) = self.refusal() {
            return read_only(self.shows_variables, lines, refusal);
        }
        let submission = DialogSubmission::new(self.store, self.shows_variables)
            .replacing("/variables", json!(opened.variables));
        let text = RwSignal::new(lines);
        let submit = move || {
            let variables = match promotion::parse_variables(&text.get_untracked()) {
                Ok(variables) => variables,
                Err(line) => {
                    return submission.fail(format!(
                        "Write line {line} as NAME=VALUE, and each name once."
                    ));
                }
            };
            let saved = submission.close_with("The variables are saved.".to_owned());
            let body = json!({ "variables": variables });
            submission.send(Method::PUT, self.path("variables"), &body, saved);
        };
        let fields = view! {
            <p class="note">"Each owner gets these values with its next publication or promotion. Secrets belong on the nodes."</p>
            {lines_field("One NAME=VALUE on each line", "variable-lines", "ORDERS_HOST=http://orders.eu:8080", text)}
        };
        submission.form(fields.into_any(), "Save", Box::new(submit))
    }

    fn rule_form(self) -> AnyView {
        let rule = self.rule.get_untracked();
        if let Some(refusal) = self.refusal() {
            return read_only(
                self.shows_rule,
                promotion::describe_rule(rule.as_ref()),
                refusal,
            );
        }
        let submission =
            DialogSubmission::new(self.store, self.shows_rule).replacing("", json!(rule));
        let from = RwSignal::new(
            rule.as_ref()
                .map(|rule| rule.from.clone())
                .unwrap_or_default(),
        );
        let seconds = rule
            .as_ref()
            .map_or_else(PromotionRule::default_min_served_s, |rule| {
                rule.min_served_s
            });
        let minutes = RwSignal::new(seconds.div_ceil(60).to_string());
        let accepts_specs = RwSignal::new(rule.is_some_and(|rule| rule.accept_specs));
        let mut choices = vec![(String::new(), "no other fleet".to_owned())];
        for other in self.fleets.get_untracked() {
            if other.name != self.fleet.get_untracked() {
                choices.push((other.name.clone(), other.name));
            }
        }
        let submit = move || {
            let path = self.path("policy/promotion");
            let saved = submission.close_with("The rule is saved.".to_owned());
            if from.with_untracked(String::is_empty) {
                return submission.send(Method::DELETE, path, &Value::Null, saved);
            }
            let Ok(minutes) = minutes.get_untracked().trim().parse::<u32>() else {
                return submission.fail("Give the time as a whole number of minutes.");
            };
            let rule = PromotionRule {
                from: from.get_untracked(),
                min_served_s: u64::from(minutes) * 60,
                accept_specs: accepts_specs.get_untracked(),
            };
            submission.send(Method::PUT, path, &json!(rule), saved);
        };
        let fields = view! {
            <p class="note">"Going back and urgent fixes are exempt."</p>
            <Dropdown label="A source must have served in" choices chosen=from choose=move |name| from.set(name) testid="rule-from" />
            {text_field("For this many minutes, judged and not rolled back", "rule-minutes", "30", minutes)}
            <label class="check">
                <input type="checkbox" prop:checked=accepts_specs on:change=move |event| accepts_specs.set(event_target_checked(&event)) />
                "Let passed specs count instead of the judge"
            </label>
        };
        submission.form(fields.into_any(), "Save", Box::new(submit))
    }
}

fn read_only(dialog: RwSignal<bool>, text: String, refusal: String) -> AnyView {
    view! {
        <pre class="settings-text">{text}</pre>
        <p class="note">"You cannot change this. " {refusal}</p>
        <div class="dialog-foot"><button type="button" class="button" on:click=move |_| dialog.set(false)>"Close"</button></div>
    }
    .into_any()
}
