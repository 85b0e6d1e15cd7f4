//! Tests the causes of backend failures and the samples of requests, on real nodes with both gateways.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use jepsen_like_tests::http::HttpRequest;
use jepsen_like_tests::wait::{PollResult, until};
use krakend_test_tools::find_krakend;
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};

use crate::group::{TIMEOUT, assert_problem};
use crate::test_fleet::TestFleet;

const TRACE_ID: &str = "4bf92f3577b34da6a3ce929d0e0e4736";
/// Each endpoint's name, the status that its client gets, and the kind of its backend's failure.
const CASES: [(&str, u16, &str); 8] = [
    ("refused", 500, "refused"),
    ("timeout", 500, "timeout"),
    ("dns", 500, "dns"),
    ("tls", 500, "tls"),
    ("reset", 500, "reset"),
    ("status", 500, "status"),
    ("undecodable", 500, "undecodable"),
    ("partial", 200, "refused"),
];

/// Publishes an endpoint for each case. `closing` is the address of a backend that closes without a response, or for
/// `/cut` in the middle of it.
async fn publish_failing_endpoints(fleet: &TestFleet, closing: &str) -> Result<()> {
    let backend = |host: &str, pattern: &str| json!({"host": [host], "url_pattern": pattern});
    let (healthy, refused) = (fleet.backend.url(), backend("http://127.0.0.1:10", "/"));
    let mut breaker = refused.clone();
    breaker["extra_config"] =
        json!({"qos/circuit-breaker": {"interval": 60, "timeout": 60, "max_errors": 1}});
    // A label of more than 63 bytes fails without a query to any name server.
    let unresolvable = format!("http://{}.invalid", "a".repeat(64));
    let backends = [
        ("refused", json!([refused])),
        ("timeout", json!([backend(&healthy, "/slow")])),
        ("dns", json!([backend(&unresolvable, "/")])),
        (
            "tls",
            json!([backend(&healthy.replace("http:", "https:"), "/")]),
        ),
        ("reset", json!([backend(closing, "/")])),
        ("status", json!([backend(&healthy, "/status/503")])),
        ("undecodable", json!([backend(&healthy, "/large/1")])),
        ("partial", json!([backend(&healthy, "/users/1"), refused])),
        (
            "cut",
            json!([{"host": [closing], "url_pattern": "/cut", "encoding": "no-op"}]),
        ),
        ("breaker", json!([breaker])),
        ("slow", json!([backend(&healthy, "/slow")])),
        ("fine", json!([backend(&healthy, "/documents/{id}")])),
        ("limited", json!([backend(&healthy, "/users/1")])),
        ("token", json!([backend(&healthy, "/users/1")])),
        ("upload", json!([backend(&healthy, "/orders/1")])),
    ];
    let logging =
        json!({"telemetry/logging": {"level": "ERROR", "prefix": "[KRAKEND]", "stdout": true}});
    let endpoints = backends.map(|(name, backends)| {
        let timeout = match name {
            "timeout" => "200ms",
            "upload" => "4s",
            _ => "20s",
        };
        let method = if name == "upload" { "POST" } else { "GET" };
        let encoding = if name == "cut" { "no-op" } else { "json" };
        let extra_config = match name {
            "limited" => json!({"qos/ratelimit/router": {"max_rate": 1, "capacity": 1, "every": "1h"}}),
            "token" => json!({"auth/validator": {"alg": "RS256", "jwk_url": "http://127.0.0.1:10/keys", "disable_jwk_security": true}}),
            _ => json!({}),
        };
        json!({"extra_config": extra_config, "method": method, "output_encoding": encoding, "endpoint": format!("/{name}/{{id}}"), "timeout": timeout, "input_query_strings": ["key"], "backend": backends})
    });
    fleet
        .publish(
            &json!({"version": 3, "endpoints": endpoints, "extra_config": logging}),
            "--expect lost-protection:/* --wait",
            0,
        )
        .await
        .map(drop)
}

async fn call(fleet: &TestFleet, node: usize, name: &str) -> Result<u16> {
    let request = HttpRequest::get(format!("/{name}/ada?key=private"))
        .header("x-request-id", format!("id-{name}-{node}"))
        .header("traceparent", format!("00-{TRACE_ID}-00f067aa0ba902b7-01"))
        .header("authorization", "Bearer private");
    Ok(request
        .send(fleet.pool.public(node), TIMEOUT)
        .await?
        .status
        .as_u16())
}

async fn wait_for_sample(fleet: &TestFleet, query: &str) -> Result<Value> {
    until(&format!("a sample for {query}"), TIMEOUT, || async {
        let mut list = fleet.get(&format!("/v1/requests?{query}")).await?;
        ensure!(!list.to_string().contains("private"), "{list}");
        Ok(match list["requests"].get_mut(0) {
            Some(sample) => PollResult::Ready(sample.take()),
            None => PollResult::Pending(list.to_string()),
        })
    })
    .await
}

async fn assert_no_request_in_the_debug_archive(fleet: &TestFleet) -> Result<()> {
    let file = fleet.group.dir.path().join("debug.tar.gz");
    fleet
        .run(&format!("debug bundle {}", file.display()), 0)
        .await?;
    let unpacked = std::process::Command::new("tar")
        .arg("-xzOf")
        .arg(&file)
        .output()?;
    let text = String::from_utf8_lossy(&unpacked.stdout);
    ensure!(
        text.contains("serving version 2"),
        "the node's log is missing"
    );
    let leak = text
        .lines()
        .find(|it| it.contains("=private") || it.contains("[ENDPOINT"));
    ensure!(leak.is_none(), "{leak:?}");
    Ok(())
}

async fn assert_each_cause_is_found(fleet: &TestFleet) -> Result<()> {
    for (name, status, _) in CASES {
        ensure!(call(fleet, 0, name).await? == status, "{name}");
    }
    for name in ["breaker", "breaker", "breaker", "fine", "slow"] {
        call(fleet, 0, name).await?;
    }
    for (name, status, kind) in CASES {
        let sample = wait_for_sample(fleet, &format!("failed=true&request_id=id-{name}-0")).await?;
        let found = json!([
            sample["status"],
            sample["backends"][0]["failure"],
            sample["path"],
            sample["trace_id"],
            sample["client"],
            sample["version"]
        ]);
        ensure!(
            found
                == json!([
                    status,
                    kind,
                    format!("/{name}/ada"),
                    TRACE_ID,
                    "127.0.0.1",
                    2
                ]),
            "{sample}"
        );
    }
    assert_no_request_in_the_debug_archive(fleet).await?;
    ensure!(call(fleet, 0, "cut").await.is_err());
    let cut = wait_for_sample(fleet, "status=502").await?;
    ensure!(cut["backends"][0]["failure"] == "reset", "{cut}");
    let slow = wait_for_sample(fleet, "slow=true&search=slow/ada").await?;
    ensure!(slow["failed"] == false, "{slow}");
    let fine = fleet.get("/v1/requests?failed=true&search=fine").await?;
    ensure!(fine["requests"] == json!([]), "{fine}");
    let failures = fleet.run("failures --since 10m", 0).await?;
    for text in [
        "responded with 503",
        "circuit breaker open",
        "http://127.0.0.1:10",
    ] {
        ensure!(
            failures.contains(text) && !failures.contains("private"),
            "{failures}"
        );
    }
    fleet
        .wait_for_counted_requests(CASES.len() as u64 + 6)
        .await?;
    let statistics = fleet.get("/v1/statistics?range_s=3600").await?;
    ensure!(statistics["totals"]["incomplete"] == 1, "{statistics}");
    Ok(())
}

/// `reasons` are those of the exhausted limit and of the malformed token.
async fn assert_rejections_have_a_reason(fleet: &TestFleet, reasons: [&str; 2]) -> Result<()> {
    ensure!(call(fleet, 0, "limited").await? == 200);
    for ((name, status), reason) in [("limited", 503), ("token", 401)].into_iter().zip(reasons) {
        ensure!(call(fleet, 0, name).await? == status, "{name}");
        let sample = wait_for_sample(fleet, &format!("failed=true&request_id=id-{name}-0")).await?;
        ensure!(sample["rejection"]["reason"] == reason, "{sample}");
    }
    call(fleet, 0, "token").await?;
    let list = fleet.get("/v1/failures").await?;
    let rejections = list["rejections"].as_array().context("rejections")?;
    let found: Vec<_> = (rejections.iter())
        .map(|it| json!([it["status"], it["rejection"]["reason"]]))
        .collect();
    ensure!(
        found == [json!([503, reasons[0]]), json!([401, reasons[1]])],
        "{list}"
    );
    let listed = fleet.run("failures --endpoint /token/{id}", 0).await?;
    ensure!(
        listed.contains("Ended in the gateway") && !listed.contains("/limited"),
        "{listed}"
    );
    Ok(())
}

async fn assert_a_stalled_upload_is_the_clients_fault(fleet: &TestFleet) -> Result<()> {
    let mut client = TcpStream::connect(fleet.pool.public(0)).await?;
    let head = "POST /upload/ada HTTP/1.1\r\nHost: a\r\nContent-Length: 2\r\n\r\n{";
    client.write_all(head.as_bytes()).await?;
    // A real KrakenD responds only when the body continues.
    let mut status = [0; 12];
    let stall = Duration::from_secs(7);
    if (tokio::time::timeout(stall, client.peek(&mut status)).await).is_err() {
        client.write_all(b"}").await?;
    }
    client.read_exact(&mut status).await?;
    ensure!(&status == b"HTTP/1.1 500");
    let sample = wait_for_sample(fleet, "search=upload/ada").await?;
    ensure!(sample["status"] == 408, "{sample}");
    let backend = until("the call is counted", TIMEOUT, || async {
        let statistics = fleet.get("/v1/statistics?range_s=3600").await?;
        let mut backends = statistics["backends"].as_array().into_iter().flatten();
        Ok(match backends.find(|it| it["url_pattern"] == "/orders/1") {
            Some(backend) => PollResult::Ready(backend.clone()),
            None => PollResult::Pending(statistics["backends"].to_string()),
        })
    })
    .await?;
    ensure!(backend["errors"] == 0, "{backend}");
    let failures = fleet.get("/v1/failures?endpoint=/upload/%7Bid%7D").await?;
    ensure!(failures["failures"] == json!([]), "{failures}");
    Ok(())
}

async fn assert_other_faults_of_clients_are_no_server_errors(fleet: &TestFleet) -> Result<()> {
    let response = HttpRequest::get("/fine/a%0Ab")
        .send(fleet.pool.public(0), TIMEOUT)
        .await?;
    ensure!(response.status == 500);
    let sample = wait_for_sample(fleet, "search=fine/a%250Ab").await?;
    ensure!(sample["status"] == 400, "{sample}");

    let mut client = TcpStream::connect(fleet.pool.public(0)).await?;
    let head = "POST /upload/left HTTP/1.1\r\nHost: a\r\nContent-Length: 2\r\n\r\n{";
    client.write_all(head.as_bytes()).await?;
    // The stall is the input. It is long, so that it is most of the request on a busy machine too.
    tokio::time::sleep(Duration::from_secs(3)).await;
    drop(client);
    let sample = wait_for_sample(fleet, "search=upload/left").await?;
    ensure!(sample["status"] == 408, "{sample}");
    Ok(())
}

async fn assert_settings_reduce_the_samples(fleet: &TestFleet) -> Result<()> {
    call(fleet, 1, "refused").await?;
    call(fleet, 2, "refused").await?;
    let reduced = wait_for_sample(fleet, "node=node-2").await?;
    ensure!(
        reduced["path"].is_null()
            && reduced["client"].is_null()
            && reduced["endpoint"] == "/refused/{id}",
        "{reduced}"
    );
    let listed = fleet.run("requests --node node-3", 0).await?;
    ensure!(
        listed.starts_with("No failed") && listed.contains("is `off`"),
        "{listed}"
    );
    until("all nodes count the failure", TIMEOUT, || async {
        let list = fleet.get("/v1/failures?endpoint=/refused/%7Bid%7D").await?;
        let is_complete = list["failures"][0]["count"] == 3 && list["failures"][0]["nodes"] == 3;
        Ok(PollResult::ready_if(is_complete, &list))
    })
    .await
}

async fn assert_only_the_fleets_operators_see_samples(fleet: &TestFleet) -> Result<()> {
    fleet.run("fleets create other", 0).await?;
    for (role, fleets, problem) in [
        ("viewer", json!([]), "forbidden"),
        ("operator", json!(["other"]), "outside-scope"),
    ] {
        let created = fleet
            .group
            .post(
                0,
                "/v1/tokens",
                &json!({"name": role, "role": role, "fleets": fleets}),
            )
            .await?;
        let authorization = format!("Bearer {}", created["token"].as_str().context("a token")?);
        let get = |path: &str| HttpRequest::get(path).header("authorization", &*authorization);
        assert_problem(
            &get("/v1/requests")
                .send(fleet.group.http(0), TIMEOUT)
                .await?,
            403,
            problem,
        )?;
        let failures = get("/v1/failures")
            .send(fleet.group.http(0), TIMEOUT)
            .await?;
        ensure!(
            failures.status.is_success() == (role == "viewer"),
            "{}",
            failures.excerpt()
        );
    }
    Ok(())
}

async fn run_all_checks(managers: usize, gateway: &str, reasons: [&str; 2]) -> Result<()> {
    let settings = |index: usize| {
        format!(
            "{gateway}\nrequest_samples: {}",
            ["full", "routes", "off"][index]
        )
    };
    let mut fleet = TestFleet::start_with_each_settings(managers, settings).await?;
    fleet.queried_manager = (fleet.group.leader().await? + 1) % managers;
    let listener = TcpListener::bind("127.0.0.1:0").await?;
    let closing = format!("http://{}", listener.local_addr()?);
    tokio::spawn(async move {
        while let Ok((mut stream, _)) = listener.accept().await {
            let mut head = [0; 4_096];
            if stream.read(&mut head).await.is_ok() && head.starts_with(b"GET /cut") {
                let partial = format!(
                    "HTTP/1.1 200 OK\r\nContent-Length: 99999\r\n\r\n{:9999}",
                    ""
                );
                let _ = stream.write_all(partial.as_bytes()).await;
            }
        }
    });
    publish_failing_endpoints(&fleet, &closing).await?;
    assert_each_cause_is_found(&fleet).await?;
    assert_rejections_have_a_reason(&fleet, reasons).await?;
    assert_a_stalled_upload_is_the_clients_fault(&fleet).await?;
    assert_other_faults_of_clients_are_no_server_errors(&fleet).await?;
    assert_settings_reduce_the_samples(&fleet).await?;
    assert_only_the_fleets_operators_see_samples(&fleet).await?;

    fleet.pool.terminate(0).await?;
    let listed = fleet
        .run("requests --failed --request-id id-status-0", 0)
        .await?;
    ensure!(
        listed.contains("GET /status/ada") && listed.contains("responded with 503"),
        "{listed}"
    );
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn each_cause_is_found_through_a_follower_also_after_its_node_has_stopped() -> Result<()> {
    run_all_checks(3, "gateway: embedded", ["rate-limit", "token-malformed"]).await
}

#[tokio::test(flavor = "multi_thread")]
async fn each_cause_is_found_in_the_log_of_a_real_krakend() -> Result<()> {
    let Some(krakend) = find_krakend() else {
        return Ok(());
    };
    run_all_checks(
        1,
        &format!("gateway: krakend\nkrakend_bin: {}", krakend.display()),
        ["krakend"; 2],
    )
    .await
}
