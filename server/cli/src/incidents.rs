//! `incidents`: lists, shows, acknowledges and silences incidents.

use http::Method;
use krakend_api as api;
use krakend_settings::parse_duration;
use serde_json::json;

use super::{
    api_path::with_query,
    client::{ApiClient, ApiRequest},
    fleet_lookup,
    hint::{fleet_flag, shell_quote},
    label_flags::{format_label, format_labels},
    output::OutputFormat,
    program,
    table::{HighlightColour, TableCell},
    tables::{format_labelled, or_dash, table, variant_name},
    time_range::TimeRangeArgs,
    watch::WatchArgs,
};

/// The maximum number of incidents that the API returns per page.
const PAGE_SIZE: usize = 1_000;

#[derive(clap::Subcommand)]
pub enum IncidentsCommand {
    /// List the open incidents, newest last, with one line for each cause
    List(IncidentListArgs),
    /// Show an incident with its details and remedies
    Show {
        /// Incident number, as shown by `incidents`
        id: u64,
    },
    /// Record that you are working on an incident, and on all others with its cause
    Acknowledge {
        /// Incident number, as shown by `incidents`
        id: u64,
    },
    /// Withdraw an acknowledgement
    Unacknowledge {
        /// Incident number, as shown by `incidents`
        id: u64,
    },
    /// Send no notifications for a time about an incident, or about later ones with its kind and subject
    Silence {
        /// Incident number, as shown by `incidents`
        id: u64,
        /// How long the silence lasts, for example 2h or 7d
        #[arg(long = "for", value_name = "TIME", value_parser = parse_duration)]
        duration_s: u64,
    },
    /// End a silence
    Unsilence {
        /// Incident number, as shown by `incidents`
        id: u64,
    },
}

#[derive(clap::Args)]
pub struct IncidentListArgs {
    /// Also list the incidents that have ended; --since and --until imply it
    #[arg(long)]
    all: bool,
    /// Only list the incidents of this fleet, and those of the managers
    #[arg(long)]
    fleet: Option<String>,
    /// Only list the incidents that have this team's label
    #[arg(long)]
    team: Option<String>,
    /// List each incident that has the same cause as this one
    #[arg(long, value_name = "ID")]
    group: Option<u64>,
    #[command(flatten)]
    range: TimeRangeArgs,
    /// Maximum number of incidents to list; the newest 3,000 are retained [default: all open ones, or 100 with --all]
    #[arg(long)]
    limit: Option<usize>,
    #[command(flatten)]
    watch: WatchArgs,
}

impl IncidentsCommand {
    pub async fn run(self, client: &ApiClient, output: OutputFormat) -> anyhow::Result<()> {
        let (method, id, resource, body) = match self {
            Self::List(list) => return list.run(client, output).await,
            Self::Show { id } => {
                let incident = client.get(&format!("/v1/incidents/{id}")).await?;
                return output.print(&incident, |incident| {
                    format_details(incident, client.preferred_server())
                });
            }
            Self::Acknowledge { id } => (Method::PUT, id, "acknowledgement", None),
            Self::Unacknowledge { id } => (Method::DELETE, id, "acknowledgement", None),
            Self::Silence { id, duration_s } => (
                Method::PUT,
                id,
                "silence",
                Some(json!({ "duration_s": duration_s })),
            ),
            Self::Unsilence { id } => (Method::DELETE, id, "silence", None),
        };
        let request = body.map_or_else(ApiRequest::default, |body| ApiRequest::post("", &body));
        let path = format!("/v1/incidents/{id}/{resource}");
        let response = client
            .request(ApiRequest {
                method,
                path,
                ..request
            })
            .await?;
        let incident: api::Incident = serde_json::from_slice(&response)?;
        if resource == "acknowledgement" && incident.status == api::IncidentStatus::Ended {
            krakend_log::print_stderr!("warning: incident {id} has ended, so nothing was changed");
        }
        if let Some(silence) = incident.silence.filter(|_| resource == "silence") {
            krakend_log::print_stderr!(
                "warning: the wider silence {silence} still covers the incident; `silences end {silence}` ends it"
            );
        }
        output.print(&incident, |incident| {
            format_details(incident, client.preferred_server())
        })
    }
}

impl IncidentListArgs {
    async fn run(mut self, client: &ApiClient, output: OutputFormat) -> anyhow::Result<()> {
        self.all |= self.range.has_start() || self.range.has_end();
        if let Some(fleet) = &self.fleet {
            fleet_lookup::ensure_fleet_exists(client, fleet).await?;
        }
        let render =
            || async { output.render(&self.fetch(client).await?, |list| self.format_table(list)) };
        self.watch.show(output, render).await
    }

    async fn fetch(&self, client: &ApiClient) -> anyhow::Result<api::IncidentList> {
        let limit = self.limit.unwrap_or(if self.all { 100 } else { PAGE_SIZE });
        let [from, to] = self.range.to_query();
        let mut list = api::IncidentList {
            incidents: Vec::new(),
            next_cursor: None,
        };
        loop {
            let remaining = limit.saturating_sub(list.incidents.len());
            let query = [
                (
                    "open",
                    (!self.all && self.group.is_none()).then(|| "true".into()),
                ),
                ("group", self.group.map(|id| id.to_string())),
                ("fleet", self.fleet.clone()),
                ("team", self.team.clone()),
                from.clone(),
                to.clone(),
                ("limit", Some(remaining.min(PAGE_SIZE).to_string())),
                ("cursor", list.next_cursor.take()),
                // The open incidents matter most when there is no leader.
                ("consistency", Some("stale".into())),
            ];
            let page: api::IncidentList = client.get(&with_query("/v1/incidents", &query)).await?;
            list.incidents.extend(page.incidents);
            list.next_cursor = page.next_cursor;
            if list.next_cursor.is_none() || list.incidents.len() >= limit {
                return Ok(list);
            }
        }
    }

    fn format_table(&self, list: &api::IncidentList) -> String {
        if list.incidents.is_empty() {
            return if self.all || self.group.is_some() {
                "no incidents"
            } else {
                "no open incidents; `--all` lists those that have ended"
            }
            .into();
        }
        let mut table = table(&["id", "severity", "status", "started", "fleet", "incident"]);
        let mut listed: Vec<_> = list.incidents.iter().collect();
        if self.group.is_none() {
            listed = api::Incident::one_of_each_group(&listed);
        }
        for incident in listed.into_iter().rev() {
            let title = match &incident.group {
                Some(group) if self.group.is_none() && group.size > 1 => {
                    format!("{} ({} incidents)", group.title, group.size)
                }
                Some(group) if self.group.is_none() => group.title.clone(),
                _ => incident.title.clone(),
            };
            let colour = match incident.severity {
                _ if incident.status != api::IncidentStatus::Active => None,
                api::Severity::Critical => Some(HighlightColour::Bad),
                api::Severity::Warning => Some(HighlightColour::Warning),
                api::Severity::Info => None,
            };
            table.add_row([
                or_dash(incident.id).into(),
                TableCell::highlighted(variant_name(incident.severity), colour),
                format_status(incident).into(),
                incident.started_at.clone().into(),
                or_dash(incident.fleet.as_ref()).into(),
                title.into(),
            ]);
        }
        let more = if list.next_cursor.is_some() {
            "\nolder ones are left out: raise --limit"
        } else {
            ""
        };
        format!("{table}{more}")
    }
}

fn format_status(incident: &api::Incident) -> String {
    let is_open = incident.status != api::IncidentStatus::Ended;
    let acknowledged = if is_open && incident.acknowledged_by.is_some() {
        ", acknowledged"
    } else {
        ""
    };
    let silenced = if is_open && incident.silenced_until.is_some() {
        ", silenced"
    } else {
        ""
    };
    format!("{}{acknowledged}{silenced}", variant_name(incident.status))
}

fn format_value(value: api::IncidentValue) -> String {
    match (value.percent, value.total) {
        (Some(percent), Some(total)) => format!("{percent} % ({} of {total})", value.count),
        _ => value.count.to_string(),
    }
}

fn format_details(incident: &api::Incident, server: &str) -> String {
    let both = |first: &Option<String>, word: &str, second: &Option<String>| {
        Some(format!(
            "by {} {word} {}",
            first.as_ref()?,
            second.as_ref()?
        ))
    };
    let rows = [
        (
            "Incident",
            Some(format!("{}: {}", or_dash(incident.id), incident.title)),
        ),
        (
            "Kind",
            Some(format!(
                "{}, {}",
                incident.kind,
                variant_name(incident.severity)
            )),
        ),
        ("Status", Some(format_status(incident))),
        ("Fleet", incident.fleet.clone()),
        ("Details", Some(incident.description.clone())),
        (
            "Cause",
            incident.cause.as_ref().map(|cause| cause.summary.clone()),
        ),
        (
            "Group",
            incident
                .group
                .as_ref()
                .filter(|group| group.size > 1)
                .map(format_group),
        ),
        ("Labels", format_labels(&incident.labels)),
        ("Started", Some(incident.started_at.clone())),
        ("Ended", incident.ended_at.clone()),
        ("Began with", incident.version.map(|it| format!("v{it}"))),
        ("Now", incident.current.map(format_value)),
        ("Worst", incident.worst.map(format_value)),
        (
            "Runbook",
            incident
                .runbook_url
                .as_ref()
                .map(|path| format!("{server}{path}")),
        ),
        ("Failures", search_command(incident, "failures")),
        ("Requests", search_command(incident, "requests --failed")),
        ("Silence", silence_command(incident)),
        (
            "Acked",
            both(&incident.acknowledged_by, "at", &incident.acknowledged_at),
        ),
        (
            "Silenced",
            both(&incident.silenced_by, "until", &incident.silenced_until),
        ),
    ];
    let remedies = incident.remedies.iter().map(|it| {
        (
            "Remedy",
            program::rename_commands(&format!("{}: `{}`", it.label, it.command)),
        )
    });
    format_labelled(
        rows.into_iter()
            .filter_map(|(label, text)| Some((label, text?)))
            .chain(remedies),
    )
}

fn format_group(group: &api::IncidentGroup) -> String {
    format!(
        "{} incidents have this cause: `{} incidents --group {}`",
        group.size,
        program::name(),
        group.id
    )
}

/// Builds a command that silences all incidents with this one's cause.
fn silence_command(incident: &api::Incident) -> Option<String> {
    if incident.status == api::IncidentStatus::Ended || incident.silenced_until.is_some() {
        return None;
    }
    let labels = incident.cause_labels()?.into_iter();
    let flags: String = labels
        .map(|(name, value)| format!(" --label {}", format_label(&name, &value)))
        .collect();
    Some(format!(
        "`{} silences add{flags} --for 1h`",
        program::name()
    ))
}

/// Builds a command that searches the incident's traffic. `None` for an incident about something else.
fn search_command(incident: &api::Incident, command: &str) -> Option<String> {
    let (fleet, filter) = incident
        .fleet
        .as_ref()
        .zip(incident.request_filter.as_ref())?;
    let flags: String = (filter.parameters().into_iter())
        .filter_map(|(name, value)| Some(format!(" --{name} {}", shell_quote(value?))))
        .collect();
    Some(format!(
        "`{} {command}{}{flags}`",
        program::name(),
        fleet_flag(fleet)
    ))
}
