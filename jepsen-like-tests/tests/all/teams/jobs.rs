//! Pipelines whose jobs run again, or in another order than their commits.

use std::path::{Path, PathBuf};

use anyhow::{Result, ensure};
use jepsen_like_tests::options::sibling_bin_dir;
use serde_json::{Value, json};

use super::changes::colleague;
use super::{TestTeam, assert_contains, assert_statuses, endpoint, start_fleet};
use crate::operator::command;
use crate::test_fleet::TestFleet;

fn git(dir: &Path, line: &str) -> Result<String> {
    let mut git = std::process::Command::new("git");
    git.current_dir(dir)
        .args(["-c", "user.name=ci", "-c", "user.email=ci@example.org"]);
    let output = git.args(line.split(' ')).output()?;
    ensure!(output.status.success(), "git {line}: {output:?}");
    Ok(String::from_utf8(output.stdout)?.trim().to_owned())
}

/// Commits the document, and returns a shallow clone, as a CI makes one for its job.
fn push(repository: &Path, document: &Value) -> Result<PathBuf> {
    std::fs::write(repository.join("krakend.json"), document.to_string())?;
    git(repository, "add krakend.json")?;
    git(repository, "commit --no-gpg-sign -m Change")?;
    let clone = repository.with_file_name(git(repository, "rev-parse HEAD")?);
    git(
        repository,
        &format!(
            "clone --depth 1 file://{} {}",
            repository.display(),
            clone.display()
        ),
    )?;
    Ok(clone)
}

async fn run_job(fleet: &TestFleet, clone: &Path, flags: &[&str], code: i32) -> Result<String> {
    let script = Path::new(env!("CARGO_MANIFEST_DIR")).join("../deploy/pipeline/gateway.sh");
    let mut job = tokio::process::Command::new(script);
    for (name, value) in command(&fleet.group, &[])?.get_envs() {
        match value {
            Some(value) => job.env(name, value),
            None => job.env_remove(name),
        };
    }
    job.env(
        "PATH",
        format!("{}:/usr/bin:/bin", sibling_bin_dir()?.display()),
    );
    let output = job
        .arg("publish")
        .arg(clone)
        .arg("--if-changed")
        .args(flags)
        .output()
        .await?;
    let text = String::from_utf8([output.stdout, output.stderr].concat())?;
    ensure!(
        output.status.code() == Some(code),
        "{}: {text}",
        output.status
    );
    Ok(text)
}

#[tokio::test(flavor = "multi_thread")]
async fn an_older_commit_is_refused_and_old_content_excuses_no_lost_protection() -> Result<()> {
    let fleet = start_fleet(1).await?;
    let repository = fleet.group.dir.path().join("repository");
    std::fs::create_dir(&repository)?;
    git(&repository, "init")?;
    let mut open = fleet.document("open");
    open["endpoints"][1] = endpoint("/admin", "/users/1");
    let older = push(&repository, &open)?;
    run_job(&fleet, &older, &["--expect", "lost-protection:/admin"], 0).await?;
    let mut protected = fleet.document("protected");
    protected["endpoints"][2] = endpoint("/status", "/users/1");
    let newer = push(&repository, &protected)?;
    run_job(&fleet, &newer, &[], 0).await?;

    assert_contains(
        &run_job(&fleet, &older, &[], 5).await?,
        &["is older than", "--allow-older-commit"],
    );
    assert_contains(&run_job(&fleet, &newer, &[], 0).await?, &["unchanged"]);
    assert_statuses(&fleet, &[("/admin", 401)]).await?;

    run_job(&fleet, &older, &["--allow-older-commit"], 0).await?;
    let revert = fleet.get("/v1/fleets/default/changes/p4").await?;
    ensure!(
        revert["commit"] == git(&older, "rev-parse HEAD")?,
        "{revert}"
    );
    ensure!(
        revert["expected"] == json!(["removed:GET /status"]),
        "{revert}"
    );
    let unknown = fleet
        .publish(&protected, "--commit 0123456789abcdef", 0)
        .await?;
    assert_contains(&unknown, &["warning: cannot tell"]);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_job_that_times_out_cancels_no_change_of_somebody_else() -> Result<()> {
    let fleet = start_fleet(1).await?;
    let orders = TestTeam::add(&fleet, "orders").await?;
    fleet.run("fleets policy --canary 1 --verify 0s", 0).await?;
    fleet.run("fleets enforce --second-person", 0).await?;
    let job = "--if-changed --wait --timeout 1s --abort-on-failure";
    let document = fleet.document("by hand");
    fleet
        .publish(&document, &colleague(&fleet).await?, 0)
        .await?;
    fleet.publish(&document, job, 4).await?;
    let endpoints = [endpoint("/orders/a", "/orders/1")];
    orders.draft(&endpoints)?;
    let by_hand = format!("config publish {} --team orders", orders.dir.display());
    fleet.run(&by_hand, 0).await?;
    orders.publish(&fleet, &endpoints, job, 4).await?;
    for id in ["p2", "1"] {
        let change = fleet
            .get(&format!("/v1/fleets/default/changes/{id}"))
            .await?;
        ensure!(change["status"] == "awaiting_approval", "{change}");
    }
    let own = [endpoint("/orders/b", "/orders/1")];
    assert_contains(
        &orders.publish(&fleet, &own, job, 3).await?,
        &["timed out", "cancelled"],
    );
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn repeated_jobs_revert_no_team_and_another_order_lifts_no_bar() -> Result<()> {
    let fleet = start_fleet(1).await?;
    let mut document = fleet.document("bad");
    fleet.publish(&document, "--wait", 0).await?;
    fleet.run("config rollback --platform --wait", 0).await?;
    let first = document["endpoints"][0].take();
    document["endpoints"][0] = std::mem::replace(&mut document["endpoints"][1], first);
    assert_contains(&fleet.publish(&document, "", 1).await?, &["--retry"]);

    let orders = TestTeam::add(&fleet, "orders").await?;
    let endpoints = [endpoint("/orders/a", "/orders/1")];
    orders.publish(&fleet, &endpoints, "--wait", 0).await?;
    fleet.publish(&fleet.document("later"), "--wait", 0).await?;
    fleet.run("config rollback --wait", 0).await?;
    assert_contains(&fleet.run("config rollback", 1).await?, &["pick one"]);
    assert_statuses(&fleet, &[("/orders/a", 200)]).await
}
