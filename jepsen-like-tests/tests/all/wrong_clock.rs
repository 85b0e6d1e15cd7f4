//! Tests a real manager whose wall clock jumps while it is the leader.

use std::{
    os::unix::fs::PermissionsExt,
    path::{Path, PathBuf},
};

use crate::operator::install_license;
use anyhow::{Context, Result, ensure};
use jepsen_like_tests::{
    http::HttpRequest,
    wait::{PollResult, until},
};
use serde_json::{Value, json};

use crate::group::{ManagerGroup, TIMEOUT};
use crate::operator::cli_stdout_via;
use crate::pool::{NodePool, faketime_library};
use crate::{common, group};

/// Wraps a binary so that an offset file shifts its wall clock. The monotonic clock is unaffected.
fn with_fake_clock(library: &str, home: &Path, binary: &Path) -> Result<PathBuf> {
    let script = home.join("run");
    std::fs::write(offset_file(home), "+0\n")?;
    let text = format!(
        "#!/bin/sh\nexport LD_PRELOAD={library} FAKETIME_TIMESTAMP_FILE={} FAKETIME_NO_CACHE=1 FAKETIME_DONT_FAKE_MONOTONIC=1 DONT_FAKE_MONOTONIC=1\nexec {} \"$@\"\n",
        offset_file(home).display(),
        binary.display()
    );
    std::fs::write(&script, text)?;
    std::fs::set_permissions(&script, std::fs::Permissions::from_mode(0o755))?;
    Ok(script)
}

fn offset_file(home: &Path) -> PathBuf {
    home.join("clock")
}

/// Shifts a manager's wall clock. The offset file is replaced by a rename, so that the manager never reads a partial write.
fn set_clock(group: &ManagerGroup, index: usize, offset: &str) -> Result<()> {
    let file = offset_file(&group.managers[index].dir);
    let temporary = file.with_extension("new");
    std::fs::write(&temporary, format!("{offset}\n"))?;
    std::fs::rename(temporary, file).context("set the clock")
}

async fn wait_for_alarm(group: &ManagerGroup, index: usize, kind: &str, name: &str) -> Result<()> {
    until("the alarm that names the manager", TIMEOUT, || async {
        let status = group.status(index).await?;
        let alarms = status["alarms"].as_array().cloned().unwrap_or_default();
        let is_raised = alarms.iter().any(|alarm| {
            alarm["kind"] == kind
                && alarm["message"]
                    .as_str()
                    .is_some_and(|it| it.contains(name))
        });
        Ok(PollResult::ready_if(is_raised, &status["alarms"]))
    })
    .await
}

/// Shifts the leader's clock by `offset`, and checks that another manager takes over and that every manager reports the cause.
/// Returns the former leader's index.
async fn skew_leader_clock(group: &ManagerGroup, offset: &str) -> Result<usize> {
    let skewed = group.leader().await?;
    let name = group.managers[skewed].name.clone();
    set_clock(group, skewed, offset)?;
    until("another leader", TIMEOUT, || async {
        let leader = group.leader().await?;
        Ok(if leader != skewed {
            PollResult::Ready(leader)
        } else {
            PollResult::Pending("the same one".into())
        })
    })
    .await?;
    for index in 0..3 {
        wait_for_alarm(group, index, "clock-off", &name).await?;
        let clock = group.get(index, "/v1/clock").await?;
        ensure!(clock["hold"].is_null(), "{clock}");
        let managers = clock["managers"].as_array().context("managers")?;
        let off: Vec<_> = managers.iter().filter(|it| it["off"] == true).collect();
        ensure!(off.len() == 1 && off[0]["name"] == name.as_str(), "{clock}");
        // Only the leader receives every manager's clock, but the command must work through any manager.
        let table = cli_stdout_via(group, index, &["clock", "status"])?;
        let mut off = table.lines().filter(|line| line.ends_with("OFF"));
        let named = off.next().is_some_and(|line| line.starts_with(&name));
        ensure!(named && off.next().is_none(), "{table}");
    }
    Ok(skewed)
}

async fn restore_clock(group: &ManagerGroup, skewed: usize) -> Result<()> {
    set_clock(group, skewed, "+0")?;
    until(
        "the alarm goes when the clock is right",
        TIMEOUT,
        || async {
            let status = group.status((skewed + 1) % 3).await?;
            let alarms = status["alarms"].as_array().context("alarms")?;
            Ok(if alarms.iter().any(|it| it["kind"] == "clock-off") {
                PollResult::Pending(status["alarms"].to_string())
            } else {
                PollResult::Ready(())
            })
        },
    )
    .await
}

/// Creates a viewer token that expires after ten minutes.
async fn create_short_lived_token(group: &ManagerGroup, index: usize) -> Result<String> {
    let body = json!({ "name": "robot", "role": "viewer", "ttl_s": 600 });
    let created = group.post(index, "/v1/tokens", &body).await?;
    Ok(created["token"].as_str().context("a token")?.to_owned())
}

async fn assert_token_valid_everywhere(group: &ManagerGroup, token: &str) -> Result<()> {
    for index in 0..3 {
        let request =
            HttpRequest::get("/v1/nodes").header("authorization", format!("Bearer {token}"));
        request.send(group.http(index), TIMEOUT).await?.ok()?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_a_year_ahead_writes_nothing_steps_down_and_raises_an_alarm() -> Result<()> {
    let Some(library) = faketime_library() else {
        common::skip("libfaketime is not installed");
        return Ok(());
    };
    let group =
        ManagerGroup::start_wrapped(3, |home, binary| with_fake_clock(library, home, binary))
            .await?;
    let skewed = skew_leader_clock(&group, "+365d").await?;
    let token = create_short_lived_token(&group, (skewed + 1) % 3).await?;
    assert_token_valid_everywhere(&group, &token).await?;
    restore_clock(&group, skewed).await?;
    clock_commands_work_through_a_follower(&group).await
}

/// `clock confirm` fails because no jump is pending, but `clock reset` still sets the group's time.
async fn clock_commands_work_through_a_follower(group: &ManagerGroup) -> Result<()> {
    let follower = group.follower().await?;
    let rejected = cli_stdout_via(group, follower, &["clock", "confirm"]);
    let rejected = rejected.err().context("there is no jump")?.to_string();
    ensure!(rejected.contains("no clock jump to confirm"), "{rejected}");
    let output = cli_stdout_via(group, follower, &["clock", "reset"])?;
    ensure!(output.contains("the group's time changed"), "{output}");
    Ok(())
}

async fn get_node(group: &ManagerGroup, index: usize, id: &str) -> Result<Value> {
    group.get(index, format!("/v1/nodes/{id}")).await
}

/// Nothing may expire when the clock is corrected either, although that is a jump of a year forward.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_a_year_behind_expires_nothing_steps_down_and_raises_an_alarm() -> Result<()> {
    let Some(library) = faketime_library() else {
        common::skip("libfaketime is not installed");
        return Ok(());
    };
    let group =
        ManagerGroup::start_wrapped(3, |home, binary| with_fake_clock(library, home, binary))
            .await?;
    install_license(&group, 5)?;
    let token = create_short_lived_token(&group, 0).await?;
    let mut pool = NodePool::start(&group, 2).await?;
    pool.wait_until_joined(TIMEOUT).await?;
    pool.kill(0).await?;
    let dead = pool.id(0).to_owned();
    until("the node is down", TIMEOUT, || async {
        let node = get_node(&group, 0, &dead).await?;
        Ok(PollResult::ready_if(
            node["state"] == "down",
            &node["state"],
        ))
    })
    .await?;

    let skewed = skew_leader_clock(&group, "-365d").await?;
    assert_token_valid_everywhere(&group, &token).await?;
    restore_clock(&group, skewed).await?;
    // A write advances the group's time, which expires everything that is due by then.
    create_short_lived_token(&group, skewed).await?;
    assert_token_valid_everywhere(&group, &token).await?;
    for index in 0..3 {
        let license = group.get(index, "/v1/license").await?;
        ensure!(license["state"] == "valid", "{license}");
        ensure!(get_node(&group, index, &dead).await?["state"] == "down");
        ensure!(get_node(&group, index, pool.id(1)).await?["state"] == "active");
    }
    let events = group
        .get(skewed, "/v1/events?history=true&limit=1000")
        .await?
        .to_string();
    for kind in [
        "node_removed",
        "node_lease_ended",
        "license_state_changed",
        "clock_held",
    ] {
        ensure!(!events.contains(kind), "{kind} in {events}");
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_single_manager_holds_a_clock_jump_until_an_operator_resolves_it() -> Result<()> {
    let Some(library) = faketime_library() else {
        common::skip("libfaketime is not installed");
        return Ok(());
    };
    let group =
        ManagerGroup::start_wrapped(1, |home, binary| with_fake_clock(library, home, binary))
            .await?;
    set_clock(&group, 0, "+365d")?;
    let body = json!({ "name": "robot", "role": "viewer", "ttl_s": 600 });
    group
        .request(0, HttpRequest::json("POST", "/v1/tokens", &body))
        .await?
        .ok()?;
    wait_for_alarm(&group, 0, "clock-held", "manager-1").await?;
    let clock = group.get(0, "/v1/clock").await?;
    ensure!(clock["hold"]["manager_name"] == "manager-1", "{clock}");
    set_clock(&group, 0, "+0")?;
    let post = |path: &str| HttpRequest::json("POST", path, &json!({}));
    group.request(0, post("/v1/clock/reset")).await?.ok()?;
    let clock = group.get(0, "/v1/clock").await?;
    ensure!(clock["hold"].is_null(), "{clock}");
    let confirmation = group.request(0, post("/v1/clock/confirm")).await?;
    group::assert_problem(&confirmation, 409, "clock-not-held")?;
    let events = group
        .request(0, HttpRequest::get("/v1/events?history=true"))
        .await?
        .ok()?;
    let text = String::from_utf8_lossy(&events.body).into_owned();
    ensure!(
        text.contains("clock_held") && text.contains("admin reset the clock"),
        "{text}"
    );
    Ok(())
}
