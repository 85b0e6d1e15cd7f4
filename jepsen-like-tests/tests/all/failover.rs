//! The embedded gateway's own features, published to a fleet: ejected hosts, wildcards and the PROXY protocol.

use anyhow::{Result, ensure};
use jepsen_like_tests::http::HttpRequest;
use jepsen_like_tests::wait::{PollResult, until};
use serde_json::json;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpSocket, TcpStream};

use crate::group::TIMEOUT;
use crate::test_fleet::{NODES, TestFleet};

async fn wait_for_ejecting_nodes(fleet: &TestFleet, count: usize) -> Result<()> {
    until("the API lists the ejected hosts", TIMEOUT, || async {
        let nodes = fleet.get("/v1/nodes").await?["nodes"].take();
        let ejecting = (0..NODES).filter(|it| nodes[it]["ejected_hosts"][0].is_object());
        Ok(PollResult::ready_if(ejecting.count() == count, &nodes))
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn an_ejected_host_shows_in_the_api_alarms_and_metrics_until_it_is_removed() -> Result<()> {
    let fleet = TestFleet::start(1).await?;
    let refusing = TcpSocket::new_v4()?;
    refusing.bind(([127, 0, 0, 1], 0).into())?;
    let dead = format!("http://{}", refusing.local_addr()?);
    let mut document = fleet.document("failover");
    document["host"] = json!([fleet.backend.url(), dead]);
    document["extra_config"] = json!({"krakend-node/failover": {"ejection_time": "1h"}});
    fleet.publish(&document, "--wait", 0).await?;
    for node in (0..NODES).cycle().take(10 * NODES) {
        HttpRequest::get("/users/1")
            .send(fleet.pool.public(node), TIMEOUT)
            .await?
            .ok()?;
    }
    wait_for_ejecting_nodes(&fleet, NODES).await?;
    let alarms = fleet.get("/v1/status").await?["alarms"].to_string();
    ensure!(
        alarms.contains(&format!("{dead} on 3 nodes (no connection)")),
        "{alarms}"
    );
    let metrics = fleet
        .group
        .request(0, HttpRequest::get("/metrics"))
        .await?
        .ok()?
        .body;
    let expected = format!(
        "krakend_cluster_backend_host_ejected_nodes{{fleet=\"default\",host=\"{dead}\"}} 3"
    );
    ensure!(String::from_utf8_lossy(&metrics).contains(&expected));
    let expected = format!("krakend_node_backend_host_ejected{{host=\"{dead}\"}} 1");
    ensure!(fleet.pool.metrics(0).await?.contains(&expected));

    document["host"] = json!([fleet.backend.url()]);
    document["endpoints"][1] =
        json!({"endpoint": "/__catchall", "backend": [{"url_pattern": "/"}]});
    let output = fleet
        .publish(&document, "--wait --yes --expect lost-protection:/*", 0)
        .await?;
    ensure!(
        output.contains("GET /admin is removed, so its requests go to /__catchall"),
        "{output}"
    );
    wait_for_ejecting_nodes(&fleet, 0).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_host_that_is_a_secret_is_reported_by_its_reference() -> Result<()> {
    let refusing = TcpSocket::new_v4()?;
    refusing.bind(([127, 0, 0, 88], 0).into())?;
    let secrets = tempfile::tempdir()?;
    let url = format!("http://{}", refusing.local_addr()?);
    std::fs::write(secrets.path().join("partner"), url)?;
    let settings = format!(
        "gateway: embedded\nsecrets_dir: {}",
        secrets.path().display()
    );
    let fleet = TestFleet::start_with_each_settings(1, |_| settings.clone()).await?;
    let mut document = fleet.document("failover");
    document["host"] = json!(["${secret:partner}", fleet.backend.url()]);
    document["extra_config"] = json!({"krakend-node/failover": {"ejection_time": "1h"}});
    fleet.publish(&document, "--wait", 0).await?;
    for node in (0..NODES).cycle().take(10 * NODES) {
        HttpRequest::get("/users/1")
            .send(fleet.pool.public(node), TIMEOUT)
            .await?;
    }
    wait_for_ejecting_nodes(&fleet, NODES).await?;
    for (command, exit_code) in [("status", 2), ("failures", 0)] {
        let output = fleet.run(command, exit_code).await?;
        ensure!(
            output.contains("${secret:partner}") && !output.contains("127.0.0.88"),
            "{output}"
        );
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_limit_tells_the_clients_of_a_balancer_apart_with_either_gateway() -> Result<()> {
    let krakend = krakend_test_tools::find_krakend();
    let settings = |node| {
        let gateway = match krakend.as_ref().filter(|_| node == 0) {
            Some(binary) => format!("gateway: krakend\nkrakend_bin: {}", binary.display()),
            None => "gateway: embedded".to_owned(),
        };
        format!("{gateway}\ntrusted_proxies: none\nproxy_protocol_from: [127.0.0.77, 10.0.0.0/8]")
    };
    let fleet = TestFleet::start_with_each_settings(1, settings).await?;
    let mut document = fleet.document("limited");
    let limit =
        json!({"client_max_rate": 1, "client_capacity": 1, "every": "1h", "strategy": "ip"});
    document["endpoints"][0]["extra_config"] = json!({"qos/ratelimit/router": limit});
    fleet.publish(&document, "--wait", 0).await?;
    for node in 0..2 {
        for (client, status) in [(1, "200"), (2, "200"), (1, "429")] {
            let balancer = TcpSocket::new_v4()?;
            balancer.bind(([127, 0, 0, 77], 0).into())?;
            let mut stream: TcpStream = balancer.connect(fleet.pool.public(node)).await?;
            let request = format!(
                "PROXY TCP4 203.0.113.{client} 10.0.0.1 4000 80\r\nGET /users/1 HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n"
            );
            stream.write_all(request.as_bytes()).await?;
            let mut response = String::new();
            tokio::time::timeout(TIMEOUT, stream.read_to_string(&mut response)).await??;
            ensure!(
                response.split(' ').nth(1) == Some(status),
                "node {node}: {response}"
            );
        }
    }
    Ok(())
}
