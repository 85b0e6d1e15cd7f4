//! Tests the addresses that managers and nodes advertise in gossip when the host name resolves to loopback, the address changes,
//! the host has only IPv6, or the gossip port is initially in use.

use anyhow::{Context, Result, ensure};
use jepsen_like_tests::http::HttpRequest;
use jepsen_like_tests::managers::{write_private, write_secret};
use jepsen_like_tests::options::sibling_bin_dir;
use jepsen_like_tests::process::ChildProcess;
use jepsen_like_tests::robustness::host::{LabSetupError, NetworkLab, ip_program};
use jepsen_like_tests::wait::{PollResult, until};
use serde_json::{Value, json};
use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;
use tokio::net::UdpSocket;

use crate::common;
use crate::group::{ManagerGroup, TIMEOUT};
use crate::pool::NodePool;

const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
/// Shell script that runs a binary with its own `/etc/hosts`. It uses `exec`, so the spawned process id is the binary's.
const HOSTS_FILE_WRAPPER: &str =
    "mount --bind \"$1\" /etc/hosts && exec \"$2\" netns exec \"$3\" \"$4\" --settings \"$5\"";

/// Hosts in network namespaces, with a manager on the first and nodes on the others.
struct NamespaceCluster {
    /// Declared before `lab`, so that the processes are dropped before their hosts.
    running: Vec<ChildProcess>,
    lab: NetworkLab,
    dir: tempfile::TempDir,
}

impl NamespaceCluster {
    /// Returns `None`, and reports the test as skipped, if this machine does not permit network namespaces.
    fn new(count: usize) -> Result<Option<Self>> {
        let lab = match NetworkLab::new(count) {
            Ok(lab) => lab,
            Err(LabSetupError::NotPermitted(reason)) => {
                common::report_skipped(&format!("hosts in network namespaces: {reason}"));
                return Ok(None);
            }
            Err(LabSetupError::Failed(error)) => return Err(error),
        };
        let (running, dir) = (Vec::new(), tempfile::tempdir()?);
        Ok(Some(Self { running, lab, dir }))
    }

    fn ip(&self, host: usize, arguments: &str) -> Result<()> {
        let binary = ip_program().context("there is no `ip` program")?;
        let mut command = Command::new(binary);
        command.args(["-n", &self.lab.namespace(host)]);
        let output = command.args(arguments.split_whitespace()).output()?;
        let stderr = String::from_utf8_lossy(&output.stderr);
        ensure!(output.status.success(), "ip {arguments}: {stderr}");
        Ok(())
    }

    fn start(
        &mut self,
        host: usize,
        binary_name: &str,
        hosts_file: &str,
        settings: &str,
    ) -> Result<()> {
        let home = self.host_dir(host);
        std::fs::create_dir_all(&home)?;
        let write = |name: &str, text: &str| -> Result<String> {
            let file = home.join(name);
            std::fs::write(&file, text)?;
            Ok(file.display().to_string())
        };
        let hosts_file = write("hosts", &format!("127.0.0.1 localhost\n{hosts_file}\n"))?;
        let data = home.join("data");
        let settings = format!("{settings}\ndata_dir: {}\n", data.display());
        let settings = write("settings.yml", &settings)?;
        let ip = ip_program().context("there is no `ip` program")?;
        let (ip, namespace) = (ip.display().to_string(), self.lab.namespace(host));
        let binary = sibling_bin_dir()?.join(binary_name).display().to_string();
        let shell = ["--mount", "sh", "-c", HOSTS_FILE_WRAPPER, "sh"];
        let script_arguments =
            [&hosts_file, &ip, &namespace, &binary, &settings].map(String::as_str);
        let arguments = [&shell[..], &script_arguments].concat();
        let log = home.join("log");
        let process = ChildProcess::start(binary_name, Path::new("unshare"), &arguments, &log)?;
        self.running.push(process);
        Ok(())
    }

    fn host_dir(&self, host: usize) -> PathBuf {
        self.dir.path().join(format!("host-{host}"))
    }

    /// Starts the manager and returns the path of a join token file for nodes.
    async fn start_manager(&mut self, hosts_file: &str, settings: &str) -> Result<PathBuf> {
        let settings = format!("{settings}\nhttps: off");
        self.start(0, "krakend-cluster-manager", hosts_file, &settings)?;
        let body = json!({ "fleet": "default", "ttl_s": 3_600, "max_uses": 10 });
        let token = until("a join token", TIMEOUT, || async {
            let response = self.request(HttpRequest::json("POST", "/v1/join-tokens", &body));
            let token = response.await?["token"]
                .as_str()
                .context("a token")?
                .to_owned();
            Ok(PollResult::Ready(token))
        });
        let file = self.dir.path().join("join-token");
        write_private(&file, &token.await?)?;
        Ok(file)
    }

    /// Sends a request to the manager with the admin token.
    async fn request(&self, request: HttpRequest) -> Result<Value> {
        let admin = std::fs::read_to_string(self.host_dir(0).join("data/admin-token"))?;
        let request = request.header("authorization", format!("Bearer {}", admin.trim()));
        let server = SocketAddr::from((self.lab.address(0), 9897));
        request.send(server, REQUEST_TIMEOUT).await?.ok()?.json()
    }

    fn start_node(
        &mut self,
        host: usize,
        seed: &str,
        hosts_file: &str,
        token: &Path,
    ) -> Result<()> {
        let settings = format!(
            "name: node-{host}\nseed: \"{seed}:7000\"\napi_listen: \"[::]:7080\"\ngateway: embedded\nretry_max_s: 1\njoin_token_file: {}",
            token.display()
        );
        self.start(host, "krakend-node", hosts_file, &settings)
    }

    /// Waits until the node at `api` lists exactly the `expected` roles and addresses as alive.
    async fn wait_for_alive_members(
        &self,
        api: Ipv4Addr,
        expected: &[(&str, String)],
    ) -> Result<()> {
        let mut expected: Vec<String> = expected
            .iter()
            .map(|(r, address)| format!("{r} {address}"))
            .collect();
        expected.sort();
        let description = format!("{api} knows {expected:?}");
        until(&description, TIMEOUT, || async {
            let request = HttpRequest::get("/v1/members");
            let response = request
                .send((api, 7080).into(), REQUEST_TIMEOUT)
                .await?
                .ok()?;
            let response = response.json()?;
            let members = response["members"].as_array().context("members")?;
            let alive = members.iter().filter(|it| it["state"] == "alive");
            let field = |it: &Value, key: &str| it[key].as_str().unwrap_or_default().to_owned();
            let mut alive: Vec<String> = alive
                .map(|it| format!("{} {}", field(it, "role"), field(it, "address")))
                .collect();
            alive.sort();
            Ok(PollResult::ready_if(alive == expected, &response))
        })
        .await
    }
}

/// The manager's name resolves to 127.0.1.1, as in the hosts file that Debian's installer writes. The manager starts once with
/// and once without a default route. Then a node's address changes.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn gossip_has_the_real_address_of_a_manager_named_on_loopback_and_of_a_moved_node()
-> Result<()> {
    for has_route in [true, false] {
        let Some(mut hosts) = NamespaceCluster::new(3)? else {
            return Ok(());
        };
        let [manager, first, second] = [0, 1, 2].map(|host| hosts.lab.address(host));
        if has_route {
            let route = format!("route add default via {}", hosts.lab.bridge_address());
            hosts.ip(0, &route)?;
        }
        let own = "127.0.1.1 manager-1.example manager-1";
        let token = hosts.start_manager(own, "advertise: manager-1").await?;
        let names = format!("{manager} manager-1");
        for host in [1, 2] {
            hosts.start_node(host, "manager-1", &names, &token)?;
        }
        let gossip_address = |address: Ipv4Addr| format!("{address}:7000");
        let all = |first| {
            [
                ("manager", gossip_address(manager)),
                ("node", gossip_address(first)),
                ("node", gossip_address(second)),
            ]
        };
        hosts.wait_for_alive_members(first, &all(first)).await?;
        hosts.wait_for_alive_members(second, &all(first)).await?;
        if has_route {
            continue;
        }
        let [a, b, c, _] = first.octets();
        let moved = Ipv4Addr::new(a, b, c, 77);
        hosts.ip(1, &format!("addr add {moved}/24 dev eth0"))?;
        hosts.ip(1, &format!("addr del {first}/24 dev eth0"))?;
        // Deleting a subnet's primary address may also delete the secondary one, so add it again.
        let _ = hosts.ip(1, &format!("addr add {moved}/24 dev eth0"));
        hosts.wait_for_alive_members(second, &all(moved)).await?;
        hosts.wait_for_alive_members(moved, &all(moved)).await?;
    }
    Ok(())
}

/// This happens on a host that was renamed, or whose DNS is down while it boots.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_manager_whose_host_name_nobody_resolves_is_known_at_its_address() -> Result<()> {
    let Some(mut hosts) = NamespaceCluster::new(2)? else {
        return Ok(());
    };
    let [manager, node] = [0, 1].map(|host| hosts.lab.address(host));
    let token = hosts.start_manager("", "").await?;
    hosts.start_node(1, &manager.to_string(), "", &token)?;
    let gossip_address = |address: Ipv4Addr| format!("{address}:7000");
    let all = [
        ("manager", gossip_address(manager)),
        ("node", gossip_address(node)),
    ];
    hosts.wait_for_alive_members(node, &all).await?;
    let managers = hosts.request(HttpRequest::get("/v1/managers")).await?;
    let raft_address = managers["managers"][0]["raft_address"].to_string();
    ensure!(raft_address.contains(&manager.to_string()), "{managers}");
    let log = std::fs::read_to_string(hosts.host_dir(0).join("log"))?;
    ensure!(log.contains("cannot resolve") && log.contains("`advertise`"));
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_that_has_ipv6_alone_gossips_and_serves_by_its_default_settings() -> Result<()> {
    let Some(mut hosts) = NamespaceCluster::new(2)? else {
        return Ok(());
    };
    for host in [0, 1] {
        hosts.ip(
            host,
            &format!("addr add fd00::{}/64 dev eth0 nodad", host + 1),
        )?;
    }
    let both = "listen: \"[::]\"\nadvertise: \"[fd00::1]\"";
    let token = hosts.start_manager("", both).await?;
    hosts.ip(1, &format!("addr del {}/24 dev eth0", hosts.lab.address(1)))?;
    hosts.start_node(1, "[fd00::1]", "", &token)?;
    until("the manager's gossip hears it", TIMEOUT, || async {
        let nodes = hosts.request(HttpRequest::get("/v1/nodes")).await?;
        let id = nodes["nodes"][0]["id"].as_str().context("a node")?;
        let node = hosts
            .request(HttpRequest::get(format!("/v1/nodes/{id}")))
            .await?;
        let is_probed = node["gossip"]["round_trip_ms"].is_u64();
        Ok(PollResult::ready_if(
            is_probed && node["gossip_address"] == "[fd00::2]:7000",
            &node,
        ))
    })
    .await?;
    let log = std::fs::read_to_string(hosts.host_dir(1).join("log"))?;
    ensure!(log.contains("gateway listens on [::]:8080"), "{log}");
    Ok(())
}

/// Neither manager has an IPv4 address or a `listen` setting. The CLI runs on one host and queries the manager on the other.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn managers_that_have_ipv6_alone_form_a_group_by_their_default_settings() -> Result<()> {
    let Some(mut hosts) = NamespaceCluster::new(2)? else {
        return Ok(());
    };
    let secret = hosts.dir.path().join("group-secret");
    write_secret(&secret)?;
    for host in [0, 1] {
        let ip = |arguments: String| hosts.ip(host, &arguments);
        ip(format!("addr add fd00::{}/64 dev eth0 nodad", host + 1))?;
        ip(format!("addr del {}/24 dev eth0", hosts.lab.address(host)))?;
    }
    for host in [0, 1] {
        let settings = format!(
            "name: manager-{0}\nadvertise: \"[fd00::{0}]\"\npeers: [\"[fd00::1]:7001\", \"[fd00::2]:7001\"]\nbootstrap_expect: 2\nsecret_file: {1}",
            host + 1,
            secret.display()
        );
        hosts.start(host, "krakend-cluster-manager", "", &settings)?;
    }
    until("both vote, as the other one tells", TIMEOUT, || async {
        let mut command = Command::new(ip_program().context("there is no `ip` program")?);
        command.args(["netns", "exec", &hosts.lab.namespace(1)]);
        command.arg(sibling_bin_dir()?.join("krakend-cluster-manager"));
        command.args(["managers", "list", "--output", "json"]);
        command.args(["--server", "http://[fd00::1]:9897", "--token-file"]);
        let output = command
            .arg(hosts.host_dir(0).join("data/admin-token"))
            .output()?;
        let list: Value = serde_json::from_slice(&output.stdout).unwrap_or_default();
        let managers = list["managers"].as_array().cloned().unwrap_or_default();
        let voters = managers.iter().filter(|it| it["voter"] == true).count();
        Ok(match voters {
            2 => PollResult::Ready(()),
            _ => PollResult::Pending(format!("{output:?}")),
        })
    })
    .await?;
    for host in [0, 1] {
        let log = std::fs::read_to_string(hosts.host_dir(host).join("log"))?;
        let expected_line = format!("gossip runs as [fd00::{}]:7000", host + 1);
        ensure!(log.contains(&expected_line), "{log}");
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_whose_gossip_port_was_taken_joins_gossip_while_its_session_goes_on() -> Result<()> {
    let group = ManagerGroup::start(1).await?;
    let localhost = |_| Ipv4Addr::LOCALHOST;
    let mut pool = NodePool::start_on(&group, 1, localhost, |_| String::new(), 0).await?;
    let settings = group.dir.path().join("nodes/node-1/service.yml");
    let settings = std::fs::read_to_string(settings)?;
    let port = settings
        .lines()
        .find_map(|it| it.strip_prefix("gossip_listen: "));
    let taken = UdpSocket::bind(port.context("a port")?).await?;
    pool.join(0).await?;
    pool.wait_until_joined(TIMEOUT).await?;
    ensure!(pool.members(0).await?.is_empty(), "the port is taken");
    drop(taken);
    until("it knows itself and the manager", TIMEOUT, || async {
        let members = pool.members(0).await?;
        Ok(match members.len() {
            2 => PollResult::Ready(()),
            _ => PollResult::Pending(format!("{members:?}")),
        })
    })
    .await?;
    pool.wait_until_joined(TIMEOUT).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn another_machine_gets_no_plain_http_and_its_client_needs_only_the_token() -> Result<()> {
    let Some(mut hosts) = NamespaceCluster::new(1)? else {
        return Ok(());
    };
    hosts.start(0, "krakend-cluster-manager", "", "name: manager")?;
    let server = SocketAddr::from((hosts.lab.address(0), 9897));
    let token_file = hosts.host_dir(0).join("data/admin-token");
    let whoami = |flags: &[&str]| {
        let mut command = Command::new(sibling_bin_dir()?.join("krakendctl"));
        command
            .env_clear()
            .args(["whoami", "--server", &format!("http://{server}")]);
        anyhow::Ok(
            command
                .arg("--token-file")
                .arg(&token_file)
                .args(flags)
                .output()?,
        )
    };
    until(
        "the client verifies the manager, and plain HTTP is refused",
        TIMEOUT,
        || async {
            let (secure, plain) = (whoami(&[])?, whoami(&["--allow-http"])?);
            let is_refused = String::from_utf8_lossy(&plain.stderr).contains("use https://");
            let is_done = secure.status.success() && is_refused;
            Ok(PollResult::ready_if(
                is_done,
                format!("{secure:?} {plain:?}"),
            ))
        },
    )
    .await?;
    for (path, status) in [("/", 307), ("/livez", 200)] {
        let response = HttpRequest::get(path).send(server, REQUEST_TIMEOUT).await?;
        ensure!(response.status == status, "{path}: {}", response.status);
    }
    Ok(())
}
