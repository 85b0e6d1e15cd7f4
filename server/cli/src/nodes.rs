//! `nodes …`: commands for individual nodes, addressed by name or id.

mod details;
mod labels;
pub mod list;
mod probe;
mod remove;

use std::time::Duration;

use clap::Subcommand;
use krakend_api as api;

use super::{
    api_path::node_path,
    client::{ApiClient, ApiRequest},
    item::format_fields,
    logs,
    node_lookup::{FoundNode, fetch_pages, find, resolve},
    output::OutputFormat,
    rollout::{self, StartRolloutArgs, WaitArgs},
    watch::WatchArgs,
};
use details::format_node;
pub use list::NodeListArgs;
use remove::RemoveNodesArgs;

/// The response to a restart arrives only once the new gateway is healthy.
const RESTART_TIMEOUT: Duration = Duration::from_secs(60);

#[derive(Subcommand)]
pub enum NodesCommand {
    /// List nodes with their state, version and request rate; the same as `nodes` without a subcommand
    List(NodeListArgs),
    /// Show the details of a node
    Show {
        /// Node name, id or id prefix
        node: String,
        #[command(flatten)]
        watch: WatchArgs,
    },
    /// Take a node out of traffic; it finishes open requests and keeps its seat
    ///
    /// The node's health path returns 503 and its agent check returns `drain`, so load balancers send new requests elsewhere.
    /// Requests that still arrive are served. The node stays drained until `undrain`, even across restarts of the node and the
    /// managers.
    Drain {
        /// Node names, ids or id prefixes
        #[arg(required = true, value_name = "NODE")]
        nodes: Vec<String>,
    },
    /// Put a drained node back into traffic
    Undrain {
        /// Node names, ids or id prefixes
        #[arg(required = true, value_name = "NODE")]
        nodes: Vec<String>,
    },
    /// Restart the gateway of a node, or of all nodes in a fleet, without losing a request
    ///
    /// For one node, returns once the new gateway is serving. For a fleet, starts a rollout that follows the fleet's policy, or
    /// restarts one node at a time if there is no policy.
    Restart {
        /// Node name, id or id prefix
        #[arg(required_unless_present = "fleet", conflicts_with_all = ["fleet", "wait", "timeout", "now", "reason", "PolicyFlags"])]
        node: Option<String>,
        /// Restart all nodes of this fleet
        #[arg(long)]
        fleet: Option<String>,
        #[command(flatten)]
        wait: WaitArgs,
        #[command(flatten)]
        start: Box<StartRolloutArgs>,
    },
    /// Remove nodes and free their seats; a node that is still running rejoins if a seat is free
    Remove(RemoveNodesArgs),
    /// Wait until a node is ready, by asking the node instead of the managers
    ///
    /// Exits with 0 when it is ready, 3 if it is not and refuses its version, and 4 on timeout.
    Probe(probe::ProbeArgs),
    /// Show recent log lines of a node and its gateway
    Log {
        /// Node name, id or id prefix
        node: String,
        #[command(flatten)]
        lines: logs::LogArgs,
    },
}

impl NodesCommand {
    pub async fn run(self, client: &ApiClient, output: OutputFormat) -> anyhow::Result<()> {
        match self {
            Self::Probe(probe) => probe.run(output).await,
            Self::List(list) => list.run(client, output).await,
            Self::Show { node, watch } => {
                watch
                    .show(output, || async {
                        match resolve(&fetch_pages(client, "").await?, &node)? {
                            FoundNode::Registered(node) => output.render(&*node, format_node),
                            FoundNode::Seatless(node) => output.render(&node, format_seatless),
                        }
                    })
                    .await
            }
            Self::Drain { nodes } => {
                let result = "takes no new traffic, and keeps its seat";
                post_action(client, &nodes, "drain", result, output).await
            }
            Self::Undrain { nodes } => {
                post_action(client, &nodes, "undrain", "takes traffic again", output).await
            }
            Self::Restart {
                node: Some(node), ..
            } => restart(client, &node, output).await,
            Self::Restart {
                fleet, wait, start, ..
            } => {
                let fleet = fleet.unwrap_or_default();
                rollout::start_without_version(client, &fleet, None, &start, wait, output).await
            }
            Self::Remove(remove) => remove.run(client, output).await,
            Self::Log { node, lines } => lines.show_node_log(client, &node, output).await,
        }
    }
}

fn format_seatless(node: &api::SeatlessNode) -> String {
    format!(
        "{}\n\nIt has no seat: it follows completed versions, and sends no statistics. See `license show`.",
        format_fields(node)
    )
}

async fn restart(client: &ApiClient, node: &str, output: OutputFormat) -> anyhow::Result<()> {
    let node = find(client, node).await?;
    let request = ApiRequest {
        timeout: RESTART_TIMEOUT,
        ..ApiRequest::post(node_path(&node, "/restart"), &serde_json::json!({}))
    };
    let response: api::NodeRestart = serde_json::from_slice(&client.request(request).await?)?;
    output.print(&response, |response| {
        let duration = response.took_ms.map(|ms| format!(" within {ms} ms"));
        let duration = duration.unwrap_or_default();
        format!("restarted the gateway of {}{duration}", node.name)
    })
}

/// Applies `action` to each node, and prints one confirmation for each. All names are resolved first, so a typo changes nothing.
async fn post_action(
    client: &ApiClient,
    names: &[String],
    action: &str,
    result: &str,
    output: OutputFormat,
) -> anyhow::Result<()> {
    let mut nodes = Vec::new();
    for name in names {
        nodes.push(find(client, name).await?);
    }
    for node in nodes {
        let path = node_path(&node, &format!("/{action}"));
        client
            .request(ApiRequest::post(path, &serde_json::json!({})))
            .await?;
        let text = format!("{} {result}", node.name);
        output.print_confirmation(&format!("{action}-node"), &node.name, &text)?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::{list::table, *};
    use crate::node_lookup::resolve_registered;
    use crate::nodes::details::removal_message;
    use crate::test_support::node;

    fn resolved_id(name_or_id: &str) -> Result<String, String> {
        let nodes = vec![
            node("3f20a44d-3d93-4bc9-829b-b76b22055142", "edge-1", "active"),
            node("aaaaaaaa-3d93-4bc9-829b-b76b22055142", "edge-2", "active"),
            node("bbbbbbbb-3d93-4bc9-829b-b76b22055142", "edge-2", "removed"),
            node("cccccccc-3d93-4bc9-829b-b76b22055142", "twin", "active"),
            node("dddddddd-3d93-4bc9-829b-b76b22055142", "twin", "active"),
            node("eeeeeeee-3d93-4bc9-829b-b76b22055142", "new", "active"),
            node("ffffffff-3d93-4bc9-829b-b76b22055142", "new", "unreachable"),
            node("00000000-3d93-4bc9-829b-b76b22055142", "new", "down"),
            node("11111111-3d93-4bc9-829b-b76b22055142", "old", "down"),
            node("22222222-3d93-4bc9-829b-b76b22055142", "old", "removed"),
        ];
        let list = api::NodeList {
            nodes,
            ..api::NodeList::default()
        };
        let found = resolve_registered(&list, name_or_id).map_err(|error| error.to_string())?;
        Ok(found.id[..8].to_owned())
    }

    #[test]
    fn a_node_is_found_by_name_by_id_and_by_the_beginning_of_its_id() {
        assert_eq!(resolved_id("edge-1").as_deref(), Ok("3f20a44d"));
        let id = "krakend_3f20a44d-3d93-4bc9-829b-b76b22055142";
        assert_eq!(resolved_id(id).as_deref(), Ok("3f20a44d"));
        assert_eq!(resolved_id("3f20").as_deref(), Ok("3f20a44d"));
        for (name, living) in [
            ("edge-2", "aaaaaaaa"),
            ("new", "eeeeeeee"),
            ("old", "11111111"),
        ] {
            assert_eq!(
                resolved_id(name).as_deref(),
                Ok(living),
                "{name}: the living one"
            );
        }
    }

    #[test]
    fn removing_a_running_node_warns_that_it_will_rejoin() {
        let id = "dddddddd-3d93-4bc9-829b-b76b22055142";
        let running = removal_message(&node(id, "edge-1", "active"));
        assert!(running.contains("`krakend-node leave`"), "{running}");
        let dead = removal_message(&node(id, "edge-1", "down"));
        assert_eq!(dead, "removed edge-1; its seat is free");
    }

    #[test]
    fn an_id_that_two_machines_use_is_named_in_the_list_and_shown_with_both_addresses() {
        let mut one = node("dddddddd-3d93-4bc9-829b-b76b22055142", "edge-1", "active");
        let alone = format_node(&one);
        assert!(!alone.contains("Duplicate"), "{alone}");
        one.duplicate_since = Some("2026-02-13T18:18:23Z".into());
        one.duplicate_addresses = vec!["10.0.0.1:8080".into(), "10.0.0.2:8080".into()];
        let details = format_node(&one);
        for part in ["2026-02-13T18:18:23Z", "10.0.0.1:8080 and at 10.0.0.2:8080"] {
            assert!(details.contains(part), "{details}");
        }
        let list = api::NodeList {
            nodes: vec![one],
            ..api::NodeList::default()
        };
        assert!(table(&list).contains("duplicate id"));
    }

    #[test]
    fn a_node_that_moved_is_shown_with_where_it_was() {
        let mut one = node("dddddddd-3d93-4bc9-829b-b76b22055142", "edge-1", "active");
        assert!(!format_node(&one).contains("Moved"));
        one.moved = Some(api::NodeMove {
            at: "2026-02-13T18:18:23Z".into(),
            gateway_address: "10.0.0.1:8080".into(),
            gossip_address: "10.0.0.1:7000".into(),
            returns: 0,
        });
        assert!(format_node(&one).contains("here at 2026-02-13T18:18:23Z, from 10.0.0.1:8080"));
    }

    #[test]
    fn a_typo_gets_a_suggestion_and_an_ambiguous_name_lists_the_ids() {
        let error = resolved_id("egde-1").expect_err("no such node");
        assert_eq!(error, "there is no node egde-1; did you mean edge-1?");
        let error = resolved_id("twin").expect_err("two of them");
        for id in ["cccccccc", "dddddddd"] {
            let line = error.lines().find(|line| line.contains(id));
            let line = line.unwrap_or_else(|| panic!("{id}: {error}"));
            assert!(line.ends_with("  active  a"), "state and address: {line}");
        }
    }

    #[test]
    fn a_node_without_a_seat_is_listed_and_shown_instead_of_its_old_record() {
        let seatless = |id: &str, name: &str| api::SeatlessNode {
            id: id.into(),
            name: name.into(),
            fleet: "default".into(),
            applied_version: Some(7),
            refusal: None,
            silent: false,
        };
        let list = api::NodeList {
            nodes: vec![node("aaaa", "back", "removed")],
            seatless: vec![seatless("aaaa", "back"), seatless("bbbb", "new")],
            ..api::NodeList::default()
        };
        let text = table(&list);
        assert_eq!(text.matches("no seat").count(), 2, "{text}");
        assert!(!text.contains("removed"), "{text}");
        for name in ["back", "new", "krakend_bbbb"] {
            assert!(matches!(resolve(&list, name), Ok(FoundNode::Seatless(_))));
        }
        let error = resolve_registered(&list, "new").expect_err("no record");
        assert!(error.to_string().starts_with("new has no seat"), "{error}");
    }
}
