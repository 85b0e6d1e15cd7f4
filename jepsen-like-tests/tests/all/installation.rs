//! Tests `dump`, `diff` and `apply`, and conditional updates.

use std::path::Path;

use anyhow::{Context, Result, ensure};
use jepsen_like_tests::http::HttpRequest;
use serde_json::json;

use crate::group::{ManagerGroup, assert_problem, header};
use crate::operator::command;

const FILE: &str = "
access: {isolate_fleet_tokens: true}
fleets:
  staging:
    gateway: embedded
  production:
    policy: {recommended: true, canary: 2, approval: false}
    enforcement: {second_person: true}
    judge: {error_margin: 0.5, exclude: [/health]}
    checks:
      smoke: {webhook: 'http://127.0.0.1:9/smoke', authorization: '${env:SECRET}'}
destinations:
  on-call: {format: json, url: '${env:HOOK}', fleets: [production], severity: critical}
sign_in_providers:
  company:
    issuer: http://127.0.0.1:9
    client_id: gateways
    client_secret: ${env:SECRET}
    dashboard_urls: [http://127.0.0.1:9]
sign_in_rules:
  platform: {provider: company, claims: {groups: [platform, sre]}, role: operator, fleets: [staging]}
";

async fn start() -> Result<ManagerGroup> {
    let group = ManagerGroup::start(1).await?;
    group.wait_for_newest_level().await?;
    Ok(group)
}

/// Runs a command in `dir`, expects this exit code, and returns all output.
fn run(group: &ManagerGroup, dir: &Path, line: &str, code: i32) -> Result<String> {
    let mut command = command(group, &line.split(' ').collect::<Vec<_>>())?;
    let secrets = [("SECRET", "s3cret"), ("HOOK", "http://127.0.0.1:9/s3cret")];
    let output = command.current_dir(dir).envs(secrets).output()?;
    let text = String::from_utf8([output.stdout, output.stderr].concat())?;
    ensure!(
        output.status.code() == Some(code),
        "{line}: {} {text}",
        output.status
    );
    ensure!(!text.contains("s3cret"), "{line}: {text}");
    Ok(text)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_dump_that_is_applied_to_an_empty_group_gives_the_same_dump() -> Result<()> {
    let (first, second) = tokio::try_join!(start(), start())?;
    let dir = first.dir.path();
    std::fs::write(dir.join("installation.yml"), FILE)?;
    ensure!(run(&first, dir, "diff installation.yml", 2)?.contains("+ fleets.production.policy"));
    ensure!(run(&first, dir, "apply installation.yml", 0)?.contains("made 9 changes"));
    let audited = first.get(0, "/v1/audit?limit=1").await?;
    ensure!(run(&first, dir, "apply installation.yml", 0)?.contains("no changes"));
    ensure!(first.get(0, "/v1/audit?limit=1").await? == audited);

    run(&first, dir, "dump --file dump.yml --secrets-dir secrets", 0)?;
    run(&second, dir, "apply dump.yml", 0)?;
    assert_eq!(run(&second, dir, "dump", 0)?, run(&first, dir, "dump", 0)?);
    let secrets = "/v1/installation/secrets";
    assert_eq!(second.get(0, secrets).await?, first.get(0, secrets).await?);
    // Only `diff` accepts references without values.
    run(&first, dir, "dump --file references.yml", 0)?;
    run(&second, dir, "apply references.yml", 1)?;
    run(&second, dir, "diff references.yml --prune", 0).map(drop)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn nothing_is_changed_by_a_faulty_file_or_deleted_without_prune() -> Result<()> {
    let group = start().await?;
    let dir = group.dir.path();
    let apply = |text: &str, flags: &str, code| {
        std::fs::write(dir.join("next.yml"), text)?;
        run(
            &group,
            dir,
            format!("apply next.yml {flags}").trim_end(),
            code,
        )
    };
    let empty = run(&group, dir, "dump", 0)?;
    let error = apply(
        &FILE.replace("fleets: [staging]", "fleets: [stagin]"),
        "",
        1,
    )?;
    ensure!(error.contains("sign_in_rules.platform"), "{error}");
    assert_eq!(run(&group, dir, "dump", 0)?, empty);

    apply(FILE, "", 0)?;
    let full = run(&group, dir, "dump", 0)?;
    ensure!(apply(&empty, "", 0)?.contains("kept without --prune"));
    group
        .post(0, "/v1/fleets/staging/api-keys", &json!({"name": "acme"}))
        .await?;
    ensure!(apply(&empty, "--prune", 1)?.contains("fleets.staging: the fleet has API keys"));
    assert_eq!(run(&group, dir, "dump", 0)?, full);
    run(&group, dir, "api-keys revoke acme --fleet staging", 0)?;
    run(&group, dir, "fleets freeze --fleet staging", 0)?;
    ensure!(apply(&empty, "--prune --yes", 1)?.contains("fleets.staging: the fleet is frozen"));
    run(&group, dir, "fleets unfreeze --fleet staging", 0)?;
    let orphan_rule = FILE.replace("  staging:\n    gateway: embedded\n", "");
    ensure!(apply(&orphan_rule, "--prune --yes", 1)?.contains("sign_in_rules.platform: it names"));
    ensure!(apply(&empty, "--prune", 1)?.contains("destination on-call is deleted"));
    assert_eq!(run(&group, dir, "dump", 0)?, full);
    apply(&empty, "--prune --yes", 0)?;
    assert_eq!(run(&group, dir, "dump", 0)?, empty);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_update_of_a_stale_resource_is_refused() -> Result<()> {
    let group = start().await?;
    let provider = |audience| json!({"issuer": "http://127.0.0.1:9", "audience": audience});
    let rule = |role| json!({"provider": "ci", "claims": {"sub": "7"}, "role": role});
    let hook =
        |severity| json!({"format": "slack", "url": "http://127.0.0.1:9/a", "severity": severity});
    for (path, first, second) in [
        (
            "fleets/default/policy",
            json!({"canary": "1"}),
            json!({"canary": "2"}),
        ),
        (
            "fleets/default/policy/judge",
            json!({"error_margin": 1}),
            json!({"error_margin": 2}),
        ),
        (
            "fleets/default/policy/checks/a",
            json!({"webhook": "http://127.0.0.1:9/a"}),
            json!({"webhook": "http://127.0.0.1:9/b"}),
        ),
        (
            "fleets/default/policy/enforcement",
            json!({}),
            json!({"second_person": true}),
        ),
        (
            "fleets/default/freeze",
            json!({"reason": "sale"}),
            json!({"reason": "audit"}),
        ),
        ("notifications/team", hook("warning"), hook("critical")),
        ("sign-in/providers/ci", provider("a"), provider("b")),
        ("sign-in/rules/ci", rule("viewer"), rule("operator")),
    ] {
        let path = format!("/v1/{path}");
        group.put(&path, &first).await?;
        let tag = header(
            &group.request(0, HttpRequest::get(&path)).await?.ok()?,
            "etag",
        )?;
        let update = |body| HttpRequest::json("PUT", &path, body);
        let creation = group
            .request(0, update(&second).header("if-none-match", "*"))
            .await?;
        assert_problem(&creation, 409, "stale-resource").context(path.clone())?;
        group
            .request(0, update(&second).header("if-match", &tag))
            .await?
            .ok()?;
        let stale = group
            .request(0, update(&first).header("if-match", &tag))
            .await?;
        assert_problem(&stale, 409, "stale-resource").context(path)?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_write_with_an_unknown_parameter_changes_nothing() -> Result<()> {
    let group = start().await?;
    for (query, advice) in [
        ("dry_run=true", "this operation has"),
        ("aproval=true", "did you mean `approval`"),
    ] {
        let path = format!("/v1/fleets/default/versions?{query}");
        let request = HttpRequest::json("POST", path, &json!({"version": 3}));
        let response = group
            .request(0, request.header("if-none-match", "*"))
            .await?;
        assert_problem(&response, 400, "bad-query")?;
        ensure!(
            response.excerpt().contains(advice),
            "{}",
            response.excerpt()
        );
    }
    let versions = group.get(0, "/v1/fleets/default/versions").await?;
    ensure!(versions["versions"] == json!([]), "{versions}");
    Ok(())
}
