//! Tests which identity tokens are accepted, and the steps of a person's sign-in.

use std::process::Stdio;

use anyhow::{Context, Result, ensure};
use hmac::{Hmac, KeyInit as _, Mac as _};
use jepsen_like_tests::http::{HttpRequest, HttpResponse};
use serde_json::{Value, json};
use sha2::{Digest as _, Sha256};
use tokio::io::{AsyncBufReadExt as _, BufReader};

use crate::group::{ManagerGroup, TIMEOUT, assert_problem, header};
use crate::operator::command;
use crate::test_issuer::{AUDIENCE, TestIssuer, encode};

async fn exchange(group: &ManagerGroup, token: &str) -> Result<HttpResponse> {
    let request = HttpRequest::json("POST", "/v1/sign-in/exchange", &json!({"id_token": token}));
    request.send(group.http(0), TIMEOUT).await
}

async fn session(group: &ManagerGroup, token: &str) -> Result<HttpResponse> {
    group
        .request_as(token, HttpRequest::get("/v1/session"))
        .await
}

/// Valid claims under a forged header or signature.
fn forgeries(issuer: &TestIssuer, valid: &str) -> Result<Vec<String>> {
    let parts: Vec<_> = valid.split('.').collect();
    let signed_with = |algorithm| {
        format!(
            "{}.{}",
            encode(json!({"alg": algorithm}).to_string()),
            parts[1]
        )
    };
    let mac =
        Hmac::<Sha256>::new_from_slice(&issuer.public_key())?.chain_update(signed_with("HS256"));
    Ok(vec![
        format!("{}.", signed_with("none")),
        format!(
            "{}.{}",
            signed_with("HS256"),
            encode(mac.finalize().into_bytes())
        ),
        format!("{}.{}.{}", parts[0], parts[1], encode([0; 64])),
        "not a token".into(),
    ])
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_workload_gets_a_token_only_for_a_valid_identity_and_until_its_rule_changes() -> Result<()>
{
    let group = ManagerGroup::start(1).await?;
    let issuer = TestIssuer::start().await?;
    group.wait_for_newest_level().await?;
    let provider = json!({"issuer": issuer.url(), "audience": AUDIENCE});
    group.put("/v1/sign-in/providers/ci", &provider).await?;
    let mut rule = json!({"provider": "ci", "claims": {"sub": "7"}, "grant": "publish", "fleets": ["default"]});
    group.put("/v1/sign-in/rules/deploy", &rule).await?;

    let now_s = jiff::Timestamp::now().as_second();
    let invalid_claims = [
        json!({"iss": format!("{}/other", issuer.url())}),
        json!({"aud": "another-service"}),
        json!({"exp": now_s - 5}),
        json!({"exp": null}),
        json!({"nbf": now_s + 600}),
    ];
    let mut invalid = forgeries(&issuer, &issuer.sign(&Value::Null))?;
    invalid.extend(invalid_claims.iter().map(|claims| issuer.sign(claims)));
    for token in invalid {
        assert_problem(&exchange(&group, &token).await?, 401, "bad-identity").context(token)?;
    }
    let stranger = exchange(&group, &issuer.sign(&json!({"sub": "8"}))).await?;
    assert_problem(&stranger, 403, "no-sign-in-rule")?;
    group.wait_for_audit_record("action=refuse-request").await?;

    issuer.replace_key()?;
    let valid = issuer.sign(&json!({"aud": ["another-service", AUDIENCE], "run_id": "4711"}));
    let issued = exchange(&group, &valid).await?.ok()?.json()?;
    let token = issued["token"].as_str().context("a token")?;
    let shown = session(&group, token).await?.ok()?.json()?;
    ensure!(
        shown["name"] == "deploy" && shown["grant"] == "publish" && shown["isolated"] == true,
        "{shown}"
    );
    let record = group.wait_for_audit_record("action=sign-in").await?;
    ensure!(record["after"] == "rule deploy, run_id 4711", "{record}");

    // The cached keys outlive the issuer.
    drop(issuer);
    exchange(&group, &valid).await?.ok()?;
    rule["grant"] = json!("check");
    group.put("/v1/sign-in/rules/deploy", &rule).await?;
    assert_problem(&session(&group, token).await?, 401, "bad-token")
}

fn parameter<'u>(url: &'u str, name: &str) -> Result<&'u str> {
    let mut pairs = url
        .split(['?', '&'])
        .filter_map(|pair| pair.split_once('='));
    let (_, value) = pairs
        .find(|(key, _)| *key == name)
        .with_context(|| format!("{url} lacks {name}"))?;
    Ok(value)
}

/// The cookies that a response sets, as a browser would send them back.
fn cookies(response: &HttpResponse) -> String {
    let lines = response.headers.get_all("set-cookie").iter();
    let pairs = lines.filter_map(|line| line.to_str().ok()?.split(';').next());
    pairs
        .filter(|pair| !pair.ends_with('='))
        .collect::<Vec<_>>()
        .join("; ")
}

/// A browser's requests during a sign-in.
struct SignInSteps {
    group: ManagerGroup,
    issuer: TestIssuer,
}

impl SignInSteps {
    async fn start() -> Result<Self> {
        let group = ManagerGroup::start(1).await?;
        let issuer = TestIssuer::start().await?;
        group.wait_for_newest_level().await?;
        let urls = [format!("http://{}", group.http(0))];
        let provider =
            json!({"issuer": issuer.url(), "client_id": AUDIENCE, "dashboard_urls": urls});
        group
            .put("/v1/sign-in/providers/company", &provider)
            .await?;
        let rule =
            json!({"provider": "company", "claims": {"groups": "platform"}, "role": "operator"});
        group.put("/v1/sign-in/rules/platform", &rule).await?;
        Ok(Self { group, issuer })
    }

    async fn send(&self, request: HttpRequest, cookies: &str) -> Result<HttpResponse> {
        let request = request
            .header("cookie", cookies)
            .header("x-requested-with", "test");
        request.send(self.group.http(0), TIMEOUT).await
    }

    /// Returns the cookies after a sign-in whose ID token differs from a valid one by `changes`.
    async fn sign_in(&self, changes: Value, keeps_cookie: bool) -> Result<String> {
        let started = self
            .send(HttpRequest::get("/v1/sign-in/start?provider=company"), "")
            .await?;
        let url = header(&started, "location")?;
        let mut claims = json!({"nonce": parameter(&url, "nonce")?, "groups": ["platform"], "preferred_username": "maria"});
        for (name, value) in changes.as_object().into_iter().flatten() {
            claims[name] = value.clone();
        }
        self.issuer.set_claims(claims);
        let callback = HttpRequest::get(format!(
            "/v1/sign-in/callback?code=1&state={}",
            parameter(&url, "state")?
        ));
        if !keeps_cookie {
            return Ok(cookies(&self.send(callback, "").await?));
        }
        let finished = self.send(callback, &cookies(&started)).await?;
        let form = self.issuer.last_token_request();
        let challenge = encode(Sha256::digest(parameter(&form, "code_verifier")?));
        ensure!(challenge == parameter(&url, "code_challenge")?, "{url}");
        Ok(cookies(&finished))
    }

    async fn assert_refused(&self, cookies: &str, reason: &str) -> Result<()> {
        let session = self.send(HttpRequest::get("/v1/session"), cookies).await?;
        assert_problem(&session, 401, "unauthenticated")?;
        let options = self
            .send(HttpRequest::get("/v1/sign-in"), cookies)
            .await?
            .json()?;
        ensure!(
            options["failure"].to_string().contains(reason),
            "{reason}: {options}"
        );
        Ok(())
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_browser_is_signed_in_only_by_the_token_of_its_own_attempt() -> Result<()> {
    let steps = SignInSteps::start().await?;
    for (changes, reason) in [
        (json!({"nonce": "of another attempt"}), "nonce"),
        (json!({"nonce": null}), "nonce"),
        (json!({"iss": "https://login.example.com"}), "issuer"),
        (json!({"aud": "another-client"}), "audience"),
        (
            json!({"aud": [AUDIENCE, "other"], "azp": "other"}),
            "another client",
        ),
        (json!({"exp": 1}), "expired"),
        (json!({"groups": ["sales"]}), "`groups` is sales"),
    ] {
        steps
            .assert_refused(&steps.sign_in(changes, true).await?, reason)
            .await?;
    }
    steps
        .assert_refused(&steps.sign_in(Value::Null, false).await?, "another browser")
        .await?;
    // A person's ID token is no workload's token.
    let replayed = steps.issuer.sign(&json!({"groups": ["platform"]}));
    assert_problem(
        &exchange(&steps.group, &replayed).await?,
        401,
        "bad-identity",
    )?;

    let cookies = steps.sign_in(Value::Null, true).await?;
    // A sign-in proxy adds its own token to each request.
    let creation = HttpRequest::json("PUT", "/v1/fleets/shop", &json!({}));
    let creation = creation.header("authorization", format!("Bearer {replayed}"));
    steps.send(creation, &cookies).await?.ok()?;
    let record = steps
        .group
        .wait_for_audit_record("action=create-fleet")
        .await?;
    ensure!(record["actor"]["name"] == "maria", "{record}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_command_line_signs_in_by_a_code_and_out_again() -> Result<()> {
    let steps = SignInSteps::start().await?;
    let without_token = |arguments: &[&str]| {
        let mut command = tokio::process::Command::from(command(&steps.group, arguments)?);
        command.env_remove("KRAKEND_CM_TOKEN").kill_on_drop(true);
        anyhow::Ok(command)
    };
    let mut login = without_token(&["login", "-o", "json"])?
        .stdout(Stdio::piped())
        .spawn()?;
    let mut lines = BufReader::new(login.stdout.take().context("its output")?).lines();
    let prompt: Value = serde_json::from_str(&lines.next_line().await?.context("a prompt")?)?;
    let key = prompt["url"]
        .as_str()
        .and_then(|url| url.rsplit('/').next())
        .context("a link")?;
    let cookies = steps.sign_in(Value::Null, true).await?;
    let confirm = |code: &Value| {
        HttpRequest::json(
            "PUT",
            format!("/v1/sign-in/logins/{key}"),
            &json!({"code": code}),
        )
    };
    assert_problem(
        &steps.send(confirm(&json!("AAAA-AAAA")), &cookies).await?,
        422,
        "bad-sign-in",
    )?;
    steps.send(confirm(&prompt["code"]), &cookies).await?.ok()?;
    ensure!(login.wait().await?.success());

    let shown = String::from_utf8(without_token(&["whoami"])?.output().await?.stdout)?;
    ensure!(
        shown.contains("maria") && shown.contains("operator"),
        "{shown}"
    );
    let stored = std::fs::read(steps.group.dir.path().join("krakend-cm/logins.json"))?;
    let stored: Value = serde_json::from_slice(&stored)?;
    ensure!(without_token(&["logout"])?.output().await?.status.success());
    let token = stored[0]["token"].as_str().context("a token")?;
    assert_problem(&session(&steps.group, token).await?, 401, "bad-token")?;
    steps
        .send(HttpRequest::get("/v1/session"), &cookies)
        .await?
        .ok()
        .map(drop)
}
