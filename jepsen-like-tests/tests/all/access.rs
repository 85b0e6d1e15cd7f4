//! Tests the redaction of configurations for viewers, and client addresses behind a trusted proxy.

use anyhow::{Context, Result, ensure};
use bytes::Bytes;
use jepsen_like_tests::http::HttpRequest;
use serde_json::{Value, json};

use crate::group::{ManagerGroup, assert_problem};
use crate::operator::cli;

/// A document with a secret in a host URL, a query string and an array.
fn document_with_secrets() -> Value {
    json!({"version": 3, "@passwd": ["s3cret"], "endpoints": [{"endpoint": "/a", "backend": [{
        "url_pattern": "/b?api_key=s3cret",
        "disable_host_sanitize": true,
        "host": ["http://me:s3cret@127.0.0.1:8000"]
    }]}]})
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_viewer_s_copy_has_no_secret_and_is_refused_as_a_publication() -> Result<()> {
    let mut group = ManagerGroup::start(1).await?;
    let publish =
        |document: &Value| HttpRequest::json("POST", "/v1/fleets/default/versions", document);
    let first = publish(&document_with_secrets()).header("if-none-match", "*");
    let first = group.request(0, first).await?.ok()?.json()?;
    let viewer = group.create_token(json!({"role": "viewer"})).await?;
    for path in ["versions/1", "diff?from=0&to=1"] {
        let path = format!("/v1/fleets/default/{path}");
        let unredacted = group
            .request(0, HttpRequest::get(path.clone()))
            .await?
            .ok()?;
        ensure!(
            unredacted.excerpt().contains("s3cret"),
            "{}",
            unredacted.excerpt()
        );
        let redacted = group
            .request_as(&viewer, HttpRequest::get(path))
            .await?
            .ok()?;
        let text = String::from_utf8(redacted.body.to_vec())?;
        ensure!(!text.contains("s3cret"), "{text}");
        ensure!(text.contains("@127.0.0.1:8000"), "{text}");
    }

    let copy = HttpRequest::get("/v1/fleets/default/versions/1");
    let copy = group.request_as(&viewer, copy).await?.ok()?.json()?;
    let parent = first["digest"].as_str().context("a digest")?;
    let republish = publish(&copy["document"]).header("if-match", format!("\"{parent}\""));
    let rejected = group.request(0, republish).await?;
    assert_problem(&rejected, 422, "invalid-configuration")?;
    let findings = rejected.json()?["findings"].clone();
    let findings = findings.as_array().context("findings")?;
    ensure!(findings.len() == 3, "{findings:?}");
    for finding in findings {
        ensure!(finding["code"] == "hidden-secret", "{finding}");
        ensure!(finding["column"].as_u64() > Some(1), "{finding}");
    }

    group.token = viewer;
    let output = cli(&group, &["config", "show"])?;
    let note = String::from_utf8(output.stderr)?;
    ensure!(note.contains("hidden from your role: 3"), "{note}");
    let exported = cli(&group, &["config", "export"])?;
    let note = String::from_utf8(exported.stderr)?;
    ensure!(!exported.status.success() && exported.stdout.is_empty());
    ensure!(note.contains("`config show`"), "{note}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn behind_a_trusted_proxy_the_client_s_address_counts() -> Result<()> {
    let group = ManagerGroup::start_with_settings(1, "trusted_proxies: [127.0.0.0/8]\n").await?;
    group.wait_for_newest_level().await?;
    // The first address stands for a value that the client itself put into `X-Forwarded-For`.
    let from = |client: u8| format!("203.0.113.1, 198.51.100.{client}");
    let fleet = HttpRequest::get("/v1/fleets/shop").with_body("PUT", Bytes::new());
    let fleet = fleet.header("x-forwarded-for", from(7));
    group.request(0, fleet).await?.ok()?;
    let newest = group.get(0, "/v1/audit?limit=1").await?;
    let address = &newest["records"][0]["actor"]["address"];
    ensure!(address == "198.51.100.7", "{newest}");

    let guess = |client| {
        let request = HttpRequest::get("/v1/session").header("x-forwarded-for", from(client));
        group.request_as("wrong", request)
    };
    let mut last = guess(8).await?;
    for _ in 0..60 {
        last = guess(8).await?;
    }
    assert_problem(&last, 429, "too-many-guesses")?;
    assert_problem(&guess(9).await?, 401, "bad-token")
}
