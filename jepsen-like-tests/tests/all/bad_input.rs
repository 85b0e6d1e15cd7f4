//! Feeds bad input to the real binaries. Each case must change nothing and produce a message that says what is wrong, where, and
//! how to fix it.

use std::{net::SocketAddr, path::Path, process::Stdio, time::Duration};

use anyhow::{Context, Result, bail};
use bytes::Bytes;
use jepsen_like_tests::{
    http::{HttpRequest, HttpResponse},
    managers::{ManagerProcess, PORTS_PER_MANAGER, write_private, write_secret},
    options::sibling_bin_dir,
    ports,
    wait::{PollResult, until},
};
use tokio::process::Command;

const TIMEOUT: Duration = Duration::from_secs(30);
const EXIT_SETTINGS: i32 = 78;

/// A group with a single manager, in its own temporary directory.
struct SingleManagerGroup {
    dir: tempfile::TempDir,
    manager: ManagerProcess,
    token: String,
}

impl SingleManagerGroup {
    async fn start() -> Result<Self> {
        let dir = tempfile::tempdir()?;
        let secret = dir.path().join("group-secret");
        write_secret(&secret)?;
        let mut manager = new_manager(dir.path(), 1)?;
        manager.configure(&[manager.peer_address], &secret, 5)?;
        manager.start()?;
        let token = until("the admin token", TIMEOUT, || async {
            Ok(match std::fs::read_to_string(manager.admin_token_path()) {
                Ok(token) => PollResult::Ready(token.trim().to_owned()),
                Err(error) => PollResult::Pending(error.to_string()),
            })
        })
        .await?;
        Ok(Self {
            dir,
            manager,
            token,
        })
    }

    fn http(&self) -> SocketAddr {
        self.manager.http
    }

    async fn request(&self, request: HttpRequest) -> Result<HttpResponse> {
        let bearer = format!("Bearer {}", self.token);
        request
            .header("authorization", bearer)
            .send(self.http(), TIMEOUT)
            .await
    }

    async fn publish(
        &self,
        document: &str,
        precondition: Option<(&'static str, &str)>,
    ) -> Result<HttpResponse> {
        let body = Bytes::from(document.to_owned());
        let mut request = HttpRequest::get("/v1/fleets/default/versions").with_body("POST", body);
        if let Some((name, value)) = precondition {
            request = request.header(name, value);
        }
        self.request(request).await
    }

    async fn version_count(&self) -> Result<usize> {
        let list = self
            .request(HttpRequest::get("/v1/fleets/default/versions"))
            .await?;
        let list = list.ok()?.json()?;
        Ok(list["versions"].as_array().map_or(0, Vec::len))
    }
}

fn new_manager(dir: &Path, number: usize) -> Result<ManagerProcess> {
    let binary = sibling_bin_dir()?.join("krakend-cluster-manager");
    let ports = ports::reserve_many(PORTS_PER_MANAGER)?;
    ManagerProcess::new(number, dir, &binary, [ports[0], ports[1], ports[2]])
}

/// Runs a binary to completion and returns its exit code and combined output.
async fn run(binary: &str, arguments: &[&str]) -> Result<(i32, String)> {
    let binary = sibling_bin_dir()?.join(binary);
    let mut command = Command::new(&binary);
    command
        .args(arguments)
        .stdin(Stdio::null())
        .kill_on_drop(true);
    let output = tokio::time::timeout(TIMEOUT, command.output())
        .await
        .with_context(|| format!("{} {arguments:?} goes on", binary.display()))??;
    let text = [output.stdout, output.stderr].concat();
    let code = output.status.code().context("ended by a signal")?;
    Ok((code, String::from_utf8_lossy(&text).into_owned()))
}

async fn assert_settings_rejected(manager: &ManagerProcess, fragments: &[&str]) -> Result<()> {
    let settings = manager.settings_path();
    let settings = settings.to_str().context("a path")?;
    let (code, text) = run("krakend-cluster-manager", &["--settings", settings]).await?;
    if code != EXIT_SETTINGS {
        bail!("exit code {code} instead of {EXIT_SETTINGS}: {text}");
    }
    assert_contains_all(&text, fragments)
}

fn assert_contains_all(text: &str, fragments: &[&str]) -> Result<()> {
    match fragments.iter().find(|fragment| !text.contains(*fragment)) {
        Some(fragment) => bail!("{fragment:?} is missing in: {text}"),
        None => Ok(()),
    }
}

fn assert_problem(response: &HttpResponse, status: u16, fragments: &[&str]) -> Result<()> {
    if response.status.as_u16() != status {
        bail!(
            "{} instead of {status}: {}",
            response.status,
            response.excerpt()
        );
    }
    let problem = response.json()?;
    if problem["status"] != status || !problem["type"].is_string() {
        bail!("no problem details: {problem}");
    }
    assert_contains_all(problem["detail"].as_str().unwrap_or_default(), fragments)
}

const VALID_DOCUMENT: &str = r#"{"version": 3, "endpoints": [
  {"endpoint": "/a", "backend": [{"url_pattern": "/b", "host": ["http://127.0.0.1:8000"]}]}
]}"#;

#[tokio::test]
async fn a_broken_settings_file_ends_with_78_and_names_file_and_key() -> Result<()> {
    let dir = tempfile::tempdir()?;
    let manager = new_manager(dir.path(), 1)?;
    std::fs::write(manager.settings_path(), "bootstrap_expct: 3\n")?;
    assert_settings_rejected(
        &manager,
        &["cluster-manager.yml", "bootstrap_expct", "bootstrap_expect"],
    )
    .await?;
    std::fs::write(manager.settings_path(), "name: [\n")?;
    assert_settings_rejected(&manager, &["cluster-manager.yml", "line"]).await?;
    let service = dir.path().join("service.yml");
    std::fs::write(&service, "sed: 127.0.0.1:7000\n")?;
    let service = service.to_str().context("a path")?;
    let (code, text) = run("krakend-node", &["--settings", service]).await?;
    assert_eq!(code, EXIT_SETTINGS, "{text}");
    assert_contains_all(&text, &["sed", "seed"])?;
    let (code, _) = run("krakend-cluster-manager", &["--no-such-flag"]).await?;
    assert_eq!(code, 2);
    Ok(())
}

#[tokio::test]
async fn a_port_in_use_a_missing_and_an_open_secret_say_what_to_do() -> Result<()> {
    let dir = tempfile::tempdir()?;
    let manager = new_manager(dir.path(), 1)?;
    let secret = dir.path().join("group-secret");
    manager.configure(&[manager.peer_address], &secret, 5)?;
    assert_settings_rejected(&manager, &["group-secret", "openssl rand -hex 32"]).await?;
    write_private(&secret, "not hexadecimal\n")?;
    assert_settings_rejected(&manager, &["group-secret", "64 hexadecimal digits"]).await?;
    std::fs::remove_file(&secret)?;
    write_secret(&secret)?;
    use std::os::unix::fs::PermissionsExt;
    std::fs::set_permissions(&secret, std::fs::Permissions::from_mode(0o644))?;
    assert_settings_rejected(&manager, &["group-secret", "chmod 600"]).await?;
    std::fs::set_permissions(&secret, std::fs::Permissions::from_mode(0o600))?;
    let _taken = std::net::TcpListener::bind(manager.http)?;
    let address = manager.http.to_string();
    // A transient failure is worth a restart, so it exits with 1 rather than `EXIT_SETTINGS`. Examples are a port in use and an
    // address that is missing while the machine boots.
    let settings = manager.settings_path();
    let settings = settings.to_str().context("a path")?;
    let (code, text) = run("krakend-cluster-manager", &["--settings", settings]).await?;
    assert_eq!(code, 1, "{text}");
    assert_contains_all(&text, &["listen_http", &address, "in use"])?;
    let unknown = [
        "--settings",
        settings,
        "--listen-http",
        "manager-1.invalid:9897",
    ];
    let (code, text) = run("krakend-cluster-manager", &unknown).await?;
    assert_eq!(code, 1, "{text}");
    let missing = ["--settings", settings, "--listen-http", "192.0.2.1:9897"];
    let (code, text) = run("krakend-cluster-manager", &missing).await?;
    assert_eq!(code, 1, "{text}");
    assert_contains_all(&text, &["192.0.2.1:9897", "not an address of this machine"])
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_broken_configuration_is_refused_with_line_and_column_and_changes_nothing() -> Result<()>
{
    let group = SingleManagerGroup::start().await?;
    let first = Some(("if-none-match", "*"));
    let cases: [(&str, &[&str]); 6] = [
        (
            "{\"version\": 3,\n  \"endpoints\": [}",
            &["line 2", "column"],
        ),
        ("{\"version\": 2}", &["line 1", "version"]),
        (
            r#"{"version": 3, "endpoints": [{"endpoint": "/a", "backend": []}]}"#,
            &["backend"],
        ),
        (&VALID_DOCUMENT.replace("/b", "/b/{id}"), &["line 2", "id"]),
        (
            r#"{"version": 3, "endpoints": [
              {"endpoint": "/a", "backend": [{"url_pattern": "/b", "host": ["http://127.0.0.1:8000"]}]},
              {"endpoint": "/a", "backend": [{"url_pattern": "/c", "host": ["http://127.0.0.1:8000"]}]}
            ]}"#,
            &["line 3", "/a"],
        ),
        (
            r#"{"version": 3, "endpoints": [], "extra_config": {"router": {"health_path": "/up/:id"}}}"#,
            &["health_path"],
        ),
    ];
    for (document, fragments) in cases {
        let response = group.publish(document, first).await?;
        assert_problem(&response, 422, fragments)?;
        let findings = &response.json()?["findings"];
        assert!(findings[0]["line"].is_u64() && findings[0]["code"].is_string());
    }
    assert_eq!(group.version_count().await?, 0);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_stale_parent_an_oversized_body_and_a_bad_token_change_nothing() -> Result<()> {
    let group = SingleManagerGroup::start().await?;
    assert_problem(
        &group.publish(VALID_DOCUMENT, None).await?,
        428,
        &["If-None-Match: *"],
    )?;
    let first = group
        .publish(VALID_DOCUMENT, Some(("if-none-match", "*")))
        .await?
        .ok()?;
    let digest = first.json()?["digest"]
        .as_str()
        .context("a digest")?
        .to_owned();
    let changed = VALID_DOCUMENT.replace("/b", "/c");
    let etag = format!("\"{digest}\"");
    group
        .publish(&changed, Some(("if-match", &etag)))
        .await?
        .ok()?;
    let stale = group
        .publish(VALID_DOCUMENT, Some(("if-match", &etag)))
        .await?;
    assert_problem(&stale, 409, &["admin published version 2"])?;
    let stale = stale.json()?;
    assert_eq!(stale["current"]["number"], 2);
    assert_contains_all(
        stale["diff"].as_str().unwrap_or_default(),
        &["-", "/b", "+", "/c"],
    )?;
    let large = format!(
        "{{\"version\": 3, \"name\": \"{}\"}}",
        "x".repeat(16_900_000)
    );
    assert_problem(
        &group.publish(&large, Some(("if-match", &etag))).await?,
        413,
        &["16777216", "max_document_bytes"],
    )?;
    let bad = HttpRequest::get("/v1/nodes").header("authorization", "Bearer kcm_wrong");
    assert_problem(
        &bad.send(group.http(), TIMEOUT).await?,
        401,
        &["admin-token"],
    )?;
    let none = HttpRequest::get("/v1/nodes")
        .send(group.http(), TIMEOUT)
        .await?;
    assert_problem(&none, 401, &["Authorization: Bearer"])?;
    assert_eq!(group.version_count().await?, 2);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_retried_publication_with_the_same_key_is_done_once() -> Result<()> {
    let group = SingleManagerGroup::start().await?;
    let request = |document: &str| {
        HttpRequest::get("/v1/fleets/default/versions")
            .with_body("POST", Bytes::from(document.to_owned()))
            .header("if-none-match", "*")
            .header("idempotency-key", "7f1e")
    };
    let first = group.request(request(VALID_DOCUMENT)).await?.ok()?.json()?;
    let retry = group.request(request(VALID_DOCUMENT)).await?.ok()?.json()?;
    assert_eq!(first, retry);
    let other = group
        .request(request(&VALID_DOCUMENT.replace("/b", "/c")))
        .await?;
    assert_problem(&other, 422, &["Idempotency-Key"])?;
    assert_eq!(group.version_count().await?, 1);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_second_manager_cannot_open_the_same_data_directory() -> Result<()> {
    let group = SingleManagerGroup::start().await?;
    let ports = ports::reserve_many(PORTS_PER_MANAGER)?;
    let flags = [
        ("--listen-http", ports[0]),
        ("--listen-nodes", ports[1]),
        ("--listen-managers", ports[2]),
    ]
    .map(|(flag, port)| format!("{flag}=127.0.0.1:{port}"));
    let settings = group.manager.settings_path();
    let mut arguments = vec!["--settings", settings.to_str().context("a path")?];
    arguments.extend(flags.iter().map(String::as_str));
    let (code, text) = run("krakend-cluster-manager", &arguments).await?;
    assert_eq!(code, 1, "{text}");
    assert_contains_all(&text, &["data"])?;
    drop(group.dir);
    Ok(())
}

/// Waits until a manager's log contains all of `fragments`.
async fn wait_for_log(manager: &ManagerProcess, fragments: &[&str]) -> Result<()> {
    until("a line in the log", TIMEOUT, || async {
        let log = std::fs::read_to_string(manager.log_path())?;
        Ok(match assert_contains_all(&log, fragments) {
            Ok(()) => PollResult::Ready(()),
            Err(error) => PollResult::Pending(error.to_string()),
        })
    })
    .await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn managers_with_different_secrets_do_not_form_a_group_and_say_why() -> Result<()> {
    let dir = tempfile::tempdir()?;
    let mut managers = [new_manager(dir.path(), 1)?, new_manager(dir.path(), 2)?];
    let peers = [managers[0].peer_address, managers[1].peer_address];
    for manager in &mut managers {
        let secret = manager.dir.join("group-secret");
        write_secret(&secret)?;
        manager.configure(&peers, &secret, 5)?;
        manager.start()?;
    }
    for (manager, other) in [(&managers[0], peers[1]), (&managers[1], peers[0])] {
        let other = other.to_string();
        wait_for_log(
            manager,
            &["1 of 2 managers are up", &other, "another group secret"],
        )
        .await?;
        assert!(!manager.admin_token_path().exists());
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_data_directory_of_another_group_is_named_and_the_manager_stops() -> Result<()> {
    let group = SingleManagerGroup::start().await?;
    let other = group.dir.path().join("other");
    std::fs::create_dir_all(&other)?;
    let mut second = new_manager(&other, 2)?;
    let secret = group.dir.path().join("group-secret");
    second.configure(&[second.peer_address], &secret, 5)?;
    second.start()?;
    until("a second group", TIMEOUT, || async {
        Ok(PollResult::ready_if(
            second.admin_token_path().exists(),
            "no admin token",
        ))
    })
    .await?;
    let process = second.process.as_mut().context("started")?;
    process.terminate()?;
    process.wait(TIMEOUT).await?;
    second.configure(
        &[second.peer_address, group.manager.peer_address],
        &secret,
        5,
    )?;
    second.start()?;
    let process = second.process.as_mut().context("started")?;
    let status = process.wait(TIMEOUT).await?;
    assert_eq!(status.code(), Some(1));
    wait_for_log(
        &second,
        &[
            "belongs to group",
            &group.manager.peer_address.to_string(),
            "data_dir",
        ],
    )
    .await
}
