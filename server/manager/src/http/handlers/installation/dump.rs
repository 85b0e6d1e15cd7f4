//! Describes the state as an installation's file would.

use std::collections::BTreeSet;

use krakend_api as api;
use krakend_domain::{
    CheckKind, ClusterState, DestinationConfig, DestinationRouting, ExternalCheck, FleetName,
    GrantKind, JudgeSettings, NotificationFormat, RuleCombination, SecretText, SignInProvider,
    SignInRule,
};
use serde_json::Value;

use crate::{
    http::{
        handlers::{
            promotion,
            sign_in::providers::to_api_provider,
            staged::{enforcement::to_api_enforcement, judge, options::to_api_policy},
            teams::to_api_grant,
        },
        to_api,
    },
    incidents::{objectives::to_api_definition, to_api_severity},
    notifications::grouping_name,
};

/// The installation with its secrets.
pub fn describe(state: &ClusterState) -> api::Installation {
    let fleets = state
        .fleets()
        .map(|fleet| (fleet.name.to_string(), fleet_definition(state, &fleet.name)));
    let destinations = state.destinations().map(|(name, stored)| {
        (
            name.clone(),
            destination(
                &stored.config,
                state.destination_routing(name).unwrap_or_default(),
            ),
        )
    });
    let providers = state
        .sign_in_providers()
        .map(|(name, stored)| (name.clone(), provider(stored)));
    let rules = state
        .sign_in_rules()
        .map(|(name, stored)| (name.clone(), rule(stored)));
    api::Installation {
        access: None,
        fleets: fleets.collect(),
        destinations: destinations.collect(),
        sign_in_providers: providers.collect(),
        sign_in_rules: rules.collect(),
        // Released programs reject this field, so an upgrade alone must not add it.
        combine_sign_in_rules: match state.rule_combination() {
            RuleCombination::Chosen { is_combined } => Some(is_combined),
            RuleCombination::Initial | RuleCombination::Upgraded => None,
        },
    }
}

/// The installation as a document in which each secret is a reference to a variable.
pub fn without_secrets(state: &ClusterState) -> Value {
    let mut installation = describe(state);
    let mut variables = BTreeSet::new();
    for field in installation.secrets_mut() {
        let words = field.path.join("_").to_ascii_uppercase();
        let mut variable = words.replace(|letter: char| !letter.is_ascii_alphanumeric(), "_");
        // `on-call` and `on_call` must not share a secret.
        while !variables.insert(variable.clone()) {
            variable.push('_');
        }
        *field.value = format!("${{env:{variable}}}");
    }
    to_document(&installation)
}

/// Converts an installation to a document without the fields that have their default.
pub fn to_document(installation: &api::Installation) -> Value {
    let mut document = serde_json::to_value(installation).unwrap_or_default();
    remove_defaults(&mut document);
    for section in ["destinations", "sign_in_providers", "sign_in_rules"] {
        remove_if_empty(&mut document, section);
    }
    let fleets = document["fleets"].as_object_mut().into_iter().flatten();
    for (_, fleet) in fleets {
        let objectives = fleet["objectives"].as_object_mut().into_iter().flatten();
        objectives.for_each(|(_, objective)| remove_if_empty(objective, "labels"));
        let teams = fleet["teams"].as_object_mut().into_iter().flatten();
        teams.for_each(|(_, team)| remove_if_empty(team, "required"));
        remove_if_empty(fleet, "teams");
        remove_if_empty(fleet, "checks");
        remove_if_empty(fleet, "objectives");
    }
    document
}

fn remove_defaults(value: &mut Value) {
    let Value::Object(map) = value else { return };
    map.retain(|key, value| match value {
        Value::Null => false,
        Value::Array(items) => !items.is_empty() || key == "scopes",
        Value::Bool(false) => !matches!(key.as_str(), "recommended" | "allow_trials"),
        _ => true,
    });
    // The options that a team's grant fixes have no defaults.
    let is_grant = map.contains_key("prefixes") && map.contains_key("required");
    if !is_grant {
        map.values_mut().for_each(remove_defaults);
    }
}

fn remove_if_empty(parent: &mut Value, key: &str) {
    if let Value::Object(map) = parent {
        map.retain(|name, value| {
            name != key || value.as_object().is_none_or(|entries| !entries.is_empty())
        });
    }
}

fn fleet_definition(state: &ClusterState, fleet: &FleetName) -> api::FleetDefinition {
    let config = state.fleet_judge(fleet);
    let has_settings = config.settings != JudgeSettings::default();
    let checks = config.checks.iter();
    api::FleetDefinition {
        gateway: state.declared_gateway(fleet).map(to_api::gateway),
        policy: state.policy(fleet).map(to_api_policy),
        enforcement: state.enforcement(fleet).map(to_api_enforcement),
        objectives: state
            .objectives(fleet)
            .map(|(name, stored)| (name.clone(), to_api_definition(stored)))
            .collect(),
        teams: state
            .teams(fleet)
            .map(|(name, team)| (name.clone(), to_api_grant(team)))
            .collect(),
        declarations: None,
        promotion: promotion::rule::stored_rule(state, fleet),
        variables: Some(state.fleet_variables(fleet).clone()).filter(|values| !values.is_empty()),
        judge: has_settings.then(|| judge::to_api_settings(&config.settings)),
        checks: checks
            .map(|(name, stored)| (name.clone(), check(stored)))
            .collect(),
    }
}

fn check(check: &ExternalCheck) -> api::ExternalCheckRequest {
    let common = api::ExternalCheckRequest {
        authorization: check
            .authorization
            .as_ref()
            .map(|credential| credential.0.clone()),
        ca_pem: check.ca_pem.clone(),
        headers: check
            .headers
            .iter()
            .map(|(name, value)| (name.clone(), value.0.clone()))
            .collect(),
        ..api::ExternalCheckRequest::default()
    };
    let url = Some(check.url.clone());
    match &check.kind {
        CheckKind::Webhook => api::ExternalCheckRequest {
            webhook: url,
            ..common
        },
        CheckKind::Prometheus { query, min, max } => api::ExternalCheckRequest {
            prometheus: url,
            query: Some(query.clone()),
            min: *min,
            max: *max,
            reject_warnings: check.rejects_warnings,
            ..common
        },
    }
}

fn reveal(secret: &SecretText) -> String {
    secret.0.clone()
}

fn destination(config: &DestinationConfig, routing: DestinationRouting) -> api::DestinationRequest {
    let severity = to_api_severity(config.min_severity);
    let groups_by_default = !matches!(
        config.format,
        NotificationFormat::Alertmanager | NotificationFormat::Heartbeat
    );
    api::DestinationRequest {
        grouping: (groups_by_default && !routing.is_grouped)
            .then(|| grouping_name(&routing).into()),
        labels: routing.matchers.0,
        format: Some(config.format.name().into()),
        url: Some(reveal(&config.url)),
        key: config.key.as_ref().map(reveal),
        authorization: config.authorization.as_ref().map(reveal),
        ca_pem: config.ca_pem.clone(),
        dashboard_url: config.dashboard_url.clone(),
        fleets: config.fleets.iter().map(ToString::to_string).collect(),
        severity: (severity != api::Severity::Info).then_some(severity),
    }
}

fn provider(provider: &SignInProvider) -> api::SignInProviderRequest {
    let shown = to_api_provider("", provider);
    let browser = provider.browser.as_ref();
    api::SignInProviderRequest {
        issuer: shown.issuer,
        audience: shown.audience,
        client_id: shown.client_id,
        client_secret: browser
            .and_then(|client| client.secret.as_ref())
            .map(reveal),
        dashboard_urls: shown.dashboard_urls,
        scopes: browser.map(|client| client.scopes.clone()),
        name_claim: shown.name_claim,
        keys: shown.keys,
        ca_pem: shown.ca_pem,
        owner_claims: shown.owner_claims,
    }
}

fn rule(rule: &SignInRule) -> api::SignInRuleRequest {
    let claims = rule
        .claims
        .iter()
        .map(|(claim, values)| match values.as_slice() {
            [value] => (claim.clone(), value.as_str().into()),
            values => (claim.clone(), values.into()),
        });
    let released = rule.released_grant().map(|grant| grant.kind);
    api::SignInRuleRequest {
        provider: rule.provider.clone(),
        claims: claims.collect(),
        role: released
            .filter(|kind| kind.is_role())
            .map(|kind| to_api::role(kind.role())),
        grant: released
            .and_then(GrantKind::released_grant)
            .map(to_api::grant),
        grants: match released {
            Some(_) => Vec::new(),
            None => rule.kinds.iter().map(|kind| kind.name().into()).collect(),
        },
        fleets: rule.fleets.iter().map(ToString::to_string).collect(),
        ttl_s: rule.ttl_s,
        team: rule.team.clone(),
    }
}
