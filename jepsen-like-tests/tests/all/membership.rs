//! Tests membership changes with real managers that join, leave, move and are wiped, either automatically or by CLI commands.

use std::{
    net::{IpAddr, Ipv4Addr, SocketAddr},
    path::{Path, PathBuf},
    process::Stdio,
    time::Duration,
};

use anyhow::{Context, Result, bail, ensure};
use jepsen_like_tests::{
    api::ApiClient,
    http::HttpRequest,
    managers::{write_private, write_secret},
    options::sibling_bin_dir,
    ports,
    process::ChildProcess,
    wait::{PollResult, until},
};
use serde_json::{Value, json};
use tokio::process::Command;

const TIMEOUT: Duration = Duration::from_secs(60);

/// A manager process with its own IP address on the loopback network.
struct LoopbackManager {
    name: String,
    dir: PathBuf,
    ports: [u16; 3],
    ip: Ipv4Addr,
    process: Option<ChildProcess>,
}

impl LoopbackManager {
    fn new(dir: &Path, number: u8, ports: [u16; 3]) -> Result<Self> {
        let name = format!("manager-{number}");
        let dir = dir.join(&name);
        std::fs::create_dir_all(&dir)?;
        Ok(Self {
            name,
            dir,
            ports,
            ip: Ipv4Addr::new(127, 0, 0, 10 + number),
            process: None,
        })
    }

    fn address(&self, port: usize) -> SocketAddr {
        SocketAddr::new(IpAddr::V4(self.ip), self.ports[port])
    }

    /// Writes the settings file. `group_settings` are the lines that bootstrap or join the group.
    fn configure(&self, group_settings: &str) -> Result<()> {
        let text = format!(
            "name: {}\ndata_dir: {}\nlisten_http: {}\nlisten_nodes: {}\nlisten_managers: {}\nadvertise: {}\ngrace_s: 5\npromote_after_s: 1\n{group_settings}",
            self.name,
            self.dir.join("data").display(),
            self.address(0),
            self.address(1),
            self.address(2),
            self.ip,
        );
        Ok(std::fs::write(self.dir.join("cluster-manager.yml"), text)?)
    }

    fn start(&mut self) -> Result<()> {
        let binary = sibling_bin_dir()?.join("krakend-cluster-manager");
        let settings = self.dir.join("cluster-manager.yml");
        let arguments = ["--settings", settings.to_str().context("a path")?];
        let process = ChildProcess::start(&self.name, &binary, &arguments, &self.dir.join("log"))?;
        self.process = Some(process);
        Ok(())
    }

    async fn kill(&mut self) -> Result<()> {
        self.process.as_mut().context("not started")?.kill().await
    }

    fn log(&self) -> String {
        std::fs::read_to_string(self.dir.join("log")).unwrap_or_default()
    }
}

struct LoopbackManagerGroup {
    dir: tempfile::TempDir,
    managers: Vec<LoopbackManager>,
    token: String,
}

impl LoopbackManagerGroup {
    async fn start(count: u8) -> Result<Self> {
        let dir = tempfile::tempdir()?;
        let secret = dir.path().join("group-secret");
        write_secret(&secret)?;
        let ports = ports::reserve_many(3)?;
        let ports = [ports[0], ports[1], ports[2]];
        let managers: Result<Vec<_>> = (1..=count)
            .map(|n| LoopbackManager::new(dir.path(), n, ports))
            .collect();
        let mut managers = managers?;
        let peers: Vec<String> = managers
            .iter()
            .map(|it| it.address(2).to_string())
            .collect();
        let group_settings = format!(
            "peers: {}\nbootstrap_expect: {count}\nsecret_file: {}\n",
            json!(peers),
            secret.display()
        );
        for manager in &mut managers {
            manager.configure(&group_settings)?;
            manager.start()?;
        }
        let token_file = managers[0].dir.join("data/admin-token");
        let token = until("the admin token", TIMEOUT, || async {
            Ok(match std::fs::read_to_string(&token_file) {
                Ok(token) => PollResult::Ready(token.trim().to_owned()),
                Err(error) => PollResult::Pending(error.to_string()),
            })
        })
        .await?;
        Ok(Self {
            dir,
            managers,
            token,
        })
    }

    /// Returns an API client for the managers that have been started.
    fn api(&self) -> ApiClient {
        let running = self.managers.iter().filter(|it| it.process.is_some());
        ApiClient::new(
            running.map(|it| it.address(0)).collect(),
            self.token.clone(),
        )
    }

    /// Runs a CLI command that must succeed, and returns its output.
    async fn command(&self, arguments: &[&str]) -> Result<String> {
        let servers: Vec<_> = self
            .managers
            .iter()
            .map(|it| format!("http://{}", it.address(0)))
            .collect();
        let mut command = Command::new(sibling_bin_dir()?.join("krakend-cluster-manager"));
        command
            .args(arguments)
            .env("KRAKEND_CM_SERVER", servers.join(","))
            .env("KRAKEND_CM_TOKEN", &self.token)
            .stdin(Stdio::null())
            .kill_on_drop(true);
        let output = tokio::time::timeout(TIMEOUT, command.output()).await??;
        let text = [output.stdout, output.stderr].concat();
        let text = String::from_utf8_lossy(&text).into_owned();
        ensure!(output.status.success(), "{arguments:?}: {text}");
        Ok(text)
    }

    /// Waits until the list of managers satisfies `predicate`.
    async fn wait_for_managers(
        &self,
        description: &str,
        predicate: impl Fn(&[Value]) -> bool,
    ) -> Result<Vec<Value>> {
        let api = self.api();
        until(description, TIMEOUT, || async {
            let list = api.get("/v1/managers").await?;
            let list = list["managers"].as_array().cloned().unwrap_or_default();
            Ok(if predicate(&list) {
                PollResult::Ready(list)
            } else {
                PollResult::Pending(json!(list).to_string())
            })
        })
        .await
    }
}

fn find_by_name<'a>(list: &'a [Value], name: &str) -> Option<&'a Value> {
    list.iter().find(|it| it["name"] == name)
}

fn voter_count(list: &[Value]) -> usize {
    list.iter().filter(|it| it["voter"] == true).count()
}

fn position(group: &LoopbackManagerGroup, name: &str) -> Result<usize> {
    let found = group.managers.iter().position(|it| it.name == name);
    found.with_context(|| format!("no {name}"))
}

fn leader(list: &[Value]) -> Result<String> {
    let leader = list.iter().find(|it| it["role"] == "leader");
    let name = leader.and_then(|it| it["name"].as_str());
    Ok(name.context("no leader")?.to_owned())
}

#[tokio::test]
async fn a_fourth_manager_joins_by_token_leads_and_is_removed() -> Result<()> {
    let mut group = LoopbackManagerGroup::start(3).await?;
    group
        .wait_for_managers("three voters", |list| voter_count(list) == 3)
        .await?;
    let invitation = group
        .command(&["managers", "add", "--output", "json"])
        .await?;
    let invitation: Value = serde_json::from_str(&invitation)?;
    let token = group.dir.path().join("manager-join-token");
    write_private(&token, invitation["token"].as_str().context("a token")?)?;
    let mut fourth = LoopbackManager::new(group.dir.path(), 4, group.managers[0].ports)?;
    let join = format!(
        "join: {}\njoin_token_file: {}\n",
        invitation["join"],
        token.display()
    );
    fourth.configure(&join)?;
    fourth.start()?;
    group.managers.push(fourth);
    let list = group.wait_for_managers("a learner, then a voter", |list| voter_count(list) == 4);
    let list = list.await?;
    ensure!(find_by_name(&list, "manager-4").is_some(), "{list:?}");
    let output = group
        .command(&["managers", "transfer-leadership", "manager-4"])
        .await?;
    ensure!(output.contains("manager-4 leads"), "{output}");
    let list = group.wait_for_managers("it leads", |list| {
        leader(list).is_ok_and(|it| it == "manager-4")
    });
    list.await?;
    // A leader that is being removed transfers leadership first.
    let unconfirmed = group.command(&["managers", "remove", "manager-4"]).await;
    let refusal = format!("{:#}", unconfirmed.err().context("it needs --yes")?);
    ensure!(refusal.contains("the backups that manager-4"), "{refusal}");
    group
        .command(&["managers", "remove", "manager-4", "--yes"])
        .await?;
    let list = group
        .wait_for_managers("three again", |list| list.len() == 3)
        .await?;
    ensure!(find_by_name(&list, "manager-4").is_none(), "{list:?}");
    let events = group.command(&["events", "--limit", "50"]).await?;
    for expected in [
        "manager-4 is a voter",
        "admin made manager-4 the leader",
        "admin removed manager-4",
    ] {
        ensure!(events.contains(expected), "{expected} is not in {events}");
    }
    // The removed manager keeps running without contact to a leader, but must not report the group as down.
    let removed = group.managers[3].address(0);
    until("it says that it was removed", TIMEOUT, || async {
        let ready = HttpRequest::get("/readyz").send(removed, TIMEOUT).await?;
        let text = String::from_utf8_lossy(&ready.body).into_owned();
        Ok(PollResult::ready_if(
            text.contains("this manager was removed from the group"),
            text,
        ))
    })
    .await?;
    let stale_read = HttpRequest::get("/v1/tokens?consistency=stale")
        .header("authorization", format!("Bearer {}", group.token));
    let response = stale_read.send(removed, TIMEOUT).await?;
    crate::group::assert_problem(&response, 503, "removed-manager")?;
    // The join token was valid for a single use.
    let mut fifth = LoopbackManager::new(group.dir.path(), 5, group.managers[0].ports)?;
    fifth.configure(&join)?;
    fifth.start()?;
    let status = fifth
        .process
        .as_mut()
        .context("started")?
        .wait(TIMEOUT)
        .await?;
    ensure!(status.code() == Some(78), "{status}: {}", fifth.log());
    ensure!(
        fifth.log().contains("is used up (1 of 1)"),
        "{}",
        fifth.log()
    );
    Ok(())
}

#[tokio::test]
async fn a_retry_of_a_change_gets_the_first_answer_and_changes_nothing() -> Result<()> {
    let group = LoopbackManagerGroup::start(3).await?;
    let list = group
        .wait_for_managers("three voters", |list| voter_count(list) == 3)
        .await?;
    // Send the requests to the manager that is neither the leader nor the target of the change.
    let leader_index = position(&group, &leader(&list)?)?;
    let server = group.managers[(leader_index + 1) % 3].address(0);
    let api = ApiClient::new(vec![server], group.token.clone());
    let to = group.managers[(leader_index + 2) % 3].name.clone();
    let transfer = HttpRequest::json("POST", "/v1/leadership", &json!({ "to": to }));
    let remove = HttpRequest {
        method: "DELETE",
        path: format!("/v1/managers/{to}"),
        ..HttpRequest::default()
    };
    for request in [transfer, remove.header("x-confirm-removal", "true")] {
        let key = format!("once {}", request.path);
        let request = request.header("idempotency-key", key);
        let first = api.send(&request).await?.ok()?;
        let retry = api.send(&request).await?.ok()?;
        ensure!(!first.headers.contains_key("idempotent-replayed"));
        ensure!(retry.headers.contains_key("idempotent-replayed"));
        ensure!(first.status == retry.status && first.body == retry.body);
    }
    let list = group.wait_for_managers("two are left", |list| list.len() == 2);
    ensure!(find_by_name(&list.await?, &to).is_none());
    Ok(())
}

#[tokio::test]
async fn a_wiped_manager_comes_back_under_a_new_id_and_its_old_one_goes() -> Result<()> {
    let mut group = LoopbackManagerGroup::start(3).await?;
    let list = group
        .wait_for_managers("three voters", |list| voter_count(list) == 3)
        .await?;
    let old = find_by_name(&list, "manager-2").context("manager-2")?["id"].clone();
    let second = &mut group.managers[1];
    second.kill().await?;
    std::fs::remove_dir_all(second.dir.join("data"))?;
    second.start()?;
    group
        .wait_for_managers("three voters, one of them new", |list| {
            list.len() == 3
                && voter_count(list) == 3
                && find_by_name(list, "manager-2").is_some_and(|it| it["id"] != old)
        })
        .await?;
    Ok(())
}

#[tokio::test]
async fn all_managers_move_to_other_addresses_and_heal_through_a_node() -> Result<()> {
    let mut group = LoopbackManagerGroup::start(3).await?;
    group
        .wait_for_managers("three voters", |list| voter_count(list) == 3)
        .await?;
    let node = start_node(&group, "default").await?;
    // Wait until each manager has persisted its gossip members, including the node.
    for manager in &group.managers {
        let file = manager.dir.join("data/gossip-members");
        until("the gossip members are remembered", TIMEOUT, || async {
            let text = std::fs::read_to_string(&file).unwrap_or_default();
            Ok(PollResult::ready_if(
                text.contains(&node.gossip.to_string()),
                text,
            ))
        })
        .await?;
    }
    for manager in &mut group.managers {
        manager.kill().await?;
    }
    for manager in &mut group.managers {
        let settings = std::fs::read_to_string(manager.dir.join("cluster-manager.yml"))?;
        let lines: Vec<&str> = settings.lines().collect();
        let index = lines.iter().position(|line| line.starts_with("peers"));
        // Keep the original bootstrap settings, which list the old addresses.
        let group_settings = lines[index.context("peers")?..].join("\n");
        let octets = manager.ip.octets();
        manager.ip = Ipv4Addr::new(127, 0, 1, octets[3]);
        manager.configure(&group_settings)?;
        manager.start()?;
    }
    let list = group
        .wait_for_managers("the membership has the new addresses", |list| {
            list.len() == 3
                && list.iter().all(|it| {
                    it["raft_address"]
                        .as_str()
                        .is_some_and(|it| it.starts_with("127.0.1."))
                })
        })
        .await?;
    ensure!(voter_count(&list) == 3, "{list:?}");
    let api = group.api();
    until("the node follows", TIMEOUT, || async {
        let nodes = api.nodes().await?;
        Ok(PollResult::ready_if(
            nodes.iter().any(|it| it["state"] == "active"),
            json!(nodes),
        ))
    })
    .await?;
    Ok(())
}

#[tokio::test]
async fn a_node_lands_in_the_fleet_of_its_join_token() -> Result<()> {
    let group = LoopbackManagerGroup::start(1).await?;
    let output = group.command(&["fleets", "create", "edge"]).await?;
    ensure!(output.contains("edge"), "{output}");
    let _node = start_node(&group, "edge").await?;
    let nodes = group.api().nodes().await?;
    ensure!(nodes[0]["fleet"] == "edge", "{nodes:?}");
    let list = group.command(&["fleets"]).await?;
    ensure!(list.contains("edge") && list.contains("default"), "{list}");
    // A fleet with nodes cannot be removed, and the error names the nodes.
    let remove = HttpRequest {
        method: "DELETE",
        path: "/v1/fleets/edge".into(),
        ..HttpRequest::default()
    };
    let bearer = format!("Bearer {}", group.api().token());
    let remove = remove.header("authorization", bearer);
    let rejected = remove.send(group.managers[0].address(0), TIMEOUT).await?;
    let problem: Value = serde_json::from_slice(&rejected.body)?;
    let (kind, detail) = (problem["type"].as_str(), problem["detail"].as_str());
    ensure!(
        rejected.status.as_u16() == 409
            && kind.is_some_and(|it| it.ends_with(":fleet-in-use"))
            && detail.is_some_and(|it| it.contains("the fleet has 1 node: node. Move nodes")),
        "{problem}"
    );
    let list = group.command(&["fleets", "list"]).await?;
    ensure!(list.contains("edge"), "{list}");
    Ok(())
}

struct RunningNode {
    gossip: SocketAddr,
    _process: ChildProcess,
}

/// Starts one node and waits until it is active.
async fn start_node(group: &LoopbackManagerGroup, fleet: &str) -> Result<RunningNode> {
    let dir = group.dir.path().join("node");
    std::fs::create_dir_all(&dir)?;
    let arguments = ["token", "create-join", "--fleet", fleet, "--ttl", "1h"];
    let token = group.command(&arguments).await?;
    write_private(&dir.join("join-token"), token.trim())?;
    let ports = ports::reserve_many(3)?;
    let [public, gossip, api] = [0, 1, 2].map(|n| ports::loopback(ports[n]));
    let settings = dir.join("service.yml");
    let text = format!(
        "seed: {}\nname: node\ndata_dir: {}\njoin_token_file: {}\nlisten: {public}\ngossip_listen: {gossip}\napi_listen: {api}\ngateway: embedded\nshutdown_delay_s: 0\n",
        group.managers[0].address(1),
        dir.join("data").display(),
        dir.join("join-token").display(),
    );
    std::fs::write(&settings, text)?;
    let binary = sibling_bin_dir()?.join("krakend-node");
    let arguments = ["--settings", settings.to_str().context("a path")?];
    let process = ChildProcess::start("node", &binary, &arguments, &dir.join("log"))?;
    let client = group.api();
    let active = until("the node is active", TIMEOUT, || async {
        let nodes = client.nodes().await?;
        Ok(PollResult::ready_if(
            nodes.iter().any(|it| it["state"] == "active"),
            json!(nodes),
        ))
    });
    if let Err(error) = active.await {
        let log = std::fs::read_to_string(dir.join("log")).unwrap_or_default();
        bail!("{error}: {log}");
    }
    Ok(RunningNode {
        gossip,
        _process: process,
    })
}
