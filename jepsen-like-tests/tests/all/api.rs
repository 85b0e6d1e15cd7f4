//! Tests the API's guarantees about configurations, the audit trail and tokens against a real manager.

use anyhow::{Context, Result, ensure};
use bytes::Bytes;
use jepsen_like_tests::http::{HttpRequest, HttpResponse};
use serde_json::{Value, json};
use sha2::{Digest, Sha256};
use std::net::SocketAddr;

use crate::group::{ManagerGroup, TIMEOUT, assert_problem, header};

fn document(timeout: &str) -> Value {
    json!({"version": 3, "endpoints": [{
        "endpoint": "/a", "timeout": timeout,
        "backend": [{"url_pattern": "/b", "host": ["http://127.0.0.1:8000"]}]
    }]})
}

async fn publish(
    group: &ManagerGroup,
    document: &Value,
    parent: Option<&str>,
) -> Result<HttpResponse> {
    let request = HttpRequest::json("POST", "/v1/fleets/default/versions", document);
    let request = match parent {
        None => request.header("if-none-match", "*"),
        Some(digest) => request.header("if-match", format!("\"{digest}\"")),
    };
    group.request(0, request).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn versions_are_compared_rolled_back_and_exported_and_a_conflict_is_readable() -> Result<()> {
    let group = ManagerGroup::start(1).await?;
    let text = "{\"version\":3,\n\"endpoints\":[] }";
    let request =
        HttpRequest::get("/v1/fleets/default/versions").with_body("POST", Bytes::from(text));
    let first = group
        .request(0, request.header("if-none-match", "*"))
        .await?
        .ok()?;
    let first = first.json()?["digest"]
        .as_str()
        .context("a digest")?
        .to_owned();
    let second = publish(&group, &document("2s"), Some(&first)).await?.ok()?;
    let second = second.json()?["digest"]
        .as_str()
        .context("a digest")?
        .to_owned();
    publish(&group, &document("3s"), Some(&second))
        .await?
        .ok()?;

    let diff = group.get(0, "/v1/fleets/default/diff?from=2&to=3").await?;
    assert_eq!(diff["changes"][0]["subject"], "endpoint GET /a");
    assert_eq!(diff["changes"][0]["details"], json!(["timeout 2s → 3s"]));
    let unified = diff["unified"].as_str().context("text")?;
    ensure!(unified.contains("+      \"timeout\": \"3s\""), "{unified}");
    let diff = group
        .post(0, "/v1/fleets/default/diff", &document("9s"))
        .await?;
    assert_eq!(diff["changes"][0]["details"], json!(["timeout 3s → 9s"]));

    let stale = publish(&group, &document("4s"), Some(&second)).await?;
    assert_problem(&stale, 409, "stale-parent")?;
    let body = stale.json()?;
    assert_eq!(body["changes"][0]["details"], json!(["timeout 2s → 3s"]));
    assert_eq!(body["current"]["number"], 3);
    ensure!(
        body["diff"].as_str().is_some_and(|it| it.contains("3s")),
        "{body}"
    );

    let rollback =
        |to: u64| HttpRequest::json("POST", "/v1/fleets/default/rollback", &json!({ "to": to }));
    let rolled = group
        .request(0, rollback(1).header("idempotency-key", "once"))
        .await?
        .ok()?;
    let rolled = rolled.json()?;
    assert_eq!(
        (&rolled["number"], &rolled["digest"]),
        (&json!(4), &json!(first))
    );
    let retry = group
        .request(0, rollback(1).header("idempotency-key", "once"))
        .await?
        .ok()?;
    assert_eq!(retry.json()?["number"], 4);
    assert_problem(&group.request(0, rollback(4)).await?, 409, "already-newest")?;
    let stale = rollback(2).header("if-match", format!("\"{second}\""));
    assert_problem(&group.request(0, stale).await?, 409, "stale-parent")?;
    assert_problem(&group.request(0, rollback(77)).await?, 404, "not-found")?;
    let list = group.get(0, "/v1/fleets/default/versions").await?;
    assert_eq!(list["versions"][0]["message"], "Roll back to v1");

    let export = HttpRequest::get("/v1/fleets/default/versions/4/document");
    let response = group.request(0, export.clone()).await?.ok()?;
    assert_eq!(response.body, text, "byte for byte");
    let etag = header(&response, "etag")?;
    let same = group
        .request(0, export.header("if-none-match", etag))
        .await?;
    assert_eq!(same.status.as_u16(), 304);

    let rollout = group.get(0, "/v1/fleets/default/rollout?wait=1s").await?;
    assert_eq!(
        (&rollout["version"], &rollout["state"]),
        (&json!(4), &json!("in_progress")),
        "no node has tried it"
    );
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_long_response_is_compressed_if_the_client_accepts_gzip() -> Result<()> {
    let group = ManagerGroup::start(1).await?;
    for path in ["/v1/openapi.json", "/metrics"] {
        let plain = group.request(0, HttpRequest::get(path)).await?.ok()?;
        ensure!(!plain.headers.contains_key("content-encoding"), "{path}");
        let request = HttpRequest::get(path).header("accept-encoding", "gzip, br");
        let compressed = group.request(0, request).await?.ok()?;
        assert_eq!(header(&compressed, "content-encoding")?, "gzip", "{path}");
        ensure!(
            compressed.body.starts_with(&[0x1f, 0x8b]),
            "{path} is no gzip"
        );
        let (long, short) = (plain.body.len(), compressed.body.len());
        ensure!(short * 3 < long, "{path}: {short} of {long} bytes");
    }
    Ok(())
}

/// Computes an audit record's hash as the API documents it: SHA-256 over the fields as netstrings, with `-` for an absent field.
fn audit_record_hash(record: &Value) -> Result<String> {
    let mut text = String::new();
    let mut put = |value: Option<String>| match value {
        Some(value) => text.push_str(&format!("{}:{value},", value.len())),
        None => text.push('-'),
    };
    let string = |value: &Value| value.as_str().map(str::to_owned);
    let time: jiff::Timestamp = record["time"].as_str().context("a time")?.parse()?;
    let actor = &record["actor"];
    put(string(&record["previous_hash"]));
    put(Some(record["index"].to_string()));
    put(Some(time.as_millisecond().to_string()));
    for key in ["action", "subject", "fleet"] {
        put(string(&record[key]));
    }
    for key in ["token_id", "name", "role", "address", "via"] {
        put(string(&actor[key]));
    }
    for key in ["request", "idempotency_key", "before", "after"] {
        put(string(&record[key]));
    }
    let list = |key: &str| record[key].as_array().cloned().unwrap_or_default();
    put(Some(list("teams").len().to_string()));
    for team in list("teams") {
        put(string(&team));
    }
    put(Some(list("served_changes").len().to_string()));
    for change in list("served_changes") {
        put(string(&change["id"]));
        put(string(&change["team"]));
        put(change["version"].as_u64().map(|number| number.to_string()));
        put(string(&change["commit"]));
    }
    put(Some(list("edits").len().to_string()));
    for edit in list("edits") {
        for key in ["action", "subject", "fleet", "team", "before", "after"] {
            put(string(&edit[key]));
        }
    }
    let hash = Sha256::digest(text.as_bytes());
    Ok(hex::encode(hash))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_write_is_in_the_audit_trail_once_and_an_outsider_can_verify_the_chain() -> Result<()>
{
    let group = ManagerGroup::start(1).await?;
    let json = |method, path: &str, body: Value| HttpRequest::json(method, path, &body);
    let first = publish(&group, &document("1s"), None).await?.ok()?;
    let digest = first.json()?["digest"]
        .as_str()
        .context("a digest")?
        .to_owned();
    publish(&group, &document("2s"), Some(&digest))
        .await?
        .ok()?;
    let token = json("POST", "/v1/tokens", json!({"name": "t", "role": "viewer"}));
    let token = group.request(0, token).await?.ok()?.json()?;
    let id = token["id"].as_str().context("an id")?;
    let key = group
        .request(0, json("POST", "/v1/keyring", json!({})))
        .await?
        .ok()?
        .json()?;
    let key = key["installed"].as_str().context("a key")?;
    let empty = |method, path: String| HttpRequest::get(path).with_body(method, Bytes::new());
    for request in [
        empty("PUT", "/v1/fleets/shop".into()),
        json("POST", "/v1/fleets/default/rollback", json!({"to": 1})),
        empty("DELETE", format!("/v1/tokens/{id}")),
        json("POST", "/v1/join-tokens", json!({})),
        json("POST", "/v1/managers", json!({})),
        empty("POST", "/v1/clock/reset".into()),
        empty("DELETE", format!("/v1/keyring/{key}")),
    ] {
        let before = group.get(0, "/v1/audit").await?["total"].clone();
        let line = format!("{} {}", request.method, request.path);
        group.request(0, request).await?.ok()?;
        let list = group.get(0, "/v1/audit?limit=1").await?;
        let newest = &list["records"][0];
        assert_eq!(newest["request"], line.as_str());
        assert_eq!(
            list["total"].as_u64(),
            before.as_u64().map(|it| it + 1),
            "{line}"
        );
        assert_eq!(newest["actor"]["name"], "admin");
        assert_eq!(newest["actor"]["address"], "127.0.0.1");
        assert_eq!(newest["actor"]["via"], "api");
    }
    // A rejected write changes nothing, so it adds no audit record.
    let before = group.get(0, "/v1/audit").await?["total"].clone();
    assert_problem(
        &publish(&group, &document("3s"), None).await?,
        409,
        "stale-parent",
    )?;
    assert_eq!(group.get(0, "/v1/audit").await?["total"], before);

    let list = group
        .get(0, "/v1/audit?action=rollback&fleet=default")
        .await?;
    assert_eq!(list["records"].as_array().map(Vec::len), Some(1));
    let text = |key: &str| {
        list["records"][0][key]
            .as_str()
            .unwrap_or_default()
            .to_owned()
    };
    ensure!(
        text("before").starts_with("v2 ") && text("after").starts_with("v3 "),
        "{list}"
    );

    let export = group
        .request(0, HttpRequest::get("/v1/audit/export"))
        .await?
        .ok()?;
    let export = String::from_utf8(export.body.to_vec())?;
    ensure!(
        !export.contains(&group.token),
        "the trail has a secret in it"
    );
    let text = token["token"].as_str().context("a token")?;
    ensure!(!export.contains(text), "the trail has a secret in it");
    let records: Vec<Value> = export
        .lines()
        .map(serde_json::from_str)
        .collect::<Result<_, _>>()?;
    assert_eq!(Some(records.len() as u64), before.as_u64());
    let mut previous = "0".repeat(64);
    for record in &records {
        assert_eq!(record["previous_hash"], previous.as_str());
        assert_eq!(
            record["hash"],
            audit_record_hash(record)?.as_str(),
            "{record}"
        );
        previous = record["hash"].as_str().context("a hash")?.to_owned();
    }
    let verified = group.get(0, "/v1/audit/verify").await?;
    assert_eq!(
        (&verified["ok"], &verified["head"]),
        (&json!(true), &json!(previous))
    );

    let mut pages = Vec::new();
    let mut cursor = String::new();
    loop {
        let page = group.get(0, format!("/v1/audit?limit=3{cursor}")).await?;
        pages.extend(page["records"].as_array().cloned().unwrap_or_default());
        match page["next_cursor"].as_str() {
            Some(next) => cursor = format!("&cursor={next}"),
            None => break,
        }
    }
    pages.reverse();
    assert_eq!(pages, records);
    Ok(())
}

async fn create_token(group: &ManagerGroup, body: Value) -> Result<String> {
    let created = group.post(0, "/v1/tokens", &body).await?;
    Ok(created["token"].as_str().context("a token")?.to_owned())
}

async fn send_with_token(
    server: SocketAddr,
    token: &str,
    request: HttpRequest,
) -> Result<HttpResponse> {
    let request = request.header("authorization", format!("Bearer {token}"));
    request.send(server, TIMEOUT).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_token_is_held_to_its_fleets_and_its_rate() -> Result<()> {
    let group = ManagerGroup::start(1).await?;
    let server = group.http(0);
    let fleet =
        |name: &str| HttpRequest::get(format!("/v1/fleets/{name}")).with_body("PUT", Bytes::new());
    group.request(0, fleet("shop")).await?.ok()?;
    let body = json!({"name": "shop", "role": "admin", "fleets": ["shop"]});
    let shop = create_token(&group, body).await?;
    let publish = |name: &str| {
        let path = format!("/v1/fleets/{name}/versions");
        HttpRequest::json("POST", path, &document("1s")).header("if-none-match", "*")
    };
    send_with_token(server, &shop, publish("shop"))
        .await?
        .ok()?;
    for request in [
        publish("default"),
        fleet("other"),
        HttpRequest::json("POST", "/v1/tokens", &json!({"name": "x", "role": "admin"})),
        HttpRequest::json("POST", "/v1/leadership", &json!({})),
    ] {
        assert_problem(
            &send_with_token(server, &shop, request).await?,
            403,
            "outside-scope",
        )?;
    }
    let join =
        |fleet: &str| HttpRequest::json("POST", "/v1/join-tokens", &json!({ "fleet": fleet }));
    let revoke = |created: &Value| {
        let id = created["id"].as_str().unwrap_or_default();
        HttpRequest::get(format!("/v1/tokens/{id}")).with_body("DELETE", Bytes::new())
    };
    let created = send_with_token(server, &shop, join("shop"))
        .await?
        .ok()?
        .json()?;
    send_with_token(server, &shop, revoke(&created))
        .await?
        .ok()?;
    let other = group.request(0, join("default")).await?.ok()?.json()?;
    let rejected = send_with_token(server, &shop, revoke(&other)).await?;
    assert_problem(&rejected, 403, "outside-scope")?;
    let unknown = json!({"name": "y", "role": "viewer", "fleets": ["nowhere"]});
    let response = group
        .request(0, HttpRequest::json("POST", "/v1/tokens", &unknown))
        .await?;
    assert_problem(&response, 404, "no-such-fleet")?;

    let body = json!({"name": "slow", "role": "viewer", "requests_per_s": 2});
    let slow = create_token(&group, body).await?;
    let mut rejected = 0;
    for _ in 0..12 {
        let response = send_with_token(server, &slow, HttpRequest::get("/v1/session")).await?;
        if response.status.as_u16() == 429 {
            assert_problem(&response, 429, "token-rate")?;
            let wait: u64 = header(&response, "retry-after")?.parse()?;
            ensure!((1..=2).contains(&wait), "{wait}");
            rejected += 1;
        }
    }
    // The rate limit allows a burst of two, plus two for each second that the twelve requests took.
    ensure!(rejected > 0, "no request was too many");
    let mut status = crate::operator::command(&group, &["status"])?;
    let waited = status.env("KRAKEND_CM_TOKEN", &slow).output()?;
    ensure!(
        waited.status.code() != Some(1),
        "the command line does not wait: {waited:?}"
    );
    group
        .request(0, HttpRequest::get("/v1/session"))
        .await?
        .ok()?;
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn token_guessing_is_throttled_and_the_browser_session_is_protected() -> Result<()> {
    let group = ManagerGroup::start(1).await?;
    let server = group.http(0);
    let login = |token: &str| HttpRequest::json("POST", "/v1/session", &json!({ "token": token }));
    let response = login(&group.token).send(server, TIMEOUT).await?.ok()?;
    let cookie = header(&response, "set-cookie")?;
    for attribute in ["HttpOnly", "SameSite=Strict", "Path=/"] {
        ensure!(
            cookie.contains(attribute),
            "{attribute} is missing: {cookie}"
        );
    }
    ensure!(
        !cookie.contains("Secure"),
        "a browser would drop it over HTTP: {cookie}"
    );
    let proxied = login(&group.token).header("x-forwarded-proto", "https");
    let proxied = proxied.send(server, TIMEOUT).await?.ok()?;
    ensure!(
        header(&proxied, "set-cookie")?.contains("; Secure"),
        "Secure is missing"
    );
    let pair = cookie.split(';').next().context("a cookie")?.to_owned();
    let write = |name: &str| {
        let request = HttpRequest::get(format!("/v1/fleets/{name}")).with_body("PUT", Bytes::new());
        request.header("cookie", pair.clone())
    };
    let forged = write("forged").send(server, TIMEOUT).await?;
    assert_problem(&forged, 403, "cross-site")?;
    let own = write("own").header("x-requested-with", "krakend");
    own.send(server, TIMEOUT).await?.ok()?;
    let newest = group.get(0, "/v1/audit?limit=1").await?;
    assert_eq!(newest["records"][0]["actor"]["via"], "web");

    let mut responses = Vec::new();
    for number in 0..40 {
        let guess = match number % 2 {
            0 => {
                login(&format!("guess-{number}"))
                    .send(server, TIMEOUT)
                    .await?
            }
            _ => {
                send_with_token(
                    server,
                    &format!("guess-{number}"),
                    HttpRequest::get("/v1/session"),
                )
                .await?
            }
        };
        responses.push(guess);
    }
    assert_problem(&responses[0], 401, "bad-token")?;
    let last = responses.last().context("the last")?;
    assert_problem(last, 429, "too-many-guesses")?;
    header(last, "retry-after")?;
    // A token that has already authenticated from this address is not throttled.
    group
        .request(0, HttpRequest::get("/v1/session"))
        .await?
        .ok()?;
    Ok(())
}
