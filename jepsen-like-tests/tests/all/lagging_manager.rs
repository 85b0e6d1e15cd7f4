//! Tests that every manager accepts a newly created token, however far its replication lags.

use crate::group::{ManagerGroup, TIMEOUT, assert_problem};
use anyhow::{Context, Result, ensure};
use jepsen_like_tests::http::HttpRequest;
use nix::{
    sys::signal::{Signal, kill},
    unistd::Pid,
};
use serde_json::json;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
};

/// A manager process that is stopped with SIGSTOP until this value is dropped.
struct PausedProcess(Pid);

impl PausedProcess {
    fn new(group: &ManagerGroup, index: usize) -> Result<Self> {
        let process = group.managers[index].process.as_ref().context("it runs")?;
        let pid = Pid::from_raw(process.pid());
        kill(pid, Signal::SIGSTOP)?;
        Ok(Self(pid))
    }
}

impl Drop for PausedProcess {
    fn drop(&mut self) {
        let _ = kill(self.0, Signal::SIGCONT);
    }
}

/// A manager that was paused during the write receives the request before it has replicated the token.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_token_that_was_just_made_is_good_at_a_manager_that_is_behind() -> Result<()> {
    let group = ManagerGroup::start(3).await?;
    for round in 0..10 {
        let leader = group.wait_until_converged().await?;
        let behind = (leader + 1 + round % 2) % 3;
        let paused = PausedProcess::new(&group, behind)?;
        let body = json!({ "name": "robot", "role": "viewer" });
        let created = group.post(leader, "/v1/tokens", &body).await?;
        let token = created["token"].as_str().context("a token")?;
        // The kernel accepts the connection and buffers the request while the process is paused.
        let mut stream = TcpStream::connect(group.http(behind)).await?;
        let request = format!(
            "GET /v1/session HTTP/1.1\r\nhost: h\r\nconnection: close\r\nauthorization: Bearer {token}\r\n\r\n"
        );
        stream.write_all(request.as_bytes()).await?;
        drop(paused);
        let mut response = String::new();
        let reading = stream.read_to_string(&mut response);
        tokio::time::timeout(TIMEOUT, reading).await??;
        ensure!(
            response.starts_with("HTTP/1.1 200"),
            "round {round}: {response}"
        );
        let wrong = HttpRequest::get("/v1/session").header("authorization", "Bearer kcm_wrong");
        let wrong = wrong.send(group.http(behind), TIMEOUT).await?;
        assert_problem(&wrong, 401, "bad-token")?;
    }
    Ok(())
}
