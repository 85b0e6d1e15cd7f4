//! Runs the handbook's container commands on a Docker engine: first the node's image alone, then the Compose file.

use std::net::{Ipv4Addr, SocketAddr};
use std::path::Path;
use std::process::Command;
use std::time::Instant;

use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};

use super::artifacts::ArtifactSource;
use super::load::LoadGenerator;
use super::report::{ScenarioReport, rounded_seconds};
use super::shell::{ensure_documented, retry, sh};
use super::{http, images};
use crate::debian::{HAPROXY, PROMETHEUS};
use crate::run;

const HANDBOOK_PAGE: &str = "deploy/handbook/guides";
const GATEWAY: SocketAddr = localhost(8080);
const DASHBOARD: SocketAddr = localhost(9897);
const PROMETHEUS_API: SocketAddr = localhost(9090);

const fn localhost(port: u16) -> SocketAddr {
    SocketAddr::new(std::net::IpAddr::V4(Ipv4Addr::LOCALHOST), port)
}

/// Builds our images, and stand-ins from Debian's programs for the two that Compose would pull.
///
/// # Errors
/// An image cannot be built.
pub fn prepare(artifacts: &ArtifactSource, state: &Path) -> Result<()> {
    artifacts.write_images(state)?;
    let haproxy = json!({"Cmd": ["/usr/bin/haproxy", "-f", "/usr/local/etc/haproxy/haproxy.cfg"]});
    images::write_stand_in(&HAPROXY, "haproxy:3.4-alpine", &haproxy, state)?;
    let prometheus =
        json!({"Cmd": ["/usr/bin/prometheus", "--config.file=/etc/prometheus/prometheus.yml"]});
    images::write_stand_in(&PROMETHEUS, "prom/prometheus:v3.17.1", &prometheus, state)?;
    // The scenario edits the sample configuration, so it works on a copy.
    std::fs::create_dir(state.join("deploy"))?;
    let mut copy = run::in_repository("cp");
    run::run(
        copy.args(["-r", "deploy/compose", "deploy/monitoring"])
            .arg(state.join("deploy")),
    )
}

/// Runs the scenario, inside the sandbox.
///
/// # Errors
/// A step fails.
pub fn run(report: &mut ScenarioReport) -> Result<()> {
    report.step("Docker starts and loads the images", || {
        run::run(&mut Command::new(super::script_path("docker.sh")))?;
        sh("mkdir -p .docker/cli-plugins; ln -s \"$(command -v docker-compose)\" .docker/cli-plugins/")?;
        run_handbook_command("docker load -i target/images/krakend-node-0.5.0.tar")?;
        run_handbook_command("docker load -i target/images/krakend-cluster-manager-0.5.0.tar")?;
        sh("for image in stand-ins/*.tar; do docker load -i $image; done")
    })?;
    images::measure_sizes(report)?;
    std::env::set_current_dir("deploy/compose")?;
    report.step(
        "the node's image keeps the contract of KrakenD's",
        check_image_contract,
    )?;
    report.step("two variables make it join a fleet", join_fleet)?;
    let outcome = check_stack(report);
    sh("docker compose logs --timestamps > /var/log/compose.log || true")?;
    outcome?;
    report.step("`down --volumes` leaves nothing", || {
        run_handbook_command("docker compose down --volumes")?;
        let leftovers =
            sh("docker ps --all --quiet; docker volume ls --quiet --filter name=krakend")?;
        ensure!(leftovers.is_empty(), "left over: {leftovers}");
        Ok(())
    })
}

fn run_handbook_command(command: &str) -> Result<String> {
    sh(ensure_documented(HANDBOOK_PAGE, command)?)
}

fn check_image_contract() -> Result<()> {
    let run = |arguments: &str| {
        sh(&format!(
            "docker run --rm --read-only krakend-node:0.5.0 {arguments} 2>&1"
        ))
    };
    let version = run("version")?;
    ensure!(version.contains("KrakenD Version:"), "{version}");
    run("check -c krakend.json")?;
    run(
        "sh -ec 'test -x /usr/bin/krakend; test $PWD = /etc/krakend; grep -q BEGIN /etc/ssl/certs/ca-certificates.crt'",
    )?;
    ensure!(
        run("check -c missing.json").is_err(),
        "a failed check exits with 0"
    );

    let derived = "FROM krakend-node:0.5.0\nCOPY krakend.json /etc/krakend/\nRUN krakend check -c krakend.json";
    sh(&format!(
        "echo '{derived}' | docker build --tag derived --file - gateway"
    ))?;
    let start = ensure_documented(
        HANDBOOK_PAGE,
        r#"docker run -d --name gateway -p 8080:8080 -v "$PWD:/etc/krakend:ro" krakend-node:0.5.0"#,
    )?;
    let variants = [
        (format!("cd gateway; {start}"), "1000"),
        (
            "docker run -d --name gateway -p 8080:8080 --read-only --user 4711 derived".to_owned(),
            "4711",
        ),
    ];
    for (start, expected_uid) in variants {
        sh(&start)?;
        retry(30, || http::get(GATEWAY, "/__health"))?;
        let uid = sh("docker exec gateway awk '/^Uid/ { print $2 }' /proc/1/status")?;
        ensure!(uid == expected_uid, "the gateway runs as uid {uid}");
        let exit_code = sh(
            "docker stop gateway >/dev/null; docker wait gateway; docker rm --volumes gateway >/dev/null",
        )?;
        ensure!(
            exit_code == "0",
            "`docker stop` ended the gateway with {exit_code}"
        );
    }
    Ok(())
}

/// Checks that a node container joins a fleet. The configuration in the image `derived` has no `/joined`, so that endpoint must
/// come from the manager.
fn join_fleet() -> Result<()> {
    sh(r#"secret=$(openssl rand -hex 32)
        docker network create fleet
        docker run -d --name manager --hostname manager --network fleet -e KRAKEND_CM_JOIN_SECRET=$secret krakend-cluster-manager:0.5.0
        docker run -d --name gateway --network fleet -p 8080:8080 --read-only \
            -e KRAKEND_NODE_SEED=manager:7000 -e KRAKEND_NODE_JOIN_SECRET=$secret derived"#)?;
    retry(60, || http::get(GATEWAY, "/__health"))?;
    let backend =
        json!({"host": ["http://manager:9897"], "url_pattern": "/livez", "encoding": "no-op"});
    let endpoint = json!({"endpoint": "/joined", "output_encoding": "no-op", "backend": [backend]});
    let config = json!({"version": 3, "endpoints": [endpoint]});
    sh(&format!(
        "echo '{config}' | docker exec -i manager krakend-cluster-manager config publish - --yes --wait"
    ))?;
    retry(10, || http::get(GATEWAY, "/joined"))?;
    sh("docker rm --force --volumes gateway manager; docker network rm fleet").map(drop)
}

fn check_stack(report: &mut ScenarioReport) -> Result<()> {
    let start = Instant::now();
    report.step("one command starts the stack", || {
        run_handbook_command("docker compose up -d")?;
        retry(60, || http::get(GATEWAY, "/orders"))
    })?;
    report.measure("seconds_to_first_response", rounded_seconds(start));
    report.step(
        "the group is healthy, and Prometheus scrapes all six",
        || {
            wait_until_healthy()?;
            let token = run_handbook_command(
                "docker compose exec manager-1 cat /run/secrets/manager/admin-token",
            )?;
            ensure!(
                token.len() == 64,
                "the admin token has {} characters",
                token.len()
            );
            http::get(DASHBOARD, "/readyz")?;
            retry(90, || {
                let result: Value = serde_json::from_str(&http::get(
                    PROMETHEUS_API,
                    "/api/v1/query?query=sum(up)",
                )?)?;
                let up = result["data"]["result"][0]["value"][1]
                    .as_str()
                    .context("no samples")?;
                ensure!(up == "6", "{up} targets are up");
                Ok(())
            })
        },
    )?;

    let load = LoadGenerator::start(GATEWAY, "/orders");
    load.step(report, "an edited configuration is published", || {
        sh(r#"sed -i 's|"url_pattern"|"group": "edited", &|' gateway/krakend.json"#)?;
        run_handbook_command("docker compose run --rm publish")?;
        let body = http::get(GATEWAY, "/orders")?;
        ensure!(body.contains("edited"), "{body}");
        Ok(())
    })?;
    load.step(report, "a node stops and comes back", || {
        sh("docker restart --time 60 krakend-node-1")?;
        wait_until_healthy()
    })?;
    load.step(report, "all managers are replaced", || {
        sh("docker compose up -d --force-recreate --no-deps manager-1 manager-2 manager-3")?;
        wait_until_healthy()
    })?;
    load.finish(report)?;

    report.step("`down` and `up` keep the secrets and the versions", || {
        sh("docker compose logs --timestamps > /var/log/compose-first.log; docker compose down; docker compose up -d")?;
        retry(60, || http::get(GATEWAY, "/orders"))?;
        let versions = sh("docker compose exec manager-1 krakend-cluster-manager fleets list --output json")?;
        let versions: Value = serde_json::from_str(&versions)?;
        ensure!(versions["fleets"][0]["version"] == 2, "{versions}");
        wait_until_healthy()
    })
}

fn wait_until_healthy() -> Result<()> {
    let status = "docker compose exec manager-1 krakend-cluster-manager status";
    retry(120, || run_handbook_command(status)).map(drop)
}
