//! Starts and controls real node processes that join a manager group, each with its own directory.

pub mod data_dir;
mod per_node;
mod wrappers;

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use jepsen_like_tests::http::HttpRequest;
use jepsen_like_tests::managers::write_private;
use jepsen_like_tests::nodes::PORTS_PER_NODE;
use jepsen_like_tests::options::sibling_bin_dir;
use jepsen_like_tests::ports::{self, loopback};
use jepsen_like_tests::process::ChildProcess;
use jepsen_like_tests::robustness::host::FakeWallClock;
use jepsen_like_tests::wait::{PollResult, until};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use serde_json::{Value, json};

use super::group::{ManagerGroup, TIMEOUT};

const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
/// The line of `service.yml` that selects the embedded gateway.
const EMBEDDED_GATEWAY_SETTING: &str = "gateway: embedded";

/// Returns the path of libfaketime, which shifts a process's wall clock, if it is installed.
pub fn faketime_library() -> Option<&'static str> {
    FakeWallClock::library()
}

/// Not in the settings file, because the nodes of release 0.1 reject the key.
const NO_SHUTDOWN_DELAY: (&str, &str) = ("KRAKEND_NODE_SHUTDOWN_DELAY_S", "0");

struct PoolNode {
    dir: PathBuf,
    public: SocketAddr,
    gossip: SocketAddr,
    api: SocketAddr,
    id: String,
    process: Option<ChildProcess>,
    clock_library: Option<&'static str>,
    machine_id: Option<String>,
}

pub struct NodePool {
    nodes: Vec<PoolNode>,
    binary: PathBuf,
}

/// Kills leftover KrakenD processes. They outlive a killed node because they have their own process group, and are recognised by
/// the node's data directory in their command line.
impl Drop for NodePool {
    fn drop(&mut self) {
        self.nodes.iter_mut().for_each(|it| it.process = None);
        let processes = std::fs::read_dir("/proc").into_iter().flatten().flatten();
        for process in processes {
            let arguments = std::fs::read(process.path().join("cmdline")).unwrap_or_default();
            let arguments = String::from_utf8_lossy(&arguments);
            let mut homes = self.nodes.iter().map(|it| it.dir.join("data/"));
            let is_ours = homes.any(|home| arguments.contains(&*home.to_string_lossy()));
            if let (true, Ok(pid)) = (is_ours, process.file_name().to_string_lossy().parse()) {
                let _ = kill(Pid::from_raw(pid), Signal::SIGKILL);
            }
        }
    }
}

impl NodePool {
    pub async fn start(group: &ManagerGroup, count: usize) -> Result<Self> {
        Self::start_all(group, count, None, EMBEDDED_GATEWAY_SETTING).await
    }

    /// Starts nodes that run a real KrakenD behind their front proxy.
    pub async fn start_krakend(group: &ManagerGroup, count: usize, krakend: &Path) -> Result<Self> {
        let gateway = format!("gateway: krakend\nkrakend_bin: {}", krakend.display());
        Self::start_all(group, count, None, &gateway).await
    }

    /// Prepares `count` nodes with individual addresses and settings, and starts the first `start_count`. Start the others with
    /// [`Self::join`].
    pub async fn start_on(
        group: &ManagerGroup,
        count: usize,
        host: impl Fn(usize) -> std::net::Ipv4Addr,
        settings: impl Fn(usize) -> String,
        start_count: usize,
    ) -> Result<Self> {
        let mut pool = Self::prepare(group, count, None, EMBEDDED_GATEWAY_SETTING).await?;
        for (index, node) in pool.nodes.iter_mut().enumerate() {
            let file = node.dir.join("service.yml");
            let public = SocketAddr::from((host(index), node.public.port()));
            let text = std::fs::read_to_string(&file)?;
            let listen_line = |address: SocketAddr| format!("\nlisten: {address}\n");
            let text = text.replace(&listen_line(node.public), &listen_line(public));
            node.public = public;
            std::fs::write(&file, format!("{text}{}", settings(index)))?;
        }
        for index in 0..start_count {
            pool.join(index).await?;
        }
        Ok(pool)
    }

    /// Starts a node and waits until it has an id.
    pub async fn join(&mut self, index: usize) -> Result<()> {
        self.restart(index).await?;
        let id = until("it has an id", TIMEOUT, || async {
            let status = self.status(index).await?;
            Ok(match status["node_id"].as_str() {
                Some(id) => PollResult::Ready(id.to_owned()),
                None => PollResult::Pending(status.to_string()),
            })
        });
        let id = id.await?;
        self.nodes[index].id = id;
        Ok(())
    }

    /// Like [`Self::join`], but uses `token` instead of the pool's join token.
    pub async fn join_with_token(&mut self, index: usize, token: &str) -> Result<()> {
        let dir = &self.nodes[index].dir;
        let (file, settings) = (dir.join("join-token"), dir.join("service.yml"));
        write_private(&file, token)?;
        let text = std::fs::read_to_string(&settings)?;
        let others = text.lines().filter(|it| !it.starts_with("join_token_file"));
        let token_line = format!("join_token_file: {}", file.display());
        let lines: Vec<_> = others.chain([token_line.as_str()]).collect();
        std::fs::write(&settings, lines.join("\n"))?;
        self.join(index).await
    }

    /// Starts nodes whose wall clocks [`Self::set_clock`] can shift. The boot clock is unaffected.
    pub async fn start_with_clocks(
        group: &ManagerGroup,
        count: usize,
        library: &'static str,
    ) -> Result<Self> {
        Self::start_all(group, count, Some(library), EMBEDDED_GATEWAY_SETTING).await
    }

    async fn start_all(
        group: &ManagerGroup,
        count: usize,
        clock_library: Option<&'static str>,
        gateway: &str,
    ) -> Result<Self> {
        let mut pool = Self::prepare(group, count, clock_library, gateway).await?;
        for index in 0..count {
            if clock_library.is_some() {
                pool.set_clock(index, "+0")?;
            }
            pool.restart(index).await?;
        }
        for index in 0..count {
            let id = until("it has an id", TIMEOUT, || async {
                let status = pool.status(index).await?;
                Ok(match status["node_id"].as_str() {
                    Some(id) => PollResult::Ready(id.to_owned()),
                    None => PollResult::Pending(status.to_string()),
                })
            });
            pool.nodes[index].id = id.await?;
        }
        Ok(pool)
    }

    /// Creates a join token and the nodes' directories and settings, without starting any node.
    async fn prepare(
        group: &ManagerGroup,
        count: usize,
        clock_library: Option<&'static str>,
        gateway: &str,
    ) -> Result<Self> {
        let body = json!({ "fleet": "default", "ttl_s": 3_600, "max_uses": 1_000 });
        let token = until("a join token", TIMEOUT, || async {
            let response = group.post(0, "/v1/join-tokens", &body).await?;
            let token = response["token"].as_str().context("a token")?;
            Ok(PollResult::Ready(token.to_owned()))
        })
        .await?;
        group.opt_out_of_default_policy("default").await?;
        let home = group.dir.path().join("nodes");
        std::fs::create_dir_all(&home)?;
        let token_file = home.join("join-token");
        write_private(&token_file, &token)?;
        let seeds: Vec<_> = group
            .managers
            .iter()
            .map(|it| it.node_address.to_string())
            .collect();
        let mut nodes = Vec::new();
        let ports = ports::reserve_many(PORTS_PER_NODE * count)?;
        let (ports_by_node, _) = ports.as_chunks::<PORTS_PER_NODE>();
        for (index, ports) in ports_by_node.iter().enumerate() {
            let [public, gossip, api] = [ports[0], ports[1], ports[2]].map(loopback);
            let dir = home.join(format!("node-{}", index + 1));
            std::fs::create_dir_all(&dir)?;
            let text = format!(
                "seed: [{}]\nname: node-{}\ndata_dir: {}\njoin_token_file: {}\nlisten: {public}\ngossip_listen: {gossip}\napi_listen: {api}\n{gateway}\nsample_period_s: 1\nretry_max_s: 1\n",
                seeds.join(", "),
                index + 1,
                dir.join("data").display(),
                token_file.display(),
            );
            std::fs::write(dir.join("service.yml"), text)?;
            nodes.push(PoolNode {
                dir,
                public,
                gossip,
                api,
                id: String::new(),
                process: None,
                clock_library,
                machine_id: None,
            });
        }
        Ok(Self {
            nodes,
            binary: sibling_bin_dir()?.join("krakend-node"),
        })
    }

    /// Sets the `/etc/machine-id` that the node sees from its next start.
    pub fn set_machine_id(&mut self, index: usize, name: &str) {
        self.nodes[index].machine_id = Some(name.into());
    }

    pub fn id(&self, index: usize) -> &str {
        &self.nodes[index].id
    }

    pub fn public(&self, index: usize) -> SocketAddr {
        self.nodes[index].public
    }

    /// Changes the address at which the node serves, from its next start.
    pub fn move_to(&mut self, index: usize, host: std::net::Ipv4Addr) -> Result<()> {
        let node = &mut self.nodes[index];
        let file = node.dir.join("service.yml");
        let new_address = SocketAddr::from((host, node.public.port()));
        let listen_line = |address: SocketAddr| format!("\nlisten: {address}\n");
        let text = std::fs::read_to_string(&file)?;
        std::fs::write(
            &file,
            text.replace(&listen_line(node.public), &listen_line(new_address)),
        )?;
        node.public = new_address;
        Ok(())
    }

    /// Starts a node, killing it first if it is running, and waits until its API responds.
    pub async fn restart(&mut self, index: usize) -> Result<()> {
        self.restart_program(index, self.binary.clone(), &[NO_SHUTDOWN_DELAY])
            .await
    }

    async fn restart_program(
        &mut self,
        index: usize,
        binary: PathBuf,
        environment: &[(&str, &str)],
    ) -> Result<()> {
        if self.nodes[index].process.is_some() {
            self.kill(index).await?;
        }
        let node = &mut self.nodes[index];
        let (name, log) = (format!("node-{}", index + 1), node.dir.join("log"));
        let settings = node.dir.join("service.yml").display().to_string();
        let binary = match node.clock_library {
            None => binary,
            Some(library) => wrappers::with_clock(library, &node.dir, &binary)?,
        };
        let binary = match &node.machine_id {
            None => binary,
            Some(name) => wrappers::with_machine_id(name, &node.dir, &binary)?,
        };
        let arguments = ["--settings", &settings];
        let process = ChildProcess::start_with_env(&name, &binary, &arguments, environment, &log)?;
        node.process = Some(process);
        until("the node answers", TIMEOUT, || async {
            self.status(index).await.map(PollResult::Ready)
        })
        .await
        .map(drop)
    }

    /// Restarts a node and waits until its gateway has started from the stored version, which happens after the API responds.
    pub async fn restart_from_store(&mut self, index: usize) -> Result<()> {
        let log = self.nodes[index].dir.join("log");
        let count_starts = || -> Result<usize> {
            let content = std::fs::read_to_string(&log)?;
            Ok(content.matches("from the local store").count())
        };
        let before = count_starts()?;
        self.restart(index).await?;
        until("the node serves its stored version", TIMEOUT, || async {
            Ok(if count_starts()? > before {
                PollResult::Ready(())
            } else {
                PollResult::Pending(self.status(index).await?.to_string())
            })
        })
        .await
    }

    pub async fn kill(&mut self, index: usize) -> Result<()> {
        let process = self.nodes[index].process.take();
        process.context("it does not run")?.kill().await
    }

    /// Sends SIGTERM to a node and waits for it to exit successfully.
    pub async fn terminate(&mut self, index: usize) -> Result<()> {
        let process = self.nodes[index].process.take();
        let mut process = process.context("it does not run")?;
        process.terminate()?;
        let status = process.wait(TIMEOUT).await?;
        ensure!(status.success(), "it ended with {status}");
        Ok(())
    }

    /// Runs `krakend-node leave`, waits for the node to exit, and returns the command's output.
    pub async fn leave(&mut self, index: usize) -> Result<String> {
        let settings = self.nodes[index].dir.join("service.yml");
        let settings = settings.display().to_string();
        let output = self.run_cli(&["leave", "--settings", &settings]).await?;
        let mut process = self.nodes[index]
            .process
            .take()
            .context("it does not run")?;
        let status = process.wait(TIMEOUT).await?;
        ensure!(status.success(), "it ended with {status}");
        Ok(output)
    }

    async fn run_cli(&self, arguments: &[&str]) -> Result<String> {
        let mut command = Command::new(&self.binary);
        command.args(arguments);
        for (key, _) in std::env::vars_os() {
            if key.to_string_lossy().starts_with("KRAKEND_") {
                command.env_remove(key);
            }
        }
        let output = tokio::task::spawn_blocking(move || command.output()).await??;
        if !output.status.success() {
            bail!("{}", String::from_utf8_lossy(&output.stderr));
        }
        Ok(String::from_utf8_lossy(&output.stdout).into_owned())
    }

    /// Returns the output of `krakend-node members`.
    pub async fn members_table(&self, index: usize) -> Result<String> {
        let api = self.nodes[index].api.to_string();
        self.run_cli(&["members", "--api", &api]).await
    }

    /// Returns the output of `krakend-node status`.
    pub async fn status_table(&self, index: usize) -> Result<String> {
        let api = self.nodes[index].api.to_string();
        self.run_cli(&["status", "--api", &api]).await
    }

    pub async fn members(&self, index: usize) -> Result<Vec<Value>> {
        let response = self.get(index, "/v1/members").await?;
        response["members"].as_array().cloned().context("members")
    }

    async fn get(&self, index: usize, path: &str) -> Result<Value> {
        let request = HttpRequest::get(path);
        let response = request.send(self.nodes[index].api, REQUEST_TIMEOUT).await?;
        response.ok()?.json()
    }

    pub async fn status(&self, index: usize) -> Result<Value> {
        self.get(index, "/v1/status").await
    }

    pub async fn metrics(&self, index: usize) -> Result<String> {
        let request = HttpRequest::get("/metrics");
        let response = request
            .send(self.nodes[index].api, REQUEST_TIMEOUT)
            .await?
            .ok()?;
        Ok(String::from_utf8_lossy(&response.body).into_owned())
    }

    /// Waits until every running node reports this mode.
    pub async fn wait_for_mode(&self, mode: &str, timeout: Duration) -> Result<()> {
        self.wait_for_status("mode", mode, timeout).await
    }

    pub async fn wait_until_joined(&self, timeout: Duration) -> Result<()> {
        self.wait_for_status("state", "joined", timeout).await
    }

    async fn wait_for_status(&self, key: &str, value: &str, timeout: Duration) -> Result<()> {
        until(&format!("{key} is {value} everywhere"), timeout, || async {
            for index in 0..self.nodes.len() {
                if self.nodes[index].process.is_none() {
                    continue;
                }
                let status = self.status(index).await?;
                if status[key] != value {
                    return Ok(PollResult::Pending(format!("node-{}: {status}", index + 1)));
                }
            }
            Ok(PollResult::Ready(()))
        })
        .await
    }

    /// Publishes a sample version that has no running backend, and waits until all running nodes serve it.
    pub async fn publish(&self, group: &ManagerGroup) -> Result<()> {
        group.publish(0).await?;
        self.wait_for_first_version().await
    }

    /// Publishes `document` as the first version, and waits until all running nodes serve it.
    pub async fn publish_document(&self, group: &ManagerGroup, document: &Value) -> Result<()> {
        let request = HttpRequest::json("POST", "/v1/fleets/default/versions", document);
        group
            .request(0, request.header("if-none-match", "*"))
            .await?
            .ok()?;
        self.wait_for_first_version().await
    }

    async fn wait_for_first_version(&self) -> Result<()> {
        until("all serve the version", TIMEOUT, || async {
            for index in 0..self.nodes.len() {
                if self.nodes[index].process.is_none() {
                    continue;
                }
                let status = self.status(index).await?;
                if status["applied"]["number"] != 1 {
                    return Ok(PollResult::Pending(status.to_string()));
                }
            }
            Ok(PollResult::Ready(()))
        })
        .await
    }

    /// Checks that the gateway is healthy and serves the sample version's route. A backend error counts as served, because no
    /// backend runs.
    pub async fn assert_serving(&self, index: usize) -> Result<()> {
        let request = HttpRequest::get("/__health");
        let health = request
            .send(self.nodes[index].public, REQUEST_TIMEOUT)
            .await?;
        ensure!(health.status.is_success(), "{}", health.excerpt());
        self.assert_route_served(index).await
    }

    /// Like [`Self::assert_serving`], but skips the health check, which a drained node fails.
    pub async fn assert_route_served(&self, index: usize) -> Result<()> {
        let response = HttpRequest::get("/a")
            .send(self.nodes[index].public, REQUEST_TIMEOUT)
            .await?;
        ensure!(
            response.status.as_u16() != 404 && response.status.as_u16() != 503,
            "{}",
            response.status
        );
        Ok(())
    }

    pub async fn wait_for_log(&self, index: usize, text: &str) -> Result<()> {
        self.wait_for_log_count(index, text, 1).await
    }

    pub async fn wait_for_log_count(&self, index: usize, text: &str, count: usize) -> Result<()> {
        let log = self.nodes[index].dir.join("log");
        until(
            &format!("node-{}'s log says: {text}", index + 1),
            TIMEOUT,
            || async {
                let content = std::fs::read_to_string(&log)?;
                Ok(PollResult::ready_if(
                    content.matches(text).count() >= count,
                    content.lines().last().unwrap_or_default().to_owned(),
                ))
            },
        )
        .await
    }

    /// Shifts the node's wall clock. The offset file is replaced by a rename, so that the node never reads a partial write.
    pub fn set_clock(&self, index: usize, offset: &str) -> Result<()> {
        let file = self.nodes[index].dir.join("clock");
        let temporary = file.with_extension("new");
        std::fs::write(&temporary, format!("{offset}\n"))?;
        std::fs::rename(temporary, file).context("set the clock")
    }
}
