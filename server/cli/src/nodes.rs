//! `nodes …`: single nodes by name or id.

mod labels;
pub mod list;
mod remove;
mod shown;

use std::time::Duration;

use anyhow::bail;
use clap::Subcommand;
use krakend_api as api;

use super::{
    Output,
    client::{ApiClient, Ask},
    commands::encode,
    hint::hint,
    logs,
    rollout::{self, Start, Wait},
    tables::word,
    watch::Watch,
};
pub use list::List;
use remove::Remove;
use shown::shown;

const PAGE: usize = 1_000;
/// The new gateway has to become healthy first.
const RESTART_WITHIN: Duration = Duration::from_secs(60);

#[derive(Subcommand)]
pub enum Nodes {
    /// Nodes with state, version and rate; the same as `nodes` alone
    List(List),
    /// Everything about one node
    Show {
        /// Name, id, or the first digits of the id
        node: String,
        #[command(flatten)]
        watch: Watch,
    },
    /// Take a node out of traffic; it finishes open requests and keeps its seat
    ///
    /// Its health path answers 503 and its agent check `drain`, so balancers send new requests elsewhere. What comes all the
    /// same is served. It lasts until `undrain`, also over restarts of node and managers.
    Drain {
        /// Name, id, or the first digits of the id
        node: String,
    },
    /// Put a drained node back into traffic
    Undrain {
        /// Name, id, or the first digits of the id
        node: String,
    },
    /// Restart the gateway of a node, or those of a fleet, without losing a request
    ///
    /// For one node it returns when the gateway serves. For a fleet it starts a rollout, which goes as the fleet's policy says,
    /// or else node after node.
    Restart {
        /// Name, id, or the first digits of the id
        #[arg(required_unless_present = "fleet", conflicts_with_all = ["fleet", "wait", "timeout", "now", "reason", "PolicyFlags"])]
        node: Option<String>,
        /// Restart all nodes of this fleet
        #[arg(long)]
        fleet: Option<String>,
        #[command(flatten)]
        wait: Wait,
        #[command(flatten)]
        start: Box<Start>,
    },
    /// Remove nodes and free their seats; a node that is still running rejoins if a seat is free
    Remove(Remove),
    /// Show recent log lines of a node and its gateway
    Log {
        /// Name, id, or the first digits of the id
        node: String,
        #[command(flatten)]
        lines: logs::Lines,
    },
}

impl Nodes {
    pub async fn run(self, client: &ApiClient, output: Output) -> anyhow::Result<()> {
        match self {
            Self::List(list) => list.run(client, output).await,
            Self::Show { node, watch } => {
                watch
                    .show(output, || async {
                        let node = find(client, &node).await?;
                        output.text(&node, shown)
                    })
                    .await
            }
            Self::Drain { node } => {
                let node = post(client, &node, "drain").await?;
                let text = format!("{} takes no new traffic, and keeps its seat", node.name);
                output.done("drain-node", &node.name, &text)
            }
            Self::Undrain { node } => {
                let node = post(client, &node, "undrain").await?;
                let text = format!("{} takes traffic again", node.name);
                output.done("undrain-node", &node.name, &text)
            }
            Self::Restart {
                node: Some(node), ..
            } => restart(client, &node, output).await,
            Self::Restart {
                fleet, wait, start, ..
            } => {
                let fleet = fleet.unwrap_or_default();
                rollout::begin(client, (&fleet, None), (&start, wait), output).await
            }
            Self::Remove(remove) => remove.run(client, output).await,
            Self::Log { node, lines } => lines.of_node(client, &node, output).await,
        }
    }
}

async fn restart(client: &ApiClient, node: &str, output: Output) -> anyhow::Result<()> {
    let node = find(client, node).await?;
    let ask = Ask {
        within: RESTART_WITHIN,
        ..Ask::post(path(&node, "/restart"), &serde_json::json!({}))
    };
    let done: api::NodeRestart = serde_json::from_slice(&client.ask(ask).await?)?;
    output.print(&done, |done| {
        let within = done.took_ms.map(|ms| format!(" within {ms} ms"));
        let within = within.unwrap_or_default();
        format!("restarted the gateway of {}{within}", node.name)
    })
}

/// All nodes, page by page.
pub async fn all(client: &ApiClient) -> anyhow::Result<Vec<api::Node>> {
    pages(client, "").await
}

/// The same from a manager that has no leader, as it is there.
pub async fn all_stale(client: &ApiClient) -> anyhow::Result<Vec<api::Node>> {
    pages(client, "&consistency=stale").await
}

async fn pages(client: &ApiClient, asked: &str) -> anyhow::Result<Vec<api::Node>> {
    let mut nodes = Vec::new();
    let mut cursor = String::new();
    loop {
        let page: api::NodeList = client
            .get(&format!("/v1/nodes?limit={PAGE}{asked}{cursor}"))
            .await?;
        nodes.extend(page.nodes);
        match page.next_cursor {
            Some(next) => cursor = format!("&cursor={}", encode(&next)),
            None => return Ok(nodes),
        }
    }
}

/// By name, by id, or by the beginning of an id.
pub async fn find(client: &ApiClient, wanted: &str) -> anyhow::Result<api::Node> {
    pick(all(client).await?, wanted)
}

fn pick(mut nodes: Vec<api::Node>, wanted: &str) -> anyhow::Result<api::Node> {
    let bare = wanted.strip_prefix("krakend_").unwrap_or(wanted);
    let is = |node: &api::Node| node.id == bare || node.name == wanted;
    let begins = |node: &api::Node| bare.len() >= 4 && node.id.starts_with(bare);
    let mut found: Vec<_> = (0..nodes.len()).filter(|at| is(&nodes[*at])).collect();
    if found.is_empty() {
        found = (0..nodes.len()).filter(|at| begins(&nodes[*at])).collect();
    }
    // A machine that was set up anew has a new id under its old name: the one that lives is meant.
    let life = |at: &usize| match nodes[*at].state {
        api::NodeState::Active => 0,
        api::NodeState::Unreachable => 1,
        api::NodeState::Down => 2,
        api::NodeState::Removed => 3,
    };
    let most_alive = found.iter().map(life).min();
    found.retain(|at| Some(life(at)) == most_alive);
    match found.as_slice() {
        [one] => Ok(nodes.swap_remove(*one)),
        [] => {
            let names: Vec<_> = nodes.iter().map(|node| node.name.as_str()).collect();
            bail!("there is no node {wanted}{}", hint(wanted, names))
        }
        several => {
            let told = several.iter().map(|at| {
                let node = &nodes[*at];
                let (id, state) = (&node.id, word(node.state));
                format!("\n  krakend_{id}  {state}  {}", node.gateway_address)
            });
            bail!(
                "several nodes match {wanted}; use an id:{}",
                told.collect::<String>()
            )
        }
    }
}

async fn post(client: &ApiClient, node: &str, what: &str) -> anyhow::Result<api::Node> {
    let node = find(client, node).await?;
    let ask = Ask::post(path(&node, &format!("/{what}")), &serde_json::json!({}));
    client.ask(ask).await?;
    Ok(node)
}

pub fn path(node: &api::Node, rest: &str) -> String {
    format!("/v1/nodes/{}{rest}", node.id)
}

pub fn log_lines(lines: &[api::NodeLogLine]) -> String {
    let lines = lines.iter().map(|line| {
        format!(
            "{} {:<5} {} {}",
            line.time, line.level, line.source, line.message
        )
    });
    lines.collect::<Vec<_>>().join("\n")
}

#[cfg(test)]
mod tests {
    use super::{list::table, *};
    use crate::made::node;
    use crate::nodes::shown::removed;

    fn picked(wanted: &str) -> Result<String, String> {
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
        let found = pick(nodes, wanted).map_err(|error| error.to_string())?;
        Ok(found.id[..8].to_owned())
    }

    #[test]
    fn a_node_is_found_by_name_by_id_and_by_the_beginning_of_its_id() {
        assert_eq!(picked("edge-1").as_deref(), Ok("3f20a44d"));
        let id = "krakend_3f20a44d-3d93-4bc9-829b-b76b22055142";
        assert_eq!(picked(id).as_deref(), Ok("3f20a44d"));
        assert_eq!(picked("3f20").as_deref(), Ok("3f20a44d"));
        for (name, living) in [
            ("edge-2", "aaaaaaaa"),
            ("new", "eeeeeeee"),
            ("old", "11111111"),
        ] {
            assert_eq!(
                picked(name).as_deref(),
                Ok(living),
                "{name}: the living one"
            );
        }
    }

    #[test]
    fn whoever_removes_a_node_that_runs_is_told_that_it_comes_back() {
        let id = "dddddddd-3d93-4bc9-829b-b76b22055142";
        let running = removed(&node(id, "edge-1", "active"));
        assert!(running.contains("`krakend-node leave`"), "{running}");
        let dead = removed(&node(id, "edge-1", "down"));
        assert_eq!(dead, "removed edge-1; its seat is free");
    }

    #[test]
    fn an_id_that_two_machines_use_is_named_in_the_list_and_shown_with_both_addresses() {
        let mut one = node("dddddddd-3d93-4bc9-829b-b76b22055142", "edge-1", "active");
        let alone = shown(&one);
        assert!(!alone.contains("Duplicate"), "{alone}");
        one.duplicate_since = Some("2026-02-13T18:18:23Z".into());
        one.duplicate_addresses = vec!["10.0.0.1:8080".into(), "10.0.0.2:8080".into()];
        let shown = shown(&one);
        for part in ["2026-02-13T18:18:23Z", "10.0.0.1:8080 and at 10.0.0.2:8080"] {
            assert!(shown.contains(part), "{shown}");
        }
        let list = api::NodeList {
            nodes: vec![one],
            next_cursor: None,
            former: Vec::new(),
        };
        assert!(table(&list).contains("duplicate id"));
    }

    #[test]
    fn a_node_that_moved_is_shown_with_where_it_was() {
        let mut one = node("dddddddd-3d93-4bc9-829b-b76b22055142", "edge-1", "active");
        assert!(!shown(&one).contains("Moved"));
        one.moved = Some(api::NodeMove {
            at: "2026-02-13T18:18:23Z".into(),
            gateway_address: "10.0.0.1:8080".into(),
            gossip_address: "10.0.0.1:7000".into(),
            returns: 0,
        });
        assert!(shown(&one).contains("here at 2026-02-13T18:18:23Z, from 10.0.0.1:8080"));
    }

    #[test]
    fn a_typing_error_is_answered_with_the_name_and_twins_with_their_ids() {
        let error = picked("egde-1").expect_err("no such node");
        assert_eq!(error, "there is no node egde-1; did you mean edge-1?");
        let error = picked("twin").expect_err("two of them");
        for id in ["cccccccc", "dddddddd"] {
            let line = error.lines().find(|line| line.contains(id));
            let line = line.unwrap_or_else(|| panic!("{id}: {error}"));
            assert!(line.ends_with("  active  a"), "state and address: {line}");
        }
    }
}
