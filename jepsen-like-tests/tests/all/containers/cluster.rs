//! Managers with prepared secrets, and nodes that are started as the image starts them.

use std::net::SocketAddr;
use std::path::PathBuf;

use anyhow::{Context, Result, ensure};
use jepsen_like_tests::backend::SampleBackend;
use jepsen_like_tests::http::HttpRequest;
use jepsen_like_tests::managers::write_private;
use jepsen_like_tests::options::sibling_bin_dir;
use jepsen_like_tests::ports::{self, loopback};
use jepsen_like_tests::process::ChildProcess;
use jepsen_like_tests::wait::{PollResult, until};
use serde_json::{Value, json};

use crate::group::{ManagerGroup, TIMEOUT};
use crate::operator::{cli_stdout, command};

pub const SECRET: &str = "new-join-secret-0123456789abcdef0123456789";
pub const OLD_SECRET: &str = "old-join-secret-0123456789abcdef0123456789";
const ADMIN_TOKEN: &str = "admin-token-0123456789abcdef0123456789";
const FLEET_TOKEN: &str = "fleet-token-0123456789abcdef0123456789";

/// A manager group that is set up from secret files and has the fleet `edge`.
pub struct ContainerCluster {
    pub group: ManagerGroup,
    backend: SampleBackend,
    secrets: tempfile::TempDir,
}

pub struct SimulatedPod {
    pub process: ChildProcess,
    pub public: SocketAddr,
    api: SocketAddr,
    dir: PathBuf,
    environment: Vec<(String, String)>,
}

impl ContainerCluster {
    pub async fn start(managers: usize) -> Result<Self> {
        let secrets = tempfile::tempdir()?;
        let dir = secrets.path().display();
        let settings = format!(
            "admin_token_file: {dir}/admin\nlicense_file: {dir}/license\njoin_secret_file: {dir}/join\nfleet_token_file: edge={dir}/fleet\n"
        );
        let mut group = ManagerGroup::prepare(
            managers,
            |_| settings.clone(),
            |_, binary| Ok(binary.to_owned()),
        )?;
        group.token = ADMIN_TOKEN.into();
        std::fs::create_dir(secrets.path().join("join"))?;
        let mut cluster = Self {
            group,
            backend: SampleBackend::start(ports::reserve_many(1)?[0]).await?,
            secrets,
        };
        cluster.write_secret("admin", ADMIN_TOKEN)?;
        cluster.write_secret("license", "")?;
        cluster.write_secret("fleet", FLEET_TOKEN)?;
        cluster.write_secret("join/edge", &format!("{SECRET}\r\n{OLD_SECRET}\r\n"))?;
        (0..managers).try_for_each(|index| cluster.group.restart(index))?;
        until("the fleet's token exists", TIMEOUT, || async {
            let tokens = cluster.get("/v1/tokens").await?.to_string();
            Ok(PollResult::ready_if(tokens.contains("fleet-edge"), tokens))
        })
        .await?;
        cluster.group.wait_for_newest_level().await?;
        cluster.group.opt_out_of_default_policy("edge").await?;
        Ok(cluster)
    }

    /// Replaces a secret file atomically, as Kubernetes does.
    pub fn write_secret(&self, name: &str, text: &str) -> Result<()> {
        let next = self.secrets.path().join("next");
        write_private(&next, text)?;
        Ok(std::fs::rename(next, self.secrets.path().join(name))?)
    }

    pub fn issue_license(&self, nodes: u32) -> Result<String> {
        let secret = self.group.dir.path().join("group-secret");
        let line = format!(
            "license issue --subscriber Acme --max-nodes {nodes} --secret-file {}",
            secret.display()
        );
        cli_stdout(&self.group, &line.split(' ').collect::<Vec<_>>())
    }

    pub async fn get(&self, path: &str) -> Result<Value> {
        self.group.get(0, path).await
    }

    /// A configuration whose endpoint `/name` responds with this name.
    fn document(&self, name: &str) -> String {
        let backend =
            json!({"host": [self.backend.url()], "url_pattern": format!("/documents/{name}")});
        json!({"version": 3, "endpoints": [{"endpoint": "/name", "backend": [backend]}]})
            .to_string()
    }

    /// Publishes as the fleet's job does, with the fleet's token.
    pub async fn publish(&self, name: &str, flags: &str, code: i32) -> Result<String> {
        self.run_as(FLEET_TOKEN, &self.publish_command(name, flags)?, code)
            .await
    }

    pub async fn publish_as_admin(&self, name: &str, flags: &str, code: i32) -> Result<String> {
        self.run(&self.publish_command(name, flags)?, code).await
    }

    fn publish_command(&self, name: &str, flags: &str) -> Result<String> {
        let file = self.group.dir.path().join(format!("{name}.json"));
        std::fs::write(&file, self.document(name))?;
        Ok(format!("config publish {} {flags}", file.display()))
    }

    /// Runs a CLI command with the admin token, and expects this exit code.
    pub async fn run(&self, line: &str, code: i32) -> Result<String> {
        self.run_as(ADMIN_TOKEN, line, code).await
    }

    async fn run_as(&self, token: &str, line: &str, code: i32) -> Result<String> {
        let mut arguments: Vec<_> = line.split_whitespace().collect();
        let is_for_fleet = line.starts_with("config") || line.starts_with("rollout");
        if is_for_fleet && !line.contains("--fleet") {
            arguments.extend(["--fleet", "edge"]);
        }
        let mut command = tokio::process::Command::from(command(&self.group, &arguments)?);
        command.env("KRAKEND_CM_TOKEN", token).kill_on_drop(true);
        let output = tokio::time::timeout(TIMEOUT, command.output())
            .await
            .context(line.to_owned())??;
        let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
        ensure!(
            output.status.code() == Some(code),
            "`{line}`: {}: {text}",
            output.status
        );
        Ok(text)
    }

    /// Starts a pod whose image contains a configuration that responds with the name `image`.
    pub fn start_pod(&self, name: &str, environment: &[(&str, &str)]) -> Result<SimulatedPod> {
        self.start_pod_with(name, &self.document("image"), environment)
    }

    pub fn start_pod_with(
        &self,
        name: &str,
        file: &str,
        environment: &[(&str, &str)],
    ) -> Result<SimulatedPod> {
        let dir = self.group.dir.path().join(name);
        std::fs::create_dir(&dir)?;
        std::fs::write(dir.join("krakend.json"), file)?;
        std::os::unix::fs::symlink(sibling_bin_dir()?.join("krakend-node"), dir.join("krakend"))?;
        let [public, gossip, api] = <[u16; 3]>::try_from(ports::reserve_many(3)?)
            .ok()
            .context("ports")?
            .map(loopback);
        let seeds: Vec<_> = self
            .group
            .managers
            .iter()
            .map(|it| it.node_address.to_string())
            .collect();
        let settings = [
            ("SEED", seeds.join(",")),
            ("JOIN_SECRET", SECRET.into()),
            ("EPHEMERAL", "true".into()),
            ("NAME", name.into()),
            ("DATA_DIR", dir.join("data").display().to_string()),
            ("LISTEN", public.to_string()),
            ("GOSSIP_LISTEN", gossip.to_string()),
            ("API_LISTEN", api.to_string()),
            ("SAMPLE_PERIOD_S", "1".into()),
            ("RETRY_MAX_S", "1".into()),
            ("SHUTDOWN_DELAY_S", "0".into()),
        ];
        let settings = settings
            .into_iter()
            .map(|(key, value)| (format!("KRAKEND_NODE_{key}"), value));
        let overrides = environment
            .iter()
            .map(|it| (it.0.to_owned(), it.1.to_owned()));
        let environment: Vec<_> = settings.chain(overrides).collect();
        Ok(SimulatedPod {
            process: start(&dir, &environment)?,
            public,
            api,
            dir,
            environment,
        })
    }
}

fn start(dir: &std::path::Path, environment: &[(String, String)]) -> Result<ChildProcess> {
    let file = dir.join("krakend.json").display().to_string();
    let environment: Vec<_> = environment
        .iter()
        .map(|it| (it.0.as_str(), it.1.as_str()))
        .collect();
    ChildProcess::start_with_env(
        "pod",
        &dir.join("krakend"),
        &["run", "-c", &file],
        &environment,
        &dir.join("log"),
    )
}

impl SimulatedPod {
    pub async fn is_ready(&self) -> Result<bool> {
        Ok(HttpRequest::get("/readyz")
            .send(self.api, TIMEOUT)
            .await?
            .status
            .is_success())
    }

    pub async fn is_alive(&self) -> Result<bool> {
        Ok(HttpRequest::get("/livez")
            .send(self.api, TIMEOUT)
            .await?
            .status
            .is_success())
    }

    /// Returns the name that the pod's `/name` endpoint responds with.
    pub async fn served_name(&self) -> Result<String> {
        let body = HttpRequest::get("/name")
            .send(self.public, TIMEOUT)
            .await?
            .ok()?
            .json()?;
        Ok(body["name"].as_str().context("a name")?.to_owned())
    }

    pub async fn wait_until_serving(&self, name: &str) -> Result<()> {
        let serving = until("the pod is ready and serves", TIMEOUT, || async {
            let served = self.served_name().await?;
            Ok(PollResult::ready_if(
                served == name && self.is_ready().await?,
                served,
            ))
        });
        serving
            .await
            .with_context(|| std::fs::read_to_string(self.process.log()).unwrap_or_default())
    }

    pub async fn wait_for_log(&self, text: &str) -> Result<()> {
        until(text, TIMEOUT, || async {
            let log = std::fs::read_to_string(self.process.log())?;
            Ok(PollResult::ready_if(log.contains(text), log))
        })
        .await
    }

    pub async fn stop(&mut self) -> Result<()> {
        self.process.terminate()?;
        self.process.wait(TIMEOUT).await.map(drop)
    }

    /// Kills the pod's process and starts it again with the same directory.
    pub async fn kill_and_restart(mut self) -> Result<Self> {
        self.process.kill().await?;
        self.restart()
    }

    /// Starts a stopped pod again with the same directory.
    pub fn restart(mut self) -> Result<Self> {
        self.process = start(&self.dir, &self.environment)?;
        Ok(self)
    }
}
