//! `teams …`: the teams that share a fleet, and their grants.

pub mod publish;

use anyhow::{Context, bail, ensure};
use krakend_api as api;
use krakend_document::short_namespace;
use serde_json::{Value, json};

use crate::{
    api_path::{fleet_path, percent_encode},
    client::ApiClient,
    hint::{fleet_flag, hint},
    output::OutputFormat,
    removal::RemovalConfirmation,
    resource_update::update_confirmed,
    tables::{format_labelled, or_dash, plural, table},
};

#[derive(clap::Args)]
pub struct TeamsArgs {
    #[command(subcommand)]
    command: Option<TeamsCommand>,
    /// Fleet to use
    #[arg(long, default_value = "default", global = true)]
    fleet: String,
}

#[derive(clap::Subcommand)]
enum TeamsCommand {
    /// List a fleet's teams
    List,
    /// Show a team's grant, and which of its endpoints are outside it
    Show {
        /// Name of the team
        name: String,
    },
    /// Add a team, or change its grant; needs an admin token
    ///
    /// The team adopts the endpoints that the fleet serves under its prefixes. Each flag can be repeated, and replaces that list
    /// of the grant, but --require adds to its list. An empty value clears the list. Dropping a prefix needs a confirmation.
    Set {
        /// Name of the team: lower-case letters, digits and hyphens
        name: String,
        #[command(flatten)]
        flags: GrantFlags,
        #[command(flatten)]
        confirmation: RemovalConfirmation,
    },
    /// Remove a team; its endpoints keep serving, and belong to the platform again
    Remove {
        /// Name of the team
        name: String,
        #[command(flatten)]
        confirmation: RemovalConfirmation,
    },
}

#[derive(clap::Args)]
struct GrantFlags {
    /// The team owns this path and all below it, for example /orders
    #[arg(long, value_name = "PATH", value_delimiter = ',')]
    prefix: Option<Vec<String>>,
    /// A host that its endpoints may call, for example orders:8080 or '*.orders.svc'
    #[arg(long, value_delimiter = ',')]
    host: Option<Vec<String>>,
    /// A name that it may use in ${secret:NAME}
    #[arg(long, value_name = "NAME", value_delimiter = ',')]
    secret: Option<Vec<String>>,
    /// A namespace that each endpoint must have, optionally with the JSON of options whose values are fixed
    #[arg(long, value_name = "NAMESPACE[=JSON]")]
    require: Vec<String>,
    /// A namespace that is no longer required
    #[arg(long, value_name = "NAMESPACE", value_delimiter = ',')]
    unrequire: Vec<String>,
    /// An endpoint to which --require does not apply, for example 'GET /orders/health'
    #[arg(long, value_name = "ENDPOINT")]
    exempt: Option<Vec<String>>,
    /// A namespace that it may use although teams may not by default, for example modifier/martian
    #[arg(long, value_name = "NAMESPACE", value_delimiter = ',')]
    allow: Option<Vec<String>>,
}

pub fn team_path(fleet: &str, team: &str, suffix: &str) -> String {
    fleet_path(fleet, &format!("/teams/{}{suffix}", percent_encode(team)))
}

/// Fails if the fleet lacks the team.
pub async fn ensure_team_exists(
    client: &ApiClient,
    fleet: &str,
    team: Option<&str>,
) -> anyhow::Result<()> {
    if let Some(team) = team {
        client.get::<api::Team>(&team_path(fleet, team, "")).await?;
    }
    Ok(())
}

impl TeamsArgs {
    pub fn changed_fleet(&self) -> Option<&str> {
        match self.command.as_ref()? {
            TeamsCommand::Set { .. } | TeamsCommand::Remove { .. } => Some(&self.fleet),
            TeamsCommand::List | TeamsCommand::Show { .. } => None,
        }
    }

    pub async fn run(self, client: &ApiClient, output: OutputFormat) -> anyhow::Result<()> {
        let fleet = self.fleet.as_str();
        match self.command.unwrap_or(TeamsCommand::List) {
            TeamsCommand::List => output
                .print(&client.get(&fleet_path(fleet, "/teams")).await?, |list| {
                    format_list(list, fleet)
                }),
            TeamsCommand::Show { name } => show(client, fleet, &name, output).await,
            TeamsCommand::Set {
                name,
                flags,
                confirmation,
            } => {
                let change = |stored: Option<api::Team>| {
                    flags.apply_to(stored.map(|team| team.grant).unwrap_or_default())
                };
                update_confirmed(client, &team_path(fleet, &name, ""), confirmation, change)
                    .await?;
                show(client, fleet, &name, output).await
            }
            TeamsCommand::Remove { name, confirmation } => {
                confirmation
                    .delete(client, &team_path(fleet, &name, ""))
                    .await?;
                let text = format!(
                    "removed team {name}; its endpoints serve until the platform publishes a version without them"
                );
                output.print_confirmation("remove-team", &name, &text)
            }
        }
    }
}

impl GrantFlags {
    fn apply_to(&self, mut grant: api::TeamGrant) -> anyhow::Result<api::TeamGrant> {
        let lists = [
            (&self.prefix, &mut grant.prefixes),
            (&self.host, &mut grant.hosts),
            (&self.secret, &mut grant.secrets),
            (&self.exempt, &mut grant.exempt),
            (&self.allow, &mut grant.namespaces),
        ];
        for (given, list) in lists {
            if let Some(given) = given {
                list.clone_from(given);
                list.retain(|item| !item.trim().is_empty());
            }
        }
        for namespace in &self.unrequire {
            ensure!(
                grant
                    .required
                    .remove(short_namespace(namespace.trim()))
                    .is_some(),
                "--unrequire {namespace}: the grant does not require it{}",
                hint(namespace, grant.required.keys().map(String::as_str))
            );
        }
        if self.require.iter().any(|flag| flag.trim().is_empty()) {
            grant.required.clear();
        }
        for flag in self.require.iter().filter(|flag| !flag.trim().is_empty()) {
            let (namespace, options) = flag.split_once('=').unwrap_or((flag, "{}"));
            let options: Value = serde_json::from_str(options).with_context(|| {
                format!("--require {namespace}: the options after = are no JSON")
            })?;
            let name = short_namespace(namespace.trim()).into();
            let fixed = grant.required.entry(name).or_insert_with(|| json!({}));
            add_fixed_options(fixed, options).with_context(|| format!("--require {namespace}"))?;
        }
        Ok(grant)
    }
}

/// Adds options or rules to those that a requirement fixes.
fn add_fixed_options(fixed: &mut Value, added: Value) -> anyhow::Result<()> {
    let empty = json!({});
    match (fixed, added) {
        (_, added) if added == empty => {}
        (fixed, added) if *fixed == empty => *fixed = added,
        (Value::Object(options), Value::Object(added)) => options.extend(added),
        (Value::Array(rules), Value::Array(mut added)) => {
            added.retain(|rule| !rules.contains(rule));
            rules.extend(added);
        }
        _ => bail!("the fixed options have another JSON type: replace them by adding --unrequire"),
    }
    Ok(())
}

async fn show(
    client: &ApiClient,
    fleet: &str,
    name: &str,
    output: OutputFormat,
) -> anyhow::Result<()> {
    let team: api::Team = client.get(&team_path(fleet, name, "")).await?;
    let endpoints = client.get(&team_path(fleet, name, "/endpoints")).await;
    output.print(&team, |team| format_team(team, &endpoints))
}

fn format_team(team: &api::Team, endpoints: &anyhow::Result<api::TeamEndpoints>) -> String {
    let grant = &team.grant;
    let required = grant
        .required
        .iter()
        .map(|(namespace, options)| match options.as_object() {
            Some(fixed) if fixed.is_empty() => namespace.clone(),
            _ => format!("{namespace} {options}"),
        });
    let mut rows = vec![("Team", team.name.clone())];
    for (label, items) in [
        ("Prefixes", &grant.prefixes),
        ("Hosts", &grant.hosts),
        ("Secrets", &grant.secrets),
        ("Requires", &required.collect()),
        ("Exempt", &grant.exempt),
        ("May also use", &grant.namespaces),
    ] {
        if !items.is_empty() {
            rows.push((label, items.join(", ")));
        }
    }
    let endpoints = match endpoints {
        Ok(endpoints) => endpoints,
        Err(error) => return format!("{}\n{error}", format_labelled(rows)),
    };
    let count = endpoints.document["endpoints"]
        .as_array()
        .map_or(0, Vec::len);
    let origin = match (endpoints.pending, team.serving_publication) {
        (Some(id), _) => format!(", in pending publication {id}"),
        (None, Some(id)) => format!(", from publication {id}"),
        (None, None) if count > 0 => ", adopted".into(),
        (None, None) => String::new(),
    };
    rows.push(("Has", plural(count as u64, "endpoint") + &origin));
    let mut text = format_labelled(rows);
    for violation in &endpoints.violations {
        text.push_str(&format!("\noutside the grant: {violation}"));
    }
    text
}

fn format_list(list: &api::TeamList, fleet: &str) -> String {
    if list.teams.is_empty() {
        return format!(
            "no teams in fleet {fleet}: add one with `teams set NAME --prefix /PATH --host HOST{}`",
            fleet_flag(fleet)
        );
    }
    let mut table = table(&["team", "prefixes", "hosts", "requires", "publication"]);
    for team in &list.teams {
        let required = Vec::from_iter(team.grant.required.keys().cloned());
        table.add_row([
            team.name.clone(),
            team.grant.prefixes.join(", "),
            team.grant.hosts.join(", "),
            required.join(", "),
            or_dash(team.serving_publication),
        ]);
    }
    table.to_string()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::test_support::parse_args;

    #[test]
    fn a_requirement_ends_only_when_it_is_named() {
        let required_after = |line: &str| {
            let stored = api::TeamGrant {
                required: [("auth".into(), json!({"issuer": "a"}))].into(),
                ..api::TeamGrant::default()
            };
            let flags: GrantFlags = parse_args(line).expect("flags");
            flags
                .apply_to(stored)
                .ok()
                .map(|grant| json!(grant.required))
        };
        for (line, expected) in [
            ("--require qos", json!({"auth": {"issuer": "a"}, "qos": {}})),
            ("--require auth", json!({"auth": {"issuer": "a"}})),
            (
                r#"--require auth={"alg":"b"}"#,
                json!({"auth": {"issuer": "a", "alg": "b"}}),
            ),
            ("--unrequire auth --require auth", json!({"auth": {}})),
            (
                "--require cel=[1] --require cel=[1,2] --unrequire auth",
                json!({"cel": [1, 2]}),
            ),
            ("--unrequire auth", json!({})),
            ("--require qos --require=", json!({"qos": {}})),
        ] {
            assert_eq!(required_after(line), Some(expected), "{line}");
        }
        assert_eq!(required_after("--unrequire aut"), None);
    }
}
