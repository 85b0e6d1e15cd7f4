//! Tests the catalogue on real nodes: who owns, calls and changed an endpoint, and what each API key uses.

use anyhow::{Result, ensure};
use jepsen_like_tests::http::HttpRequest;
use serde_json::{Value, json};

use crate::api_keys::{assert_all_respond, new_key, restore_backup, wait_for_output};
use crate::group::TIMEOUT;
use crate::teams::{TestTeam, assert_contains, endpoint};
use crate::test_fleet::TestFleet;

const FIRST_COMMIT: &str = "1111111111111111111111111111111111111111";
const SECOND_COMMIT: &str = "2222222222222222222222222222222222222222";

fn keyed(path: &str, role: &str) -> Value {
    let mut keyed = endpoint(path, "/orders/1");
    keyed["extra_config"] = json!({"auth/api-keys": {"roles": [role]}});
    keyed
}

fn order_endpoints() -> Vec<Value> {
    vec![
        keyed("/orders/list", "gold"),
        keyed("/orders/export", "reports"),
        endpoint("/orders/legacy", "/orders/1"),
    ]
}

/// The team `orders` serves [`order_endpoints`].
async fn start_fleet() -> Result<(TestFleet, TestTeam)> {
    let fleet = TestFleet::start(1).await?;
    fleet.group.wait_for_newest_level().await?;
    let team = TestTeam::add(&fleet, "orders").await?;
    let flags = format!("-m First --commit {FIRST_COMMIT} --wait");
    team.publish(&fleet, &order_endpoints(), &flags, 0).await?;
    Ok((fleet, team))
}

async fn listed_paths(fleet: &TestFleet, flags: &str) -> Result<Vec<String>> {
    let list = fleet
        .get(&format!("/v1/fleets/default/endpoints?{flags}"))
        .await?;
    let endpoints = list["endpoints"].as_array().into_iter().flatten();
    Ok(endpoints
        .filter_map(|endpoint| Some(endpoint["endpoint"].as_str()?.to_owned()))
        .collect())
}

#[tokio::test(flavor = "multi_thread")]
async fn the_list_answers_open_unused_and_host_and_an_endpoint_names_who_changed_it() -> Result<()>
{
    let (fleet, team) = start_fleet().await?;
    let mut endpoints = order_endpoints();
    endpoints[0]["timeout"] = "2s".into();
    endpoints.pop();
    let flags = format!("-m Second --commit {SECOND_COMMIT} --wait");
    team.publish(&fleet, &endpoints, &flags, 0).await?;
    let key = new_key(&fleet.group, "create acme --roles gold")?;
    assert_all_respond(&fleet.pool, ("/orders/list", &key), 200).await?;
    fleet.wait_for_counted_requests(3).await?;

    let shown = wait_for_output(&fleet, "endpoints show GET /orders/list", "Second").await?;
    assert_contains(
        &shown,
        &[
            "team orders",
            "auth/api-keys",
            "11111111",
            "22222222",
            "changed",
        ],
    );
    let untouched = fleet.run("endpoint show /orders/export", 0).await?;
    ensure!(!untouched.contains("Second"), "{untouched}");
    let removed = fleet.run("endpoints show /orders/legacy", 0).await?;
    assert_contains(&removed, &["removed", "Second"]);
    assert_contains(
        &fleet.run("endpoints show /orders/7", 1).await?,
        &["has no endpoint /orders/7"],
    );

    wait_for_output(
        &fleet,
        "endpoints --order requests --limit 1",
        "/orders/list",
    )
    .await?;
    assert_eq!(
        listed_paths(&fleet, "team=orders&unused_days=30").await?,
        ["/orders/export"]
    );
    assert_eq!(
        listed_paths(&fleet, "open=true").await?,
        ["/large/{id}", "/upload", "/users/{id}"]
    );
    assert_eq!(
        listed_paths(&fleet, "host=127.0.0.1&limit=2&cursor=2").await?,
        ["/orders/export", "/orders/list"]
    );
    assert_eq!(listed_paths(&fleet, "host=127.0.0.11").await?, [""; 0]);
    assert_contains(
        &fleet.run("endpoints --unused", 0).await?,
        &["known only since"],
    );
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_key_has_its_usage_through_a_rotation_and_a_review_names_the_callers_of_what_it_removes()
-> Result<()> {
    let (fleet, team) = start_fleet().await?;
    let first = new_key(&fleet.group, "create 007 --roles gold")?;
    let quiet = new_key(&fleet.group, "create acme --roles reports")?;
    assert_all_respond(&fleet.pool, ("/orders/list", &first), 200).await?;
    assert_all_respond(&fleet.pool, ("/orders/export", &first), 401).await?;
    assert_all_respond(&fleet.pool, ("/orders/export", &quiet), 200).await?;
    let second = new_key(&fleet.group, "rotate 007")?;
    fleet
        .run("api-keys update 007 --roles gold,reports --wait", 0)
        .await?;
    assert_all_respond(&fleet.pool, ("/orders/export", &second), 200).await?;

    // The export has a row for each day, so a run across midnight is checked by the totals alone.
    wait_for_output(&fleet, "api-keys show 007 --output json", "\"requests\": 9").await?;
    let usage = fleet.get("/v1/fleets/default/api-keys/007/usage").await?;
    assert_eq!(
        usage["totals"],
        json!({"requests": 9, "errors": 3, "rejections": 3})
    );
    assert_eq!(usage["endpoints"][0]["endpoint"], "/orders/export");
    assert_eq!(usage["unlisted_requests"], 0);
    wait_for_output(&fleet, "api-keys export", ",acme,").await?;
    let busiest = fleet
        .get("/v1/fleets/default/api-keys?order=requests")
        .await?;
    let rows = [0, 1, 2].map(|index| &busiest["api_keys"][index]);
    assert_eq!(
        rows.map(|key| json!([key["name"], key["recent"]["requests"]])),
        [json!(["007", 9]), json!(["acme", 3]), json!(["007", null])]
    );
    let export = fleet.run("api-keys export 007 --by endpoint", 0).await?;
    assert_contains(
        &export,
        &[
            "day,key,method,endpoint,requests",
            ",'007,GET,/orders/list,",
        ],
    );
    ensure!(!export.contains("acme"), "{export}");
    fleet.run("api-keys export nobody", 1).await?;
    assert_contains(
        &fleet.run("api-keys export --since 500d", 1).await?,
        &["the period has 500 days"],
    );

    fleet.run("fleets policy --verify 10m", 0).await?;
    let output = team.publish(&fleet, &order_endpoints()[..1], "", 0).await?;
    let warning = "the removed endpoint GET /orders/export was called by 007, acme";
    assert_contains(&output, &[warning]);
    assert_contains(&fleet.run("queue show 2", 0).await?, &[warning]);
    wait_for_output(
        &fleet,
        "endpoints --output json",
        "\"nodes_on_other_versions\": 1",
    )
    .await?;
    assert_contains(
        &fleet.run("endpoints show /orders/export", 0).await?,
        &["1 node serves another version"],
    );
    assert_other_fleets_see_no_key(&fleet).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_removal_shows_the_use_of_a_path_with_a_variable_or_a_renamed_parameter() -> Result<()> {
    let fleet = TestFleet::start(1).await?;
    fleet.group.wait_for_newest_level().await?;
    let file = fleet.group.dir.path().join("paths.json");
    let write = |paths: &[&str]| {
        let endpoints = Vec::from_iter(paths.iter().map(|path| keyed(path, "gold")));
        let document = json!({"version": 3, "host": [fleet.backend.url()], "endpoints": endpoints});
        std::fs::write(&file, document.to_string())
    };
    let publish = format!(
        "config publish {} --var BASE=api --expect lost-protection:/* --wait",
        file.display()
    );
    write(&["/${BASE}/used", "/${BASE}/idle", "/carts/{id}", "/idle"])?;
    fleet.run(&publish, 0).await?;
    let key = new_key(&fleet.group, "create acme --roles gold")?;
    for path in ["/api/used", "/carts/7"] {
        assert_all_respond(&fleet.pool, (path, &key), 200).await?;
    }
    fleet.wait_for_counted_requests(6).await?;
    wait_for_output(
        &fleet,
        "api-keys show acme --output json",
        "\"requests\": 6",
    )
    .await?;

    write(&["/${BASE}/used", "/${BASE}/idle", "/carts/{cart}", "/idle"])?;
    fleet.run(&publish, 0).await?;
    assert_eq!(listed_paths(&fleet, "unused_days=30").await?, ["/idle"]);
    let successor = "GET /carts/{cart} now gets its requests";
    wait_for_output(&fleet, "endpoints show /carts/{id}", successor).await?;
    write(&["/other"])?;
    assert_contains(
        &fleet.run(&publish, 0).await?,
        &[
            "GET /${BASE}/used: 3 (called by acme)",
            "GET /carts/{cart}: 3 (called by acme)",
            "GET /idle: none",
            "GET /${BASE}/idle: unknown",
        ],
    );
    fleet.run("config rollback --wait", 0).await?;
    assert_contains(
        &fleet.run("config rollback 4 --wait", 0).await?,
        &["the removed endpoint GET /carts/{cart} was called by acme"],
    );
    Ok(())
}

/// A token that is bound to one fleet reads nothing of the others' clients.
async fn assert_other_fleets_see_no_key(fleet: &TestFleet) -> Result<()> {
    fleet.run("fleets create lab", 0).await?;
    let token = fleet
        .group
        .create_token(json!({"role": "operator", "fleets": ["lab"]}))
        .await?;
    for (path, status) in [
        ("endpoint?endpoint=/orders/export", 403),
        ("changes/2/review", 403),
        ("api-keys/acme/usage", 403),
        ("api-key-usage", 403),
    ] {
        let request = HttpRequest::get(format!("/v1/fleets/default/{path}"));
        let request = request.header("authorization", format!("Bearer {token}"));
        let response = request.send(fleet.group.http(0), TIMEOUT).await?;
        assert_eq!(response.status, status, "{path}");
        ensure!(
            !String::from_utf8_lossy(&response.body).contains("acme"),
            "{path} names a key"
        );
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restore_brings_back_the_history_but_no_role_that_was_taken_away() -> Result<()> {
    let (mut fleet, _) = start_fleet().await?;
    let key = new_key(&fleet.group, "create acme --roles gold,reports")?;
    assert_all_respond(&fleet.pool, ("/orders/export", &key), 200).await?;
    wait_for_output(&fleet, "api-keys show acme", "/orders/export").await?;
    let backup = fleet.group.dir.path().join("backup");
    fleet
        .run(&format!("snapshot save {}", backup.display()), 0)
        .await?;
    fleet
        .run("api-keys update acme --roles gold --wait", 0)
        .await?;
    let known_since =
        fleet.get("/v1/fleets/default/endpoints").await?["requests_known_since"].take();

    restore_backup(&mut fleet, &backup).await?;
    wait_for_output(&fleet, "api-keys", "(recovered)").await?;
    new_key(&fleet.group, "create later --timeout 60s")?;
    assert_all_respond(&fleet.pool, ("/orders/export", &key), 401).await?;
    assert_all_respond(&fleet.pool, ("/orders/list", &key), 200).await?;
    assert_contains(
        &fleet.run("endpoints show /orders/export", 0).await?,
        &["acme", "11111111", "its restore at"],
    );
    for command in ["api-keys --order requests", "api-keys show later"] {
        assert_contains(&fleet.run(command, 0).await?, &["its restore at"]);
    }
    assert_contains(
        &fleet.run("config diff 2 1", 0).await?,
        &["was called by acme", "callers: ", "its restore at"],
    );
    let list = fleet.get("/v1/fleets/default/endpoints").await?;
    ensure!(
        list["requests_known_since"].as_str() > known_since.as_str(),
        "{list}"
    );
    Ok(())
}
