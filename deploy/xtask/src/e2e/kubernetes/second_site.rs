//! Tests a release of gateways alone, which reach the managers only through their Service.

use std::net::{IpAddr, SocketAddr};

use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};

use super::release::{self, GatewayConfig};
use super::{delete_leader_pod, run_handbook_command};
use crate::e2e::http;
use crate::e2e::load::LoadGenerator;
use crate::e2e::report::ScenarioReport;
use crate::e2e::shell::{retry, sh};

const NODES: usize = 3;
const CHAIN: &str = "second-site";

pub fn run(report: &mut ScenarioReport) -> Result<()> {
    let mut iptables = "";
    report.step("gateways alone join through one exposed address", || {
        let managers = expose_managers()?;
        iptables = if managers.is_ipv6() {
            "ip6tables"
        } else {
            "iptables"
        };
        block_direct_sessions(iptables)?;
        install_gateways(managers)?;
        wait_until_joined()?;
        block_only_second_site(iptables)?;
        write_config("branch-v1")?;
        run_handbook_command("helm upgrade krakend deploy/helm/krakend-cluster --reuse-values --set-file fleets.branch.config=branch.json --wait")?;
        sh("kubectl --context branch rollout status deployment/krakend-gateway-branch --timeout 3m")?;
        wait_for_marker("branch-v1")
    })?;
    let load = LoadGenerator::start(gateway_address()?, "/stock");
    load.step(report, "they get a version from the next leader", || {
        delete_leader_pod()?;
        sh("kubectl wait --for condition=Ready --timeout 3m pod/krakend-manager-{0,1,2}")?;
        write_config("branch-v2")?;
        sh("kubectl exec -i krakend-manager-0 -c manager -- krakend-cluster-manager config publish - --fleet branch --now --reason e2e --wait < branch.json")?;
        wait_for_marker("branch-v2")?;
        retry(60, || release::manager_cli("status")).map(drop)
    })?;
    load.finish(report)?;
    let relayed = nodes()?
        .into_iter()
        .filter(|node| !node["relayed_by"].is_null());
    report.measure("relayed_nodes_of_the_second_site", relayed.count());
    sh(&format!(
        "helm uninstall krakend --kube-context branch --wait
         kubectl --context branch wait --for delete pods --all --timeout 2m
         {iptables} --flush {CHAIN}"
    ))
    .map(drop)
}

fn write_config(marker: &str) -> Result<()> {
    let config = GatewayConfig::good(marker).to_json();
    Ok(std::fs::write("branch.json", config.to_string())?)
}

/// The sandbox has no load balancers, so the Service's own address stands for one.
fn expose_managers() -> Result<SocketAddr> {
    let values = json!({
        "managers": {"nodeService": {"enabled": true, "type": "ClusterIP"}},
        "fleets": {"branch": {"replicas": 0}},
    });
    std::fs::write("main.yaml", values.to_string())?;
    run_handbook_command(
        "helm upgrade krakend deploy/helm/krakend-cluster --reuse-values -f main.yaml --wait",
    )?;
    let ips = release::service_ips("krakend-manager-nodes")?;
    Ok(SocketAddr::new(*ips.first().context("no address")?, 7000))
}

/// The sandbox enforces no NetworkPolicy. This drops what later pods send to a manager's own address.
fn block_direct_sessions(iptables: &str) -> Result<()> {
    sh(&format!(
        "{iptables} --new {CHAIN}
         for ip in $(kubectl get pods -o jsonpath='{{.items[*].status.podIP}}'); do {iptables} --append {CHAIN} --source $ip --jump RETURN; done
         {iptables} --append {CHAIN} --jump DROP
         {iptables} --insert FORWARD --protocol tcp --dport 7000 --match conntrack ! --ctstate DNAT --jump {CHAIN}"
    ))
    .map(drop)
}

/// Lets the publishing Job through, which is a later pod too.
fn block_only_second_site(iptables: &str) -> Result<()> {
    sh(&format!(
        "for ip in $(kubectl --context branch get pods -o jsonpath='{{.items[*].status.podIP}}'); do {iptables} --insert {CHAIN} --source $ip --jump DROP; done
         {iptables} --delete {CHAIN} --jump DROP"
    ))
    .map(drop)
}

/// The kubelet takes up to two minutes to give the managers a new fleet's join secret.
fn wait_until_joined() -> Result<()> {
    retry(240, || {
        let joined = nodes()?.len();
        ensure!(joined == NODES, "{joined} nodes have joined");
        Ok(())
    })
}

fn install_gateways(managers: SocketAddr) -> Result<()> {
    sh("kubectl create namespace branch
        kubectl config set-context branch --cluster sandbox --user admin --namespace branch")?;
    let values = json!({
        "externalManagers": [managers],
        "existingSecret": {"join": "krakend-join"},
        "fleets": {"branch": {"replicas": NODES}},
    });
    std::fs::write("branch.yaml", values.to_string())?;
    for command in [
        "kubectl get secret krakend-join -o jsonpath='{.data.branch}' | base64 -d | kubectl --context branch create secret generic krakend-join --from-file branch=/dev/stdin",
        "helm install krakend deploy/helm/krakend-cluster --kube-context branch -f branch.yaml",
    ] {
        run_handbook_command(command)?;
    }
    Ok(())
}

fn gateway_address() -> Result<SocketAddr> {
    let ip = sh(
        "kubectl --context branch get service krakend-gateway-branch -o jsonpath='{.spec.clusterIP}'",
    )?;
    Ok(SocketAddr::new(ip.trim().parse()?, 80))
}

fn wait_for_marker(marker: &str) -> Result<()> {
    retry(60, || {
        let ips = sh("kubectl --context branch get pods -o jsonpath='{.items[*].status.podIP}'")?;
        ensure!(
            ips.split_whitespace().count() == NODES,
            "the pods are {ips}"
        );
        for ip in ips.split_whitespace() {
            let body = http::get(SocketAddr::new(ip.parse::<IpAddr>()?, 8080), "/orders")?;
            ensure!(body.contains(marker), "{ip} serves {body}");
        }
        Ok(())
    })
}

fn nodes() -> Result<Vec<Value>> {
    let list = release::manager_json("nodes list --fleet branch")?;
    list["nodes"]
        .as_array()
        .cloned()
        .context("no list of nodes")
}
