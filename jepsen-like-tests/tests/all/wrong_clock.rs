//! A real manager whose clock goes wrong while it leads.

use std::{
    os::unix::fs::PermissionsExt,
    path::{Path, PathBuf},
};

use anyhow::{Context, Result, ensure};
use jepsen_like_tests::{
    http::Ask,
    wait::{Seen, until},
};
use serde_json::{Value, json};

use crate::group::{Group, LIMIT};
use crate::operator::{says, says_through};
use crate::pool::{Pool, faketime};
use crate::{common, group};

/// Runs the program under a wall clock that a file moves; the monotonic one stays.
fn wrap(library: &str, home: &Path, program: &Path) -> Result<PathBuf> {
    let script = home.join("run");
    std::fs::write(offset_file(home), "+0\n")?;
    let text = format!(
        "#!/bin/sh\nexport LD_PRELOAD={library} FAKETIME_TIMESTAMP_FILE={} FAKETIME_NO_CACHE=1 FAKETIME_DONT_FAKE_MONOTONIC=1 DONT_FAKE_MONOTONIC=1\nexec {} \"$@\"\n",
        offset_file(home).display(),
        program.display()
    );
    std::fs::write(&script, text)?;
    std::fs::set_permissions(&script, std::fs::Permissions::from_mode(0o755))?;
    Ok(script)
}

fn offset_file(home: &Path) -> PathBuf {
    home.join("clock")
}

/// A rename, so that the program never reads half of it.
fn set_clock(group: &Group, at: usize, offset: &str) -> Result<()> {
    let file = offset_file(&group.managers[at].dir);
    let part = file.with_extension("new");
    std::fs::write(&part, format!("{offset}\n"))?;
    std::fs::rename(part, file).context("set the clock")
}

async fn alarm(group: &Group, at: usize, kind: &str, name: &str) -> Result<()> {
    until("the alarm that names the manager", LIMIT, || async {
        let status = group.status(at).await?;
        let alarms = status["alarms"].as_array().cloned().unwrap_or_default();
        let told = alarms.iter().any(|alarm| {
            alarm["kind"] == kind
                && alarm["message"]
                    .as_str()
                    .is_some_and(|it| it.contains(name))
        });
        Ok(match told {
            true => Seen::Yes(()),
            false => Seen::No(status["alarms"].to_string()),
        })
    })
    .await
}

/// The leader's clock goes wrong by so much: another one leads, and every manager says why. Who it was.
async fn goes_wrong(group: &Group, offset: &str) -> Result<usize> {
    let wrong = group.leader().await?;
    let name = group.managers[wrong].name.clone();
    set_clock(group, wrong, offset)?;
    until("another leader", LIMIT, || async {
        let leader = group.leader().await?;
        Ok(match leader != wrong {
            true => Seen::Yes(leader),
            false => Seen::No("the same one".into()),
        })
    })
    .await?;
    for at in 0..3 {
        alarm(group, at, "clock-off", &name).await?;
        let clock = group.ask(at, Ask::get("/v1/clock")).await?.ok()?.json()?;
        ensure!(clock["hold"].is_null(), "{clock}");
        let shown = clock["managers"].as_array().context("managers")?;
        let off: Vec<_> = shown.iter().filter(|it| it["off"] == true).collect();
        ensure!(off.len() == 1 && off[0]["name"] == name.as_str(), "{clock}");
        // Only the leader hears every clock, and any manager may be asked.
        let table = says_through(group, at, &["clock", "status"])?;
        let mut off = table.lines().filter(|line| line.ends_with("OFF"));
        let named = off.next().is_some_and(|line| line.starts_with(&name));
        ensure!(named && off.next().is_none(), "{table}");
    }
    Ok(wrong)
}

async fn goes_right(group: &Group, wrong: usize) -> Result<()> {
    set_clock(group, wrong, "+0")?;
    until("the alarm goes when the clock is right", LIMIT, || async {
        let status = group.status((wrong + 1) % 3).await?;
        let alarms = status["alarms"].as_array().context("alarms")?;
        Ok(match alarms.iter().any(|it| it["kind"] == "clock-off") {
            true => Seen::No(status["alarms"].to_string()),
            false => Seen::Yes(()),
        })
    })
    .await
}

/// A viewer's token for ten minutes.
async fn short_token(group: &Group, at: usize) -> Result<String> {
    let body = json!({ "name": "robot", "role": "viewer", "ttl_s": 600 });
    let ask = Ask::json("POST", "/v1/tokens", &body);
    let made = group.ask(at, ask).await?.ok()?.json()?;
    Ok(made["token"].as_str().context("a token")?.to_owned())
}

async fn is_good_everywhere(group: &Group, token: &str) -> Result<()> {
    for at in 0..3 {
        let ask = Ask::get("/v1/nodes").header("authorization", format!("Bearer {token}"));
        ask.send(group.http(at), LIMIT).await?.ok()?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_a_year_ahead_writes_nothing_hands_on_and_is_named() -> Result<()> {
    let Some(library) = faketime() else {
        common::skip("libfaketime is not installed");
        return Ok(());
    };
    let group = Group::start_with(3, |home, program| wrap(library, home, program)).await?;
    let wrong = goes_wrong(&group, "+365d").await?;
    let token = short_token(&group, (wrong + 1) % 3).await?;
    is_good_everywhere(&group, &token).await?;
    goes_right(&group, wrong).await?;
    the_operator_speaks_through_a_follower(&group).await
}

/// There is no jump to confirm; the time may be set all the same.
async fn the_operator_speaks_through_a_follower(group: &Group) -> Result<()> {
    let follower = group.follower().await?;
    let refused = says_through(group, follower, &["clock", "confirm"]);
    let refused = refused.err().context("there is no jump")?.to_string();
    ensure!(refused.contains("no clock jump to confirm"), "{refused}");
    let said = says_through(group, follower, &["clock", "reset"])?;
    ensure!(said.contains("the group's time changed"), "{said}");
    Ok(())
}

async fn node(group: &Group, at: usize, id: &str) -> Result<Value> {
    let ask = Ask::get(format!("/v1/nodes/{id}"));
    group.ask(at, ask).await?.ok()?.json()
}

/// Nor does anything end when its clock is right again, which is a year ahead of what it said before.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_a_year_behind_expires_and_reaps_nothing_hands_on_and_is_named() -> Result<()> {
    let Some(library) = faketime() else {
        common::skip("libfaketime is not installed");
        return Ok(());
    };
    let group = Group::start_with(3, |home, program| wrap(library, home, program)).await?;
    let secret = group.dir.path().join("group-secret");
    let secret = secret.to_str().context("a path in UTF-8")?;
    let issue = ["license", "issue", "--subscriber", "Acme"];
    let issue = [&issue[..], &["--max-nodes", "5", "--secret-file", secret]].concat();
    let license = json!({ "token": says(&group, &issue)?.trim() });
    let install = Ask::json("PUT", "/v1/license", &license);
    group.ask(0, install).await?.ok()?;
    let token = short_token(&group, 0).await?;
    let mut pool = Pool::start(&group, 2).await?;
    pool.all_joined(LIMIT).await?;
    pool.kill(0).await?;
    let dead = pool.id(0).to_owned();
    until("the node is down", LIMIT, || async {
        let node = node(&group, 0, &dead).await?;
        Ok(match node["state"] == "down" {
            true => Seen::Yes(()),
            false => Seen::No(node["state"].to_string()),
        })
    })
    .await?;

    let wrong = goes_wrong(&group, "-365d").await?;
    is_good_everywhere(&group, &token).await?;
    goes_right(&group, wrong).await?;
    // With a write the group's time goes on, and what has run out by it ends.
    short_token(&group, wrong).await?;
    is_good_everywhere(&group, &token).await?;
    for at in 0..3 {
        let license = group.ask(at, Ask::get("/v1/license")).await?.ok()?.json()?;
        ensure!(license["state"] == "valid", "{license}");
        ensure!(node(&group, at, &dead).await?["state"] == "down");
        ensure!(node(&group, at, pool.id(1)).await?["state"] == "active");
    }
    let ask = Ask::get("/v1/events?history=true&limit=1000");
    let events = group.ask(wrong, ask).await?.ok()?.json()?.to_string();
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
async fn a_single_manager_holds_a_jump_until_an_operator_speaks() -> Result<()> {
    let Some(library) = faketime() else {
        common::skip("libfaketime is not installed");
        return Ok(());
    };
    let group = Group::start_with(1, |home, program| wrap(library, home, program)).await?;
    set_clock(&group, 0, "+365d")?;
    let body = json!({ "name": "robot", "role": "viewer", "ttl_s": 600 });
    group
        .ask(0, Ask::json("POST", "/v1/tokens", &body))
        .await?
        .ok()?;
    alarm(&group, 0, "clock-held", "manager-1").await?;
    let clock = group.ask(0, Ask::get("/v1/clock")).await?.ok()?.json()?;
    ensure!(clock["hold"]["manager_name"] == "manager-1", "{clock}");
    set_clock(&group, 0, "+0")?;
    let post = |path: &str| Ask::json("POST", path, &json!({}));
    group.ask(0, post("/v1/clock/reset")).await?.ok()?;
    let clock = group.ask(0, Ask::get("/v1/clock")).await?.ok()?.json()?;
    ensure!(clock["hold"].is_null(), "{clock}");
    let again = group.ask(0, post("/v1/clock/confirm")).await?;
    group::problem(&again, 409, "clock-not-held")?;
    let events = group
        .ask(0, Ask::get("/v1/events?history=true"))
        .await?
        .ok()?;
    let text = String::from_utf8_lossy(&events.body).into_owned();
    ensure!(
        text.contains("clock_held") && text.contains("admin reset the clock"),
        "{text}"
    );
    Ok(())
}
