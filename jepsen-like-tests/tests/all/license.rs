//! Tests licences with the real binaries, from creating the issuer's key to a manager that cannot verify the licence.

use anyhow::{Context, Result, ensure};
use base64::{Engine, engine::general_purpose::URL_SAFE_NO_PAD};
use jepsen_like_tests::http::{HttpRequest, HttpResponse};
use jepsen_like_tests::options::sibling_bin_dir;
use jepsen_like_tests::wait::{PollResult, until};
use serde_json::{Value, json};
use std::process::{Command, Output};

use crate::group::{ManagerGroup, TIMEOUT, assert_problem};
use crate::operator::cli_stdout;

const DAY_S: i64 = 86_400;

fn cli(arguments: &[&str]) -> Result<Output> {
    let binary = sibling_bin_dir()?.join("krakend-cluster-manager");
    let output = Command::new(binary).args(arguments).output();
    output.context("run the command line")
}

fn stdout_text(output: &Output) -> String {
    String::from_utf8_lossy(&output.stdout).trim().to_owned()
}

fn in_seconds(seconds: i64) -> String {
    let time = jiff::Timestamp::now() + jiff::SignedDuration::from_secs(seconds);
    format!("{time:.0}")
}

/// A licence issuer whose private key is on no manager.
struct LicenseIssuer {
    dir: tempfile::TempDir,
    public_key_file: String,
}

impl LicenseIssuer {
    fn new() -> Result<Self> {
        let dir = tempfile::tempdir()?;
        let key = dir.path().join("issuer.key");
        let output = cli(&[
            "license",
            "new-key",
            "--out",
            key.to_str().context("a path")?,
        ])?;
        ensure!(output.status.success(), "{output:?}");
        let public_key_file = dir.path().join("verify.key");
        std::fs::write(&public_key_file, output.stdout)?;
        Ok(Self {
            public_key_file: public_key_file.to_str().context("a path")?.to_owned(),
            dir,
        })
    }

    fn issue(&self, flags: &[&str]) -> Result<String> {
        let key = self.dir.path().join("issuer.key");
        let key = key.to_str().context("a path")?;
        let mut arguments = vec![
            "license",
            "issue",
            "--key-file",
            key,
            "--subscriber",
            "Acme",
            "--max-nodes",
            "12",
        ];
        arguments.extend(flags);
        let issued = cli(&arguments)?;
        ensure!(issued.status.success(), "{issued:?}");
        Ok(stdout_text(&issued))
    }

    /// Verifies a licence offline. Returns the standard output on success and the standard error on rejection.
    fn verify(&self, token: &str) -> Result<Result<String, String>> {
        let file = self.dir.path().join("licence");
        std::fs::write(&file, token)?;
        let file = file.to_str().context("a path")?;
        let output = cli(&[
            "license",
            "verify",
            file,
            "--key-file",
            &self.public_key_file,
        ])?;
        Ok(if output.status.success() {
            Ok(stdout_text(&output))
        } else {
            Err(String::from_utf8_lossy(&output.stderr).into_owned())
        })
    }
}

async fn install_license(group: &ManagerGroup, index: usize, token: &str) -> Result<HttpResponse> {
    let request = HttpRequest::json("PUT", "/v1/license", &json!({ "token": token }));
    group.request(index, request).await
}

async fn transfer_leadership(group: &ManagerGroup, to: usize) -> Result<()> {
    let name = &group.managers[to].name;
    until("it leads", TIMEOUT, || async {
        let request = HttpRequest::json("POST", "/v1/leadership", &json!({ "to": name }));
        let response = group.request(group.leader().await?, request).await?;
        Ok(PollResult::ready_if(
            response.status.is_success(),
            response.excerpt(),
        ))
    })
    .await
}

async fn events(group: &ManagerGroup, kind: &str) -> Result<Vec<Value>> {
    let list = group
        .get(group.leader().await?, "/v1/events?history=true&limit=1000")
        .await?;
    let events = list["events"].as_array().cloned().unwrap_or_default();
    Ok(events.into_iter().filter(|it| it["kind"] == kind).collect())
}

fn unverified_alarms(status: &Value) -> Vec<Value> {
    let alarms = status["alarms"].as_array().cloned().unwrap_or_default();
    let unverified = alarms
        .into_iter()
        .filter(|it| it["kind"] == "license-unverified");
    unverified.collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_invalid_licence_is_rejected_with_its_reason_and_changes_nothing() -> Result<()> {
    let (issuer, other_issuer) = (LicenseIssuer::new()?, LicenseIssuer::new()?);
    let settings = format!("license_key_file: {}\n", issuer.public_key_file);
    let group = ManagerGroup::start_with_settings(1, &settings).await?;
    let id = group.status(0).await?["group_id"]
        .as_str()
        .context("an id")?
        .to_owned();
    let valid = issuer.issue(&["--group", &id, "--feature", "rollouts"])?;
    let output = issuer.verify(&valid)?.expect("verifies offline");
    ensure!(output.contains("Acme") && output.contains(&id), "{output}");
    let (signed, signature) = valid.rsplit_once('.').context("three parts")?;
    let (_, body) = signed.split_once('.').context("two parts")?;
    let part = |text: &str| URL_SAFE_NO_PAD.encode(text);
    let none = format!("{}.{body}.", part(r#"{"alg":"none"}"#));
    let confused = format!("{}.{body}.{signature}", part(r#"{"alg":"HS256"}"#));
    let later = in_seconds(DAY_S);
    let table = [
        ("license-signature", other_issuer.issue(&[])?),
        ("license-algorithm", none),
        ("license-algorithm", confused),
        (
            "license-not-yet-valid",
            issuer.issue(&["--not-before", &later])?,
        ),
        (
            "license-expired",
            issuer.issue(&[
                "--not-before",
                "2020-01-01T00:00:00Z",
                "--expires",
                "2021-01-01T00:00:00Z",
            ])?,
        ),
        (
            "license-other-group",
            issuer.issue(&["--group", "7d444840-9dc0-11d1-b245-5ffdce74fad2"])?,
        ),
        ("license-malformed", valid[..valid.len() / 3].to_owned()),
        // The signature is truncated to 63 of its 64 bytes.
        ("license-signature", valid[..valid.len() - 2].to_owned()),
    ];
    for (kind, token) in &table {
        assert_problem(&install_license(&group, 0, token).await?, 422, kind)?;
        let request = HttpRequest::json("POST", "/v1/license/verify", &json!({ "token": token }));
        assert_problem(&group.request(0, request).await?, 422, kind)?;
        if *kind != "license-other-group" {
            ensure!(issuer.verify(token)?.is_err(), "{kind} offline");
        }
    }
    let license = group.get(0, "/v1/license").await?;
    ensure!(
        license["state"] == "free" && license["max_nodes"] == 3,
        "{license}"
    );
    let verified = group
        .post(0, "/v1/license/verify", &json!({ "token": valid }))
        .await?;
    ensure!(verified["max_nodes"] == 12, "{verified}");
    let installed = install_license(&group, 0, &valid).await?.ok()?.json()?;
    ensure!(
        installed["state"] == "valid" && installed["days_left"] == 364,
        "{installed}"
    );
    let metrics = group.request(0, HttpRequest::get("/metrics")).await?.ok()?;
    let metrics = String::from_utf8_lossy(&metrics.body).into_owned();
    for line in [
        "krakend_cluster_license_state{state=\"valid\"} 1",
        "krakend_cluster_license_max_nodes 12",
        "krakend_cluster_license_verified 1",
    ] {
        ensure!(metrics.contains(line), "{line}");
    }
    // The manager notices a wrong key in the key file without a restart, and also the return of the right key.
    let right = std::fs::read(&issuer.public_key_file)?;
    for (key, expected) in [
        (std::fs::read(&other_issuer.public_key_file)?, 1),
        (right, 0),
    ] {
        std::fs::write(&issuer.public_key_file, key)?;
        until("the alarm follows the key file", TIMEOUT, || async {
            let found = unverified_alarms(&group.status(0).await?);
            Ok(PollResult::ready_if(
                found.len() == expected,
                format!("{found:?}"),
            ))
        })
        .await?;
    }
    let output = cli_stdout(&group, &["license", "show"])?;
    ensure!(
        output.contains("Acme") && output.contains("0 of 12 in use"),
        "{output}"
    );
    let removed = cli_stdout(&group, &["license", "remove"])?;
    ensure!(removed.contains("the free limits apply"), "{removed}");
    let output = cli_stdout(&group, &["license", "show"])?;
    ensure!(output.contains("no licence is installed"), "{output}");
    let license = group.get(0, "/v1/license").await?;
    ensure!(license["state"] == "free", "{license}");
    Ok(())
}

/// No licence is installed, so only a comparison with the other managers' keys shows which manager has the wrong one.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_manager_with_another_key_than_the_others_decides_about_no_licence() -> Result<()> {
    let (issuer, other_issuer) = (LicenseIssuer::new()?, LicenseIssuer::new()?);
    let mismatched = 1;
    let key = |index| {
        if index == mismatched {
            &other_issuer.public_key_file
        } else {
            &issuer.public_key_file
        }
    };
    let mut group = ManagerGroup::start_with_each_settings(3, |index| {
        format!("license_key_file: {}\n", key(index))
    })
    .await?;
    let name = group.managers[mismatched].name.clone();
    group.wait_until_converged().await?;
    transfer_leadership(&group, mismatched).await?;
    let foreign = other_issuer.issue(&[])?;
    for index in 0..3 {
        let rejected = install_license(&group, index, &foreign).await?;
        assert_problem(&rejected, 422, "license-signature")?;
        let text = rejected.json()?["detail"].to_string();
        ensure!(text.contains(&format!("{name} would accept it")), "{text}");
    }
    ensure!(
        group.leader().await? == mismatched,
        "nothing was to be decided"
    );
    install_license(&group, mismatched, &issuer.issue(&[])?)
        .await?
        .ok()?;
    ensure!(
        group.leader().await? != mismatched,
        "it cannot verify what it is to propose"
    );
    // The outcome is the same when that manager is a follower, also for a verification without installing.
    let next = issuer.issue(&["--days", "400"])?;
    let request = HttpRequest::json("POST", "/v1/license/verify", &json!({ "token": next }));
    group.request(mismatched, request).await?.ok()?;
    let installed = install_license(&group, mismatched, &next)
        .await?
        .ok()?
        .json()?;
    ensure!(installed["days_left"] == 399, "{installed}");
    assert_problem(
        &install_license(&group, mismatched, &foreign).await?,
        422,
        "license-signature",
    )?;
    // Without a quorum, that manager gives no verdict on the licence.
    for index in (0..3).filter(|index| *index != mismatched) {
        group.kill(index).await?;
    }
    until("it knows that it is alone", TIMEOUT, || async {
        let rejected = install_license(&group, mismatched, &next).await?;
        assert_problem(&rejected, 503, "no-leader").map(PollResult::Ready)
    })
    .await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn expiry_notices_come_once_and_a_manager_that_cannot_verify_alarms_and_steps_down()
-> Result<()> {
    let (issuer, other_issuer) = (LicenseIssuer::new()?, LicenseIssuer::new()?);
    let settings = format!("license_key_file: {}\n", issuer.public_key_file);
    let mut group = ManagerGroup::start_with_settings(3, &settings).await?;
    let soon = in_seconds(7 * DAY_S + 6);
    let installed = install_license(&group, 0, &issuer.issue(&["--expires", &soon])?).await?;
    let installed = installed.ok()?.json()?;
    ensure!(
        installed["state"] == "expiring" && installed["notice_days"] == 15,
        "{installed}"
    );
    // The seven-day expiry notice is due in a few seconds. Kill the leader at about that time.
    let leader = group.leader().await?;
    group.kill(leader).await?;
    until("the notice of the last seven days", TIMEOUT, || async {
        let notices = events(&group, "license_notice").await?;
        Ok(if notices.is_empty() {
            PollResult::Pending("no notice".into())
        } else {
            PollResult::Ready(())
        })
    })
    .await?;
    // Restart the killed manager with a key that is not the issuer's.
    let file = group.managers[leader].settings_path();
    let text = std::fs::read_to_string(&file)?;
    std::fs::write(
        &file,
        text.replace(&issuer.public_key_file, &other_issuer.public_key_file),
    )?;
    group.restart(leader)?;
    let name = group.managers[leader].name.clone();
    let other = (leader + 1) % 3;
    until(
        "another manager tells who cannot verify",
        TIMEOUT,
        || async {
            let found = unverified_alarms(&group.status(other).await?);
            let named = found.iter().any(|it| {
                it["message"]
                    .as_str()
                    .is_some_and(|it| it.starts_with(&name))
            });
            Ok(PollResult::ready_if(named, format!("{found:?}")))
        },
    )
    .await?;
    // When that manager is made the leader, it transfers leadership away again.
    transfer_leadership(&group, leader).await?;
    let transferred = until("it has handed the leadership on", TIMEOUT, || async {
        let log = std::fs::read_to_string(group.managers[leader].log_path())?;
        let transferred = log.contains("cannot verify the licence and hands the leadership to");
        let leads = group.leader().await? == leader;
        Ok(PollResult::ready_if(
            transferred && !leads,
            format!("handed: {transferred}, leads: {leads}"),
        ))
    });
    transferred.await?;
    let license = group.get(leader, "/v1/license").await?;
    ensure!(
        license["max_nodes"] == 12,
        "its key changes nothing for the group: {license}"
    );
    let failed = license["checks"].as_array().context("checks")?;
    let failed: Vec<_> = failed
        .iter()
        .filter(|it| it["problem"].is_string())
        .collect();
    ensure!(
        failed.len() == 1 && failed[0]["manager"] == name.as_str(),
        "{license}"
    );
    // Correcting the key file clears the alarm without a restart.
    std::fs::copy(&issuer.public_key_file, &other_issuer.public_key_file)?;
    until("the alarm is gone everywhere", TIMEOUT, || async {
        for index in 0..3 {
            let found = unverified_alarms(&group.status(index).await?);
            if !found.is_empty() {
                return Ok(PollResult::Pending(format!("{found:?}")));
            }
        }
        Ok(PollResult::Ready(()))
    })
    .await?;
    let notices = events(&group, "license_notice").await?;
    let days = |text: &str| {
        let matching = notices
            .iter()
            .filter(|it| it["message"].as_str().is_some_and(|it| it.contains(text)));
        matching.count()
    };
    let counts = (days("within 15 days"), days("within 7 days"), notices.len());
    ensure!(counts == (1, 1, 2), "each threshold once: {notices:?}");
    for manager in &group.managers {
        let log = std::fs::read_to_string(manager.log_path())?;
        ensure!(
            log.contains("licence expiring within 7 days"),
            "{}: in the log",
            manager.name
        );
    }
    Ok(())
}
