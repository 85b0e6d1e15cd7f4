//! A team's people: members who respond to its incidents, and colleagues who approve its changes.

use anyhow::{Context, Result, ensure};
use jepsen_like_tests::{
    http::{HttpRequest, HttpResponse},
    managers::write_private,
    wait::{PollResult, until},
};
use serde_json::{Value, json};

use super::{TestTeam, assert_contains, endpoint, start_fleet};
use crate::group::{ManagerGroup, TIMEOUT, assert_problem};
use crate::test_fleet::TestFleet;
use crate::test_issuer::{AUDIENCE, TestIssuer};

/// A signed-in user, with a token file for the command line.
struct Person<'f> {
    fleet: &'f TestFleet,
    token: String,
    flag: String,
}

impl<'f> Person<'f> {
    async fn sign_in(
        fleet: &'f TestFleet,
        issuer: &TestIssuer,
        name: &str,
        groups: &[&str],
    ) -> Result<Self> {
        let id_token = issuer.sign(&json!({"sub": name, "groups": groups}));
        let request = HttpRequest::json(
            "POST",
            "/v1/sign-in/exchange",
            &json!({"id_token": id_token}),
        );
        let issued = request
            .send(fleet.group.http(0), TIMEOUT)
            .await?
            .ok()?
            .json()?;
        let token = issued["token"].as_str().context("a token")?.to_owned();
        let file = fleet.group.dir.path().join(name);
        write_private(&file, &token)?;
        let flag = format!("--token-file {}", file.display());
        Ok(Self { fleet, token, flag })
    }

    async fn run(&self, line: &str, code: i32) -> Result<String> {
        self.fleet.run(&format!("{line} {}", self.flag), code).await
    }

    async fn send(&self, method: &'static str, path: &str, body: &Value) -> Result<HttpResponse> {
        let request = HttpRequest::json(method, path, body);
        self.fleet.group.request_as(&self.token, request).await
    }
}

/// Starts a fleet with the teams `orders` and `users`, whose groups at the issuer are their members.
async fn start_company() -> Result<(TestFleet, TestIssuer)> {
    let fleet = start_fleet(1).await?;
    let issuer = TestIssuer::start().await?;
    let provider =
        json!({"issuer": issuer.url(), "audience": AUDIENCE, "owner_claims": ["groups"]});
    fleet
        .group
        .put("/v1/sign-in/providers/company", &provider)
        .await?;
    for team in ["orders", "users"] {
        TestTeam::add(&fleet, team).await?;
        for (group, grant) in [
            (team.to_owned(), "member"),
            (format!("{team}-leads"), "review"),
        ] {
            let rule = json!({"provider": "company", "claims": {"groups": group}, "grants": [grant], "team": team});
            fleet
                .group
                .put(format!("/v1/sign-in/rules/{group}"), &rule)
                .await?;
        }
    }
    Ok((fleet, issuer))
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_publishes_a_colleague_approves_and_the_trail_says_when_it_served() -> Result<()> {
    let (fleet, issuer) = start_company().await?;
    fleet.run("fleets policy --approval", 0).await?;
    let maria = Person::sign_in(&fleet, &issuer, "maria", &["orders", "orders-leads"]).await?;
    let lena = Person::sign_in(&fleet, &issuer, "lena", &["orders", "orders-leads"]).await?;
    let intern = Person::sign_in(&fleet, &issuer, "intern", &["orders"]).await?;
    let ben = Person::sign_in(&fleet, &issuer, "ben", &["users", "users-leads"]).await?;
    let file = fleet.group.dir.path().join("orders.json");
    std::fs::write(
        &file,
        json!({"endpoints": [endpoint("/orders/a", "/")]}).to_string(),
    )?;
    // The token implies `--team`.
    maria
        .run(&format!("config publish {}", file.display()), 0)
        .await?;

    let incident = until("the team is told of the review", TIMEOUT, || async {
        let list = fleet.group.get(0, "/v1/incidents?team=orders").await?;
        Ok(
            match list["incidents"][0]["id"].as_u64().filter(|id| *id > 0) {
                Some(id) => PollResult::Ready(id),
                None => PollResult::Pending(list.to_string()),
            },
        )
    })
    .await?;
    let acknowledge = format!("incidents acknowledge {incident}");
    assert_contains(&ben.run(&acknowledge, 1).await?, &["only for team users"]);
    intern.run(&acknowledge, 0).await?;

    let approve = "/v1/fleets/default/changes/1/approve";
    for (person, problem) in [
        (&intern, "forbidden"),
        (&ben, "outside-team"),
        (&maria, "policy-enforced"),
    ] {
        assert_problem(
            &person.send("POST", approve, &json!({})).await?,
            403,
            problem,
        )?;
    }
    lena.run("queue approve 1", 0).await?;
    let served = fleet
        .group
        .wait_for_audit_record("action=serve&q=change%201")
        .await?;
    ensure!(
        served["fleet"] == "default" && served["served_changes"][0]["team"] == "orders",
        "{served}"
    );
    assert_contains(
        &intern.run("audit list", 0).await?,
        &["publish-team", "approve-publication", "serve"],
    );
    let foreign = ben.run("audit list", 0).await?;
    ensure!(
        !foreign.contains("orders") && !foreign.contains("set-policy"),
        "{foreign}"
    );

    fleet.run("token sign-out maria", 0).await?;
    maria.run("whoami", 1).await?;
    assert_contains(
        &lena.run("whoami", 0).await?,
        &["member for team orders", "review for team orders"],
    );
    fleet.run("teams remove orders --yes", 0).await?;
    lena.run("whoami", 1).await?;
    ben.run("whoami", 0).await.map(drop)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_s_silences_and_objectives_reach_no_other_team_s_pager() -> Result<()> {
    let (fleet, issuer) = start_company().await?;
    let destination = json!({"url": "http://127.0.0.1:9/", "labels": {"squad": "users"}});
    fleet
        .group
        .put("/v1/notifications/users", &destination)
        .await?;
    let maria = Person::sign_in(&fleet, &issuer, "maria", &["orders"]).await?;
    let ben = Person::sign_in(&fleet, &issuer, "ben", &["users"]).await?;

    let silence = async |labels: Value| {
        let body = json!({"labels": labels, "duration_s": 60});
        maria.send("POST", "/v1/silences", &body).await
    };
    for labels in [
        json!({"host": "orders"}),
        json!({"team": "users"}),
        json!({"team": "*"}),
    ] {
        assert_problem(&silence(labels).await?, 403, "outside-team")?;
    }
    let own = silence(json!({"team": "orders"})).await?.ok()?.json()?;
    let path = format!("/v1/silences/{}", own["id"]);
    assert_problem(
        &ben.send("DELETE", &path, &json!({})).await?,
        403,
        "outside-team",
    )?;
    maria.send("DELETE", &path, &json!({})).await?.ok()?;

    let path = "/v1/fleets/default/objectives/checkout";
    let objective = |endpoints: &[&str], labels: Value| json!({"target": 99, "endpoints": endpoints, "labels": labels});
    for refused in [
        objective(&[], json!({})),
        objective(&["/orders/*", "/users/*"], json!({})),
        objective(&["/orders/*"], json!({"team": "users"})),
        objective(&["/orders/*"], json!({"squad": "users"})),
    ] {
        assert_problem(
            &maria.send("PUT", path, &refused).await?,
            403,
            "outside-team",
        )
        .context(refused)?;
    }
    maria
        .send(
            "PUT",
            path,
            &objective(&["/orders/*"], json!({"tier": "1"})),
        )
        .await?
        .ok()?;
    let takeover = ben
        .send("PUT", path, &objective(&["/users/*"], json!({})))
        .await?;
    assert_problem(&takeover, 403, "outside-team")?;
    assert_problem(
        &ben.send("DELETE", path, &json!({})).await?,
        403,
        "outside-team",
    )
}

#[tokio::test(flavor = "multi_thread")]
async fn a_sign_out_revokes_a_join_token_that_was_made_by_way_of_another_token() -> Result<()> {
    let group = ManagerGroup::start(1).await?;
    group.wait_for_newest_level().await?;
    let mut token = group.token.clone();
    for name in ["maria", "script"] {
        let request = HttpRequest::json(
            "POST",
            "/v1/tokens",
            &json!({"name": name, "role": "admin"}),
        );
        let created = group.request_as(&token, request).await?.ok()?.json()?;
        token = created["token"].as_str().context("a token")?.into();
    }
    let request = HttpRequest::json("POST", "/v1/join-tokens", &json!({"fleet": "default"}));
    let created = group.request_as(&token, request).await?.ok()?.json()?;
    let body = json!({"person": "maria", "revoke_tokens": true});
    let result = group.post(0, "/v1/sign-outs", &body).await?;
    ensure!(result["join_tokens"] == json!([created["id"]]), "{result}");
    let remaining = group.get(0, "/v1/join-tokens").await?.to_string();
    ensure!(!remaining.contains("script"), "{remaining}");
    Ok(())
}
