//! Tests that the API conforms to its OpenAPI document, using tools that know only that document.

use anyhow::{Context, Result, ensure};
use jepsen_like_tests::http::HttpRequest;
use serde_json::{Value, json};
use std::{
    path::{Path, PathBuf},
    process::Stdio,
    time::Duration,
};
use tokio::process::Command;

use crate::common;
use crate::group::{ManagerGroup, TIMEOUT, header};

/// Finds one of the Python tools that `cargo xtask setup` installs into a virtual environment in the user's cache.
pub fn find_tool(name: &str) -> Option<PathBuf> {
    let dir = common::find_tool("KRAKEND_CM_CONTRACT_TOOLS", "contract-venv")?;
    let tool = dir.join("bin").join(name);
    if !tool.is_file() {
        common::skip(&format!("no {name}: run `cargo xtask setup`"));
        return None;
    }
    Some(tool)
}

pub async fn run(mut command: Command, timeout: Duration) -> Result<(bool, String)> {
    command.stdin(Stdio::null()).kill_on_drop(true);
    let output = tokio::time::timeout(timeout, command.output())
        .await
        .with_context(|| format!("{command:?} goes on"))??;
    let text = [output.stdout, output.stderr].concat();
    let text = String::from_utf8_lossy(&text).into_owned();
    Ok((output.status.success(), text))
}

pub async fn save_openapi_document(group: &ManagerGroup) -> Result<PathBuf> {
    let document = group
        .request(0, HttpRequest::get("/v1/openapi.json"))
        .await?
        .ok()?;
    let file = group.dir.path().join("openapi.json");
    std::fs::write(&file, &document.body)?;
    Ok(file)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_description_is_valid_openapi() -> Result<()> {
    let Some(validator) = find_tool("openapi-spec-validator") else {
        return Ok(());
    };
    let group = ManagerGroup::start(1).await?;
    let mut command = Command::new(validator);
    command.arg(save_openapi_document(&group).await?);
    let (valid, output) = run(command, Duration::from_secs(120)).await?;
    ensure!(valid, "{output}");
    Ok(())
}

/// The parameter that makes a read block. It is left out of fuzzing, because such a read waits for minutes by design.
const BLOCKING_READ_PARAMETER: &str = "#/components/parameters/Index";

/// Removes every `$ref` to one of `references` from the OpenAPI document.
fn remove_parameters(value: &mut Value, references: &[String]) {
    match value {
        Value::Object(map) => map
            .values_mut()
            .for_each(|it| remove_parameters(it, references)),
        Value::Array(items) => {
            items.retain(|it| {
                let to = it["$ref"].as_str();
                to.is_none_or(|to| !references.iter().any(|it| it == to))
            });
            items
                .iter_mut()
                .for_each(|it| remove_parameters(it, references));
        }
        _ => {}
    }
}

/// Allows the statuses with which a schema-valid request may still be rejected: 422 for the content of a configuration or
/// licence, 410 for a resource that is gone, and 428 for the headers that the test leaves out. Some operations are exempt from
/// this check, because a schema cannot express a list of log levels, a time range, a cursor, an HTTP request, the choice of a role or a grant, or an index that the group has not
/// reached. Only the first messages of the endless event stream are read.
const SCHEMATHESIS_CONFIG: &str = r#"
max-stream-events = 2

[checks]
positive_data_acceptance.expected-statuses = ["2xx", "3xx", "401", "403", "404", "409", "410", "422", "428", "429", "5xx"]

[[operations]]
include-path = ["/v1/events", "/v1/events/history", "/v1/failures", "/v1/log-level", "/v1/nodes/{id}/log-level", "/v1/requests", "/v1/statistics", "/v1/timeline"]
checks.positive_data_acceptance.enabled = false

[[operations]]
include-operation-id = ["export_api_key_usage", "get_api_key_usage", "list_api_keys", "list_revocations", "post_tokens", "try_document"]
checks.positive_data_acceptance.enabled = false

# The test restricts their URLs to this machine, and the manager has no reason to reject others.
[[operations]]
include-operation-id = ["set_destination", "set_sign_in_provider"]
checks.negative_data_rejection.enabled = false
"#;

/// Rewrites the event stream's schema for Schemathesis, which applies it to each message where other tools apply it to the whole
/// body. Removes the `live` parameter, because without live statistics the tool would wait indefinitely for the next message.
fn describe_messages(document: &mut Value) -> Result<()> {
    let stream = &mut document["paths"]["/v1/events"]["get"];
    let parameters = stream["parameters"].as_array_mut();
    parameters
        .context("parameters")?
        .retain(|it| it["name"] != "live");
    let schema = |name: &str| json!({ "$ref": format!("#/components/schemas/{name}") });
    let data = |name| {
        let content = schema(name);
        json!({ "type": "string", "contentMediaType": "application/json", "contentSchema": content })
    };
    let text = &mut stream["responses"]["200"]["content"]["text/event-stream"];
    text["schema"] = json!({ "type": "object", "required": ["event", "data"], "oneOf": [
        { "properties": { "event": schema("EventKind"), "data": data("Event") } },
        { "properties": { "event": { "const": "heartbeat" }, "data": data("GroupStatus") } },
        { "properties": { "event": { "enum": ["live", "ticket", "gone"] } } },
    ] });
    Ok(())
}

/// The tool would follow these redirects.
const BROWSER_REDIRECTS: [&str; 2] = ["/v1/sign-in/start", "/v1/sign-in/callback"];

/// How many operations are tried with a bad token from one address. The manager throttles an address after twenty bad tokens.
const MAX_OPERATIONS_PER_ADDRESS: usize = 15;

/// Runs Schemathesis against the group with the OpenAPI document in `file` and a fixed seed.
async fn run_schemathesis(
    group: &ManagerGroup,
    binary: &Path,
    file: &Path,
    flags: &[&str],
) -> Result<()> {
    let mut command = Command::new(binary);
    command.arg("run").arg(file);
    command
        .arg("--url")
        .arg(format!("http://{}", group.http(0)));
    command.arg("--header");
    command.arg(format!("Authorization: Bearer {}", group.token));
    command.args(["--seed", "1", "--workers", "1"]).args(flags);
    command.args(["--suppress-health-check", "all", "--no-color"]);
    command.env("NO_COLOR", "1").current_dir(group.dir.path());
    let (passed, output) = run(command, Duration::from_secs(900)).await?;
    let tail: String = output.chars().rev().take(12_000).collect();
    let tail: String = tail.chars().rev().collect();
    ensure!(passed, "{tail}");
    Ok(())
}

/// Sends valid and invalid requests generated from the OpenAPI document. Blocking reads are left out, and so are headers, because
/// Schemathesis treats an unknown header as invalid input.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn schemathesis_finds_nothing() -> Result<()> {
    let Some(binary) = find_tool("schemathesis") else {
        return Ok(());
    };
    let group = ManagerGroup::start_with_settings(1, "trusted_proxies: [127.0.0.1]\n").await?;
    let file = save_openapi_document(&group).await?;
    let mut document: Value = serde_json::from_slice(&std::fs::read(&file)?)?;
    let parameters = &document["components"]["parameters"];
    let headers: Vec<String> = parameters.as_object().context("parameters")?.iter().fold(
        vec![BLOCKING_READ_PARAMETER.to_owned()],
        |mut names, (name, parameter)| {
            if parameter["in"] == "header" {
                names.push(format!("#/components/parameters/{name}"));
            }
            names
        },
    );
    remove_parameters(&mut document, &headers);
    describe_messages(&mut document)?;
    // The manager sends requests to a destination, so its URL must stay on this machine, and cannot be left to a default.
    let destination = &mut document["components"]["schemas"]["DestinationRequest"];
    destination["properties"]["url"] =
        json!({ "type": "string", "pattern": "^http://127\\.0\\.0\\.1:9/[a-z]*$" });
    // The manager also contacts a provider, and redirects a browser to its addresses.
    let provider = &mut document["components"]["schemas"]["SignInProviderRequest"]["properties"];
    let loopback = json!({ "type": "string", "pattern": "^http://127\\.0\\.0\\.1:9$" });
    provider["dashboard_urls"]["items"] = loopback.clone();
    provider["issuer"] = loopback;
    let paths = document["paths"].as_object_mut().context("paths")?;
    paths.retain(|path, _| !BROWSER_REDIRECTS.contains(&path.as_str()));
    let operations = paths.values().filter_map(Value::as_object);
    let operations = operations.flat_map(|operations| operations.values());
    let names = operations.filter_map(|it| it["operationId"].as_str());
    let names: Vec<String> = names.map(str::to_owned).collect();
    std::fs::write(&file, document.to_string())?;
    std::fs::write(
        group.dir.path().join("schemathesis.toml"),
        SCHEMATHESIS_CONFIG,
    )?;

    let all_checks = [
        "--max-examples=12",
        "--phases=examples,coverage,fuzzing",
        "--exclude-checks=ignored_auth",
    ];
    run_schemathesis(&group, &binary, &file, &all_checks).await?;
    for (index, names) in names.chunks(MAX_OPERATIONS_PER_ADDRESS).enumerate() {
        let from = format!("--header=X-Forwarded-For: 198.51.100.{index}");
        let mut flags = vec![
            from.as_str(),
            "--checks=ignored_auth",
            "--phases=examples,coverage",
            "--mode=positive",
        ];
        for name in names {
            flags.extend(["--include-operation-id", name]);
        }
        run_schemathesis(&group, &binary, &file, &flags).await?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn every_protected_route_rejects_a_request_without_a_token() -> Result<()> {
    const PUBLIC_ROUTES: [&str; 11] = [
        "/livez",
        "/readyz",
        "/v1/openapi.json",
        "/v1/installation/schema",
        // These routes sign in and out.
        "/v1/sign-in",
        "/v1/sign-in/start",
        "/v1/sign-in/callback",
        "/v1/sign-in/exchange",
        "GET /v1/sign-in/logins/{key}",
        "POST /v1/session",
        "DELETE /v1/session",
    ];
    let group = ManagerGroup::start(1).await?;
    let document = HttpRequest::get("/v1/openapi.json")
        .send(group.http(0), TIMEOUT)
        .await?;
    let document: Value = document.ok()?.json()?;
    let mut checked_routes = 0;
    for (path, methods) in document["paths"].as_object().context("paths")? {
        for method in methods.as_object().context("methods")?.keys() {
            let method = method.to_uppercase();
            if PUBLIC_ROUTES.contains(&path.as_str())
                || PUBLIC_ROUTES.contains(&&*format!("{method} {path}"))
            {
                continue;
            }
            let concrete_path = path
                .replace("{fleet}", "default")
                .replace("{number}", "1")
                .replace("{id}", "3f20a44d-3d93-4bc9-829b-b76b22055142")
                .replace("{manager}", "manager-1")
                .replace("{key}", "initial");
            let request = match method.as_str() {
                "GET" => HttpRequest::get(concrete_path),
                "DELETE" => HttpRequest::get(concrete_path).with_body("DELETE", Vec::new().into()),
                "PUT" => HttpRequest::get(concrete_path).with_body("PUT", b"{}".to_vec().into()),
                _ => HttpRequest::get(concrete_path).with_body("POST", b"{}".to_vec().into()),
            };
            let response = request.send(group.http(0), TIMEOUT).await?;
            ensure!(
                response.status.as_u16() == 401,
                "{method} {path} without a token: {} {}",
                response.status,
                response.excerpt()
            );
            checked_routes += 1;
        }
    }
    ensure!(
        checked_routes > 40,
        "only {checked_routes} routes were asked"
    );
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_conditional_get_returns_304_until_the_resource_changes() -> Result<()> {
    const LIST: &str = "/v1/fleets/default/versions";
    const FIRST: &str = "/v1/fleets/default/versions/1";
    let group = ManagerGroup::start(1).await?;
    group.publish(0).await?;
    let tag = async |path: &str| {
        let response = group.request(0, HttpRequest::get(path)).await?.ok()?;
        header(&response, "etag")
    };
    let is_not_modified = async |path: &str, tag: &str| {
        let request = HttpRequest::get(path).header("if-none-match", format!("\"other\", W/{tag}"));
        let response = group.request(0, request).await?;
        let is_empty = response.body.is_empty();
        ensure!(
            is_empty == (response.status == 304),
            "{}",
            response.excerpt()
        );
        header(&response, "x-cluster-index")?;
        Ok::<_, anyhow::Error>(response.status == 304)
    };
    let (list, first) = (tag(LIST).await?, tag(FIRST).await?);
    ensure!(is_not_modified(LIST, &list).await? && is_not_modified(FIRST, &first).await?);
    ensure!(!is_not_modified(LIST, &first).await?);

    // A blocking read that times out without a change also returns 304.
    let fleets = group
        .request(0, HttpRequest::get("/v1/fleets"))
        .await?
        .ok()?;
    let known = header(&fleets, "etag")?;
    let index = header(&fleets, "x-cluster-index")?;
    let next = format!("/v1/fleets?index={index}&wait=10ms");
    ensure!(is_not_modified(&next, &known).await?);
    let edge = HttpRequest::get("/v1/fleets/edge").with_body("PUT", Vec::new().into());
    group.request(0, edge).await?.ok()?;
    ensure!(!is_not_modified(&next, &known).await?);

    // The version list's ETag can be used in `If-Match` to name a publication's parent.
    let empty = br#"{"version": 3, "endpoints": []}"#;
    let next = HttpRequest::get(LIST).with_body("POST", empty.to_vec().into());
    let next = next.header("if-match", list.clone());
    group.request(0, next).await?.ok()?;
    ensure!(!is_not_modified(LIST, &list).await?);
    let rollback = serde_json::json!({"to": 1});
    let rollback = HttpRequest::json("POST", "/v1/fleets/default/rollback", &rollback);
    group.request(0, rollback).await?.ok()?;
    // The newest version has the first one's digest again, but the list has changed and so must its ETag.
    ensure!(!is_not_modified(LIST, &list).await?);
    ensure!(tag(LIST).await?[..60] == list[..60]);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn responses_have_an_etag_exactly_where_openapi_documents_one() -> Result<()> {
    let group = ManagerGroup::start(1).await?;
    group.wait_for_newest_level().await?;
    group.publish(0).await?;
    let document = group
        .request(0, HttpRequest::get("/v1/openapi.json"))
        .await?
        .ok()?;
    let document = document.json()?;
    group
        .put("/v1/fleets/default/freeze", &json!({"reason": "sale"}))
        .await?;
    group
        .put("/v1/fleets/default/policy/enforcement", &json!({}))
        .await?;
    group.put("/v1/fleets/staging", &json!({})).await?;
    group
        .put(
            "/v1/fleets/default/policy/promotion",
            &json!({"from": "staging"}),
        )
        .await?;
    let mut tagged = 0;
    for (path, operations) in document["paths"].as_object().context("paths")? {
        let documented = &operations["get"]["responses"]["200"];
        let path = path.replace("{fleet}", "default").replace("{number}", "1");
        if documented.is_null() {
            continue;
        }
        let path = match path.as_str() {
            "/v1/events" => "/v1/events?history=true",
            "/v1/fleets/default/endpoint" => "/v1/fleets/default/endpoint?endpoint=/a",
            // The remaining path parameters need a node, and this group has none.
            path if path.contains('{') => continue,
            path => path,
        };
        let response = group.request(0, HttpRequest::get(path)).await?.ok()?;
        let has_tag = documented["headers"]["ETag"].is_object();
        ensure!(response.headers.contains_key("etag") == has_tag, "{path}");
        // `*` matches any current representation.
        let any = HttpRequest::get(path).header("if-none-match", "*");
        let any = group.request(0, any).await?;
        ensure!((any.status == 304) == has_tag, "{path}: {}", any.status);
        ensure!(any.body.is_empty() || !has_tag, "{path}: {}", any.excerpt());
        tagged += usize::from(has_tag);
    }
    ensure!(tagged > 20, "only {tagged} have a tag");
    Ok(())
}
