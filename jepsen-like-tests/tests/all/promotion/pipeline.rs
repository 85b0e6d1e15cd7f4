//! One team's commits on their way through three fleets, with the sample pipeline's script.

use std::path::{Path, PathBuf};
use std::process::Stdio;

use anyhow::{Context, Result, ensure};
use jepsen_like_tests::{
    http::HttpRequest,
    managers::write_private,
    options::sibling_bin_dir,
    wait::{PollResult, until},
};
use serde_json::{Value, json};
use tokio::process::{Child, Command};

use super::{FLEETS, NODES, orders, start_stages, wait_for_response};
use crate::group::TIMEOUT;
use crate::operator::command;
use crate::teams::assert_contains;
use crate::test_fleet::{
    TestFleet,
    clients::{ClientBehaviour, LoadClients},
};
use crate::test_issuer::{AUDIENCE, TestIssuer};

/// The team's repository, and its jobs, which sign in with their own identity.
struct Pipeline {
    repository: PathBuf,
    issuer: TestIssuer,
}

impl Pipeline {
    fn git(&self, arguments: &str) -> Result<String> {
        let output = std::process::Command::new("git")
            .current_dir(&self.repository)
            .args(["-c", "user.name=ci", "-c", "user.email=ci@example.org"])
            .args(arguments.split(' '))
            .output()?;
        ensure!(output.status.success(), "git {arguments}: {output:?}");
        Ok(String::from_utf8(output.stdout)?.trim().to_owned())
    }

    fn commit(&self, paths: &[&str]) -> Result<String> {
        std::fs::write(
            self.repository.join("krakend.json"),
            orders(paths).to_string(),
        )?;
        self.git("add .")?;
        self.git("commit --allow-empty --no-gpg-sign -m Orders")?;
        self.git("rev-parse HEAD")
    }

    fn start(&self, stages: &TestFleet, fleet: &str, line: &str) -> Result<Child> {
        let script = Path::new(env!("CARGO_MANIFEST_DIR")).join("../deploy/pipeline/gateway.sh");
        let mut job = Command::new(script);
        for (name, value) in command(&stages.group, &[])?.get_envs() {
            match value {
                Some(value) => job.env(name, value),
                None => job.env_remove(name),
            };
        }
        job.env_remove("KRAKEND_CM_TOKEN")
            .env(
                "KRAKEND_CM_ID_TOKEN",
                self.issuer
                    .sign(&json!({"sub": "job", "repository_id": "17"})),
            )
            .env(
                "PATH",
                format!("{}:/usr/bin:/bin", sibling_bin_dir()?.display()),
            )
            .env("FLEET", fleet)
            .current_dir(&self.repository)
            .args(line.split(' '))
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .kill_on_drop(true);
        Ok(job.spawn()?)
    }

    async fn run(&self, stages: &TestFleet, fleet: &str, line: &str, code: i32) -> Result<String> {
        finish(self.start(stages, fleet, line)?, code)
            .await
            .context(format!("`{line}` in {fleet}"))
    }
}

async fn finish(job: Child, code: i32) -> Result<String> {
    let output = tokio::time::timeout(3 * TIMEOUT, job.wait_with_output()).await??;
    let text = String::from_utf8([output.stdout, output.stderr].concat())?;
    ensure!(
        output.status.code() == Some(code),
        "{}, not {code}: {text}",
        output.status
    );
    Ok(text)
}

/// Returns the flag with which a colleague uses the command line.
async fn set_up_company(stages: &TestFleet, issuer: &TestIssuer) -> Result<String> {
    let policy = json!({"verify_s": 4});
    let rule = json!({"from": "staging", "min_served_s": 8});
    let installation = json!({
        "fleets": {
            "staging": {"policy": policy},
            "eu": {"policy": policy, "promotion": rule, "enforcement": {"second_person": true}},
            "us": {"policy": policy, "promotion": {"from": "eu", "min_served_s": 0}},
        },
        "sign_in_providers": {"company": {"issuer": issuer.url(), "audience": AUDIENCE, "owner_claims": ["groups", "repository_id"]}},
        "sign_in_rules": {
            "deploy": {"provider": "company", "claims": {"repository_id": "17"}, "grant": "publish", "team": "orders", "fleets": FLEETS},
            "leads": {"provider": "company", "claims": {"groups": "leads"}, "grants": ["review"], "team": "orders"},
        },
    });
    stages.group.put("/v1/installation", &installation).await?;
    let id_token = issuer.sign(&json!({"sub": "lena", "groups": ["leads"]}));
    let request = HttpRequest::json(
        "POST",
        "/v1/sign-in/exchange",
        &json!({"id_token": id_token}),
    );
    let issued = request
        .send(stages.group.http(0), TIMEOUT)
        .await?
        .ok()?
        .json()?;
    let file = stages.group.dir.path().join("lena");
    write_private(&file, issued["token"].as_str().context("a token")?)?;
    Ok(format!("--token-file {}", file.display()))
}

async fn team_sources(stages: &TestFleet) -> Result<Value> {
    Ok(stages.get("/v1/sources?team=orders").await?["owners"][0]["fleets"].take())
}

async fn wait_for_review(stages: &TestFleet) -> Result<String> {
    until("a change awaits approval", TIMEOUT, || async {
        let sources = team_sources(stages).await?;
        Ok(match sources["eu"]["pending"]["id"].as_str() {
            Some(id) => PollResult::Ready(id.to_owned()),
            None => PollResult::Pending(sources.to_string()),
        })
    })
    .await
}

async fn wait_for_warned_fleets(stages: &TestFleet, expected: &[&str]) -> Result<()> {
    until("the fleets are told", TIMEOUT, || async {
        let list = stages.get("/v1/incidents?team=orders&open=true").await?;
        let incidents = list["incidents"].as_array().context("incidents")?.iter();
        let warnings = incidents.filter(|incident| incident["kind"] == "source-rolled-back");
        let mut fleets = Vec::from_iter(warnings.filter_map(|incident| incident["fleet"].as_str()));
        fleets.sort_unstable();
        Ok(PollResult::ready_if(fleets == expected, &list))
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_commit_passes_three_fleets_and_one_that_staging_rolled_back_is_refused() -> Result<()> {
    const PUBLISH: &str = "publish . --if-changed --strict";
    const PROMOTE: &str = "promote . --from staging --strict";
    let mut stages = start_stages(3).await?;
    let pipeline = Pipeline {
        repository: stages.group.dir.path().join("repository"),
        issuer: TestIssuer::start().await?,
    };
    std::fs::create_dir(&pipeline.repository)?;
    pipeline.git("init")?;
    let colleague = set_up_company(&stages, &pipeline.issuer).await?;
    let clients = LoadClients::start_on(
        &stages.pool,
        NODES,
        &[ClientBehaviour::KeepAlive("/users/{id}", 20)],
    );
    clients.wait_for_responses(600).await?;

    let first = pipeline.commit(&["/orders/a"])?;
    assert_contains(
        &pipeline.run(&stages, "eu", PUBLISH, 1).await?,
        &["has not served there"],
    );
    pipeline.run(&stages, "staging", PUBLISH, 0).await?;
    let to_eu = pipeline.start(&stages, "eu", PROMOTE)?;
    let change = wait_for_review(&stages).await?;
    let leader = stages.group.leader().await?;
    stages.group.kill(leader).await?;
    stages.queried_manager = (leader + 1) % 3;
    stages.group.leader().await?;
    stages
        .run(&format!("queue approve {change} --fleet eu {colleague}"), 0)
        .await?;
    assert_contains(
        &finish(to_eu, 0).await?,
        &["waiting: the source must serve", &first[..12]],
    );
    pipeline
        .run(&stages, "us", "promote . --from eu --strict", 0)
        .await?;
    let sources = team_sources(&stages).await?;
    for (index, fleet) in FLEETS.into_iter().enumerate() {
        ensure!(wait_for_response(&stages, index, "/orders/a", 200).await?["order_id"] == index);
        ensure!(sources[fleet]["serving"]["commit"] == first, "{sources}");
    }

    // A commit that changes nothing of the gateway passes at once.
    pipeline.commit(&["/orders/a"])?;
    pipeline.run(&stages, "staging", PUBLISH, 0).await?;
    assert_contains(
        &pipeline.run(&stages, "eu", PROMOTE, 0).await?,
        &["unchanged"],
    );

    pipeline.commit(&["/orders/a", "/orders/b"])?;
    pipeline.run(&stages, "staging", PUBLISH, 0).await?;
    stages
        .run("config rollback --team orders --fleet staging", 0)
        .await?;
    assert_contains(
        &pipeline.run(&stages, "staging", PUBLISH, 3).await?,
        &["reverted"],
    );
    assert_contains(
        &pipeline.run(&stages, "eu", PROMOTE, 1).await?,
        &["has rolled commit"],
    );
    assert_contains(
        &pipeline.run(&stages, "eu", PUBLISH, 1).await?,
        &["staging has rolled this one back"],
    );
    wait_for_response(&stages, 1, "/orders/b", 404).await?;

    // Staging also takes back what the regions have, and both learn of it.
    stages.run("config rollback 1 --fleet staging", 0).await?;
    wait_for_warned_fleets(&stages, &["eu", "us"]).await?;
    stages
        .run("config rollback --team orders --fleet us", 0)
        .await?;
    wait_for_warned_fleets(&stages, &["eu"]).await?;
    ensure!(clients.failures().is_empty(), "{:?}", clients.failures());
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn the_sample_installation_can_be_applied() -> Result<()> {
    let group = crate::group::ManagerGroup::start(1).await?;
    group.wait_for_newest_level().await?;
    let sample = Path::new(env!("CARGO_MANIFEST_DIR")).join("../deploy/pipeline/installation.yml");
    let text = std::fs::read_to_string(sample)?;
    let file = group.dir.path().join("installation.yml");
    std::fs::write(
        &file,
        text.replace("YOUR_REPOSITORY_ID", "17")
            .replace("YOUR_PROJECT_ID", "17"),
    )?;
    let file = file.display().to_string();
    crate::operator::cli_stdout(&group, &["apply", &file])?;
    crate::operator::cli_stdout(&group, &["diff", &file])?;
    let policy = crate::operator::cli_stdout(&group, &["fleets", "policy", "--fleet", "us"])?;
    assert_contains(&policy, &["served in staging, judged, for 30m"]);
    Ok(())
}
