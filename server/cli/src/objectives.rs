//! `objectives`: sets targets for the share of good requests, and shows their budgets.

use krakend_api as api;
use krakend_format::{count, integer, n_of_m};

use crate::{
    api_path::{fleet_path, percent_encode, with_query},
    client::{ApiClient, ApiRequest},
    fleet_lookup::with_fleet_hint,
    hint::fleet_flag,
    label_flags::{Label, collect_labels, format_labels},
    output::OutputFormat,
    removal::RemovalConfirmation,
    resource_update::{read, update},
    tables::{format_labelled, or_dash, table, variant_name},
    teams::ensure_team_exists,
};

const MAX_LISTED_ALARMS: usize = 10;

#[derive(clap::Args)]
pub struct ObjectivesArgs {
    #[command(subcommand)]
    command: Option<ObjectivesCommand>,
    /// Fleet to use
    #[arg(long, default_value = "default", global = true)]
    fleet: String,
}

#[derive(clap::Subcommand)]
enum ObjectivesCommand {
    /// List the objectives, with the budget that is left of 30 days
    List {
        /// Only list this team's objectives
        #[arg(long)]
        team: Option<String>,
    },
    /// Show an objective, and when it would have paged in the last day
    Show {
        /// Objective name, as shown by `objectives`
        name: String,
    },
    /// Add or change an objective, and show when it would have paged in the last day
    ///
    /// An existing objective retains the settings and labels that no flag names.
    #[command(
        after_help = "Example:\n  objectives set checkout --endpoint 'POST /checkout' --target 99.9 --slower-than 500ms --label team=payments"
    )]
    Set(SetObjectiveArgs),
    /// Remove an objective
    Remove {
        /// Objective name, as shown by `objectives`
        name: String,
        #[command(flatten)]
        confirmation: RemovalConfirmation,
    },
}

#[derive(clap::Args)]
struct SetObjectiveArgs {
    /// Objective name, used in incidents
    name: String,
    /// Endpoint or pattern, such as 'POST /checkout' or '/orders/*'; repeat it to judge several together [default: the whole fleet]
    #[arg(long, value_name = "ENDPOINT")]
    endpoint: Vec<String>,
    /// Percentage of the requests that must be good, such as 99.9
    #[arg(long, value_name = "PERCENT", value_parser = parse_target)]
    target: f64,
    /// Also apply the target to latency: a request is slow beyond this time, such as 500ms or 2s
    #[arg(long, value_name = "TIME", value_parser = parse_latency_ms)]
    slower_than: Option<u32>,
    /// Responses that are bad: 5xx, abandoned, 401, 4xx, limited, incomplete, 3xx [default: 5xx,abandoned]
    #[arg(long, value_delimiter = ',', value_name = "RESPONSE")]
    bad: Vec<String>,
    /// Page if five minutes have fewer requests
    #[arg(long, value_name = "COUNT")]
    min_requests: Option<u32>,
    /// Label for the incidents of the objective and its endpoints, such as team=payments; can be repeated
    #[arg(long, value_name = "NAME=VALUE", value_parser = Label::parse)]
    label: Vec<Label>,
    /// Reset the settings and labels that no flag names
    #[arg(long)]
    replace: bool,
    /// Only show the budget, and when the objective would have paged
    #[arg(long)]
    dry_run: bool,
}

fn parse_target(text: &str) -> Result<f64, &'static str> {
    let number = text.trim().trim_end_matches('%').trim().replace(',', ".");
    let target = number
        .parse()
        .ok()
        .filter(|target: &f64| target.is_finite());
    target.ok_or("write a percentage, such as 99.9")
}

fn parse_latency_ms(text: &str) -> Result<u32, &'static str> {
    let duration = text.trim().to_lowercase().parse::<jiff::SignedDuration>();
    let limit_ms = duration
        .ok()
        .and_then(|duration| duration.as_millis().try_into().ok());
    limit_ms.ok_or("write a time with its unit, such as 500ms or 1.5s")
}

impl ObjectivesArgs {
    pub fn changed_fleet(&self) -> Option<&str> {
        match self.command.as_ref()? {
            ObjectivesCommand::Set(set) if !set.dry_run => Some(&self.fleet),
            ObjectivesCommand::Remove { .. } => Some(&self.fleet),
            _ => None,
        }
    }

    pub async fn run(self, client: &ApiClient, output: OutputFormat) -> anyhow::Result<()> {
        let command = self
            .command
            .unwrap_or(ObjectivesCommand::List { team: None });
        match command.run(client, &self.fleet, output).await {
            Err(error) => Err(with_fleet_hint(client, error, &self.fleet).await),
            done => done,
        }
    }
}

impl ObjectivesCommand {
    async fn run(
        self,
        client: &ApiClient,
        fleet: &str,
        output: OutputFormat,
    ) -> anyhow::Result<()> {
        let path = |name: &str| fleet_path(fleet, &format!("/objectives/{}", percent_encode(name)));
        let objective: api::Objective = match self {
            Self::List { team } => {
                ensure_team_exists(client, fleet, team.as_deref()).await?;
                let path = with_query(&fleet_path(fleet, "/objectives"), &[("team", team.clone())]);
                let list: api::ObjectiveList = client.get(&path).await?;
                return output.print(&list, |list| match &team {
                    Some(team) if list.objectives.is_empty() => {
                        format!("team {team} has no objectives in fleet {fleet}")
                    }
                    _ => format_list(list, fleet),
                });
            }
            Self::Remove { name, confirmation } => {
                confirmation.delete(client, &path(&name)).await?;
                let text = format!("removed the objective {name}");
                return output.print_confirmation("remove-objective", &name, &text);
            }
            Self::Show { name } => client.get(&path(&name)).await?,
            Self::Set(set) if set.dry_run => {
                let stored = read::<api::Objective>(client, &path(&set.name))
                    .await?
                    .value;
                let definition = set.apply_to(stored.map(|stored| stored.definition))?;
                let preview = fetch_preview(client, fleet, &definition).await?;
                return output.print(&preview, |preview| {
                    format!(
                        "{}\nnothing was changed",
                        format_labelled(preview_rows(preview))
                    )
                });
            }
            Self::Set(set) => {
                let change = |stored: Option<api::Objective>| {
                    set.apply_to(stored.map(|stored| stored.definition))
                };
                serde_json::from_slice(&update(client, &path(&set.name), change).await?)?
            }
        };
        let preview = fetch_preview(client, fleet, &objective.definition).await?;
        output.print(&objective, |objective| format_details(objective, &preview))
    }
}

impl SetObjectiveArgs {
    fn apply_to(
        &self,
        stored: Option<api::ObjectiveDefinition>,
    ) -> anyhow::Result<api::ObjectiveDefinition> {
        let mut definition = if self.replace {
            api::ObjectiveDefinition::default()
        } else {
            stored.unwrap_or_default()
        };
        definition.target = self.target;
        definition.slower_than_ms = self.slower_than.or(definition.slower_than_ms);
        definition.min_requests = self.min_requests.or(definition.min_requests);
        definition.labels.extend(collect_labels(&self.label)?);
        if !self.endpoint.is_empty() {
            definition.endpoints.clone_from(&self.endpoint);
        }
        if !self.bad.is_empty() {
            definition.bad.clone_from(&self.bad);
        }
        Ok(definition)
    }
}

async fn fetch_preview(
    client: &ApiClient,
    fleet: &str,
    definition: &api::ObjectiveDefinition,
) -> anyhow::Result<api::ObjectivePreview> {
    let path = fleet_path(fleet, "/objective-preview");
    let request = ApiRequest {
        read_only: true,
        ..ApiRequest::post(path, &serde_json::to_value(definition)?)
    };
    Ok(serde_json::from_slice(&client.request(request).await?)?)
}

fn format_endpoints(definition: &api::ObjectiveDefinition) -> String {
    if definition.endpoints.is_empty() {
        return "all".into();
    }
    definition.endpoints.join(", ")
}

fn format_list(list: &api::ObjectiveList, fleet: &str) -> String {
    if list.objectives.is_empty() {
        return format!(
            "no objectives in fleet {fleet}: add one with `objectives set NAME --endpoint ENDPOINT --target 99.9{}`",
            fleet_flag(fleet)
        );
    }
    let mut table = table(&[
        "name",
        "target",
        "slower than",
        "error budget",
        "latency budget",
        "labels",
        "endpoints",
    ]);
    for api::Objective {
        name,
        definition,
        budget,
        unmatched,
        ..
    } in &list.objectives
    {
        let warning = if unmatched.is_empty() {
            String::new()
        } else {
            format!(" (no endpoint matches {})", unmatched.join(", "))
        };
        table.add_row([
            name.clone(),
            format!("{} %", definition.target),
            or_dash(
                definition
                    .slower_than_ms
                    .map(|limit_ms| format!("{limit_ms} ms")),
            ),
            budget.errors.summary(),
            or_dash(budget.latency.map(api::BudgetUse::summary)),
            or_dash(format_labels(&definition.labels)),
            format_endpoints(definition) + &warning,
        ]);
    }
    table.to_string()
}

fn format_details(objective: &api::Objective, preview: &api::ObjectivePreview) -> String {
    let definition = &objective.definition;
    let mut target = format!(
        "{} % without {}",
        definition.target,
        definition.bad.join(", ")
    );
    if let Some(limit_ms) = definition.slower_than_ms {
        target.push_str(&format!("; {} % within {limit_ms} ms", definition.target));
    }
    if let Some(least) = definition.min_requests {
        target.push_str(&format!(
            "; at least {} in five minutes",
            count(least.into(), "request")
        ));
    }
    let mut rows = vec![
        ("Objective", objective.name.clone()),
        ("Endpoints", format_endpoints(definition)),
        ("Target", target),
    ];
    rows.extend(format_labels(&definition.labels).map(|labels| ("Labels", labels)));
    rows.extend(preview_rows(preview));
    format_labelled(rows)
}

fn preview_rows(preview: &api::ObjectivePreview) -> Vec<(&'static str, String)> {
    let budget = &preview.budget;
    let since = budget
        .since
        .as_ref()
        .map(|time| format!(" since {time}"))
        .unwrap_or_default();
    let format_use = |used: api::BudgetUse, adjective: &str| {
        if used.requests == 0 {
            return used.summary();
        }
        let share = n_of_m(used.bad, used.requests);
        format!(
            "{}: {share} requests were {adjective}{since}",
            used.summary()
        )
    };
    let mut rows = vec![("Errors", format_use(budget.errors, "bad"))];
    rows.extend(
        budget
            .latency
            .map(|used| ("Latency", format_use(used, "slow"))),
    );
    let pages = preview
        .alarms
        .iter()
        .filter(|alarm| alarm.severity == api::Severity::Critical);
    rows.push(match pages.count() {
        0 => ("Last day", "would not have paged".into()),
        pages => (
            "Last day",
            format!("would have paged {}", count(pages as u64, "time")),
        ),
    });
    let omitted = preview.alarms.len().saturating_sub(MAX_LISTED_ALARMS);
    if omitted > 0 {
        rows.push((
            "",
            format!("{} earlier alarms are left out", integer(omitted as u64)),
        ));
    }
    for alarm in &preview.alarms[omitted..] {
        let severity = variant_name(alarm.severity);
        rows.push((
            "",
            format!("{} to {}: {}, {severity}", alarm.from, alarm.to, alarm.kind),
        ));
    }
    for pattern in &preview.unmatched {
        rows.push((
            "Warning",
            format!("no endpoint of the serving version matches {pattern}"),
        ));
    }
    rows
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::test_support::parse_args;

    #[test]
    fn targets_and_latencies_are_read_as_people_type_them() {
        for text in ["99.9", "99.9%", " 99,9 % "] {
            assert_eq!(parse_target(text), Ok(99.9), "{text}");
        }
        for (text, limit_ms) in [
            ("500ms", 500),
            ("500 MS", 500),
            ("1.5s", 1_500),
            ("2m", 120_000),
        ] {
            assert_eq!(parse_latency_ms(text), Ok(limit_ms), "{text}");
        }
        assert!(parse_target("nan").is_err());
        assert!(parse_latency_ms("500").is_err() && parse_latency_ms("-1s").is_err());
    }

    #[test]
    fn an_objective_retains_what_no_flag_names() {
        let after = |flags: &str, stored| {
            let set: SetObjectiveArgs = parse_args(&format!("name {flags}")).expect("flags");
            set.apply_to(stored).expect("a definition")
        };
        let rest = "--endpoint /a --slower-than 1s --bad 4xx --min-requests 5 --label team=a";
        let stored = Some(after(&format!("--target 99 {rest}"), None));
        assert_eq!(
            after("--target 95 --label tier=1", stored.clone()),
            after(&format!("--target 95 --label tier=1 {rest}"), None)
        );
        assert_eq!(
            after("--target 95 --replace", stored),
            after("--target 95", None)
        );
    }
}
