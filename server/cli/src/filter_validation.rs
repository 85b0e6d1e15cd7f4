//! Rejects filters that name something unknown. An empty result would wrongly suggest that it exists and has no activity.

use std::collections::BTreeSet;

use anyhow::bail;
use krakend_api as api;
use krakend_redact::without_secrets;
use serde_json::Value;

use super::{api_path::percent_encode, client::ApiClient, fleet_lookup, hint::hint};

/// The actions of the audit trail, as the group's state machine names them.
const AUDIT_ACTIONS: [&str; 65] = [
    "abort-rollout",
    "approve-rollout",
    "change-gateway",
    "confirm-budget",
    "confirm-clock",
    "confirm-restore",
    "create-fleet",
    "create-join-token",
    "create-token",
    "download-backup",
    "drain-node",
    "enroll-manager",
    "enroll-node",
    "freeze-fleet",
    "install-gossip-key",
    "install-license",
    "invite-manager",
    "move-manager",
    "node-left",
    "omit-records",
    "pause-rollout",
    "promote-manager",
    "publish",
    "raise-feature-level",
    "read-secrets",
    "recover-group",
    "refuse-request",
    "register-node",
    "remove-check",
    "remove-fleet",
    "remove-gossip-key",
    "remove-license",
    "remove-manager",
    "remove-node",
    "remove-sign-in-provider",
    "remove-sign-in-rule",
    "render-template",
    "reset-clock",
    "restart-fleet",
    "restart-gateway",
    "restore-group",
    "resume-rollout",
    "retry-rollout",
    "revoke-join-token",
    "revoke-token",
    "rollback",
    "rotate-secret",
    "serve",
    "set-access-settings",
    "set-check",
    "set-declarations",
    "set-promotion-rule",
    "set-variables",
    "set-enforcement",
    "set-policy",
    "set-rule-combination",
    "set-sign-in-provider",
    "set-sign-in-rule",
    "sign-in",
    "sign-out-person",
    "transfer-leadership",
    "undrain-node",
    "unfreeze-fleet",
    "use-gossip-key",
    "write",
];

/// Rejects a fleet, actor or action that neither exists nor appears in the audit trail. Call this when a filter matched no
/// records.
pub async fn validate_audit_filter(
    client: &ApiClient,
    fleet: Option<&str>,
    actor: Option<&str>,
    action: Option<&str>,
) -> anyhow::Result<()> {
    if let Some(fleet) = fleet
        && !has_records(client, "fleet", fleet).await?
    {
        fleet_lookup::ensure_fleet_exists(client, fleet).await?;
    }
    if let Some(action) = action
        && !AUDIT_ACTIONS.contains(&action)
        && !has_records(client, "action", action).await?
    {
        bail!("there is no action {action}{}", hint(action, AUDIT_ACTIONS));
    }
    if let Some(actor) = actor
        && !has_records(client, "actor", actor).await?
    {
        let known = known_actors(client).await?;
        let names: Vec<_> = known.iter().map(String::as_str).collect();
        if !names.contains(&actor) {
            bail!("nobody is called {actor}{}", hint(actor, names));
        }
    }
    Ok(())
}

/// Rejects a team that no fleet has. A caller that may read only the audit trail gets no error.
pub async fn validate_team(client: &ApiClient, team: &str) -> anyhow::Result<()> {
    let Ok(installation) = client.get::<api::Installation>("/v1/installation").await else {
        return Ok(());
    };
    let teams = installation
        .fleets
        .values()
        .flat_map(|fleet| fleet.teams.keys());
    let names: BTreeSet<&str> = teams.map(String::as_str).collect();
    if !names.contains(team) {
        bail!("no fleet has a team {team}{}", hint(team, names));
    }
    Ok(())
}

async fn has_records(client: &ApiClient, filter: &str, value: &str) -> anyhow::Result<bool> {
    let path = format!("/v1/audit?limit=1&{filter}={}", percent_encode(value));
    let list: api::AuditList = client.get(&path).await?;
    Ok(!list.records.is_empty())
}

/// Returns the names of recent actors and of the managers, plus the tokens if the caller may list them.
async fn known_actors(client: &ApiClient) -> anyhow::Result<Vec<String>> {
    let trail: api::AuditList = client.get("/v1/audit?limit=1000").await?;
    let managers: api::ManagerList = client.get("/v1/managers").await?;
    let tokens = client.get::<Value>("/v1/tokens").await.unwrap_or_default();
    let tokens = tokens["tokens"].as_array().into_iter().flatten();
    let mut names: Vec<String> = tokens
        .flat_map(|it| [&it["name"], &it["id"]])
        .filter_map(|it| Some(it.as_str()?.to_owned()))
        .chain(trail.records.into_iter().map(|it| it.actor.name))
        .chain(managers.managers.into_iter().map(|it| it.name))
        .collect();
    names.sort();
    names.dedup();
    Ok(names)
}

/// The filters of a statistics query.
#[derive(Clone, Debug, Default)]
pub struct StatisticsFilter {
    pub fleet: Option<String>,
    pub endpoint: Option<String>,
    pub method: Option<String>,
    pub backend: Option<String>,
}

impl StatisticsFilter {
    /// Rejects filter values that appear neither in the statistics nor in the fleet's newest version. Call this when a query
    /// returned nothing.
    pub async fn validate(&self, client: &ApiClient) -> anyhow::Result<()> {
        if let Some(fleet) = &self.fleet {
            fleet_lookup::ensure_fleet_exists(client, fleet).await?;
        }
        if self.endpoint.is_none() && self.method.is_none() && self.backend.is_none() {
            return Ok(());
        }
        let fleet = self.fleet.as_deref().unwrap_or("default");
        let known = KnownFilterValues::fetch(client, fleet).await?;
        let requested = [
            ("endpoint", &self.endpoint, &known.endpoints),
            ("method", &self.method, &known.methods),
            ("backend", &self.backend, &known.backends),
        ];
        for (kind, requested, known) in requested {
            let Some(requested) = requested else { continue };
            let names: Vec<_> = known.iter().map(String::as_str).collect();
            if !names.contains(&requested.as_str()) {
                let hint = hint(requested, names);
                bail!("the fleet {fleet} has no {kind} {requested}{hint}");
            }
        }
        Ok(())
    }
}

#[derive(Debug, Default)]
struct KnownFilterValues {
    endpoints: Vec<String>,
    methods: Vec<String>,
    backends: Vec<String>,
}

impl KnownFilterValues {
    async fn fetch(client: &ApiClient, fleet: &str) -> anyhow::Result<Self> {
        let mut known = Self::default();
        let fleet = percent_encode(fleet);
        // Query 30 days, the retention period of statistics.
        let path = format!("/v1/statistics?fleet={fleet}&range_s=2592000");
        let statistics: api::Statistics = client.get(&path).await?;
        for row in statistics.endpoints {
            known.endpoints.push(row.endpoint);
            known.methods.push(row.method);
        }
        for row in statistics.backends {
            known.add_backend(&row.host, &row.url_pattern);
        }
        let path = format!("/v1/fleets/{fleet}/versions?limit=1");
        let list: api::VersionList = client.get(&path).await?;
        if let Some(newest) = list.versions.first() {
            let path = format!("/v1/fleets/{fleet}/versions/{}", newest.number);
            let version: api::Version = client.get(&path).await?;
            known.add_document(&version.document);
        }
        Ok(known)
    }

    fn add_document(&mut self, document: &Value) {
        let text = |value: &Value| value.as_str().map(str::to_owned);
        let list = |value: &Value| value.as_array().cloned().unwrap_or_default();
        for endpoint in list(&document["endpoints"]) {
            self.endpoints.extend(text(&endpoint["endpoint"]));
            let method = text(&endpoint["method"]).unwrap_or_else(|| "GET".into());
            self.methods.push(method.to_uppercase());
            for backend in list(&endpoint["backend"]) {
                let hosts = [&backend["host"], &document["host"]];
                let hosts = hosts.into_iter().find(|it| it.is_array()).map(list);
                let pattern = text(&backend["url_pattern"]).unwrap_or_default();
                for host in hosts.unwrap_or_default().iter().filter_map(text) {
                    self.add_backend(&host, &pattern);
                }
            }
        }
    }

    /// Adds a backend under the names that statistics use: host, URL pattern and both joined, with secrets redacted.
    fn add_backend(&mut self, host: &str, pattern: &str) {
        let (host, pattern) = (
            without_secrets(host),
            krakend_redact::redact_url_pattern(pattern),
        );
        self.backends.push(format!("{host}{pattern}"));
        self.backends.extend([host, pattern]);
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn every_audit_action_of_the_state_machine_is_listed() {
        let file = concat!(
            env!("CARGO_MANIFEST_DIR"),
            "/../domain/src/state/summary.rs"
        );
        let text = std::fs::read_to_string(file).expect("the wording");
        let is_name = |word: &&str| {
            word.contains('-') && word.chars().all(|c| c.is_ascii_lowercase() || c == '-')
        };
        let words: Vec<_> = text.split('"').filter(is_name).collect();
        assert!(words.len() > 25, "{words:?}");
        for word in words {
            assert!(AUDIT_ACTIONS.contains(&word), "{word}");
        }
    }

    #[test]
    fn endpoints_and_backends_of_a_version_are_known_before_they_get_traffic() {
        let mut known = KnownFilterValues::default();
        known.add_document(&json!({"host": ["http://a"], "endpoints": [
            {"endpoint": "/x", "method": "post", "backend": [{"url_pattern": "/y"}]},
            {"endpoint": "/z", "backend": [{"url_pattern": "/z", "host": ["http://b"]}]},
        ]}));
        assert_eq!(known.endpoints, ["/x", "/z"]);
        assert_eq!(known.methods, ["POST", "GET"]);
        for backend in ["http://a/y", "/y", "http://b"] {
            assert!(known.backends.contains(&backend.to_owned()), "{backend}");
        }
    }
}
