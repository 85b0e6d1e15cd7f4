//! `notifications`: manages the destinations that are notified of incidents.

mod store;

use std::path::PathBuf;

use anyhow::Context as _;
use krakend_api as api;
use serde_json::json;

use super::{
    api_path::percent_encode,
    client::{ApiClient, ApiRequest},
    fleet_lookup::ensure_fleet_exists,
    input::read_file,
    item::{ItemNotFoundError, fetch_all, format_fields},
    label_flags::{Label, collect_labels, format_labels},
    output::{ExitCodeError, OutputFormat},
    removal::RemovalConfirmation,
    tables::{or_dash, table, variant_name},
};
use store::store;

#[derive(clap::Subcommand)]
pub enum NotificationsCommand {
    /// List the destinations, with their last delivery or error
    List {
        /// Only list the destinations that can receive incidents of this fleet
        #[arg(long)]
        fleet: Option<String>,
    },
    /// Show a destination with its filters and its last delivery; its secrets are never shown
    Show {
        /// Destination name, as shown by `notifications`
        name: String,
    },
    /// Add or change a destination; needs an admin token
    ///
    /// An existing destination retains the settings that no flag names. A new URL does not get the stored authorization.
    Add(Box<AddDestinationArgs>),
    /// Remove a destination; needs an admin token
    Remove {
        /// Destination name, as shown by `notifications`
        name: String,
        #[command(flatten)]
        confirmation: RemovalConfirmation,
    },
    /// Send a test notification, and exit with 1 if it fails; needs an admin token
    Test {
        /// Destination name, as shown by `notifications`
        name: String,
    },
}

#[derive(clap::Args)]
pub struct AddDestinationArgs {
    /// Destination name, used in messages
    name: String,
    /// URL that receives the notifications [default for pagerduty: its Events API]
    #[arg(long, value_name = "URL")]
    url: Option<String>,
    /// File with the URL, which keeps a secret one out of the process list and the shell's history
    #[arg(long, value_name = "FILE", conflicts_with = "url")]
    url_file: Option<PathBuf>,
    /// Format of the requests; `heartbeat` sends no incidents, but a request each minute while the group has a leader [default: json]
    #[arg(long, ignore_case = true, value_parser = ["json", "slack", "msteams", "pagerduty", "alertmanager", "heartbeat"])]
    format: Option<String>,
    /// Only send the incidents of these fleets, and none of the managers [default: all incidents]
    #[arg(long, value_delimiter = ',', value_name = "FLEET")]
    fleet: Vec<String>,
    /// Lowest severity to send [default: info]
    #[arg(long, ignore_case = true, value_parser = ["info", "warning", "critical"])]
    severity: Option<String>,
    /// Only send the incidents with this label, such as team=payments; a value that ends with * matches a prefix; can be repeated
    #[arg(long, value_name = "NAME=VALUE", value_parser = Label::parse)]
    label: Vec<Label>,
    /// Send one notification for all incidents with one cause, or one for each [default: as before, or cause for a new destination]
    #[arg(long, ignore_case = true, value_parser = ["cause", "none"])]
    grouping: Option<String>,
    /// File with PagerDuty's integration key, or with the key that signs json [default for json: a generated key]
    #[arg(long, value_name = "FILE")]
    key_file: Option<PathBuf>,
    /// File with a bearer token, or with the whole value of the Authorization header
    #[arg(long, value_name = "FILE")]
    authorization_file: Option<PathBuf>,
    /// CA certificates (PEM) to trust for this destination, instead of the system's
    #[arg(long, value_name = "FILE")]
    destination_ca_file: Option<PathBuf>,
    /// Address of the dashboard, for links in notifications
    #[arg(long, value_name = "URL")]
    dashboard_url: Option<String>,
    /// Reset the format, filters, CA certificates and dashboard address that no flag names
    #[arg(long)]
    replace: bool,
}

impl NotificationsCommand {
    pub async fn run(self, client: &ApiClient, output: OutputFormat) -> anyhow::Result<()> {
        match self {
            Self::List { fleet } => {
                let mut list = fetch_destinations(client).await?;
                if let Some(fleet) = fleet {
                    ensure_fleet_exists(client, &fleet).await?;
                    list.destinations.retain(|destination| {
                        destination.fleets.is_empty() || destination.fleets.contains(&fleet)
                    });
                    if list.destinations.is_empty() {
                        return output.print(&list, |_| {
                            format!("no destination receives the incidents of fleet {fleet}")
                        });
                    }
                }
                output.print(&list, format_list)
            }
            Self::Show { name } => {
                let destinations = fetch_destinations(client).await?.destinations;
                if let Some(found) = destinations
                    .iter()
                    .find(|destination| destination.name == name)
                {
                    return output.print(found, format_fields);
                }
                let names = destinations
                    .iter()
                    .map(|destination| destination.name.as_str());
                Err(
                    ItemNotFoundError::new("destination", name, "notifications list")
                        .with_known(names)
                        .into(),
                )
            }
            Self::Add(add) => {
                let outcome = store(client, &add.name, add.request()?, add.replace).await?;
                if outcome.has_lost_authorization {
                    krakend_log::print_stderr!(
                        "warning: the authorization of {name} was removed, because a new URL must not get the credentials of the old one. If it needs one, run `notifications add {name} --authorization-file FILE`",
                        name = add.name
                    );
                }
                let stored = outcome.stored;
                if stored.signing_key.is_some() {
                    krakend_settings::restrict_stdout_permissions();
                }
                output.print(&stored, format_stored)
            }
            Self::Remove { name, confirmation } => {
                confirmation.delete(client, &path(&name)).await?;
                output.print_confirmation(
                    "remove-destination",
                    &name,
                    &format!("removed the destination {name}"),
                )
            }
            Self::Test { name } => {
                // A test may wait ten seconds for each of two requests.
                let timeout = std::time::Duration::from_secs(30);
                let request = ApiRequest {
                    timeout,
                    ..ApiRequest::post(path(&name) + "/test", &json!({}))
                };
                let result: api::NotificationTestResult =
                    serde_json::from_slice(&client.request(request).await?)?;
                output.print(&result, |it| match &it.error {
                    None => format!("{name} accepted the test from {}", it.manager),
                    Some(error) => {
                        format!("the test from {} to {name} failed: {error}", it.manager)
                    }
                })?;
                if result.delivered {
                    Ok(())
                } else {
                    Err(ExitCodeError::with_code(1, ""))
                }
            }
        }
    }
}

fn path(name: &str) -> String {
    format!("/v1/notifications/{}", percent_encode(name))
}

async fn fetch_destinations(client: &ApiClient) -> anyhow::Result<api::DestinationList> {
    fetch_all(client, "/v1/notifications", "destinations").await
}

impl AddDestinationArgs {
    fn request(&self) -> anyhow::Result<api::DestinationRequest> {
        let read = |file: &Option<PathBuf>| {
            let text = |file: &PathBuf| {
                krakend_settings::decode(&read_file(file)?)
                    .with_context(|| format!("reading {}", file.display()))
            };
            file.as_ref().map(text).transpose()
        };
        Ok(api::DestinationRequest {
            format: self.format.clone(),
            url: read(&self.url_file)?.or(self.url.clone()),
            key: read(&self.key_file)?,
            authorization: read(&self.authorization_file)?,
            ca_pem: read(&self.destination_ca_file)?,
            dashboard_url: self.dashboard_url.clone(),
            fleets: krakend_settings::parse_list(&self.fleet),
            labels: collect_labels(&self.label)?,
            grouping: self.grouping.as_deref().map(str::to_lowercase),
            severity: serde_json::from_value(json!(
                self.severity.as_ref().map(|it| it.to_lowercase())
            ))?,
        })
    }
}

fn format_stored(stored: &api::StoredDestination) -> String {
    let api::Destination {
        name,
        format,
        origin,
        ..
    } = &stored.destination;
    let key = stored
        .signing_key
        .as_ref()
        .map(|it| format!("\nits requests are signed with {it}"));
    format!(
        "{name} is notified at {origin} as {format}; try it with `notifications test {name}`{}",
        key.unwrap_or_default()
    )
}

fn format_list(list: &api::DestinationList) -> String {
    if list.destinations.is_empty() {
        return "no destinations: add one with `notifications add NAME --url URL`".into();
    }
    let mut table = table(&[
        "name",
        "format",
        "to",
        "fleets",
        "labels",
        "from",
        "grouping",
        "pending",
        "last delivery",
        "error",
    ]);
    for it in &list.destinations {
        let error = it.last_error.as_ref().zip(it.failing_since.as_ref());
        table.add_row([
            it.name.clone(),
            it.format.clone(),
            it.origin.clone(),
            if it.fleets.is_empty() {
                "all".into()
            } else {
                it.fleets.join(",")
            },
            or_dash(format_labels(&it.labels)),
            variant_name(it.severity),
            or_dash(it.grouping.as_ref()),
            it.pending.to_string(),
            or_dash(it.last_delivery_at.as_ref()),
            or_dash(error.map(|(error, since)| format!("{error}, since {since}"))),
        ]);
    }
    table.to_string()
}
