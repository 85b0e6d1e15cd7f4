//! Calls every operation with every role and grant, inside and outside the token's fleet.

use std::collections::BTreeSet;

use anyhow::{Context, Result, bail, ensure};
use jepsen_like_tests::http::{HttpRequest, HttpResponse};
use jepsen_like_tests::wait::{PollResult, until};
use serde_json::{Value, json};
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::TcpStream;

use crate::group::{ManagerGroup, TIMEOUT, assert_problem};
use crate::pool::NodePool;

const OWN_FLEET: &str = "staging";
const OTHER_FLEET: &str = "default";
/// Is in everything that belongs to the other fleet.
const PLANTED: &str = "planted";
/// Is in every secret.
const SECRET: &str = "s3cret";
/// Each role and grant, with its permissions.
const RIGHTS: [(&str, &str); 7] = [
    ("viewer", "read"),
    ("check", "read check"),
    ("publish", "read check publish"),
    ("review", "read review"),
    ("audit", "read audit"),
    (
        "operator",
        "read check publish respond review audit inspect operate",
    ),
    (
        "admin",
        "read check publish respond review audit inspect operate administer",
    ),
];
const TEAM: &str = "orders";

/// The request for a token, in the released form if that has the kind.
fn rights(kind: &str, fleets: &[&str]) -> Value {
    let field = match kind {
        "viewer" | "operator" | "admin" => "role",
        "check" | "publish" => "grant",
        _ => return json!({"grants": [{"kind": kind, "fleets": fleets}]}),
    };
    json!({field: kind, "fleets": fleets})
}

struct Operation {
    method: &'static str,
    path: String,
    description: Value,
}

impl Operation {
    fn is_in_scope(&self, scopes: &[&str]) -> bool {
        scopes
            .iter()
            .any(|scope| self.description["x-scope"] == *scope)
    }
}

/// A group whose other fleet has a node, and one of every resource.
struct Installation {
    group: ManagerGroup,
    pool: NodePool,
    operations: Vec<Operation>,
    join_token: String,
}

fn document(secret: &str) -> Value {
    let backend =
        json!({"url_pattern": format!("/b?api_key={secret}"), "host": ["http://127.0.0.1:19"]});
    json!({"version": 3, "endpoints": [{"endpoint": format!("/{PLANTED}"), "backend": [backend]}]})
}

impl Installation {
    async fn start() -> Result<Self> {
        let group = ManagerGroup::start(1).await?;
        group.wait_for_newest_level().await?;
        let pool = NodePool::start(&group, 1).await?;
        pool.publish_document(&group, &document(SECRET)).await?;
        let url = format!("http://127.0.0.1:9/{SECRET}");
        let installation = json!({
            "fleets": {OWN_FLEET: {}, OTHER_FLEET: {"checks": {PLANTED: {"webhook": url, "authorization": SECRET}}, "objectives": {PLANTED: {"target": 99}},
                "teams": {TEAM: {"prefixes": ["/orders"], "hosts": ["orders"]}}}},
            "destinations": {PLANTED: {"format": "slack", "url": url, "fleets": [OTHER_FLEET]}},
            "sign_in_providers": {PLANTED: {
                "issuer": "http://127.0.0.1:9", "client_id": "a", "client_secret": SECRET, "dashboard_urls": ["http://127.0.0.1:9"],
            }},
            "sign_in_rules": {PLANTED: {"provider": PLANTED, "claims": {"sub": "7"}, "role": "viewer", "fleets": [OTHER_FLEET]}},
        });
        group.put("/v1/installation", &installation).await?;
        let fleet = format!("/v1/fleets/{OTHER_FLEET}");
        group
            .post(0, format!("{fleet}/api-keys"), &json!({"name": PLANTED}))
            .await?;
        let silence =
            json!({"labels": {"fleet": OTHER_FLEET}, "duration_s": 3_600, "comment": PLANTED});
        group.post(0, "/v1/silences", &silence).await?;
        let revocation = json!({"claim": "sub", "value": PLANTED, "ttl_s": 3_600});
        group
            .post(0, format!("{fleet}/revocations"), &revocation)
            .await?;
        group
            .put(format!("{fleet}/freeze"), &json!({"reason": PLANTED}))
            .await?;
        group
            .post(
                0,
                "/v1/tokens",
                &json!({"name": PLANTED, "role": "viewer", "fleets": [OTHER_FLEET]}),
            )
            .await?;
        HttpRequest::get(format!("/{PLANTED}"))
            .send(pool.public(0), TIMEOUT)
            .await?;
        until("the request is counted", TIMEOUT, || async {
            let statistics = group.get(0, "/v1/statistics").await?;
            Ok(PollResult::ready_if(
                statistics.to_string().contains(PLANTED),
                statistics,
            ))
        })
        .await?;
        let join_tokens = group.get(0, "/v1/join-tokens").await?;
        Ok(Self {
            join_token: join_tokens["join_tokens"][0]["id"]
                .as_str()
                .context("a join token")?
                .into(),
            operations: protected_operations(&group.get(0, "/v1/openapi.json").await?)?,
            group,
            pool,
        })
    }

    /// A read is real. A write is rejected as invalid once it has passed the check, and so changes nothing.
    async fn call(
        &self,
        token: &str,
        operation: &Operation,
        fleet: Option<&str>,
    ) -> Result<HttpResponse> {
        let is_token = operation.path.contains("tokens/");
        let mut path = operation
            .path
            .replace("{fleet}", fleet.unwrap_or(OWN_FLEET))
            .replace(
                "{id}",
                if is_token {
                    &self.join_token
                } else {
                    self.pool.id(0)
                },
            )
            .replace("{name}", PLANTED)
            .replace("{team}", TEAM)
            .replace("{manager}", "manager-1")
            .replace("{action}", "abort")
            .replace("{number}", "1")
            .replace("{rollout}", "1")
            .replace("{silence}", "999")
            .replace("{incident}", "999");
        for digest in ["{key}", "{sha256}", "{revocation}"] {
            path = path.replace(digest, &"0".repeat(64));
        }
        if operation.method != "GET" {
            let request =
                HttpRequest::json(operation.method, path, &json!({"level": "no such level"}));
            return self
                .group
                .request_as(token, request.header("x-request-timeout-ms", "none"))
                .await;
        }
        path.push_str(match operation.path.as_str() {
            "/v1/events" => "?history=true",
            "/v1/fleets/{fleet}/diff" => "?from=0&to=1",
            "/v1/audit" | "/v1/audit/export" => "?trail=all",
            _ => "?",
        });
        if let Some(fleet) = fleet.filter(|_| !operation.path.contains('{')) {
            path = format!("{path}&fleet={fleet}");
        }
        self.group.request_as(token, HttpRequest::get(path)).await
    }

    /// Reads the stored events, and the first status and live statistics.
    async fn event_stream(&self, token: &str) -> Result<String> {
        let mut stream = TcpStream::connect(self.group.http(0)).await?;
        let head = format!(
            "GET /v1/events?after=0 HTTP/1.1\r\nhost: h\r\nauthorization: Bearer {token}\r\n\r\n"
        );
        stream.write_all(head.as_bytes()).await?;
        let mut lines = BufReader::new(stream).lines();
        let mut text = String::new();
        while !["live", "heartbeat"]
            .iter()
            .all(|event| text.contains(&format!("event: {event}\ndata: ")))
        {
            let line = tokio::time::timeout(TIMEOUT, lines.next_line())
                .await
                .context(text.clone())??;
            text = text + &line.context("the stream has ended")? + "\n";
        }
        Ok(text)
    }

    /// The operations whose successful responses contain one of `needles`.
    async fn revealing(&self, token: &str, needles: &[&str]) -> Result<BTreeSet<&str>> {
        let mut paths = BTreeSet::new();
        for operation in self
            .operations
            .iter()
            .filter(|operation| operation.method == "GET")
        {
            for fleet in [None, Some(OWN_FLEET), Some(OTHER_FLEET)] {
                let response = self.call(token, operation, fleet).await?;
                let text = String::from_utf8_lossy(&response.body);
                if response.status.is_success()
                    && needles.iter().any(|needle| text.contains(needle))
                {
                    paths.insert(operation.path.as_str());
                }
            }
        }
        let stream = self.event_stream(token).await?;
        if needles.iter().any(|needle| stream.contains(needle)) {
            paths.insert("the event stream");
        }
        Ok(paths)
    }
}

fn protected_operations(document: &Value) -> Result<Vec<Operation>> {
    let mut operations = Vec::new();
    for (path, methods) in document["paths"].as_object().context("paths")? {
        for method in ["GET", "POST", "PUT", "DELETE"] {
            let description = methods[method.to_lowercase()].clone();
            if description["x-permission"].is_string() {
                operations.push(Operation {
                    method,
                    path: path.clone(),
                    description,
                });
            }
        }
    }
    ensure!(
        operations.len() > 100,
        "only {} operations",
        operations.len()
    );
    Ok(operations)
}

/// The problem that an isolated token must get, or `None` if it must pass.
fn expected_refusal(operation: &Operation, permissions: &str, fleet: &str) -> Option<&'static str> {
    let needed = &operation.description["x-permission"];
    if !permissions
        .split(' ')
        .any(|permission| needed == permission)
    {
        return Some(":forbidden");
    }
    let is_other = fleet == OTHER_FLEET
        || operation.path.contains("{id}")
        || operation.path.contains("{incident}");
    let changes_group =
        operation.is_in_scope(&["group"]) && operation.method != "GET" && needed != "read";
    if changes_group
        || operation.is_in_scope(&["all-fleets"])
        || (is_other && operation.is_in_scope(&["fleet"]))
    {
        return Some(":outside-scope");
    }
    None
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_operation_admits_exactly_the_tokens_that_its_description_names() -> Result<()> {
    let installation = Installation::start().await?;
    let group = &installation.group;
    let mut callers = Vec::new();
    for (name, permissions) in RIGHTS {
        let unbound = group.create_token(rights(name, &[])).await?;
        let isolated = group.create_token(rights(name, &[OWN_FLEET])).await?;
        callers.push((name, permissions, unbound, isolated));
    }
    let before = group.get(0, "/v1/audit?limit=1").await?;
    for operation in &installation.operations {
        for (name, permissions, unbound, isolated) in &callers {
            for (token, fleet) in [
                (unbound, OTHER_FLEET),
                (isolated, OWN_FLEET),
                (isolated, OTHER_FLEET),
            ] {
                let response = installation.call(token, operation, Some(fleet)).await?;
                let status = response.status.as_u16();
                let call = format!(
                    "{} {} as {name} in {fleet}: {status}",
                    operation.method, operation.path
                );
                ensure!(
                    operation.description["responses"][status.to_string()].is_object(),
                    "{call} is not described"
                );
                let is_isolated = token == isolated;
                match expected_refusal(operation, permissions, fleet) {
                    Some(kind) if is_isolated || kind == ":forbidden" => {
                        assert_problem(&response, 403, kind).context(call)?
                    }
                    // The handler decides, and the next test checks what it reveals.
                    _ if is_isolated && operation.is_in_scope(&["filtered"]) => {}
                    _ if [401, 403].contains(&status) => bail!("{call} {}", response.excerpt()),
                    _ => {}
                }
            }
        }
    }
    let after = group.get(0, "/v1/audit?limit=1").await?;
    ensure!(after == before, "something was changed: {after}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_read_reveals_another_fleet_to_an_isolated_token_or_a_secret_to_a_grant() -> Result<()> {
    let installation = Installation::start().await?;
    let group = &installation.group;
    let foreign = [
        PLANTED,
        SECRET,
        "node-1",
        installation.pool.id(0),
        &installation.join_token,
        "\"default\"",
    ];
    let admin = group.create_token(rights("admin", &[])).await?;
    // With a token for all fleets, the search finds what it looks for.
    let found = installation.revealing(&admin, &foreign).await?;
    ensure!(
        found.len() > 25 && found.contains("the event stream"),
        "{found:?}"
    );
    let found = installation.revealing(&admin, &[SECRET]).await?;
    ensure!(found.len() >= 4, "{found:?}");
    let record = group
        .wait_for_audit_record("action=download-backup")
        .await?;
    ensure!(record["trail"] == "access", "{record}");
    group
        .wait_for_audit_record("action=read-secrets&q=/versions/1/document")
        .await?;
    for (name, permissions) in RIGHTS {
        let isolated = group.create_token(rights(name, &[OWN_FLEET])).await?;
        let found = installation.revealing(&isolated, &foreign).await?;
        ensure!(found.is_empty(), "{name} sees another fleet in {found:?}");
        if !permissions.contains("inspect") {
            let unbound = group.create_token(rights(name, &[])).await?;
            let found = installation.revealing(&unbound, &[SECRET]).await?;
            ensure!(found.is_empty(), "{name} sees a secret in {found:?}");
            let diff = HttpRequest::json(
                "POST",
                format!("/v1/fleets/{OTHER_FLEET}/diff"),
                &document("guess"),
            );
            let diff = group.request_as(&unbound, diff).await?;
            ensure!(
                !String::from_utf8_lossy(&diff.body).contains(SECRET),
                "{}",
                diff.excerpt()
            );
        }
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn several_grants_allow_what_each_does_and_lend_each_other_nothing() -> Result<()> {
    let installation = Installation::start().await?;
    let group = &installation.group;
    let grants = [
        json!({"kind": "viewer"}),
        json!({"kind": "admin", "fleets": [OWN_FLEET]}),
        json!({"kind": "member", "team": TEAM, "fleets": [OTHER_FLEET]}),
        json!({"kind": "review", "fleets": [OTHER_FLEET]}),
        json!({"kind": "audit"}),
        json!({"kind": "check"}),
    ];
    let admitted = async |token: &str| {
        let mut calls = BTreeSet::new();
        for operation in &installation.operations {
            for fleet in [OWN_FLEET, OTHER_FLEET] {
                if installation
                    .call(token, operation, Some(fleet))
                    .await?
                    .status
                    != 403
                {
                    calls.insert(format!(
                        "{} {} in {fleet}",
                        operation.method, operation.path
                    ));
                }
            }
        }
        anyhow::Ok(calls)
    };
    let mut alone = Vec::new();
    for grant in &grants {
        alone.push(admitted(&group.create_token(json!({"grants": [grant]})).await?).await?);
    }
    for chosen in [
        &[0, 1][..],
        &[1, 2],
        &[2, 5],
        &[1, 3, 4],
        &[0, 1, 2, 3, 4, 5],
    ] {
        let combined = Vec::from_iter(chosen.iter().map(|index| &grants[*index]));
        let token = group.create_token(json!({"grants": combined})).await?;
        let expected = BTreeSet::from_iter(chosen.iter().flat_map(|index| alone[*index].clone()));
        let actual = admitted(&token).await?;
        let differing = Vec::from_iter(actual.symmetric_difference(&expected));
        ensure!(differing.is_empty(), "{combined:?}: {differing:?}");
        let found = installation.revealing(&token, &[SECRET]).await?;
        ensure!(found.is_empty(), "{combined:?} sees a secret in {found:?}");
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_secret_is_read_without_a_leader_and_audited_once_there_is_one() -> Result<()> {
    let mut group = ManagerGroup::start(3).await?;
    group.wait_for_newest_level().await?;
    group.publish(0).await?;
    group.get(0, "/v1/fleets/default/versions").await?;
    for index in [1, 2] {
        group.kill(index).await?;
    }
    group
        .get(
            0,
            "/v1/fleets/default/versions/1/document?consistency=stale",
        )
        .await?;
    group.restart(1)?;
    let record = group.wait_for_audit_record("action=read-secrets").await?;
    ensure!(
        record["fleet"] == "default" && record["actor"]["name"] == "admin",
        "{record}"
    );
    Ok(())
}
