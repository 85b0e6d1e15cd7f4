//! Starts a group of real manager processes and sends API requests to them.

use std::{
    fs::OpenOptions,
    io::Write,
    net::SocketAddr,
    path::{Path, PathBuf},
    time::Duration,
};

use anyhow::{Context, Result, ensure};
use bytes::Bytes;
use jepsen_like_tests::{
    api::policy_opt_out,
    http::{HttpRequest, HttpResponse},
    managers::{ManagerProcess, PORTS_PER_MANAGER, write_secret},
    options::sibling_bin_dir,
    ports,
    wait::{PollResult, until},
};
use serde_json::{Value, json};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
    task::JoinHandle,
};

pub const TIMEOUT: Duration = Duration::from_secs(60);

/// A Raft group of manager processes in a temporary directory.
pub struct ManagerGroup {
    pub dir: tempfile::TempDir,
    pub managers: Vec<ManagerProcess>,
    pub token: String,
    /// The URL scheme for the CLI and browsers. [`Self::request`] always uses plain HTTP, so it does not work with `https`.
    pub scheme: &'static str,
}

impl ManagerGroup {
    pub async fn start(count: usize) -> Result<Self> {
        Self::start_wrapped(count, |_, binary| Ok(binary.to_owned())).await
    }

    /// Starts a group in which `wrap` maps each manager's directory and binary to the executable to run, such as a wrapper
    /// script.
    pub async fn start_wrapped(
        count: usize,
        wrap: impl Fn(&Path, &Path) -> Result<PathBuf>,
    ) -> Result<Self> {
        Self::start_uniform(count, "", wrap).await
    }

    /// Starts a group with `settings` appended to each manager's settings file.
    pub async fn start_with_settings(count: usize, settings: &str) -> Result<Self> {
        Self::start_uniform(count, settings, |_, binary| Ok(binary.to_owned())).await
    }

    /// Starts a group with `settings(index)` appended to each manager's settings file.
    pub async fn start_with_each_settings(
        count: usize,
        settings: impl Fn(usize) -> String,
    ) -> Result<Self> {
        Self::start_and_wait(count, settings, |_, binary| Ok(binary.to_owned())).await
    }

    /// Starts managers that serve HTTPS with certificates that they generate.
    pub async fn start_https(count: usize) -> Result<Self> {
        let settings = |_| "https: auto\n".to_owned();
        let group = Self::launch(count, settings, |_, binary| Ok(binary.to_owned())).await?;
        Ok(Self {
            scheme: "https",
            ..group
        })
    }

    /// The path of the CA certificate that signs the managers' HTTPS certificates.
    pub fn ca_file(&self) -> PathBuf {
        self.managers[0].data_dir().join("https-ca.pem")
    }

    pub async fn start_uniform(
        count: usize,
        settings: &str,
        wrap: impl Fn(&Path, &Path) -> Result<PathBuf>,
    ) -> Result<Self> {
        Self::start_and_wait(count, |_| settings.to_owned(), wrap).await
    }

    async fn start_and_wait(
        count: usize,
        settings: impl Fn(usize) -> String,
        wrap: impl Fn(&Path, &Path) -> Result<PathBuf>,
    ) -> Result<Self> {
        let group = Self::launch(count, settings, wrap).await?;
        for index in 0..count {
            until("every manager answers", TIMEOUT, || async {
                group
                    .request(index, HttpRequest::get("/v1/status"))
                    .await?
                    .ok()
                    .map(PollResult::Ready)
            })
            .await?;
        }
        Ok(group)
    }

    /// Starts the managers and waits until the admin token has been written.
    async fn launch(
        count: usize,
        settings: impl Fn(usize) -> String,
        wrap: impl Fn(&Path, &Path) -> Result<PathBuf>,
    ) -> Result<Self> {
        let mut group = Self::prepare(count, settings, wrap)?;
        (0..count).try_for_each(|index| group.restart(index))?;
        let file = group.managers[0].admin_token_path();
        let token = until("the admin token", TIMEOUT, || async {
            Ok(match std::fs::read_to_string(&file) {
                Ok(token) => PollResult::Ready(token.trim().to_owned()),
                Err(error) => PollResult::Pending(error.to_string()),
            })
        });
        group.token = token.await?;
        Ok(group)
    }

    /// Creates the directories and settings files. No manager runs yet, and `token` is empty.
    pub fn prepare(
        count: usize,
        settings: impl Fn(usize) -> String,
        wrap: impl Fn(&Path, &Path) -> Result<PathBuf>,
    ) -> Result<Self> {
        let dir = tempfile::tempdir()?;
        let secret = dir.path().join("group-secret");
        write_secret(&secret)?;
        let binary = sibling_bin_dir()?.join("krakend-cluster-manager");
        let ports = ports::reserve_many(PORTS_PER_MANAGER * count)?;
        let mut managers = Vec::new();
        let (ports_by_manager, _) = ports.as_chunks::<PORTS_PER_MANAGER>();
        for (number, &ports) in ports_by_manager.iter().enumerate() {
            let home = dir.path().join(format!("manager-{}", number + 1));
            std::fs::create_dir_all(&home)?;
            let binary = wrap(&home, &binary)?;
            managers.push(ManagerProcess::new(number + 1, dir.path(), &binary, ports)?);
        }
        let peers: Vec<_> = managers.iter().map(|it| it.peer_address).collect();
        for (index, manager) in managers.iter_mut().enumerate() {
            manager.configure(&peers, &secret, 5)?;
            let mut file = OpenOptions::new()
                .append(true)
                .open(manager.settings_path())?;
            file.write_all(settings(index).as_bytes())?;
        }
        Ok(Self {
            dir,
            managers,
            token: String::new(),
            scheme: "http",
        })
    }

    pub fn http(&self, index: usize) -> SocketAddr {
        self.managers[index].http
    }

    fn authorised(&self, request: HttpRequest) -> HttpRequest {
        request.header("authorization", format!("Bearer {}", self.token))
    }

    pub async fn request(&self, index: usize, request: HttpRequest) -> Result<HttpResponse> {
        self.authorised(request)
            .send(self.http(index), TIMEOUT)
            .await
    }

    /// Sends a request to the first manager with another token than the admin's.
    pub async fn request_as(&self, token: &str, request: HttpRequest) -> Result<HttpResponse> {
        let request = request.header("authorization", format!("Bearer {token}"));
        request.send(self.http(0), TIMEOUT).await
    }

    /// Creates an API token, which is named after its role or grant, and returns its text.
    pub async fn create_token(&self, mut rights: Value) -> Result<String> {
        let kind = rights.get("role").or(rights.get("grant"));
        rights["name"] = kind.unwrap_or(&rights["grants"][0]["kind"]).clone();
        let created = self.post(0, "/v1/tokens", &rights).await?;
        Ok(created["token"].as_str().context("a token")?.to_owned())
    }

    /// Sends a `PUT` that must succeed.
    pub async fn put(&self, path: impl Into<String>, body: &Value) -> Result<()> {
        let request = HttpRequest::json("PUT", path, body);
        self.request(0, request).await?.ok().map(drop)
    }

    /// Waits until a new group has raised its feature level, which it does just after it has formed.
    pub async fn wait_for_newest_level(&self) -> Result<()> {
        until("the newest level", TIMEOUT, || async {
            let level = self.get(0, "/v1/feature-level").await?;
            Ok(PollResult::ready_if(
                level["level"] == level["supported"],
                &level,
            ))
        })
        .await
    }

    /// Lets a fleet's versions go to all nodes at once, unless it has a policy of its own.
    pub async fn opt_out_of_default_policy(&self, fleet: &str) -> Result<()> {
        // A new group is at level 1 until its first leader raises that.
        until("the group has formed", TIMEOUT, || async {
            let level = self.get(0, "/v1/feature-level").await?;
            Ok(PollResult::ready_if(level["level"] != 1, &level))
        })
        .await?;
        let policy = self.get(0, format!("/v1/fleets/{fleet}/policy")).await?;
        if policy["default_policy"].is_object() {
            self.request(0, policy_opt_out(fleet)).await?.ok()?;
        }
        Ok(())
    }

    /// Waits for an audit record that matches `query`, and returns the newest.
    pub async fn wait_for_audit_record(&self, query: &str) -> Result<Value> {
        until(query, TIMEOUT, || async {
            let mut list = self.get(0, format!("/v1/audit?{query}")).await?;
            Ok(match list["records"].get_mut(0) {
                Some(record) => PollResult::Ready(record.take()),
                None => PollResult::Pending(list.to_string()),
            })
        })
        .await
    }

    /// Sends a request in a background task. It may not have reached the manager yet when this returns.
    pub fn spawn_request(
        &self,
        index: usize,
        request: HttpRequest,
    ) -> JoinHandle<Result<HttpResponse>> {
        let (request, server) = (self.authorised(request), self.http(index));
        tokio::spawn(async move { request.send(server, TIMEOUT).await })
    }

    /// Returns the JSON body of a successful `GET`.
    pub async fn get(&self, index: usize, path: impl Into<String>) -> Result<Value> {
        let response = self.request(index, HttpRequest::get(path)).await?;
        response.ok()?.json()
    }

    /// Returns the JSON body of a successful `POST`.
    pub async fn post(&self, index: usize, path: impl Into<String>, body: &Value) -> Result<Value> {
        let request = HttpRequest::json("POST", path, body);
        self.request(index, request).await?.ok()?.json()
    }

    pub async fn status(&self, index: usize) -> Result<Value> {
        self.get(index, "/v1/status?consistency=stale").await
    }

    /// Waits for a leader and returns its index.
    pub async fn leader(&self) -> Result<usize> {
        until("a leader", TIMEOUT, || async {
            for index in 0..self.managers.len() {
                let Ok(status) = self.status(index).await else {
                    continue;
                };
                if status["leader_id"].is_string() && status["leader_id"] == status["answered_by"] {
                    return Ok(PollResult::Ready(index));
                }
            }
            Ok(PollResult::Pending("nobody leads".into()))
        })
        .await
    }

    /// Waits until all managers follow the same leader and none lags. Returns the leader's index.
    pub async fn wait_until_converged(&self) -> Result<usize> {
        until("a whole group", TIMEOUT, || async {
            let leader = self.leader().await?;
            let request = HttpRequest::get("/v1/managers");
            let managers: Value = self.request(leader, request).await?.ok()?.json()?;
            let managers = managers["managers"].as_array().cloned().unwrap_or_default();
            let caught_up = managers.iter().filter(|it| it["behind"] == 0).count();
            for index in 0..self.managers.len() {
                let status = self.status(index).await?;
                if status["leader_id"] != self.status(leader).await?["leader_id"] {
                    return Ok(PollResult::Pending(format!(
                        "manager {index} follows another"
                    )));
                }
            }
            Ok(if caught_up == self.managers.len() {
                PollResult::Ready(leader)
            } else {
                PollResult::Pending(format!("{caught_up} managers have everything"))
            })
        })
        .await
    }

    /// Waits for an event of this kind, and returns the messages of all such events, newest first.
    pub async fn wait_for_event_messages(&self, index: usize, kind: &str) -> Result<Vec<String>> {
        until(kind, TIMEOUT, || async {
            let request = HttpRequest::get(format!("/v1/events?history=true&kind={kind}"));
            let list = self.request(index, request).await?.json()?;
            let events = list["events"].as_array().into_iter().flatten();
            let found: Vec<_> = events
                .filter_map(|it| it["message"].as_str().map(String::from))
                .collect();
            Ok(if found.is_empty() {
                PollResult::Pending(list.to_string())
            } else {
                PollResult::Ready(found)
            })
        })
        .await
    }

    pub async fn follower(&self) -> Result<usize> {
        Ok((self.leader().await? + 1) % self.managers.len())
    }

    pub async fn kill(&mut self, index: usize) -> Result<()> {
        self.managers[index].kill().await
    }

    pub fn restart(&mut self, index: usize) -> Result<()> {
        self.managers[index].start()
    }

    /// Starts a manager after `snapshot restore`, and uses the admin token that this has written.
    pub fn restart_restored(&mut self, index: usize) -> Result<()> {
        let token = std::fs::read_to_string(self.managers[index].admin_token_path())?;
        self.token = token.trim().into();
        self.restart(index)
    }

    pub async fn publish(&self, index: usize) -> Result<HttpResponse> {
        let document = r#"{"version": 3, "endpoints": [{"endpoint": "/a", "backend": [
            {"url_pattern": "/b", "host": ["http://127.0.0.1:8000"]}]}]}"#;
        let request = HttpRequest::get("/v1/fleets/default/versions")
            .with_body("POST", Bytes::from(document));
        let request = request.header("if-none-match", "*");
        self.request(index, request).await?.ok()
    }

    /// Creates `count` tokens in a background task, to produce one event per write.
    pub fn spawn_writes(&self, worker: usize, count: usize) -> JoinHandle<Result<()>> {
        let server = self.http(0);
        let requests: Vec<_> = (0..count)
            .map(|n| {
                let body = json!({ "name": format!("w{worker}-{n}"), "role": "viewer" });
                self.authorised(HttpRequest::json("POST", "/v1/tokens", &body))
            })
            .collect();
        tokio::spawn(async move {
            for request in requests {
                request.send(server, TIMEOUT).await?.ok()?;
            }
            Ok(())
        })
    }

    /// Opens a new event stream after `last`, or from the beginning, and reads until it has `count` events or has caught up.
    /// Returns their ids.
    pub async fn stream_event_ids(
        &self,
        manager: usize,
        last: Option<(u64, u32)>,
        count: usize,
    ) -> Result<Vec<(u64, u32)>> {
        let mut stream = TcpStream::connect(self.http(manager)).await?;
        let resume = last.map_or(String::new(), |(index, position)| {
            format!("last-event-id: {index}.{position}\r\n")
        });
        let request = format!(
            "GET /v1/events?after=0 HTTP/1.1\r\nhost: h\r\nauthorization: Bearer {}\r\n{resume}\r\n",
            self.token
        );
        stream.write_all(request.as_bytes()).await?;
        let mut text = String::new();
        let mut ids = Vec::new();
        let reading = async {
            let mut buffer = [0; 4096];
            // The first `live` message follows all stored events, so it marks the end of the backlog.
            while ids.len() < count && !text.contains("event: live") {
                let length = stream.read(&mut buffer).await?;
                ensure!(length > 0, "the stream ended: {text}");
                text.push_str(&String::from_utf8_lossy(&buffer[..length]));
                ensure!(text.starts_with("HTTP/1.1 200"), "{text}");
                ids = complete_ids(&text);
            }
            Ok(ids)
        };
        tokio::time::timeout(TIMEOUT, reading)
            .await
            .context("the stream says nothing")?
    }
}

/// Returns the first live statistics that the event stream sends for a fleet.
pub async fn live_statistics(group: &ManagerGroup, index: usize, fleet: &str) -> Result<Value> {
    let mut stream = TcpStream::connect(group.http(index)).await?;
    let request = format!(
        "GET /v1/events?fleet={fleet} HTTP/1.1\r\nhost: h\r\nauthorization: Bearer {}\r\n\r\n",
        group.token
    );
    stream.write_all(request.as_bytes()).await?;
    let mut text = String::new();
    let reading = async {
        let mut buffer = [0; 4096];
        loop {
            let event = text.split("event: live\ndata: ").nth(1);
            if let Some((data, _)) = event.and_then(|it| it.split_once("\n\n")) {
                // No chunked decoding is needed, because chunk boundaries never fall inside a line.
                return Ok(serde_json::from_str(data)?);
            }
            let length = stream.read(&mut buffer).await?;
            ensure!(length > 0, "the stream ended: {text}");
            text.push_str(&String::from_utf8_lossy(&buffer[..length]));
        }
    };
    tokio::time::timeout(TIMEOUT, reading)
        .await
        .context("the stream tells no live figures")?
}

/// Returns the ids of the completely received messages of an event stream.
fn complete_ids(text: &str) -> Vec<(u64, u32)> {
    let Some(end) = text.rfind("\n\n") else {
        return Vec::new();
    };
    let lines = text[..end].lines();
    let ids = lines.filter_map(|line| line.strip_prefix("id: ")?.split_once('.'));
    ids.filter_map(|(index, position)| Some((index.parse().ok()?, position.parse().ok()?)))
        .collect()
}

pub fn header(response: &HttpResponse, name: &str) -> Result<String> {
    let value = response.headers.get(name);
    let value = value.with_context(|| format!("{name} is missing: {}", response.excerpt()))?;
    Ok(value.to_str()?.to_owned())
}

pub fn assert_problem(response: &HttpResponse, status: u16, kind: &str) -> Result<()> {
    ensure!(
        response.status.as_u16() == status,
        "{} instead of {status}: {}",
        response.status,
        response.excerpt()
    );
    let body = response.json()?;
    let has_kind = body["type"].as_str().is_some_and(|it| it.ends_with(kind));
    ensure!(has_kind, "{kind} is expected: {body}");
    Ok(())
}
