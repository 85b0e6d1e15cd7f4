//! The Helm chart on real pods: pods are replaced, scaled and reconfigured under load, and no request may fail.

mod headless;
mod release;
mod rollouts;
mod second_site;
mod sign_in;
mod variables;

use std::path::Path;
use std::process::Command;
use std::time::Instant;

use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};

use super::artifacts::ArtifactSource;
use super::load::LoadGenerator;
use super::report::{ScenarioReport, rounded_seconds};
use super::shell::{ensure_documented, retry, sh};
use super::tools::RUNTIME;
use super::{http, images};
use crate::image::VERSION;
use crate::run;
use release::{DEPLOYMENT, GatewayConfig};

const GUIDES: &str = "deploy/handbook/guides";
/// Starts the backend, BusyBox's web server from the node's image, in a namespace that outlives the Helm releases.
const START_BACKEND: &str = "kubectl run backend --image krakend-node:0.5.0 --port 8000 --expose -- \
    sh -c 'echo {} > /tmp/orders.json; exec httpd -f -p 8000 -h /tmp'; kubectl wait --for condition=Ready pod/backend --timeout 2m";

#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum IpFamilies {
    Ipv4,
    Ipv6,
    Ipv4Ipv6,
    Ipv6Ipv4,
}

impl IpFamilies {
    fn script_argument(self) -> &'static str {
        match self {
            Self::Ipv4 => "IPv4",
            Self::Ipv6 => "IPv6",
            Self::Ipv4Ipv6 => "IPv4,IPv6",
            Self::Ipv6Ipv4 => "IPv6,IPv4",
        }
    }
}

/// Builds the images.
///
/// # Errors
/// An image cannot be built.
pub fn prepare(artifacts: &ArtifactSource, state: &Path) -> Result<()> {
    artifacts.write_images(state)?;
    let pause = json!({"Entrypoint": ["/usr/bin/catatonit", "-P"]});
    images::write_stand_in(&RUNTIME, "pause:1", &pause, state)?;
    artifacts.write_chart(state)
}

/// Runs the scenario, inside the sandbox.
///
/// # Errors
/// A step fails.
pub fn run(report: &mut ScenarioReport, families: IpFamilies) -> Result<()> {
    report.step("Kubernetes starts and imports the images", || {
        let plugins = std::env::var_os("CNI_PLUGINS").context("CNI_PLUGINS is not set")?;
        run::run(Command::new(super::script_path("kubernetes.sh")).arg(plugins).arg(families.script_argument()))?;
        sh("for image in target/images/*.tar stand-ins/*.tar; do ctr --namespace k8s.io images import $image; done")?;
        sh(START_BACKEND)?;
        release::enter_namespace("first")
    })?;
    images::measure_sizes(report)?;
    let outcome = scenario(report);
    sh(
        "{ kubectl get all,pvc -A -o wide; kubectl get events -A; } > /var/log/objects.log || true",
    )?;
    outcome
}

fn scenario(report: &mut ScenarioReport) -> Result<()> {
    install(report)?;
    let load = LoadGenerator::start(release::gateway_address()?, "/orders");
    load.step(
        report,
        "three rolling updates without a licence",
        rolling_updates,
    )?;
    load.step(
        report,
        "a commit adds a variable and its use, and is reverted",
        variables::add_and_revert,
    )?;
    load.step(report, "a licence is installed", install_license)?;
    // This revision has the licence and the first configuration.
    let licensed = release::revision()?;
    load.step(report, "scaling from 3 to 8 and back", || {
        [8, 3].into_iter().try_for_each(scale)
    })?;
    load.step(report, "the leader is deleted", delete_leader)?;
    load.step(report, "all managers are deleted", || {
        sh("kubectl delete pods --selector app.kubernetes.io/component=manager")?;
        release::wait_until_healthy(3)
    })?;
    load.step(
        report,
        "a good upgrade replaces no pod",
        rollouts::good_upgrade,
    )?;
    load.step(
        report,
        "a bad upgrade reaches the canary alone, goes back and fails",
        rollouts::bad_upgrade,
    )?;
    load.step(
        report,
        "a rollback publishes the earlier configuration",
        || rollouts::rollback(licensed),
    )?;
    load.step(
        report,
        "a restart during a canary does not skip the approval",
        rollouts::restart_during_canary,
    )?;
    load.step(
        report,
        "a resync does not undo an operator's rollback",
        rollouts::resync,
    )?;
    load.step(
        report,
        "a renamed variable is refused until the pods have both names",
        variables::rename,
    )?;
    load.step(
        report,
        "a rollback removes the variables and their use",
        || variables::rollback(licensed),
    )?;
    load.finish(report)?;

    let start = Instant::now();
    report.step(
        "the group is healthy within two minutes of a force-killed pod",
        force_kill,
    )?;
    report.measure("seconds_to_healthy_after_kill", rounded_seconds(start));
    report.step("a second fleet restarts nothing", add_fleet)?;
    report.step(
        "a pod signs in with its service account",
        sign_in::service_account,
    )?;
    second_site::run(report)?;
    headless::run(report)?;
    report.step("a backup restores into a new installation", restore)
}

fn run_handbook_command(command: &str) -> Result<String> {
    sh(ensure_documented(GUIDES, command)?)
}

fn install(report: &mut ScenarioReport) -> Result<()> {
    GatewayConfig::good("v1").write()?;
    let start = Instant::now();
    report.step("`helm install` leads to a response", || {
        // The images are on the machine, so the registry is left out.
        let command = "helm install krakend deploy/helm/krakend-cluster --set image.registry=$REGISTRY --set-file fleets.default.config=krakend.json --wait";
        sh(&format!("REGISTRY=; {}", ensure_documented(GUIDES, command)?))?;
        retry(60, || http::get(release::gateway_address()?, "/orders"))
    })?;
    report.measure("seconds_to_first_response", rounded_seconds(start));
    report.step("the group is healthy", || release::wait_until_healthy(3))
}

fn rolling_updates() -> Result<()> {
    for _ in 0..3 {
        release::restart_gateways()?;
    }
    release::wait_until_healthy(3)
}

fn install_license() -> Result<()> {
    run_handbook_command(
        "kubectl exec krakend-manager-0 -- krakend-cluster-manager license issue --secret-file /run/secrets/krakend/manager/group-secret --subscriber Acme --max-nodes 10 > license",
    )?;
    run_handbook_command("kubectl create secret generic krakend-license --from-file license")?;
    run_handbook_command(
        "helm upgrade krakend deploy/helm/krakend-cluster --reuse-values --set existingSecret.license=krakend-license --wait",
    )?;
    sh("kubectl rollout status statefulset/krakend-manager --timeout 5m")?;
    retry(60, || {
        let license = release::manager_json("license show")?;
        ensure!(license.to_string().contains("Acme"), "{license}");
        Ok(())
    })
}

fn scale(replicas: usize) -> Result<()> {
    sh(&format!(
        "kubectl scale {DEPLOYMENT} --replicas {replicas}; kubectl rollout status {DEPLOYMENT} --timeout 5m"
    ))?;
    release::wait_until_healthy(replicas)
}

fn delete_leader() -> Result<()> {
    delete_leader_pod()?;
    release::wait_until_healthy(3)
}

fn delete_leader_pod() -> Result<()> {
    let list = release::manager_json("managers list")?;
    let mut managers = list["managers"].as_array().into_iter().flatten();
    let leader = managers.find(|manager| manager["role"] == "leader");
    let name = leader.and_then(|leader| leader["name"].as_str());
    sh(&format!(
        "kubectl delete pod {}",
        name.context("no leader")?
    ))
    .map(drop)
}

fn force_kill() -> Result<()> {
    let start = Instant::now();
    let pods = release::gateway_pods()?;
    let name = &pods.first().context("no gateway")?.name;
    // `--force` alone still sends SIGTERM first. SIGSTOP keeps the node from leaving gracefully before it is killed.
    sh(&format!(
        "id=$(kubectl get pod {name} -o jsonpath='{{.status.containerStatuses[0].containerID}}')
         ctr --namespace k8s.io tasks kill --signal STOP ${{id#*//}}
         kubectl delete pod {name} --force --grace-period 0"
    ))?;
    retry(120, || {
        let nodes = release::live_nodes()?;
        ensure!(
            nodes.iter().all(|node| node["name"] != **name),
            "{name} is still listed"
        );
        Ok(())
    })?;
    release::wait_until_healthy(3)?;
    ensure!(
        start.elapsed().as_secs() <= 120,
        "it took {:?}",
        start.elapsed()
    );
    Ok(())
}

/// The new fleet's configuration is a template with a file in a subdirectory. Its pods have an
/// account, a container and a port of their own, and respond in each of the cluster's IP families.
fn add_fleet() -> Result<()> {
    let template = GatewayConfig::good("{{ .service.marker }}")
        .to_json()
        .to_string();
    let files = json!({"settings/service.json": r#"{"marker": "shop"}"#});
    let shop = json!({
        "replicas": 1, "configName": "krakend.tmpl", "config": template, "files": files,
        "serviceAccount": {"create": true},
        "service": {"ipFamilyPolicy": "PreferDualStack"},
        "extraContainers": [sidecar()],
        "extraPorts": [{"name": "sidecar", "containerPort": 9000, "servicePort": 9001}],
    });
    std::fs::write("shop.json", json!({"fleets": {"shop": shop}}).to_string())?;
    let uids = "kubectl get pods -o jsonpath='{.items[*].metadata.uid}' --selector \
        'app.kubernetes.io/component in (manager,gateway),krakend-cluster/fleet!=shop'";
    let before = sh(uids)?;
    sh(
        "helm upgrade krakend deploy/helm/krakend-cluster --reuse-values --values shop.json --wait",
    )?;
    for ip in release::service_ips("krakend-gateway-shop")? {
        let body = retry(30, || http::get((ip, 80).into(), "/orders"))?;
        ensure!(body.contains("shop"), "{body}");
        retry(30, || http::get((ip, 9001).into(), "/nsswitch.conf"))?;
    }
    ensure!(sh(uids)? == before, "pods were replaced");
    Ok(())
}

/// A container that serves the image's `/etc` on port 9000.
fn sidecar() -> Value {
    json!({
        "name": "sidecar", "image": format!("krakend-node:{VERSION}"),
        "command": ["httpd", "-f", "-p", "9000", "-h", "/etc"],
        "securityContext": {"allowPrivilegeEscalation": false, "capabilities": {"drop": ["ALL"]}},
    })
}

fn restore() -> Result<()> {
    let serving = http::get(release::gateway_address()?, "/orders")?;
    let backed_up_version = release::newest_version()?;
    run_handbook_command(
        "kubectl exec krakend-manager-0 -- krakend-cluster-manager snapshot save - > cluster.backup",
    )?;
    run_handbook_command(
        "kubectl get secret krakend-manager krakend-join krakend-fleet-tokens -o yaml | grep -vE '^    (namespace|resourceVersion|uid):' > secrets.yaml",
    )?;
    let scheduled =
        sh("for i in 0 1 2; do kubectl exec krakend-manager-$i -- ls /var/backups/krakend; done")?;
    ensure!(
        !scheduled.is_empty(),
        "no manager has written a scheduled backup"
    );
    sh(
        "helm uninstall krakend --wait; kubectl wait --for delete pods --selector app.kubernetes.io/component=manager --timeout 2m",
    )?;
    sh("kubectl get secret/krakend-manager secret/krakend-join pvc/data-krakend-manager-0 pvc/backups-krakend-manager-0")
        .context("uninstalling keeps secrets and volumes")?;

    release::enter_namespace("second")?;
    let config = GatewayConfig::good("not-from-the-backup").to_json();
    std::fs::write(
        "values.yaml",
        json!({"fleets": {"default": {"config": config}}}).to_string(),
    )?;
    run_handbook_command("kubectl create -f secrets.yaml")?;
    run_handbook_command(
        "helm install krakend deploy/helm/krakend-cluster -f values.yaml --set managers.restore=true",
    )?;
    retry(120, || {
        sh("kubectl logs krakend-manager-0 -c restore | grep waiting")
    })?;
    run_handbook_command(
        "kubectl exec -i krakend-manager-0 -c restore -- restore - < cluster.backup",
    )?;
    sh("kubectl rollout status statefulset/krakend-manager --timeout 5m")?;
    // Argo CD runs the hooks of an upgrade at its first sync too.
    sh("helm upgrade krakend deploy/helm/krakend-cluster --reuse-values --wait")?;
    run_handbook_command(
        "kubectl exec krakend-manager-0 -- krakend-cluster-manager snapshot review --confirm --token-file /var/lib/krakend-cluster-manager/data/admin-token",
    )?;
    ensure!(
        release::newest_version()? == backed_up_version,
        "a version was published over the backup"
    );
    let restored = retry(180, || http::get(release::gateway_address()?, "/orders"))?;
    ensure!(
        restored == serving,
        "the fleet served {serving}, and now {restored}"
    );
    // The nodes recorded in the backup never left this group, so they are only removed after the grace period.
    retry(60, || release::wait_until_healthy(3))
}
