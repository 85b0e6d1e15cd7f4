//! Tests authorisation by token role, the redaction of configurations for viewers, and client addresses behind a trusted proxy.

use anyhow::{Context, Result, ensure};
use bytes::Bytes;
use jepsen_like_tests::http::{HttpRequest, HttpResponse};
use jepsen_like_tests::wait::{PollResult, until};
use serde_json::{Value, json};

use crate::group::{ManagerGroup, TIMEOUT, assert_problem};
use crate::operator::cli;

const ROLES: [&str; 3] = ["viewer", "operator", "admin"];

async fn create_token(group: &ManagerGroup, role: &str) -> Result<String> {
    let body = json!({"name": role, "role": role});
    let created = group.post(0, "/v1/tokens", &body).await?;
    Ok(created["token"].as_str().context("a token")?.to_owned())
}

async fn send_with_token(
    group: &ManagerGroup,
    token: &str,
    request: HttpRequest,
) -> Result<HttpResponse> {
    let request = request.header("authorization", format!("Bearer {token}"));
    request.send(group.http(0), TIMEOUT).await
}

/// Builds a request that is rejected as invalid once it has passed authorisation, so that it changes nothing.
fn harmless_request(method: &str, path: &str) -> Result<HttpRequest> {
    let path = path
        .replace("{fleet}", "default")
        .replace("{number}", "1")
        .replace("{id}", "3f20a44d-3d93-4bc9-829b-b76b22055142")
        .replace("{manager}", "nobody")
        .replace("{key}", "0123456789abcdef");
    let body = Bytes::from_static(br#"{"level": "no such level"}"#);
    let request = match method {
        "get" => HttpRequest::get(path),
        "post" => HttpRequest::get(path).with_body("POST", body),
        "put" => HttpRequest::get(path).with_body("PUT", body),
        "delete" => HttpRequest::get(path).with_body("DELETE", Bytes::new()),
        other => anyhow::bail!("{other} {path}: say here how to ask it"),
    };
    Ok(request.header("x-request-timeout-ms", "none"))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_operation_lets_in_the_role_that_it_names_and_none_below() -> Result<()> {
    let group = ManagerGroup::start(1).await?;
    let document = group.get(0, "/v1/openapi.json").await?;
    let mut tokens = Vec::new();
    for role in ROLES {
        tokens.push(create_token(&group, role).await?);
    }
    let before = group.get(0, "/v1/audit?limit=1").await?;
    let mut operations_per_role = [0; ROLES.len()];
    for (path, operations) in document["paths"].as_object().context("paths")? {
        for (method, operation) in operations.as_object().context("operations")? {
            let Some(role_name) = operation["security"][0]["bearer"][0].as_str() else {
                ensure!(operation["security"] == json!([]), "{method} {path}");
                continue;
            };
            let required_role = ROLES.iter().position(|role| *role == role_name);
            let required_role = required_role
                .with_context(|| format!("{method} {path}: {role_name} is no role"))?;
            for (role, token) in tokens.iter().enumerate() {
                let response =
                    send_with_token(&group, token, harmless_request(method, path)?).await?;
                let status = response.status.as_u16();
                let description = format!("{method} {path} as {}: {status}", ROLES[role]);
                if role < required_role {
                    assert_problem(&response, 403, ":forbidden")
                        .with_context(|| description.clone())?;
                } else {
                    ensure!(
                        ![401, 403].contains(&status),
                        "{description} {}",
                        response.excerpt()
                    );
                }
                let documented = &operation["responses"][status.to_string()];
                ensure!(
                    documented.is_object(),
                    "{description} is not in the description"
                );
            }
            operations_per_role[required_role] += 1;
        }
    }
    ensure!(
        operations_per_role
            .iter()
            .all(|operations_per_role| *operations_per_role > 10),
        "asked: {operations_per_role:?}"
    );
    let after = group.get(0, "/v1/audit?limit=1").await?;
    ensure!(after == before, "something was done: {after}");
    Ok(())
}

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
    let viewer = create_token(&group, "viewer").await?;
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
        let redacted = send_with_token(&group, &viewer, HttpRequest::get(path))
            .await?
            .ok()?;
        let text = String::from_utf8(redacted.body.to_vec())?;
        ensure!(!text.contains("s3cret"), "{text}");
        ensure!(text.contains("@127.0.0.1:8000"), "{text}");
    }

    let copy = HttpRequest::get("/v1/fleets/default/versions/1");
    let copy = send_with_token(&group, &viewer, copy).await?.ok()?.json()?;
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
    // The admin token may exist shortly before the group reaches the feature level that enables the audit trail.
    until("the newest level", TIMEOUT, || async {
        let level = group.get(0, "/v1/feature-level").await?;
        Ok(PollResult::ready_if(
            level["level"] == level["supported"],
            &level,
        ))
    })
    .await?;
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
        send_with_token(&group, "wrong", request)
    };
    let mut last = guess(8).await?;
    for _ in 0..60 {
        last = guess(8).await?;
    }
    assert_problem(&last, 429, "too-many-guesses")?;
    assert_problem(&guess(9).await?, 401, "bad-token")
}
