//! `revocations`: rejects tokens before they expire.

use anyhow::Context as _;
use krakend_api as api;

use super::{ChangeArgs, ListArgs};
use crate::{
    client::ApiClient,
    hint::fleet_flag,
    item::{ItemNotFoundError, format_fields},
    output::OutputFormat,
    tables::{or_dash, table},
};

#[derive(clap::Subcommand)]
pub enum RevocationsCommand {
    /// List the revocations, newest first
    List(ListArgs),
    /// Show a revocation, also one that has ended
    Show {
        #[command(flatten)]
        tokens: ClaimArgs,
        /// Fleet to use
        #[arg(long, default_value = "default")]
        fleet: String,
    },
    /// Reject the tokens whose claim has a value, and close their WebSockets and streams
    Add {
        #[command(flatten)]
        tokens: ClaimArgs,
        /// How long to reject them, which should be at least their lifetime [default: until removed]
        #[arg(long, value_name = "TIME", value_parser = super::parse_ttl)]
        ttl: Option<u64>,
        #[command(flatten)]
        change: ChangeArgs,
    },
    /// Accept such tokens again
    Remove {
        #[command(flatten)]
        tokens: ClaimArgs,
        #[command(flatten)]
        change: ChangeArgs,
    },
}

#[derive(clap::Args)]
pub struct ClaimArgs {
    /// Name of the claim, such as jti or sub, or its path, such as org.id
    claim: String,
    /// Value of the claim; write -- before one that begins with a hyphen
    value: String,
}

async fn fetch(client: &ApiClient, list: &ListArgs) -> anyhow::Result<Vec<api::Revocation>> {
    list.fetch(client, "/revocations", |it: api::RevocationList| {
        (it.revocations, it.next_cursor)
    })
    .await
}

async fn find(
    client: &ApiClient,
    tokens: &ClaimArgs,
    fleet: String,
) -> anyhow::Result<api::Revocation> {
    let claim = tokens.claim.trim();
    let value = tokens.value.trim();
    let list = ListArgs {
        fleet,
        search: Some(value.into()),
        all: true,
    };
    let mut revocations = fetch(client, &list).await?.into_iter();
    let found =
        revocations.find(|revocation| revocation.claim == claim && revocation.value == value);
    found.ok_or_else(|| {
        let list_command = format!("revocations list --all --fleet {}", list.fleet);
        ItemNotFoundError::new("revocation of", format!("{claim} {value:?}"), list_command).into()
    })
}

impl RevocationsCommand {
    pub fn changed_fleet(&self) -> Option<&str> {
        match self {
            Self::List(_) | Self::Show { .. } => None,
            Self::Add { change, .. } | Self::Remove { change, .. } => Some(&change.fleet),
        }
    }

    pub async fn run(self, client: &ApiClient, output: OutputFormat) -> anyhow::Result<()> {
        match self {
            Self::List(list) => {
                let revocations = fetch(client, &list).await?;
                output.print(
                    &api::RevocationList {
                        revocations,
                        next_cursor: None,
                    },
                    |it| format_list(it, &list.fleet),
                )
            }
            Self::Show { tokens, fleet } => {
                output.print(&find(client, &tokens, fleet).await?, format_fields)
            }
            Self::Add {
                tokens,
                ttl,
                change,
            } => {
                let request = api::RevocationRequest {
                    claim: tokens.claim,
                    value: tokens.value,
                    ttl_s: ttl,
                };
                let added: api::NewRevocation =
                    change.post(client, "/revocations", &request).await?;
                let api::Revocation {
                    claim,
                    value,
                    expires_at,
                    ..
                } = &added.revocation;
                let until = expires_at.as_deref().unwrap_or("the revocation is removed");
                let text = format!(
                    "fleet {} rejects tokens whose {claim} is {value:?} until {until}",
                    change.fleet
                );
                change
                    .finish((client, output), &added, added.revision, text)
                    .await
            }
            Self::Remove { tokens, change } => {
                let (claim, value, fleet) =
                    (tokens.claim.trim(), tokens.value.trim(), &change.fleet);
                let list = ListArgs {
                    fleet: fleet.clone(),
                    search: Some(value.into()),
                    all: false,
                };
                let found = fetch(client, &list)
                    .await?
                    .into_iter()
                    .find(|it| it.claim == claim && it.value == value);
                let found = found.with_context(|| format!("fleet {fleet} has no revocation of {claim} {value:?}: `revocations list` shows them"))?;
                let removed = change
                    .delete(client, &format!("/revocations/{}", found.id))
                    .await?;
                let text = format!("fleet {fleet} accepts tokens whose {claim} is {value:?} again");
                change
                    .finish((client, output), &removed, removed.revision, text)
                    .await
            }
        }
    }
}

fn format_list(list: &api::RevocationList, fleet: &str) -> String {
    if list.revocations.is_empty() {
        return format!(
            "no such revocations in fleet {fleet}: add one with `revocations add CLAIM VALUE{}`",
            fleet_flag(fleet)
        );
    }
    let mut table = table(&["claim", "value", "status", "expires", "added", "by"]);
    for it in &list.revocations {
        let status = match (it.active, it.recovered) {
            (true, true) => "active (recovered)",
            (true, false) => "active",
            (false, _) => "ended",
        };
        let expires = or_dash(it.expires_at.as_ref());
        table.add_row(
            [
                &it.claim,
                &it.value,
                status,
                &expires,
                &it.created_at,
                &it.created_by,
            ]
            .map(str::to_owned),
        );
    }
    table.to_string()
}
