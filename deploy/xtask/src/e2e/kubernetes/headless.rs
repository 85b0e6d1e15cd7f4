//! Tests a backend behind a headless Service, whose pods are replaced under load and during an
//! outage of DNS.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::thread;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};

use super::release::{self, GatewayConfig};
use crate::e2e::http::HttpConnection;
use crate::e2e::load::LoadGenerator;
use crate::e2e::report::ScenarioReport;
use crate::e2e::shell::{retry, sh};
use crate::image::VERSION;

const KUBECTL: &str = "kubectl --namespace default";
const PATH: &str = "/pods";
const SAMPLE_REQUESTS: usize = 300;
/// Longer than the gateway's records and the resolver's timeouts last.
const OUTAGE: Duration = Duration::from_secs(40);

pub fn run(report: &mut ScenarioReport) -> Result<()> {
    report.step(
        "three pods behind a headless Service share the requests",
        || {
            start_backend()?;
            publish()?;
            wait_for_fair_shares().map(drop)
        },
    )?;
    let load = LoadGenerator::start(release::gateway_address()?, PATH);
    load.step(report, "the backend's pods are replaced", replace_pods)?;
    load.step(
        report,
        "one is deleted while DNS is down",
        delete_pod_without_dns,
    )?;
    load.step(report, "they are replaced again", replace_pods)?;
    report.measure("requests_of_each_backend_pod", wait_for_fair_shares()?);
    load.finish(report)
}

/// Each pod is a gateway that responds with its own name, and keeps connections alive.
fn start_backend() -> Result<()> {
    let data = json!({"static": {"strategy": "always", "data": {"pod": "$(POD)"}}});
    let backend = json!({"host": ["http://localhost:8000"], "url_pattern": "/__health"});
    let endpoint = json!({"endpoint": "/", "extra_config": {"proxy": data}, "backend": [backend]});
    let config = json!({"version": 3, "port": 8000, "endpoints": [endpoint]});
    let script = format!("echo '{config}' > /tmp/pod.json; exec krakend-node run -c /tmp/pod.json");
    let container = json!({
        "name": "pod",
        "image": format!("krakend-node:{VERSION}"),
        "command": ["sh", "-c", script],
        "env": [{"name": "POD", "valueFrom": {"fieldRef": {"fieldPath": "metadata.name"}}}],
        "readinessProbe": {"httpGet": {"path": "/__health", "port": 8000}, "periodSeconds": 1},
    });
    let labels = json!({"app": "pods"});
    let deployment = json!({
        "apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": "pods"},
        "spec": {
            "replicas": 3, "minReadySeconds": 10, "selector": {"matchLabels": labels},
            "template": {"metadata": {"labels": labels}, "spec": {"containers": [container]}},
        },
    });
    let service = json!({
        "apiVersion": "v1", "kind": "Service", "metadata": {"name": "pods"},
        "spec": {"clusterIP": "None", "selector": labels, "ports": [{"port": 8000}]},
    });
    std::fs::write("pods.json", format!("{deployment}\n{service}"))?;
    sh(&format!("{KUBECTL} apply -f pods.json"))?;
    wait_for_pods()
}

/// The endpoint has no failover, and its host needs a search domain.
fn publish() -> Result<()> {
    let mut config = GatewayConfig::good("v1").to_json();
    let backend = json!({"host": ["http://pods.default:8000"], "url_pattern": "/"});
    let endpoints = config["endpoints"].as_array_mut().context("no endpoints")?;
    endpoints.push(json!({"endpoint": PATH, "backend": [backend]}));
    std::fs::write("headless.json", config.to_string())?;
    sh(
        "kubectl exec -i krakend-manager-0 -c manager -- krakend-cluster-manager config publish - --now --reason e2e --wait < headless.json",
    )?;
    Ok(())
}

fn wait_for_pods() -> Result<()> {
    sh(&format!(
        "{KUBECTL} rollout status deployment/pods --timeout 3m"
    ))
    .map(drop)
}

fn replace_pods() -> Result<()> {
    sh(&format!("{KUBECTL} rollout restart deployment/pods"))?;
    wait_for_pods()?;
    wait_for_fair_shares().map(drop)
}

fn delete_pod_without_dns() -> Result<()> {
    // The sandbox has its own process ids, so this is its CoreDNS.
    let dns_pid = sh("pgrep --exact coredns")?;
    sh(&format!("kill -STOP {dns_pid}"))?;
    thread::sleep(OUTAGE / 2);
    let deleted = sh(&format!(
        "{KUBECTL} delete $({KUBECTL} get pods --selector app=pods -o name | sed -n 1p)"
    ));
    thread::sleep(OUTAGE / 2);
    sh(&format!("kill -CONT {dns_pid}"))?;
    deleted?;
    wait_for_fair_shares().map(drop)
}

/// Checks every gateway, because CoreDNS's cache may have left one with only the replaced pods' addresses.
fn wait_for_fair_shares() -> Result<Vec<usize>> {
    let mut shares = Vec::new();
    for gateway in release::gateway_pods()? {
        shares = wait_for_fair_shares_at(gateway.address)?;
    }
    Ok(shares)
}

/// Waits until each of three pods gets a quarter to a half of one client's requests.
fn wait_for_fair_shares_at(gateway: SocketAddr) -> Result<Vec<usize>> {
    retry(90, || {
        let mut connection = HttpConnection::open(gateway)?;
        let mut requests = BTreeMap::<String, usize>::new();
        for _ in 0..SAMPLE_REQUESTS {
            let body: Value = serde_json::from_str(&connection.get(PATH)?.into_ok()?)?;
            *requests.entry(body["pod"].to_string()).or_default() += 1;
        }
        let fair = SAMPLE_REQUESTS / 4..=SAMPLE_REQUESTS / 2;
        let is_fair = requests.len() == 3 && requests.values().all(|count| fair.contains(count));
        ensure!(is_fair, "the shares are {requests:?}");
        Ok(requests.into_values().collect())
    })
}
