//! Managers whose `advertise` is wrong, and then corrected.

use anyhow::{Result, ensure};
use jepsen_like_tests::http::HttpRequest;
use jepsen_like_tests::wait::{PollResult, until};

use super::cluster::ContainerCluster;
use crate::group::{ManagerGroup, TIMEOUT};

/// Nothing listens at this address of the loopback network.
const UNUSED_ADDRESS: &str = "127.0.0.9";

/// Sets one line of a manager's settings.
fn set_setting(group: &ManagerGroup, index: usize, key: &str, value: &str) -> Result<()> {
    let file = group.managers[index].settings_path();
    let text = std::fs::read_to_string(&file)?;
    let others = text
        .lines()
        .filter(|it| !it.starts_with(&format!("{key}:")));
    let others: String = others.map(|it| format!("{it}\n")).collect();
    Ok(std::fs::write(file, format!("{others}{key}: {value}\n"))?)
}

/// Gives the third manager a host of its own and the first one's port, so that a copied `advertise` leads to the first.
fn share_a_port(group: &ManagerGroup) -> Result<()> {
    let shared = format!("127.0.0.3:{}", group.managers[0].peer_address.port());
    for manager in &group.managers {
        let text = std::fs::read_to_string(manager.settings_path())?;
        let text = text.replace(&group.managers[2].peer_address.to_string(), &shared);
        std::fs::write(manager.settings_path(), text)?;
    }
    let nodes = format!("127.0.0.3:{}", group.managers[2].node_address.port());
    set_setting(group, 2, "listen_nodes", &nodes)
}

async fn restart_with(group: &mut ManagerGroup, index: usize, advertise: &str) -> Result<()> {
    group.kill(index).await?;
    set_setting(group, index, "advertise", advertise)?;
    group.restart(index)
}

async fn wait_until_ready(group: &ManagerGroup, index: usize) -> Result<()> {
    until("it is ready", TIMEOUT, || async {
        let response = HttpRequest::get("/readyz")
            .send(group.http(index), TIMEOUT)
            .await?;
        response.ok().map(|_| PollResult::Ready(()))
    })
    .await
}

async fn wait_for_unready_cause(group: &ManagerGroup, index: usize, cause: &str) -> Result<()> {
    until(cause, TIMEOUT, || async {
        let response = HttpRequest::get("/readyz")
            .send(group.http(index), TIMEOUT)
            .await?;
        let reason = response.excerpt();
        Ok(PollResult::ready_if(reason.contains(cause), reason))
    })
    .await
}

async fn wait_for_text(
    cluster: &ContainerCluster,
    path: &str,
    text: &str,
    should_contain: bool,
) -> Result<()> {
    until(text, TIMEOUT, || async {
        let body = cluster.get(path).await?.to_string();
        Ok(PollResult::ready_if(
            body.contains(text) == should_contain,
            body,
        ))
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_wrong_advertised_address_is_named_and_the_group_forms_once_it_is_corrected() -> Result<()>
{
    let mut group = ManagerGroup::prepare(3, |_| String::new(), |_, binary| Ok(binary.to_owned()))?;
    share_a_port(&group)?;
    (0..3).try_for_each(|index| group.restart(index))?;
    for wrong in ["127.0.0.1", UNUSED_ADDRESS] {
        restart_with(&mut group, 2, wrong).await?;
        for index in 0..3 {
            let cause = format!("manager-3 cannot be reached at {wrong}");
            wait_for_unready_cause(&group, index, &cause).await?;
        }
    }
    restart_with(&mut group, 2, "127.0.0.3").await?;
    for index in 0..3 {
        wait_until_ready(&group, index).await?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_with_a_wrong_address_stays_where_it_was_and_raises_an_alarm() -> Result<()> {
    let mut cluster = ContainerCluster::start(3).await?;
    restart_with(&mut cluster.group, 2, UNUSED_ADDRESS).await?;
    wait_until_ready(&cluster.group, 2).await?;
    // Even as the leader, the manager must not commit its own wrong address.
    cluster
        .run("managers transfer-leadership manager-3", 0)
        .await?;
    wait_for_text(&cluster, "/v1/status", "wrong-address", true).await?;
    let wrong = format!(
        "{UNUSED_ADDRESS}:{}\"",
        cluster.group.managers[2].peer_address.port()
    );
    let managers = cluster.get("/v1/managers").await?.to_string();
    ensure!(!managers.contains(&wrong), "{managers}");
    cluster.group.kill(1).await?;
    cluster.publish("one", "", 0).await?;
    cluster.group.restart(1)?;
    restart_with(&mut cluster.group, 2, "127.0.0.1").await?;
    wait_for_text(&cluster, "/v1/status", "wrong-address", false).await
}

#[tokio::test(flavor = "multi_thread")]
async fn the_leader_replicates_to_a_manager_that_moved_twice() -> Result<()> {
    let mut cluster = ContainerCluster::start(3).await?;
    cluster
        .run("managers transfer-leadership manager-1", 0)
        .await?;
    let port = cluster.group.managers[2].peer_address.port();
    for host in ["127.0.0.3", "127.0.0.1"] {
        let address = format!("{host}:{port}");
        set_setting(&cluster.group, 2, "listen_managers", &address)?;
        restart_with(&mut cluster.group, 2, host).await?;
        wait_for_text(&cluster, "/v1/managers", &address, true).await?;
        // Change the leader, so that its connections use the address that the next move makes stale.
        if host == "127.0.0.3" {
            cluster
                .run("managers transfer-leadership manager-2", 0)
                .await?;
        }
    }
    wait_until_ready(&cluster.group, 2).await
}
