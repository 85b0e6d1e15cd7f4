//! Tests leases and their expiry with real nodes and managers. Only the lease duration is scaled down.

use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use jepsen_like_tests::ports;
use jepsen_like_tests::wait::{PollResult, until};

use crate::group::{ManagerGroup, TIMEOUT};
use crate::pool::NodePool;
use crate::{common, pool};

/// Long enough for a busy machine to renew the lease in time, and short enough to wait for its expiry.
const LEASE_S: u64 = 15;

/// When all managers are down, the nodes first remain a cluster. Then each degrades to the free version and leaves. When the
/// managers return, all nodes rejoin by themselves. Requests are served throughout.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn nodes_without_managers_stay_a_cluster_then_degrade_and_come_back_by_themselves()
-> Result<()> {
    let mut group = ManagerGroup::start_with_settings(3, &format!("lease_s: {LEASE_S}\n")).await?;
    let mut pool = NodePool::start(&group, 3).await?;
    pool.publish(&group).await?;
    pool.wait_for_mode("cluster", TIMEOUT).await?;
    assert_leases_are_renewed(&pool).await?;
    for index in 0..3 {
        group.kill(index).await?;
    }
    // The nodes still see each other in gossip without any manager.
    let table = pool.members_table(0).await?;
    ensure!(table.matches(" node ").count() == 3, "{table}");
    ensure!(table.matches("(this node)").count() == 1, "{table}");
    pool.wait_for_mode("free", Duration::from_secs(LEASE_S) + TIMEOUT)
        .await?;
    for index in 0..3 {
        let status = pool.status(index).await?;
        ensure!(status["limits"]["level"] == "free", "{status}");
        ensure!(status["limits"]["max_nodes"] == 3, "{status}");
        let reason = status["free_version"]["reason"]
            .as_str()
            .unwrap_or_default();
        ensure!(reason.contains("the lease has ended"), "{status}");
        ensure!(
            status["applied"]["number"] == 1,
            "the last good one: {status}"
        );
        pool.assert_serving(index).await?;
        pool.wait_for_log(index, "degrading to the free version")
            .await?;
        pool.wait_for_log(index, "left the cluster: the free version keeps serving")
            .await?;
        let metrics = pool.metrics(index).await?;
        ensure!(
            metrics.contains("krakend_node_mode{mode=\"free\"} 1"),
            "{metrics}"
        );
        ensure!(
            metrics.contains("krakend_node_lease_remaining_seconds 0"),
            "{metrics}"
        );
    }
    let table = pool.members_table(1).await?;
    ensure!(table.contains("not in a cluster"), "{table}");
    let output = pool.status_table(1).await?;
    ensure!(output.contains("free: the lease has ended"), "{output}");
    ensure!(output.contains("Serves      v1"), "{output}");
    // A restarted node stays in the free version and keeps serving.
    pool.restart_from_store(2).await?;
    pool.wait_for_mode("free", TIMEOUT).await?;
    pool.assert_serving(2).await?;
    for index in 0..3 {
        group.restart(index)?;
    }
    pool.wait_for_mode("cluster", TIMEOUT * 2).await?;
    pool.wait_until_joined(TIMEOUT).await?;
    until("they see each other again", TIMEOUT, || async {
        let members = pool.members(0).await?;
        let alive = |it: &&serde_json::Value| it["role"] == "node" && it["state"] == "alive";
        Ok(match members.iter().filter(alive).count() {
            3 => PollResult::Ready(()),
            _ => PollResult::Pending(format!("{members:?}")),
        })
    })
    .await?;
    until("the managers see them as active", TIMEOUT, || async {
        let nodes = group.get(0, "/v1/nodes").await?;
        let nodes = nodes["nodes"].as_array().cloned().context("nodes")?;
        let active = nodes
            .iter()
            .filter(|node| node["state"] == "active")
            .count();
        Ok(match (active, nodes.len()) {
            (3, 3) => PollResult::Ready(()),
            _ => PollResult::Pending(format!("{active} of {} active", nodes.len())),
        })
    })
    .await
}

/// Checks that all nodes stay in the cluster for two lease durations. Starts over if the whole machine stalled for half a lease,
/// because no node could renew then.
async fn assert_leases_are_renewed(pool: &NodePool) -> Result<()> {
    let mut start = Instant::now();
    let mut last = start;
    while start.elapsed() < Duration::from_secs(2 * LEASE_S) {
        for index in 0..3 {
            let status = pool.status(index).await?;
            if last.elapsed() > Duration::from_secs(LEASE_S / 2) {
                pool.wait_for_mode("cluster", TIMEOUT * 2).await?;
                start = Instant::now();
            } else {
                ensure!(
                    status["mode"] == "cluster",
                    "degraded while a manager is there: {status}"
                );
            }
            last = Instant::now();
        }
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    Ok(())
}

/// A node counts at least the real elapsed time against its lease, even if it is killed and its clock is set back.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_crash_and_a_clock_set_back_do_not_extend_a_lease() -> Result<()> {
    let Some(library) = pool::faketime_library() else {
        common::skip("libfaketime is not installed");
        return Ok(());
    };
    let mut group = ManagerGroup::start_with_settings(1, &format!("lease_s: {LEASE_S}\n")).await?;
    let mut pool = NodePool::start_with_clocks(&group, 1, library).await?;
    pool.wait_for_mode("cluster", TIMEOUT).await?;
    group.kill(0).await?;
    pool.set_clock(0, "-30d")?;
    pool.kill(0).await?;
    pool.restart(0).await?;
    pool.set_clock(0, "-60d")?;
    pool.wait_for_mode("free", Duration::from_secs(LEASE_S) + TIMEOUT)
        .await?;
    pool.wait_for_log(0, "clock was set back by").await?;
    // A running node reports a clock jump of a year forward, but keeps its lease.
    group.restart(0)?;
    pool.wait_for_mode("cluster", TIMEOUT).await?;
    pool.set_clock(0, "+365d")?;
    pool.wait_for_log(0, "clock was set forward by").await?;
    pool.wait_for_mode("cluster", TIMEOUT).await?;
    let status = pool.status(0).await?;
    let moved = status["lease"]["clock_moved_ms"]
        .as_i64()
        .unwrap_or_default();
    ensure!(moved > 364 * 86_400_000, "{status}");
    Ok(())
}

/// `krakend-node leave` frees the seat immediately. A graceful shutdown without a manager finishes in bounded time, is announced
/// in gossip, and is committed by the next leader.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn leaving_frees_the_seat_and_a_stop_without_managers_is_bounded() -> Result<()> {
    let mut group = ManagerGroup::start(1).await?;
    let mut pool = NodePool::start(&group, 3).await?;
    pool.wait_for_mode("cluster", TIMEOUT).await?;
    pool.wait_until_joined(TIMEOUT).await?;
    let output = pool.leave(0).await?;
    ensure!(output.contains("the seat is free"), "{output}");
    let seats = group.get(0, "/v1/license").await?;
    ensure!(seats["seats_used"] == 2, "{seats}");
    let second_error = pool.leave(0).await.err().map(|error| error.to_string());
    ensure!(
        second_error
            .as_ref()
            .is_some_and(|it| it.contains("nodes remove")),
        "{second_error:?}"
    );
    group.kill(0).await?;
    let start = Instant::now();
    pool.terminate(1).await?;
    ensure!(
        start.elapsed() < Duration::from_secs(30),
        "{:?}",
        start.elapsed()
    );
    pool.wait_for_log(1, "the other members know through gossip")
        .await?;
    let left = pool.id(1).to_owned();
    until("the other node knows that it left", TIMEOUT, || async {
        let members = pool.members(2).await?;
        let member = members.iter().find(|member| member["id"] == left.as_str());
        let state = member.map_or("unknown".to_owned(), |it| it["state"].to_string());
        Ok(PollResult::ready_if(state.contains("left"), state))
    })
    .await?;
    // The manager, which was down at the time, learns of the departure from the remaining node.
    group.restart(0)?;
    until("the next leader writes it", TIMEOUT, || async {
        let nodes = group.get(0, "/v1/nodes?consistency=stale").await?;
        let nodes = nodes["nodes"].as_array().cloned().unwrap_or_default();
        let node = nodes.iter().find(|node| node["id"] == left.as_str());
        Ok(PollResult::ready_if(
            node.is_some_and(|node| node["state"] == "removed"),
            format!("{node:?}"),
        ))
    })
    .await
}

/// Runs `krakend-node leave` while all managers are down.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leave_without_a_leader_frees_the_seat_once_a_leader_is_elected() -> Result<()> {
    let mut group = ManagerGroup::start(1).await?;
    let mut pool = NodePool::start(&group, 2).await?;
    pool.wait_for_mode("cluster", TIMEOUT).await?;
    pool.wait_until_joined(TIMEOUT).await?;
    group.kill(0).await?;
    let output = pool.leave(0).await?;
    ensure!(output.contains("the next leader writes it"), "{output}");
    group.restart(0)?;
    // If the leave were treated as a plain stop, the seat would stay reserved for five minutes.
    until("its seat is free", TIMEOUT, || async {
        let license = group.get(0, "/v1/license").await?;
        Ok(PollResult::ready_if(license["seats_used"] == 1, &license))
    })
    .await
}

/// Every manager changes its address while a node is down, and that node's lease expires. All manager addresses that it knows are
/// then stale, but the other node has the new ones.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_without_a_lease_finds_managers_that_moved_through_a_node_that_it_remembers()
-> Result<()> {
    let mut group = ManagerGroup::start_with_settings(3, &format!("lease_s: {LEASE_S}\n")).await?;
    let mut pool = NodePool::start(&group, 2).await?;
    pool.wait_for_mode("cluster", TIMEOUT).await?;
    pool.wait_until_joined(TIMEOUT).await?;
    until("they remember each other", TIMEOUT, || async {
        let known = std::fs::read_to_string(pool.data_dir(0).join("members.json"))?;
        let known: Vec<String> = serde_json::from_str(&known)?;
        Ok(match known.len() {
            4 => PollResult::Ready(()),
            _ => PollResult::Pending(format!("{known:?}")),
        })
    })
    .await?;
    pool.kill(0).await?;
    let killed_at = Instant::now();
    for (index, port) in ports::reserve_many(3)?.into_iter().enumerate() {
        group.kill(index).await?;
        let manager = &mut group.managers[index];
        let moved = ports::loopback(port);
        let listen_line = |address| format!("listen_nodes: {address}\n");
        let text = std::fs::read_to_string(manager.settings_path())?;
        let text = text.replace(&listen_line(manager.node_address), &listen_line(moved));
        std::fs::write(manager.settings_path(), text)?;
        manager.node_address = moved;
        group.restart(index)?;
        group.wait_until_converged().await?;
    }
    pool.wait_until_joined(TIMEOUT).await?;
    tokio::time::sleep(Duration::from_secs(LEASE_S + 1).saturating_sub(killed_at.elapsed())).await;
    pool.restart(0).await?;
    pool.wait_for_log(0, "degrading to the free version")
        .await?;
    pool.wait_for_mode("cluster", TIMEOUT).await?;
    pool.wait_until_joined(TIMEOUT).await
}

/// The node logs each corrupt file, and its gateway serves whichever file is affected.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_with_corrupt_files_serves_and_rejoins() -> Result<()> {
    let group = ManagerGroup::start(1).await?;
    let mut pool = NodePool::start(&group, 1).await?;
    pool.publish(&group).await?;
    pool.wait_for_mode("cluster", TIMEOUT).await?;
    let id = pool.id(0).to_owned();
    // A corrupt `node.json` is restored from its copy, and a manager reissues the corrupt lease.
    pool.kill(0).await?;
    pool.corrupt_file(0, "node.json")?;
    pool.corrupt_file(0, "lease.json")?;
    pool.restart_from_store(0).await?;
    pool.assert_serving(0).await?;
    pool.wait_for_log(0, "restoring it from its copy").await?;
    pool.wait_for_log(0, "the lease on disk is not accepted")
        .await?;
    pool.wait_for_mode("cluster", TIMEOUT).await?;
    pool.wait_until_joined(TIMEOUT).await?;
    ensure!(pool.status(0).await?["node_id"] == id.as_str());
    // With both copies corrupt, the node enrols again, and regains its identity once its old registration counts as down.
    pool.kill(0).await?;
    pool.corrupt_file(0, "node.json")?;
    pool.corrupt_file(0, "node.copy.json")?;
    pool.restart_from_store(0).await?;
    pool.assert_serving(0).await?;
    pool.wait_for_log(0, "has to enrol again").await?;
    pool.wait_for_mode("cluster", TIMEOUT * 2).await
}
