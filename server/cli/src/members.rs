//! `managers …`: changes the group's membership. Also has the fleet lookups that other commands share.

use anyhow::bail;
use clap::Subcommand;
use krakend_api as api;
use krakend_settings::parse_duration;

use super::{
    OutputFormat,
    client::{ApiClient, ApiRequest},
    commands::{delete, percent_encode, print},
    hint::hint,
    tables,
    watch::WatchArgs,
};

#[derive(Subcommand)]
pub enum ManagersCommand {
    /// List managers with their roles and lag; the same as `managers` alone
    List(WatchArgs),
    /// Invite a new manager: prints what to put on its machine
    Add {
        /// How long the invitation is valid, for example 1h
        #[arg(long, value_name = "TIME", default_value = "1h", value_parser = parse_duration)]
        ttl: u64,
    },
    /// Remove a manager from the group, by name or id
    Remove {
        /// Name or id
        manager: String,
    },
    /// Promote a new manager to voter without waiting for it to be stable
    Promote {
        /// Name or id
        manager: String,
    },
    /// Make another manager the leader
    TransferLeadership {
        /// Name or id [default: the most up-to-date one]
        manager: Option<String>,
    },
}

/// Runs a `managers` subcommand.
pub async fn run_managers(
    client: &ApiClient,
    command: ManagersCommand,
    output: OutputFormat,
) -> anyhow::Result<()> {
    match command {
        ManagersCommand::List(watch) => {
            let path = "/v1/managers";
            watch
                .show_path(client, path, output, tables::managers)
                .await
        }
        ManagersCommand::Add { ttl } => {
            let body = serde_json::json!({ "ttl_s": ttl });
            let response = client
                .request(ApiRequest::post("/v1/managers", &body))
                .await?;
            let response: api::ManagerInvitation = serde_json::from_slice(&response)?;
            print(&response, output, format_invitation)
        }
        ManagersCommand::Remove { manager } => {
            delete(
                client,
                &format!("/v1/managers/{}", percent_encode(&manager)),
            )
            .await?;
            let text =
                format!("removed {manager} from the group; stop it and delete its data directory");
            output.print_confirmation("remove-manager", &manager, &text)
        }
        ManagersCommand::Promote { manager } => {
            let path = format!("/v1/managers/{}/promote", percent_encode(&manager));
            client
                .request(ApiRequest::post(path, &serde_json::json!({})))
                .await?;
            output.print_confirmation(
                "promote-manager",
                &manager,
                &format!("{manager} has a vote"),
            )
        }
        ManagersCommand::TransferLeadership { manager } => {
            let body = serde_json::json!({ "to": manager });
            let transfer = client
                .request(ApiRequest::post("/v1/leadership", &body))
                .await?;
            let transfer: api::LeadershipTransfer = serde_json::from_slice(&transfer)?;
            print(&transfer, output, |transfer| {
                format!("{} leads", transfer.leader_name)
            })
        }
    }
}

/// The query parameter for reading a manager's local state, which works without a leader.
pub const STALE_READ: &str = "&consistency=stale";

/// Fetches all pages of fleets. `extra_query` is appended to the query string, so it must begin with `&`.
pub async fn all_fleets(client: &ApiClient, extra_query: &str) -> anyhow::Result<api::FleetList> {
    let mut all = api::FleetList {
        fleets: Vec::new(),
        next_cursor: None,
    };
    loop {
        let cursor = all.next_cursor.take();
        let cursor = cursor.map_or(String::new(), |it| {
            format!("&cursor={}", percent_encode(&it))
        });
        let path = format!("/v1/fleets?limit=1000{extra_query}{cursor}");
        let page: api::FleetList = client.get(&path).await?;
        all.fleets.extend(page.fleets);
        all.next_cursor = page.next_cursor;
        if all.next_cursor.is_none() {
            return Ok(all);
        }
    }
}

/// Fetches a fleet by name.
pub async fn find_fleet(client: &ApiClient, name: &str) -> anyhow::Result<api::Fleet> {
    let all = all_fleets(client, "").await?;
    ensure_fleet_listed(&all, name)?;
    let found = all.fleets.into_iter().find(|it| it.name == name);
    Ok(found.unwrap_or_default())
}

/// Rejects an unknown fleet name, because an empty result would suggest that the fleet exists.
pub async fn ensure_fleet_exists(client: &ApiClient, fleet: &str) -> anyhow::Result<()> {
    ensure_fleet_listed(&all_fleets(client, STALE_READ).await?, fleet)
}

pub fn ensure_fleet_listed(list: &api::FleetList, fleet: &str) -> anyhow::Result<()> {
    let names: Vec<_> = list.fleets.iter().map(|it| it.name.as_str()).collect();
    if names.contains(&fleet) {
        Ok(())
    } else {
        bail!("there is no fleet {fleet}{}", hint(fleet, names))
    }
}

fn format_invitation(invitation: &api::ManagerInvitation) -> String {
    format!(
        "On the new manager's machine, until {}:\n\n  /etc/krakend/manager-join-token (mode 0600)\n    {}\n\n  /etc/krakend/cluster-manager.yml\n    advertise: <its name or address>\n    join: [{}]\n\nThen start krakend-cluster-manager there. It joins as a learner and becomes a voter once it has been stable for ten seconds.",
        invitation.expires_at,
        invitation.token,
        invitation.join.join(", ")
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    fn page(name: &str, next: Option<&str>) -> String {
        let fleet = api::Fleet {
            name: name.into(),
            ..api::Fleet::default()
        };
        let page = api::FleetList {
            fleets: vec![fleet],
            next_cursor: next.map(Into::into),
        };
        serde_json::to_string(&page).expect("JSON")
    }

    #[tokio::test]
    async fn fleets_are_read_to_the_last_page() {
        let pages = [page("a", Some("a")), page("b", None)];
        let (client, requests) =
            crate::test_support::mock_manager(pages.map(|it| ("200 OK", it)).into()).await;
        let all = all_fleets(&client, "").await;
        let all = all.expect("read").fleets.into_iter().map(|it| it.name);
        assert_eq!(all.collect::<Vec<_>>(), ["a", "b"]);
        assert_eq!(
            requests.try_iter().collect::<Vec<_>>(),
            [
                "GET /v1/fleets?limit=1000 HTTP/1.1",
                "GET /v1/fleets?limit=1000&cursor=a HTTP/1.1"
            ]
        );
    }
}
