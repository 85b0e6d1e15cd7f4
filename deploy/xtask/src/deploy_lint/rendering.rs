//! Checks properties of the rendered chart that neither `helm lint` nor a schema can see.

use std::process::Command;

use anyhow::{Context, Result, bail, ensure};

use super::{CHART, HelmCli, VALUES_FILES};
use crate::run::{self, TempDir};

const MINIMAL: &str = VALUES_FILES[0];
const FULL: &str = VALUES_FILES[1];
const GATEWAYS_ONLY: &str = VALUES_FILES[2];

/// Invalid `--set` assignments on top of the minimal values, each with text that its error must contain.
const INVALID_VALUES: [(&str, &str); 17] = [
    (
        "externalManagers={managers.example.org:7000}",
        "with externalManagers",
    ),
    (
        "externalManagers={https://managers.example.org}",
        "externalManagers",
    ),
    ("managers.service.enabled=false", "enabled"),
    (
        "fleetDefaults.serviceAccount.create=true,fleetDefaults.serviceAccount.name=gw,fleets.shop.replicas=1",
        "creates the service account",
    ),
    ("installation.fleet.shop.gateway=embedded", "fleet"),
    ("managers.image.digest=latest", "digest"),
    (
        "fleets.default.service.externalTraficPolicy=Local",
        "externalTraficPolicy",
    ),
    (
        "fleets.default.extraPorts[0].name=exporter",
        "containerPort",
    ),
    (
        "fleets.default.extraPorts[0].name=metrics,fleets.default.extraPorts[0].containerPort=9090",
        "name",
    ),
    ("managers.replicas=2", "replicas"),
    ("fleets.default.replica=3", "replica"),
    ("fleets.Shop.replicas=3", "Shop"),
    ("fleets.default.rollout.verify=soon", "verify"),
    ("fleets.default.existingConfigMap=other", "either config"),
    ("fleets.shop.files.a=text", "files need a config"),
    (
        "fleets.default.files.a/b=1x,fleets.default.files.a__b=2x",
        "share the key",
    ),
    (
        "fullnameOverride=a-name-that-is-too-long-for-the-name-of-a-job",
        "40 characters",
    ),
];

/// Text that the full values must produce, each with the kind and name of its object.
const EXPECTED_TEXT: [(&str, &str, &str); 20] = [
    ("ServiceMonitor", "edge-manager", "\"key\":\"ca.crt\""),
    (
        "StatefulSet",
        "edge-manager",
        "KRAKEND_CM_METRICS_TOKEN_FILE",
    ),
    (
        "Service",
        "edge-manager-nodes",
        "{\"name\":\"nodes\",\"port\":443,\"targetPort\":\"nodes\"}",
    ),
    ("NetworkPolicy", "edge-manager", "198.51.100.0/24"),
    ("StatefulSet", "edge-manager", "manager:1.0@sha256:0123"),
    (
        "StatefulSet",
        "edge-manager",
        "serviceAccountName: \"edge-manager\"",
    ),
    ("StatefulSet", "edge-manager", "[::]:9897"),
    ("ServiceAccount", "\"edge-manager\"", "example.org/role"),
    ("NetworkPolicy", "edge-manager", "port: 9100"),
    (
        "Deployment",
        "edge-gateway-shop",
        "serviceAccountName: \"shop\"",
    ),
    ("Deployment", "edge-gateway-shop", "name: agent"),
    ("Deployment", "edge-gateway-shop", "KRAKEND_NODE_THREADS"),
    // A fleet's limit is merged with the default requests.
    ("Deployment", "edge-gateway-shop", "memory: 1Gi"),
    ("Deployment", "edge-gateway-shop", "memory: 128Mi"),
    ("Deployment", "edge-gateway-shop", "[::]:7080"),
    (
        "Service",
        "edge-gateway-shop",
        "allocateLoadBalancerNodePorts: false",
    ),
    ("Service", "edge-gateway-shop", "\"port\":1235"),
    ("NetworkPolicy", "edge-gateway-shop", "port: 9090"),
    ("NetworkPolicy", "edge-gateway-shop", "port: 1234"),
    ("Job", "edge-publish-shop", "sidecar.istio.io/inject"),
];

/// Runs every check of this module.
pub(super) fn check(helm: &HelmCli) -> Result<()> {
    let minimal = helm.render(MINIMAL, &[])?;
    let full = helm.render(FULL, &[])?;
    check_determinism(helm, &full)?;
    check_pod_replacement(helm)?;
    check_optional_values(&full)?;
    check_start_job(helm, &minimal)?;
    check_policy(helm, &minimal)?;
    check_memory_limit(helm)?;
    check_backup_recipients(helm)?;
    check_restore(helm)?;
    check_gateways_only(helm)?;
    check_subchart(helm)?;
    check_invalid_values(helm)
}

fn objects(rendered: &str) -> impl Iterator<Item = &str> {
    rendered.split("\n---\n")
}

/// Finds the first object of this kind whose name begins with `name`.
fn find_object<'a>(rendered: &'a str, kind: &str, name: &str) -> Result<&'a str> {
    let header = format!("\nkind: {kind}\nmetadata:\n  name: {name}");
    objects(rendered)
        .find(|object| object.contains(&header))
        .with_context(|| format!("the chart renders no {kind} {name}"))
}

fn object_name(object: &str) -> Result<&str> {
    object
        .lines()
        .find_map(|line| line.strip_prefix("  name: "))
        .context("an object has no name")
}

/// Argo CD renders the chart at every sync, and without access to the cluster.
fn check_determinism(helm: &HelmCli, rendered: &str) -> Result<()> {
    ensure!(
        rendered == helm.render(FULL, &[])?,
        "two renderings of the same values differ"
    );
    ensure!(
        !rendered.contains("\nkind: Secret\n"),
        "the chart renders a Secret"
    );
    for entry in std::fs::read_dir(run::repo_root().join(CHART).join("templates"))? {
        let path = entry?.path();
        ensure!(
            !std::fs::read_to_string(&path)?.contains("lookup "),
            "{} uses lookup",
            path.display()
        );
    }
    Ok(())
}

fn check_pod_replacement(helm: &HelmCli) -> Result<()> {
    let workloads = |extra: &[&str]| {
        let only = [
            "-s",
            "templates/gateways.yaml",
            "-s",
            "templates/managers.yaml",
        ];
        helm.render(MINIMAL, &[&only, extra].concat())
    };
    ensure!(
        workloads(&[])? == workloads(&["--set", "fleets.default.config.timeout=1s"])?,
        "a new configuration would replace pods"
    );
    let managers = |extra: &[&str]| {
        helm.render(
            MINIMAL,
            &[&["-s", "templates/managers.yaml"], extra].concat(),
        )
    };
    ensure!(
        managers(&[])? == managers(&["--set", "fleets.shop.replicas=1"])?,
        "a new fleet would restart the managers"
    );
    let with_dollar = managers(&["--set", "managers.settings.name=$(A)"])?;
    ensure!(
        with_dollar.contains("\"$$(A)\"") && with_dollar.contains("\"$(POD_NAME)."),
        "only the user's settings must be escaped from Kubernetes' expansion"
    );
    Ok(())
}

fn check_optional_values(full: &str) -> Result<()> {
    for (kind, name, text) in EXPECTED_TEXT {
        let object = find_object(full, kind, &format!("{name}\n"))?;
        ensure!(object.contains(text), "{kind} {name} lacks `{text}`");
    }
    ensure!(
        !full.contains("runAsUser") && !full.contains("fsGroup:"),
        "OpenShift refuses a fixed user or group"
    );
    ensure!(
        !full.contains("name: ignored"),
        "a common label replaces one of the chart's"
    );
    // Selectors and claim templates are immutable.
    for (kind, name) in [
        ("StatefulSet", "edge-manager"),
        ("Deployment", "edge-gateway-shop"),
    ] {
        let object = find_object(full, kind, name)?;
        let labelled = object.matches("cost-centre:").count();
        ensure!(
            labelled == 2,
            "common labels belong on the {kind} and its pods, and nowhere else"
        );
        let selector = object
            .split("\n  selector:")
            .nth(1)
            .and_then(|rest| rest.split("\n  template:").next());
        ensure!(
            !selector.context("no selector")?.contains("pod-hash"),
            "the {kind}'s selector changes with its pods"
        );
    }
    Ok(())
}

/// Hooks after an upgrade wait for ready pods, so a revert depends on this Job.
fn check_start_job(helm: &HelmCli, minimal: &str) -> Result<()> {
    let with_variable =
        helm.render(MINIMAL, &["--set", "fleets.default.settings.variables.A=a"])?;
    let mut services = Vec::new();
    for rendered in [minimal, &with_variable] {
        let job = find_object(rendered, "Job", "krakend-start-default-")?;
        ensure!(!job.contains("helm.sh/hook"), "the Job `start` is a hook");
        let service = object_name(find_object(rendered, "Service", "krakend-pods-default-")?)?;
        ensure!(
            job.contains(service),
            "the Job `start` does not look for {service}"
        );
        services.push(service);
    }
    ensure!(
        services[0] != services[1],
        "the Job `start` would take old pods for new ones"
    );
    Ok(())
}

fn check_policy(helm: &HelmCli, minimal: &str) -> Result<()> {
    let with_policy = [
        "--set",
        "installation.fleets.default.policy.recommended=true",
    ];
    ensure!(
        minimal.contains("--canary") && !helm.render(MINIMAL, &with_policy)?.contains("--canary"),
        "a publication must leave a declared policy alone"
    );
    Ok(())
}

fn check_memory_limit(helm: &HelmCli) -> Result<()> {
    for (request, limit) in [("128Mi", "1024Mi"), ("1.5Gi", "3072Mi"), ("2G", "3816Mi")] {
        let value = format!("fleets.default.resources.requests.memory={request}");
        let rendered = helm.render(MINIMAL, &["--set", &value])?;
        let gateways = find_object(&rendered, "Deployment", "krakend-gateway-default")?;
        ensure!(
            gateways.contains(&format!("memory: {limit}")),
            "a gateway that requests {request} is not limited to {limit}"
        );
    }
    Ok(())
}

fn check_backup_recipients(helm: &HelmCli) -> Result<()> {
    let recipient = "age1ql3z7hjy54pw3hyww5ayyfg7zqgvc7w3j2elw8zmrj2kg5sfn9aqmcac8p";
    let values =
        format!("managers.backups.enabled=true,managers.backups.recipients={{{recipient}}}");
    let rendered = helm.render(MINIMAL, &["--set", &values])?;
    ensure!(
        rendered.contains("KRAKEND_CM_BACKUP_RECIPIENTS") && rendered.contains(recipient),
        "the managers do not get the recipients of their backups"
    );
    Ok(())
}

/// Argo CD runs the hooks of installations and upgrades alike, so no Job may write, whatever its hook.
fn check_restore(helm: &HelmCli) -> Result<()> {
    let rendered = helm.render(FULL, &["--set", "managers.restore=true"])?;
    ensure!(
        !rendered.contains("KRAKEND_CM_SERVER\n"),
        "a Job calls the managers during a restore"
    );
    for name in ["edge-publish-shop", "edge-apply"] {
        let count = rendered.matches(&format!("\n  name: {name}\n")).count();
        ensure!(
            count == 1 && find_object(&rendered, "Job", name)?.contains("hook: pre-install\n"),
            "a restore must replace a leftover Job {name} with one that does nothing"
        );
    }
    Ok(())
}

fn check_gateways_only(helm: &HelmCli) -> Result<()> {
    let rendered = helm.render(GATEWAYS_ONLY, &[])?;
    ensure!(
        !rendered.contains("component: manager") && !rendered.contains("\nkind: Job\n"),
        "a release of gateways alone has managers or Jobs"
    );
    let gateways = find_object(&rendered, "Deployment", "krakend-gateway-branch")?;
    ensure!(
        gateways.contains("\"managers.example.org:7000,[2001:db8::1]:7000\"")
            && gateways.contains("KRAKEND_NODE_GOSSIP"),
        "the gateways do not use the external managers"
    );
    ensure!(
        helm.render(GATEWAYS_ONLY, &["--set", "existingSecret.join="])
            .is_err(),
        "gateways alone would wait for a Secret that nothing creates"
    );
    Ok(())
}

/// The parent has a condition, global values, and a template with the name that a chart called
/// `krakend` would give it.
fn check_subchart(helm: &HelmCli) -> Result<()> {
    let parent = TempDir::new(&std::env::temp_dir(), "xtask-parent-chart")?;
    for dir in ["charts", "templates"] {
        std::fs::create_dir(parent.path().join(dir))?;
    }
    let mut copy = Command::new("cp");
    run::run(
        copy.arg("-r")
            .arg(run::repo_root().join(CHART))
            .arg(parent.path().join("charts")),
    )?;
    let files = [
        (
            "Chart.yaml",
            "{apiVersion: v2, name: krakend, version: 1.0.0, dependencies: \
             [{name: krakend-cluster, version: '*', alias: gateway, condition: gateway.enabled}]}",
        ),
        (
            "values.yaml",
            "{global: {imageRegistry: example.org, imagePullSecrets: [pull]}, \
             gateway: {enabled: true, fleets: {default: {config: {version: 3}}}}}",
        ),
        (
            "templates/_helpers.tpl",
            r#"{{ define "krakend.name" }}parent{{ end }}"#,
        ),
    ];
    for (name, text) in files {
        std::fs::write(parent.path().join(name), text)?;
    }
    let rendered = run::capture(helm.command().args(["template", "shop"]).arg(parent.path()))?;
    let gateways = find_object(&rendered, "Deployment", "shop-gateway-default")?;
    ensure!(
        gateways.contains("example.org/krakend-node") && gateways.contains("name: pull"),
        "the subchart ignores its parent's global values"
    );
    Ok(())
}

fn check_invalid_values(helm: &HelmCli) -> Result<()> {
    for (assignment, expected) in INVALID_VALUES {
        let Err(error) = helm.render(MINIMAL, &["--set", assignment]) else {
            bail!("the chart accepts {assignment}");
        };
        // Skip the first line of the error, which repeats the command.
        let message = error.to_string();
        let mut reason = message.lines().skip(1);
        ensure!(
            reason.any(|line| line.contains(expected)),
            "{assignment} is rejected for another reason: {message}"
        );
    }
    Ok(())
}
