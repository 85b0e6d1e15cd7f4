//! `silences`: suppresses the notifications of the incidents with some labels, now or later.

use krakend_api as api;
use krakend_settings::parse_duration;

use crate::{
    client::{ApiClient, ApiRequest, delete},
    fleet_lookup::ensure_fleet_exists,
    item::{ItemNotFoundError, fetch_all, format_fields},
    label_flags::{Label, collect_labels, format_labels},
    output::OutputFormat,
    tables::{or_dash, plural, table},
};

#[derive(clap::Subcommand)]
pub enum SilencesCommand {
    /// List the silences that are in force or planned
    List {
        /// Only list the silences that can cover incidents of this fleet
        #[arg(long)]
        fleet: Option<String>,
    },
    /// Show a silence with its labels, times and author
    Show {
        /// Silence number, as shown by `silences`
        id: u64,
    },
    /// Send no notifications about the incidents with these labels; they still open, and are listed
    #[command(
        after_help = "Example:\n  silences add --label host=orders:8000 --from 2027-03-01T22:00:00Z --for 2h --comment 'database upgrade'"
    )]
    Add(AddSilenceArgs),
    /// End a silence, or cancel a planned one
    End {
        /// Silence number, as shown by `silences`
        id: u64,
    },
}

#[derive(clap::Args)]
pub struct AddSilenceArgs {
    /// Label that an incident must have, as shown by `incidents show`; a value that ends with * matches a prefix; can be repeated
    #[arg(long, value_name = "NAME=VALUE", value_parser = Label::parse, required_unless_present = "fleet")]
    label: Vec<Label>,
    /// Only silence the incidents of this fleet
    #[arg(long)]
    fleet: Option<String>,
    /// How long the silence lasts, for example 2h or 7d
    #[arg(long = "for", value_name = "TIME", value_parser = parse_duration)]
    duration_s: u64,
    /// Start time (RFC 3339), for example 2027-03-01T22:00:00Z [default: now]
    #[arg(long, value_name = "TIME")]
    from: Option<String>,
    /// The reason, for those who find the silence
    #[arg(long, default_value = "", hide_default_value = true)]
    comment: String,
}

impl SilencesCommand {
    pub async fn run(self, client: &ApiClient, output: OutputFormat) -> anyhow::Result<()> {
        match self {
            Self::List { fleet } => {
                let mut list = fetch_silences(client).await?;
                if let Some(fleet) = fleet {
                    ensure_fleet_exists(client, &fleet).await?;
                    list.silences.retain(|silence| can_cover(silence, &fleet));
                    if list.silences.is_empty() {
                        return output.print(&list, |_| format!("no silence covers fleet {fleet}"));
                    }
                }
                output.print(&list, format_list)
            }
            Self::Show { id } => {
                let silences = fetch_silences(client).await?.silences;
                let Some(silence) = silences.iter().find(|silence| silence.id == id) else {
                    let noun = "current or planned silence";
                    return Err(ItemNotFoundError::new(noun, id, "silences list").into());
                };
                output.print(silence, format_fields)
            }
            Self::Add(add) => {
                let request =
                    ApiRequest::post("/v1/silences", &serde_json::to_value(add.into_request()?)?);
                output.print(
                    &serde_json::from_slice(&client.request(request).await?)?,
                    format_added,
                )
            }
            Self::End { id } => {
                delete(client, &format!("/v1/silences/{id}")).await?;
                output.print_confirmation(
                    "end-silence",
                    &id.to_string(),
                    &format!("silence {id} has ended"),
                )
            }
        }
    }
}

async fn fetch_silences(client: &ApiClient) -> anyhow::Result<api::SilenceList> {
    fetch_all(client, "/v1/silences", "silences").await
}

fn can_cover(silence: &api::Silence, fleet: &str) -> bool {
    let Some(pattern) = silence.labels.get("fleet") else {
        return true;
    };
    match pattern.strip_suffix('*') {
        Some(prefix) => fleet.starts_with(prefix),
        None => pattern == fleet,
    }
}

impl AddSilenceArgs {
    fn into_request(mut self) -> anyhow::Result<api::NewSilence> {
        self.label
            .extend(self.fleet.map(|fleet| Label::new("fleet", &fleet)));
        Ok(api::NewSilence {
            labels: collect_labels(&self.label)?,
            starts_at: self.from,
            duration_s: self.duration_s,
            comment: self.comment,
        })
    }
}

fn format_added(silence: &api::Silence) -> String {
    format!(
        "silence {} covers {} from {} to {}; it matches {} now",
        silence.id,
        or_dash(format_labels(&silence.labels)),
        silence.starts_at,
        silence.ends_at,
        plural(silence.matching_incidents, "open incident")
    )
}

fn format_list(list: &api::SilenceList) -> String {
    if list.silences.is_empty() {
        return "no silences: add one with `silences add --label NAME=VALUE --for 2h`".into();
    }
    let mut table = table(&["id", "labels", "from", "to", "incidents", "by", "comment"]);
    for silence in &list.silences {
        table.add_row([
            silence.id.to_string(),
            or_dash(format_labels(&silence.labels)),
            silence.starts_at.clone(),
            silence.ends_at.clone(),
            silence.matching_incidents.to_string(),
            silence.created_by.clone(),
            silence.comment.clone(),
        ]);
    }
    table.to_string()
}
