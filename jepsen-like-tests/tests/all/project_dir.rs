//! A directory in which `krakend-node` runs without a cluster, under the name `krakend`.

use std::path::PathBuf;
use std::process::Command;

use anyhow::{Context, Result, ensure};
use jepsen_like_tests::http::HttpRequest;
use jepsen_like_tests::options::sibling_bin_dir;
use jepsen_like_tests::ports::{loopback, reserve_many};
use jepsen_like_tests::process::ChildProcess;
use jepsen_like_tests::wait::{PollResult, until};
use krakend_test_tools::{find_krakend, find_krakend_3};
use serde_json::{Value, json};

use crate::group::TIMEOUT;

pub type EnvVars<'e> = &'e [(&'e str, &'e str)];

/// A project's directory, with a link named `krakend` in it.
pub struct ProjectDir {
    pub dir: tempfile::TempDir,
    pub port: u16,
}

impl ProjectDir {
    pub fn new() -> Result<Self> {
        let project = Self {
            dir: tempfile::tempdir()?,
            port: reserve_many(1)?[0],
        };
        std::os::unix::fs::symlink(
            sibling_bin_dir()?.join("krakend-node"),
            project.path("krakend"),
        )?;
        Ok(project)
    }

    pub fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    pub fn write(&self, name: &str, text: impl ToString) -> Result<()> {
        let path = self.path(name);
        std::fs::create_dir_all(path.parent().context("a directory")?)?;
        Ok(std::fs::write(path, text.to_string())?)
    }

    /// A document whose only endpoint, `/a`, has this `extra_config` and calls the gateway's own health page.
    pub fn document(&self, extra: &Value) -> Value {
        let backend = json!({"host": [format!("http://{}", loopback(self.port))], "url_pattern": "/__health"});
        json!({"version": 3, "port": self.port, "listen_ip": "127.0.0.1",
            "endpoints": [{"endpoint": "/a", "extra_config": extra, "backend": [backend]}]})
    }

    /// Runs `krakend` to completion, expects this exit code, and returns its standard error.
    pub fn krakend(&self, line: &str, environment: EnvVars<'_>, code: i32) -> Result<String> {
        let mut command = Command::new(self.path("krakend"));
        command
            .args(line.split(' '))
            .current_dir(&self.dir)
            .env_clear();
        let output = command.envs(environment.iter().copied()).output()?;
        let text = String::from_utf8_lossy(&output.stderr).into_owned();
        ensure!(
            output.status.code() == Some(code),
            "`{line}`: {}: {text}",
            output.status
        );
        Ok(text)
    }

    pub async fn start(&self, line: &str, environment: EnvVars<'_>) -> Result<ChildProcess> {
        let script = format!(
            "cd '{}' && exec ./krakend {line}",
            self.dir.path().display()
        );
        let _ = std::fs::remove_file(self.path("log"));
        let process = ChildProcess::start_with_env(
            "krakend",
            "/bin/sh".as_ref(),
            &["-c", &script],
            environment,
            &self.path("log"),
        )?;
        until("the gateway is healthy", TIMEOUT, || async {
            let response = HttpRequest::get("/__health")
                .send(loopback(self.port), TIMEOUT)
                .await;
            Ok(match response {
                Ok(response) if response.status == 200 => PollResult::Ready(()),
                Ok(response) => anyhow::bail!("an early client got {}", response.status),
                Err(_) => PollResult::Pending(self.log()),
            })
        })
        .await?;
        Ok(process)
    }

    pub fn log(&self) -> String {
        std::fs::read_to_string(self.path("log")).unwrap_or_default()
    }

    pub async fn status(&self, request: HttpRequest) -> Result<u16> {
        Ok(request
            .send(loopback(self.port), TIMEOUT)
            .await?
            .status
            .as_u16())
    }
}

/// The flags that choose each gateway.
pub fn gateway_flags() -> Vec<String> {
    let binaries = find_krakend().into_iter().chain(find_krakend_3());
    let real =
        binaries.map(|binary| format!("--gateway krakend --krakend-bin {}", binary.display()));
    ["--gateway embedded".to_owned()]
        .into_iter()
        .chain(real)
        .collect()
}

pub async fn stop(mut process: ChildProcess) -> Result<()> {
    process.terminate()?;
    let status = process.wait(TIMEOUT).await?;
    ensure!(status.success(), "{status}");
    Ok(())
}
