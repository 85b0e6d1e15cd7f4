//! Tests nodes that reach the managers only in part, slowly, or not at all.

mod proxy;

use std::net::SocketAddr;
use std::sync::atomic::Ordering;

use anyhow::{Context, Result, ensure};
use jepsen_like_tests::http::HttpRequest;
use jepsen_like_tests::wait::{PollResult, until};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use serde_json::{Value, json};

use crate::group::{ManagerGroup, TIMEOUT};
use crate::shared_limits;
use crate::test_fleet::{NODES, TestFleet};
use proxy::SiteProxy;

fn node_ports(group: &ManagerGroup) -> Vec<SocketAddr> {
    group
        .managers
        .iter()
        .map(|manager| manager.node_address)
        .collect()
}

async fn wait_for_nodes(
    fleet: &TestFleet,
    what: &str,
    holds: impl Fn(&Value) -> bool,
) -> Result<()> {
    until(what, 2 * TIMEOUT, || async {
        let list = fleet.get("/v1/nodes").await?;
        let nodes = list["nodes"].as_array().context("nodes")?;
        Ok(PollResult::ready_if(
            nodes.len() == NODES && nodes.iter().all(&holds),
            &list,
        ))
    })
    .await
}

fn has_condition(node: &Value, kind: &str) -> bool {
    let mut conditions = node["conditions"].as_array().into_iter().flatten();
    conditions.any(|condition| condition["kind"] == kind)
}

async fn wait_for_incident(fleet: &TestFleet, kind: &str) -> Result<()> {
    until(kind, 2 * TIMEOUT, || async {
        let incidents = fleet.get("/v1/incidents").await?.to_string();
        Ok(PollResult::ready_if(incidents.contains(kind), &incidents))
    })
    .await
}

/// Makes `/users/{id}` need an API key, and returns a key named `partner`.
async fn require_key(fleet: &TestFleet) -> Result<String> {
    let mut document = fleet.document("with keys");
    document["endpoints"][0]["extra_config"] = json!({"auth/api-keys": {}});
    fleet
        .publish(&document, "--expect lost-protection:/users/{id} --wait", 0)
        .await?;
    let body = json!({"name": "partner"});
    let created = fleet
        .group
        .post(fleet.queried_manager, "/v1/fleets/default/api-keys", &body)
        .await?;
    let key = created["key"].as_str().context("a key")?;
    wait_for_status(fleet, key, 200).await?;
    Ok(key.to_owned())
}

async fn revoke_key(fleet: &TestFleet) -> Result<()> {
    let request = HttpRequest {
        method: "DELETE",
        ..HttpRequest::get("/v1/fleets/default/api-keys/partner")
    };
    until("the key is revoked", TIMEOUT, || async {
        let response = fleet
            .group
            .request(fleet.queried_manager, request.clone())
            .await?;
        Ok(PollResult::ready_if(
            response.status.is_success() || response.status == 404,
            response.status,
        ))
    })
    .await
}

async fn wait_for_status(fleet: &TestFleet, key: &str, expected: u16) -> Result<()> {
    for node in 0..NODES {
        until("the node decides about the key", TIMEOUT, || async {
            let request =
                HttpRequest::get("/users/1").header("authorization", format!("Bearer {key}"));
            let status = request.send(fleet.pool.public(node), TIMEOUT).await?.status;
            Ok(PollResult::ready_if(status == expected, status))
        })
        .await?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn nodes_that_reach_one_follower_through_a_proxy_and_do_not_gossip_are_fully_managed()
-> Result<()> {
    let group = ManagerGroup::start(3).await?;
    group.wait_for_newest_level().await?;
    let follower = group.follower().await?;
    let proxy = SiteProxy::start(vec![node_ports(&group)[follower]]).await?;
    let mut fleet = TestFleet::join(group, |_| proxy.node_settings() + "\ngossip: false").await?;
    fleet.queried_manager = follower;
    let name = fleet.group.managers[follower].name.clone();
    // The follower itself may be elected on a busy machine.
    if fleet.group.leader().await? != follower {
        wait_for_nodes(&fleet, "the sessions are relayed", |node| {
            node["relayed_by"] == name
        })
        .await?;
    }
    wait_for_nodes(&fleet, "gossip is off", |node| node["gossip_address"] == "").await?;
    shared_limits::publish_limit(&fleet, "limited").await?;
    shared_limits::wait_until_exact(&fleet, NODES).await?;
    let key = require_key(&fleet).await?;

    let leader = fleet.group.leader().await?;
    if leader != follower {
        fleet.group.kill(leader).await?;
    }
    revoke_key(&fleet).await?;
    wait_for_status(&fleet, &key, 401).await?;
    proxy.allow(node_ports(&fleet.group));
    wait_for_nodes(&fleet, "the sessions are direct", |node| {
        node["relayed_by"].is_null()
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn one_connection_is_enough_to_resume_a_relayed_session() -> Result<()> {
    let group = ManagerGroup::start(3).await?;
    group.wait_for_newest_level().await?;
    let follower = vec![node_ports(&group)[group.follower().await?]];
    let proxy = SiteProxy::start(follower.clone()).await?;
    let fleet = TestFleet::join(group, |_| proxy.node_settings() + "\ngossip: false").await?;
    // An election, which a busy machine can cause, costs further connections.
    loop {
        let term = fleet.get("/v1/status").await?["term"].clone();
        let mut tunnels = 0;
        for _ in 0..2 {
            proxy.allow(Vec::new());
            wait_for_nodes(&fleet, "the link is down", |node| node["state"] != "active").await?;
            let before = proxy.link.tunnels.load(Ordering::Relaxed);
            proxy.allow(follower.clone());
            wait_for_nodes(&fleet, "the nodes return", |node| node["state"] == "active").await?;
            tunnels = proxy.link.tunnels.load(Ordering::Relaxed) - before;
        }
        if fleet.get("/v1/status").await?["term"] == term {
            ensure!(tunnels == NODES, "{tunnels} connections");
            return Ok(());
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_revoked_node_loses_its_relayed_session_and_gets_no_other() -> Result<()> {
    let group = ManagerGroup::start(3).await?;
    group.wait_for_newest_level().await?;
    let proxy = SiteProxy::start(vec![node_ports(&group)[group.follower().await?]]).await?;
    let fleet = TestFleet::join(group, |_| proxy.node_settings()).await?;
    // Without a join token, it cannot enrol as a new node.
    std::fs::remove_file(fleet.group.dir.path().join("nodes/join-token"))?;
    let request = HttpRequest {
        method: "DELETE",
        ..HttpRequest::get(format!("/v1/nodes/{}?revoke=true", fleet.pool.id(0)))
    };
    fleet.group.request(0, request).await?.ok()?;
    fleet
        .pool
        .wait_for_log(0, "an operator revoked this node")
        .await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_that_only_gossips_is_shown_by_every_manager_and_opens_incidents() -> Result<()> {
    let group = ManagerGroup::start(3).await?;
    group.wait_for_newest_level().await?;
    let proxy = SiteProxy::start(node_ports(&group)).await?;
    let mut fleet = TestFleet::join(group, |_| proxy.node_settings()).await?;
    fleet.queried_manager = fleet.group.follower().await?;
    let key = require_key(&fleet).await?;
    proxy.allow(Vec::new());
    revoke_key(&fleet).await?;
    wait_for_nodes(&fleet, "the nodes show what they lack", |node| {
        node["state"] == "active"
            && has_condition(node, "no-session")
            && has_condition(node, "access-behind")
    })
    .await?;
    ensure!(fleet.run("nodes", 0).await?.contains("no session"));
    wait_for_incident(&fleet, "nodes-without-session").await?;
    wait_for_incident(&fleet, "nodes-access-behind").await?;
    proxy.allow(node_ports(&fleet.group));
    wait_for_status(&fleet, &key, 401).await?;
    wait_for_nodes(&fleet, "the nodes are sound", |node| {
        node["conditions"] == json!([])
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn nodes_without_contact_are_named_by_a_publication_and_after_a_revocation() -> Result<()> {
    let group = ManagerGroup::start(1).await?;
    let proxy = SiteProxy::start(node_ports(&group)).await?;
    let fleet = TestFleet::join(group, |_| proxy.node_settings() + "\ngossip: false").await?;
    proxy.allow(Vec::new());
    wait_for_nodes(&fleet, "the nodes are down, but cut off", |node| {
        node["state"] == "down" && node["cut_off_until"].is_string()
    })
    .await?;
    let has_alarm = async || {
        let alarms = fleet.get("/v1/status").await?["alarms"].to_string();
        anyhow::Ok(alarms.contains("nodes-access-behind"))
    };
    ensure!(!has_alarm().await?);
    let revocation = json!({"claim": "jti", "value": "stolen"});
    fleet
        .group
        .post(0, "/v1/fleets/default/revocations", &revocation)
        .await?;
    ensure!(has_alarm().await?);

    fleet.publish(&fleet.document("missed"), "", 0).await?;
    let rollout = fleet.get("/v1/fleets/default/rollout").await?;
    ensure!(
        rollout["cut_off"].as_array().map(Vec::len) == Some(NODES),
        "{rollout}"
    );
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn the_open_connection_of_a_frozen_node_is_no_session() -> Result<()> {
    let fleet = TestFleet::start(1).await?;
    wait_for_nodes(&fleet, "all have sessions", |node| {
        node["session_manager"].is_string()
    })
    .await?;
    kill(Pid::from_raw(fleet.pool.pid(1)?), Signal::SIGSTOP)?;
    let path = format!("/v1/nodes/{}", fleet.pool.id(1));
    until("only its last contact is shown", TIMEOUT, || async {
        let node = fleet.get(&path).await?;
        Ok(PollResult::ready_if(
            node["session_manager"].is_null() && node["heard_at"].is_string(),
            &node,
        ))
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_that_is_out_of_files_says_that_it_cannot_accept() -> Result<()> {
    let fleet = TestFleet::start(1).await?;
    fleet.group.wait_for_newest_level().await?;
    let pid = fleet.pool.pid(1)?.to_string();
    let limit_files = |count: u32| {
        let mut command = std::process::Command::new("prlimit");
        let status = command
            .args(["--pid", &pid, &format!("--nofile={count}:")])
            .status()?;
        ensure!(status.success(), "prlimit: {status}");
        Ok(())
    };
    let path = format!("/v1/nodes/{}", fleet.pool.id(1));
    for (files, is_failing) in [(8, true), (1_000, false)] {
        limit_files(files)?;
        let _client = tokio::net::TcpStream::connect(fleet.pool.public(1)).await?;
        until("the node reports it", TIMEOUT, || async {
            let node = fleet.get(&path).await?;
            Ok(PollResult::ready_if(
                has_condition(&node, "not-accepting") == is_failing,
                &node,
            ))
        })
        .await?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn slow_link_carries_a_version_for_longer_than_any_timeout_without_losing_the_session()
-> Result<()> {
    let group = ManagerGroup::start(1).await?;
    let proxy = SiteProxy::start(node_ports(&group)).await?;
    let fleet = TestFleet::join(group, |_| proxy.node_settings() + "\ngossip: false").await?;
    fleet
        .publish(&fleet.document("settled"), "--wait", 0)
        .await?;
    let link = &proxy.link;
    let tunnels = link.tunnels.load(Ordering::Relaxed);
    let downloaded = link.downloaded_bytes.load(Ordering::Relaxed);
    // Heartbeats wait for over 5 s behind the download's window, and its 430 kB take over 35 s.
    link.rate.store(12_000, Ordering::Relaxed);
    let noise: String = (0..26_000)
        .map(|_| format!("{:032x}", rand::random::<u128>()))
        .collect();
    let mut document = fleet.document("large");
    document["@comment"] = (noise + &" ".repeat(2_000_000)).into();
    fleet.publish(&document, "", 0).await?;
    wait_for_nodes(&fleet, "the nodes are behind", |node| {
        has_condition(node, "version-behind")
    })
    .await?;
    wait_for_nodes(&fleet, "the version arrives", |node| {
        node["applied_version"] == 3
    })
    .await?;
    ensure!(
        link.tunnels.load(Ordering::Relaxed) == tunnels,
        "a session was lost"
    );
    let bytes = link.downloaded_bytes.load(Ordering::Relaxed) - downloaded;
    ensure!(bytes < NODES * 600_000, "{bytes} bytes were sent");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn slow_link_carries_a_large_sample_without_the_node_looking_dead() -> Result<()> {
    const ENDPOINTS: usize = 1_000;
    let group = ManagerGroup::start(1).await?;
    let proxy = SiteProxy::start(node_ports(&group)).await?;
    let fleet = TestFleet::join(group, |_| proxy.node_settings() + "\ngossip: false").await?;
    let endpoints = (0..ENDPOINTS).map(|number| {
        json!({"endpoint": format!("/e{number}"), "backend": [{"url_pattern": format!("/users/{number}")}]})
    });
    let document = json!({"version": 3, "host": [fleet.backend.url()], "endpoints": Vec::from_iter(endpoints)});
    fleet.publish(&document, "--wait", 0).await?;
    let uploaded_before = proxy.link.uploaded_bytes.load(Ordering::Relaxed);
    proxy.link.upload_rate.store(8_000, Ordering::Relaxed);
    for number in 0..ENDPOINTS {
        let request = HttpRequest::get(format!("/e{number}"));
        request.send(fleet.pool.public(0), TIMEOUT).await?;
    }
    until("the requests are counted", 3 * TIMEOUT, || async {
        let statistics = fleet.get("/v1/statistics?range_s=600&top=1").await?;
        let is_counted = statistics["totals"]["requests"].as_u64() >= Some(ENDPOINTS as u64);
        Ok(PollResult::ready_if(is_counted, &statistics["totals"]))
    })
    .await?;
    let uploaded = proxy.link.uploaded_bytes.load(Ordering::Relaxed) - uploaded_before;
    // Without compression, the samples have over 400 kB.
    ensure!(uploaded < 100_000, "{uploaded} bytes were sent");
    let events = fleet
        .get("/v1/events?history=true&kind=node_unreachable")
        .await?;
    ensure!(events["events"] == json!([]), "{events}");
    Ok(())
}
