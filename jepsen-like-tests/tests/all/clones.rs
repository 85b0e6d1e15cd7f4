//! Tests that two processes with the same node identity are distinguished from a node that has only moved.

use anyhow::{Context, Result, ensure};
use jepsen_like_tests::wait::{PollResult, until};
use serde_json::json;

use crate::group::{ManagerGroup, TIMEOUT};
use crate::operator::cli_stdout;
use crate::pool::NodePool;

/// A running node's data directory is copied to a second node, so both have the same id, store, keys and machine.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_cloned_node_is_named_with_both_addresses_by_alarm_api_and_command_line() -> Result<()> {
    let group = ManagerGroup::start(1).await?;
    let localhost = |_| std::net::Ipv4Addr::LOCALHOST;
    let mut pool = NodePool::start_on(&group, 2, localhost, |_| String::new(), 1).await?;
    pool.wait_until_joined(TIMEOUT).await?;
    let id = pool.id(0).to_owned();
    let path = format!("/v1/nodes/{id}");
    let alone = group.get(0, &path).await?;
    ensure!(alone["duplicate_since"].is_null(), "{alone}");
    ensure!(alone["duplicate_addresses"] == json!([]), "{alone}");
    pool.clone_data(0, 1)?;
    pool.restart(1).await?;
    let duplicate = until("the node tells of its twin", TIMEOUT, || async {
        let node = group.get(0, &path).await?;
        // Wait for the gateway addresses, which come from the sessions. Gossip may detect the duplicate first, but knows only the
        // gossip addresses.
        let output = node["duplicate_addresses"].to_string();
        let both = (0..2).all(|index| output.contains(&pool.public(index).to_string()));
        Ok(if node["duplicate_since"].is_string() && both {
            PollResult::Ready(node)
        } else {
            PollResult::Pending(node.to_string())
        })
    });
    let addresses = duplicate.await?["duplicate_addresses"].clone();
    let output = cli_stdout(&group, &["nodes", "show", &id])?;
    let status = group.status(0).await?;
    let alarms = status["alarms"].as_array().context("alarms")?;
    let alarm = alarms.iter().find(|it| it["kind"] == "duplicate-id");
    let alarm = alarm.context("an alarm")?["message"].to_string();
    for index in 0..2 {
        let address = pool.public(index).to_string();
        for text in [&addresses.to_string(), &output, &alarm] {
            ensure!(text.contains(&address), "{address} is not in {text}");
        }
    }
    let listed = cli_stdout(&group, &["nodes"])?;
    ensure!(listed.contains("duplicate id"), "{listed}");
    Ok(())
}

/// The same machine at a new address causes an event with both addresses, and no alarm.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_moved_node_is_reported_with_both_addresses_and_is_no_duplicate() -> Result<()> {
    let group = ManagerGroup::start(1).await?;
    let mut pool = NodePool::start(&group, 1).await?;
    pool.wait_until_joined(TIMEOUT).await?;
    let before = pool.public(0).to_string();
    pool.terminate(0).await?;
    pool.move_to(0, std::net::Ipv4Addr::new(127, 0, 0, 2))?;
    pool.restart(0).await?;
    let after = pool.public(0).to_string();
    let path = format!("/v1/nodes/{}", pool.id(0));
    let node = until("the move is shown", TIMEOUT, || async {
        let node = group.get(0, &path).await?;
        Ok(if node["moved"].is_object() {
            PollResult::Ready(node)
        } else {
            PollResult::Pending(node.to_string())
        })
    });
    let node = node.await?;
    ensure!(node["gateway_address"] == after.as_str(), "{node}");
    ensure!(
        node["moved"]["gateway_address"] == before.as_str(),
        "{node}"
    );
    ensure!(node["moved"]["returns"] == 0, "{node}");
    let list = group.get(0, "/v1/events?history=true&limit=200").await?;
    let events = list["events"].as_array().context("events")?;
    let moved: Vec<_> = events
        .iter()
        .filter(|it| it["kind"] == "node_moved")
        .collect();
    ensure!(moved.len() == 1, "{list}");
    let message = moved[0]["message"].to_string();
    ensure!(
        message.contains(&before) && message.contains(&after),
        "{before} and {after} in {message}"
    );
    let output = cli_stdout(&group, &["nodes", "show", pool.id(0)])?;
    ensure!(
        output.contains("Moved") && output.contains(&before),
        "{output}"
    );
    let log = std::fs::read_to_string(group.managers[0].log_path())?;
    ensure!(log.contains(" moved: it serves at "), "the log says it");
    let status = group.status(0).await?;
    let alarms = status["alarms"].as_array().context("alarms")?;
    ensure!(
        !alarms.iter().any(|it| it["kind"] == "duplicate-id"),
        "{status}"
    );
    Ok(())
}

/// Simulates a machine created from the image of a machine that is still running. The copy gets its own node id, and the original
/// is unaffected.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_directory_copied_to_another_machine_becomes_a_node_of_its_own() -> Result<()> {
    let group = ManagerGroup::start(1).await?;
    let localhost = |_| std::net::Ipv4Addr::LOCALHOST;
    let mut pool = NodePool::start_on(&group, 2, localhost, |_| String::new(), 0).await?;
    pool.set_machine_id(0, "11111111111111111111111111111111");
    pool.set_machine_id(1, "22222222222222222222222222222222");
    pool.join(0).await?;
    pool.wait_until_joined(TIMEOUT).await?;
    pool.clone_data(0, 1)?;
    pool.restart(1).await?;
    let original = pool.id(0).to_owned();
    let new_id = until("the copy has an id of its own", TIMEOUT, || async {
        let status = pool.status(1).await?;
        Ok(match status["node_id"].as_str() {
            Some(id) if id != original => PollResult::Ready(id.to_owned()),
            _ => PollResult::Pending(status.to_string()),
        })
    });
    let new_id = new_id.await?;
    until("both are members", TIMEOUT, || async {
        let list = group.get(0, "/v1/nodes").await?;
        let nodes = list["nodes"].as_array().context("nodes")?;
        let active = |id: &str| {
            let mut found = nodes.iter().filter(|it| it["id"] == id);
            found.any(|it| it["state"] == "active")
        };
        Ok(PollResult::ready_if(
            active(&original) && active(&new_id),
            &list,
        ))
    })
    .await?;
    ensure!(pool.status(0).await?["node_id"] == original.as_str());
    Ok(())
}
