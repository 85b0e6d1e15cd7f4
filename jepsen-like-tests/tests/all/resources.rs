//! Tests that every kind of resource behaves alike, and that a write is all or nothing.

use anyhow::{Context, Result, ensure};
use jepsen_like_tests::http::HttpRequest;
use serde_json::{Value, json};

use crate::group::{ManagerGroup, assert_problem, header};
use crate::operator::command;

const HOOK: &str = "http://127.0.0.1:9/s3cret";

async fn start() -> Result<ManagerGroup> {
    let group = ManagerGroup::start(1).await?;
    group.wait_for_newest_level().await?;
    Ok(group)
}

#[rustfmt::skip]
fn one_of_each_kind() -> Vec<(&'static str, Value)> {
    vec![
        ("fleets/shop", json!({"gateway": "embedded"})),
        ("fleets/shop/policy", json!({"canary": "1"})),
        ("fleets/shop/policy/judge", json!({"error_margin": 0.5})),
        ("fleets/shop/policy/checks/a", json!({"webhook": HOOK, "authorization": "t", "headers": {"x-a": "1"}})),
        ("fleets/shop/policy/checks/b", json!({"prometheus": HOOK, "query": "up", "min": 0.1})),
        ("fleets/shop/policy/enforcement", json!({"second_person": true})),
        ("fleets/shop/policy/promotion", json!({"from": "default"})),
        ("fleets/shop/variables", json!({"variables": {"HOST": "orders"}})),
        ("fleets/shop/freeze", json!({"reason": "sale"})),
        ("fleets/shop/objectives/all", json!({"target": 99.9})),
        ("fleets/shop/teams/orders", json!({"prefixes": ["/orders"], "hosts": ["orders"]})),
        ("notifications/chat", json!({"url": HOOK, "authorization": "t", "grouping": "none"})),
        ("notifications/watchdog", json!({"format": "heartbeat", "url": HOOK})),
        ("sign-in/providers/people", json!({"issuer": HOOK, "client_id": "a", "client_secret": "b", "dashboard_urls": ["http://a"]})),
        ("sign-in/providers/ci", json!({"issuer": HOOK, "audience": "gateways"})),
        ("sign-in/rules/deploy", json!({"provider": "ci", "claims": {"sub": "job"}, "grant": "publish"})),
        ("sign-in/rule-combination", json!({"combined": false})),
        ("access-settings", json!({"isolate_fleet_tokens": true})),
    ]
}

async fn newest_event(group: &ManagerGroup) -> Result<Value> {
    let kinds = "kind=resource_changed&kind=policy_changed,team_changed,fleet_created,fleet_frozen";
    let path = format!("/v1/events/history?limit=1&{kinds}");
    Ok(group.get(0, path).await?["events"].take())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_kind_returns_its_object_has_an_event_and_can_be_written_back() -> Result<()> {
    let group = start().await?;
    for (path, spec) in one_of_each_kind() {
        let path = format!("/v1/{path}");
        let put = |body: &Value| HttpRequest::json("PUT", &path, body);
        let event = newest_event(&group).await?;
        let written = group.request(0, put(&spec)).await?.ok()?;
        ensure!(newest_event(&group).await? != event, "{path} has no event");

        let event = newest_event(&group).await?;
        let stored = group.get(0, "/v1/installation/secrets").await?;
        let mut view = group.get(0, &path).await?;
        let body = written.json()?;
        assert_eq!(*body.get("destination").unwrap_or(&body), view, "{path}");
        let write_back = put(&view).header("if-match", header(&written, "etag")?);
        group
            .request(0, write_back)
            .await?
            .ok()
            .context(path.clone())?;
        assert_eq!(
            group.get(0, "/v1/installation/secrets").await?,
            stored,
            "{path}"
        );
        assert_eq!(newest_event(&group).await?, event, "{path}");

        let stale = put(&view).header("if-match", "\"0\"");
        assert_problem(&group.request(0, stale).await?, 409, "stale-resource")
            .context(path.clone())?;
        view["colour"] = json!("red");
        assert_problem(&group.request(0, put(&view)).await?, 400, "malformed")
            .context(path.clone())?;
    }
    for path in [
        "fleets/shop/policy/checks",
        "fleets/shop/objectives",
        "fleets/shop/teams",
        "notifications",
        "sign-in/providers",
        "sign-in/rules",
    ] {
        let response = group
            .request(0, HttpRequest::get(format!("/v1/{path}/none")))
            .await?;
        assert_problem(&response, 404, "not-found").context(path)?;
    }

    let path = "/v1/fleets/shop/policy/checks/b";
    let mut check = group.get(0, path).await?;
    check["min"] = json!(0.5);
    group.put(path, &check).await?;
    assert_eq!(group.get(0, path).await?, check);
    check["url"] = json!("http://127.0.0.2:9");
    let response = group
        .request(0, HttpRequest::json("PUT", path, &check))
        .await?;
    assert_problem(&response, 409, "stale-resource")
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_precondition_or_a_body_that_a_write_would_ignore_is_refused() -> Result<()> {
    let group = start().await?;
    let path = "/v1/fleets/default/api-keys";
    let create = HttpRequest::json("POST", path, &json!({"name": "acme"}));
    let response = group
        .request(0, create.clone().header("if-match", "\"0\""))
        .await?;
    assert_problem(&response, 400, "bad-precondition")?;
    group.request(0, create).await?.ok()?;
    let revoke = HttpRequest::json("DELETE", format!("{path}/acme"), &json!({"id": 7}));
    assert_problem(&group.request(0, revoke).await?, 400, "malformed")?;
    ensure!(group.get(0, format!("{path}/acme")).await?["status"] == "active");
    Ok(())
}

fn run(group: &ManagerGroup, line: &str) -> Result<(Option<i32>, String)> {
    let mut command = command(group, &Vec::from_iter(line.split(' ')))?;
    let output = command.current_dir(group.dir.path()).output()?;
    let text = String::from_utf8([output.stdout, output.stderr].concat())?;
    Ok((output.status.code(), text))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_policy_command_that_fails_has_changed_nothing() -> Result<()> {
    let group = start().await?;
    group.put("/v1/fleets/staging", &json!({})).await?;
    let (code, text) = run(
        &group,
        "fleets policy --fleet default --canary 1 --served-in staging",
    )?;
    ensure!(code == Some(0), "{text}");
    let before = group.get(0, "/v1/installation").await?;
    ensure!(before["fleets"]["default"]["promotion"]["from"] == "staging");
    for flags in [
        "--canary banana --no-served-in",
        "--canary 2 --served-in nowhere",
    ] {
        let (code, text) = run(&group, &format!("fleets policy --fleet default {flags}"))?;
        ensure!(code != Some(0), "{flags}: {text}");
        assert_eq!(group.get(0, "/v1/installation").await?, before, "{flags}");
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_apply_is_pinned_to_its_diff_and_each_reader_sees_its_own_edits() -> Result<()> {
    let group = start().await?;
    let file = "fleets: {default: {policy: {canary: 1}}, shop: {teams: {orders: {prefixes: [/orders], hosts: [orders]}}}}";
    std::fs::write(group.dir.path().join("a.yml"), file)?;
    let digest = || {
        let (_, text) = run(&group, "diff a.yml")?;
        let digest = text.lines().find_map(|line| line.strip_prefix("digest: "));
        digest.map(str::to_owned).context(text.clone())
    };
    let reviewed = digest()?;
    group
        .put("/v1/fleets/default/policy", &json!({"canary": "2"}))
        .await?;
    let (code, text) = run(&group, &format!("apply a.yml --digest {reviewed}"))?;
    ensure!(
        code == Some(1) && text.contains("Review a new diff"),
        "{text}"
    );
    let (code, text) = run(
        &group,
        &format!("apply a.yml --digest {} -m CHG-7", digest()?),
    )?;
    ensure!(code == Some(0) && text.contains("made 3 changes"), "{text}");

    let found = group.get(0, "/v1/audit?action=set-team&fleet=shop").await?;
    let record = &found["records"][0];
    ensure!(
        record["after"] == "CHG-7" && record["edits"][2].is_object(),
        "{found}"
    );
    let member = json!({"kind": "member", "fleets": ["shop"], "team": "orders"});
    let member = group.create_token(json!({"grants": [member]})).await?;
    for path in [
        "/v1/audit?action=apply",
        "/v1/audit/export",
        "/v1/audit/feed",
    ] {
        let seen = group
            .request_as(&member, HttpRequest::get(path))
            .await?
            .ok()?
            .json()?
            .to_string();
        ensure!(
            seen.contains("set-team") && !seen.contains("set-policy") && !seen.contains("CHG-7"),
            "{seen}"
        );
    }

    ensure!(run(&group, "diff a.yml")?.0 == Some(0));
    group
        .put("/v1/fleets/shop/objectives/by-hand", &json!({"target": 99}))
        .await?;
    let (code, text) = run(&group, "diff a.yml")?;
    ensure!(
        code == Some(2) && text.contains("fleets.shop.objectives.by-hand"),
        "{text}"
    );
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_import_that_exceeds_a_log_entry_is_all_or_nothing() -> Result<()> {
    let group = start().await?;
    let roles = Vec::from_iter((0..32).map(|number| format!("{number:064}")));
    let keys = (1..=1_600).map(|number| json!({"name": format!("k{number}"), "key": format!("key-{number}"), "roles": roles}));
    let mut keys = Value::from_iter(keys);
    let import = |keys: &Value| {
        std::fs::write(group.dir.path().join("keys.json"), keys.to_string())?;
        run(&group, "api-keys import keys.json")
    };
    keys[1_199]["name"] = json!("Miller and Sons");
    let (code, text) = import(&keys)?;
    ensure!(code == Some(1) && text.contains("key 1200"), "{text}");
    ensure!(group.get(0, "/v1/fleets/default/api-keys").await?["api_keys"] == json!([]));

    keys[1_199]["name"] = json!("miller");
    let (code, text) = import(&keys)?;
    ensure!(code == Some(0) && text.contains("600 API keys"), "{text}");
    let audit = group.get(0, "/v1/audit?action=import-api-keys").await?;
    ensure!(
        audit["records"].as_array().map(Vec::len) == Some(1),
        "{audit}"
    );
    Ok(())
}
