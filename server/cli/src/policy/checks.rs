//! `fleets check`: the external checks of a fleet's policy.

use std::{collections::BTreeMap, path::PathBuf};

use anyhow::{Context, ensure};
use krakend_api as api;

use super::{format::format_policy, lookup};
use crate::{
    api_path::{fleet_path, percent_encode},
    client::ApiClient,
    hint::fleet_flag,
    input::read_file,
    item::{ItemNotFoundError, format_fields},
    output::OutputFormat,
    removal::RemovalConfirmation,
    resource_update::{HiddenSettings, update, update_with},
    tables::{or_dash, table},
};

#[derive(clap::Subcommand)]
pub enum ExternalCheckCommand {
    /// List a fleet's checks
    List {
        /// Fleet to use
        #[arg(long, default_value = "default")]
        fleet: String,
    },
    /// Show a check; its secrets are never shown
    Show {
        /// Check name, as shown by `fleets check list`
        name: String,
        /// Fleet to use
        #[arg(long, default_value = "default")]
        fleet: String,
    },
    /// Add or change a check; needs an admin token
    ///
    /// The leader runs the check during each verification window. Two consecutive failures fail the rollout; a check that returns
    /// no result pauses it. An existing check retains the bounds and the CA certificates that no flag names, and for the same URL
    /// its authorization and headers.
    Set(Box<SetExternalCheckArgs>),
    /// Remove a check; needs an admin token
    Remove {
        /// Check name, as shown by `fleets check list`
        name: String,
        /// Fleet to use
        #[arg(long, default_value = "default")]
        fleet: String,
        #[command(flatten)]
        confirmation: RemovalConfirmation,
    },
}

#[derive(clap::Args)]
pub struct SetExternalCheckArgs {
    /// Check name, used in messages
    name: String,
    /// Fleet to use
    #[arg(long, default_value = "default")]
    fleet: String,
    /// URL of the Prometheus server to query
    #[arg(
        long,
        value_name = "URL",
        requires = "query",
        required_unless_present = "webhook"
    )]
    prometheus: Option<String>,
    /// Prometheus instant query; may use ${fleet}, ${version}, ${window}, ${new_nodes} and ${old_nodes}
    #[arg(long, value_name = "PROMQL", requires = "prometheus")]
    query: Option<String>,
    /// Minimum value for the check to pass
    #[arg(
        long,
        value_name = "NUMBER",
        requires = "query",
        allow_negative_numbers = true
    )]
    min: Option<f64>,
    /// Maximum value for the check to pass
    #[arg(
        long,
        value_name = "NUMBER",
        requires = "query",
        allow_negative_numbers = true
    )]
    max: Option<f64>,
    /// Count a response with warnings, such as one with partial data, as no result
    #[arg(long, conflicts_with = "webhook")]
    reject_warnings: bool,
    /// URL that receives a POST describing the rollout; a 2xx response passes the check
    #[arg(long, value_name = "URL", conflicts_with = "prometheus")]
    webhook: Option<String>,
    /// File with a bearer token, or with the whole value of the Authorization header
    #[arg(long, value_name = "FILE")]
    authorization_file: Option<PathBuf>,
    /// Further request header, such as 'X-Scope-OrgID: shop', or @FILE with one header on each line; can be repeated
    #[arg(long = "header", value_name = "NAME: VALUE")]
    headers: Vec<String>,
    /// CA certificates (PEM) to trust for this check, instead of those that the managers trust
    #[arg(long, value_name = "FILE")]
    check_ca_file: Option<PathBuf>,
    /// Reset the settings that no flag names
    #[arg(long)]
    replace: bool,
}

impl ExternalCheckCommand {
    pub fn fleet(&self) -> &str {
        match self {
            Self::Set(set) => &set.fleet,
            Self::List { fleet } | Self::Show { fleet, .. } | Self::Remove { fleet, .. } => fleet,
        }
    }

    pub fn changed_fleet(&self) -> Option<&str> {
        match self {
            Self::List { .. } | Self::Show { .. } => None,
            Self::Set(_) | Self::Remove { .. } => Some(self.fleet()),
        }
    }

    pub async fn run(&self, client: &ApiClient, output: OutputFormat) -> anyhow::Result<()> {
        let fleet = self.fleet();
        let before = lookup::fetch(client, fleet).await?;
        let path =
            |name: &str| fleet_path(fleet, &format!("/policy/checks/{}", percent_encode(name)));
        match self {
            Self::List { .. } => {
                let list = serde_json::json!({ "checks": before.checks });
                return output.print(&list, |_| format_list(&before.checks, fleet));
            }
            Self::Show { name, .. } => {
                if let Some(check) = before.checks.iter().find(|check| check.name == *name) {
                    return output.print(check, format_fields);
                }
                let names = before.checks.iter().map(|check| check.name.as_str());
                let list_command = format!("fleets check list --fleet {fleet}");
                return Err(ItemNotFoundError::new("check", name, list_command)
                    .with_known(names)
                    .into());
            }
            Self::Set(set) => {
                let request = set.request()?;
                let path = path(&set.name);
                if set.replace {
                    update(client, &path, |_: Option<api::ExternalCheck>| {
                        Ok(request.clone())
                    })
                    .await?;
                } else {
                    let change = |stored| Ok(with_stored_limits(request.clone(), stored));
                    update_with(client, &path, HiddenSettings::Retain, change).await?;
                }
            }
            Self::Remove {
                name, confirmation, ..
            } => {
                let is_known = before.checks.iter().any(|it| it.name == *name);
                ensure!(
                    is_known,
                    "fleet {fleet} has no check {name}: `fleets policy` lists them"
                );
                confirmation.delete(client, &path(name)).await?;
            }
        }
        output.print(&lookup::fetch(client, fleet).await?, format_policy)
    }
}

fn format_list(checks: &[api::ExternalCheck], fleet: &str) -> String {
    if checks.is_empty() {
        return format!(
            "no checks in fleet {fleet}: add one with `fleets check set NAME --webhook URL{}`",
            fleet_flag(fleet)
        );
    }
    let mut table = table(&["name", "kind", "url", "min", "max", "query"]);
    for check in checks {
        table.add_row([
            check.name.clone(),
            check.kind.clone(),
            check.url.clone(),
            or_dash(check.min),
            or_dash(check.max),
            or_dash(check.query.as_ref()),
        ]);
    }
    table.to_string()
}

impl SetExternalCheckArgs {
    fn request(&self) -> anyhow::Result<api::ExternalCheckRequest> {
        let text = |file: &PathBuf| {
            krakend_settings::decode(&read_file(file)?)
                .with_context(|| format!("reading {}", file.display()))
        };
        let mut headers = BTreeMap::new();
        for argument in &self.headers {
            let lines = match argument.strip_prefix('@') {
                Some(file) => text(&file.into())?,
                None => argument.clone(),
            };
            for line in lines.lines().filter(|line| !line.trim().is_empty()) {
                let (name, value) = line
                    .split_once(':')
                    .context("write --header as 'NAME: VALUE', or as @FILE with such lines")?;
                let name = name.trim().to_ascii_lowercase();
                let previous = headers.insert(name.clone(), value.to_owned());
                ensure!(previous.is_none(), "the header {name} is given twice");
            }
        }
        Ok(api::ExternalCheckRequest {
            headers,
            prometheus: self.prometheus.clone(),
            query: self.query.clone(),
            min: self.min,
            max: self.max,
            reject_warnings: self.reject_warnings,
            webhook: self.webhook.clone(),
            authorization: self.authorization_file.as_ref().map(text).transpose()?,
            ca_pem: self.check_ca_file.as_ref().map(text).transpose()?,
        })
    }
}

fn with_stored_limits(
    mut request: api::ExternalCheckRequest,
    stored: Option<api::ExternalCheck>,
) -> api::ExternalCheckRequest {
    if let Some(stored) = stored
        && request.query.is_some()
    {
        request.min = request.min.or(stored.min);
        request.max = request.max.or(stored.max);
        request.reject_warnings |= stored.reject_warnings;
    }
    request
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::test_support::parse_args;

    #[test]
    fn a_query_retains_the_bound_that_no_flag_names() {
        let stored = json!({"name": "a", "kind": "prometheus", "url": "", "min": 1, "max": 2, "has_authorization": false, "reject_warnings": true});
        let stored: api::ExternalCheck = serde_json::from_value(stored).expect("a check");
        for (line, bounds) in [
            ("a --prometheus p --query q --max 3", [Some(1.0), Some(3.0)]),
            ("a --prometheus p --query q --min 0", [Some(0.0), Some(2.0)]),
            ("a --webhook w", [None, None]),
        ] {
            let set: SetExternalCheckArgs = parse_args(line).expect("flags");
            let request =
                with_stored_limits(set.request().expect("a request"), Some(stored.clone()));
            assert_eq!([request.min, request.max], bounds, "{line}");
            assert_eq!(request.reject_warnings, request.query.is_some(), "{line}");
        }
    }
}
