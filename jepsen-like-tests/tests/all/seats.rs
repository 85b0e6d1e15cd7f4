//! Tests seats and the node life cycle with real processes: fifty nodes compete for ten seats while the leader is killed.

use crate::operator::{install_license, issue_license};
use anyhow::{Context, Result, ensure};
use jepsen_like_tests::http::HttpRequest;
use jepsen_like_tests::managers::write_private;
use jepsen_like_tests::options::sibling_bin_dir;
use jepsen_like_tests::ports;
use jepsen_like_tests::process::ChildProcess;
use jepsen_like_tests::robustness::checker::{
    NodeEvent, SeatCountSample, check_lifecycles, check_seats,
};
use jepsen_like_tests::wait::{PollResult, until};
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use crate::group;
use crate::group::ManagerGroup;

/// Generous, because fifty debug builds may share two busy CPUs.
const TIMEOUT: Duration = Duration::from_secs(240);
const NO_SEAT_MESSAGE: &str = "Your current subscription does not allow more nodes running. Please upgrade to add more nodes.";

struct RunningNode {
    process: ChildProcess,
    dir: PathBuf,
}

impl RunningNode {
    fn start(number: usize, dir: &Path, seeds: &[SocketAddr], ports: &[u16]) -> Result<Self> {
        let name = format!("node-{number:02}");
        let home = dir.join(&name);
        std::fs::create_dir_all(&home)?;
        let seeds: Vec<_> = seeds.iter().map(|seed| format!("\"{seed}\"")).collect();
        let text = format!(
            "seed: [{}]\nname: {name}\ndata_dir: {}\njoin_token_file: {}\nlisten: 127.0.0.1:{}\ngossip_listen: 127.0.0.1:{}\napi_listen: 127.0.0.1:{}\ngateway: embedded\nshutdown_delay_s: 0\n",
            seeds.join(", "),
            home.join("data").display(),
            dir.join("join-token").display(),
            ports[0],
            ports[1],
            ports[2],
        );
        std::fs::write(home.join("service.yml"), text)?;
        let binary = sibling_bin_dir()?.join("krakend-node");
        Ok(Self {
            process: run(&binary, &name, &home)?,
            dir: home,
        })
    }

    fn log(&self) -> String {
        std::fs::read_to_string(self.dir.join("log")).unwrap_or_default()
    }
}

fn run(binary: &Path, name: &str, home: &Path) -> Result<ChildProcess> {
    let settings = home.join("service.yml");
    let settings = settings.to_str().context("a path in UTF-8")?;
    ChildProcess::start(name, binary, &["--settings", settings], &home.join("log"))
}

async fn nodes(group: &ManagerGroup, manager: usize) -> Result<(u64, Vec<Value>)> {
    let request = HttpRequest::get("/v1/nodes?consistency=stale");
    let response = group.request(manager, request).await?.ok()?;
    let index = group::header(&response, "x-cluster-index")?.parse()?;
    let list = response.json()?["nodes"].as_array().cloned();
    Ok((index, list.unwrap_or_default()))
}

fn seat_holders(nodes: &[Value]) -> BTreeSet<String> {
    let seated = nodes.iter().filter(|node| node["holds_seat"] == true);
    seated
        .filter_map(|node| node["id"].as_str().map(str::to_owned))
        .collect()
}

/// Returns all node events, oldest first.
async fn node_events(group: &ManagerGroup) -> Result<Vec<NodeEvent>> {
    let list = group
        .get(group.leader().await?, "/v1/events?history=true&limit=1000")
        .await?;
    let events = list["events"].as_array().context("events")?;
    let mut parsed: Vec<_> = events.iter().filter_map(NodeEvent::from_json).collect();
    parsed.reverse();
    Ok(parsed)
}

/// Records every manager's seat count continuously until `stop` is set.
fn watch_seat_counts(
    group: Arc<ManagerGroup>,
    stop: Arc<AtomicBool>,
) -> tokio::task::JoinHandle<Vec<SeatCountSample>> {
    tokio::spawn(async move {
        let mut observations = Vec::new();
        while !stop.load(Ordering::SeqCst) {
            for manager in 0..group.managers.len() {
                // Ignore errors, because the test kills one of the managers.
                if let Ok((index, nodes)) = nodes(&group, manager).await {
                    let seats = seat_holders(&nodes).len() as u64;
                    observations.push(SeatCountSample {
                        manager,
                        index,
                        seats,
                    });
                }
            }
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
        observations
    })
}

async fn wait_for_seats(
    group: &ManagerGroup,
    manager: usize,
    count: usize,
) -> Result<BTreeSet<String>> {
    let description = format!("{count} nodes have a seat");
    until(&description, TIMEOUT, || async {
        let (_, nodes) = nodes(group, manager).await?;
        let active = nodes.iter().filter(|node| node["state"] == "active");
        let (active, seated) = (active.count(), seat_holders(&nodes));
        Ok(if seated.len() >= count && active >= count {
            PollResult::Ready(seated)
        } else {
            PollResult::Pending(format!("{} seats, {active} active", seated.len()))
        })
    })
    .await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn fifty_nodes_at_once_never_take_an_eleventh_seat_and_come_in_when_the_licence_grows()
-> Result<()> {
    const NODES: usize = 50;
    let group = ManagerGroup::start_with_settings(3, "lease_s: 30\n").await?;
    install_license(&group, 10)?;
    let body = json!({"fleet": "default", "ttl_s": 86_400, "max_uses": 200});
    let token = group.post(0, "/v1/join-tokens", &body).await?;
    let dir = tempfile::tempdir()?;
    let text = token["token"].as_str().context("a token")?;
    write_private(&dir.path().join("join-token"), text)?;
    let seeds: Vec<_> = group.managers.iter().map(|it| it.node_address).collect();
    let group = Arc::new(group);
    let stop = Arc::new(AtomicBool::new(false));
    let watching = watch_seat_counts(group.clone(), stop.clone());
    let free = ports::reserve_many(3 * NODES)?;
    let leader = group.leader().await?;
    // Kill the leader while the nodes are joining.
    let killed = kill_leader_at_seat_count(group.clone(), leader, 3);
    let mut members = Vec::new();
    for (number, ports) in free.as_chunks::<3>().0.iter().enumerate() {
        members.push(RunningNode::start(number, dir.path(), &seeds, ports)?);
    }
    let early = killed.await??;
    println!("the leader died with {} seats taken", early.len());
    let started = Instant::now();
    let other = (leader + 1) % 3;
    let ten = wait_for_seats(&group, other, 10).await?;
    println!(
        "ten seats {} ms after the leader's death",
        started.elapsed().as_millis()
    );
    ensure!(early.is_subset(&ten), "a seat was lost: {early:?} {ten:?}");
    // All nodes have tried to join, and forty have logged the documented rejection message.
    until("forty nodes were refused", TIMEOUT, || async {
        let reported = members
            .iter()
            .filter(|it| it.log().contains(NO_SEAT_MESSAGE))
            .count();
        Ok(PollResult::ready_if(
            reported >= NODES - 10,
            format!("{reported} were told"),
        ))
    })
    .await?;
    let logs = group
        .managers
        .iter()
        .map(|it| std::fs::read_to_string(it.log_path()));
    let logs: String = logs.filter_map(Result::ok).collect();
    ensure!(
        logs.lines().any(|line| line.ends_with(NO_SEAT_MESSAGE)),
        "the managers say it, too"
    );
    let (_, current) = nodes(&group, other).await?;
    ensure!(seat_holders(&current) == ten, "the seated stay");
    let alarm = until("a follower's alarms name who waits", TIMEOUT, || async {
        let new_leader = group.leader().await?;
        let follower = (0..3).find(|it| ![leader, new_leader].contains(it));
        let follower = follower.context("the one that neither died nor leads")?;
        let status = group.status(follower).await?;
        let alarms = status["alarms"].as_array().cloned().unwrap_or_default();
        let found = alarms.into_iter().find(|it| it["kind"] == "no-seat");
        Ok(match found {
            Some(alarm) => PollResult::Ready(alarm),
            None => PollResult::Pending(status["alarms"].to_string()),
        })
    });
    println!("{}", alarm.await?["message"]);
    for manager in (0..3).filter(|manager| *manager != leader) {
        until("the list has the nodes without a seat", TIMEOUT, || async {
            let list = group.get(manager, "/v1/nodes").await?;
            let count = list["seatless"].as_array().map_or(0, Vec::len);
            Ok(PollResult::ready_if(count == NODES - 10, count.to_string()))
        })
        .await?;
    }
    stop.store(true, Ordering::SeqCst);
    let observations = watching.await?;
    let reported = node_events(&group).await?;
    for finding in [
        check_seats(&reported, &observations, 10),
        check_lifecycles(&reported),
    ] {
        ensure!(finding.ok, "{}: {}", finding.check, finding.detail);
        println!("{}: {}", finding.check, finding.detail);
    }
    // A lease is renewed as long as the node's session lasts.
    let lease = |nodes: &[Value]| {
        let node = nodes.iter().find(|node| {
            Some(node["id"].as_str().unwrap_or_default()) == ten.first().map(String::as_str)
        });
        node.and_then(|node| node["lease_expires_at"].as_str().map(str::to_owned))
    };
    let first = lease(&nodes(&group, other).await?.1).context("a lease")?;
    until("the lease is renewed", TIMEOUT, || async {
        let current = lease(&nodes(&group, other).await?.1).context("a lease")?;
        Ok(PollResult::ready_if(current > first, current))
    })
    .await?;
    // A licence upgrade admits all nodes without a restart.
    let started = Instant::now();
    let put = HttpRequest::json(
        "PUT",
        "/v1/license",
        &json!({"token": issue_license(&group, &["--max-nodes", "50"])?}),
    );
    group.request(other, put).await?.ok()?;
    let fifty = wait_for_seats(&group, other, NODES).await?;
    println!(
        "all fifty seated {} ms after the upgrade",
        started.elapsed().as_millis()
    );
    ensure!(
        fifty.len() == NODES && ten.is_subset(&fifty),
        "nobody is lost"
    );
    // Lowering the limit takes no seat away from a node.
    let put = HttpRequest::json(
        "PUT",
        "/v1/license",
        &json!({"token": issue_license(&group, &["--max-nodes", "45"])?}),
    );
    let lowered = group.request(other, put).await?.ok()?.json()?;
    ensure!(lowered["over_by"] == 5, "{lowered}");
    let (_, after) = nodes(&group, other).await?;
    ensure!(seat_holders(&after).len() == NODES, "unseats nobody");
    // A node that stops gracefully is removed immediately. No other node gets its seat while the group is still over the limit.
    members[0].process.terminate()?;
    members[0].process.wait(TIMEOUT).await?;
    let name = "node-00";
    until(
        "a clean stop removes at once",
        Duration::from_secs(20),
        || async {
            let (_, nodes) = nodes(&group, other).await?;
            let node = nodes
                .iter()
                .find(|it| it["name"] == name)
                .context("still shown")?;
            Ok(PollResult::ready_if(
                node["state"] == "removed",
                &node["state"],
            ))
        },
    )
    .await?;
    Ok(())
}

/// Kills the leader as soon as it reports at least `seats` taken seats. Returns the ids of their holders.
fn kill_leader_at_seat_count(
    group: Arc<ManagerGroup>,
    leader: usize,
    seats: usize,
) -> tokio::task::JoinHandle<Result<BTreeSet<String>>> {
    tokio::spawn(async move {
        let started = Instant::now();
        loop {
            let (_, nodes) = nodes(&group, leader).await?;
            let seated = seat_holders(&nodes);
            if seated.len() >= seats {
                let process = group.managers[leader].process.as_ref();
                send_sigkill(process.context("it runs")?.pid())?;
                return Ok(seated);
            }
            ensure!(started.elapsed() < TIMEOUT, "{} seats only", seated.len());
            tokio::time::sleep(Duration::from_millis(2)).await;
        }
    })
}

fn send_sigkill(pid: i32) -> Result<()> {
    let status = Command::new("kill")
        .args(["-9", &pid.to_string()])
        .status()?;
    ensure!(status.success(), "kill -9 {pid}");
    Ok(())
}
