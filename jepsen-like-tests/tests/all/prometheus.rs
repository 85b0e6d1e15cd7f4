//! Tests that a real Prometheus finds managers and nodes through service discovery, loads the rules, and has data for every query
//! of the Grafana dashboard.

use anyhow::{Context, Result, ensure};
use jepsen_like_tests::backend::SampleBackend;
use jepsen_like_tests::http::HttpRequest;
use jepsen_like_tests::managers::write_private;
use jepsen_like_tests::ports::{self, loopback};
use jepsen_like_tests::process::ChildProcess;
use jepsen_like_tests::wait::{PollResult, until};
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use serde_json::{Value, json};
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use crate::group::{ManagerGroup, TIMEOUT};
use crate::pool::NodePool;
use crate::{common, group, operator};

const NODES: usize = 2;
const REQUEST_INTERVAL: Duration = Duration::from_millis(20);
/// Generous, because the tests may run debug builds on two cores.
const SCRAPE_WAIT_TIMEOUT: Duration = Duration::from_secs(120);

/// Finds the directory with `prometheus` and `promtool`: in `PROMETHEUS_DIR`, on the `PATH`, or where `cargo xtask setup`
/// installs them.
pub fn find_prometheus_dir() -> Option<PathBuf> {
    let configured = std::env::var_os("PROMETHEUS_DIR").map(PathBuf::from);
    let path = std::env::var_os("PATH").unwrap_or_default();
    let on_path = std::env::split_paths(&path).collect::<Vec<_>>();
    let cached = common::cache_dir().join("prometheus/usr/bin");
    let all = configured.into_iter().chain(on_path).chain([cached]);
    all.into_iter()
        .find(|dir| dir.join("prometheus").is_file() && dir.join("promtool").is_file())
}

fn monitoring_dir() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../deploy/monitoring")
}

fn percent_encode(text: &str) -> String {
    utf8_percent_encode(text, NON_ALPHANUMERIC).to_string()
}

struct PrometheusServer {
    address: SocketAddr,
    _process: ChildProcess,
}

impl PrometheusServer {
    /// Starts Prometheus with the example configuration and shorter intervals.
    fn start(bin_dir: &Path, group: &ManagerGroup, token: &str) -> Result<Self> {
        let dir = group.dir.path().join("prometheus");
        std::fs::create_dir_all(&dir)?;
        let token_file = dir.join("token");
        write_private(&token_file, token)?;
        let mut text = std::fs::read_to_string(monitoring_dir().join("prometheus.yml"))?;
        for (number, manager) in group.managers.iter().enumerate() {
            let name = format!("manager-{}.example.org:9897", number + 1);
            ensure!(text.contains(&name), "{name} is not in the example");
            text = text.replace(&name, &manager.http.to_string());
        }
        let text = text
            .replace(
                "/etc/prometheus/krakend-ca.pem",
                &group.ca_file().display().to_string(),
            )
            .replace(
                "/etc/prometheus/krakend-token",
                &token_file.display().to_string(),
            )
            .replace("15s", "1s")
            .replace("30s", "2s");
        std::fs::write(dir.join("prometheus.yml"), text)?;
        std::fs::copy(monitoring_dir().join("rules.yml"), dir.join("rules.yml"))?;
        run_promtool(bin_dir, &["check", "config"], &dir.join("prometheus.yml"))?;
        let address = loopback(ports::reserve_many(1)?[0]);
        let arguments = [
            format!("--config.file={}", dir.join("prometheus.yml").display()),
            format!("--storage.tsdb.path={}", dir.join("data").display()),
            format!("--web.listen-address={address}"),
        ];
        let arguments: Vec<&str> = arguments.iter().map(String::as_str).collect();
        let binary = bin_dir.join("prometheus");
        let process = ChildProcess::start("prometheus", &binary, &arguments, &dir.join("log"))?;
        Ok(Self {
            address,
            _process: process,
        })
    }

    async fn get(&self, path: &str) -> Result<Value> {
        let response = HttpRequest::get(path)
            .send(self.address, TIMEOUT)
            .await?
            .ok()?;
        Ok(response.json()?["data"].clone())
    }

    async fn query(&self, query: &str) -> Result<Vec<Value>> {
        let path = format!("/api/v1/query?query={}", percent_encode(query));
        let data = self.get(&path).await?;
        data["result"].as_array().cloned().context("a result")
    }

    async fn wait_for_targets_up(&self, count: usize) -> Result<()> {
        until("all targets are up", SCRAPE_WAIT_TIMEOUT, || async {
            let data = self.get("/api/v1/targets?state=active").await?;
            let targets = data["activeTargets"].as_array().context("targets")?;
            let up = targets.iter().filter(|it| it["health"] == "up").count();
            Ok(PollResult::ready_if(
                up == count && targets.len() == count,
                &data,
            ))
        })
        .await
    }
}

fn run_promtool(bin_dir: &Path, arguments: &[&str], file: &Path) -> Result<()> {
    let mut command = Command::new(bin_dir.join("promtool"));
    let output = command.args(arguments).arg(file).output()?;
    let stderr = String::from_utf8_lossy(&output.stderr).into_owned();
    let stdout = String::from_utf8_lossy(&output.stdout).into_owned();
    ensure!(
        output.status.success(),
        "promtool {arguments:?}: {stdout}{stderr}"
    );
    Ok(())
}

#[test]
fn alerts_fire_when_they_should_and_only_then() -> Result<()> {
    let Some(bin_dir) = find_prometheus_dir() else {
        common::skip("Prometheus: it is not here; `cargo xtask setup` fetches it");
        return Ok(());
    };
    let file = monitoring_dir().join("rules_test.yml");
    run_promtool(&bin_dir, &["test", "rules"], &file)
}

/// Sends requests to all nodes until `stop` is set, and counts the responses from `/users/{id}` in `sent`.
async fn send_traffic(
    nodes: Vec<SocketAddr>,
    stop: Arc<AtomicBool>,
    sent: Arc<AtomicU64>,
) -> Result<()> {
    while !stop.load(Ordering::Relaxed) {
        for node in &nodes {
            HttpRequest::get("/users/7")
                .send(*node, TIMEOUT)
                .await?
                .ok()?;
            sent.fetch_add(1, Ordering::Relaxed);
            let _ = HttpRequest::get("/gone").send(*node, TIMEOUT).await?;
        }
        tokio::time::sleep(REQUEST_INTERVAL).await;
    }
    Ok(())
}

/// Returns the panel title and text of every query in the Grafana dashboard, with its variables substituted as Grafana would.
fn grafana_queries() -> Result<Vec<(String, String)>> {
    let text = std::fs::read_to_string(monitoring_dir().join("grafana.json"))?;
    let dashboard: Value = serde_json::from_str(&text)?;
    let mut queries = Vec::new();
    for panel in dashboard["panels"].as_array().context("panels")? {
        let title = panel["title"].as_str().context("a title")?;
        for target in panel["targets"].as_array().context("targets")? {
            let query = target["expr"].as_str().context("a query")?;
            let query = query
                .replace("$__rate_interval", "20s")
                .replace("$fleet", ".*");
            ensure!(
                !query.contains('$'),
                "{title}: a variable is left in {query}"
            );
            queries.push((title.to_owned(), query));
        }
    }
    ensure!(queries.len() >= 16, "only {} queries", queries.len());
    Ok(queries)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn prometheus_finds_everything_counts_what_was_sent_and_fills_the_board() -> Result<()> {
    let Some(bin_dir) = find_prometheus_dir() else {
        common::skip("Prometheus: it is not here; `cargo xtask setup` fetches it");
        return Ok(());
    };
    run_promtool(
        &bin_dir,
        &["check", "rules"],
        &monitoring_dir().join("rules.yml"),
    )?;
    let group = ManagerGroup::start(3).await?;
    let pool = NodePool::start(&group, NODES).await?;
    pool.wait_until_joined(TIMEOUT).await?;
    let ports = ports::reserve_many(2)?;
    let backend = SampleBackend::start(ports[0]).await?;
    let document = json!({
        "version": 3,
        "host": [backend.url()],
        "endpoints": [
            {"endpoint": "/users/{id}", "backend": [{"url_pattern": "/users/{id}"}]},
            {"endpoint": "/gone", "backend": [
                {"url_pattern": "/gone", "host": [format!("http://{}", loopback(ports[1]))]},
            ]},
        ],
    });
    pool.publish_document(&group, &document).await?;
    let token = json!({ "name": "prometheus", "role": "viewer" });
    let token = group.post(0, "/v1/tokens", &token).await?;
    let token = token["token"].as_str().context("a token")?.to_owned();
    let prometheus = PrometheusServer::start(&bin_dir, &group, &token)?;
    let (stop, sent) = (
        Arc::new(AtomicBool::new(false)),
        Arc::new(AtomicU64::new(0)),
    );
    let nodes = (0..NODES).map(|index| pool.public(index)).collect();
    let load = tokio::spawn(send_traffic(nodes, stop.clone(), sent.clone()));
    prometheus.wait_for_targets_up(3 + NODES).await?;
    for (title, query) in grafana_queries()? {
        until(
            &format!("{title}: {query}"),
            SCRAPE_WAIT_TIMEOUT,
            || async {
                let found = prometheus.query(&query).await?;
                let is_number = |it: &Value| it["value"][1].as_str().is_some_and(|v| v != "NaN");
                Ok(PollResult::ready_if(
                    !found.is_empty() && found.iter().all(is_number),
                    format!("{found:?}"),
                ))
            },
        )
        .await?;
    }
    wait_for_rule_evaluation(&prometheus).await?;
    stop.store(true, Ordering::Relaxed);
    load.await??;
    let sent = sent.load(Ordering::Relaxed).to_string();
    ensure!(sent != "0", "nothing was sent");
    // Each manager counts every request once, because the counters belong to the group and not to the leader.
    let query = r#"sum by (instance) (krakend_cluster_endpoint_requests_total{endpoint="/users/{id}",code="2xx"})"#;
    until(
        &format!("three managers count {sent}"),
        SCRAPE_WAIT_TIMEOUT,
        || async {
            let found = prometheus.query(query).await?;
            let exact = found.iter().filter(|it| it["value"][1] == sent.as_str());
            Ok(PollResult::ready_if(
                found.len() == 3 && exact.count() == 3,
                format!("{found:?}"),
            ))
        },
    )
    .await?;
    // The histogram and the nodes' own metrics must be consistent too.
    let inf = r#"max(krakend_cluster_fleet_request_duration_seconds_bucket{le="+Inf"}) == max(krakend_cluster_fleet_request_duration_seconds_count)"#;
    ensure!(
        !prometheus.query(inf).await?.is_empty(),
        "the histogram has no count"
    );
    let fleets = prometheus
        .query(r#"count by (fleet) (krakend_node_ready)"#)
        .await?;
    ensure!(
        fleets.len() == 1 && fleets[0]["metric"]["fleet"] == "default",
        "{fleets:?}"
    );
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn managers_are_found_and_scraped_over_https_as_the_example_says() -> Result<()> {
    let Some(bin_dir) = find_prometheus_dir() else {
        common::skip("Prometheus: it is not here; `cargo xtask setup` fetches it");
        return Ok(());
    };
    let group = ManagerGroup::start_https(3).await?;
    let create = ["token", "create", "prometheus", "--role", "viewer"];
    let token = until("a token", TIMEOUT, || async {
        Ok(match operator::cli_stdout(&group, &create) {
            Ok(token) => PollResult::Ready(token.trim().to_owned()),
            Err(error) => PollResult::Pending(error.to_string()),
        })
    })
    .await?;
    let prometheus = PrometheusServer::start(&bin_dir, &group, &token)?;
    prometheus.wait_for_targets_up(3).await?;
    let data = prometheus.get("/api/v1/targets?state=active").await?;
    let targets = data["activeTargets"].as_array().context("targets")?;
    let mut urls = targets.iter().filter_map(|it| it["scrapeUrl"].as_str());
    ensure!(urls.all(|url| url.starts_with("https://")), "{data}");
    // The job for nodes also runs its discovery over HTTPS. It finds no nodes, but must not fail.
    let metrics = HttpRequest::get("/metrics")
        .send(prometheus.address, TIMEOUT)
        .await?;
    let metrics = String::from_utf8_lossy(&metrics.ok()?.body).into_owned();
    let failures = metrics
        .lines()
        .find(|it| it.starts_with("prometheus_sd_http_failures_total"));
    ensure!(
        failures.is_some_and(|it| it.ends_with(" 0")),
        "{failures:?}"
    );
    Ok(())
}

async fn wait_for_rule_evaluation(prometheus: &PrometheusServer) -> Result<()> {
    until("all rules are evaluated", SCRAPE_WAIT_TIMEOUT, || async {
        let data = prometheus.get("/api/v1/rules").await?;
        let groups = data["groups"].as_array().context("groups")?;
        let rules = groups.iter().filter_map(|it| it["rules"].as_array());
        let rules: Vec<&Value> = rules.flatten().collect();
        let healthy = rules.iter().filter(|it| it["health"] == "ok").count();
        Ok(PollResult::ready_if(
            rules.len() >= 15 && healthy == rules.len(),
            &data,
        ))
    })
    .await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_discovery_needs_a_token_and_takes_known_roles_only() -> Result<()> {
    let group = ManagerGroup::start(1).await?;
    let path = "/v1/discovery/prometheus";
    let rejected = HttpRequest::get(path).send(group.http(0), TIMEOUT).await?;
    group::assert_problem(&rejected, 401, "unauthenticated")?;
    let wrong = group
        .request(0, HttpRequest::get(format!("{path}?role=gateway")))
        .await?;
    group::assert_problem(&wrong, 400, "bad-role")?;
    let targets = group.get(0, path).await?;
    let http = group.http(0).to_string();
    ensure!(targets[0]["targets"] == json!([http]), "{targets}");
    ensure!(targets[0]["labels"]["role"] == "manager", "{targets}");
    ensure!(targets[0]["labels"]["__scheme__"] == "http", "{targets}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_token_of_the_settings_reads_the_metrics_and_nothing_else() -> Result<()> {
    let dir = tempfile::tempdir()?;
    let file = dir.path().join("token");
    let token = "s".repeat(32);
    write_private(&file, &token)?;
    let settings = format!("metrics_token_file: {}\n", file.display());
    let group = ManagerGroup::start_with_settings(1, &settings).await?;
    for (token, path, status) in [
        (&*token, "/metrics", 200),
        (&*token, "/v1/nodes", 401),
        ("another", "/metrics", 401),
    ] {
        let response = group.request_as(token, HttpRequest::get(path)).await?;
        ensure!(response.status == status, "{path}: {}", response.status);
    }
    Ok(())
}
