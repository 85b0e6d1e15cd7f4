//! Managers whose `advertise` is wrong, and then corrected.

use anyhow::{Result, ensure};
use jepsen_like_tests::http::Ask;
use jepsen_like_tests::wait::{Seen, until};

use super::cluster::Cluster;
use crate::group::{Group, LIMIT};

/// Nothing listens at this address of the loopback network.
const NOWHERE: &str = "127.0.0.9";

/// Sets one line of a manager's settings.
fn set(group: &Group, at: usize, key: &str, value: &str) -> Result<()> {
    let file = group.managers[at].settings();
    let text = std::fs::read_to_string(&file)?;
    let others = text
        .lines()
        .filter(|it| !it.starts_with(&format!("{key}:")));
    let others: String = others.map(|it| format!("{it}\n")).collect();
    Ok(std::fs::write(file, format!("{others}{key}: {value}\n"))?)
}

/// Gives the third manager a host of its own and the first one's port, so that a copied `advertise` leads to the first.
fn share_a_port(group: &Group) -> Result<()> {
    let shared = format!("127.0.0.3:{}", group.managers[0].managers.port());
    for manager in &group.managers {
        let text = std::fs::read_to_string(manager.settings())?;
        let text = text.replace(&group.managers[2].managers.to_string(), &shared);
        std::fs::write(manager.settings(), text)?;
    }
    let nodes = format!("127.0.0.3:{}", group.managers[2].nodes.port());
    set(group, 2, "listen_nodes", &nodes)
}

async fn restart_with(group: &mut Group, at: usize, advertise: &str) -> Result<()> {
    group.kill(at).await?;
    set(group, at, "advertise", advertise)?;
    group.restart(at)
}

async fn becomes_ready(group: &Group, at: usize) -> Result<()> {
    until("it is ready", LIMIT, || async {
        let response = Ask::get("/readyz").send(group.http(at), LIMIT).await?;
        response.ok().map(|_| Seen::Yes(()))
    })
    .await
}

async fn waits_because(group: &Group, at: usize, cause: &str) -> Result<()> {
    until(cause, LIMIT, || async {
        let response = Ask::get("/readyz").send(group.http(at), LIMIT).await?;
        let reason = response.excerpt();
        Ok(if reason.contains(cause) {
            Seen::Yes(())
        } else {
            Seen::No(reason)
        })
    })
    .await
}

async fn comes_to_show(cluster: &Cluster, path: &str, text: &str, is_shown: bool) -> Result<()> {
    until(text, LIMIT, || async {
        let body = cluster.get(path).await?.to_string();
        Ok(if body.contains(text) == is_shown {
            Seen::Yes(())
        } else {
            Seen::No(body)
        })
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_wrong_advertised_address_is_named_and_the_group_forms_once_it_is_corrected() -> Result<()>
{
    let mut group = Group::lay_out(3, |_| String::new(), |_, program| Ok(program.to_owned()))?;
    share_a_port(&group)?;
    (0..3).try_for_each(|at| group.restart(at))?;
    for wrong in ["127.0.0.1", NOWHERE] {
        restart_with(&mut group, 2, wrong).await?;
        for at in 0..3 {
            let cause = format!("manager-3 cannot be reached at {wrong}");
            waits_because(&group, at, &cause).await?;
        }
    }
    restart_with(&mut group, 2, "127.0.0.3").await?;
    for at in 0..3 {
        becomes_ready(&group, at).await?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_with_a_wrong_address_stays_where_it_was_and_raises_an_alarm() -> Result<()> {
    let mut cluster = Cluster::start(3).await?;
    restart_with(&mut cluster.group, 2, NOWHERE).await?;
    becomes_ready(&cluster.group, 2).await?;
    // As the leader, it must not write the address itself.
    cluster
        .run("managers transfer-leadership manager-3", 0)
        .await?;
    comes_to_show(&cluster, "/v1/status", "wrong-address", true).await?;
    let wrong = format!("{NOWHERE}:{}\"", cluster.group.managers[2].managers.port());
    let managers = cluster.get("/v1/managers").await?.to_string();
    ensure!(!managers.contains(&wrong), "{managers}");
    cluster.group.kill(1).await?;
    cluster.publish("one", "", 0).await?;
    cluster.group.restart(1)?;
    restart_with(&mut cluster.group, 2, "127.0.0.1").await?;
    comes_to_show(&cluster, "/v1/status", "wrong-address", false).await
}

#[tokio::test(flavor = "multi_thread")]
async fn the_leader_replicates_to_a_manager_that_moved_twice() -> Result<()> {
    let mut cluster = Cluster::start(3).await?;
    cluster
        .run("managers transfer-leadership manager-1", 0)
        .await?;
    let port = cluster.group.managers[2].managers.port();
    for host in ["127.0.0.3", "127.0.0.1"] {
        let address = format!("{host}:{port}");
        set(&cluster.group, 2, "listen_managers", &address)?;
        restart_with(&mut cluster.group, 2, host).await?;
        comes_to_show(&cluster, "/v1/managers", &address, true).await?;
        // The new leader opens its connections with the address that will be outdated.
        if host == "127.0.0.3" {
            cluster
                .run("managers transfer-leadership manager-2", 0)
                .await?;
        }
    }
    becomes_ready(&cluster.group, 2).await
}
