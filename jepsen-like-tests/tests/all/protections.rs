//! A protection holds with every gateway, or is refused wherever a configuration is checked.

use anyhow::{Result, ensure};
use jepsen_like_tests::http::HttpRequest;
use jepsen_like_tests::ports::loopback;
use jepsen_like_tests::wait::{PollResult, until};
use serde_json::{Value, json};

use crate::group::TIMEOUT;
use crate::project_dir::{ProjectDir, gateway_flags, stop};
use crate::test_fleet::TestFleet;

fn limit_by_address() -> Value {
    let limit =
        json!({"client_max_rate": 1, "client_capacity": 1, "every": "1h", "strategy": "ip"});
    json!({"qos/ratelimit/router": limit})
}

/// `/a` has `extra`, and `/b/{id}` has no options.
fn write_document(project: &ProjectDir, extra: &Value) -> Result<()> {
    let mut document = project.document(extra);
    document["cache_ttl"] = "1m".into();
    let first = document["endpoints"][0].take();
    let mut second = json!({"endpoint": "/b/{id}", "backend": first["backend"]});
    second["backend"][0]["url_pattern"] = "/{id}".into();
    document["endpoints"] = json!([first, second]);
    project.write("krakend.json", document)
}

fn forged_request(client: u8) -> HttpRequest {
    HttpRequest::get("/a").header("x-forwarded-for", format!("203.0.113.{client}"))
}

#[tokio::test(flavor = "multi_thread")]
async fn a_limit_by_address_closes_its_endpoint_until_the_proxies_are_named() -> Result<()> {
    let project = ProjectDir::new()?;
    write_document(&project, &limit_by_address())?;
    for gateway in gateway_flags() {
        let file = format!("{gateway} -c krakend.json");
        let output = project.krakend(&format!("check {file}"), &[], 1)?;
        ensure!(output.contains("trusted_proxies"), "{output}");
        project.krakend(&format!("check {file} --trusted-proxies none"), &[], 0)?;
        for (flags, expected) in [
            ("", [503, 503, 503]),
            ("--trusted-proxies none", [200, 429, 429]),
            ("--trusted-proxies 127.0.0.1", [200, 200, 429]),
        ] {
            let process = project.start(&format!("run {file} {flags}"), &[]).await?;
            for (client, expected) in [1, 2, 1].into_iter().zip(expected) {
                let status = project.status(forged_request(client)).await?;
                ensure!(status == expected, "{file} {flags}: {status}");
            }
            ensure!(project.status(HttpRequest::get("/b/__health")).await? == 200);
            let log = project.log();
            ensure!(log.contains("CLOSED WITH 503") == flags.is_empty(), "{log}");
            stop(process).await?;
        }
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn no_gateway_leaks_through_caches_parameters_or_its_log() -> Result<()> {
    let project = ProjectDir::new()?;
    let rule = "if ctx.load():headers('X-Key') ~= 'k' then custom_error('no', 401) end";
    write_document(&project, &json!({"modifier/lua-endpoint": {"pre": rule}}))?;
    for gateway in gateway_flags() {
        let line = format!("run {gateway} -c krakend.json");
        let process = project.start(&line, &[]).await?;
        for (path, expected) in [
            ("/a", "private, max-age=60"),
            ("/b/__health", "public, max-age=60"),
        ] {
            let request = HttpRequest::get(path).header("x-key", "k");
            let response = request.send(loopback(project.port), TIMEOUT).await?;
            let header = response.headers.get("cache-control");
            ensure!(
                header.is_some_and(|value| value == expected),
                "{line}: {header:?}"
            );
        }
        for path in ["/b/..;", "/b/%2e%2e;x"] {
            let status = project.status(HttpRequest::get(path)).await?;
            ensure!(status == 400, "{line}: {path}: {status}");
        }
        let request = HttpRequest::get("/b/__health?access_token=sesame");
        ensure!(project.status(request).await? == 200);
        until("the request is logged", TIMEOUT, || async {
            let log = project.log();
            Ok(PollResult::ready_if(log.contains("access_token"), log))
        })
        .await?;
        ensure!(!project.log().contains("sesame"), "{}", project.log());
        stop(process).await?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_served_gap_raises_an_incident_and_blocks_only_its_own_edit() -> Result<()> {
    let settings = |node| match node {
        0 => "gateway: embedded".to_owned(),
        _ => "gateway: embedded\ntrusted_proxies: none".to_owned(),
    };
    let fleet = TestFleet::start_with_each_settings(1, settings).await?;
    let mut document = fleet.document("limited");
    document["endpoints"][0]["extra_config"] = limit_by_address();
    let output = fleet.publish(&document, "", 1).await?;
    ensure!(output.contains("is missing on node-1"), "{output}");
    fleet
        .publish(&document, "--allow-warnings --wait", 0)
        .await?;
    until("the incident", TIMEOUT, || async {
        let incidents = fleet.get("/v1/incidents").await?.to_string();
        let is_raised =
            incidents.contains("protection-ineffective") && incidents.contains("missing on node-1");
        Ok(PollResult::ready_if(is_raised, incidents))
    })
    .await?;
    document["name"] = "renamed".into();
    fleet.publish(&document, "--wait", 0).await?;
    let limit = &mut document["endpoints"][0]["extra_config"]["qos/ratelimit/router"];
    limit["client_max_rate"] = 2.into();
    fleet.publish(&document, "", 1).await?;
    Ok(())
}
